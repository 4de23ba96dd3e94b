"""Detects missing or truncated files in a run directory. A run with missing evidence cannot be valid.

When a run ends, `evidence` in run.json records the size of each file that checkers read, or null if it could not be
collected. A file that is later missing or shorter makes the verdict unknown. A run without these sizes, such as one
that was killed, is checked against its node list and end time.

This module also defines `RunMetadata`, the strictly parsed run.json that checking reads.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

import msgspec

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.replica_values import ReplicaReads
from raftstorm.checkers.cluster.silences import RecoveryTerms
from raftstorm.checkers.cold_data import ColdData
from raftstorm.checkers.coverage.form_coverage import FormCoverage
from raftstorm.checkers.coverage.run_outline import PlannedStep, RunOutline
from raftstorm.checkers.limits import SettingsReading
from raftstorm.checkers.overload import SchedulingDelay
from raftstorm.checkers.scenario_log import ScenarioLog
from raftstorm.checkers.servers.server_exits import ServerExit
from raftstorm.checkers.units import NS
from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.system import ReplicaSummary
from raftstorm.harness.run.checking.accident import Accident
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.driver.final_restart import READS_PHASE
from raftstorm.harness.run.driver.main_phase import Interrupted
from raftstorm.harness.run.driver.recovery_wait import FINAL_CALL_TIMEOUT_S
from raftstorm.results.storage.recorded_cluster import RecordedBackend
from raftstorm.results.storage.run_info import RunInfo, decode_run
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.untrusted_values import listing

HISTORY: Final = "history.jsonl"
TRACE: Final = "trace.jsonl"
LOG: Final = "node.log"
MAX_TRACE_LAG_S: Final = 5.0
"""A running node writes to its trace every quarter of a second, so all traces end within this time of each other, when
they are collected."""

_STRICT: Final = (
    "phases", "nodes", "topology", "connections", "operations_in_turn", "run_seconds", "simulation", "trouble"
)  # fmt: skip
"""The members of `RunInfo` on which a verdict depends. `parse_options` validates the options."""

NEWLINE: Final = 1
"""A file may be this many bytes short, because an editor may have removed its last newline."""


class RunMetadata(RunInfo):
    """Adds the members of run.json that only checking needs."""

    steps: list[PlannedStep] = msgspec.field(default_factory=list)
    scheduling_delay: SchedulingDelay | None = None
    recovery: RecoveryTerms | None = None
    accident: Accident | None = None
    interrupted: Interrupted | None = None
    evidence: dict[str, int | None] | None = None
    states: dict[str, dict[str, ReplicaSummary] | None] | None = None
    """Each node's final state, if the system reports it."""
    replica_reads: ReplicaReads | None = None
    cold_data: ColdData | None = None
    scenarios: ScenarioLog | None = None
    forms: FormCoverage | None = None
    exits: list[ServerExit] | None = None
    """The exits of the servers, on backends where the run watched for them."""
    omitted_faults: dict[str, list[str]] = msgspec.field(default_factory=dict)
    clients_moved_from: list[str] = msgspec.field(default_factory=list)
    """The nodes that were guessed to serve clients, but did not."""
    left_out: dict[str, str] = msgspec.field(default_factory=dict)
    """The services that no fault could hit, each with the reason."""
    settings_readings: list[SettingsReading] = msgspec.field(default_factory=list)
    manual_faults: dict[str, dict[str, Any] | None] = msgspec.field(default_factory=dict)
    """The details of faults that a user injected into real nodes, by id. None if the user named a variant."""

    def outline(self, experiment: Experiment) -> RunOutline | None:
        """Returns what the checks of coverage and recovery need to know, or None if the main phase did not end."""
        main, reads = self.phase("main"), self.phase(READS_PHASE) or self.phase("final reads")
        if main is None or main.end is None:
            return None
        requested = listing(self.simulation and self.simulation.asked.get("workload"))
        called = {role for _, role in self.connections}.union(*(node.calls for node in self.topology))
        called.update(node.role for node in self.topology if node.clients)
        return RunOutline(
            main=(main.begin, main.end),
            final_reads_ns=None if reads is None else reads.begin,
            client_nodes=[node.name for node in self.topology if node.clients],
            simulated=self.simulation is not None,
            scenarios_end_ns=self.scenarios.end if self.scenarios else 0,
            chosen_faults=experiment.schedule is not None or bool(self.manual_faults or experiment.scenario),
            omitted_workloads=[str(name) for name in requested if name not in experiment.workload],
            omitted_faults=self.omitted_faults,
            delay=self.scheduling_delay,
            steps=self._steps(),
            recovery=self.recovery,
            roles={node.name: node.role for node in self.topology},
            proxies=[node.name for node in self.topology if node.proxy],
            unused_proxies=[node.name for node in self.topology if node.proxy and node.role not in called],
            owners={name: plugins.load("workload", name).owns for name in experiment.workload},
            has_short_timeout=experiment.call_timeout < FINAL_CALL_TIMEOUT_S,
        )

    def _steps(self) -> list[PlannedStep]:
        """Returns the run's planned steps, such as the final restart.

        If an error or a violation ended the run early, that decides the verdict, so the missed steps are harmless."""
        ended_early = self.trouble is not None or bool(self.simulation and self.simulation.findings)
        return [
            PlannedStep(step.name, skipped="the run ended early", harmless=True)
            if ended_early and not (step.done or step.skipped)
            else step
            for step in self.steps
        ]


def parse_metadata(run: Mapping[str, Any]) -> RunMetadata:
    """Parses the content of run.json. Raises BadInput if it is malformed."""
    lenient = {name: value for name, value in msgspec.structs.asdict(decode_run(run)).items() if name not in _STRICT}
    try:
        return msgspec.convert({**run, **lenient}, RunMetadata)
    except msgspec.ValidationError as error:
        raise BadInput(f"run.json is corrupt: {error}.") from error


def file_sizes(folder: RunFolder, files: Iterable[str]) -> dict[str, int | None]:
    """Returns the size of each of these files in the run directory, or None for a missing one."""
    paths = {file: folder.path / file for file in files}
    return {file: path.stat().st_size if path.is_file() else None for file, path in paths.items()}


def check_completeness(
    folder: RunFolder, metadata: RunMetadata, backend: RecordedBackend, recording: Recording, damage: str | None = None
) -> Result | None:
    """Returns an unknown result that lists the missing evidence, or None if the run is complete.

    `damage` is the reason why the history could not be parsed, if any.
    """
    gaps = [*_gaps(folder, metadata, backend, recording, damage)]
    if not gaps:
        return None
    return Result(
        checker="evidence",
        promises=(),
        verdict=Verdict.UNKNOWN,
        reason="; ".join(gaps),
        details={"missing": gaps},
    )


def _gaps(
    folder: RunFolder, metadata: RunMetadata, backend: RecordedBackend, recording: Recording, damage: str | None
) -> Iterator[str]:
    if damage is not None:
        yield damage
    if metadata.run_seconds is None:
        yield "the run did not finish"
    if "options" not in metadata.content:
        yield "run.json does not contain the options"
    if backend.simulated and metadata.simulation is None:
        yield "run.json does not contain the simulator's results"
    if recording.history.cut:
        yield f"the last line of {HISTORY} is cut off"
    if not folder.history_path.is_file():
        yield f"{HISTORY} is missing"
    if metadata.evidence is not None:
        yield from _truncated_files(folder, metadata.evidence)
        return
    if folder.history_path.is_file() and damage is None and metadata.trouble is None:
        yield from _truncated_history(metadata, recording)
    yield from _missing_node_files(metadata, recording)
    if backend.shares_clock:
        yield from _truncated_traces(recording)


def _truncated_files(folder: RunFolder, recorded_sizes: Mapping[str, int | None]) -> Iterator[str]:
    for file, size in file_sizes(folder, recorded_sizes).items():
        expected = recorded_sizes[file]
        if size is None and file != HISTORY:  # the caller reports a missing history
            yield f"{file} is missing" if expected is not None else f"{file} could not be collected"
        elif size is not None and expected is not None and size < expected - NEWLINE:
            yield f"{file} holds {size:,} of {expected:,} bytes"


def _truncated_history(metadata: RunMetadata, recording: Recording) -> Iterator[str]:
    """Detects a truncated history: a complete one includes the healing event and completes every operation."""
    history, healing = recording.history, metadata.phase("healing")
    if healing is None:
        return
    if not any(event.time >= healing.begin for event in history.nemesis):
        last_s = history.events[-1].time / NS if history.events else 0.0
        yield f"{HISTORY} ends at {last_s:.3f} s of {metadata.run_seconds or 0.0:.3f} s"
    elif any(operation.completion is None for operation in history.operations):
        yield f"{HISTORY} ends before the last operations completed"


def _missing_node_files(metadata: RunMetadata, recording: Recording) -> Iterator[str]:
    """Reports files that only some nodes have. The system's own checkers notice a file that all nodes lack."""
    for node in [node.name for node in metadata.nodes]:
        if any(recording.traces.values()) and not recording.traces.get(node):
            yield f"nodes/{node}/{TRACE} is missing"
        if recording.logs and node not in recording.logs:
            yield f"nodes/{node}/{LOG} is missing"


def _truncated_traces(recording: Recording) -> Iterator[str]:
    last_times = {node: trace[-1].get("mono") for node, trace in recording.traces.items() if trace}
    ends = {node: end for node, end in last_times.items() if isinstance(end, int)}
    latest = max(ends.values(), default=0)
    for node, end in ends.items():
        if latest - end > MAX_TRACE_LAG_S * NS:
            yield f"nodes/{node}/{TRACE} ends {(latest - end) / NS:.3f} s before the others"
