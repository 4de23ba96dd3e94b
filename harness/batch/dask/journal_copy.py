"""Copies a task's journal from its worker as it grows, so that it survives the loss of that worker.

Dask starts a lost task again, and each start has a journal of its own. The longest one is kept.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from secrets import token_hex
from typing import Any


class JournalSender:
    """Publishes what has been appended to a journal as events of a `topic`."""

    def __init__(self, worker: Any, topic: str, journal: Path | None) -> None:
        self._worker = worker
        self._topic = topic
        self._journal = journal
        self._start = token_hex(4)
        self._sent_bytes = 0

    def send(self) -> None:
        if self._journal is None:
            return
        with suppress(FileNotFoundError), self._journal.open("rb") as file:
            file.seek(self._sent_bytes)
            if appended := file.read():
                self._worker.log_event(self._topic, [self._start, self._sent_bytes, appended])
                self._sent_bytes += len(appended)


@contextmanager
def keeping_journal(client: Any, topic: str, journal: Path | None) -> Iterator[None]:
    """Writes what a `JournalSender` has published to the local `journal`, if the block ends with an error."""
    if journal is None:
        yield
        return
    copies: defaultdict[str, bytes] = defaultdict(bytes)

    def receive(event: tuple[float, tuple[str, int, bytes]]) -> None:
        _, (start, offset, appended) = event
        if offset == len(copies[start]):  # a broken connection may have lost an event
            copies[start] += appended

    client.subscribe_topic(topic, receive)
    try:
        yield
    except Exception:
        with suppress(OSError):  # the task's own error matters more
            journal.parent.mkdir(parents=True, exist_ok=True)
            journal.write_bytes(max([b"", *copies.values()], key=len))
        raise
    finally:
        with suppress(Exception):  # a client that has lost its scheduler raises many kinds of error
            client.unsubscribe_topic(topic)
