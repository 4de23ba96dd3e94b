"""Records messages and node events as messages.jsonl, for the report's message diagram."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, Final, Protocol

import msgspec

from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.observer import Observer

MOST_LINES: Final = 200_000
"""Only the newest lines are kept, because a safety violation ends the run."""

_encode: Final = msgspec.json.Encoder().encode


class ClusterObserver(Observer, Protocol):
    """An observer that gets the cluster before anything happens."""

    def attach(self, cluster: SimulatedCluster) -> None: ...


class MessageLog:
    """A cluster observer that collects the lines of messages.jsonl."""

    def __init__(self) -> None:
        self.now: Callable[[], int] = lambda: 0
        self._describe: Callable[[Any], str] = repr
        self._lines: deque[dict[str, Any]] = deque(maxlen=MOST_LINES)

    def attach(self, cluster: SimulatedCluster) -> None:
        self.now = cluster.world.now
        self._describe = cluster.implementation.codec.describe

    def sent(self, number: int, sender: str, to: str, message: Any) -> None:
        self._record(
            "send", sender, peer=to, message=number, text=self._describe(message), term=getattr(message, "term", None)
        )

    def delivered(self, number: int, sender: str, to: str) -> None:
        self._record("deliver", to, peer=sender, message=number)

    def lost(self, number: int, sender: str, to: str) -> None:
        self._record("drop", to, peer=sender, message=number)

    def on_event(self, node: str, event: str, **fields: Any) -> None:
        self._record(event, node, **fields)

    def _record(self, event: str, node: str, **fields: Any) -> None:
        self._lines.append({"time": self.now(), "event": event, "node": node, **fields})

    def encoded(self) -> bytes:
        return b"".join(_encode(line) + b"\n" for line in self._lines)
