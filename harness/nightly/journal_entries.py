"""Converts the verdict of a run, or the error that prevented one, into a journal entry."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.coverage.fault_coverage import FaultCoverage
from raftstorm.checkers.overload import OVERLOADED
from raftstorm.checkers.promises import were_checked
from raftstorm.checkers.raft.scenario_log import suspected_in
from raftstorm.checkers.servers import assertions
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.shared_fixes import with_shared_evidence
from raftstorm.harness.node_coverage.tracing import Trace
from raftstorm.harness.options.experiment import run_command
from raftstorm.harness.shrink.replay.confirmation import attempt_of
from raftstorm.harness.trials import trial
from raftstorm.harness.trials.witnesses import needs_of, witness_of
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, ObservedFailure
from raftstorm.results.analysis.fix_evidence import Needs, Witness, missing_evidence
from raftstorm.results.analysis.likeness import (
    Likeness,
    Repeats,
    is_same,
    may_be_same,
)
from raftstorm.results.analysis.metrics import extract_metrics
from raftstorm.results.analysis.same_failure import failure_groups, flatten_groups, sightings_in, signatures
from raftstorm.results.analysis.triggers import circumstances_of, narrowest
from raftstorm.results.nightly.journal_entry import BUILD, JournalEntry, Outcome, ShortSchedule
from raftstorm.results.nightly.reproductions import separate_expected
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import StoredVerdict, decode_verdict
from raftstorm.results.storage.untrusted_values import plain

MAX_REASON_LENGTH: Final = 1200
START_FAILURES: Final = {"build": "build-fails", "start": "server-does-not-start", "ready": "server-is-not-ready"}
"""The kind of failure for each stage of `StartFailed`."""


class RunResult(NamedTuple):
    entry: JournalEntry
    outcomes: tuple[trial.TrialOutcome, ...] = ()
    """The new runs of a search."""
    search_page: bytes = b""
    further: tuple[JournalEntry, ...] = ()
    """The entries of the other runs that a search has kept, or that played the scenarios after a violation."""
    was_interrupted: bool = False
    trace: Trace | None = None


def _why_unknown(verdict: Mapping[str, Any]) -> list[str]:
    unknown = [each for each in verdict["checkers"] if each.get("reason") and each.get("verdict") != Verdict.VALID]
    return [f"{each['checker']}: {each['reason']}" for each in unknown]


def verdict_entry(
    run: PlannedRun,
    verdict: Mapping[str, Any],
    folder: RunFolder | None = None,
    *,
    error: str = "",
) -> JournalEntry:
    """Creates the entry for a checked run. Only one on real nodes has a `folder`. Raises StoreError.

    `error` describes a harness error that occurred during it."""
    outcome, reasons = _classify(verdict, error), []
    if outcome not in (Outcome.VALID, Outcome.INVALID):
        reasons = [error] if error and outcome is not Outcome.STARVED else _why_unknown(verdict)

    metadata = RunInfo(options={"system": run.tested.system})
    stored = decode_verdict(verdict)
    groups = failure_groups(metadata, stored)
    circumstances = []  # pairs of a failure's primary symptom and what it came after
    for position, symptom in signatures(metadata, stored).items():
        circumstance = narrowest(circumstances_of(stored.anomalies[position]))
        if circumstance and any(group.primary == symptom for group in groups):
            circumstances.append((symptom, circumstance))
    same = _same_failures(run.schedule, stored) if run.schedule else set()
    witness = witness_of(stored, folder)
    entry = msgspec.structs.replace(
        _entry(run, outcome, *reasons),
        failures=flatten_groups(_merge_symptoms_of_bug(groups, run.schedule, same) if run.schedule else groups),
        faults=tuple(row["kind"] for row in verdict.get("faults", ()) if row["effective"]),
        missing_faults=_missing_faults(verdict),
        promises=were_checked(stored.promises),
        scenarios=tuple(play.brief for play in stored.scenarios),
        recurred=bool(same) if run.schedule else None,
        may_hide_it=run.schedule is not None and not same and _may_hide(run.schedule, stored, witness),
        circumstances=tuple(dict.fromkeys(circumstances)),
        figures={} if _was_overloaded(verdict) or run.schedule or run.search else extract_metrics(stored),
        assertions=next((each["details"]["covered"] for each in verdict["checkers"] if _has_assertions(each)), {}),
    )
    if folder:
        entry = msgspec.structs.replace(entry, witness=witness, needs=tuple(_regular_needs(stored, witness)))
        entry = with_shared_evidence(entry, attempt_of({**verdict, "run": str(folder.path)}), run.result_folder)
    return separate_expected(entry, run.expectation)


def _regular_needs(verdict: StoredVerdict, witness: Witness) -> Iterator[Needs]:
    """Each run has other random faults, so one of each kind that is related to the failure is enough."""
    for sighting, positions in sightings_in(verdict).items():
        related = circumstances_of(verdict.anomalies[positions[0]])
        kinds = {kind: 1 for kind in witness.faults if kind.partition("@")[0] in related}
        yield msgspec.structs.replace(needs_of(sighting, verdict, witness), faults=kinds)


def _may_hide(schedule: ShortSchedule, verdict: StoredVerdict, witness: Witness) -> bool:
    needs = schedule.needs
    if needs is None:  # its run could not be read, so nothing shows that this one has done what the failure needs
        return True
    has_look_alike = any(needs.likeness(each) is not Likeness.DIFFERENT for each in sightings_in(verdict))
    return has_look_alike or bool(missing_evidence(needs, witness))


def _missing_faults(verdict: Mapping[str, Any]) -> tuple[str, ...]:
    match [each for each in verdict["checkers"] if each.get("verdict") != Verdict.VALID]:
        case [{"checker": FaultCoverage.name, "details": {"missing": kinds}}]:
            return tuple(kinds)
    return ()


def _was_overloaded(verdict: Mapping[str, Any]) -> bool:
    has_excuse = any(OVERLOADED in each.get("details", ()) for each in verdict["checkers"])
    return has_excuse or any(gap["kind"] == "overload" for gap in verdict.get("gaps", ()))


def _classify(verdict: Mapping[str, Any], error: str) -> Outcome:
    """The run's own check has already made unknown what overload may explain."""
    match Verdict(verdict["verdict"]):
        case Verdict.VALID:
            return Outcome.VALID
        case Verdict.INVALID:
            return Outcome.INVALID
        case _ if _was_overloaded(verdict) and not suspected_in(decode_verdict(verdict).scenarios):
            return Outcome.STARVED
        case _:
            return Outcome.HARNESS if error else Outcome.UNKNOWN


def _same_failures(schedule: ShortSchedule, verdict: StoredVerdict) -> set[tuple[str, ...]]:
    """Returns the symptoms of a run that are the failure for which its schedule was made."""
    symptoms, sightings = signatures(RunInfo(), verdict), sightings_in(verdict)
    return {
        symptoms[positions[0]].symptom
        for each, positions in sightings.items()
        if is_same(schedule.sighting, each, Repeats.TEST)
    }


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
    merged = FailureGroup((msgspec.structs.replace(example.evidence[0], failure=bug, kept_forms=kept_forms),))
    return [merged] + [group for group in groups if group not in bug_groups]


def _has_assertions(result: Mapping[str, Any]) -> bool:
    return result.get("checker") == assertions.NAME and "covered" in result.get("details", ())


def error_entry(run: PlannedRun, reason: str) -> JournalEntry:
    """Creates the entry for a run that a harness error left without a verdict."""
    return _entry(run, Outcome.HARNESS, reason)


def build_failure_entry(run: PlannedRun, error: str, kind: str = "broken-node-source") -> JournalEntry:
    """Creates the entry for a run whose system cannot be built or started."""
    if run.canary:  # an invalid outcome would count as finding the canary
        return _entry(run, Outcome.UNKNOWN, error)
    observed = ObservedFailure(Failure(run.tested.system, "", BUILD, kind), error, cause=error)
    return msgspec.structs.replace(_entry(run, Outcome.INVALID), failures=(observed,))


def source_error_entry(run: PlannedRun) -> JournalEntry:
    """Creates the entry for a run with a `source_error`. If the cell has a build command, the error is its output."""
    assert run.source_error is not None
    if run.tested.build is None:
        return build_failure_entry(run, run.source_error)
    last_lines = run.source_error[-MAX_REASON_LENGTH // 2 :].splitlines()[-5:]
    tail = plain(" / ".join(filter(None, last_lines)), 600)
    entry = build_failure_entry(run, f"`{run.tested.build}` failed: {tail}", START_FAILURES["build"])
    return msgspec.structs.replace(entry, command=run.tested.build)


def _entry(run: PlannedRun, outcome: Outcome, *reasons: str) -> JournalEntry:
    retry = [f"first attempt: {run.retry_reason}"] if run.retry_reason else []
    return JournalEntry(
        cell=run.cell,
        number=run.number,
        seed=run.seed,
        backend=run.experiment.cluster,
        simulated=run.is_simulated,
        outcome=outcome,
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
