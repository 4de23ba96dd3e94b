"""Judging a run: from a run folder to verdict.json, report.html and junit.xml.

New and stored runs are judged by the same code, only from what is on disk: the experiment (run.json), the history, and
the nodes' logs and traces. Each workload's checkers see that workload's operations. The system's checkers judge what
its nodes wrote (was there one leader in each term, did the state machines agree, did a server fail by itself). Others
judge every run: were the faults real, did a client fail by itself, how much was served.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import msgspec

from raftstorm.checkers.checker import Checker, Recording
from raftstorm.checkers.faults import FaultCoverage
from raftstorm.checkers.history import History, HistoryError, Operation
from raftstorm.checkers.invariants import Availability, UnhandledExceptions
from raftstorm.checkers.judge import judge
from raftstorm.checkers.verdict import Anomaly, Result, Verdict
from raftstorm.checkers.wording import plainly
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.run.checking.budgets import Budgets, budgets
from raftstorm.harness.run.checking.completeness import HISTORY, RunMetadata, check_completeness, parse_metadata
from raftstorm.harness.run.checking.verdict_json import verdict_object
from raftstorm.harness.run.config.experiment import OPTION_NAMES, Experiment
from raftstorm.harness.run.driver.coordinator import Interrupted
from raftstorm.harness.run.driver.final_states import compare_states
from raftstorm.harness.system import System
from raftstorm.harness.workload import Workload
from raftstorm.results.cause.evidence import Evidence
from raftstorm.results.cause.stored import with_causes
from raftstorm.results.errors import StoreError
from raftstorm.results.formats import written_by
from raftstorm.results.junit import write_junit
from raftstorm.results.report import render
from raftstorm.results.report.values import plain
from raftstorm.results.report.wording import interrupted_words
from raftstorm.results.store import RunFolder
from raftstorm.results.text import encodable


def check_run(
    folder: RunFolder,
    *,
    time_limit_s: float | None = None,
    jobs: int | None = None,
    run: Mapping[str, Any] | None = None,
    checkers: Sequence[str] = (),
) -> dict[str, Any]:
    """Judges a run folder and stores the verdict; returns the object of verdict.json. If that file cannot be written,
    the object says so (`not_kept`), and the verdict is not lost.

    `time_limit_s`: of each checker; None: as in the options of the run. `run`: the content of run.json, also if there
    was no room to write it. `checkers`: names of additional checkers.
    Raises StoreError and BadInput if the folder is not a run folder."""
    began = time.monotonic()
    run = folder.run() if run is None else run
    facts, experiment = parse_metadata(run), with_checkers(stored_experiment(run), checkers)
    history, damage = _history(folder, facts)
    recording = Recording(history, folder.traces(), folder.logs(), experiment.nemesis)
    seen = None if facts.simulation is None else msgspec.to_builtins(facts.simulation)
    limit_s = experiment.judge_time_limit if time_limit_s is None else time_limit_s
    results = run_checkers(experiment, recording, seen, limit_s, jobs)
    results += [] if facts.states is None else [compare_states(facts.states)]
    results += [
        *incomplete_run_results(facts.trouble, facts.interrupted),
        *_evidence(folder, facts, experiment, recording, damage),
    ]
    verdict = verdict_object(results, history, experiment.nemesis)
    verdict |= {
        "run": encodable(str(folder.path)),
        "seed": run.get("seed"),
        "phases": run.get("phases", []),
        "interrupted": msgspec.to_builtins(facts.interrupted),
        "seconds": round((facts.run_seconds or 0.0) + time.monotonic() - began, 3),
    }
    polls = [] if any(recording.traces.values()) else folder.statuses()
    verdict = with_causes(verdict, Evidence.of(history, recording.traces, run, polls, recording.logs))
    try:
        folder.save_verdict(verdict)
        write_junit(folder.path)
        render(folder.path)
    except StoreError as error:
        return verdict | {"not_kept": encodable(str(error))}
    return verdict


def _history(folder: RunFolder, facts: RunMetadata) -> tuple[History, str | None]:
    """The history, and how it is damaged. It is empty if it was lost or damaged: the rest of the run may still show
    that something broke. Raises BadInput for a run that never began to record one."""
    if folder.history_path.exists():
        try:
            return folder.history(), None
        except HistoryError as error:
            return History([]), f"{HISTORY} is damaged: {error}"
    if any(phase.name == "main" for phase in facts.phases):
        return History([]), None
    why = f": {plain(facts.trouble, 600)}" if facts.trouble else "."
    raise BadInput(f"The run {folder.name} never began, so there is nothing to judge{why}")


def _evidence(
    folder: RunFolder, facts: RunMetadata, experiment: Experiment, recording: Recording, damage: str | None
) -> list[Result]:
    """A run with missing evidence is not valid."""
    gaps = check_completeness(folder, facts, experiment.cluster, recording, damage)
    return [gaps] if gaps else []


def incomplete_run_results(trouble: str | None, interrupted: Interrupted | None) -> list[Result]:
    """A run is unknown if the harness itself failed, if it could not be healed, or if it was interrupted."""
    reasons = filter(None, [trouble, interrupted_words(msgspec.to_builtins(interrupted))])
    reason = "; ".join(reasons)
    return [Result(checker="run", verdict=Verdict.UNKNOWN, reason=reason)] if reason else []


def stored_experiment(run: Mapping[str, Any]) -> Experiment:
    """The experiment in run.json. Raises BadInput, also for an unknown option, since the verdict may depend on it."""
    options, writer = run.get("options", {}), written_by(run.get("version"))
    if isinstance(options, Mapping) and (unknown := options.keys() - set(OPTION_NAMES)):
        names = plain(", ".join(sorted(unknown)), 200)
        raise BadInput(f"run.json was written by {writer}, and has options that this version does not know: {names}.")
    try:
        return msgspec.convert(options, Experiment)
    except msgspec.ValidationError as error:
        raise BadInput(f"run.json was written by {writer}, and its options are not valid: {plainly(error)}.") from error


def run_checkers(
    experiment: Experiment,
    recording: Recording,
    simulation: Mapping[str, Any] | None,
    time_limit_s: float,
    jobs: int | None,
) -> list[Result]:
    """By all checkers of a run. `simulation`: as in run.json, None where there was none."""
    workloads: list[Workload] = [plugins.load("workload", name) for name in experiment.workload]
    system: System = plugins.load("system", experiment.system)
    common: list[Checker] = [
        *system.checkers(),
        UnhandledExceptions(),
        Availability(
            {workload.name: workload.owns for workload in workloads},
            least_share=None if experiment.least_served is None else experiment.least_served / 100,
            longest_gap_s=experiment.longest_gap,
            longest_recovery_s=experiment.longest_recovery,
        ),
        *own_checkers(experiment),
    ]
    if experiment.nemesis:
        common.insert(0, FaultCoverage())
    with budgets(time_limit_s, len(recording.history.operations), jobs) as budget:
        results = list(workload_results(workloads, experiment, recording, budget))
        results += judge(common, recording, budget, time.monotonic)
    return results if simulation is None else [*results, simulation_result(simulation)]


def simulation_result(simulation: Mapping[str, Any]) -> Result:
    """What the simulator itself saw at the nodes: each of the `findings` is an anomaly. `steps` is how many it
    judged."""
    anomalies = [
        Anomaly(
            kind=finding["kind"],
            text=f"at {finding['time'] / 1e9:.3f} s: {finding['text']}",
            details={"rule": finding["rule"], **finding["details"]} if finding["rule"] else {},
        )
        for finding in simulation["findings"]
    ]
    return Result(
        checker="simulation",
        verdict=Verdict.INVALID if anomalies else Verdict.VALID,
        anomalies=anomalies,
        operations=simulation.get("steps", 0),
        details={
            "promise": "Raft's five safety properties, and the rules they rest on, hold at every step; without faults "
            "there is progress."
        },
    )


def workload_results(
    workloads: Sequence[Workload], experiment: Experiment, recording: Recording, budget: Budgets
) -> Iterator[Result]:
    for workload in workloads:
        own = replace(recording, history=filter_history(recording.history, workload.owns))
        for result in judge(workload.checkers(experiment.workload_options), own, budget, time.monotonic):
            result.checker = f"{workload.name}: {result.checker}"
            yield result


def filter_history(history: History, kind: Callable[[Operation], bool]) -> History:
    """The history with only one kind of operations, and what the nemesis did. Event indexes do not change."""
    kept = {event.index for event in history.nemesis}
    for operation in history.operations:
        if kind(operation):
            kept.add(operation.invoke.index)
            if operation.completion is not None:
                kept.add(operation.completion.index)
    return replace(history, events=[event for event in history.events if event.index in kept])


def own_checkers(experiment: Experiment) -> list[Checker]:
    """Raises BadInput, with the nearest name, if there is no checker of a name."""
    return [plugins.load("checker", name) for name in experiment.checker]


def with_checkers(experiment: Experiment, names: Sequence[str]) -> Experiment:
    """The same experiment, also judged by these checkers."""
    return msgspec.structs.replace(experiment, checker=tuple(dict.fromkeys([*experiment.checker, *names])))
