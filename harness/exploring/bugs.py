"""Turns the failures of a search into a short list of distinct bugs, worst first.

A bug is a symptom and what it needs. A reduction (real_search/reduction.py) establishes that by experiment:

- The symptoms that a reduced schedule produces are one bug, in every run that has the schedule's circumstance.
  Crashes with the same error need only some fault. Failed restarts after the same strike may have different errors.
  A crash and wrong data are one bug only if most runs of the schedule for one of them have the other.
- Two reduced schedules are one bug if they have the same episodes, or each produces the other's symptom.
- A schedule that brings back deleted values, and loses no other write, has a bug of its own.
- A value that is missing after its delete was refused belongs to a bug whose schedule makes failed writes take effect.
- An unclassified violation belongs to a bug of the same run that its workload shows, or whose schedule always has it.
- All other failures are listed by symptom, and as "possibly the same" as a bug that may account for them.
  Wrong data and outages that are possibly the same as one reduced bug share an entry.

The list is derived from the search's two journals alone, so the terminal, the pages and a night cannot disagree.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import msgspec

from raftstorm.harness.exploring.real_search.avoidance import SIMILAR
from raftstorm.harness.exploring.trial import Finding, Outcome
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.expected_patterns import narrowest_pattern
from raftstorm.results.analysis.failure_signature import (
    FAILED_WRITES,
    Failure,
    FailureGroup,
    combine_groups,
    merge_groups,
)
from raftstorm.results.nightly.journal_entry import ShortSchedule

CARRIED_OVER: Final = -1
ABOUT_AS_OFTEN: Final = 0.5
UNCLASSIFIED: Final = "not-linearizable"
"""A checker gives this kind to the violations that fit none of its others, so it tells no two bugs apart."""
DELETED_VALUE: Final = "deleted-value"
"""A search adds this symptom if a deleted value returns. A checker's name for that depends on who has read it."""


class Reduction(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One attempt to reduce a failure, as stored in the search's journal of reductions."""

    source: int
    """The number of the run that showed the failure, or CARRIED_OVER if an earlier night reduced it."""
    failure: Failure
    trials: int = 0
    schedule: ShortSchedule | None = None
    """None if the failure did not recur."""
    run: str = ""
    """A failing run of the schedule, relative to the search's directory."""


class Occurrence(NamedTuple):
    """A failure in one run, under one set of circumstances."""

    outcome: Outcome
    group: FailureGroup
    finding: Finding
    """The record of the group's clearest symptom."""
    after: tuple[str, ...]

    @property
    def failure(self) -> Failure:
        return self.group.primary

    @property
    def specific(self) -> Failure | None:
        """A symptom that identifies a bug better than the failure's name does."""
        return next((each for each in self.group.symptoms if each.kind == DELETED_VALUE), None)

    @property
    def suspect(self) -> Mapping[str, int]:
        """The labels of the episode that is most likely to have caused it (real_search/avoidance.py)."""
        episodes, position = self.outcome.reach.episodes if self.outcome.reach else (), self.finding.episode
        return episodes[position].labels if position is not None and position < len(episodes) else {}


def occurrences_in(outcomes: Iterable[Outcome], *, expected: bool = False) -> Iterator[Occurrence]:
    for outcome in outcomes:
        findings = {each.failure: each for each in (outcome.expected if expected else outcome.findings)}
        for group in outcome.expected_groups if expected else outcome.groups:
            finding = findings[group.primary]
            yield from (Occurrence(outcome, group, finding, after) for after in finding.after or [()])


@dataclass(eq=False)
class Bug:
    reductions: list[Reduction] = field(default_factory=list)
    """The reductions that gave a schedule, or else the attempts that did not."""
    occurrences: list[Occurrence] = field(default_factory=list)
    possibly_same_as: Bug | None = None

    @property
    def reduced(self) -> Reduction | None:
        """The reduction with the most reliable schedule."""
        rates = [(each.schedule.failed, each) for each in self.reductions if each.schedule]
        return max(rates, key=lambda rate: rate[0])[1] if rates else None

    @property
    def schedule(self) -> ShortSchedule | None:
        return self.reduced.schedule if self.reduced else None

    @property
    def schedules(self) -> list[ShortSchedule]:
        return [each.schedule for each in self.reductions if each.schedule]

    @property
    def may_have_schedule(self) -> bool:
        """True if it has a schedule, or is possibly the same as a bug that has one."""
        return any(bug and bug.schedule for bug in (self, self.possibly_same_as))

    @property
    def is_unexplored(self) -> bool:
        """True if no schedule may account for it, or it has deleted values that were not reduced for their own sake."""
        deleted = [each for each in self.occurrences if each.specific]
        return not self.may_have_schedule or not all(_has_own_schedule(each, self) for each in deleted)

    @property
    def group(self) -> FailureGroup:
        """All symptoms that the search's own runs have shown, beginning with the one that was reduced."""
        groups = [each.group for each in self.occurrences]
        if (schedule := self.schedule) is None:
            return combine_groups(groups)
        own = [group for group in groups if group.primary.has_name_of(schedule.failure)]
        return combine_groups([*(own or [schedule.group]), *groups])

    @property
    def circumstance(self) -> str:
        """What the schedule brings about, or else what all occurrences have in common."""
        if schedule := self.schedule:
            return schedule.circumstance
        return self._narrowest(self.occurrences)

    def _narrowest(self, occurrences: Sequence[Occurrence]) -> str:
        """Until a schedule shows more, the many faults of a run that came before a failure may all be bystanders."""
        afters = [*(each.after for each in occurrences), *(each.circumstances for each in self.schedules)]
        common = set.intersection(*map(set, afters))
        if self.schedule or triggers.FAULT not in common:
            return triggers.narrowest(common)
        is_about_data = triggers.harm_of(occurrences[0].failure) is triggers.Harm.WRONG_DATA
        return triggers.FAILOVER if is_about_data and triggers.FAILOVER in common else triggers.FAULT

    @property
    def rank(self) -> tuple[object, ...]:
        is_strict = bool(self.schedule and self.schedule.needs_strict_power)
        circumstance = self.circumstance
        if circumstance == triggers.FAULT and self.occurrences:  # the most that it may need
            circumstance = triggers.narrowest(set.intersection(*({*each.after} for each in self.occurrences)))
        return min(triggers.rank(each, circumstance, needs_strict_power=is_strict) for each in self.main_symptoms)

    @property
    def main_symptoms(self) -> list[Failure]:
        """The symptoms that have named the bug in some run."""
        named = [*(each.failure for each in self.schedules), *(each.failure for each in self.occurrences)]
        return [*{failure.name_key: failure for failure in named}.values()]

    @property
    def outcomes(self) -> list[Outcome]:
        return [*{id(each.outcome): each.outcome for each in self.occurrences}.values()]

    @property
    def patterns(self) -> list[str]:
        """The narrowest `--expected` patterns that cover every occurrence. What needs no fault cannot be narrowed."""
        patterns, needs_no_fault = [], self.circumstance == triggers.NO_FAULT
        for symptom in self.main_symptoms:
            own = [each for each in self.occurrences if each.failure.has_name_of(symptom)]
            patterns.append(narrowest_pattern(symptom, "" if needs_no_fault else self._narrowest(own)))
        return [*dict.fromkeys(patterns)]

    @property
    def applies_failed_writes(self) -> bool:
        """A schedule for a crash or a deleted value may have met those only in passing."""
        own = [each for each in self.schedules if not (each.specific or each.failure.site)]
        return any(symptom.kind in FAILED_WRITES for each in own for symptom, _ in each.symptoms)

    def was_reduced_for(self, symptom: Failure) -> bool:
        return any(schedule.target.has_name_of(symptom) for schedule in self.schedules)

    def share_of(self, symptom: Failure) -> float:
        """Returns in what share of their runs the bug's schedules have produced a symptom."""
        return max((schedule.share_of(symptom) for schedule in self.schedules), default=0.0)


def list_bugs(failed: Iterable[Outcome], reductions: Sequence[Reduction] = ()) -> list[Bug]:
    """Returns the bugs, worst first. One that an earlier night has reduced may have no occurrence yet."""
    reduced = _reduced_bugs(reductions)
    others = []
    for occurrence in occurrences_in(failed):
        if bug := _account_for(occurrence, reduced):
            bug.occurrences.append(occurrence)
        else:
            others.append(occurrence)
    for occurrence in [*others]:
        if bug := _classified_as(occurrence, reduced) or _with_same_error(occurrence, reduced):
            bug.occurrences.append(occurrence)
            others.remove(occurrence)
    bugs = [*reduced, *_by_symptom(others, [each for each in reductions if each.schedule is None])]
    bugs.sort(key=lambda bug: (bug.rank, bug.schedule is None))
    seen = [bug for bug in bugs if bug.occurrences]
    for position, bug in enumerate(seen):
        earlier = [other for other in seen[:position] if other.schedule or not bug.schedule]
        candidates = earlier if bug.schedule else [*earlier, *(other for other in seen[position:] if other.schedule)]
        bug.possibly_same_as = next((other for other in candidates if _may_be_same(bug, other)), None)
    return bugs


def bugs_to_report(failed: Iterable[Outcome], reductions: Sequence[Reduction]) -> list[Bug]:
    """Returns the bugs that these runs have shown, with the undecided symptoms around each reduced bug in one entry.

    Corrupt data shows in more ways than a search has time to reduce, and may keep a node from serving. The search
    itself keeps these symptoms apart, so that it can reduce each."""
    bugs = [bug for bug in list_bugs(failed, reductions) if bug.occurrences]
    for reduced in [bug for bug in bugs if bug.schedule]:
        undecided = [bug for bug in bugs if bug.possibly_same_as is reduced and _is_only_a_symptom(bug)]
        undecided.sort(key=_naming_order)
        for other in undecided[1:]:
            undecided[0].occurrences += other.occurrences
            undecided[0].reductions += other.reductions
            bugs.remove(other)
        for bug in bugs:
            if bug.possibly_same_as in undecided:
                bug.possibly_same_as = undecided[0]
    return bugs


def _naming_order(bug: Bug) -> tuple[triggers.Harm, bool, int]:
    """The worst, clearest and most common symptom names a shared entry."""
    symptom = bug.group.primary
    return triggers.harm_of(symptom), symptom.kind == UNCLASSIFIED, -len(bug.outcomes)


def _is_only_a_symptom(bug: Bug) -> bool:
    """A schedule, an error message, a deleted value or the absence of faults each identify a bug."""
    is_crash = triggers.harm_of(bug.group.primary) in (triggers.Harm.CANNOT_RESTART, triggers.Harm.CRASH)
    is_specific = any(each.specific or triggers.NO_FAULT in each.after for each in bug.occurrences)
    return bug.schedule is None and not is_crash and not is_specific


def _reduced_bugs(reductions: Iterable[Reduction]) -> list[Bug]:
    bugs: list[Bug] = []
    for reduction in reductions:
        if (schedule := reduction.schedule) is not None:
            same = (bug for bug in bugs if any(_are_same(schedule, other) for other in bug.schedules))
            if (bug := next(same, None)) is None:
                bugs.append(bug := Bug())
            bug.reductions.append(reduction)
    return bugs


def _are_same(later: ShortSchedule, earlier: ShortSchedule) -> bool:
    if later.target.has_name_of(earlier.target):
        circumstances = {later.circumstance, earlier.circumstance}
        any_fault_will_do = (
            later.specific or later.failure.site or later.needs_only_absence or earlier.needs_only_absence
        )
        return len(circumstances) == 1 or (bool(any_fault_will_do) and triggers.NO_FAULT not in circumstances)
    if later.specific or earlier.specific:  # few writes are deletes, so a bug that hits any write would hit others too
        return False
    # A symptom that the earlier schedule seldom shows is what the later one was tuned for.
    shows_earlier = later.share_of(earlier.failure) >= ABOUT_AS_OFTEN * earlier.share_of(earlier.failure) > 0
    return {*later.episodes} == {*earlier.episodes} or (shows_earlier and earlier.share_of(later.failure) > 0)


def _account_for(occurrence: Occurrence, reduced: Sequence[Bug]) -> Bug | None:
    """Returns the bug whose schedule produces a symptom, if the run had its circumstance."""
    specific = occurrence.specific if triggers.FAULT in occurrence.after else None
    if own := [bug for bug in reduced if specific and bug.was_reduced_for(specific)]:
        return own[0]
    if occurrence.finding.failed_delete and (own := [bug for bug in reduced if bug.applies_failed_writes]):
        return own[0]
    triggered = [(bug, each) for bug in reduced for each in bug.schedules if _has_trigger(occurrence, each)]
    alike = [(bug, each) for bug, each in triggered if not _is_crash_and_wrong_data(occurrence.failure, each.failure)]
    # A schedule meets other bugs now and then, so it must produce a failure of the other sort in most of its runs.
    reliable = [(bug, each) for bug, each in triggered if each.share_of(occurrence.failure) > 1 / 2]
    return _producer(occurrence, alike) or _producer(occurrence, reliable)


def _producer(occurrence: Occurrence, triggered: list[tuple[Bug, ShortSchedule]]) -> Bug | None:
    """The first schedule counts unless another produces a symptom far more often: a later one may contain it."""
    harm = triggers.harm_of(occurrence.failure)
    # A schedule for a crash or a deleted value often sets off a more common bug too.
    triggered.sort(key=lambda each: (triggers.harm_of(each[1].failure) is not harm, bool(each[1].specific)))
    for bug, schedule in triggered:
        if schedule.failure.has_name_of(occurrence.failure) or _has_same_damage(occurrence, schedule):
            return bug
    for symptom in occurrence.group.symptoms:
        if most := max((schedule.share_of(symptom) for _, schedule in triggered), default=0.0):
            return next(bug for bug, schedule in triggered if schedule.share_of(symptom) >= ABOUT_AS_OFTEN * most)
    return None


def _is_crash_and_wrong_data(one: Failure, other: Failure) -> bool:
    return bool(one.site or other.site) and triggers.Harm.WRONG_DATA in map(triggers.harm_of, (one, other))


def _has_same_damage(occurrence: Occurrence, schedule: ShortSchedule) -> bool:
    """Returns True if a server cannot restart after the strike that the schedule makes.

    The first label names the strike exactly. Two strikes that agree in their wider labels, which name the moment and
    the kind of fault, differ only in a detail such as what was unsynced."""
    own, scheduled = [*occurrence.suspect], [*schedule.labels]
    is_same_moment = SIMILAR in schedule.labels.values() and own[1:] == scheduled[1:]
    is_same_strike = bool(scheduled) and (own[:1] == scheduled[:1] or is_same_moment)
    return is_same_strike and occurrence.failure.cannot_restart and schedule.failure.cannot_restart


def _classified_as(occurrence: Occurrence, reduced: Sequence[Bug]) -> Bug | None:
    """Returns the rarest bug that the same workload shows in the same run, if the anomaly has no kind of its own.

    Failing that, a bug that another workload shows in that run will do, if its schedule always produces the anomaly."""

    def is_companion(other: Occurrence) -> bool:
        is_related = other.outcome is occurrence.outcome and other.failure.is_related(occurrence.failure)
        return is_related and other.failure.kind != UNCLASSIFIED

    if occurrence.failure.kind != UNCLASSIFIED:
        return None
    companions = [bug for bug in reduced if any(map(is_companion, bug.occurrences))]
    in_same_run = [bug for bug in reduced if any(outcome is occurrence.outcome for outcome in bug.outcomes)]
    producers = [bug for bug in in_same_run if bug.share_of(occurrence.failure) == 1]
    return min(companions or producers, key=lambda bug: len(bug.outcomes), default=None)


def _with_same_error(occurrence: Occurrence, reduced: Sequence[Bug]) -> Bug | None:
    """Returns the bug under which another run has listed the same crash, if this one came after a fault too."""
    if not occurrence.failure.site or triggers.FAULT not in occurrence.after:
        return None
    return next((bug for bug in reduced if any(map(occurrence.failure.has_name_of, bug.main_symptoms))), None)


def _has_trigger(occurrence: Occurrence, schedule: ShortSchedule) -> bool:
    after = {*occurrence.after}
    if schedule.circumstance in (triggers.NO_FAULT, *after):
        return True
    # The error of a crash says more than what came before it: a power failure and a disk error can tear the same file.
    if triggers.FAULT in after and (schedule.needs_only_absence or occurrence.failure.site):
        return True
    if schedule.circumstance != triggers.FAILOVER or triggers.FAULT not in after:
        return False
    # Status polls miss a leader that steps down briefly. And a schedule that restarts the leader does not show whether
    # the restart or the failover matters.
    return triggers.RESTART not in after or triggers.RESTART in schedule.circumstances


def _by_symptom(occurrences: Sequence[Occurrence], attempts: Sequence[Reduction]) -> Iterator[Bug]:
    """What has happened without any fault is not listed with what has happened after one, except in the same run."""
    fault_free = [each for each in occurrences if triggers.NO_FAULT in each.after]
    after_faults = [each for each in occurrences if not any(triggers.NO_FAULT in after for after in each.finding.after)]
    deleted = [each for each in after_faults if each.specific]
    sets = [deleted] if deleted else []
    for alike in (fault_free, [each for each in after_faults if not each.specific]):
        for group in merge_groups(each.group for each in alike):
            own = [each for each in alike if group.matches(each.group)]
            sets.append(sorted(own, key=lambda each: each.failure != group.primary))
    for own in sets:
        yield Bug([each for each in attempts if any(_is_source(each, occurrence) for occurrence in own)], own)


def _is_source(reduction: Reduction, occurrence: Occurrence) -> bool:
    return reduction.source == occurrence.outcome.number and reduction.failure.has_name_of(occurrence.failure)


def _may_be_same(bug: Bug, other: Bug) -> bool:
    if triggers.NO_FAULT in (bug.circumstance, other.circumstance) and bug.schedule and other.schedule:
        return False
    produces = any(map(bug.share_of, other.main_symptoms)), any(map(other.share_of, bug.main_symptoms))
    harms = {triggers.harm_of(each.group.primary) for each in (bug, other)}
    # Wrong data of two kinds may well have one cause, and so may a crash and an outage.
    is_alike = len(harms) == 1 or triggers.Harm.WRONG_DATA not in harms
    if bug.schedule and other.schedule:
        return all(produces) or (is_alike and any(produces))
    shared_runs = {*map(id, bug.outcomes)} & {*map(id, other.outcomes)}
    is_real = all(each.after for each in bug.occurrences)
    # Damaged state may keep a node from serving.
    if triggers.harm_of(bug.group.primary) is triggers.Harm.UNAVAILABILITY:
        is_alike |= len(shared_runs) == len(bug.outcomes)
    is_namesake = bug.group.primary.has_name_of(other.group.primary)
    return any(produces) or (is_real and (is_namesake or (is_alike and bool(shared_runs))))


class _Urgency(NamedTuple):
    """Orders the failures that wait for a reduction, lowest first."""

    may_have_schedule: bool
    failed_attempts: int
    resembles_failed_attempt: bool
    harm: triggers.Harm
    has_own_schedule: bool
    is_unclassified: bool
    """Any wrong data counts as its reproduction, so its trials may drift to another bug."""
    rarity: int
    """A common symptom is quick to reduce, and until then it hides in every other schedule."""
    awkwardness: int
    episodes: int
    """The fewer episodes its run has played, the likelier is the first guess."""
    rank: int
    circumstances: int
    """The fewer kinds of fault came before it, the fewer episodes are suspect."""


def next_to_reduce(bugs: Sequence[Bug], reductions: Sequence[Reduction], max_attempts: int) -> Occurrence | None:
    """Returns the worst failure that has no schedule, or else a symptom that a schedule explains only weakly."""
    candidates = []
    runs_with: defaultdict[object, set[int]] = defaultdict(set)
    for occurrence in (each for bug in bugs for each in bug.occurrences):
        runs_with[_name_of(occurrence)].add(occurrence.outcome.number)
    for rank, bug in enumerate(bugs):
        other = bug.possibly_same_as
        for occurrence in bug.occurrences:
            attempts = [each for each in reductions if each.failure.has_name_of(occurrence.failure)]
            failed_attempts = sum(each.schedule is None for each in attempts)
            if failed_attempts < max_attempts and _is_due(occurrence, bug, attempts):
                urgency = _Urgency(
                    bug.may_have_schedule,
                    failed_attempts,
                    resembles_failed_attempt=bool(other and other.reductions) and not bug.may_have_schedule,
                    harm=triggers.harm_of(occurrence.failure),
                    has_own_schedule=_has_own_schedule(occurrence, bug),
                    is_unclassified=occurrence.failure.kind == UNCLASSIFIED and not occurrence.specific,
                    rarity=-len(runs_with[_name_of(occurrence)]),
                    awkwardness=_awkwardness(occurrence),
                    episodes=len(occurrence.outcome.reach.episodes) if occurrence.outcome.reach else 0,
                    rank=rank,
                    circumstances=len(occurrence.after),
                )
                candidates.append((urgency, occurrence))
    return min(candidates, key=lambda candidate: candidate[0])[1] if candidates else None


def _has_own_schedule(occurrence: Occurrence, bug: Bug) -> bool:
    """A schedule for a crash may have met wrong data by the way, and so may one for a deleted value."""
    if occurrence.specific:
        return bug.was_reduced_for(occurrence.specific)
    harm = triggers.harm_of(occurrence.failure)
    return any(triggers.harm_of(each.failure) is harm and not each.specific for each in bug.schedules)


def _is_due(occurrence: Occurrence, bug: Bug, attempts: Sequence[Reduction]) -> bool:
    """A schedule that has failed only once may have been lucky. Another for a deleted value cannot add an entry."""
    if bug.schedule is None or (occurrence.specific and not (_has_own_schedule(occurrence, bug) and bug.schedule.runs)):
        return not any(_is_source(each, occurrence) for each in attempts)
    return not occurrence.specific and not attempts and _may_be_another_bug(occurrence.failure, bug)


def _name_of(occurrence: Occurrence) -> tuple[str, ...]:
    return (occurrence.specific or occurrence.failure).name_key


def _awkwardness(occurrence: Occurrence) -> int:
    """Trials keep the background of their run, and make more requests in a plain one. A kept trial has no record."""
    reach = occurrence.outcome.reach
    return 1 if reach is None else 2 * bool(reach.background)


def _may_be_another_bug(symptom: Failure, bug: Bug) -> bool:
    """A schedule may set off a second bug now and then. And a symptom of one bug seldom comes without the others."""
    main = bug.group.primary
    if symptom.workload != main.workload and any(schedule.specific for schedule in bug.schedules):
        return True
    if bug.share_of(symptom) < ABOUT_AS_OFTEN * bug.share_of(main):
        return True

    def runs_with(failure: Failure) -> set[int]:
        return {each.outcome.number for each in bug.occurrences if each.failure.has_name_of(failure)}

    return len(runs_with(symptom) - runs_with(main)) > len(runs_with(symptom) & runs_with(main))
