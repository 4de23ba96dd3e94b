"""The post: what is on its way between nodes, and what somebody does to it by hand."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.messages import MessageLog
from raftstorm.harness.world.virtual import NS

LATELY_NS: Final = NS
"""Whoever waits for an election gives the nodes so much time after somebody meddled."""


@dataclass
class Letter:
    """A message that is on its way."""

    number: int
    sender: str
    to: str
    message: Any
    sent_ns: int
    words: str
    """A short description of the message."""
    held: bool = False
    data: bytes | None = None
    """Of one that has come, and is not let in."""

    def __str__(self) -> str:
        return f"{self.number}  {self.sender} -> {self.to}  {self.words}{'  (held)' if self.held else ''}"


class Post(MessageLog):
    """A log of messages that knows those which are on their way, and the gate that they come through."""

    def __init__(self) -> None:
        super().__init__()
        self.under_way: dict[int, Letter] = {}
        """By number, in the order in which they were sent."""
        self.arrived: Letter | None = None
        """The last that did."""
        self._voters: dict[tuple[str, int], set[str]] = {}
        self._settled: set[int] = set()
        """Those that hands have delivered or dropped, and that may still come by themselves."""
        self._touched: dict[tuple[str, str], int] = {}
        self._cluster: SimulatedCluster | None = None

    def voters(self, candidate: str, term: int) -> list[str]:
        """Whose votes have reached it."""
        return sorted(self._voters.get((candidate, term), ()))

    # What the network tells.

    def attend(self, cluster: SimulatedCluster) -> None:
        super().attend(cluster)
        self._cluster = cluster
        cluster.network.gate = self

    def sent(self, number: int, sender: str, to: str, message: Any) -> None:
        super().sent(number, sender, to, message)
        self.under_way[number] = Letter(number, sender, to, message, self.now(), self._describe(message))

    def delivered(self, number: int, sender: str, to: str) -> None:
        super().delivered(number, sender, to)
        letter = self.under_way.pop(number, None)
        if letter is None:  # the second copy of one that was doubled
            return
        self.arrived = letter
        assert self._cluster is not None
        summary = self._cluster.implementation.codec.summarize(letter.message)
        if summary.kind == "vote_response" and not summary.reject:
            self._voters.setdefault((to, summary.term), set()).add(sender)

    def lost(self, number: int, sender: str, to: str) -> None:
        super().lost(number, sender, to)
        self.under_way.pop(number, None)

    def lets_in(self, number: int, sender: str, to: str, data: bytes) -> bool:
        letter = self.under_way.get(number)
        if letter is not None and letter.held:
            letter.data = data
            return False
        return number not in self._settled

    def meddles(self, sender: str, to: str) -> bool:
        lately = self._touched.get((sender, to))
        return lately is not None and (
            self.now() - lately < LATELY_NS
            or any(letter.held and (letter.sender, letter.to) == (sender, to) for letter in self.under_way.values())
        )

    # What hands do.

    def letter(self, number: int) -> Letter:
        """Raises BadInput."""
        if number not in self.under_way:
            raise BadInput(f"No message {number} is on its way: `messages` lists those that are.")
        return self.under_way[number]

    def hold(self, number: int) -> None:
        """It does not arrive until it is delivered or dropped."""
        self._touch(number).held = True

    def drop(self, number: int) -> None:
        letter = self._touch(number)
        self._settled.add(number)
        self.lost(number, letter.sender, letter.to)

    def deliver(self, number: int) -> None:
        """It arrives now, before all others."""
        letter = self._touch(number)
        assert self._cluster is not None
        self._settled.add(number)
        data = self._cluster.implementation.codec.encode(letter.message) if letter.data is None else letter.data
        self._cluster.network.arrive(letter.sender, letter.to, number, data)

    def let_go(self) -> None:
        """All that is held arrives now, in the order in which it was sent."""
        for number in [number for number, letter in self.under_way.items() if letter.held]:
            self.deliver(number)

    def _touch(self, number: int) -> Letter:
        letter = self.letter(number)
        self._touched[letter.sender, letter.to] = self.now()
        return letter
