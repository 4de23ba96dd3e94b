"""Tracks in-flight messages, and lets the user hold, drop or deliver them in a live simulation."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, Protocol

import msgspec

from raftstorm.checkers.units import NS
from raftstorm.harness.errors import BadInput
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.interface import MessageSummary, Observer

GRACE_NS: Final = NS
"""Liveness checks ignore a link for this long after the user has interfered with it."""

MAX_LINES: Final = 200_000
"""Only the newest lines are kept, because a safety violation ends the run."""

_encode: Final = msgspec.json.Encoder().encode


@dataclass
class InFlightMessage:
    """A message that has been sent and not yet delivered."""

    number: int
    sender: str
    to: str
    message: Any
    sent_ns: int
    words: str
    """A short description of the message."""
    held: bool = False
    data: bytes | None = None
    """The serialized message, once it has reached its destination while being held."""

    def __str__(self) -> str:
        return f"{self.number}  {self.sender} -> {self.to}  {self.words}{'  (held)' if self.held else ''}"


# Records messages and node events as messages.jsonl, for the report's message diagram.


class ClusterObserver(Observer, Protocol):
    """An observer that receives the cluster object before the simulation starts."""

    def attach(self, cluster: SimulatedCluster) -> None: ...


class MessageLog:
    """A cluster observer that collects the lines of messages.jsonl."""

    def __init__(self) -> None:
        self.now: Callable[[], int] = lambda: 0
        self._describe: Callable[[Any], str] = repr
        self._summarize: Callable[[Any], MessageSummary] = lambda message: MessageSummary("other")
        self._lines: deque[bytes] = deque(maxlen=MAX_LINES)

    def attach(self, cluster: SimulatedCluster) -> None:
        self.now = cluster.world.now
        self._describe = cluster.implementation.codec.describe
        self._summarize = cluster.implementation.codec.summarize

    def sent(self, number: int, sender: str, to: str, message: Any) -> None:
        line = {"time": self.now(), "event": "send", "node": sender, "peer": to, "message": number}
        line["text"], line["term"] = self._describe(message), getattr(message, "term", None)
        summary = self._summarize(message)
        if summary.kind == "snapshot":
            line["entries"] = [1, summary.index]
        elif summary.kind == "append" and summary.entry_count:
            line["entries"] = [summary.index + 1, summary.index + summary.entry_count]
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


class InFlightMessages(MessageLog):
    """A message log that also acts as the network's `Interceptor`."""

    def __init__(self) -> None:
        super().__init__()
        self.pending: dict[int, InFlightMessage] = {}
        """The in-flight messages by number, oldest first."""
        self.arrived: InFlightMessage | None = None
        """The last message that was delivered."""
        self._voters: dict[tuple[str, int], set[str]] = {}
        self._settled: set[int] = set()
        """Messages that the user has delivered or dropped, whose scheduled arrival must be ignored."""
        self._touched: dict[tuple[str, str], int] = {}
        self._cluster: SimulatedCluster | None = None

    def voters(self, candidate: str, term: int) -> list[str]:
        """Returns the nodes whose votes have reached the candidate."""
        return sorted(self._voters.get((candidate, term), ()))

    # Callbacks from the network

    def attach(self, cluster: SimulatedCluster) -> None:
        super().attach(cluster)
        self._cluster = cluster
        cluster.network.interceptor = self

    def sent(self, number: int, sender: str, to: str, message: Any) -> None:
        super().sent(number, sender, to, message)
        self.pending[number] = InFlightMessage(number, sender, to, message, self.now(), self._describe(message))

    def delivered(self, number: int, sender: str, to: str) -> None:
        super().delivered(number, sender, to)
        in_flight = self.pending.pop(number, None)
        if in_flight is None:  # the second copy of a duplicated message
            return
        self.arrived = in_flight
        assert self._cluster is not None
        summary = self._cluster.implementation.codec.summarize(in_flight.message)
        if summary.kind == "vote_response" and not summary.reject:
            self._voters.setdefault((to, summary.term), set()).add(sender)

    def lost(self, number: int, sender: str, to: str) -> None:
        super().lost(number, sender, to)
        self.pending.pop(number, None)

    def admits(self, number: int, sender: str, to: str, data: bytes) -> bool:
        in_flight = self.pending.get(number)
        if in_flight is not None and in_flight.held:
            in_flight.data = data
            return False
        return number not in self._settled

    def interferes(self, sender: str, to: str) -> bool:
        touched_at = self._touched.get((sender, to))
        return touched_at is not None and (
            self.now() - touched_at < GRACE_NS
            or any(
                in_flight.held and (in_flight.sender, in_flight.to) == (sender, to)
                for in_flight in self.pending.values()
            )
        )

    # User commands

    def get(self, number: int) -> InFlightMessage:
        """Returns an in-flight message. Raises BadInput for an unknown number."""
        if number not in self.pending:
            raise BadInput(f"No message {number} is in flight: `messages` lists the messages that are.")
        return self.pending[number]

    def hold(self, number: int) -> None:
        """Withholds a message until the user delivers or drops it."""
        self._touch(number).held = True

    def drop(self, number: int) -> None:
        in_flight = self._touch(number)
        self._settled.add(number)
        self.lost(number, in_flight.sender, in_flight.to)

    def deliver(self, number: int) -> None:
        """Delivers a message now, ahead of all others."""
        in_flight = self._touch(number)
        assert self._cluster is not None
        self._settled.add(number)
        data = (
            self._cluster.implementation.codec.encode(in_flight.message) if in_flight.data is None else in_flight.data
        )
        self._cluster.network.arrive(in_flight.sender, in_flight.to, number, data)

    def release_all(self) -> None:
        """Delivers all held messages in the order in which they were sent."""
        for number in [number for number, in_flight in self.pending.items() if in_flight.held]:
            self.deliver(number)

    def _touch(self, number: int) -> InFlightMessage:
        in_flight = self.get(number)
        self._touched[in_flight.sender, in_flight.to] = self.now()
        return in_flight
