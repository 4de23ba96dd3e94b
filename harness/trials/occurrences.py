"""An occurrence is a failure in one trial, with what it came after. Searches and the shrinker both count them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from raftstorm.checkers.raft.polled_invariants import NAME as RAFT_POLLS
from raftstorm.harness.trials.trial import TrialOutcome
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import DELETED_VALUE as DELETED_VALUE
from raftstorm.results.analysis.failure_signature import (
    KINDS_BY_HARM,
    LOST,
    Failure,
    FailureGroup,
    Harm,
    ObservedFailure,
    harm_of,
)
from raftstorm.results.analysis.same_failure import restore_groups


class Key(NamedTuple):
    symptom: tuple[str, ...]
    trigger: str
    """The class of the trigger. It is empty in the simulator."""
    forms: tuple[str, ...] = ()


class EpisodeOfRun(NamedTuple):
    run: int
    episode: int | None
    trigger: str


class Area(NamedTuple):
    """Failures that may well be one bug. Areas take turns in being reduced."""

    trigger: str
    harm: Harm
    site: str

    @classmethod
    def of(cls, failure: Failure, trigger: str) -> Area:
        return cls(trigger, Harm.CRASH if harm_of(failure) is Harm.CANNOT_RESTART else harm_of(failure), failure.site)


class Occurrence(NamedTuple):
    """A failure in one run, under one set of circumstances."""

    outcome: TrialOutcome
    group: FailureGroup
    """The failure as the run reports it, with all its symptoms."""
    listed: ObservedFailure
    """The symptom under which it is listed."""

    @property
    def failure(self) -> Failure:
        return self.listed.failure

    @property
    def primary(self) -> ObservedFailure:
        """The group's first symptom under the same circumstances. Its episode is what the search suspects."""
        return next(each for each in self.group.evidence if each.after == self.after)

    @property
    def after(self) -> tuple[str, ...]:
        return self.listed.after

    @property
    def forms(self) -> tuple[str, ...]:
        return self.listed.forms

    @property
    def sighting(self) -> ObservedFailure:
        return self.listed.sighting

    @property
    def key(self) -> Key:
        return Key(self.failure.symptom, triggers.class_of(self.after))

    @property
    def may_fail_any_run(self) -> bool:
        """True if it needs no fault, so that the search can avoid it only once it knows which form is to blame."""
        return bool(self.forms) and self.key.trigger == triggers.NO_FAULT

    @property
    def preceded_all_faults(self) -> bool:
        """A loss also has the class NO_FAULT if the last fault ended long before its write, which is only a guess."""
        is_loss = self.failure.kind in KINDS_BY_HARM[LOST]
        return self.key.trigger == triggers.NO_FAULT and not (is_loss and self.outcome.faults)

    @property
    def origin(self) -> EpisodeOfRun:
        """The episode that most likely caused it. Failures with the same origin share one reduction."""
        return EpisodeOfRun(self.outcome.number, self.primary.episode, self.key.trigger)

    @property
    def area(self) -> Area:
        return Area.of(self.failure, self.key.trigger)

    @property
    def suspect(self) -> Mapping[str, int]:
        """The labels by which a search can avoid that episode (trials/avoidance.py)."""
        episodes = self.outcome.reach.episodes if self.outcome.reach else ()
        position = self.primary.episode
        if position is None or position >= len(episodes):
            return {}
        return episodes[position].labels


def occurrences_in(outcomes: Iterable[TrialOutcome], *, expected: bool = False) -> Iterator[Occurrence]:
    """Yields the unexpected failures of some runs, or with `expected`, those that `--expected` covers."""
    for outcome in outcomes:
        for group in restore_groups(outcome.expected if expected else outcome.findings):
            # The other symptoms of a violation that polls have shown are its consequences, and must not name it.
            own = [each for each in group.evidence if each.failure == group.primary]
            for after in dict.fromkeys(each.after for each in own):
                symptoms = own if group.primary.checker == RAFT_POLLS or not after else group.evidence
                alike = [each for each in symptoms if each.after == after]
                # Each set of forms that its anomalies used may be another bug.
                for forms in dict.fromkeys(each.forms for each in alike if each in own or each.names_forms):
                    yield Occurrence(outcome, group, _clearest([each for each in alike if each.forms == forms]))


def _clearest(symptoms: Sequence[ObservedFailure]) -> ObservedFailure:
    """Lost or deleted data names a failure even if it is not the first symptom, as does anything but a vague one."""
    clearest = min(symptoms, key=lambda each: each.obscurity)
    return clearest if symptoms[0].is_vague or clearest.harm in (LOST, DELETED_VALUE) else symptoms[0]
