"""What happens between and in the nodes, line by line, for the report's diagram of messages (messages.jsonl)."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, Final, Protocol

import msgspec

from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.witness import Witness

MOST_LINES: Final = 200_000
"""The newest are kept: a failure is at the end, or is found from the history."""

_encode: Final = msgspec.json.Encoder().encode


class Onlooker(Witness, Protocol):
    """An observer that gets the cluster before anything happens."""

    def attend(self, cluster: SimulatedCluster) -> None: ...


class MessageLog:
    """`now`: the time (ns)."""

    def __init__(self) -> None:
        self.now: Callable[[], int] = lambda: 0
        self._describe: Callable[[Any], str] = repr
        self._lines: deque[dict[str, Any]] = deque(maxlen=MOST_LINES)

    def attend(self, cluster: SimulatedCluster) -> None:
        self.now = cluster.world.now
        self._describe = cluster.implementation.codec.describe

    def sent(self, number: int, sender: str, to: str, message: Any) -> None:
        self._note(
            "send", sender, peer=to, message=number, text=self._describe(message), term=getattr(message, "term", None)
        )

    def delivered(self, number: int, sender: str, to: str) -> None:
        self._note("deliver", to, peer=sender, message=number)

    def lost(self, number: int, sender: str, to: str) -> None:
        self._note("drop", to, peer=sender, message=number)

    def happened(self, node: str, event: str, **facts: Any) -> None:
        self._note(event, node, **facts)

    def _note(self, event: str, node: str, **facts: Any) -> None:
        self._lines.append({"time": self.now(), "event": event, "node": node, **facts})

    def encoded(self) -> bytes:
        return b"".join(_encode(line) + b"\n" for line in self._lines)
