"""The verbs that change the members.

A removed node may exit, or campaign for ever and so depose each leader. It is therefore stopped once its removal is
known. After each attempt, all nodes are made voters again.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final, NamedTuple

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.raft.configurations import STEADY_NS
from raftstorm.checkers.raft.member_changes import RESULTS, Change, ChangeKind
from raftstorm.checkers.raft.polled_invariants import AGREES, RECOVERS
from raftstorm.checkers.raft.records import LAG_NS, Poll
from raftstorm.harness.scenarios.cluster import RETRY_S, Nodes
from raftstorm.harness.scenarios.faults import (
    MEMBERSHIP,
    Fault,
    NotHealed,
)
from raftstorm.harness.scenarios.member_requests import MemberRequests
from raftstorm.harness.scenarios.needs import (
    LEARNERS,
    MEMBER_CHANGES,
)
from raftstorm.harness.scenarios.not_reached import LostRace, NotReached, Suspicious, TimedOut, Unsupported
from raftstorm.harness.scenarios.stage.base import verb
from raftstorm.harness.scenarios.stage.snapshots import SnapshotVerbs

ARRIVAL_NS: Final = 25_000_000
"""A change of the members gets this long to reach its node over a new connection, and to be handled."""
AGREEMENT_S: Final = 5 * STEADY_NS / 1e9
"""In this time, the checks during a scenario prove that nodes use different configurations."""
CHANGE_ELECTIONS: Final = 4
"""The timeout of a change of the members. A leader that is cut off may never respond."""


class CutOffChange(NamedTuple):
    longest: Poll
    """The status in which the leader's log was longest."""
    changes: list[Change]


class MemberVerbs(SnapshotVerbs):
    @property
    def _changes(self) -> MemberRequests:
        self.needs(MEMBER_CHANGES)
        assert self._cluster.member_requests is not None
        return self._cluster.member_requests

    @verb
    async def allow_removal(self, *nodes: str) -> None:
        """It must precede `ask_to_remove`, and excuses the exit of these nodes."""
        await self._changes.allow_removal(*self._check_nodes(nodes))

    def count_as_removed(self, node: str) -> None:
        """From now on, this node is not among `members`, its term does not count, and it need not respond."""
        self._check_removable(node)
        self._observer.absent.add(node)

    def _check_removable(self, node: str) -> None:
        self._check_nodes([node])
        if node not in self._changes.removable:
            raise ValueError(f"allow_removal({node!r}) must come first")

    def ask_to_remove(self, via: str, node: str) -> Change:
        """Sends one request, without waiting. The result has `is_done`, `is_ok`, `is_refused` and `error`."""
        self._check_nodes([via])
        self._check_removable(node)
        return self._send_change(via, ChangeKind.REMOVE, node)

    def _send_change(self, via: str, kind: ChangeKind, node: str) -> Change:
        timeout_s = max(1.0, CHANGE_ELECTIONS * self.election_s) * (1 + self.attempt)
        change = self._changes.send(via, kind, node, timeout_s)
        goal = f"remove {node}" if kind is ChangeKind.REMOVE else f"make {node} {RESULTS[kind][0]}"
        self.say(f"ask {via} to {goal}")
        return change

    def begin_removal(self, node: str) -> Fault:
        """Starts the fault `membership`, which needs no `voters`. `heal` adds the node again."""
        removal = self._begin_on([node], MEMBERSHIP)
        self.say(f"ask for the removal of {node}")
        return removal

    @verb
    async def outcomes(self, *changes: Change) -> None:
        """Waits until these requests have ended."""
        await self.wait(lambda: all(each.is_done for each in changes), "a change got no response", 4 * self.recovery_s)

    async def _change(self, kind: ChangeKind, node: str, among: Nodes = (), *, once: bool = False) -> str:
        """Asks the leader until it has committed a change, and returns it. With `once`, only refusals are retried."""
        deadline_ns = self.now() + self.recovery_s * 1e9
        goal = RESULTS[kind][0]
        while True:
            leader = await self.elect(*among)
            change = self._send_change(leader, kind, node)
            await self.outcomes(change)
            if not change.is_ok:  # a new leader may accept no change before it has committed an entry
                leader = await self.commit(*among)
            await self.refresh(leader)
            seconds = self.step_s if change.is_ok else 0
            if await self.within(seconds, lambda: self[leader].standing_of(node) is goal):  # noqa: B023
                self.say(f"{leader} uses {self[leader].members}")
                self._changes.has_worked = True
                return leader
            is_final = once and not change.is_refused
            if change.is_ok or is_final or self.now() > deadline_ns:
                why = change.error or "it acknowledged the request"
                advice = "Nothing needs to change if the server refuses that by design." if change.is_refused else ""
                raise NotReached(f"{leader} did not make {node} {goal} ({why})", is_final=is_final, advice=advice)
            await self.sleep(4 * RETRY_S)

    @verb
    async def remove(self, node: str, *among: str, stop: bool = True) -> None:
        """Commits a removal through whichever of these nodes leads, and stops the removed node."""
        await self.allow_removal(node)
        self.count_as_removed(node)
        await self._change(ChangeKind.REMOVE, node, among)
        if stop:
            await self.stop_removed(node)

    @verb
    async def stop_removed(self, node: str) -> None:
        """Also deletes its data, if it can only return empty."""
        self.count_as_removed(node)
        if node not in self._changes.stopped:
            await self._changes.stop(node)
            self._observer.stopped.add(node)
            self._cluster.attempt.killed.append(node)
            self.say(f"stop {node}, and delete its data" if self._changes.rejoins_empty else f"stop {node}")

    @verb
    async def start_removed(self, node: str) -> bool:
        """Returns True if the node then reports its status. One that is no member may exit instead."""
        self._check_removable(node)
        if node not in self.running:
            self.say(f"start {node}")
        await self._changes.start(node)
        self._observer.stopped.discard(node)
        is_member = any(node in (self[member].members or ()) for member in self.members)
        return await self.responds(node, self.recovery_s if is_member else max(2, 4 * self.election_s))

    @verb
    async def add(self, node: str, *, as_learner: bool = False) -> None:
        """Adds a removed node again, and waits until it has caught up.

        Some systems add only a node that runs, and others start only one that has been added."""
        self._check_removable(node)
        kind = ChangeKind.ADD_LEARNER if as_learner else ChangeKind.ADD
        if not self._changes.rejoins_empty:
            await self.start_removed(node)
        try:
            await self._change(kind, node, once=True)
        except NotReached:
            await self.start_removed(node)
            await self._change(kind, node)
        await self.rejoin(node)

    @verb
    async def add_while_down(self, node: str) -> None:
        """Adds a removed node without starting it, which `rejoin` does."""
        self._check_removable(node)
        await self._change(ChangeKind.ADD, node, once=True)

    @verb
    async def rejoin(self, node: str) -> None:
        """Starts a node that has been added. It may ask any member for the configuration, so all must have that."""
        await self.within(self.step_s, lambda: all(node in (self[each].members or ()) for each in self.members))
        if not await self.start_removed(node):
            raise NotReached(f"{node} had been added, but did not respond")
        goal = max(self[member].reached for member in self.members)
        if not await self.within(4 * self.election_s, lambda: self[node].reached >= goal):
            await self.start_removed(node)  # it may have exited at the entry of its removal
        self._observer.absent.discard(node)
        await self.settle()

    @verb
    async def demote(self, node: str) -> None:
        """Removes a follower, and adds it again as a learner that has caught up."""
        self.needs(LEARNERS)
        await self.remove(node)
        await self.add(node, as_learner=True)
        leader = await self.elect()
        await self.equal_logs()
        if not self[leader].has_learner(node):
            raise Unsupported("a learner that stays one", because=f"{leader} promoted {node} by itself")

    @verb
    async def promote(self, learner: str, *among: str) -> None:
        """Commits a promotion through whichever of these nodes leads."""
        self.needs(LEARNERS)
        self._check_removable(learner)
        await self._change(ChangeKind.PROMOTE, learner, among, once=True)

    @verb
    async def change_while_cut(
        self, leader: str, *groups: Nodes, remove: Nodes = (), promote: str | None = None, writes: int = 1
    ) -> CutOffChange:
        """Connects only these groups, and sends a leader removals or a promotion, and writes, before it notices.

        One of several changes may rightly be refused, so the node must be seen to lead after they have all arrived.
        They are repeated, because a leader in a joint configuration may take each only one step further."""
        kind = ChangeKind.PROMOTE if promote else ChangeKind.REMOVE
        nodes = [promote] if promote else list(remove)
        began_ns = self.now()
        before = self[leader]
        await self.allow_removal(*nodes)
        await self.connect_clients(leader, writes)
        changes: list[Change] = []
        sent_ns = 0
        earlier_writes = 0

        async def repeat() -> None:
            for node in 2 * nodes:
                await self._cluster.world.sleep(ARRIVAL_NS / 1e9)
                if self[leader].is_leader:
                    self._send_change(leader, kind, node)

        def send_once() -> None:
            nonlocal sent_ns, earlier_writes
            if changes:
                return
            earlier_writes = self._requests.writes_sent - 1  # the last one has had no response
            changes.extend(self._send_change(leader, kind, node) for node in nodes)
            sent_ns = self.now()
            if len(nodes) > 1:
                self._cluster.world.spawn(repeat(), name="changes")

        with self.polling_closely(leader):
            await self._write_during_cut(leader, writes, self.begin_connect(*groups), send_once)
        await self.outcomes(*changes)
        has_led = any(poll.is_leader and poll.sent > sent_ns + ARRIVAL_NS for poll in self.since(sent_ns, leader))
        await self.refresh(leader)
        longest = max(reversed(self.since(began_ns, leader)), key=lambda poll: (poll.end, -poll.term))
        # A request with an unknown outcome may have arrived after the step-down.
        has_arrived = (
            any(change.is_ok for change in changes)
            or self[leader].is_leader
            or longest.members != before.members
            or longest.uncommitted > self._requests.writes_sent - earlier_writes
        )
        if all(change.is_refused for change in changes) or not has_arrived or (len(changes) > 1 and not has_led):
            raise LostRace(f"{leader} refused the change, or may have stepped down before it arrived")
        return CutOffChange(longest, changes)

    @verb
    async def find_members(self) -> str:
        """Heals all faults, and stops the nodes that a change has removed. Returns the leader."""
        await self.outcomes(*self._changes.changes)
        await self.heal()
        leader = await self._complete_changes() if self._changes.changes else await self.elect()
        self._changes.changes.clear()
        removed = [node for node in self._changes.removable if self[leader].has_removed(node)]
        for node in removed:
            await self.stop_removed(node)
        return leader

    async def _complete_changes(self) -> str:
        """Returns a leader whose configuration is committed. A removed node may be in a later term.

        Some libraries stay in a joint configuration after a failover, until the change is requested again."""
        began_ns = self.now()
        running = [node for node in self.nodes if node not in self._changes.stopped]
        while self.now() < began_ns + 2 * self.recovery_s * 1e9:
            leader = await self.serve_among(running, RECOVERS, "all faults had ended")
            members = self[leader].members if await self.responds(leader, 1) else None  # it may have removed itself
            if members and leader in members and not members.outgoing and not self[leader].uncommitted:
                return leader
            if members and members.outgoing and self.now() > began_ns + 2 * self.election_s * 1e9:
                differing = set(members.voters) ^ set(members.outgoing)
                unfinished = [change for change in self._changes.changes if change.node in differing]
                if unfinished:
                    with suppress(TimedOut):
                        await self.outcomes(self._send_change(leader, unfinished[-1].kind, unfinished[-1].node))
            await self.sleep(2 * RETRY_S)
        raise NotReached("no leader completed the change")

    @verb
    async def agree(self) -> list[Poll]:
        """Heals all faults, and returns each member's status once all have a later write and one configuration."""
        await self.find_members()
        await self.refresh()
        committed = max(poll.reached for poll in self.since(0, *self.members))
        await self.settle()
        await self.within(LAG_NS / 1e9, lambda: all(self[node].reached > committed for node in self.members))

        def is_agreed() -> bool:
            used = {members for node in self.members if (members := self[node].members)}
            if len(used) != 1:
                return False
            [members] = used
            return not members.outgoing and {*members.voters, *members.learners} == set(self.members)

        if not await self.within(AGREEMENT_S, is_agreed):
            reports = [f"{node} used {self[node].members}" for node in self.members if self[node].members]
            raise Suspicious(f"after the changes {join_and(reports)}", AGREES)
        leader = await self.elect()
        self.say(f"all members use {self[leader].members}")
        return [self[node] for node in self.members]

    def all_vote(self) -> bool:
        """Returns True if there is a leader, and it has all nodes as voters."""
        leader = self.leader_among(*self.nodes)
        return leader is not None and all(self[leader].has_voter(node) for node in self.nodes)

    @verb
    async def restore_members(self) -> None:
        """Makes every node a voter again. No further scenario can be played if that fails."""
        for _ in range(3):
            try:
                await self._add_all_as_voters()
            except NotReached as reason:
                failure = reason
            else:
                return
        raise NotHealed(f"the members could not be restored: {failure}")

    async def _add_all_as_voters(self) -> None:
        leader = await self.find_members()
        promotion = ChangeKind.PROMOTE if self.has(LEARNERS) else ChangeKind.ADD
        for node in list(self._changes.removable):
            if self[leader].has_removed(node):
                await self.add(node)
            elif node not in self.members:
                await self.rejoin(node)
            leader = await self.elect()
            if self[leader].has_learner(node):
                leader = await self._change(promotion, node)
        await self.wait(self.all_vote, "no leader had all nodes as voters")
        await self._changes.finish()
