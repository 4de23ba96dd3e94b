"""Adds to a finished run what only a night knows: its cell, the version that it tested, and what it replayed."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Final, NamedTuple

from msgspec.structs import asdict, replace

from raftstorm.checkers.coverage.fault_coverage import FaultCoverage
from raftstorm.checkers.servers import assertions
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.node_coverage.tracing import Trace
from raftstorm.harness.options.experiment import run_command
from raftstorm.harness.run.finished_run import finished_run, was_overloaded
from raftstorm.harness.shrink.replay.attempts import record_night_attempt
from raftstorm.harness.shrink.replay.baselines import baseline_in
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, ObservedFailure
from raftstorm.results.analysis.likeness import (
    Repeats,
    is_same,
    may_be_same,
)
from raftstorm.results.analysis.metrics import extract_metrics
from raftstorm.results.analysis.same_failure import flatten_groups, observations_in
from raftstorm.results.analysis.triggers import circumstances_of, narrowest
from raftstorm.results.bugs.baseline import Baseline, missing_evidence
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.nightly.journal_entry import BUILD, CellRun
from raftstorm.results.nightly.reproductions import separate_expected
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import CheckerResult, StoredVerdict
from raftstorm.results.storage.untrusted_values import plain

MAX_REASON_LENGTH: Final = 1200
START_FAILURES: Final = {"build": "build-fails", "start": "server-does-not-start", "ready": "server-is-not-ready"}
"""The kind of failure for each stage of `StartFailed`."""


class TaskResult(NamedTuple):
    entry: CellRun
    outcomes: tuple[FinishedRun, ...] = ()
    """The new runs of a search."""
    search_page: bytes = b""
    further: tuple[CellRun, ...] = ()
    """The entries of the other runs that a search has kept, or that played the scenarios after a violation."""
    was_interrupted: bool = False
    trace: Trace | None = None


def verdict_entry(
    run: PlannedRun, verdict: StoredVerdict, folder: RunFolder | None = None, *, error: str = ""
) -> CellRun:
    """Creates the entry for a checked run. Only one on real nodes has a `folder`. Raises StoreError.

    `error` describes a harness error that occurred during it."""
    finished = finished_run(verdict, folder, system=run.tested.system, error=error)
    reasons = () if finished.has_verdict else finished.reasons
    is_measured = not (was_overloaded(verdict) or run.schedule or run.search)
    entry = replace(
        entry_of(run, finished, *([error] if finished.outcome is Outcome.HARNESS else reasons)),
        circumstances=_circumstances(finished),
        needs=tuple(_regular_needs(verdict, finished, folder.info())) if folder else (),
        missing_faults=_missing_faults(verdict),
        figures=extract_metrics(verdict) if is_measured else {},
        assertions=_assertions(verdict),
    )
    if run.schedule:
        entry = _as_replay(entry, run.schedule)
        if folder:
            entry = replace(entry, fix=record_night_attempt(run.schedule, finished, run.result_folder.parent))
    return separate_expected(entry, run.expectation)


def _circumstances(run: FinishedRun) -> tuple[tuple[Failure, str], ...]:
    primary = [each for group in run.groups for each in group.evidence if each.failure == group.primary]
    pairs = [(each.failure, narrowest(each.after)) for each in primary]
    return tuple(dict.fromkeys((failure, circumstance) for failure, circumstance in pairs if circumstance))


def _regular_needs(verdict: StoredVerdict, run: FinishedRun, info: RunInfo) -> Iterator[Baseline]:
    """Each run has other random faults, so one of each kind that is related to the failure is enough."""
    for observation, positions in observations_in(verdict).items():
        related = circumstances_of(verdict.anomalies[positions[0]])
        kinds = {kind: 1 for kind in run.faults if kind.partition("@")[0] in related}
        yield replace(baseline_in(observation, verdict, run, info), faults=kinds)


def _missing_faults(verdict: StoredVerdict) -> tuple[str, ...]:
    match [each for each in verdict.checkers if each.verdict != Verdict.VALID]:
        case [CheckerResult(checker=FaultCoverage.name, details={"missing": kinds})]:
            return tuple(kinds)
    return ()


def _assertions(verdict: StoredVerdict) -> dict[str, bool]:
    details = (each.details for each in verdict.checkers if each.checker == assertions.NAME)
    return next((each["covered"] for each in details if "covered" in each), {})


def _as_replay(entry: CellRun, schedule: ShortSchedule) -> CellRun:
    same = {each.failure.symptom for each in entry.observations if is_same(schedule.observation, each, Repeats.TEST)}
    baseline = schedule.needs  # without one, nothing shows that this run has done what the failure needs
    is_clean = baseline is not None and not baseline.may_be_shown_by(entry) and not missing_evidence(baseline, entry)
    failures = flatten_groups(_merge_symptoms_of_bug(entry.groups, schedule, same))
    return replace(entry, failures=failures, recurred=bool(same), may_hide_it=not same and not is_clean)


def _merge_symptoms_of_bug(
    groups: Sequence[FailureGroup], schedule: ShortSchedule, same: set[tuple[str, ...]]
) -> Sequence[FailureGroup]:
    """If a schedule's failure has recurred, its symptoms become one failure under its name.

    The symptoms that usually come with it never stand in for it."""
    bug = schedule.group.primary
    companions = {schedule.failure.symptom, *schedule.produced} if same else set()
    bug_groups = [
        group
        for group in groups
        if not group.primary.pattern
        and (group.primary.symptom in companions or any(each.symptom in same for each in group.symptoms))
    ]
    has_its_name = not bug.trigger and any(may_be_same(schedule.group, seen) for seen in groups)
    if not bug_groups or has_its_name:
        return groups
    example = next((group for group in bug_groups if is_same(group.primary, bug)), bug_groups[0])
    kept_forms = schedule.group.kept_forms
    merged = FailureGroup((replace(example.evidence[0], failure=bug, kept_forms=kept_forms),))
    return [merged] + [group for group in groups if group not in bug_groups]


def error_entry(run: PlannedRun, reason: str) -> CellRun:
    """Creates the entry for a run that a harness error left without a verdict."""
    return entry_of(run, FinishedRun(seed=run.seed, outcome=Outcome.HARNESS), reason)


def build_failure_entry(run: PlannedRun, error: str, kind: str = "broken-node-source") -> CellRun:
    """Creates the entry for a run whose system cannot be built or started."""
    if run.canary:  # an invalid outcome would count as finding the canary
        return entry_of(run, FinishedRun(seed=run.seed, outcome=Outcome.UNKNOWN), error)
    observed = ObservedFailure(Failure(run.tested.system, "", BUILD, kind), error, cause=error)
    return entry_of(run, FinishedRun(seed=run.seed, outcome=Outcome.INVALID, failures=(observed,)))


def source_error_entry(run: PlannedRun) -> CellRun:
    """Creates the entry for a run with a `source_error`. If the cell has a build command, the error is its output."""
    assert run.source_error is not None
    if run.tested.build is None:
        return build_failure_entry(run, run.source_error)
    last_lines = run.source_error[-MAX_REASON_LENGTH // 2 :].splitlines()[-5:]
    tail = plain(" / ".join(filter(None, last_lines)), 600)
    entry = build_failure_entry(run, f"`{run.tested.build}` failed: {tail}", START_FAILURES["build"])
    return replace(entry, command=run.tested.build)


def entry_of(run: PlannedRun, finished: FinishedRun, *reasons: str) -> CellRun:
    retry = [f"first attempt: {run.retry_reason}"] if run.retry_reason else []
    return CellRun(
        **asdict(replace(finished, number=run.number, seed=run.seed)),
        cell=run.cell,
        backend=run.experiment.cluster,
        simulated=run.is_simulated,
        tested=run.tested,
        reason="; ".join([*reasons, *retry])[:MAX_REASON_LENGTH] or None,
        canary=run.canary,
        forms=tuple(sorted(run.forms)),
        options=run.options,
        is_repetition=run.is_repetition,
        is_aimed=run.is_aimed,
        tries=1 + len(retry),
        command=run_command(run.experiment),
        schedule=run.schedule,
        shrunk_size=str(run.schedule) if run.schedule else None,
        ended=f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}",
    )
