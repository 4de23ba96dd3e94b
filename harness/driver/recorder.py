"""Appends the events of clients and nemesis to history.jsonl, in one total order.

Each event gets an index and a time, and is written to the kernel at once, or with `defer` at the next
`flush`. The file is thus always a prefix of the history. If the harness is killed, the last line may be incomplete,
which readers detect. The file is not synced, so it does not survive a crash of the machine.

Observers get the events in order. Nearly all events are *routine*: the load's invocations and successes. An observer
that only gathers facts for later may get those in batches, which keeps it out of the way of the load. Any other event
is delivered at once, after the batch that precedes it.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Self

import msgspec

from raftstorm.checkers.events import NEMESIS, Event, EventType, Request
from raftstorm.checkers.history import encode
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.forms import Call
from raftstorm.results.storage.masking import mask

Observer = Callable[[Event], None]
_ROUTINE_TYPES: Final = frozenset({EventType.INVOKE, EventType.OK})


class _Requests(msgspec.Struct, omit_defaults=True, gc=False):
    """The fields that an `EventWithRequests` adds."""

    forms: tuple[str, ...] = ()
    requests: tuple[Request, ...] = ()


def _with_requests(line: bytes, forms: Collection[str], requests: Sequence[Request]) -> bytes:
    """Adds fields to an encoded event. Copying the event into an `EventWithRequests` takes several times as long."""
    added = msgspec.json.encode(_Requests(tuple(forms), tuple(requests)))
    return b"%b,%b\n" % (line.removesuffix(b"}\n"), added.removeprefix(b"{"))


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
        self._nemesis_observers: list[Observer] = []
        self._client_observers: list[Observer] = []
        """These two have all observers of such events, in the order of their subscription."""
        self._prompt_observers: list[Observer] = []
        self._batch_observers: list[Observer] = []
        """These two divide the observers of clients between them."""
        self._batch: list[Event] | None = None
        """The routine events that wait for delivery. It is None while all are delivered at once."""
        self._unwritten: list[bytes] = []

    def subscribe(self, observer: Observer, *, in_batches: bool = False) -> None:
        """Calls `observer` with every event before `record` returns, unless it accepts routine events `in_batches`."""
        self.catch_up()
        self._nemesis_observers.append(observer)
        self._client_observers.append(observer)
        (self._batch_observers if in_batches else self._prompt_observers).append(observer)

    def subscribe_to_nemesis(self, observer: Observer) -> None:
        self._nemesis_observers.append(observer)

    @contextmanager
    def batches(self) -> Iterator[None]:
        """Meanwhile, the caller must `catch_up` regularly, and before it relies on what those observers know."""
        self._batch = []
        try:
            yield
        finally:
            self.catch_up()
            self._batch = None

    def catch_up(self) -> None:
        if batch := self._batch:
            self._batch = []
            for observe in self._batch_observers:
                for event in batch:
                    observe(event)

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
    ) -> Event:
        """Appends one event, and returns it with its index and time. Raises CannotRun if it cannot be written. The
        recorder is then closed, since the next line would follow a broken one."""
        index, time = self.stamp()
        event = Event(
            index=index,
            time=time,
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
        self.append(event)
        return event

    def stamp(self) -> tuple[int, int]:
        """Returns the index and the time of the next event."""
        self._time = max(self._time, self._now())
        return self._index, self._time

    def append(self, event: Event, call: Call | None = None, *, defer: bool = False) -> None:
        """Like `record`, for an event that has just got its `stamp`, and whose error is masked."""
        line = encode(event)
        if call is not None and (call.forms or call.requests):
            line = _with_requests(line, call.forms, call.requests)
        self._unwritten.append(line)
        self._index += 1
        if not defer:
            self.flush()

        if event.process == NEMESIS:
            self.catch_up()
            observers = self._nemesis_observers
        elif self._batch is not None and event.type in _ROUTINE_TYPES and not event.probe:
            self._batch.append(event)
            observers = self._prompt_observers
        else:
            self.catch_up()
            observers = self._client_observers
        for observe in observers:
            observe(event)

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
