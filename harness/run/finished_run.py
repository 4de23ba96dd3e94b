"""Makes the `FinishedRun` of a checked run, for the journal of any command."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from raftstorm.checkers.coverage.fault_coverage import FaultCoverage
from raftstorm.checkers.coverage.recovery_gaps import UNRECOVERED
from raftstorm.checkers.overload import OVERLOADED
from raftstorm.checkers.promises import were_checked
from raftstorm.checkers.raft.scenario_log import NAME as SCENARIOS
from raftstorm.checkers.raft.scenario_log import suspected_in
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.driver.recovery import final_restart
from raftstorm.harness.provenance.fingerprint import fingerprint_of
from raftstorm.harness.run.overtaken_requests import overtaken_requests
from raftstorm.results.analysis.same_failure import failures_in
from raftstorm.results.analysis.sent_requests import read_completions
from raftstorm.results.bugs.fingerprint import Fingerprint
from raftstorm.results.bugs.finished_run import Conditions, FinishedRun, Outcome
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import CheckerResult, StoredVerdict
from raftstorm.results.storage.untrusted_values import plain


def finished_run(
    verdict: StoredVerdict, folder: RunFolder | None = None, *, system: str = "", error: str = ""
) -> FinishedRun:
    """`folder` is None for a run that was not stored. Raises StoreError.

    Its failures name the `system`. `error` describes a harness error that occurred during it."""
    if verdict.not_kept:  # as on a full disk, where its files may be incomplete
        folder = None
    info = folder.info() if folder else RunInfo()
    failures = failures_in(verdict, system)
    has_unexpected = any(not each.failure.pattern for each in failures)
    return FinishedRun(
        seed=verdict.seed or 0,
        fingerprint=fingerprint_of(info) if folder else Fingerprint(),
        outcome=_outcome(verdict, error),
        failures=failures,
        reasons=unknown_reasons(verdict.checkers),
        undecided=tuple(each.checker for each in verdict.checkers if each.verdict == Verdict.UNKNOWN),
        shortfalls={} if has_unexpected else shortfalls(verdict.checkers),
        faults={row.kind: row.effective for row in verdict.faults or () if row.effective},
        counts={count.name: count.reached for result in verdict.checkers for count in _counts(result)},
        promises=were_checked(verdict.promises),
        scenarios=tuple(play.brief for play in verdict.scenarios),
        form_coverage=info.forms,
        conditions=_conditions(verdict, folder, info) if folder else None,
    )


def was_overloaded(verdict: StoredVerdict) -> bool:
    has_excuse = any(OVERLOADED in each.details for each in verdict.checkers)
    return has_excuse or any(gap.kind == "overload" for gap in verdict.gaps)


def _outcome(verdict: StoredVerdict, error: str) -> Outcome:
    """The run's own check has already made unknown what overload may explain."""
    if verdict.verdict in (Verdict.VALID, Verdict.INVALID):
        return Outcome(verdict.verdict)
    if was_overloaded(verdict) and not suspected_in(verdict.scenarios):
        return Outcome.STARVED
    return Outcome.HARNESS if error else Outcome.UNKNOWN


def _conditions(verdict: StoredVerdict, folder: RunFolder, info: RunInfo) -> Conditions:
    overtaken: tuple[tuple[int, int], ...] = ()
    if scripted := info.operations_in_turn:
        completions = read_completions(folder.history_path, folder.history().operations[:scripted])
        overtaken = tuple(overtaken_requests([event for _, event in sorted(completions.items())]))
    is_complete = bool(info.steps) and all(step.done for step in info.steps)
    return Conditions(
        unknown=plain(_why_unknown(verdict), 200).rstrip("."),
        withdrawn=tuple(entry for each in verdict.promises for entry in each.withdrawn),
        skipped_restart=any(step.name == final_restart.READS_PHASE and not step.done for step in info.steps),
        cut_power=_has_cut_power(folder) if info.phase(final_restart.PHASE) else None,
        overtaken=overtaken,
        works_at_end=is_complete and all(gap.kind != UNRECOVERED for gap in verdict.gaps),
        read_mode=str(info.options.get("read-mode") or "default"),
    )


def _why_unknown(verdict: StoredVerdict) -> str:
    """That no scenario was reached is left to `missing_evidence`, which knows what a failure needs of them."""
    unknown = (each for each in verdict.checkers if each.verdict == Verdict.UNKNOWN and each.checker != SCENARIOS)
    return next((each.reason or each.checker for each in unknown), "it was interrupted" if verdict.interrupted else "")


def _has_cut_power(folder: RunFolder) -> bool:
    return final_restart.recorded_loss(folder.history().nemesis) is not final_restart.Loss.NOTHING


class _Count(NamedTuple):
    """How many operations of one type succeeded in a run, or how many faults of one kind took effect.

    With too few, the run is unknown. Small runs often are, so a search only requires enough in all runs together."""

    name: str
    reached: int
    needed: int


def shortfalls(results: Sequence[CheckerResult]) -> dict[str, int]:
    """Returns the minimums that a run did not reach, such as {"kill": 1} if no kill took effect.

    The result is empty if the run is unknown for another reason too, since further runs cannot make up for that."""
    minimums: dict[str, int] = {}
    for result in results:
        if result.verdict == Verdict.UNKNOWN:
            too_low = {count.name: count.needed for count in _counts(result) if count.reached < count.needed}
            if not too_low:
                return {}
            minimums |= too_low
    return minimums


def _counts(result: CheckerResult) -> Iterator[_Count]:
    details = result.details
    if "by_f" in details:  # a workload's statistics, by the type of operation (an event's `f`)
        workload = result.checker.partition(":")[0]
        for f, needed in details.get("minimum", {}).items():
            yield _Count(f"{workload} {f}", details["by_f"].get(f, {}).get("ok", 0), needed)
    if result.checker == FaultCoverage.name:
        yield from (_Count(row["kind"], row["effective"], 1) for row in details.get("faults", ()))


def unknown_reasons(results: Iterable[CheckerResult]) -> tuple[str, ...]:
    return tuple(f"{result.checker}: {result.reason}" for result in results if result.verdict == Verdict.UNKNOWN)
