"""Appends the events of clients and nemesis to history.jsonl, in one total order.

Each event gets an index and a time, and is written to the kernel before `record` returns, or with `defer` at the next
`flush`. The file is thus always a prefix of the history. If the harness is killed, the last line may be incomplete,
which readers detect. The file is not synced, so it does not survive a crash of the machine.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import msgspec

from raftstorm.checkers.events import Event, EventType, EventWithRequests
from raftstorm.checkers.history import encode
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.forms import Call
from raftstorm.results.storage.masking import mask

Observer = Callable[[Event], None]


class Recorder:
    """Appends history events to a new file at `path`.

    `now` returns nanoseconds since the run began. Raises CannotRun if the file exists or cannot be created."""

    def __init__(self, path: Path, now: Callable[[], int]) -> None:
        self._path = path
        self._write_error = ""
        """The write error that closed the recorder. Later attempts to record raise it again."""
        self._begin(now)
        try:
            self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND | os.O_CLOEXEC, 0o644)
        except OSError as error:
            raise CannotRun(f"The history {path} cannot be created: {error.strerror}.") from error

    def _begin(self, now: Callable[[], int]) -> None:
        self._now = now
        self._index = 0
        self._time = 0
        self._observers: list[Observer] = []
        self._unwritten: list[bytes] = []

    def subscribe(self, observer: Observer) -> None:
        """Calls `observer` with every event, before `record` returns."""
        self._observers.append(observer)

    def record(
        self,
        *,
        process: int | str,
        type: EventType,
        f: str,
        value: Any = None,
        key: str | None = None,
        actual: Any = msgspec.UNSET,
        node: str | None = None,
        error: str | None = None,
        log_index: int | None = None,
        min_index: int | None = None,
        session: str | None = None,
        read: str | None = None,
        fault: str | None = None,
        evidence: Any = None,
        effects: list[str] | None = None,
        served_by: str | None = None,
        final: bool = False,
        refused: bool = False,
        probe: bool = False,
        call: Call | None = None,
        defer: bool = False,
    ) -> Event:
        """Appends one event, and returns it with its index and time. Raises CannotRun if it cannot be written. The
        recorder is then closed, since the next line would follow a broken one."""
        self._time = max(self._time, self._now())
        event = Event(
            index=self._index,
            time=self._time,
            process=process,
            type=type,
            f=f,
            key=key,
            value=value,
            actual=actual,
            node=node,
            error=error and mask(error, foreign=True),
            log_index=log_index,
            min_index=min_index,
            session=session,
            read=read,
            fault=fault,
            evidence=evidence,
            effects=effects,
            served_by=served_by,
            final=final,
            refused=refused,
            probe=probe,
        )
        stored = event
        if call is not None and (call.forms or call.requests):
            fields = msgspec.structs.asdict(event)
            stored = EventWithRequests(**fields, forms=tuple(call.forms), requests=tuple(call.requests))
        self._unwritten.append(encode(stored))
        self._index += 1
        if not defer:
            self.flush()
        for observe in self._observers:
            observe(event)
        return event

    def flush(self) -> None:
        """Writes the deferred events with one system call. Raises like `record`."""
        if self._unwritten:
            lines, self._unwritten = self._unwritten, []
            self._append(lines)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Closes the file. Safe to call twice."""
        if self._file >= 0:
            os.close(self._file)
            self._file = -1

    def _append(self, lines: list[bytes]) -> None:
        if self._file < 0:
            raise CannotRun(self._write_error or f"The history {self._path} is closed.")
        data = mask(b"".join(lines))
        try:
            written = os.write(self._file, data)
            while written < len(data):
                written += os.write(self._file, data[written:])
        except OSError as error:
            self.close()
            self._write_error = f"The history {self._path} cannot be written: {error.strerror}."
            raise CannotRun(self._write_error) from error


class MemoryRecorder(Recorder):
    """A recorder that keeps the history in memory, for runs that do not need to survive a crash."""

    def __init__(self, now: Callable[[], int]) -> None:
        self._begin(now)
        self.lines = self._unwritten

    def flush(self) -> None:
        """Does nothing: every event is in `lines` at once."""

    def close(self) -> None:
        """Does nothing: the lines remain available."""
