"""Records messages and node events as messages.jsonl, for the report's message diagram."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, Final, Protocol

import msgspec

from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.interface import Observer

MAX_LINES: Final = 200_000
"""Only the newest lines are kept, because a safety violation ends the run."""

_encode: Final = msgspec.json.Encoder().encode


class ClusterObserver(Observer, Protocol):
    """An observer that receives the cluster object before the simulation starts."""

    def attach(self, cluster: SimulatedCluster) -> None: ...


class MessageLog:
    """A cluster observer that collects the lines of messages.jsonl."""

    def __init__(self) -> None:
        self.now: Callable[[], int] = lambda: 0
        self._describe: Callable[[Any], str] = repr
        self._lines: deque[bytes] = deque(maxlen=MAX_LINES)

    def attach(self, cluster: SimulatedCluster) -> None:
        self.now = cluster.world.now
        self._describe = cluster.implementation.codec.describe

    def sent(self, number: int, sender: str, to: str, message: Any) -> None:
        line = {"time": self.now(), "event": "send", "node": sender, "peer": to, "message": number}
        line["text"], line["term"] = self._describe(message), getattr(message, "term", None)
        self._lines.append(_encode(line))

    def delivered(self, number: int, sender: str, to: str) -> None:
        line = {"time": self.now(), "event": "deliver", "node": to, "peer": sender, "message": number}
        self._lines.append(_encode(line))

    def lost(self, number: int, sender: str, to: str) -> None:
        self._record("drop", to, peer=sender, message=number)

    def on_event(self, node: str, event: str, **fields: Any) -> None:
        self._record(event, node, **fields)

    def _record(self, event: str, node: str, **fields: Any) -> None:
        self._lines.append(_encode({"time": self.now(), "event": event, "node": node, **fields}))

    def encoded(self) -> bytes:
        return b"\n".join([*self._lines, b""])
