"""The verbs that cut links, and delay or hold messages."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from itertools import permutations, product
from math import ceil
from typing import Any, Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.harness.scenarios.cluster import Nodes
from raftstorm.harness.scenarios.faults import (
    PACKETS,
    PARTITION,
    UNVERIFIED,
    Fault,
)
from raftstorm.harness.scenarios.stage.base import Links, names, verb
from raftstorm.harness.scenarios.stage.waiting import WaitingVerbs

DELAY_STEP: Final = 0.25
"""A gap of this share of an election is below any timeout after which a leader steps down."""


class NetworkVerbs(WaitingVerbs):
    @verb
    async def connect(self, *groups: Iterable[str], one_way: Links = ()) -> None:
        """Leaves only the links within these groups, and those from the first to the second node of each pair."""
        await self._replace_cut(*self._begin_cut(groups, one_way))

    def begin_connect(self, *groups: Iterable[str], one_way: Links = ()) -> Fault:
        """Like `connect`, without waiting. It must cut some link, and `confirm` must follow."""
        cut, text = self._begin_cut(groups, one_way)
        if cut is None:
            raise ValueError("these groups leave all links open")
        cut.pending_step = text
        return cut

    @asynccontextmanager
    async def cutting(self, *groups: Iterable[str], one_way: Links = ()) -> AsyncIterator[None]:
        """Like `connect`, for steps that cannot wait until the cut is verified. It must open no link.

        They begin as soon as its rules are in place, and the attempt fails afterwards if it had no effect."""
        cut = self.begin_connect(*groups, one_way=one_way)
        await self._observer.wait(cut.is_in_place, UNVERIFIED, self.recovery_s)
        self.say(cut.pending_step)
        yield
        await self._replace_cut(cut, "")

    def _begin_cut(self, given: Iterable[Iterable[str]], one_way: Links) -> tuple[Fault | None, str]:
        """Returns the partition, unless all links stay open, and its description."""
        groups = [group for group in map(self._check_nodes, given) if group]
        pairs = {(sender, receiver) for sender, receiver in map(self._check_nodes, one_way)}
        within_groups = {link for group in groups for link in permutations(group, 2)}
        kept = pairs | within_groups
        self._cluster.links.leave_open(kept, self.now())
        cut_links = [link for link in permutations(self.nodes, 2) if link not in kept]
        if not cut_links:
            return None, "connect all nodes"

        text = f"connect only {'; '.join(map(names, groups))}" if groups else "disconnect all nodes"
        directed = [f"{sender} to {receiver}" for sender, receiver in sorted(pairs - within_groups)]
        if directed:
            text += f", but let messages pass from {join_and(directed)}"
        alone = [[node] for node in self.nodes if all(node not in group for group in groups)]
        sides = [*map(sorted, groups), *alone]
        if not pairs and sum(map(len, sides)) == len(self.nodes):
            cut = self._faults.begin(PARTITION, groups=sides)
        else:
            cut = self._faults.begin(PARTITION, links=cut_links)
        cut.open_links = kept
        return cut, text

    async def _replace_cut(self, cut: Fault | None, text: str) -> None:
        await self._faults.replace_cut(self._cluster.cut, cut)
        self._cluster.cut = cut
        if text:
            self.say(text)

    async def _inject(self, text: str, kind: str, **details: Any) -> Fault:
        self.needs(kind)
        fault = await self._faults.inject(kind, **details)
        self.say(text)
        return fault

    def delay_s(self, share: float) -> float:
        """Returns the length of a `delay`. Each attempt shortens it, since a server may give up on its peers sooner."""
        return round(share * self.election_s / (1 + self.attempt / 2), 3)

    @verb
    async def delay(self, senders: Iterable[str], receivers: Iterable[str], share: float = 0.2) -> Fault:
        """Delays messages by this share of an election: long enough for a poll to see each, and too short for one."""
        if not self.delay_s(share) > 0:
            raise ValueError(f"share must be above 0, not {share!r}")
        return await self._delay(self._links_between(senders, receivers), self.delay_s(share))

    @verb
    async def delay_gradually(self, senders: Nodes, receivers: Nodes, elections: float) -> float:
        """Delays messages for about so many elections, in steps that nobody takes for a loss. Returns the seconds.

        A leader whose responses are delayed like this keeps its role for that much longer after a cut."""
        self.needs(PACKETS)
        links = self._links_between(senders, receivers)
        steps = ceil(elections / DELAY_STEP)
        step_s = round(elections * self.election_s / steps, 3)
        delays = [await self._faults.inject(PACKETS, links=links, delay_s=step_s)]
        for _ in range(steps - 1):  # to verify each in turn would take ever longer
            await self._observer.sleep(2 * step_s)
            delays.append(self._faults.begin(PACKETS, links=links, delay_s=step_s))
        await self._observer.sleep(step_s)
        for delay in delays:
            await self._faults.confirm(delay)
        total_ms = steps * step_s * 1000
        self.say(f"delay the messages from {names(senders)} to {names(receivers)} gradually, by {total_ms:.0f} ms")
        return steps * step_s

    async def _delay(self, links: list[tuple[str, str]], seconds: float) -> Fault:
        described = join_and([f"{sender} to {receiver}" for sender, receiver in links])
        text = f"delay the messages from {described} by {seconds * 1000:.0f} ms"
        open_links = self._cluster.links.open
        if self._cluster.cut is not None and open_links.isdisjoint(links):  # it can be verified only on an open link
            links = links + sorted(open_links)[:1]
        return await self._inject(text, PACKETS, links=links, delay_s=seconds)

    def _links_between(self, senders: Iterable[str], receivers: Iterable[str]) -> list[tuple[str, str]]:
        pairs = product(self._check_nodes(senders), self._check_nodes(receivers))
        links = [(sender, receiver) for sender, receiver in pairs if sender != receiver]
        if not links:
            raise ValueError("there is no link from these senders to these receivers")
        return links

    @verb
    async def hold(self, senders: Nodes, receivers: Nodes) -> Fault:
        """Holds messages back until the fault is undone."""
        links = self._links_between(senders, receivers)
        text = f"hold the messages from {names(senders)} to {names(receivers)}"
        return await self._inject(text, PACKETS, links=links, clogged=True)

    @verb
    async def hold_connection(self, sender: str, receiver: str, min_bytes: int = 1, *, after_bytes: int = 0) -> Fault:
        """Holds only the next connection that carries so many bytes at once. Messages on others overtake it.

        With `after_bytes`, that much of such data passes, and then each connection that carries more is held."""
        links = self._links_between([sender], [receiver])
        what = "data" if min_bytes == 1 else f"{min_bytes} bytes at once"
        details = {"connection": 1, "min_bytes": min_bytes}
        text = f"hold the next connection on which {sender} sends {receiver} {what}"
        if after_bytes:
            details["after_bytes"] = after_bytes
            text = f"hold each connection on which {sender} sends {receiver} {what}, after {after_bytes} bytes"
        return await self._inject(text, PACKETS, links=links, **details)
