"""An occurrence is a failure in one run, with what it came after."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from raftstorm.checkers.raft.polled_invariants import NAME as RAFT_POLLS
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import (
    DELETED_VALUE,
    KINDS_BY_HARM,
    LOST,
    BugKey,
    Failure,
    FailureGroup,
    Harm,
    ObservedFailure,
    harm_of,
)
from raftstorm.results.analysis.same_failure import restore_groups
from raftstorm.results.bugs.finished_run import FinishedRun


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

    outcome: FinishedRun
    group: FailureGroup
    """The failure as the run reports it, with all its symptoms."""
    listed: ObservedFailure
    """The symptom under which it is listed."""
    key: BugKey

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
    def observation(self) -> ObservedFailure:
        return self.listed.observation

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
        """The labels by which a search can avoid that episode (harness/search/real/avoidance.py)."""
        episodes = self.outcome.main_phase.episodes if self.outcome.main_phase else ()
        position = self.primary.episode
        if position is None or position >= len(episodes):
            return {}
        return episodes[position].labels


def whole_occurrences(run: FinishedRun) -> list[Occurrence]:
    """Returns one occurrence for each failure of a run, whatever it came after. Random faults establish no class."""
    return [Occurrence(run, group, group.evidence[0], group.key) for group in run.groups]


def occurrence_of(run: FinishedRun, group: FailureGroup, listed: ObservedFailure) -> Occurrence:
    return Occurrence(run, group, listed, BugKey(listed.failure.symptom, triggers.class_of(listed.after)))


def occurrences_in(outcomes: Iterable[FinishedRun], *, expected: bool = False) -> Iterator[Occurrence]:
    """Yields the unexpected failures of some runs, or with `expected`, those that `--expected` covers.

    A failure has an occurrence for each of its circumstances, since a search tells bugs apart by those."""
    for outcome in outcomes:
        for group in restore_groups(outcome.covered if expected else outcome.unexpected):
            # The other symptoms of a violation that polls have shown are its consequences, and must not name it.
            own = [each for each in group.evidence if each.failure == group.primary]
            for after in dict.fromkeys(each.after for each in own):
                symptoms = own if group.primary.checker == RAFT_POLLS or not after else group.evidence
                alike = [each for each in symptoms if each.after == after]
                # Each set of forms that its anomalies used may be another bug.
                for forms in dict.fromkeys(each.forms for each in alike if each in own or each.names_forms):
                    yield occurrence_of(outcome, group, _clearest([each for each in alike if each.forms == forms]))


def _clearest(symptoms: Sequence[ObservedFailure]) -> ObservedFailure:
    """Lost or deleted data names a failure even if it is not the first symptom, as does anything but a vague one."""
    clearest = min(symptoms, key=lambda each: each.obscurity)
    return clearest if symptoms[0].is_vague or clearest.harm in (LOST, DELETED_VALUE) else symptoms[0]
