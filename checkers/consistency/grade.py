"""Checks every consistency level for one read mode, cheapest first, using implications between levels."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from raftstorm.checkers.checker import Budget, OutOfTime, Recording
from raftstorm.checkers.consistency import sequential
from raftstorm.checkers.consistency.eventual import converged, quiet_of
from raftstorm.checkers.consistency.explain import explain, invented
from raftstorm.checkers.consistency.level_result import Finding
from raftstorm.checkers.consistency.levels import SESSION_GUARANTEES, WEAKER, Level
from raftstorm.checkers.consistency.reads_from import Record, record_of
from raftstorm.checkers.consistency.refute import Wishes, all_keys, by_key, causal_witness, wishes
from raftstorm.checkers.consistency.write_order import Circle
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import READS, History
from raftstorm.checkers.linearizability import Linearizability
from raftstorm.checkers.sequential.steps import INITIAL, Step, encode, steps
from raftstorm.checkers.verdict import Result, Verdict

Findings = dict[Level, Finding]

_REGISTER: Final = (*READS, "write", "put", "cas")
_STARTS: Final = ("kill", "power", "memory", "disk", "replace")
"""Faults that stop servers, and start them again at their end."""
_NULL: Final = b"null where null is not the initial value"


@dataclass(frozen=True)
class Graded:
    findings: Mapping[Level, Finding]
    record: Record | None
    """The reads-from relation, or None if the history has appends."""


def grade(history: History, mode: str | None, initial: Any, restarts: Sequence[int], budget: Budget) -> Graded:
    """Checks all levels for the reads of this mode, together with all writes."""
    filtered = only_mode(history, mode)
    findings: Findings = {Level.LINEARIZABLE: _linearizable(filtered, initial, budget)}
    record = None
    if all(operation.f in _REGISTER for operation in filtered.operations):
        record = record_of(_normalize_initial(steps(filtered.operations), encode(initial)), INITIAL, restarts)
    if findings[Level.LINEARIZABLE].holds:
        _imply_weaker(findings, Level.LINEARIZABLE)
    elif record is None:
        _all_others(findings, Finding(None, "appended values do not identify their writes"))
    else:
        _grade_steps(findings, record, filtered, initial, budget)
        _record_unless_timeout(findings, Level.EVENTUAL, lambda: _eventual(filtered, record))
    return Graded({level: findings[level] for level in Level}, record)


def only_mode(history: History, mode: str | None) -> History:
    """Returns the history with only the reads of this mode. Event indexes do not change."""
    others = {op.invoked for op in history.operations if op.f in READS and op.invoke.read != mode}
    if not others:
        return history
    others |= {op.completion.index for op in history.operations if op.invoked in others and op.completion is not None}
    return replace(history, events=[event for event in history.events if event.index not in others])


def _normalize_initial(all_steps: Sequence[Step], initial: bytes) -> Sequence[Step]:
    """Rewrites the steps so that the initial value is null."""
    if initial == INITIAL:
        return all_steps
    new = {initial: INITIAL, INITIAL: _NULL}
    return [replace(s, reads=_new(s.reads, new), writes=_new(s.writes, new)) for s in all_steps]


def _new(value: bytes | None, new: Mapping[bytes, bytes]) -> bytes | None:
    return None if value is None else new.get(value, value)


def _linearizable(history: History, initial: Any, budget: Budget) -> Finding:
    result = _time_bound(lambda: Linearizability(initial=initial).check(Recording(history), budget))
    if result is None:
        return Finding(None, "time ran out")
    holds = {Verdict.VALID: True, Verdict.INVALID: False}.get(result.verdict)
    return Finding(holds, result.reason or result.algorithm or "", result.anomalies)


def _time_bound(check: Callable[[], Result]) -> Result | None:
    try:
        return check()
    except OutOfTime:
        return None


def _record_unless_timeout(findings: Findings, level: Level, check: Callable[[], Finding]) -> None:
    if level not in findings:
        try:
            findings[level] = check()
        except OutOfTime:
            findings[level] = Finding(None, "time ran out")


def _imply_weaker(findings: Findings, level: Level) -> None:
    for weaker in WEAKER[level]:
        findings.setdefault(weaker, Finding(True, f"follows from {level.value}"))


def _all_others(findings: Findings, finding: Finding) -> None:
    for level in Level:
        findings.setdefault(level, finding)


def _grade_steps(findings: Findings, record: Record, history: History, initial: Any, budget: Budget) -> None:
    """Checks the levels from sequential consistency down to the session guarantees."""
    past_based = [level for level in Level if level not in (Level.LINEARIZABLE, Level.EVENTUAL)]
    failure = _check_prerequisites(record, history, initial, budget)
    if failure is not None:
        findings.update(dict.fromkeys(past_based, failure))
        return
    claimed = sequential.claimed(record.steps)
    if claimed is not None:
        findings[Level.SEQUENTIAL] = claimed
        _imply_weaker(findings, Level.SEQUENTIAL)
        return
    try:
        _grade_visibility(findings, record, budget)
    except OutOfTime:
        for level in past_based:
            findings.setdefault(level, Finding(None, "time ran out"))


def _check_prerequisites(record: Record, history: History, initial: Any, budget: Budget) -> Finding | None:
    """Returns a result for all levels if a value was never written or the writes are not shown to be linearizable."""
    if record.invented:
        return Finding(
            False, "a value that was never written", [invented(record, number) for number in record.invented[:1]]
        )
    writes = replace(history, events=[event for event in history.events if event.f not in READS])
    finding = _linearizable(writes, initial, budget)
    if finding.holds is None:
        return Finding(None, f"whether the writes are linearizable is not known: {finding.how}")
    return None if finding.holds else Finding(False, "the writes alone are not linearizable", finding.anomalies)


def _grade_visibility(findings: Findings, record: Record, budget: Budget) -> None:
    found = wishes(record, (*SESSION_GUARANTEES, Level.CAUSAL), budget)
    assert found is not None, "linearizable writes and no read of the future: nothing precedes itself"
    ambiguity = _ambiguity(record)
    for level in SESSION_GUARANTEES:
        cycle = by_key(record, found[level], budget)
        findings[level] = _found(record, level, cycle, ambiguity, budget)
    findings[Level.CAUSAL] = _refuted(findings, SESSION_GUARANTEES) or _causal(record, found, ambiguity, budget)
    refuted = _refuted(findings, [Level.CAUSAL])
    findings[Level.SEQUENTIAL] = refuted or _sequential(record, found, budget)
    if findings[Level.SEQUENTIAL].holds:
        unknown = [level for level in WEAKER[Level.SEQUENTIAL] if findings[level].holds is None]
        findings |= dict.fromkeys(unknown, Finding(True, "follows from sequential"))


def _found(record: Record, level: Level, cycle: Circle | None, ambiguity: Finding | None, budget: Budget) -> Finding:
    if cycle is not None:
        return Finding(False, "a cycle in the write order", [explain(record, level, cycle, budget)])
    return ambiguity or Finding(True, "no cycle in the write order")


def _refuted(findings: Findings, weaker: Sequence[Level]) -> Finding | None:
    """Returns a contradiction of a weaker level also refutes the stronger ones."""
    broken = next((level for level in weaker if findings[level].holds is False), None)
    return None if broken is None else Finding(False, f"not {broken.value}", findings[broken].anomalies)


def _causal(record: Record, found: Mapping[Level, Wishes], ambiguity: Finding | None, budget: Budget) -> Finding:
    required = found[Level.CAUSAL]
    cycle = by_key(record, required, budget) or all_keys(record, required, budget)
    if cycle is None and ambiguity is None and causal_witness(record, required, budget) is None:
        return Finding(None, "compare-and-sets leave too many orders open")
    return _found(record, Level.CAUSAL, cycle, ambiguity, budget)


def _sequential(record: Record, found: Mapping[Level, Wishes], budget: Budget) -> Finding:
    built = sequential.built(record, found[Level.CAUSAL].values(), budget)
    return built or sequential.searched(record, budget)


def _ambiguity(record: Record) -> Finding | None:
    if not record.ambiguous:
        return None
    first = record.steps[record.ambiguous[0]].operation
    return Finding(
        None,
        f"{len(record.ambiguous)} operations saw values that have several possible writers, the first at "
        f"event {first.invoked}",
    )


def _eventual(history: History, record: Record) -> Finding:
    quiet = quiet_of(history)
    found = converged(record.steps, quiet.after, INITIAL)
    if not found.final_reads:
        return Finding(None, "no read was invoked when all writes had ended and all faults were lifted")
    if found.anomalies and not quiet.settled:
        return Finding(None, "final reads disagree, but the nodes may not have had time to catch up", found.anomalies)
    if found.anomalies:
        return Finding(False, "final reads", found.anomalies)
    return Finding(True, f"{found.final_reads:,} final reads agree")


def restarts(history: History) -> list[int]:
    """Returns the event indexes at which a node's state may have rolled back because it stopped or started.

    During a `restart` fault that is every index, because the individual restarts have no events.
    """
    found = {event.index for event in history.nemesis if event.f in _STARTS or event.type is EventType.INFO}
    begun: dict[str | None, int] = {}
    for event in history.nemesis:
        if event.f != "restart":
            continue
        if event.fault not in begun:
            begun[event.fault] = event.index
        found.update(range(begun[event.fault], event.index + 1))
    return sorted(found)
