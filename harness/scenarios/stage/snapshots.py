"""The verbs that lead to snapshots, predict them and wait for them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios import progress
from raftstorm.harness.scenarios.cluster import CONCURRENT_REQUESTS, Nodes, SnapshotRhythm
from raftstorm.harness.scenarios.faults import (
    Fault,
)
from raftstorm.harness.scenarios.needs import (
    FREQUENT_SNAPSHOTS,
    SNAPSHOTS,
)
from raftstorm.harness.scenarios.not_reached import NotReached, Unsupported
from raftstorm.harness.scenarios.stage.base import names, verb
from raftstorm.harness.scenarios.stage.elections import ElectionVerbs

HEARTBEAT_SIZES: Final = (140, 200, 300, 450, 700, 1000)
SNAPSHOT_WRITES: Final = (24, 12, 24, 60, 120, 360)
"""The batches after which a leader should have taken a snapshot."""
SNAPSHOT_WRITE_INTERVAL_S: Final = 0.04
"""Many servers look only now and then whether a snapshot is due."""
SLOW_SNAPSHOT_S: Final = 4.0
SMALL_CHUNK_BYTES: Final = 4000
APPROACHES: Final = 8
MIN_APPROACH_S: Final = 30.0
DUE_SNAPSHOT_S: Final = 0.6
"""How long a server gets to take a snapshot that is expected, before the next write."""
ADDED_BYTES: Final = 400
"""What the keys of `add_keys` take at least."""
KEEP_FEW_ENTRIES: Final = "Give the server a `safe` parameter with which it keeps few entries behind its snapshot."


class ExpectedSnapshot(NamedTuple):
    end: int
    """The last index that it is likely to cover."""
    after: int
    """That of the snapshot before it."""


class SlowSnapshots(NamedTuple):
    round_trip_s: float
    limit_s: float
    """How long such a snapshot may take."""
    delay: Fault


class SnapshotVerbs(ElectionVerbs):
    def _need_snapshots(self) -> None:
        """`needs` would also object while `log_entries()` fails, as it does on a node that is down."""
        if self._cluster.snapshot_index is None:
            self.needs(SNAPSHOTS)

    async def _covered(self, node: str, above: int) -> int:
        if self._cluster.snapshot_index is None:
            return 0
        return await self._cluster.snapshot_index(node, above)

    @verb
    async def snapshot_index(self, node: str) -> int:
        """Returns the last index that a node's snapshot is known to cover, from its status or from its log."""
        self._need_snapshots()
        await self.refresh(node)  # the log is read only as far as the latest status goes
        index = 0
        while (later := await self._covered(node, index)) > index:
            index = later
        return index

    @verb
    async def has_compacted(self, node: str, index: int) -> bool:
        """Returns True if a node shows that it may have to send a snapshot instead of this entry."""
        is_covered = await self._covered(node, index - 1) >= index
        return is_covered and not await self._cluster.keeps_entry(node, index)

    @verb
    async def compact(self, among: Nodes, beyond: int) -> int:
        """Commits until all these nodes have a snapshot well beyond an index. Returns the lowest such snapshot.

        A node that could catch up from their logs might take a snapshot itself, and seem to have been sent one."""
        self._need_snapshots()
        goal = beyond + self._cluster.kept_entries
        for count in SNAPSHOT_WRITES:
            await self.commit(*among, count=count)
            for _ in range(5):
                lowest = min([await self._covered(node, goal) for node in among])
                if lowest > goal and not any([await self._cluster.keeps_entry(node, beyond + 1) for node in among]):
                    self.say(f"the snapshots of {names(among)} cover entry {lowest}")
                    await self.drop_messages(*self.others(*among))  # those may be the entries that it is to miss
                    return lowest
                await self.sleep(0.1)
        what = f"smaller snapshot settings: {sum(SNAPSHOT_WRITES)} writes did not compact the log"
        self._cluster.no_snapshots = what
        raise Unsupported(what, FREQUENT_SNAPSHOTS)

    @verb
    async def next_snapshot(self, node: str, *, unless: Callable[[], object] = bool) -> None:
        """Commits one write at a time, until a node takes a snapshot or `unless()` is true."""
        index = await self.snapshot_index(node)
        deadline_ns = self.now() + self.recovery_s * 1e9
        with self.writing(interval_s=SNAPSHOT_WRITE_INTERVAL_S):
            while not unless() and await self._covered(node, index) <= index:
                if self.now() > deadline_ns:
                    text = f"{node} took no snapshot after entry {index}"
                    raise NotReached(text, is_final=True, advice=FREQUENT_SNAPSHOTS)
                await self.sleep(SNAPSHOT_WRITE_INTERVAL_S / 2)

    @verb
    async def approach_snapshot(self, node: str, share: float) -> int:
        """Commits until at most this share of the entries between a node's snapshots is left. Returns how many."""
        if not self._cluster.snapshot_span:
            await self.next_snapshot(node)
            index = await self.snapshot_index(node)
            await self.next_snapshot(node)
            await self.refresh(node)
            self._cluster.snapshot_span = self[node].reached - index

        left = max(1, round(share * self._cluster.snapshot_span))
        for _ in range(APPROACHES):
            leader = await self.elect()
            await self.refresh(leader)
            index = await self.snapshot_index(node)
            goal = index + self._cluster.snapshot_span - left
            if goal < self[leader].end:
                await self.commit(count=left)
            elif goal > self[leader].end:
                await self.commit(count=goal - self[leader].end)
            await self.equal_logs()
            await self.glance()
            if self[leader].end == goal and await self.snapshot_index(node) == index:
                return left
            if self[leader].end == goal:  # the writes that have measured the span went on after the snapshot was due
                self._cluster.snapshot_span -= left
        raise NotReached(f"the snapshots of {node} could not be predicted")

    @verb
    async def expect_snapshot(self, node: str, entries_left: int) -> ExpectedSnapshot:
        """Commits until the logs end so many entries before a node's next snapshot is likely to end."""
        for _ in range(APPROACHES):
            earlier = await self.snapshot_index(node)
            if rhythm := self._cluster.snapshot_rhythm:
                if await self._commit_up_to(earlier + rhythm.period - entries_left):
                    return ExpectedSnapshot(earlier + rhythm.period, earlier)
                if rhythm.due - rhythm.period > rhythm.period - entries_left:
                    because = f"{node} keeps {rhythm.due - rhythm.period} entries behind each snapshot"
                    raise Unsupported("a shorter log", KEEP_FEW_ENTRIES, because=because, may_be_chance=True)
            await self.reach_snapshot(node, after=earlier)
        raise NotReached(f"the snapshots of {node} could not be predicted")

    async def _commit_up_to(self, index: int) -> bool:
        """Returns True if the leader's log then ends there. A write may take more than one entry."""
        while True:
            leader = await self.elect()
            await self.glance()
            missing = index - self[leader].end
            if missing <= 0:
                await self.equal_logs()
                return missing == 0
            await self.commit(count=max(1, missing // 2))

    @verb
    async def reach_snapshot(self, node: str, *among: str, after: int) -> int:
        """Commits until a node has a snapshot beyond the index `after`, and no entry more. Returns its last index."""
        self._need_snapshots()
        rhythm = self._cluster.snapshot_rhythm
        has_written = False
        deadline_ns = self.now() + max(MIN_APPROACH_S, 2 * self.recovery_s) * 1e9
        while True:
            # Many servers look only now and then whether a snapshot is due.
            is_due = rhythm is not None and self[node].reached == after + rhythm.due
            wait_s = (DUE_SNAPSHOT_S if is_due else SNAPSHOT_WRITE_INTERVAL_S) * (1 + 2 * self.attempt)
            if await self._takes_snapshot(node, after, wait_s):
                index = await self.snapshot_index(node)
                if has_written:
                    self._cluster.snapshot_rhythm = SnapshotRhythm(index - after, self[node].reached - after)
                elif rhythm and index != after + rhythm.period:
                    self._cluster.snapshot_rhythm = None
                return index
            if self.now() > deadline_ns:
                text = f"{node} took no snapshot after entry {after}"
                raise NotReached(text, is_final=True, advice=FREQUENT_SNAPSHOTS)
            await self._commit_one_on(node, among)
            has_written = True

    async def _commit_one_on(self, node: str, among: Nodes) -> None:
        before = self[node].reached
        leader = await self.commit(*among)
        await self.within(self.election_s, lambda: self[node].reached >= max(before + 1, self[leader].end))

    async def _takes_snapshot(self, node: str, after: int, seconds: float) -> bool:
        deadline_ns = self.now() + seconds * 1e9
        while await self._covered(node, after) <= after:
            if self.now() >= deadline_ns:
                return False
            await self.sleep(SNAPSHOT_WRITE_INTERVAL_S / 2)
        return True

    @verb
    async def installed(self, node: str, index: int, *, seconds: float = 0) -> Poll:
        """Waits until a node that is behind gets a snapshot of this index or a later one."""
        self._need_snapshots()
        poll = await self.see(node, lambda each: each.reached >= index, f"{node} got no snapshot", seconds=seconds)
        if await self._covered(node, index - 1) < index:
            self._cluster.kept_entries *= 6
            advice = "Give the server a `safe` parameter with which a leader keeps few entries behind its snapshot."
            raise NotReached(f"{node} caught up from the leader's log, without a snapshot", advice=advice)
        self.say(f"{node} has a snapshot that covers entry {index}")
        return poll

    @verb
    async def add_keys(self, *among: str) -> None:
        """Makes a snapshot larger than any heartbeat."""
        batches = 4
        for _ in range(batches):
            leader = await self.elect(*among)
            await self._cluster.write_through(leader, [self.new_key() for _ in range(CONCURRENT_REQUESTS)])
        self.say(f"write {plural(batches * CONCURRENT_REQUESTS, 'new key')}")

    @verb
    async def enlarge_snapshots(self) -> int:
        """Writes many keys, and large values if the client allows that. Returns about how many bytes those take."""
        await self.add_keys()
        leader = await self.elect()
        writes = self._requests.write_large_values(leader)
        await self.responses(leader, writes)
        size_bytes: int = sum(write.invocation.value for write in writes)
        return size_bytes + ADDED_BYTES

    @verb
    async def slow_down_snapshots(self, node: str, *, round_trips: int = 0) -> SlowSnapshots:
        """Writes large values, if the client allows that, and delays the messages to a node.

        A limit on the bandwidth would also keep the heartbeats waiting. The delay lets a snapshot of so many round
        trips take a few seconds at most. Without that number, it is derived from the size, as if chunks were small."""
        senders = self.others(node)
        leader = await self.elect(*senders)
        writes = self._requests.write_large_values(leader)
        await self.responses(leader, writes)
        size_bytes = sum(write.invocation.value for write in writes)
        round_trips = round_trips or max(1, size_bytes // SMALL_CHUNK_BYTES)
        round_trip_s = min(self.delay_s(0.4), round(SLOW_SNAPSHOT_S / round_trips, 3))
        delay = await self._delay(self._links_between(senders, [node]), round_trip_s)
        # A leader may send only one chunk with each heartbeat.
        chunk_s = round_trip_s + self.election_s / progress.HEARTBEATS_PER_ELECTION
        return SlowSnapshots(round_trip_s, self.step_s + round_trips * chunk_s, delay)

    @verb
    async def size_above_heartbeat(self) -> int:
        """Returns a `min_bytes` with which `hold_connection` catches nothing from an idle leader."""
        if self._cluster.above_heartbeat:
            return self._cluster.above_heartbeat
        for size in HEARTBEAT_SIZES:
            await self.settle()
            leader = await self.elect()
            follower = self.others(leader)[0]
            hold = await self.hold_connection(leader, follower, size)
            await self.sleep(self.election_s)
            await self.undo(hold)
            if hold.affected_traffic == 0:
                self._cluster.above_heartbeat = size
                return size
        raise Unsupported(f"heartbeats of less than {HEARTBEAT_SIZES[-1]} bytes")
