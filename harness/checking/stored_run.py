"""Checks a run directory and writes verdict.json, report.html and junit.xml.

New and old runs are checked alike, using only what is on disk. Each workload's checkers see that workload's operations.
The system's checkers read the nodes' logs and traces. Common checkers cover fault effectiveness, client exceptions and
availability.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from typing import Any

import msgspec

from raftstorm.checkers import runner
from raftstorm.checkers.checker import Budget, Checker, Recording
from raftstorm.checkers.cluster.progress import ReplicaLag
from raftstorm.checkers.cluster.silences import NO_RECOVERY
from raftstorm.checkers.cluster.version_changes import describe_changes, version_changes
from raftstorm.checkers.cold_data import COLD_DATA, check_cold_data
from raftstorm.checkers.coverage.evidence import assess_run
from raftstorm.checkers.coverage.fault_coverage import FaultCoverage
from raftstorm.checkers.coverage.helper_failure import HelperFailure
from raftstorm.checkers.coverage.liveness import without_overloaded
from raftstorm.checkers.coverage.promise_records import PromiseAssessment, without_withdrawn
from raftstorm.checkers.coverage.run_outline import RunOutline
from raftstorm.checkers.coverage.stats import waive_minimums
from raftstorm.checkers.durability import Durability
from raftstorm.checkers.errors import describe_validation_error
from raftstorm.checkers.events import FINAL_RESTART
from raftstorm.checkers.faults.effects import CRASHES, effects_of
from raftstorm.checkers.history import History, HistoryError, Operation
from raftstorm.checkers.invariants import UnhandledExceptions
from raftstorm.checkers.liveness.availability import Availability
from raftstorm.checkers.liveness.final_recovery import PROMISES as RECOVERY_PROMISES
from raftstorm.checkers.liveness.final_recovery import (
    check_final_recovery,
    without_endless_recoveries,
)
from raftstorm.checkers.operations.selection import matching, select
from raftstorm.checkers.promises import CONVERGENCE, DURABILITY, NO_CRASHES, RAFT_INVARIANTS, is_promised, own_promise
from raftstorm.checkers.raft.polled_invariants import PolledInvariants
from raftstorm.checkers.raft.scenario_log import Ending, Play, ScenarioLog, check_plays, judged
from raftstorm.checkers.replica_agreement import ReplicaAgreement, check_replica_reads, is_final
from raftstorm.checkers.servers.assertions import check_assertions
from raftstorm.checkers.servers.server_exits import NAME as EXITS
from raftstorm.checkers.servers.server_exits import ServerExit, check_exits, exit_advice
from raftstorm.checkers.verdict import Anomaly, Gap, Result, Verdict
from raftstorm.harness import plugins
from raftstorm.harness.checking.missing_files import HISTORY, check_completeness, require_intact
from raftstorm.harness.checking.outline import outline_of
from raftstorm.harness.checking.progress import ProgressCheck
from raftstorm.harness.checking.recorded_system import NOT_IMPORTED, RecordedSystem, with_recorded_system
from raftstorm.harness.checking.stored_list import check_list
from raftstorm.harness.checking.time_budgets import Budgets, budgets
from raftstorm.harness.checking.verdict_json import verdict_object
from raftstorm.harness.driver.recovery.replica_comparison import compare_states
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import OPTION_NAMES, OPTIONS, Experiment
from raftstorm.harness.options.loading import select_plugins
from raftstorm.harness.options.validation import check_isolation_level
from raftstorm.harness.plugins.client import keys_of
from raftstorm.harness.plugins.system import ReplicaSummary, traits
from raftstorm.harness.plugins.workload import Workload, WorkloadOptions
from raftstorm.results.analysis.cause.direct_violations import CANNOT_RESTART
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.expected import with_expected
from raftstorm.results.analysis.cause.preceding_faults import with_circumstances
from raftstorm.results.analysis.cause.related_faults import intervals
from raftstorm.results.analysis.cause.settings_limits import with_limits
from raftstorm.results.analysis.cause.verdict_json import with_causes
from raftstorm.results.analysis.failure_signature import KINDS_BY_HARM, LOST, STALE
from raftstorm.results.analysis.sent_requests import with_requests, with_update
from raftstorm.results.model.logs.files import unchecked_logs
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.format_versions import written_by
from raftstorm.results.storage.recorded_cluster import recorded_backend
from raftstorm.results.storage.replay_command import check_elsewhere
from raftstorm.results.storage.run_info import RunInfo, decode_run
from raftstorm.results.storage.sanitize import encodable
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import Interruption, decode_verdict
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views.contained import with_explanation, with_remark
from raftstorm.results.views.junit import write_junit
from raftstorm.results.views.report import render


@dataclass(frozen=True)
class _StoredRun:
    """What was read from a run directory."""

    folder: RunFolder
    metadata: RunInfo
    experiment: Experiment
    recording: Recording
    damage: str | None
    """Why the history could not be parsed, in which case the recording's history is empty."""

    @property
    def convergence_s(self) -> float:
        """The limit for which the run waited, whatever the system's class says now."""
        recorded = self.metadata.recovery.convergence_s if self.metadata.recovery else None
        return traits(self.experiment.select_system()).convergence_timeout_s if recorded is None else recorded

    @property
    def lacks_limit(self) -> bool:
        """True if only the user's system, which was not imported, knows how long the run waited."""
        terms = self.metadata.recovery
        is_stand_in = isinstance(self.experiment.select_system(), RecordedSystem)
        return is_stand_in and terms is not None and terms.convergence_s is None


def check_run(
    folder: RunFolder,
    *,
    time_limit_s: float | None = None,
    jobs: int | None = None,
    run: Mapping[str, Any] | None = None,
    checkers: Sequence[str] = (),
    guarantee: str | None = None,
    system: str | None = None,
    plugin: Sequence[str] = (),
) -> dict[str, Any]:
    """Checks a run, stores the verdict and returns it. If it cannot be stored, its `not_kept` field says why.

    `time_limit_s` overrides the run's time limit per checker, and `guarantee` its isolation level. `run` is the content
    of run.json, for callers that could not write it. `checkers` names additional checkers.

    The user's own files are imported only if `system` and `plugin` name them. Otherwise their checks are left out, and
    an earlier verdict is kept. Raises StoreError or BadInput if `folder` is not a run.
    """
    if folder.is_list:
        check = partial(check_run, time_limit_s=time_limit_s, jobs=jobs, checkers=checkers, guarantee=guarantee)
        return check_list(folder, partial(check, system=system, plugin=plugin))
    began = time.monotonic()
    metadata = require_intact(folder.info() if run is None else decode_run(run))
    experiment = stored_experiment(metadata, system, plugin, checkers)
    is_other_level = guarantee is not None and guarantee != experiment.guarantee
    if is_other_level:
        experiment = msgspec.structs.replace(experiment, guarantee=guarantee)
    history, damage = _history(folder, metadata)
    statuses, exits = folder.statuses(), metadata.records("exits")
    traces = folder.trace_streams()
    recording = Recording(history, traces, folder.logs(), experiment.required_faults, statuses, exits)
    stored = _StoredRun(folder, metadata, experiment, recording=recording, damage=damage)

    results, progress = _check(stored, experiment.check_timeout if time_limit_s is None else time_limit_s, jobs)
    verdict = _build_verdict(stored, results, progress, began)
    verdict = with_explanation(verdict, "the causes", partial(_explain, stored, results))
    verdict = with_explanation(verdict, "which failures are expected", partial(_mark_expected, stored))
    if reason := _why_keep_earlier_verdict(folder, results, is_other_level):
        return verdict | {"not_kept": f"{reason}, so the run keeps its earlier verdict."}
    try:
        _save(folder, verdict, recording)
    except StoreError as error:
        return verdict | {"not_kept": encodable(str(error))}
    return verdict


def _check(stored: _StoredRun, time_limit_s: float, jobs: int | None) -> tuple[list[Result], ProgressCheck | None]:
    """Returns the results of all checks, in the order in which they are reported."""
    metadata = stored.metadata
    # After a helper failure, such as the death of a helper process, the system is no longer to blame for what happens.
    helper_failure = metadata.accident
    trusted = helper_failure.evidence_before(stored.recording) if helper_failure else stored.recording
    backend = recorded_backend(metadata)
    missing_files = check_completeness(stored.folder, metadata, backend, stored.recording, stored.damage)
    # The simulator checks recovery and progress itself.
    real_run = outline_of(metadata, stored.experiment) if metadata.simulation is None else None
    progress = None
    if real_run is not None and real_run.recovery is not None:
        progress = ProgressCheck(trusted, real_run, _evidence(stored))
    without_premature_reads = progress.settled_recording() if progress else trusted

    simulation = msgspec.to_builtins(metadata.simulation)
    results = []
    if metadata.exits is not None:
        results.append(_check_exits(metadata.exits, trusted, helper_failure, is_truncated=missing_files is not None))
    results += _check_polls(stored, trusted)
    results += run_checkers(
        stored.experiment, without_premature_reads, simulation, time_limit_s, jobs, stored.convergence_s
    )
    waive_minimums(results, trusted.history, metadata.operations_in_turn)
    results += [*_check_durability(results, stored, without_premature_reads, time_limit_s, jobs)]
    if metadata.states is not None:
        results.append(compare_states(_final_states(metadata)))
    if metadata.replica_reads is not None and not helper_failure:
        results.append(check_replica_reads(metadata.replica_reads, trusted.history))
    results += _check_cold_data(stored) if not helper_failure else ()
    failed_disk = helper_failure.disk_of if helper_failure else None
    if assertions := [output for output in stored.folder.assertions() if output.node != failed_disk]:
        results.append(check_assertions(assertions, trusted.history.nemesis))
    if real_run is not None:
        results = _with_recovery(results, trusted, real_run, progress, stored.experiment.max_recovery)
    results = [
        without_withdrawn(result, metadata.recovery.withdrawn if metadata.recovery else ()) for result in results
    ]
    if real_run is not None:
        results = _without_consequences([without_overloaded(each, trusted.history, real_run) for each in results])
    results += _check_scenarios(stored, results)

    ended_early = incomplete_run_results(metadata.trouble, metadata.interrupted)
    # A helper failure comes first, because it explains the other unknown results, and a search prints only one reason.
    results = [*ended_early, *results] if helper_failure else [*results, *ended_early]
    return (results if missing_files is None else [*results, missing_files]), progress


def _final_states(run: RunInfo) -> dict[str, dict[str, ReplicaSummary] | None]:
    try:
        return msgspec.convert(run.states, dict[str, dict[str, ReplicaSummary] | None])
    except msgspec.ValidationError as error:
        raise BadInput(f"run.json is corrupt: its `states` are not valid: {error}.") from error


def _check_polls(stored: _StoredRun, trusted: Recording) -> Iterator[Result]:
    """What the system stated when the run was made decides, since only then were its polls extended."""
    terms, scenarios = stored.metadata.recovery, _scenarios_of(stored)
    if scenarios or (stored.metadata.system.get("implements_raft") and terms):
        delay = stored.metadata.scheduling_delay
        stalls = delay.stalls() if delay else ()
        checker = PolledInvariants(terms.withdrawn if terms else (), scenarios=scenarios, stalls=stalls)
        yield runner.run_checker(checker, trusted, Budget(), time.monotonic)


def _scenarios_of(stored: _StoredRun) -> ScenarioLog | None:
    log, terms = stored.metadata.scenarios, stored.metadata.recovery
    return log and log.without_excused_stalls(stored.metadata.scheduling_delay, terms.limit_s if terms else inf)


def _plays(stored: _StoredRun, log: ScenarioLog, results: Sequence[Result]) -> list[Play]:
    """What one cluster of a list has not played is left to the others."""
    is_part = stored.folder.whole != stored.folder
    return [play for play in judged(log.plays, results) if not (is_part and play.outcome is Ending.NOT_PLAYED)]


def _check_scenarios(stored: _StoredRun, results: Sequence[Result]) -> list[Result]:
    log = _scenarios_of(stored)
    return [*check_plays(judged(log.plays, results))] if log and stored.experiment.scenario else []


def _check_cold_data(stored: _StoredRun) -> Iterator[Result]:
    """A system that does not promise durability may lose all of it in a crash."""
    terms, nemesis = stored.metadata.recovery, stored.recording.history.nemesis
    if stored.metadata.cold_data is not None:
        has_crashed = any(event.f == FINAL_RESTART or effects_of(event) & CRASHES for event in nemesis)
        is_excused = has_crashed and terms is not None and DURABILITY in terms.withdrawn
        yield check_cold_data(stored.metadata.cold_data, DURABILITY if is_excused else COLD_DATA)


def _check_exits(
    exits: Sequence[ServerExit], trusted: Recording, helper_failure: HelperFailure | None, *, is_truncated: bool
) -> Result:
    if is_truncated:  # past the end of a truncated history, a kill looks like a crash
        end_ns = trusted.history.events[-1].time if trusted.history.events else 0
        exits = [each for each in exits if each.time <= end_ns]
    elif helper_failure:
        exits = [each for each in exits if each.time < helper_failure.intact_until]
    return check_exits(exits, trusted.history.nemesis, trusted.logs)


def _check_durability(
    results: Sequence[Result], stored: _StoredRun, recording: Recording, time_limit_s: float, jobs: int | None
) -> Iterator[Result]:
    """Yields the doubts about data after the final restart, and marks the anomalies in `results` that it caused."""
    experiment, terms, history = stored.experiment, stored.metadata.recovery, recording.history
    restart = next((event.index for event in history.nemesis if event.f == FINAL_RESTART), None)
    if restart is None:
        return
    declared, is_required = traits(experiment.select_system()), not terms or DURABILITY not in terms.withdrawn
    for workload in (plugins.load("workload", name) for name in experiment.workload):
        check = Durability(workload.checkers(experiment.workload_options(declared)), stored.convergence_s)
        check.observe_all(matching(history.operations, workload.owns), restart)
        promise, doubts = own_promise(workload.name), check.result()
        if is_required:
            yield from _after_restart(workload.name, doubts, check, stored)
        found = [each for result in results if result.promises == (promise,) for each in result.anomalies]
        late = [each for each in found if max(each.operations, default=restart) >= restart]
        if not late or (check.has_level and doubts is None):  # whatever was missing has come back
            continue
        # An anomaly may cite only the last of many wrong reads, so the history before the restart is checked too.
        before = replace(recording, history=replace(history, events=[e for e in history.events if e.index < restart]))
        with budgets(time_limit_s, len(history.operations), jobs) as budget:
            earlier = [*workload_results([workload], experiment, before, budget)]
        keys = _keys_right_before(before.history, earlier, check.doubts().keys() if is_required else set())
        for anomaly in (each for each in late if each.key in keys):
            anomaly.promise, anomaly.details = DURABILITY, anomaly.details | {"only_after_restart": True}


def _after_restart(workload: str, doubts: Result | None, check: Durability, stored: _StoredRun) -> Iterator[Result]:
    metadata = stored.metadata
    withdrawn = metadata.recovery.withdrawn if metadata.recovery else {}
    nodes = [node.name for node in metadata.topology if is_promised(withdrawn, CONVERGENCE, node.name)]
    for result in filter(None, [doubts, check.of_nodes(nodes)]):
        result.promises = own_promise(workload), result.checker
        result.checker = f"{workload}: {result.checker}"
        if result.verdict is Verdict.UNKNOWN and stored.lacks_limit:
            result.reason = f"{result.reason}, unless the system has a shorter limit: name it with --system"
            result.details[NOT_IMPORTED] = True
        yield result


def _keys_right_before(history: History, results: Sequence[Result], changed: Set[str | None]) -> Set[str | None]:
    """Takes the history before the final restart with its results, and the keys that have changed in the restart."""
    if broken := {each.key for result in results for each in result.anomalies}:
        return changed - broken  # a checker lists only a few keys, so being unlisted proves nothing
    return {None, *(key for op in history.operations for key in keys_of(op.f, op.key, op.invoke.value))}


def _with_recovery(
    results: list[Result],
    recording: Recording,
    outline: RunOutline,
    progress: ProgressCheck | None,
    max_recovery_s: float | None,
) -> list[Result]:
    """Adds the checks that the nodes served, and that work advanced, once the faults had ended."""
    exited = {each.details["node"] for result in results if result.checker == EXITS for each in result.anomalies}
    crashed = {node for node in exited if is_promised(outline.withdrawn, NO_CRASHES, node)}
    if unrecovered := check_final_recovery(recording, outline, max_recovery_s, crashed):
        results = [*results, unrecovered]
    of_progress = progress.result(has_crashed=bool(crashed)) if progress else None
    if of_progress is None:
        return results
    # An unknown result comes first, because it says why the checkers of the workloads could not decide.
    return [of_progress, *results] if of_progress.verdict is Verdict.UNKNOWN else [*results, of_progress]


def _without_consequences(results: list[Result]) -> list[Result]:
    """A store that drops its writes fails every comparison too, and a missing recovery is also a slow one."""
    kinds = {each.kind for result in results for each in result.anomalies}
    if kinds & {*KINDS_BY_HARM[LOST], *KINDS_BY_HARM[STALE], "not-linearizable", "not-converged"}:
        results = [
            result
            for result in results
            if result.promises != RECOVERY_PROMISES
            or {each.details.get("error") for each in result.anomalies} != {"mismatch"}
        ]
    is_unrecovered = any(each.kind == NO_RECOVERY for result in results for each in result.anomalies)
    return [*map(without_endless_recoveries, results)] if is_unrecovered else results


def _build_verdict(
    stored: _StoredRun, results: Sequence[Result], progress: ProgressCheck | None, began: float
) -> dict[str, Any]:
    """Returns verdict.json without its explanations. `began` is when checking began, on the monotonic clock."""
    metadata, experiment = stored.metadata, stored.experiment
    outline = outline_of(metadata, experiment)
    findings = [] if outline is None else [*assess_run(stored.recording, outline)]
    if metadata.forms is not None:
        findings += metadata.forms.notes()
    promises = PromiseAssessment(
        results=results,
        gaps=[each for each in findings if isinstance(each, Gap)],
        recording=stored.recording,
        run=outline or RunOutline(main=(0, 0), simulated=metadata.simulation is not None, recovery=metadata.recovery),
        workloads=experiment.workload,
        has_availability_limit=(experiment.min_availability, experiment.max_outage) != (None, None),
        max_recovery_s=experiment.max_recovery,
        lag=progress.lag if progress else ReplicaLag(0),
    ).records()
    return verdict_object(results, stored.recording.history, experiment.required_faults, findings, promises) | {
        "run": encodable(str(stored.folder.path)),
        "seed": metadata.seed,
        **({"scenarios": msgspec.to_builtins(_plays(stored, log, results))} if (log := _scenarios_of(stored)) else {}),
        **({"costs": metadata.simulation.costs} if metadata.simulation and metadata.simulation.costs else {}),
        "phases": metadata.records("phases"),
        "interrupted": msgspec.to_builtins(metadata.interrupted),
        "seconds": round((metadata.run_seconds or 0.0) + time.monotonic() - began, 3),
    }


def _explain(stored: _StoredRun, results: Sequence[Result], verdict: dict[str, Any]) -> dict[str, Any]:
    """Returns the verdict with a remark and the causes of its anomalies."""
    experiment, recording = stored.experiment, stored.recording
    remarks = [*_untested_services(stored), *_moved_clients(stored)]
    evidence = _evidence(stored)
    if any(result.anomalies for result in results):
        evidence = _with_logs_and_checkers(evidence, stored)
        # An anomaly may show long after the upgrade that caused it, and the summary then omits what was tested.
        remarks += describe_changes(version_changes(recording.history.nemesis))
        if "abandon-delivery" in recording.history.functions:
            remarks.append(
                "A dequeue is the client's receive and acknowledge; a drain repeats them until none is left."
            )
    if any("out_of_memory" in result.details for result in results):
        remarks.append(check_elsewhere(stored.folder.path))
    if unused_level := unused_level_remark(experiment.guarantee, results):
        remarks.append(unused_level)
    related = () if experiment.simulated else intervals(decode_verdict(verdict).anomalies, evidence)
    verdict = with_causes(verdict, evidence, related)
    cannot_restart = any(cause.circumstance == CANNOT_RESTART for cause in decode_verdict(verdict).causes)
    # The advice says how to declare an exit that is by design. Being unable to restart never is.
    if experiment.compose is not None and not cannot_restart:
        remarks += exit_advice(results)
    verdict = with_remark(verdict, *remarks)
    if not experiment.simulated:
        verdict = _with_requests(with_circumstances(verdict, evidence, related), stored, evidence)
        verdict = with_limits(verdict, stored.metadata.settings_readings, related, evidence)
    return verdict


def _mark_expected(stored: _StoredRun, verdict: dict[str, Any]) -> dict[str, Any]:
    return with_expected(verdict, stored.experiment.expected, stored.experiment.system, _evidence(stored))


def _with_requests(verdict: dict[str, Any], stored: _StoredRun, evidence: Evidence) -> dict[str, Any]:
    operations = [with_update(evidence.operations_at(each["operations"]), evidence) for each in verdict["anomalies"]]
    plain_forms = stored.metadata.forms.plain if stored.metadata.forms else ()
    return with_requests(verdict, stored.folder.history_path, operations, plain_forms)


def _untested_services(stored: _StoredRun) -> Iterator[str]:
    if (outline := outline_of(stored.metadata, stored.experiment)) and outline.unused_proxies:
        yield f"The clients were not sent through {', '.join(outline.unused_proxies)}."
    if left_out := stored.metadata.left_out:
        for reason in dict.fromkeys(left_out.values()):
            yield f"{', '.join(name for name in left_out if left_out[name] == reason)} got no faults: {reason}."


def _moved_clients(stored: _StoredRun) -> Iterator[str]:
    if left := stored.metadata.clients_moved_from:
        used = ", ".join(node.name for node in stored.metadata.topology if node.clients)
        line = f"services = {json.dumps(stored.experiment.services)}"
        yield (
            f"Clients used only {used}, because they did not work on {', '.join(left)}. If those start slowly, raise "
            f"startup_timeout_s. Otherwise put this in raftstorm.toml: {line}"
        )


def _evidence(stored: _StoredRun) -> Evidence:
    recording = stored.recording
    return Evidence.of(recording.history, recording.traces, stored.metadata, recording.statuses, recording.logs)


def _with_logs_and_checkers(evidence: Evidence, stored: _StoredRun) -> Evidence:
    """Adds what is needed only to explain anomalies: the remaining logs, and the workloads' checkers."""
    options = stored.experiment.workload_options(traits(stored.experiment.select_system()))
    workloads = [plugins.load("workload", name) for name in stored.experiment.workload]
    checkers = {workload.name: workload.checkers(options) for workload in workloads}
    return replace(evidence, logs={**evidence.logs, **unchecked_logs(stored.folder.path)}, checkers=checkers)


def _why_keep_earlier_verdict(folder: RunFolder, results: Sequence[Result], is_other_level: bool) -> str | None:
    """Returns why the new verdict must not replace the stored one, or None if it may."""
    if not (folder.path / "verdict.json").exists():
        return None
    if any(NOT_IMPORTED in result.details for result in results):
        return "some checks were left out"
    return "it is for another isolation level" if is_other_level else None


def _save(folder: RunFolder, verdict: dict[str, Any], recording: Recording) -> None:
    """Writes verdict.json, junit.xml and report.html. Raises StoreError."""
    folder.save_verdict(verdict)
    write_junit(folder.path)
    render(folder.path, recording)


def _history(folder: RunFolder, metadata: RunInfo) -> tuple[History, str | None]:
    """Returns the history and a description of any damage. Raises BadInput if the run never started.

    A lost or damaged history counts as empty, since logs and traces may still reveal a failure.
    """
    if folder.history_path.exists():
        try:
            return folder.history(), None
        except HistoryError as error:
            return History([]), f"{HISTORY} is damaged: {error}"
    if any(phase.name == "main" for phase in metadata.phases):
        return History([]), None
    why = f": {plain(metadata.trouble, 600)}" if metadata.trouble else "."
    raise BadInput(f"The run {folder.name} never started, so there is nothing to check{why}")


def incomplete_run_results(harness_error: str | None, interrupted: Interruption | None) -> list[Result]:
    """Returns the results that make a run's verdict unknown: a harness failure, a failure to heal, or an
    interruption."""
    reasons = filter(None, [harness_error, str(interrupted or "")])
    reason = "; ".join(reasons)
    return [Result(checker="run", verdict=Verdict.UNKNOWN, reason=reason, promises=())] if reason else []


# The options of a stored run


def stored_experiment(
    run: RunInfo, system: str | None = None, plugin: Sequence[str] = (), checkers: Sequence[str] = ()
) -> Experiment:
    """Returns a stored run's options for checking, without importing anything that only run.json names."""
    experiment = parse_options(run)
    if system is not None or plugin or checkers:
        named: dict[str, Any] = {"system": system or OPTIONS["system"].default, "plugin": plugin, "checker": checkers}
        select_plugins(named)  # rewrites `named`, so that it refers to plug-ins by name
        # A misspelt checker must fail here, because `with_recorded_system` substitutes a stand-in for an unknown one.
        for name in named["checker"]:
            plugins.load("checker", name)
        locations = (*named["plugin"], *experiment.plugin)
        experiment = msgspec.structs.replace(experiment, system=system or experiment.system, plugin=locations)
        experiment = with_checkers(experiment, named["checker"])
    return with_recorded_system(experiment, run)


def parse_options(run: RunInfo) -> Experiment:
    """Parses run.json's options. Raises BadInput, also for an unknown option, since the verdict may depend on it."""
    options = require_intact(run).options
    writer = written_by(run.version)
    if unknown := options.keys() - set(OPTION_NAMES):
        names = plain(", ".join(sorted(unknown)), 200)
        raise BadInput(f"run.json was written by {writer}, and has options that this version does not know: {names}.")
    try:
        return msgspec.convert(options, Experiment)
    except msgspec.ValidationError as error:
        raise BadInput(
            f"run.json was written by {writer}, and its options are not valid: {describe_validation_error(error)}."
        ) from error


def with_node_command(experiment: Experiment, node_command: str | None) -> Experiment:
    """Replaces a stored run's adapter command with the user's, if there is one. See also stored_code.py."""
    if experiment.plugin:
        raise BadInput(
            "This run has plug-ins in its own files, which only `raftstorm replay`, `shrink`, `pinpoint` and `check` "
            "load."
        )
    if experiment.node_command is None and node_command is not None:
        raise BadInput("--node-command does not apply: this run simulated the bundled node.")
    return msgspec.structs.replace(experiment, node_command=node_command or experiment.node_command)


# Running the checkers on a recording


def run_checkers(
    experiment: Experiment,
    recording: Recording,
    simulation: Mapping[str, Any] | None,
    time_limit_s: float,
    jobs: int | None,
    convergence_s: float | None = None,
) -> list[Result]:
    """Runs all checkers of a run. `simulation` is that section of run.json, or None for real nodes."""
    system = experiment.select_system()
    workloads: list[Workload] = [plugins.load("workload", name) for name in experiment.workload]
    first: list[Checker] = [*system.checkers()]
    common: list[Checker] = [
        UnhandledExceptions(),
        Availability(
            {workload.name: workload.owns for workload in workloads},
            min_share=None if experiment.min_availability is None else experiment.min_availability / 100,
            longest_gap_s=experiment.max_outage,
            max_recovery_s=experiment.max_recovery,
            load_s=experiment.time_limit,
        ),
        *(each for each in plugins.contributed(system, "checker") if each.name not in experiment.checker),
        *own_checkers(experiment),
    ]
    if select(recording.history.operations, is_final):
        first.insert(0, ReplicaAgreement(limit_s=convergence_s or traits(system).convergence_timeout_s))
    if experiment.fault_kinds:
        first.insert(0, FaultCoverage())
    with budgets(time_limit_s, len(recording.history.operations), jobs) as budget:
        results = list(workload_results(workloads, experiment, recording, budget))
        # These get a copy, so that the decoded traces, which they share, are freed when they are done.
        results += runner.run_checkers(first, replace(recording), budget, time.monotonic)
        results += runner.run_checkers(common, recording, budget, time.monotonic)
    return results if simulation is None else [*results, simulation_result(simulation)]


def violation_text(finding: Mapping[str, Any]) -> str:
    """Returns the text that one of the simulator's findings has in the verdict."""
    return f"at {finding['time'] / 1e9:.3f} s: {finding['text']}"


def simulation_result(simulation: Mapping[str, Any]) -> Result:
    """Converts the simulator's invariant violations into a checker result."""
    anomalies = []
    for finding in simulation["findings"]:
        details = {"at_ns": finding["time"], "rule": finding["rule"], **finding["details"]}
        anomalies.append(Anomaly(kind=finding["kind"], text=violation_text(finding), details=details))
    return Result(
        checker="simulation",
        verdict=Verdict.INVALID if anomalies else Verdict.VALID,
        anomalies=anomalies,
        operations=simulation.get("steps", 0),
        details={
            "promise": "Raft's safety properties and supporting invariants hold at every step, and without faults "
            "there is progress.",
            "unit": "simulated step",
        },
        promises=(RAFT_INVARIANTS,),
    )


def workload_results(
    workloads: Sequence[Workload], experiment: Experiment, recording: Recording, budget: Budgets
) -> Iterator[Result]:
    if experiment.guarantee is not None:
        check_isolation_level(experiment.guarantee)
    options = experiment.workload_options(traits(experiment.select_system()))
    for workload in workloads:
        yield from check_workload(workload, options, recording, budget)


def check_workload(workload: Workload, options: WorkloadOptions, recording: Recording, budget: Budgets) -> list[Result]:
    """Runs a workload's checkers on its own operations. Runs and history files both take this path."""
    of_workload = replace(recording, history=filter_history(recording.history, workload.owns))
    results = runner.run_checkers(workload.checkers(options), of_workload, budget, time.monotonic)
    for result in results:
        result.checker, result.promises = f"{workload.name}: {result.checker}", (own_promise(workload.name),)
    return results


def unused_level_remark(guarantee: str | None, results: Sequence[Result]) -> str | None:
    """Returns a note if an isolation level is expected, but no checker has used it."""
    # A checker that uses the level records it as "promised". One with an unknown verdict may not have got that far.
    if guarantee is None or any(
        "promised" in result.details or result.verdict is Verdict.UNKNOWN for result in results
    ):
        return None
    return f"The isolation level {guarantee} did not apply: no workload of this history is checked against a level."


def filter_history(history: History, is_selected: Callable[[Operation], bool]) -> History:
    """Returns the history restricted to the selected operations and the nemesis's events.

    Event indexes do not change."""
    return history.restricted(is_selected)


def own_checkers(experiment: Experiment) -> list[Checker]:
    """Loads the `--checker` plug-ins, which see the operations of all workloads. Raises BadInput."""
    return [plugins.load("checker", name) for name in experiment.checker]


def with_checkers(experiment: Experiment, names: Sequence[str]) -> Experiment:
    """Returns a copy of the experiment with these checkers added."""
    return msgspec.structs.replace(experiment, checker=tuple(dict.fromkeys([*experiment.checker, *names])))
