"""Checks a simulated run in memory, without writing a run directory."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

import msgspec

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.history import History, decode
from raftstorm.checkers.raft.polled_invariants import PolledInvariants
from raftstorm.checkers.raft.scenario_log import check_plays, judged
from raftstorm.checkers.verdict import Result, Verdict, merge
from raftstorm.harness.checking.stored_run import incomplete_run_results, run_checkers
from raftstorm.harness.checking.verdict_json import serialize_anomalies, verdict_object
from raftstorm.harness.driver.recovery.replica_comparison import compare_states
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.expected import with_expected
from raftstorm.results.analysis.cause.verdict_json import with_causes
from raftstorm.results.storage.run_info import decode_run
from raftstorm.results.storage.stored_verdict import StoredVerdict, decode_verdict
from raftstorm.results.views.contained import with_explanation

if TYPE_CHECKING:
    from raftstorm.harness.simulation.simulate import Simulated

CHECKER_LIMIT_S: Final = 60.0
"""Time limit for each checker. A timeout makes the verdict unknown; it is not a finding."""


def check_simulated(simulated: Simulated, history: History) -> list[Result]:
    """Checks a simulated run in memory, with the same checkers that `check_run` applies to a run directory."""
    experiment = simulated.experiment
    logs = {name: "\n".join(lines) for name, lines in simulated.logs.items()}
    statuses = [msgspec.json.decode(line) for line in simulated.statuses]
    recording = Recording(history, traces_of(simulated), logs, experiment.required_faults, statuses=statuses)
    simulation = {"findings": msgspec.to_builtins(simulated.findings), "steps": simulated.steps}
    results = run_checkers(experiment, recording, simulation, CHECKER_LIMIT_S, 1)
    if simulated.scenarios is not None:
        results.append(PolledInvariants(scenarios=simulated.scenarios).check(recording, Budget()))
        results += [*check_plays(judged(simulated.scenarios.plays, results))]
    return results if simulated.states is None else [*results, compare_states(simulated.states)]


def traces_of(simulated: Simulated) -> dict[str, list[dict[str, Any]]]:
    return {name: [msgspec.json.decode(line) for line in lines] for name, lines in simulated.traces.items()}


def evidence_of(simulated: Simulated, history: History) -> Evidence:
    """Collects the input for root cause analysis. Simulated monotonic clocks start at 0."""
    return Evidence.of(history, traces_of(simulated), decode_run({"mono_base_ns": 0, "phases": simulated.phases}))


def explained(verdict: Mapping[str, Any], simulated: Simulated, history: History) -> dict[str, Any]:
    """Adds the root causes to a verdict object, and marks its expected anomalies."""
    evidence, experiment = evidence_of(simulated, history), simulated.experiment
    with_cause = with_explanation({**verdict}, "the causes", lambda each: with_causes(each, evidence))
    return with_expected(with_cause, experiment.expected, experiment.system, evidence)


def brief_verdict(results: Sequence[Result], simulated: Simulated, history: History) -> StoredVerdict:
    """Returns only the checkers' results and the causes. The statistics of a whole verdict would slow a search down."""
    outcome = merge(result.verdict for result in results)
    verdict = {"verdict": outcome.value, "checkers": msgspec.to_builtins(results)}
    if outcome is not Verdict.INVALID:
        return decode_verdict(verdict)
    return decode_verdict(explained(verdict | {"anomalies": serialize_anomalies(results)}, simulated, history))


def verdict_in_memory(simulated: Simulated) -> dict[str, Any]:
    """Returns the content of verdict.json for a run that is not stored."""
    history = decode(b"".join(simulated.history))
    results = check_simulated(simulated, history) + incomplete_run_results(None, simulated.interrupted)
    verdict = verdict_object(results, history, simulated.experiment.fault_kinds)
    if simulated.scenarios is not None:
        verdict["scenarios"] = msgspec.to_builtins(judged(simulated.scenarios.plays, results))
    return explained(verdict, simulated, history) | {
        "run": None,
        "seed": simulated.experiment.seed,
        "costs": msgspec.to_builtins(simulated.costs),
        "phases": simulated.phases,
        "interrupted": msgspec.to_builtins(simulated.interrupted),
        "seconds": simulated.end / 1e9,
    }
