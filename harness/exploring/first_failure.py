"""A run's failure: which it is, when it showed, whether it shows again, and what the run recorded at some time."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History, Operation, decode
from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness import plugins
from raftstorm.harness.execution.in_memory import CHECKER_LIMIT_S, judge_simulated, traces_of
from raftstorm.harness.run.checking.budgets import budgets
from raftstorm.harness.run.checking.stored_run import simulation_result, workload_results
from raftstorm.results.failure import Failure, failure

if TYPE_CHECKING:
    from raftstorm.harness.simulation.simulate import Simulated

NS: Final = 1_000_000_000
SIMULATION: Final = "simulation"
"""The checker that tells what the simulator itself saw."""
MOST_TARGETS: Final = 5


class TimedFailure(NamedTuple):
    at_ns: int
    failure: Failure


def find_first_failure(run: Mapping[str, Any], verdict: Mapping[str, Any], history: History) -> TimedFailure | None:
    """The failure that shows first. One that no operations prove shows when the run is over. None: there is none."""
    ends_ns = round(run["run_seconds"] * NS)
    shown = [*_found_by_simulator(run)]
    operations = {operation.invoke.index: operation for operation in history.operations}
    for anomaly in verdict["anomalies"]:
        if anomaly["checker"] != SIMULATION:
            proof = [operations[index] for index in anomaly.get("operations", ()) if index in operations]
            at_ns = max(map(_told_ns, proof), default=ends_ns)
            shown.append(TimedFailure(at_ns, failure("raft", anomaly["checker"], anomaly)))
    return min(shown, key=lambda each: each.at_ns, default=None)


def _found_by_simulator(run: Mapping[str, Any]) -> Iterator[TimedFailure]:
    for finding in run["simulation"]["findings"]:
        result = simulation_result({"findings": [{"rule": "", "details": {}, **finding}]})
        yield from (TimedFailure(finding["time"], found) for found in _failures([result]))


def _told_ns(operation: Operation) -> int:
    """When it proves something: a read when it is answered, a write whose answer never came when it is sent."""
    completion = operation.completion
    return completion.time if completion is not None and completion.type is EventType.OK else operation.invoke.time


def reproduces(simulated: Simulated, wanted: Failure) -> bool:
    """Whether this failure is among what is found. Only those who could find it are asked."""
    return wanted in _failures(_judged_for(simulated, wanted))


def _failures(results: Iterable[Result]) -> Iterator[Failure]:
    for result in results:
        if result.verdict is Verdict.INVALID:
            for anomaly in result.anomalies:
                yield failure("raft", result.checker, msgspec.to_builtins(anomaly))


def _judged_for(simulated: Simulated, wanted: Failure) -> Sequence[Result]:
    if wanted.checker == SIMULATION:
        return [simulation_result({"findings": msgspec.to_builtins(simulated.findings)})]
    history = decode(b"".join(simulated.history))
    if not wanted.workload:
        return judge_simulated(simulated, history)
    logs = {name: "\n".join(lines) for name, lines in simulated.logs.items()}
    recording = Recording(history, traces_of(simulated), logs, simulated.experiment.nemesis)
    with budgets(CHECKER_LIMIT_S, len(history.operations), 1) as budget:
        workload = plugins.load("workload", wanted.workload)
        return [*workload_results([workload], simulated.experiment, recording, budget)]


def events_between(
    history: History, traces: Mapping[str, Sequence[Mapping[str, Any]]], from_ns: int, to_ns: int
) -> list[str]:
    """Faults, elections and starts of nodes between two times, in their order."""
    events = [*_faults(history.nemesis), *_changes(traces)]
    return [f"{words} ({at_ns / NS:.3f} s)" for at_ns, words in sorted(events) if from_ns <= at_ns <= to_ns]


def _faults(nemesis: Sequence[Event]) -> Iterator[tuple[int, str]]:
    for event in nemesis:
        if event.type is EventType.OK and event.fault is not None and isinstance(event.value, dict):
            verb = "began" if event.value.get("action") == "begin" else "ended"
            targets = event.value.get("targets") or ()
            who = f" on {', '.join(map(str, targets))}" if 0 < len(targets) <= MOST_TARGETS else ""
            yield event.time, f"{event.f} {event.value.get('variant', '')}{who} {verb}"


def _changes(traces: Mapping[str, Sequence[Mapping[str, Any]]]) -> Iterator[tuple[int, str]]:
    for node, trace in traces.items():
        role = None
        for line in trace:
            if line["event"] == "start" and line["mono"]:
                yield line["mono"], f"{node} started again"
            elif line["role"] != role and "leader" in (line["role"], role):
                became = f"was elected in term {line['term']}" if role != "leader" else "no longer led"
                yield line["mono"], f"{node} {became}"
            role = line["role"]
