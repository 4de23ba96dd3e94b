"""Detects missing or truncated files in a run directory. A run with missing evidence cannot be valid.

When a run ends, `evidence` in run.json records the size of each file that checkers read, or null if it could not be
collected. A file that is later missing or shorter makes the verdict unknown. A run without these sizes, such as one
that was killed, is checked against its node list and end time.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.operations.selection import select
from raftstorm.checkers.units import NS
from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness.errors import BadInput
from raftstorm.results.storage.recorded_cluster import RecordedBackend
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder

HISTORY: Final = "history.jsonl"
TRACE: Final = "trace.jsonl"
LOG: Final = "node.log"
MAX_TRACE_LAG_S: Final = 5.0
"""A running node writes to its trace every quarter of a second, so all traces end within this time of each other, when
they are collected."""

NEWLINE: Final = 1
"""A file may be this many bytes short, because an editor may have removed its last newline."""


def require_intact(run: RunInfo) -> RunInfo:
    """Returns the run, or raises BadInput if a verdict or a replay may depend on a malformed member."""
    if run.damage is not None:
        raise BadInput(f"run.json is corrupt: {run.damage}.")
    return run


def file_sizes(folder: RunFolder, files: Iterable[str]) -> dict[str, int | None]:
    """Returns the size of each of these files in the run directory, or None for a missing one."""
    paths = {file: folder.path / file for file in files}
    return {file: path.stat().st_size if path.is_file() else None for file, path in paths.items()}


def check_completeness(
    folder: RunFolder, metadata: RunInfo, backend: RecordedBackend, recording: Recording, damage: str | None = None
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
    folder: RunFolder, metadata: RunInfo, backend: RecordedBackend, recording: Recording, damage: str | None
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


def _truncated_history(metadata: RunInfo, recording: Recording) -> Iterator[str]:
    """Detects a truncated history: a complete one includes the healing event and completes every operation."""
    history, healing = recording.history, metadata.phase("healing")
    if healing is None:
        return
    if not any(event.time >= healing.begin for event in history.nemesis):
        last_s = history.events[-1].time / NS if history.events else 0.0
        yield f"{HISTORY} ends at {last_s:.3f} s of {metadata.run_seconds or 0.0:.3f} s"
    elif select(history.operations, lambda op: op.completion is None):
        yield f"{HISTORY} ends before the last operations completed"


def _missing_node_files(metadata: RunInfo, recording: Recording) -> Iterator[str]:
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
