"""Identifies the earliest failure in a run, detects it in a replay, and lists the events around it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.fault_event import Action, FaultEvent
from raftstorm.checkers.history import History, Operation, decode
from raftstorm.checkers.units import NS
from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness import plugins
from raftstorm.harness.checking.stored_run import simulation_result, workload_results
from raftstorm.harness.checking.time_budgets import budgets
from raftstorm.harness.run.in_memory_check import CHECKER_LIMIT_S, check_simulated, traces_of
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.analysis.same_failure import failure
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.stored_verdict import StoredAnomaly, decode_verdict

if TYPE_CHECKING:
    from raftstorm.harness.simulation.simulate import Simulated

SIMULATION: Final = "simulation"
"""The checker name for the invariant violations that the simulator detects."""
MAX_TARGETS: Final = 5


class TimedFailure(NamedTuple):
    at_ns: int
    failure: Failure


def find_first_failure(run: RunInfo, verdict: Mapping[str, Any], history: History) -> TimedFailure | None:
    """Returns the earliest failure, if any. An anomaly without operations counts as occurring at the end of the run.

    Expected failures count only if there is no other."""
    ends_ns = round((run.run_seconds or 0) * NS)
    anomalies = decode_verdict(verdict).anomalies
    expected = {anomaly.text for anomaly in anomalies if anomaly.expected}
    skipped = set() if all(anomaly.expected for anomaly in anomalies) else expected
    candidates = [*_invariant_violations(run, skipped)]
    operations = {operation.invoke.index: operation for operation in history.operations}
    for anomaly in anomalies:
        if anomaly.checker != SIMULATION and anomaly.text not in skipped:
            proof = [operations[index] for index in anomaly.operations if index in operations]
            at_ns = max(map(_evidence_time_ns, proof), default=ends_ns)
            candidates.append(TimedFailure(at_ns, failure("", msgspec.structs.replace(anomaly, expected=""))))
    return min(candidates, key=lambda each: each.at_ns, default=None)


def _invariant_violations(run: RunInfo, skipped_texts: Set[str]) -> Iterator[TimedFailure]:
    for finding in run.simulation.findings if run.simulation else ():
        result = simulation_result({"findings": [msgspec.structs.asdict(finding)]})
        if result.anomalies[0].text not in skipped_texts:
            yield from (TimedFailure(finding.time, found) for found in _failures([result]))


def _evidence_time_ns(operation: Operation) -> int:
    """Returns the completion time of a successful operation, or the invocation time of any other."""
    completion = operation.completion
    return completion.time if completion is not None and completion.type is EventType.OK else operation.invoke.time


def reproduces(simulated: Simulated, wanted: Failure) -> bool:
    """Returns True if the simulation shows this failure, running only the checkers that could report it."""
    return wanted in _failures(_check_for(simulated, wanted))


def _failures(results: Iterable[Result]) -> Iterator[Failure]:
    for result in results:
        if result.verdict is Verdict.INVALID:
            for anomaly in result.anomalies:
                yield failure("", StoredAnomaly(anomaly.kind, anomaly.text, result.checker, details=anomaly.details))


def _check_for(simulated: Simulated, wanted: Failure) -> Sequence[Result]:
    if wanted.checker == SIMULATION:
        return [simulation_result({"findings": msgspec.to_builtins(simulated.findings)})]
    history = decode(b"".join(simulated.history))
    if not wanted.workload:
        return check_simulated(simulated, history)
    logs = {name: "\n".join(lines) for name, lines in simulated.logs.items()}
    recording = Recording(history, traces_of(simulated), logs, simulated.experiment.fault_kinds)
    with budgets(CHECKER_LIMIT_S, len(history.operations), 1) as budget:
        workload = plugins.load("workload", wanted.workload)
        return [*workload_results([workload], simulated.experiment, recording, budget)]


def events_between(
    history: History, traces: Mapping[str, Sequence[Mapping[str, Any]]], from_ns: int, to_ns: int
) -> list[str]:
    """Describes the faults, elections and restarts in a time range, in order."""
    events = [*_faults(history.nemesis), *_changes(traces)]
    return [f"{description} ({at_ns / NS:.3f} s)" for at_ns, description in sorted(events) if from_ns <= at_ns <= to_ns]


def _faults(nemesis: Sequence[Event]) -> Iterator[tuple[int, str]]:
    for event in nemesis:
        if event.type is EventType.OK and event.fault is not None and isinstance(event.value, dict):
            verb = "began" if FaultEvent.of(event).action is Action.BEGIN else "ended"
            targets = event.value.get("targets") or ()
            target_list = f" on {', '.join(map(str, targets))}" if 0 < len(targets) <= MAX_TARGETS else ""
            yield event.time, f"{event.f} {event.value.get('variant', '')}{target_list} {verb}"


def _changes(traces: Mapping[str, Sequence[Mapping[str, Any]]]) -> Iterator[tuple[int, str]]:
    for node, trace in traces.items():
        role = None
        for line in trace:
            if line["event"] == "start" and line["mono"]:
                yield line["mono"], f"{node} restarted"
            elif line["role"] != role and "leader" in (line["role"], role):
                change = f"was elected in term {line['term']}" if role != "leader" else "stepped down"
                yield line["mono"], f"{node} {change}"
            role = line["role"]
