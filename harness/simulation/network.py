"""A simulated network that delays, drops, duplicates and reorders serialized messages.

Each directed link delivers in order unless a fault impairs it. A corrupted message is dropped, as a checksum would
ensure. A message that arrives while its link is cut is lost. One sent into a clogged link waits until the link clears.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any, Final, NamedTuple, Protocol

from raftstorm.checkers.units import NS
from raftstorm.harness.on_nodes.link_impairment import NO_IMPAIRMENT, Impairment
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.simulation.interface import (
    MessageCodec,
    Observer,
)
from raftstorm.harness.world.virtual import VirtualWorld

Deliver = Callable[[str, str, Any, int], None]


class Packet(NamedTuple):
    """A serialized message that has reached the receiving end of its link."""

    sender: str
    to: str
    number: int
    data: bytes


class MessageFilter(Protocol):
    """Lets trigger faults intercept messages."""

    def admits(self, packet: Packet) -> bool:
        """Returns False to withhold a message, which must later be passed to `Network.release` or `Network.lose`."""

    def interferes(self, sender: str, to: str) -> bool: ...
    def on_replace(self, name: str) -> None: ...


class Interceptor(Protocol):
    """Lets the user intercept individual messages."""

    def admits(self, number: int, sender: str, to: str, data: bytes) -> bool:
        """Returns False to withhold a message, which can later be passed to `Network.arrive`."""

    def interferes(self, sender: str, to: str) -> bool:
        """Returns whether a message between the two nodes is being held, or was recently held or dropped."""


DELAY_S: Final = 0.001
"""The mean delay on a healthy link. Each message takes 0.5 to 1.5 times as long."""


@dataclass
class _Direction:
    """One direction between two nodes."""

    arrives: int = 0
    """When the last sent message arrives (ns)."""
    heard: int = 0
    """When a message last arrived (ns)."""
    free: int = 0
    """The time (ns) at which a rate-limited link finishes its backlog."""
    cuts: int = 0
    clogs: int = 0
    impairment: Impairment = NO_IMPAIRMENT
    held: list[tuple[int, bytes]] = field(default_factory=list)
    """Messages that wait while it is clogged."""


class Network:
    """The simulated network. It calls `deliver(sender, to, message, sent_at)` for each message that arrives."""

    def __init__(
        self, world: VirtualWorld, rng: Random, codec: MessageCodec, deliver: Deliver, observer: Observer | None = None
    ) -> None:
        self._world = world
        self._rng = rng
        self._codec = codec
        self._deliver = deliver
        self._observer = observer
        self._directions: dict[tuple[str, str], _Direction] = {}
        self._cached: tuple[object, bytes] = (None, b"")
        self.interceptor: Interceptor | None = None
        self.filter: MessageFilter | None = None
        self.sent = 0
        self.sent_bytes = 0
        self._sent_at = array("q")
        """When each message was sent (ns). Message number n is at position n - 1."""
        self.dropped: dict[Link, int] = {}
        """Messages lost in cuts, by link."""

    def direction(self, sender: str, to: str) -> _Direction:
        direction = self._directions.get((sender, to))
        if direction is None:
            direction = self._directions[sender, to] = _Direction()
        return direction

    def send(self, sender: str, to: str, message: Any) -> None:
        self.sent += 1
        number = self.sent
        self._sent_at.append(self._world.now())
        if self._observer is not None:
            self._observer.sent(number, sender, to, message)
        if self._cached[0] is not message:  # one object goes to many peers
            self._cached = (message, self._codec.encode(message))
        data = self._cached[1]
        self.sent_bytes += len(data)
        direction = self.direction(sender, to)
        if direction.clogs:
            direction.held.append((number, data))
        elif direction.impairment is NO_IMPAIRMENT:
            self._schedule(direction, sender, to, number, data, self._normal_delay())
        else:
            copies = 1 + (self._codec.may_duplicate(message) and self._rng.random() < direction.impairment.duplicate)
            self._send_impaired(direction, sender, to, number, data, copies)

    def _normal_delay(self) -> int:
        return int(DELAY_S * NS * (0.5 + self._rng.random()))

    def _send_impaired(
        self, direction: _Direction, sender: str, to: str, number: int, data: bytes, copies: int
    ) -> None:
        impairment, rng = direction.impairment, self._rng
        for _ in range(copies):
            if rng.random() < impairment.loss or (impairment.corrupt and rng.random() < impairment.corrupt):
                self._lose(number, sender, to)
                continue
            delay = int((DELAY_S + impairment.delay_s) * NS * (0.5 + rng.random()))
            if impairment.jitter_s:
                delay = max(0, delay + int(impairment.jitter_s * NS * (2 * rng.random() - 1)))
            if impairment.bytes_per_s:
                now = self._world.now()
                direction.free = max(direction.free, now) + int(len(data) / impairment.bytes_per_s * NS)
                delay += direction.free - now
            if rng.random() < impairment.slow:
                late = delay + int(impairment.slow_s * NS * rng.random())
                self._world.call_at(self._world.now() + late, lambda: self._arrive(sender, to, number, data))
            else:
                self._schedule(direction, sender, to, number, data, delay)

    def _schedule(self, direction: _Direction, sender: str, to: str, number: int, data: bytes, delay: int) -> None:
        """Schedules delivery after all earlier messages on the link."""
        direction.arrives = at = max(direction.arrives, self._world.now() + delay)
        self._world.call_at(at, partial(self._arrive, sender, to, number, data))

    def _arrive(self, sender: str, to: str, number: int, data: bytes) -> None:
        if self.filter is not None and not self.filter.admits(Packet(sender, to, number, data)):
            return
        if self.interceptor is None or self.interceptor.admits(number, sender, to, data):
            self.arrive(sender, to, number, data)

    def release(self, packet: Packet, *, past_cuts: bool = False) -> None:
        """Delivers a message that the filter has withheld or copied. With `past_cuts`, even if its link is cut."""
        if self.interceptor is None or self.interceptor.admits(packet.number, packet.sender, packet.to, packet.data):
            self.arrive(*packet, past_cuts=past_cuts)

    def lose(self, packet: Packet) -> None:
        self._lose(packet.number, packet.sender, packet.to)

    def arrive(self, sender: str, to: str, number: int, data: bytes, *, past_cuts: bool = False) -> None:
        """Delivers a message, or drops it if the link is cut."""
        direction = self.direction(sender, to)
        if direction.cuts and not past_cuts:
            link = Link(sender, to)
            self.dropped[link] = self.dropped.get(link, 0) + 1
            self._lose(number, sender, to)
            return
        direction.heard = self._world.now()
        if self._observer is not None:
            self._observer.delivered(number, sender, to)
        self._deliver(sender, to, self._codec.decode(data), self._sent_at[number - 1])

    def _lose(self, number: int, sender: str, to: str) -> None:
        if self._observer is not None:
            self._observer.lost(number, sender, to)

    # Faults

    def cut(self, links: Collection[Link]) -> None:
        for link in links:
            self.direction(*link).cuts += 1

    def reconnect(self, links: Collection[Link]) -> None:
        for link in links:
            self.direction(*link).cuts -= 1

    def clog(self, link: Link) -> None:
        self.direction(*link).clogs += 1

    def unclog(self, link: Link) -> None:
        """Releases the link's queued messages in order."""
        direction = self.direction(*link)
        direction.clogs -= 1
        if not direction.clogs:
            held, direction.held = direction.held, []
            for number, data in held:
                self._schedule(direction, *link, number, data, self._normal_delay())

    def impair(self, link: Link, impairment: Impairment) -> None:
        """Sets the link's impairment. Clogging is set separately, by `clog`."""
        self.direction(*link).impairment = impairment

    @property
    def impaired_links(self) -> list[Link]:
        """The links that are clogged or impaired."""
        return [
            Link(*link)
            for link, direction in self._directions.items()
            if direction.clogs or direction.impairment is not NO_IMPAIRMENT
        ]

    def is_unimpaired(self, sender: str, to: str) -> bool:
        """Returns True if the link is neither cut, impaired nor intercepted."""
        intercepted = any(each is not None and each.interferes(sender, to) for each in (self.interceptor, self.filter))
        return self.is_open(sender, to) and self.direction(sender, to).impairment is NO_IMPAIRMENT and not intercepted

    def has_delivered(self, sender: str, to: str, since: int) -> bool:
        """Returns whether a message has arrived since the given time in nanoseconds, regardless of when it was sent."""
        return self.direction(sender, to).heard > since

    def is_open(self, sender: str, to: str) -> bool:
        """Returns whether messages currently get through."""
        direction = self.direction(sender, to)
        return not direction.cuts and not direction.clogs
