"""Copies a task's journal from its worker as it grows, so that it survives the loss of that worker.

Dask starts a lost task again, and each start has a journal of its own. The longest one is kept.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from secrets import token_hex
from typing import Any, Final

TOPIC: Final = "raftstorm-journals"
"""All tasks share it, because the scheduler keeps the latest events of each topic for good."""


class JournalSender:
    """Publishes what has been appended to a journal."""

    def __init__(self, worker: Any, request_id: str, journal: Path | None) -> None:
        self._worker = worker
        self._request_id = request_id
        self._journal = journal
        self._start = token_hex(4)
        self._sent_bytes = 0

    def send(self) -> None:
        if self._journal is None:
            return
        with suppress(FileNotFoundError), self._journal.open("rb") as file:
            file.seek(self._sent_bytes)
            if appended := file.read():
                self._worker.log_event(TOPIC, [self._request_id, self._start, self._sent_bytes, appended])
                self._sent_bytes += len(appended)


class JournalReceiver:
    def __init__(self, client: Any) -> None:
        self._copies: dict[str, defaultdict[str, bytes]] = {}
        """For each request in progress, the journal of each of its starts."""
        client.subscribe_topic(TOPIC, self._receive)

    def _receive(self, event: tuple[float, tuple[str, str, int, bytes]]) -> None:
        _, (request_id, start, offset, appended) = event
        copies = self._copies.get(request_id)
        if copies is not None and offset == len(copies[start]):  # a broken connection may have lost an event
            copies[start] += appended

    @contextmanager
    def keeping(self, request_id: str, journal: Path | None) -> Iterator[None]:
        """Writes what has arrived for a request to the local `journal`, if the block ends with an error."""
        copies = self._copies[request_id] = defaultdict(bytes)
        try:
            yield
        except Exception:
            if journal and copies:
                with suppress(OSError):  # the task's own error matters more
                    journal.parent.mkdir(parents=True, exist_ok=True)
                    journal.write_bytes(max(copies.values(), key=len))
            raise
        finally:
            del self._copies[request_id]
