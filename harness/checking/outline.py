"""Tells the checks of coverage and recovery what run.json says about a run."""

from __future__ import annotations

from raftstorm.checkers.coverage.run_outline import PlannedStep, RunOutline
from raftstorm.harness import plugins
from raftstorm.harness.driver.recovery.final_restart import READS_PHASE
from raftstorm.harness.driver.recovery.recovery_wait import FINAL_CALL_TIMEOUT_S
from raftstorm.harness.options.experiment import Experiment
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.untrusted_values import listing


def outline_of(run: RunInfo, experiment: Experiment) -> RunOutline | None:
    """Returns what the checks of coverage and recovery need to know, or None if the main phase did not end."""
    main, reads = run.phase("main"), run.phase(READS_PHASE) or run.phase("final reads")
    if main is None or main.end is None:
        return None
    requested = listing(run.simulation and run.simulation.asked.get("workload"))
    called = {role for _, role in run.connections}.union(*(node.calls for node in run.topology))
    called.update(node.role for node in run.topology if node.clients)
    return RunOutline(
        main=(main.begin, main.end),
        final_reads_ns=None if reads is None else reads.begin,
        client_nodes=[node.name for node in run.topology if node.clients],
        simulated=run.simulation is not None,
        scenarios_end_ns=run.scenarios.end if run.scenarios else 0,
        chosen_faults=experiment.schedule is not None or bool(run.manual_faults or experiment.scenario),
        omitted_workloads=[str(name) for name in requested if name not in experiment.workload],
        omitted_faults=run.omitted_faults,
        delay=run.scheduling_delay,
        data_location=run.data_location,
        steps=_steps(run),
        recovery=run.recovery,
        roles={node.name: node.role for node in run.topology},
        proxies=[node.name for node in run.topology if node.proxy],
        unused_proxies=[node.name for node in run.topology if node.proxy and node.role not in called],
        owners={name: plugins.load("workload", name).owns for name in experiment.workload},
        has_short_timeout=experiment.call_timeout < FINAL_CALL_TIMEOUT_S,
    )


def _steps(run: RunInfo) -> list[PlannedStep]:
    """Returns the run's planned steps, such as the final restart.

    If an error or a violation ended the run early, that decides the verdict, so the missed steps are harmless."""
    ended_early = run.trouble is not None or bool(run.simulation and run.simulation.findings)
    return [
        PlannedStep(step.name, skipped="the run ended early", harmless=True)
        if ended_early and not (step.done or step.skipped)
        else step
        for step in run.steps
    ]
