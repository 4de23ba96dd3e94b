"""The verbs that wait for a leader, for responses and for commits, and those that require progress."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from raftstorm.checkers.raft.polled_invariants import MAJORITY, SERVES
from raftstorm.harness.scenarios import progress
from raftstorm.harness.scenarios.cluster import CONCURRENT_REQUESTS, RETRY_S, Nodes
from raftstorm.harness.scenarios.faults import (
    MEMBERSHIP,
)
from raftstorm.harness.scenarios.not_reached import NOTHING_TO_CHANGE, LostRace, NotReached, TimedOut
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.stage.base import names, progress_rule, verb
from raftstorm.harness.scenarios.stage.clients import ClientVerbs

HELD_ELECTIONS: Final = 6
MIN_HOLD_S: Final = 6.0


class CommitVerbs(ClientVerbs):
    @verb
    async def elect(self, *among: str) -> str:
        """Waits until one of these nodes leads, or any node. Returns it."""
        candidates = self._check_nodes(among) or self.nodes
        electors = [node for node in candidates if node in self.members]
        otherwise = f"{names(candidates)} elected no leader"
        return await self._wait_with_requests(lambda: self.leader_among(*candidates), otherwise, self.step_s, electors)

    @verb
    async def follow(self, node: str) -> str:
        """Waits until a node is in the term of a leader, and returns that leader."""
        return await self.wait(lambda: self._followed_by(node), f"{node} followed no leader")

    @verb
    async def follow_during_hold(self, node: str) -> str:
        """Like `follow`, while a part of a message to that node is held. It gives up after a few elections.

        A server may wait for the rest in its main loop, and a long hold would leave TCP slow for minutes."""
        reason = f"{node} followed no leader while it was waiting for the rest of a message"
        try:
            return await self.wait(
                lambda: self._followed_by(node), reason, max(MIN_HOLD_S, HELD_ELECTIONS * self.election_s)
            )
        except TimedOut:
            raise NotReached(reason, advice=NOTHING_TO_CHANGE) from None

    def _followed_by(self, node: str) -> str | None:
        leader = self.leader_among(*self.nodes)
        if leader and self[leader].term == self[node].term and not self[node].campaigns:
            return leader
        return None

    @verb
    async def responses(self, leader: str, requests: Sequence[Request]) -> int:
        """Waits for these requests while the node leads. Returns how many have succeeded."""
        return await self._cluster.count_successes(leader, requests)

    @verb
    async def finish(self, requests: Sequence[Request], seconds: float) -> None:
        """Gives these requests so long to end."""
        await self.within(seconds, lambda: all(request.done() for request in requests))

    @verb
    async def connect_clients(self, node: str, count: int) -> None:
        """Connects clients in advance. That may take a request, which a node that is cut off would not serve."""
        if self._requests.connected(node) < count:
            key = self.new_key()
            reads = [self._requests.read(node, key) for _ in range(count)]
            await self.responses(node, reads)

    @verb
    async def commit(self, *among: str, count: int = 1, key: str | None = None, one_by_one: bool = False) -> str:
        """Commits writes through whichever of these nodes leads, and returns that node.

        With `one_by_one`, each has its own key, and tells the followers that the previous one is committed."""
        if type(count) is not int or count < 1:
            raise ValueError(f"count must be a positive integer, not {count!r}")
        key = self._check_key(key) if key else self.new_key()
        remaining = count
        progress_ns = self.now()
        asked_ns = 0  # since when the leader of a connected majority has failed each write
        while remaining:
            leader = await self.elect(*among)
            if leader not in self._cluster.connected_majority():
                asked_ns = 0
            elif not asked_ns:
                asked_ns = self.now()
            keys = [self.new_key()] if one_by_one else [key] * min(remaining, CONCURRENT_REQUESTS)
            succeeded = await self._cluster.write_through(leader, keys)
            if succeeded:
                remaining -= succeeded
                progress_ns = self.now()
                asked_ns = 0
            elif self.now() > progress_ns + self.step_s * 1e9:
                await progress.require_majority(self._cluster, asked_ns or self.now())
                raise TimedOut(f"{leader} led, but acknowledged no write", self.step_s)
            else:
                await self.sleep(RETRY_S)
        await self._cluster.say_committed(leader, count)
        return leader

    @verb
    async def overwrite(self, leader: str, key: str) -> Request:
        """Lets a leader change a value, and returns the acknowledged write."""
        write = self.write(leader, key)
        if not await self.responses(leader, [write]):
            raise LostRace(f"{leader} did not acknowledge a write")
        self.say(f"{leader} overwrites {key} in term {self[leader].term}")
        return write

    @verb
    async def require_commit(self, *majority: str, rule: str = MAJORITY) -> str:
        """Like `commit`, but it violates this rule if no write succeeds within the limit that the system promises.

        If your own faults may explain that, the scenario is only not reached. So leave a majority of these nodes
        running, and connected to each other but to no other running node."""
        rule = progress_rule(rule)
        among = self._check_nodes(majority)
        group = self._majority_among(among or self.nodes)
        is_everyone = not among and len(group) == len(self.nodes)
        if group and not is_everyone and not self._may_have_other_voters:
            among = [node for node in among or self.nodes if node in group]  # a violation says these were connected
        with self._requiring_progress(is_possible=bool(group)):
            if among:
                return await progress.commit_among(self._cluster, self.new_key(), among, rule=rule)
            return await progress.commit_in_time(self._cluster, self.new_key(), rule)

    @verb
    async def serve(self, leader: str, rule: str = SERVES) -> None:
        """It violates this rule if a leader that reaches a majority keeps its role, and fails every write."""
        self._check_nodes([leader])
        with self._requiring_progress(is_possible=self._reaches_majority(leader)):
            await progress.serve(self._cluster, leader, progress_rule(rule))

    @verb
    async def serve_among(self, nodes: Nodes, rule: str, why: str) -> str:
        """It violates this rule if none of these nodes leads and serves, in any term. Returns the one that does."""
        rule = progress_rule(rule)
        among = self._check_nodes(nodes)
        with self._requiring_progress(is_possible=bool(self._majority_among(among))):
            return await progress.serve_among(self._cluster, among, rule, why)

    @contextmanager
    def _requiring_progress(self, *, is_possible: bool) -> Iterator[None]:
        """A correct server stalls too if the scenario has left it no majority."""
        try:
            yield
        except progress.Stalled:
            if is_possible or self._may_have_other_voters:
                raise
            text = "no write succeeded, but the scenario's own faults or its choice of nodes may explain that"
            advice = "Require progress only of a majority that runs, and is connected to each other and no other node."
            raise NotReached(text, is_final=True, advice=advice) from None

    @property
    def _may_have_other_voters(self) -> bool:
        """Only the scenario then knows what a majority is."""
        changes = self._cluster.member_requests
        has_removal = any(fault.kind == MEMBERSHIP for fault in self._faults.active)
        return has_removal or bool(changes and changes.removable)

    def _reaches_majority(self, node: str) -> bool:
        groups = self._cluster.links.connected_groups(self.running, self.quorum)
        return any(node in group and not self._faults.may_hinder(group) for group in groups)

    def _majority_among(self, nodes: Nodes) -> list[str]:
        """Returns a majority of these nodes that nothing keeps from committing, or an empty list."""
        group = self._cluster.links.closed_group(self.running, self.quorum)
        if {*group} <= {*nodes} and not self._faults.may_hinder(group):
            return group
        return []
