"""A network that delays, loses, duplicates, reorders, cuts and clogs. Messages travel as `driver.wire`'s bytes.

A message arrives at most once, as nodes may expect (driver.effects.Send) and as connections ensure. Raft's own messages
are duplicated all the same, since Raft needs no such promise. A forwarded request is not: a leader that has just been
deposed would refuse the second copy, and that refusal would be mistaken for the fate of the first.

On a link from one node to another, messages arrive in the order in which they were sent, as over one connection, unless
a fault hinders them. A corrupted message does not arrive, since its checksum is wrong. A message that would arrive
while a link is cut is lost; one that is sent into a clogged link waits until the link is free again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final, Protocol

from raftstorm.harness.node.capabilities import Link
from raftstorm.harness.on_nodes.hindrance import FREE, Hindrance
from raftstorm.harness.simulation.interface import (
    MessageCodec,
)
from raftstorm.harness.simulation.witness import Witness
from raftstorm.harness.world.virtual import NS, VirtualWorld

Deliver = Callable[[str, str, Any], None]


class Gate(Protocol):
    """Decides by hand what happens to messages."""

    def lets_in(self, number: int, sender: str, to: str, data: bytes) -> bool:
        """Whether it arrives by itself. Otherwise the gate's owner calls `Network.arrive`, or never does."""

    def meddles(self, sender: str, to: str) -> bool:
        """Whether a message between these two is held now, or was recently held or dropped."""


DELAY_S: Final = 0.001
"""The delay of an unhindered message, varied from half to one and a half times as much."""


@dataclass
class _Direction:
    """One direction between two nodes."""

    arrives: int = 0
    """When the last sent message arrives (ns)."""
    heard: int = 0
    """When a message last arrived (ns)."""
    free: int = 0
    """When a narrow link will have carried everything sent (ns)."""
    cuts: int = 0
    clogs: int = 0
    hindrance: Hindrance = FREE
    held: list[tuple[int, bytes]] = field(default_factory=list)
    """Messages that wait while it is clogged."""


class Network:
    """`deliver(sender, to, message)` is called for each message that arrives."""

    def __init__(
        self, world: VirtualWorld, rng: Random, codec: MessageCodec, deliver: Deliver, witness: Witness | None = None
    ) -> None:
        self._world = world
        self._rng = rng
        self._codec = codec
        self._deliver = deliver
        self._witness = witness
        self._directions: dict[tuple[str, str], _Direction] = {}
        self._cached: tuple[object, bytes] = (None, b"")
        self.gate: Gate | None = None
        self.sent = 0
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
        if self._witness is not None:
            self._witness.sent(number, sender, to, message)
        if self._cached[0] is not message:  # one object goes to many peers
            self._cached = (message, self._codec.encode(message))
        data = self._cached[1]
        direction = self.direction(sender, to)
        if direction.clogs:
            direction.held.append((number, data))
        elif direction.hindrance is FREE:
            self._post(direction, sender, to, number, data, self._fair_delay())
        else:
            copies = 1 + (self._codec.may_duplicate(message) and self._rng.random() < direction.hindrance.duplicate)
            self._brave(direction, sender, to, number, data, copies)

    def _fair_delay(self) -> int:
        return int(DELAY_S * NS * (0.5 + self._rng.random()))

    def _brave(self, direction: _Direction, sender: str, to: str, number: int, data: bytes, copies: int) -> None:
        hindrance, rng = direction.hindrance, self._rng
        for _ in range(copies):
            if rng.random() < hindrance.loss or (hindrance.corrupt and rng.random() < hindrance.corrupt):
                self._lose(number, sender, to)
                continue
            delay = int((DELAY_S + hindrance.delay_s) * NS * (0.5 + rng.random()))
            if hindrance.jitter_s:
                delay = max(0, delay + int(hindrance.jitter_s * NS * (2 * rng.random() - 1)))
            if hindrance.bytes_per_s:
                now = self._world.now()
                direction.free = max(direction.free, now) + int(len(data) / hindrance.bytes_per_s * NS)
                delay += direction.free - now
            if rng.random() < hindrance.slow:
                late = delay + int(hindrance.slow_s * NS * rng.random())
                self._world.call_at(self._world.now() + late, lambda: self._arrive(sender, to, number, data))
            else:
                self._post(direction, sender, to, number, data, delay)

    def _post(self, direction: _Direction, sender: str, to: str, number: int, data: bytes, delay: int) -> None:
        """After everything sent before."""
        direction.arrives = at = max(direction.arrives, self._world.now() + delay)
        self._world.call_at(at, lambda: self._arrive(sender, to, number, data))

    def _arrive(self, sender: str, to: str, number: int, data: bytes) -> None:
        if self.gate is None or self.gate.lets_in(number, sender, to, data):
            self.arrive(sender, to, number, data)

    def arrive(self, sender: str, to: str, number: int, data: bytes) -> None:
        """The message has come, and is lost if the link is cut."""
        direction = self.direction(sender, to)
        if direction.cuts:
            link = Link(sender, to)
            self.dropped[link] = self.dropped.get(link, 0) + 1
            self._lose(number, sender, to)
            return
        direction.heard = self._world.now()
        if self._witness is not None:
            self._witness.delivered(number, sender, to)
        self._deliver(sender, to, self._codec.decode(data))

    def _lose(self, number: int, sender: str, to: str) -> None:
        if self._witness is not None:
            self._witness.lost(number, sender, to)

    # Faults

    def cut(self, links: Collection[Link]) -> None:
        for link in links:
            self.direction(*link).cuts += 1

    def mend(self, links: Collection[Link]) -> None:
        for link in links:
            self.direction(*link).cuts -= 1

    def clog(self, link: Link) -> None:
        self.direction(*link).clogs += 1

    def unclog(self, link: Link) -> None:
        """The waiting messages arrive, all at once, in order."""
        direction = self.direction(*link)
        direction.clogs -= 1
        if not direction.clogs:
            held, direction.held = direction.held, []
            for number, data in held:
                self._post(direction, *link, number, data, self._fair_delay())

    def hinder(self, link: Link, hindrance: Hindrance) -> None:
        """What happens to messages from now on. (`clog` sets clogging.)"""
        self.direction(*link).hindrance = hindrance

    @property
    def disturbed(self) -> list[Link]:
        """Links that are clogged, or hindered."""
        return [
            Link(*link)
            for link, direction in self._directions.items()
            if direction.clogs or direction.hindrance is not FREE
        ]

    def is_fair(self, sender: str, to: str) -> bool:
        """Whether nothing hinders messages that are sent now."""
        by_hand = self.gate is not None and self.gate.meddles(sender, to)
        return self.hears(sender, to) and self.direction(sender, to).hindrance is FREE and not by_hand

    def has_heard(self, sender: str, to: str, since: int) -> bool:
        """Whether a message has arrived since a moment (ns), even if it was sent long before."""
        return self.direction(sender, to).heard > since

    def hears(self, sender: str, to: str) -> bool:
        """Whether messages currently get through."""
        direction = self.direction(sender, to)
        return not direction.cuts and not direction.clogs
