"""Loads a run directory for the report.

A run can be killed at any moment, so any file may be absent or truncated. The report shows what exists, and `missing`
describes the rest.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeVar

from raftstorm.checkers.events import Event
from raftstorm.checkers.history import History, HistoryError, Operation, decode
from raftstorm.results.model.logs.files import log_files
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.failure_curve import Curve, read_curve
from raftstorm.results.storage.replay_command import command_for, replay_command
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import (
    StoredVerdict,
    decode_verdict,
)
from raftstorm.results.storage.untrusted_values import plain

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
    run: Mapping[str, Any]
    verdict: StoredVerdict | None
    events: Sequence[Event]
    operations: Sequence[Operation]
    statuses: Sequence[Mapping[str, Any]]
    traces: Mapping[str, Sequence[Mapping[str, Any]]]
    logs: Sequence[Log]
    missing: Sequence[str] = field(default_factory=list)
    messages: Path | None = None
    """The path of messages.jsonl, if it exists."""
    curve: Curve | None = None
    """The failure probability over time, if `raftstorm pinpoint` has measured it."""
    replay_command: str | None = None
    standalone: bool = False
    """True for a history file that does not belong to a run."""
    timed: bool = True
    """Whether the times were recorded (History.timed)."""
    line_of: Callable[[int], int] = lambda index: index + 1
    """Maps an event index to its line in the file."""

    @property
    def end_ns(self) -> int:
        """The time of the last event, in nanoseconds since the start of the run, or 0 for an empty history."""
        return self.events[-1].time if self.events else 0


def load_run(path: Path) -> RunData:
    folder = RunFolder(path)
    missing: list[str] = []
    events, operations = _history(folder, missing)
    run: Mapping[str, Any] = _or_note(folder.run, {}, missing)
    verdict = _or_note(folder.verdict, None, missing)
    data = RunData(
        name=folder.name,
        run=run,
        verdict=None if verdict is None else decode_verdict(verdict),
        events=events,
        operations=operations,
        statuses=_or_note(folder.statuses, [], missing),
        traces=_or_note(folder.traces, {}, missing),
        logs=_or_note(partial(_logs, folder), [], missing),
        missing=missing,
        replay_command=plain(replay_command(path), 4000) if (path / "run.json").is_file() else None,
        messages=folder.messages_path if folder.messages_path.is_file() else None,
        curve=_or_note(partial(read_curve, path), None, missing),
    )
    _note_absent(data, path, missing)
    return data


def from_history(verdict: Mapping[str, Any], history: History) -> RunData:
    missing = [TRUNCATED] if history.cut else []
    if not history.timed:
        missing.append("The file has no timestamps, so its events are drawn one millisecond apart.")
    return RunData(
        name=plain(verdict.get("source") or "a history", 200),
        run={},
        verdict=decode_verdict(verdict),
        events=history.events,
        operations=history.operations,
        statuses=[],
        traces={},
        logs=[],
        missing=missing,
        standalone=True,
        timed=history.timed,
        line_of=history.line_of,
    )


def _or_note(load: Callable[[], T], default: T, missing: list[str]) -> T:
    try:
        return load()
    except StoreError as error:
        missing.append(str(error))
    except OSError as error:
        missing.append(f"{error.filename} cannot be read: {error.strerror}.")
    return default


def _note_absent(data: RunData, path: Path, missing: list[str]) -> None:
    """Adds a note about missing traces or logs.

    Both are optional, so the note appears only if the run did not finish.
    """
    if data.run.get("trouble"):
        missing.append(f"Harness error: {plain(data.run['trouble'], 600)}")
    if not data.statuses:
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


def _history(folder: RunFolder, missing: list[str]) -> tuple[Sequence[Event], Sequence[Operation]]:
    try:
        history = folder.history()
    except StoreError as error:
        missing.append(f"There is no history to show: {error}")
        return [], []
    except HistoryError as error:
        missing.append(f"history.jsonl is shown up to its first malformed line: {error}.")
        history = _first_lines(folder, error.line - 1)
    if history.cut:
        missing.append(TRUNCATED)
    return _paired(history, missing)


def _first_lines(folder: RunFolder, count: int) -> History:
    lines = folder.history_path.read_bytes().split(b"\n")[:count]
    return decode(b"".join(line + b"\n" for line in lines))


def _paired(history: History, missing: list[str]) -> tuple[Sequence[Event], Sequence[Operation]]:
    try:
        return history.events, history.operations
    except HistoryError as error:
        missing.append(f"history.jsonl is shown up to an event that matches no operation: {error}.")
        before = History(history.events[: error.line - 1])
        return before.events, before.operations


def _logs(folder: RunFolder) -> Sequence[Log]:
    logs = [
        Log(name, file.parent.name, file, f"nodes/{file.parent.name}/{file.name}", file.stat().st_size)
        for name, file in log_files(folder.path).items()
    ]
    own = (file for file in (folder.log_path, folder.path / "client.log") if file.is_file())
    return [*logs, *(Log(file.stem, None, file, file.name, file.stat().st_size) for file in own)]
