"""Loads a run directory for the report.

A run can be killed at any moment, so any file may be absent or truncated. The report shows what exists, and `missing`
describes the rest.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.silences import NO_RECOVERY, STUCK_NODE
from raftstorm.checkers.formatting.operation_text import with_sorted_set
from raftstorm.checkers.history import History, HistoryError, decode
from raftstorm.results.model.logs.files import log_files
from raftstorm.results.model.run_model import RunModel
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.failing_steps import FailingStep, read_failing_steps
from raftstorm.results.storage.failure_curve import Curve, read_curve
from raftstorm.results.storage.replay_command import command_for, replay_command
from raftstorm.results.storage.run_info import NodeMetadata, RunInfo
from raftstorm.results.storage.store import DATA, STACKS, RunFolder
from raftstorm.results.storage.stored_verdict import StoredVerdict, decode_verdict
from raftstorm.results.storage.untrusted_values import mapping, plain, whole

TRUNCATED: Final = "The last line of history.jsonl is incomplete because the run was killed. It was ignored."
T = TypeVar("T")


@dataclass(frozen=True)
class Log:
    """A log file, which is read only if it is needed."""

    name: str
    node: str | None
    """The node or service that wrote it, or None for the harness."""
    path: Path
    file: str
    """The path within the run directory."""
    size: int


@dataclass(frozen=True)
class RunData:
    """The data from which a report is rendered."""

    name: str
    model: RunModel
    verdict: StoredVerdict | None
    logs: Sequence[Log]
    missing: Sequence[str] = field(default_factory=list)
    messages: Path | None = None
    """The path of messages.jsonl, if it exists."""
    failing_steps: Sequence[FailingStep] = ()
    curve: Curve | None = None
    """The failure probability over time, if `raftstorm pinpoint` has measured it."""
    replay_command: str | None = None
    bug_report: str = ""
    stacks: Sequence[str] = ()
    """The nodes whose stacks were taken."""
    kept_data: Mapping[str, Any] = field(default_factory=dict)
    """The `data` of run.json, with only the files that this copy of the run has."""
    is_running: bool = False
    standalone: bool = False
    """True for a history file that does not belong to a run."""
    timed: bool = True
    """Whether the times were recorded (History.timed)."""
    line_of: Callable[[int], int] = lambda index: index + 1
    """Maps an event index to its line in the file."""

    @property
    def result(self) -> StoredVerdict:
        """The verdict, which is empty if the run was not checked."""
        return self.verdict or StoredVerdict()

    @cached_property
    def nodes(self) -> list[NodeMetadata]:
        """Each node's addresses and its entry in the topology.

        The nodes of a role are adjacent, and the roles that serve clients come first."""
        topology = {node.name: node for node in self.model.info.topology}
        by_role: dict[str, list[NodeMetadata]] = {}
        for node in self.model.info.nodes:
            entry = topology.get(node.name, node)
            role = plain(entry.role or "server", 40)
            by_role.setdefault(role, []).append(msgspec.structs.replace(node, role=role, clients=entry.clients))
        ordered = sorted(by_role.values(), key=lambda nodes: not any(node.clients for node in nodes))
        return [node for nodes in ordered for node in nodes]

    @cached_property
    def node_names(self) -> list[str]:
        """The names of `nodes`, followed by those that only the polls or traces mention."""
        names = [node.name for node in self.nodes] + sorted({*self.model.node_timelines, *self.model.traces})
        return [*dict.fromkeys(plain(name, 40) for name in names if name)]


def load_run(path: Path, recording: Recording | None = None, *, is_running: bool = False) -> RunData:
    """A caller that has already read the run's `recording` passes it, so that it is not in memory twice."""
    folder = RunFolder(path)
    missing: list[str] = []
    history = _history(folder, missing, recording)
    run = _or_note(folder.info, RunInfo(), missing)
    verdict = _or_note(folder.verdict, None, missing)
    traces: Mapping[str, Iterable[Mapping[str, Any]]]
    statuses: Sequence[Mapping[str, Any]]
    if recording is None:
        traces = _or_note(folder.trace_streams, {}, missing)
        statuses = _or_note(folder.statuses, [], missing)
    else:
        traces, statuses = recording.traces, recording.statuses
    data = RunData(
        name=folder.name,
        model=_with_sorted_sets(RunModel.of(history, traces, run, statuses)),
        verdict=None if verdict is None else decode_verdict(verdict),
        logs=_or_note(partial(_logs, folder), [], missing),
        missing=missing,
        replay_command=plain(replay_command(path), 4000) if (path / "run.json").is_file() else None,
        bug_report=folder.public_bug_report(),
        stacks=sorted(file.parent.name for file in path.glob(f"nodes/*/{STACKS}")),
        kept_data=_kept_data(folder, run, str(mapping(mapping(verdict).get("cause")).get("text"))),
        failing_steps=_or_note(partial(read_failing_steps, path), [], missing),
        messages=folder.messages_path if folder.messages_path.is_file() else None,
        curve=_or_note(partial(read_curve, path), None, missing),
    )
    if verdict is None and is_running:
        return replace(data, is_running=True, missing=["The nodes' logs are collected when the run ends."])
    _note_absent(data, path, missing)
    return data


def _kept_data(folder: RunFolder, run: RunInfo, cause: str) -> dict[str, Any]:
    """The files that the cause names come first."""
    present = {directory.parent.name for directory in folder.path.glob(f"nodes/*/{DATA}")}
    kept = {}
    for node, record in run.data.items():
        sizes = mapping(mapping(record).get("files")) if node in present else {}
        files = sorted((name, whole(size) or 0) for name, size in sizes.items() if ".." not in name.split("/"))
        files.sort(key=lambda file: f"/{Path(file[0]).name}" not in cause)
        if (omitted := mapping(mapping(record).get("omitted"))) or files:
            kept[node] = {"files": files, "omitted": [*omitted.items()]}
    return kept


def from_history(verdict: Mapping[str, Any], history: History) -> RunData:
    missing = [TRUNCATED] if history.cut else []
    if not history.timed:
        missing.append("The file has no timestamps, so its events are drawn one millisecond apart.")
    return RunData(
        name=plain(verdict.get("source") or "a history", 200),
        model=_with_sorted_sets(RunModel.of(history)),
        verdict=decode_verdict(verdict),
        logs=[],
        missing=missing,
        standalone=True,
        timed=history.timed,
        line_of=history.line_of,
    )


def _with_sorted_sets(model: RunModel) -> RunModel:
    if not model.set_keys:
        return model
    return replace(
        model, operations=[with_sorted_set(op) if op.key in model.set_keys else op for op in model.operations]
    )


def _or_note(load: Callable[[], T], default: T, missing: list[str]) -> T:
    """Returns what `load` reads. If that fails, appends the reason to `missing` and returns the default."""
    try:
        return load()
    except StoreError as error:
        missing.append(str(error))
    except OSError as error:
        missing.append(f"{error.filename} cannot be read: {error.strerror}.")
    return default


def _note_absent(data: RunData, path: Path, missing: list[str]) -> None:
    """Adds notes to `missing` about an error that ended the run, and about absent files.

    Traces and logs are optional, so their absence is noted only if the run did not finish.
    """
    run = data.model.info
    if run.start_failure:  # which explains everything else that is missing
        missing[:] = [f"The system did not start. {plain(run.trouble, 1200)}"]
        return
    if (error := plain(run.trouble or "", 600)) and not run.violated:
        unrecovered = data.verdict is not None and any(
            each.kind in (NO_RECOVERY, STUCK_NODE) for each in data.verdict.anomalies
        )
        missing.append(error if unrecovered or run.crash_loop else f"Harness error: {error}")
    if not data.model.statuses:
        missing.append("There is no status.jsonl, so the monitor's polls of the nodes are missing.")
    if data.verdict is not None:
        return
    if not any("verdict.json" in note for note in missing):
        missing.append(
            "There is no verdict.json: the run ended before its history was checked. "
            f"`{plain(command_for('check', path), 4000)}` checks what was recorded."
        )
    if not any(log.node is not None for log in data.logs):
        missing.append("There are no logs or traces from the nodes: they are collected only when a run finishes.")


def _history(folder: RunFolder, missing: list[str], known: Recording | None) -> History:
    """Returns as much of the history as is readable, and appends to `missing` why the rest is not."""
    try:
        history = known.history if known and known.history.events else folder.history()
    except StoreError as error:
        missing.append(f"There is no history to show: {error}")
        return History([])
    except HistoryError as error:
        missing.append(f"history.jsonl is shown up to its first malformed line: {error}.")
        history = _first_lines(folder, error.line - 1)
    if history.cut:
        missing.append(TRUNCATED)
    return _paired(history, missing)


def _first_lines(folder: RunFolder, count: int) -> History:
    lines = folder.history_path.read_bytes().split(b"\n")[:count]
    return decode(b"".join(line + b"\n" for line in lines))


def _paired(history: History, missing: list[str]) -> History:
    try:
        _ = history.operations  # pairs the events, and raises if one has no partner
    except HistoryError as error:
        missing.append(f"history.jsonl is shown up to an event that matches no operation: {error}.")
        return History(history.events[: error.line - 1])
    return history


def _logs(folder: RunFolder) -> Sequence[Log]:
    logs = [
        Log(name, file.parent.name, file, f"nodes/{file.parent.name}/{file.name}", file.stat().st_size)
        for name, file in log_files(folder.path).items()
    ]
    harness_logs = (file for file in (folder.log_path, folder.path / "client.log") if file.is_file())
    return [*logs, *(Log(file.stem, None, file, file.name, file.stat().st_size) for file in harness_logs)]
