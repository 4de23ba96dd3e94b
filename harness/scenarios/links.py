"""Which links a scenario has left open, and so which nodes must be able to commit."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from itertools import combinations, permutations

from raftstorm.harness.nemesis.catch_up import MAX_RETRANSMISSION_S

Link = tuple[str, str]


class Links:
    def __init__(self, nodes: Sequence[str]) -> None:
        self._all = {*permutations(nodes, 2)}
        self.open: set[Link] = {*self._all}
        self._first_cut_ns: int | None = None
        self.usable_ns = 0
        """By this time, TCP has resent on all open links what earlier cuts have dropped."""

    def leave_open(self, links: Collection[Link], now_ns: int) -> None:
        """TCP doubles its wait with each loss, so it may wait for as long again as a link has been cut."""
        if self._first_cut_ns is not None and not self.open.issuperset(links):
            self.usable_ns = now_ns + min(now_ns - self._first_cut_ns, MAX_RETRANSMISSION_S * 10**9)
        self.open = {*links}
        if self._first_cut_ns is None and self.open != self._all:
            self._first_cut_ns = now_ns

    def open_all(self, now_ns: int) -> None:
        self.leave_open(self._all, now_ns)

    def forget_cuts(self) -> None:
        """Call this once TCP has resent everything."""
        self._first_cut_ns, self.usable_ns = None, 0

    def connected_groups(self, running: Sequence[str], size: int) -> list[list[str]]:
        """Returns each choice of so many nodes that all reach each other."""
        return [[*group] for group in combinations(running, size) if self.open.issuperset(permutations(group, 2))]

    def closed_group(self, running: Sequence[str], size: int) -> list[str]:
        """Returns at least so many nodes that reach each other, and have no link with any other that runs.

        With such a link, the other node can keep deposing their leader, which the paper's Raft allows."""
        links = {link for link in self.open if {*link} <= {*running}}
        for node in running:
            group = [other for other in running if other == node or (node, other) in links]
            own = {link for link in links if not {*link}.isdisjoint(group)}
            if len(group) >= size and own == {*permutations(group, 2)}:
                return group
        return []
