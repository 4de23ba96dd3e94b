"""The verbs that choose a leader, depose one, or stop an election halfway."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import product

from raftstorm.checkers.raft.records import LAG_NS, Poll
from raftstorm.harness.scenarios.cluster import RETRY_S, Nodes
from raftstorm.harness.scenarios.faults import (
    KILL,
    Fault,
)
from raftstorm.harness.scenarios.needs import (
    STATUS_WITHOUT_MAJORITY,
    TRANSFER,
)
from raftstorm.harness.scenarios.not_reached import NotReached
from raftstorm.harness.scenarios.stage.base import Links, names, verb
from raftstorm.harness.scenarios.stage.commits import CommitVerbs


class ElectionVerbs(CommitVerbs):
    @verb
    async def lead(self, node: str, *, after: str | None = None) -> None:
        """Makes a node the successor of the leader `after`, or of whichever leads. It leaves links cut.

        The node gets a newer log than its only neighbours have, so that it alone can win."""
        leader = after or await self.elect()
        if leader == node:
            return
        near, far = self.halves(leader, node)
        await self.connect([leader, *near])
        await self.commit(leader, *near)
        await self.connect([node, *far])
        winner = await self.elect(node, *far)
        if winner != node:
            raise NotReached(f"{winner} was elected instead of {node}")
        self.say(f"{node} leads term {self[node].term}")

    @verb
    async def steps_down(self, leader: str) -> bool:
        """Waits until a leader that is cut off gives up its role, unless this server has shown that it does not."""
        if self._cluster.has_step_down:
            await self.within(3 * self.election_s, lambda: not self[leader].is_leader)
        if self[leader].is_leader:
            self._cluster.has_step_down = False
        return not self[leader].is_leader

    @verb
    async def depose(self, leader: str, among: Nodes = ()) -> None:
        """Waits until a leader that is cut off has stepped down, or will at its next contact. Or else restarts it."""

        def is_deposed() -> bool:
            others = [node for node in among or self.nodes if node != leader and node in self.running]
            return not self[leader].is_leader or all(self[node].term > self[leader].term for node in others)

        if await self.within(4 * self.election_s, is_deposed):
            self.say(f"wait until the term of the leader {leader} is over")
        else:
            down = await self.kill(leader)
            await self.undo(down)

    @verb
    async def reelect(self, leader: str, absent: str) -> str:
        """Returns the leader of a further term, which does not know where the absent node's log diverges."""
        await self.connect()
        voters = self.others(absent)
        await self.depose(leader, voters)
        await self.connect(voters)
        return await self.commit(*voters)

    @verb
    async def lose_leader(self, leader: str, voters: Nodes) -> None:
        """Waits until these disconnected nodes have no leader, since many servers ignore candidates until then.

        A leader that never steps down grants no pre-vote, but usually a vote. So it is restarted only if that helps."""
        followers = [node for node in voters if node != leader]
        await self.within(3 * self.election_s, lambda: all(self[node].campaigns for node in followers))
        if leader not in voters or await self.steps_down(leader):
            return
        if self.has_pre_vote or self.attempt:
            self.needs(KILL, STATUS_WITHOUT_MAJORITY)
            await self.drop_messages(leader)

    @verb
    async def campaign(self, node: str, above: int = 0) -> Poll:
        """Waits until a node campaigns in a new term, above this one."""
        term = max(self[node].term, above)
        poll = await self.see(node, lambda each: each.term > term, f"{node} began no election")
        if poll.is_leader:
            raise NotReached(f"{node} was elected before its voters could be stopped")
        self.say(f"{node} campaigns in term {poll.term}")
        return poll

    @verb
    async def respond_once(self, candidate: str, helpers: Nodes, one_way: Links = ()) -> None:
        """Lets these nodes respond to a candidate, but not get what it sends next. The links `one_way` stay open."""
        open_links = list(one_way)
        pause = await self.pause(*helpers)
        await self.connect(*([candidate, helper] for helper in helpers), one_way=open_links)
        await self.sleep(2 * self.election_s)
        await self.connect(one_way=[*open_links, *product(helpers, [candidate])])
        await self.undo(pause)

    @verb
    async def pass_pre_vote(self, candidate: str, helpers: Nodes, one_way: Links = ()) -> Poll:
        """Lets a candidate get the pre-votes of these nodes, but not their votes. Returns its status then."""
        term = self[candidate].term
        await self.respond_once(candidate, helpers, one_way)
        await self.within(self.election_s, lambda: self[candidate].term > term)
        if self[candidate].term == term or not self[candidate].campaigns:
            raise NotReached(
                f"{candidate} began no term after {names(helpers)} woke up to its request for pre-votes",
                advice="If the server ignores late pre-votes, nothing needs to change. Otherwise play it again.",
            )
        self.say(f"{candidate} campaigns in term {self[candidate].term}")
        return self[candidate]

    @verb
    async def pause_before_term(self, node: str, term: int, pause: Fault) -> Fault:
        """Lets a paused node campaign alone until its next election will be in this term. Returns its new pause."""
        if self[node].term < term - 1:
            await self.undo(pause)
            await self.see(node, lambda poll: poll.term >= term - 1, f"{node} began no election")
            pause = await self.pause(*pause.stops)
        if self[node].term >= term:
            raise NotReached(f"{node} had passed term {term} before it could be stopped")
        return pause

    @contextmanager
    def transferring(self, leader: str, to: str) -> Iterator[list[str]]:
        """Keeps asking a node to hand over, for as long as it leads. Yields the errors, with "" for each success."""
        self.needs(TRANSFER)
        self._check_nodes([leader, to])
        errors: list[str] = []

        async def ask() -> None:
            while self._cluster.transfer is not None and self[leader].is_leader:
                errors.append(await self._cluster.transfer(leader, to))
                self._cluster.attempt.transfer_errors.append(errors[-1])
                await self._cluster.world.sleep(RETRY_S / 2)

        self.say(f"ask {leader} to hand over to {to}")
        with self._meanwhile(ask(), "transfer"):
            yield errors

    # Entries that cannot be committed

    @verb
    async def append(self, leader: str, count: int, *groups: Nodes, one_way: Links = ()) -> Poll:
        """Connects only these groups, and lets a leader without a majority append entries. Returns its longest log."""
        await self.connect_clients(leader, count)
        term = self[leader].term
        began_ns = self.now()
        cut = self.begin_connect(*groups, one_way=one_way)
        await self._write_during_cut(leader, count, cut)

        longest = max(self.since(began_ns, leader), key=lambda poll: (poll.end, poll.reached))
        cut_off = [
            self[node] for node in self.nodes if node != leader and (leader, node) not in self._cluster.links.open
        ]
        is_copied = any(poll.last_term == term and poll.end >= longest.end for poll in cut_off)
        if is_copied or not longest.uncommitted or longest.last_term not in (None, term):
            raise NotReached(f"{leader} appended no entry once it was cut off")
        self.say(f"{leader} appends up to entry {longest.end} in term {term}, and cannot commit")
        return longest

    async def _write_during_cut(
        self, leader: str, count: int, cut: Fault, first: Callable[[], object] | None = None
    ) -> None:
        """A leader may step down before the cut is verified. So the writes begin as soon as one gets no response.

        `first` is called before them, and cannot be repeated. On a busy machine, a write is often slow before the cut
        acts, and the last rule of the cut may come after the step-down. So the attempts take turns to wait for each."""
        key = self.new_key()
        timeout_s = self.election_s / 10 if first else min(2 * self._cluster.write_s, self.election_s / 5)
        is_cut = False
        if first and self.attempt % 2 == 0:
            is_cut = bool(await self.within(self.recovery_s, cut.is_in_place))
        while self[leader].is_leader:
            is_cut = is_cut or cut.is_verified
            probe = self._requests.write(leader, key)
            if not await self.within(0 if is_cut else timeout_s, probe.done):
                if first:
                    first()
                for _ in range(count - 1):
                    # One key is quicker to read back, but a server that locks it appends only the first write.
                    self._requests.write(leader, self.new_key() if self.attempt else key)
                await self.within(self.recovery_s, lambda: cut.is_verified or probe.done())  # noqa: B023
            if is_cut or not probe.is_ok:
                break

        await self.confirm(cut)
        if not is_cut:  # a write that was only slow may have got through
            self._requests.write(leader, key)
            await self.sleep(LAG_NS / 2e9)
        await self.within(self.election_s, lambda: self[leader].uncommitted >= count or not self[leader].is_leader)
        await self.refresh()

    @verb
    async def diverge(self, stale: int, committed: int) -> tuple[Poll, str]:
        """Leaves the leader cut off with `stale` entries of its own, while the others commit different ones.

        Returns its status with the longest log, and the new leader."""
        old_leader = await self.elect()
        followers = self.others(old_leader)
        longest = await self.append(old_leader, stale, followers)
        new_leader = await self.commit(*followers, count=committed, one_by_one=True)
        return longest, new_leader
