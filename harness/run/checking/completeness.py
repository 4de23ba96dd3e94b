"""Compares what a run left behind with what it should have left: a run with missing evidence cannot be valid.

When a run ends, run.json notes the length of each file that judging reads (`evidence`: a path in the run folder ->
bytes, null for what could not be collected). If a file is missing or shorter when the run is judged, the run is
unknown, and the reason names the file. Runs without these notes are checked against the rest of run.json: the nodes,
and when the run ended.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

import msgspec

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness.errors import BadInput
from raftstorm.harness.generator.base import NS
from raftstorm.harness.run.driver.coordinator import Interrupted
from raftstorm.harness.system import Held
from raftstorm.results.store import RunFolder

HISTORY: Final = "history.jsonl"
TRACE: Final = "trace.jsonl"
LOG: Final = "node.log"
MAX_TRACE_LAG_S: Final = 5.0
"""A running node writes to its trace every quarter of a second, so all traces end within this time of each other, when
they are collected."""

NEWLINE: Final = 1
"""An editor may have removed the last newline; the line is complete without it."""


class Phase(msgspec.Struct):
    """`end` is missing if the phase is still going on, or if the run was killed during it."""

    name: str
    begin: int
    end: int | None = None


class NodeMetadata(msgspec.Struct):
    name: str


class Finding(msgspec.Struct, frozen=True):
    """Something that the simulator itself saw. `kind`: safety, promise or liveness (docs/internals/simulation.md).
    `rule`: the lasting name of what was broken (version 0.1.0 had none). `details`: the node, and the terms and indexes
    that tell how."""

    kind: str
    text: str
    time: int
    rule: str = ""
    details: dict[str, Any] = {}


class SimulationMetadata(msgspec.Struct):
    """What the simulator saw at the nodes: the part that judging reads."""

    findings: list[Finding]
    steps: int = 0


class RunMetadata(msgspec.Struct):
    """What run.json says about the course of the run."""

    options: Any = None
    phases: list[Phase] = []
    nodes: list[NodeMetadata] = []
    run_seconds: float | None = None
    """None if it was killed, or is still going on."""
    trouble: str | None = None
    interrupted: Interrupted | None = None
    evidence: dict[str, int | None] | None = None
    simulation: SimulationMetadata | None = None
    states: dict[str, dict[str, Held] | None] | None = None
    """What each node held at the end, where the system tells."""

    def phase(self, name: str) -> Phase | None:
        """The last phase of that name, if it has ended."""
        return next((phase for phase in reversed(self.phases) if phase.name == name and phase.end is not None), None)


def parse_metadata(run: Mapping[str, Any]) -> RunMetadata:
    """Raises BadInput."""
    try:
        return msgspec.convert(run, RunMetadata)
    except msgspec.ValidationError as error:
        raise BadInput(f"run.json is not what raftstorm wrote: {error}.") from error


def file_sizes(folder: RunFolder, files: Iterable[str]) -> dict[str, int | None]:
    """For run.json. `files`: paths in the folder."""
    paths = {file: folder.path / file for file in files}
    return {file: path.stat().st_size if path.is_file() else None for file, path in paths.items()}


def check_completeness(
    folder: RunFolder, facts: RunMetadata, cluster: str, recording: Recording, damage: str | None = None
) -> Result | None:
    """Unknown, with the names of everything that is missing; None if nothing is. `cluster`: where the nodes were.
    `damage`: why the history could not be read, and was left out."""
    gaps = [*_gaps(folder, facts, cluster, recording, damage)]
    if not gaps:
        return None
    return Result(
        checker="evidence",
        verdict=Verdict.UNKNOWN,
        reason="; ".join(gaps),
        details={"missing": gaps},
    )


def _gaps(
    folder: RunFolder, facts: RunMetadata, cluster: str, recording: Recording, damage: str | None
) -> Iterator[str]:
    if damage is not None:
        yield damage
    if facts.run_seconds is None:
        yield "the run has not come to its end"
    if facts.options is None:
        yield "run.json does not hold the options"
    if cluster == "sim" and facts.simulation is None:
        yield "run.json does not hold what the simulator saw"
    if recording.history.cut:
        yield f"the last line of {HISTORY} is cut off"
    if not folder.history_path.is_file():
        yield f"{HISTORY} is missing"
    if facts.evidence is not None:
        yield from _shorter(folder, facts.evidence)
        return
    if folder.history_path.is_file() and damage is None and facts.trouble is None:
        yield from _history_ends(facts, recording)
    yield from _nodes(facts, recording)
    if cluster != "ssh":  # each host has a monotonic clock of its own
        yield from _traces_end(recording)


def _shorter(folder: RunFolder, known: Mapping[str, int | None]) -> Iterator[str]:
    for file, now in file_sizes(folder, known).items():
        was = known[file]
        if now is None and file != HISTORY:
            yield f"{file} is missing" if was is not None else f"{file} could not be collected"
        elif now is not None and was is not None and now < was - NEWLINE:
            yield f"{file} holds {now:,} of {was:,} bytes"


def _history_ends(facts: RunMetadata, recording: Recording) -> Iterator[str]:
    """Healing is an event of its own, and everything that began was completed."""
    history, healing = recording.history, facts.phase("healing")
    if healing is None:
        return
    if not any(event.time >= healing.begin for event in history.nemesis):
        last_s = history.events[-1].time / NS if history.events else 0.0
        yield f"{HISTORY} ends at {last_s:.3f} s of {facts.run_seconds or 0.0:.3f} s"
    elif any(operation.completion is None for operation in history.operations):
        yield f"{HISTORY} ends before the last operations were answered"


def _nodes(facts: RunMetadata, recording: Recording) -> Iterator[str]:
    """If some nodes left a file, all must have. If none did although there should be one, the system's own checkers
    notice."""
    for node in [node.name for node in facts.nodes]:
        if any(recording.traces.values()) and not recording.traces.get(node):
            yield f"nodes/{node}/{TRACE} is missing"
        if recording.logs and node not in recording.logs:
            yield f"nodes/{node}/{LOG} is missing"


def _traces_end(recording: Recording) -> Iterator[str]:
    ends = {node: trace[-1].get("mono") for node, trace in recording.traces.items() if trace}
    known = {node: end for node, end in ends.items() if isinstance(end, int)}
    latest = max(known.values(), default=0)
    for node, end in known.items():
        if latest - end > MAX_TRACE_LAG_S * NS:
            yield f"nodes/{node}/{TRACE} ends {(latest - end) / NS:.3f} s before the others"
