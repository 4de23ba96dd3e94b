"""Checks every consistency level for one read mode, cheapest first, using implications between levels."""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

from msgspec.structs import replace

from raftstorm.checkers.checker import Budget, OutOfTime, Recording
from raftstorm.checkers.consistency import sequential
from raftstorm.checkers.consistency.causal_violations import (
    Constraints,
    causal_witness,
    collect_constraints,
    cycle_across_keys,
    cycle_within_key,
)
from raftstorm.checkers.consistency.eventual import check_convergence, find_quiet_period
from raftstorm.checkers.consistency.explain import anomaly_kind, explain
from raftstorm.checkers.consistency.levels import SESSION_GUARANTEES, WEAKER, Level, LevelResult
from raftstorm.checkers.consistency.reads_from import ReadsFrom, is_write, resolve_reads
from raftstorm.checkers.consistency.write_order import Cycle
from raftstorm.checkers.events import EventType
from raftstorm.checkers.explaining import explained
from raftstorm.checkers.faults.effects import CRASHES, Effect, effects_of
from raftstorm.checkers.history import READS, History, Operation
from raftstorm.checkers.linearizability import Linearizability
from raftstorm.checkers.linearizability.register import ZONES
from raftstorm.checkers.operations.operation import REGISTER_UPDATES, about_request
from raftstorm.checkers.operations.selection import matching, select
from raftstorm.checkers.sequential.steps import INITIAL, RegisterStep, encode, steps
from raftstorm.checkers.verdict import Verdict
from raftstorm.checkers.written_values import invented_value

LevelResults = dict[Level, LevelResult]

_REGISTER: Final = (*READS, *REGISTER_UPDATES)
_NULL: Final = b"null where null is not the initial value"


@dataclass(frozen=True)
class Sources:
    """The writes that a history's reads returned. They are resolved on demand, since a linearizable mode needs few."""

    operations: Sequence[Operation]
    initial: Any
    restarts: Sequence[int]
    unambiguous_keys: Set[str | None]
    """The keys of which it is already known that each read has exactly one source."""

    @cached_property
    def reads_from(self) -> ReadsFrom:
        return self._resolve(self.operations)

    def known_count(self) -> int:
        """Returns the number of plain reads whose source is known."""
        others = matching(self.operations, about_request(lambda op: op.key not in self.unambiguous_keys))
        resolved = self._resolve(others) if self.unambiguous_keys else self.reads_from
        of_others = sum(not is_write(resolved.steps[number]) for number in resolved.source)
        return len(successful_reads(self.operations)) - len(successful_reads(others)) + of_others

    def _resolve(self, operations: Sequence[Operation]) -> ReadsFrom:
        return resolve_reads(_normalize_initial(steps(operations), encode(self.initial)), INITIAL, self.restarts)


@dataclass(frozen=True)
class Grades:
    findings: Mapping[Level, LevelResult]
    sources: Sources | None
    """None if the history has appends."""


def successful_reads(operations: Sequence[Operation]) -> Sequence[Operation]:
    return select(operations, lambda op: op.f in READS and op.outcome is EventType.OK)


def grade(history: History, mode: str | None, initial: Any, restarts: Sequence[int], budget: Budget) -> Grades:
    """Checks all levels for the reads of this mode, together with all writes."""
    filtered = filter_reads(history, mode)
    linearizable, unambiguous_keys = _linearizable(filtered, initial, budget)
    findings: LevelResults = {Level.LINEARIZABLE: linearizable}
    sources = None
    if filtered.functions.issubset(_REGISTER):
        sources = Sources(filtered.operations, initial, restarts, unambiguous_keys)
    if findings[Level.LINEARIZABLE].holds:
        _imply_weaker(findings, Level.LINEARIZABLE)
    elif sources is None:
        _all_others(findings, LevelResult(None, "appended values do not identify their writes"))
    else:
        _grade_steps(findings, sources.reads_from, filtered, initial, budget)
        if Level.EVENTUAL not in findings:
            findings[Level.EVENTUAL] = _eventual(filtered, sources.reads_from)
    return Grades({level: findings[level] for level in Level}, sources)


def filter_reads(history: History, mode: str | None) -> History:
    """Returns the history with only the reads of this mode. Event indexes do not change."""
    return history.with_only(select(history.operations, lambda op: op.f not in READS or op.invoke.read == mode))


def _normalize_initial(all_steps: Sequence[RegisterStep], initial: bytes) -> Sequence[RegisterStep]:
    """Returns the steps with the initial value replaced by null."""
    if initial == INITIAL:
        return all_steps
    new = {initial: INITIAL, INITIAL: _NULL}
    return [replace(step, reads=_new(step.reads, new), writes=_new(step.writes, new)) for step in all_steps]


def _new(value: bytes | None, new: Mapping[bytes, bytes]) -> bytes | None:
    return None if value is None else new.get(value, value)


def _linearizable(history: History, initial: Any, budget: Budget) -> tuple[LevelResult, Set[str | None]]:
    """If the level holds, also returns the keys whose observed values have one writer each, as zones.py requires."""
    try:
        result = Linearizability(initial=initial).check(Recording(history), budget)
    except OutOfTime:
        return LevelResult(None, "time ran out"), set()
    holds = {Verdict.VALID: True, Verdict.INVALID: False}.get(result.verdict)
    unambiguous_keys = {key for key, each in result.valid_keys.items() if each.algorithm == ZONES} if holds else set()
    return LevelResult(holds, result.reason or result.algorithm or "", result.anomalies), unambiguous_keys


def _imply_weaker(findings: LevelResults, level: Level) -> None:
    for weaker in WEAKER[level]:
        findings.setdefault(weaker, LevelResult(True, f"follows from {level.value}"))


def _all_others(findings: LevelResults, finding: LevelResult) -> None:
    for level in Level:
        findings.setdefault(level, finding)


def _grade_steps(findings: LevelResults, reads_from: ReadsFrom, history: History, initial: Any, budget: Budget) -> None:
    """Checks the levels from sequential consistency down to the session guarantees."""
    past_based = [level for level in Level if level not in (Level.LINEARIZABLE, Level.EVENTUAL)]
    failure = _check_prerequisites(reads_from, history, initial, budget)
    if failure is not None:
        findings.update(dict.fromkeys(past_based, failure))
        return
    claimed = sequential.verify_reported_order(reads_from.steps)
    if claimed is not None:
        findings[Level.SEQUENTIAL] = claimed
        _imply_weaker(findings, Level.SEQUENTIAL)
        return
    try:
        _grade_visibility(findings, reads_from, budget)
    except OutOfTime:
        for level in past_based:
            findings.setdefault(level, LevelResult(None, "time ran out"))


def _check_prerequisites(reads_from: ReadsFrom, history: History, initial: Any, budget: Budget) -> LevelResult | None:
    """Returns a result for all levels if a value was never written or the writes are not shown to be linearizable."""
    if reads_from.invented:
        read = reads_from.steps[reads_from.invented[0]].operation
        return LevelResult(False, "a value that was never written", [invented_value(read)])
    writes = history.with_only(select(history.operations, lambda op: op.f not in READS))
    finding, _ = _linearizable(writes, initial, budget)
    if finding.holds is None:
        return LevelResult(None, f"whether the writes are linearizable is not known: {finding.how}")
    return None if finding.holds else LevelResult(False, "the writes alone are not linearizable", finding.anomalies)


def _grade_visibility(findings: LevelResults, reads_from: ReadsFrom, budget: Budget) -> None:
    found = collect_constraints(reads_from, (*SESSION_GUARANTEES, Level.CAUSAL), budget)
    assert found is not None, "linearizable writes and no read of the future: nothing precedes itself"
    ambiguity = _ambiguity(reads_from)
    for level in SESSION_GUARANTEES:
        cycle = cycle_within_key(reads_from, found[level], budget)
        findings[level] = _result_for_cycle(reads_from, level, cycle, ambiguity, budget)
    findings[Level.CAUSAL] = _refuted(findings, SESSION_GUARANTEES) or _causal(reads_from, found, ambiguity, budget)
    refuted = _refuted(findings, [Level.CAUSAL])
    findings[Level.SEQUENTIAL] = refuted or _sequential(reads_from, found, budget)
    if findings[Level.SEQUENTIAL].holds:
        unknown = [level for level in WEAKER[Level.SEQUENTIAL] if findings[level].holds is None]
        findings |= dict.fromkeys(unknown, LevelResult(True, "follows from sequential"))


def _result_for_cycle(
    reads_from: ReadsFrom, level: Level, cycle: Cycle | None, ambiguity: LevelResult | None, budget: Budget
) -> LevelResult:
    if cycle is not None:
        anomaly = explained(lambda: explain(reads_from, level, cycle, budget), anomaly_kind(level))
        return LevelResult(False, "a cycle in the write order", [anomaly])
    return ambiguity or LevelResult(True, "no cycle in the write order")


def _refuted(findings: LevelResults, weaker: Sequence[Level]) -> LevelResult | None:
    """Returns a failing result if a weaker consistency level is already known to be violated."""
    violated = next((level for level in weaker if findings[level].holds is False), None)
    return None if violated is None else LevelResult(False, f"not {violated.value}", findings[violated].anomalies)


def _causal(
    reads_from: ReadsFrom, found: Mapping[Level, Constraints], ambiguity: LevelResult | None, budget: Budget
) -> LevelResult:
    required = found[Level.CAUSAL]
    cycle = cycle_within_key(reads_from, required, budget) or cycle_across_keys(reads_from, required, budget)
    if cycle is None and ambiguity is None and causal_witness(reads_from, required, budget) is None:
        return LevelResult(None, "compare-and-sets leave too many orders open")
    return _result_for_cycle(reads_from, Level.CAUSAL, cycle, ambiguity, budget)


def _sequential(reads_from: ReadsFrom, found: Mapping[Level, Constraints], budget: Budget) -> LevelResult:
    built = sequential.build_order(reads_from, found[Level.CAUSAL].values(), budget)
    return built or sequential.search_order(reads_from, budget)


def _ambiguity(reads_from: ReadsFrom) -> LevelResult | None:
    if not reads_from.ambiguous:
        return None
    first = reads_from.steps[reads_from.ambiguous[0]].operation
    return LevelResult(
        None,
        f"{len(reads_from.ambiguous)} operations saw values that have several possible writers, the first at "
        f"event {first.invoked}",
    )


def _eventual(history: History, reads_from: ReadsFrom) -> LevelResult:
    quiet = find_quiet_period(history)
    found = check_convergence(reads_from.steps, quiet, INITIAL)
    if not found.final_reads:
        return LevelResult(None, "no read was invoked after the last write and the last fault")
    if found.anomalies and not quiet.settled:
        return LevelResult(
            None, "final reads disagree, but the nodes may not have had time to catch up", found.anomalies
        )
    if found.anomalies:
        return LevelResult(False, "final reads", found.anomalies)
    return LevelResult(True, f"{found.final_reads:,} final reads agree")


def restart_indexes(history: History) -> list[int]:
    """Returns the event indexes at which a node's state may have rolled back because it stopped or started.

    While a fault restarts servers without recording when, that is every index.
    """
    found = {event.index for event in history.nemesis if effects_of(event) & CRASHES or event.type is EventType.INFO}
    begun: dict[str | None, int] = {}
    for event in history.nemesis:
        if Effect.RESTARTS_PROCESS not in effects_of(event):
            continue
        if event.fault not in begun:
            begun[event.fault] = event.index
        found.update(range(begun[event.fault], event.index + 1))
    return sorted(found)
