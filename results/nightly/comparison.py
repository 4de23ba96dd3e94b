"""Compares a nightly result with earlier ones. A difference that chance could explain is not reported as a change.

A failure is a `Bug`. Its `group` has its symptoms, each a `Failure`, of which the `primary` one gives it its name.
Its *period* is the runs since it began or last came back. `compare_results` takes these steps:

1. Merge tonight's failures that bisection has traced to the same commit.
2. Find where each began, which gives its `Status`. If commit A passed and B fails, it is NEW, and KNOWN the night
   after. If C then passes often enough to prove a fix, and D fails, it is BACK.
3. Describe it as a `CurrentFailure`, from tonight's runs. If a search (`raftstorm explore`) has found it, the search's
   own counts take precedence, because a night keeps only a few of its runs.
4. Describe each earlier failure that has not recurred as an `AbsentFailure`, with the *clean* runs that lack it.
   If the test that showed it has been changed or removed, it is an `UntestedFailure` instead. If that test
   still runs, but none of tonight's runs could have shown the failure, it is an `UncheckedFailure`.

Across nights, a failure that may be the same counts as a recurrence, because nights differ in what they know of a
cause. Within a night, it must have one of the bug's keys. An example needs an equal `key`, so that it fits the title.
A *short schedule* is the schedule to which a failure on real nodes was reduced, and which later nights replay.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, NamedTuple

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.expected_patterns import narrowest_pattern
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, ObservedFailure, Severity, severity
from raftstorm.results.analysis.likeness import (
    forms_overlap,
    has_symptom,
    is_same,
    may_be_same,
)
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.analysis.same_failure import is_simulated_stall, restore_groups
from raftstorm.results.analysis.triggers import NO_FAULT
from raftstorm.results.bugs.bug_list import Bug, bugs_in, combine_bugs
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.failure_period import (
    FailurePeriod,
    distinct_runs,
    known_versions,
    latest_period,
    runs_of_new_versions,
    with_same_scenarios,
)
from raftstorm.results.nightly.journal_entry import Bisection, CellRun, Revision
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.nightly.regressions import Regression, confirmed_regressions
from raftstorm.results.nightly.reproductions import expected_groups
from raftstorm.results.nightly.versions import changed_options, options_of_test, version_key
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.recorded_cluster import display_names
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views.contained import contained


class Status(StrEnum):
    """How a failure relates to earlier results, from most to least urgent."""

    NEW = "NEW"
    """Seen for the first time, in a version that was not tested before."""
    BACK = "BACK"
    """Was considered fixed, and occurs again in a new version."""
    FOUND = "FOUND"
    """Occurs in cells that have no earlier results."""
    RARE = "RARE"
    """Seen for the first time, although the version is not known to have changed."""
    KNOWN = "KNOWN"


class CurrentFailure(msgspec.Struct, frozen=True, kw_only=True):
    """A failure in the current result, as stored in night.json."""

    status: Status = msgspec.field(name="word")
    """Its status, such as "NEW"."""
    failure: Failure
    evidence: tuple[ObservedFailure, ...]
    expected: bool
    cells: tuple[str, ...]
    seen: int
    of: int
    """The number of conclusive runs in `cells`. Every summary uses this denominator."""
    first_seen: str
    since: Revision
    """The revision in which the failure first occurred, or came back."""
    before: Revision | None
    """The revision that the same cell tested before that, if it was a different one."""
    commits: int | None = None
    """The number of commits in before..since, if git knows them."""
    bisection: Bisection | None = None
    text: str
    cause: str
    established: str = ""
    """The beginning of `cause` that is more than context."""
    events: tuple[Claim, ...] = ()
    runs: tuple[str, ...]
    """The stored runs that show the failure, relative to the nightly directory."""
    artifact: str | None = None
    """The copy of one of these runs that CI uploads, relative to the nightly directory."""
    command: str
    tested: Revision = Revision()
    """The revision on which `command` shows the failure."""
    shrunk_size: str | None = msgspec.field(default=None, name="story")
    shrink_error: str | None = None
    trigger: str = ""
    """The faults that are enough to cause it, in words, if a search has found them."""
    possibly_same_as: str = ""
    circumstances: dict[str, str | None] = {}
    """What it came after on real nodes, such as "failover", each with a stored run as an example."""
    patterns: tuple[str, ...] = ()
    """The narrowest `expected` patterns that cover it."""
    also_covers: tuple[str, ...] = ()
    """The titles of a search's other bugs that these patterns match."""
    needs_strict_power: bool = False
    needs_silent_drop: bool = False

    @property
    def severity(self) -> Severity | None:
        """The worst severity among its circumstances. It is None in a simulation, which records none."""
        is_exotic = self.needs_strict_power or self.needs_silent_drop
        return min((severity(self.failure, each, is_exotic=is_exotic) for each in self.circumstances), default=None)

    @property
    def explanation(self) -> dict[str, str]:
        observed = ObservedFailure(self.failure, self.text, cause=self.cause, established=self.established)
        return observed.explanation | ({"May be by design": self.limit} if self.limit else {})

    @property
    def limit(self) -> str:
        """The limit of the servers' settings that explains it in every run, if one does."""
        return plain(str(self.evidence[0].limit or ""), 600)

    @property
    def group(self) -> FailureGroup:
        return FailureGroup(self.evidence)


class AbsentFailure(msgspec.Struct, frozen=True, kw_only=True):
    """A failure from earlier results that did not occur this time."""

    failure: Failure
    expected: bool
    last_seen: str
    seen: int
    of: int
    clean: int
    more: int
    """The number of further clean runs needed to rule out chance; 0 means fixed."""


class UntestedFailure(msgspec.Struct, frozen=True, kw_only=True):
    """A failure from earlier results that is not known to be fixed, and whose test no longer runs."""

    failure: Failure
    last_seen: str
    cells: tuple[str, ...]
    """The cells that have shown it."""
    changed_options: tuple[str, ...]
    """The options that these cells have changed since. It is empty if the cells no longer run."""


class UncheckedFailure(msgspec.Struct, frozen=True, kw_only=True):
    """An earlier failure that is not known to be fixed, and that none of tonight's runs could have shown."""

    failure: Failure
    last_seen: str
    cells: tuple[str, ...]
    """The cells that have shown it, and that ran tonight."""
    runs: int
    """The number of their runs."""
    cut_short: int
    """The number of those that were simulations which another violation ended early."""


@dataclass(frozen=True)
class Comparison:
    failures: Sequence[CurrentFailure]
    """The current failures, most urgent first."""
    absent: Sequence[AbsentFailure]
    regressions: Sequence[Regression]
    unmatched: Sequence[str] = ()
    """The `expected` patterns that matched no failure."""
    system_names: Mapping[str, str] = field(default_factory=dict)
    unexplained: int = 0
    """The number of unexpected failures that an error has kept out of `failures`."""
    errors: list[str] = field(default_factory=list)
    """A line for each part of the summaries that could not be shown. Rendering them may add to it."""
    untested: Sequence[UntestedFailure] = ()
    unchecked: Sequence[UncheckedFailure] = ()


def nightly_verdict(result: NightlyResult, expected: Sequence[str]) -> Verdict:
    """Returns the overall verdict.

    It is VALID only if nothing failed unexpectedly, every matrix cell was checked, and the canary was detected. That is
    a deliberate bug, which shows that the checks can fail.
    """
    groups = groups_in(result.conclusive)
    unexpected_groups = set(groups) - expected_groups(groups, expected)
    if unexpected_groups:
        return Verdict.INVALID
    for run in result.runs:
        names_its_failure = run.failures or run.expected or run.tolerated
        if run.outcome is Outcome.INVALID and not names_its_failure:
            return Verdict.INVALID
    return Verdict.UNKNOWN if result.coverage_gaps() else Verdict.VALID


def groups_in(runs: Iterable[CellRun]) -> list[FailureGroup]:
    """Returns the distinct failures of these runs."""
    return [bug.group for bug in bugs_in(runs)]


def bugs_of_nights(runs: Iterable[CellRun]) -> list[Bug]:
    """Returns the distinct failures of several nights, which may have reduced one bug differently or not at all."""
    bugs = bugs_in(runs)
    distinct: list[Bug] = []
    for bug in sorted(bugs, key=lambda bug: not bug.group.kept_forms):
        alike = (other for other in distinct if other.group.primary.key == bug.group.primary.key)
        if not any(may_be_same(other.group, bug.group) for other in alike):
            distinct.append(bug)
    return [bug for bug in bugs if bug in distinct]


def compare_results(current: NightlyResult, earlier: Sequence[NightlyResult], expected: Sequence[str]) -> Comparison:
    """The `earlier` results are in chronological order. `expected` has the patterns of known failures."""
    earlier = _with_other_options(current, earlier)
    all_results = [*earlier, current]
    past_runs = distinct_runs(run for result in earlier for run in result.conclusive)
    comparable_nights = _comparable_nights(current, earlier)
    bugs = bugs_in(current.conclusive)
    groups = [bug.group for bug in bugs]
    expected_tonight = expected_groups(groups, expected)
    failures, absent, errors = [], list[AbsentFailure](), list[str]()
    untested: list[UntestedFailure] = []
    unchecked: list[UncheckedFailure] = []
    unexplained = 0
    for bug in merge_by_first_bad_commit(bugs, all_results, expected_tonight):
        group = bug.group
        is_expected = any(group.primary == expected_group.primary for expected_group in expected_tonight)
        with contained(f"the failure {group.primary.id}", errors.append):
            origin = _find_origin(bug, current, past_runs, comparable_nights)
            failures.append(_describe(bug, current, origin, latest_bisection(group, all_results), is_expected))
            continue
        unexplained += not is_expected
    with contained("the failures that have not recurred", errors.append):
        for period in absent_periods(current, earlier, expected):
            if failure := _unchecked_failure(period, current):
                unchecked.append(failure)
            elif period.clean:
                absent.append(_absent_failure(period, expected))
        untested += _untested_failures(current, earlier, expected)
    expected_by_cells = []
    for run in current.conclusive:
        expected_by_cells += restore_groups(run.expected) + restore_groups(run.tolerated)
    return Comparison(
        failures=sorted(failures, key=_urgency),
        absent=sorted(absent, key=lambda each: (each.more, each.failure)),
        regressions=confirmed_regressions(current, earlier),
        unmatched=[pattern for pattern in expected if not expected_groups(groups + expected_by_cells, [pattern])],
        system_names=display_names((run.tested.system, run.tested.name) for run in [*past_runs, *current.runs]),
        unexplained=unexplained,
        errors=errors,
        untested=untested,
        unchecked=unchecked,
    )


def _with_other_options(current: NightlyResult, earlier: Sequence[NightlyResult]) -> list[NightlyResult]:
    """Makes a run whose cell had other options than tonight a run of another version."""
    tonight = {run.cell: run.options for run in current.runs if run.options is not None}
    known = dict(tonight)

    def marked(run: CellRun) -> CellRun:
        then = known[run.cell] = known.get(run.cell, {}) if run.options is None else run.options
        now = tonight.setdefault(run.cell, then)  # for a cell that has not run tonight, its latest options
        other = tuple(_differences(then, now))
        return msgspec.structs.replace(run, tested=msgspec.structs.replace(run.tested, other_options=other))

    # A night that did not record its options is assumed to have had those of the next one.
    return [replace(night, runs=tuple(map(marked, night.runs))) for night in reversed(earlier)][::-1]


def _differences(then: Mapping[str, str | None], now: Mapping[str, str | None]) -> Iterator[tuple[str, str]]:
    """Yields the options that are known to have changed, each with its earlier value."""
    not_recorded = {name for options in (then, now) for name, value in options.items() if value is None}
    for name in sorted({*then, *now} - not_recorded):
        if then.get(name) != now.get(name):
            yield name, then.get(name) or ""


def _comparable_nights(current: NightlyResult, earlier: Sequence[NightlyResult]) -> list[list[CellRun]]:
    """Returns the runs of each earlier result whose cells ran again, with the same system."""
    cells = {(run.cell, run.tested.system) for run in current.conclusive}
    return [[run for run in result.conclusive if (run.cell, run.tested.system) in cells] for result in earlier]


# Step 1: merge failures.


def merge_by_first_bad_commit(
    bugs: Sequence[Bug], results: Sequence[NightlyResult], expected: Container[FailureGroup]
) -> list[Bug]:
    """Merges the failures that have the same first bad commit, but never an expected with an unexpected one."""
    by_cause: dict[Hashable, list[Bug]] = {}
    for bug in bugs:
        group = bug.group
        bisection = latest_bisection(group, results)
        cause: Hashable = bug  # without a first bad commit, the failure stays alone
        if bisection is not None and bisection.found_first_bad_commit:
            cause = (bisection.bad, group.primary.system, group.primary.pattern, group.kept_forms, group in expected)
        by_cause.setdefault(cause, []).append(bug)
    steps = [step for result in results for step in result.bisections]
    return [_merge_under_best_name(same_cause, steps) for same_cause in by_cause.values()]


def latest_bisection(group: FailureGroup, results: Sequence[NightlyResult]) -> Bisection | None:
    """Returns the last step of a failure's bisection, unless the failure has been fixed since and has come back."""
    steps = [(night, step) for night in results for step in night.bisections if _is_about(step, group)]
    if not steps:
        return None
    night, last_step = steps[-1]
    bisected_run = next((run for run in night.runs if run.shows(group)), None)
    period = latest_period(group, [result.conclusive for result in results])
    return last_step if period is not None and bisected_run in period.unfixed_runs else None


def _is_about(step: Bisection, group: FailureGroup) -> bool:
    """Returns whether a bisection concerns a failure."""
    has_its_name = is_same(step.failure, group.primary) and step.failure.pattern == group.primary.pattern
    return has_its_name and forms_overlap(step.kept_forms, group.kept_forms)


def _merge_under_best_name(bugs: Sequence[Bug], steps: Sequence[Bisection]) -> Bug:
    """Names the result after a violated invariant if possible, and after a stall only as a last resort."""
    if len(bugs) == 1:
        return bugs[0]

    def best_first(bug: Bug) -> tuple[bool, bool, int]:
        primary = bug.group.primary
        first_step = next(index for index, step in enumerate(steps) if _is_about(step, bug.group))
        return not primary.rule, is_simulated_stall(primary), first_step  # the last keeps the name stable

    return combine_bugs(sorted(bugs, key=best_first))


# Step 2: find where a failure began.


class _Origin(NamedTuple):
    status: Status
    first_run: CellRun
    """The run in which the failure first occurred, or came back."""
    previous_revision: Revision | None


def _find_origin(
    bug: Bug,
    current: NightlyResult,
    past_runs: Sequence[CellRun],
    comparable_nights: Sequence[Sequence[CellRun]],
) -> _Origin:
    """Returns KNOWN or BACK for a failure that has occurred before, and otherwise FOUND, NEW or RARE.

    `past_runs` has all earlier cells. Only those that still run, in `comparable_nights`, can show a fix."""
    group = bug.group
    failing_tonight = [*filter(bug.is_in, current.conclusive)]
    past_evidence = [run for run in past_runs if run.could_show(group)]
    failing_before = [run for run in past_evidence if run.shows(group)]

    def origin(status: Status, runs: Sequence[CellRun]) -> _Origin:
        return _Origin(status, runs[0], _previous_revision(runs[0], past_evidence))

    if failing_before and not _no_longer_needs_fault(group, past_evidence, failing_tonight):
        period = latest_period(group, comparable_nights)
        if period is None:  # it occurred only in cells that no longer run
            return origin(Status.KNOWN, failing_before)
        if failing_after_fix := period.returns_in(failing_tonight):
            return origin(Status.BACK, failing_after_fix)
        return origin(Status.KNOWN, period.failing)

    # This is its first occurrence.
    cells = {run.cell for run in failing_tonight}
    baseline = [run for run in past_evidence if run.cell in cells]
    if not baseline:
        return origin(Status.FOUND, failing_tonight)
    failing_in_new_version = runs_of_new_versions(failing_tonight, baseline)
    if failing_in_new_version and known_versions(baseline):
        return origin(Status.NEW, failing_in_new_version)
    return origin(Status.NEW if all(run.tested.other_options for run in baseline) else Status.RARE, failing_tonight)


def _no_longer_needs_fault(group: FailureGroup, past: Sequence[CellRun], tonight: Sequence[CellRun]) -> bool:
    """Returns True if a failure that always came after a fault now occurs without one. That makes it another bug."""
    past_circumstances = _circumstances(group, past)
    always_needed_fault = bool(past_circumstances) and NO_FAULT not in past_circumstances
    return always_needed_fault and NO_FAULT in _circumstances(group, tonight)


def _circumstances(group: FailureGroup, failing: Sequence[CellRun]) -> dict[str, str | None]:
    """Maps each circumstance under which these runs showed a failure to the first such run that was stored."""
    runs: dict[str, str | None] = {}
    for run in failing:
        for symptom, circumstance in run.circumstances:
            if symptom.pattern == group.primary.pattern and has_symptom(group, symptom):
                runs[circumstance] = runs.get(circumstance) or run.run
    return runs


def _previous_revision(first: CellRun, past_runs: Sequence[CellRun]) -> Revision | None:
    """Returns the revision that the same cell tested before the run `first`, if it was a different one."""
    before = past_runs[: past_runs.index(first)] if first in past_runs else past_runs
    previous = next((run.tested for run in reversed(before) if run.cell == first.cell), None)
    if previous is None or changed_options(previous, first.tested):
        return previous
    return None if version_key(previous) == version_key(first.tested) else previous


# Step 3: describe and rank it.


def _describe(
    bug: Bug, current: NightlyResult, origin: _Origin, bisection: Bisection | None, is_expected: bool
) -> CurrentFailure:
    group = bug.group
    failing = [*filter(bug.is_in, current.conclusive)]
    examples = _examples(group, failing)
    example, example_group = examples[0]
    cells = tuple(dict.fromkeys(run.cell for run in failing))
    frequency = frequency_in(current, bug, cells)
    circumstances = _circumstances(group, failing)
    shrink_error = next((run.shrink_error for run in failing if run.shrink_error), None)
    is_guess = example.schedule.unconfirmed if example.schedule else group.evidence[0].suspected
    failure = CurrentFailure(
        status=Status.KNOWN if is_expected else origin.status,
        failure=group.primary,
        evidence=group.with_suspected_trigger(is_guess).evidence,
        expected=is_expected,
        cells=cells,
        seen=frequency.failed,
        of=frequency.runs,
        first_seen=origin.first_run.ended,
        since=origin.first_run.tested,
        before=origin.previous_revision,
        bisection=bisection,
        text=example_group.brief,
        cause=example_group.cause,
        established=example_group.evidence[0].established,
        events=example_group.events,
        runs=tuple(run.run for run, _ in examples if run.run is not None),
        command=example.command,
        tested=example.tested,
        shrunk_size=example.shrunk_size,
        shrink_error=None if example.shrunk_size else shrink_error,
        circumstances=circumstances,
        patterns=tuple(_patterns(group.primary, circumstances)),
    )
    return _with_search_results(failure, example, failing)


def _examples(group: FailureGroup, failing: Sequence[CellRun]) -> list[tuple[CellRun, FailureGroup]]:
    """Returns the runs that show this failure under the same name, each with its own group for it.

    Stored runs come first, and among those the shrunk ones."""
    runs = sorted(failing, key=lambda run: (run.run is None, run.shrunk_size is None))
    return [(run, own) for run in runs for own in run.groups if own.key == group.key]


def frequency_in(night: NightlyResult, bug: Bug, cells: Container[str]) -> Rate:
    """Returns how many runs of these cells showed a failure, and out of how many.

    A search counts its own runs, of which the night keeps only a few. A short schedule fails more often than regular
    runs, so its replays count only if no regular run failed."""
    runs = [run for run in night.conclusive if run.cell in cells]
    failing = [*filter(bug.is_in, runs)]
    kept_for_it = [run for run, _ in _examples(bug.group, failing)] or failing
    if by_cell := {run.cell: run.found for run in kept_for_it if run.found}:
        return Rate(sum(found.seen for found in by_cell.values()), sum(found.of for found in by_cell.values()))
    only_replays_failed = failing and all(run.schedule for run in failing)
    counted_runs = runs if only_replays_failed else [run for run in runs if run.schedule is None]
    failing = failing if only_replays_failed else [run for run in failing if run.schedule is None]
    return Rate(len(failing), len(with_same_scenarios(counted_runs, failing)))


def _patterns(failure: Failure, circumstances: Collection[str]) -> list[str]:
    """Returns the narrowest `expected` patterns that cover a failure under these circumstances."""
    if NO_FAULT in circumstances:  # what needs no fault also occurs with one, so the pattern cannot be narrowed
        return [narrowest_pattern(failure, "")]
    return [narrowest_pattern(failure, circumstance) for circumstance in circumstances]


def _with_search_results(failure: CurrentFailure, example: CellRun, failing: Sequence[CellRun]) -> CurrentFailure:
    """Adds what the example's short schedule and a search have established about a failure, if there are any."""
    if schedule := example.schedule:
        failure = msgspec.structs.replace(
            failure,
            trigger=schedule.recipe,
            needs_strict_power=schedule.needs_strict_power,
            needs_silent_drop=schedule.needs_silent_drop,
        )
    found = next((run.found for run in (example, *failing) if run.found), None)
    if found is None:
        return failure
    return msgspec.structs.replace(
        failure,
        trigger=found.trigger,
        possibly_same_as=found.possibly_same_as,
        patterns=tuple(found.patterns),
        also_covers=found.also_covers,
    )


def _urgency(failure: CurrentFailure) -> tuple[Any, ...]:
    """Returns a sort key. The lowest is listed first."""
    is_from_search = bool(failure.trigger)
    lacks_schedule = is_from_search and failure.shrunk_size is None
    # The sort is stable, so ties keep the order in which a search ranked its bugs.
    most_frequent_first = (0.0,) if is_from_search else (-failure.seen / failure.of, failure.failure)
    status_rank = list(Status).index(failure.status)
    is_unexplained = lacks_schedule and not failure.failure.rule
    is_excused = failure.expected, bool(failure.limit)
    return is_excused, status_rank, lacks_schedule, is_unexplained, failure.severity or (), most_frequent_first


# Step 4: the failures that have not recurred.


def absent_periods(
    current: NightlyResult, earlier: Sequence[NightlyResult], expected: Sequence[str] = ()
) -> Iterator[FailurePeriod]:
    """Yields the earlier failures that are still tested and have not recurred, except those reported as gone."""
    earlier = _with_other_options(current, earlier)
    for period in _open_periods(current, earlier, _comparable_nights(current, earlier), expected):
        if cells := period.cells_with_same_test:
            period.add_clean_night([run for run in current.runs if run.cell in cells and run.could_show(period.group)])
            yield period


def _unchecked_failure(period: FailurePeriod, current: NightlyResult) -> UncheckedFailure | None:
    cells = period.cells_with_same_test
    runs = [run for run in current.runs if run.cell in cells]
    if not runs or period.runs_that_count(runs) or any(run.has_tolerated(period.group) for run in runs):
        return None
    return UncheckedFailure(
        failure=period.group.primary,
        last_seen=period.failing[-1].ended,
        cells=tuple(sorted({run.cell for run in runs})),
        runs=len(runs),
        cut_short=sum(run.was_cut_short for run in runs),
    )


def _untested_failures(
    current: NightlyResult, earlier: Sequence[NightlyResult], expected: Sequence[str]
) -> Iterator[UntestedFailure]:
    """Lists such a failure for as long as its cell runs with other options, or once if the cell has been removed."""
    cells_tonight = {*current.by_cell(), *current.skipped}
    last_cells = {run.cell for night in earlier[-1:] for run in night.runs}
    removed_cells = set() if current.is_partial else last_cells - cells_tonight
    for period in _open_periods(current, earlier, [night.conclusive for night in earlier], expected):
        cells = {run.cell for run in period.failing}
        unchanged = period.cells_with_same_test
        if unchanged & cells_tonight or (unchanged and current.is_partial) or expected_groups([period.group], expected):
            continue
        if cells & (cells_tonight | removed_cells):
            still_planned = [run for run in period.failing if run.cell in cells_tonight]
            options = {name for run in still_planned[-1:] for name, _ in options_of_test(run.tested)}
            yield UntestedFailure(
                failure=period.group.primary,
                last_seen=period.failing[-1].ended,
                cells=tuple(sorted(cells)),
                changed_options=tuple(sorted(options)),
            )


def _open_periods(
    current: NightlyResult,
    earlier: Sequence[NightlyResult],
    nights: Sequence[Sequence[CellRun]],
    expected: Sequence[str],
) -> Iterator[FailurePeriod]:
    """Yields the failures in `nights` that have neither recurred in `current` nor been proved fixed before it."""
    earlier_bugs = bugs_of_nights(run for night in nights for run in night)
    expected_earlier = expected_groups([bug.group for bug in earlier_bugs], expected)
    current_groups = groups_in(current.conclusive)
    for bug in merge_by_first_bad_commit(earlier_bugs, earlier, expected_earlier):
        group = bug.group
        if any(may_be_same(group, current_group) for current_group in current_groups):
            continue
        period = latest_period(group, nights)
        if period is not None and period.runs_missing:
            yield period


def _absent_failure(period: FailurePeriod, expected: Sequence[str]) -> AbsentFailure:
    answer = period.answer
    return AbsentFailure(
        failure=period.group.primary,
        expected=bool(expected_groups([period.group], expected)),
        last_seen=period.failing[-1].ended,
        seen=answer.before.failed,
        of=answer.before.runs,
        clean=answer.after.runs,
        more=answer.runs_needed,
    )
