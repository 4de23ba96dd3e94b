"""The verbs of scenarios.

Most scenarios split a leader's followers into two `halves`. The leader has a bare majority with either half, and so has
any node of one half with the other half. That makes the same steps work for three and for five nodes.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from itertools import groupby, permutations, product
from random import Random
from typing import Any, Final, TypeVar

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.overload import Overload
from raftstorm.checkers.raft.member_changes import ChangeKind
from raftstorm.checkers.raft.records import LAG_NS, Poll
from raftstorm.checkers.raft.scenario_log import NodeState, Step
from raftstorm.harness.nemesis.catch_up import MAX_RETRANSMISSION_S
from raftstorm.harness.scenarios.faults import (
    DISK,
    KILL,
    KINDS,
    PACKETS,
    PARTITION,
    PAUSE,
    POWER,
    UNVERIFIED,
    Fault,
    Faults,
)
from raftstorm.harness.scenarios.links import Links
from raftstorm.harness.scenarios.member_requests import MemberRequests
from raftstorm.harness.scenarios.observer import WAIT_INTERVAL_S, NotReached, Observer, TimedOut, Unsupported, campaigns
from raftstorm.harness.scenarios.requests import EXPIRING, Request, Requests
from raftstorm.harness.world.load_meter import LoadMeter

T = TypeVar("T")
Nodes = Sequence[str]
CONCURRENT_REQUESTS: Final = 12
RETRY_S: Final = 0.05
WAKE_UP_S: Final = 2.0
"""Nodes that have been without a leader for this long, and for three elections, get requests."""
OVERLOADED_LIMITS: Final = 4
"""On an overloaded machine, a wait for progress takes up to this many times its limit."""
MIN_STALL_S: Final = 0.15
ARMING_S: Final = 0.25
"""How long it usually takes until a disk waits for the sync in which it is to lose power."""
SNAPSHOT_WRITES: Final = (24, 12, 24, 60, 120, 360)
"""The batches after which a leader should have taken a snapshot."""
CRASHES, SNAPSHOTS, FIVE_NODES, TRANSFER = "crashes", "snapshots", "five nodes", "transfer_leadership()"
READS: Final = "linearizable reads"
FRESH_READS: Final = "linearizable or sequential reads"
REAL_NODES: Final = "real nodes"
SLOW_CLOCK: Final = "--drift within what --drift-bound allows"
MEMBER_CHANGES, LEARNERS = "add_member() and remove_member()", "add_learner() and promote_learner()"
MEMBER_NEEDS: Final = ("voters", MEMBER_CHANGES, LEARNERS)
LONE_START: Final = "a server that reports its status after a restart without a majority"
"""What a scenario may need, besides fields and kinds of fault."""


def _state_of(poll: Poll) -> NodeState:
    by_term = ([*entries] for _, entries in groupby(poll.log, key=lambda entry: entry.term))
    log = [(entries[0].term, entries[0].position, entries[-1].position) for entries in by_term]
    return NodeState(poll.role, poll.term, poll.reached, poll.last_index, log, poll.snapshot_index)


@dataclass
class Stage:
    observer: Observer
    faults: Faults
    requests: Requests
    narrate: Callable[[Step], None]
    recovery_s: float
    snapshot_index: Callable[[str, int], Awaitable[int]] | None
    """Returns the last index that a node's snapshot covers, if that is above the given one."""
    keeps_entry: Callable[[str, int], Awaitable[bool]]
    """Returns True if a node shows that its log still has an entry."""
    log_error: Callable[[], str]
    """Returns why `log_entries()` last failed, unless it has worked since."""
    transfer: Callable[[str, str], Awaitable[str]] | None
    """Asks the first node once to hand over to the second. Returns the client's error, if there is one."""
    checks_reads: bool
    rng: Random
    unawaited: Collection[str]
    """The nodes that do not promise to catch up."""
    is_backing_off: Callable[[], Awaitable[bool]] | None
    is_real: bool
    failover_s: float | None
    """The longest outage that is promised while one node is faulty."""
    seed: int | None
    """It chooses the steps of a scenario that has many. With None, all are played."""
    meter: LoadMeter
    promises: Callable[[str], bool]
    """Takes what `not_promised` does, such as the id of an invariant."""
    voters: Collection[str]
    """The nodes that have campaigned or led."""
    on_timeout: Callable[[Stage, int], Awaitable[None]]
    """Called before a wait gives up, with the time since which the connected majority has failed requests."""
    slow_clocks: Sequence[str]
    """The nodes whose monotonic clocks are slower than the others, by no more than leases must allow for."""
    member_requests: MemberRequests | None = None
    attempt: int = 0
    election_s: float = 0.0
    """How long the cluster takes to replace a leader."""
    above_heartbeat: int = 0
    """A number of bytes that an idle leader does not send at once."""
    has_pre_vote: bool = False
    has_step_down: bool = True
    """False if a leader has kept its role for long without a majority."""
    no_snapshots: str = ""
    """What the server needs in order to take snapshots, if it has taken none."""
    starts_alone: bool = True
    """False if a server that restarts without a majority does not respond."""
    progress: set[str] = field(default_factory=set)
    """The invariants about progress that have held in this scenario (progress.py)."""

    def __post_init__(self) -> None:
        self.nodes, self.now = self.observer.nodes, self.observer.world.now
        self.within, self.since = self.observer.within, self.observer.since
        self._cut: Fault | None = None
        self.links = Links(self.nodes)
        self._write_s = RETRY_S
        self._kept_entries = 10
        """How many of the entries that its snapshot covers a leader is assumed to keep."""
        self.quorum = len(self.nodes) // 2 + 1

    # What the nodes report

    def __getitem__(self, node: str) -> Poll:
        return self.observer.latest[node]

    @property
    def members(self) -> list[str]:
        return self.observer.members

    def others(self, *nodes: str) -> list[str]:
        """Returns the remaining members in random order."""
        rest = [node for node in self.members if node not in nodes]
        return self.rng.sample(rest, len(rest))

    def halves(self, leader: str, *first: str) -> tuple[list[str], list[str]]:
        followers = [*first, *self.others(leader, *first)]
        return followers[: len(followers) // 2], followers[len(followers) // 2 :]

    def reports(self, name: str) -> bool:
        return any(getattr(poll, name) not in (None, []) for poll in self.observer.polls)

    @property
    def shows_snapshots(self) -> bool:
        return self.reports("snapshot_index") or self.reports("entries")

    def needs(self, *names: str) -> None:
        """Raises Unsupported unless the set-up has all these fields, kinds of fault and other things."""
        lacking = self._lacking()
        missing = (lacking[name] if name in lacking else not self.reports(name) and name for name in names)
        if texts := [text for text in missing if isinstance(text, str) and text]:
            raise Unsupported(f"needs {join_and(texts)}", texts)

    def _lacking(self) -> dict[str, object]:
        """Maps each need other than a field to the words for what is missing, or to a false value."""
        error = f" (which failed: {self.log_error()})" if self.log_error() else ""
        has_snapshots = self.snapshot_index is not None and (self.reports("snapshot_index") or not error)
        changes = self.member_requests.membership.change_kinds if self.member_requests else ()
        return {
            MEMBER_CHANGES: not changes and MEMBER_CHANGES,
            LEARNERS: ChangeKind.PROMOTE not in changes and LEARNERS,
            FIVE_NODES: len(self.nodes) < 5 and FIVE_NODES,
            TRANSFER: self.transfer is None and TRANSFER,
            READS: not self.checks_reads and f"the promise of {READS}",
            FRESH_READS: not self.requests.fresh_modes and f"the promise of {FRESH_READS}",
            REAL_NODES: not self.is_real and REAL_NODES,
            SLOW_CLOCK: not self.slow_clocks and SLOW_CLOCK,
            **{name: name not in self.requests.expiring and f"the workload {name}" for name in EXPIRING},
            LONE_START: not self.starts_alone and LONE_START,
            SNAPSHOTS: self.no_snapshots if has_snapshots else f"snapshot_index or log_entries(){error}",
            CRASHES: self.crash_kind not in self.faults.kinds and f"{KILL} faults",
            **{kind: kind not in self.faults.kinds and f"{kind} faults" for kind in KINDS},
        }

    def say(self, text: str) -> None:
        running = self.observer.latest.keys() - self.observer.stopped
        states = {node: _state_of(self[node]) if node in running else None for node in self.nodes}
        self.narrate(Step(self.now(), text, states))

    def states_at(self, time_ns: int) -> dict[str, NodeState | None]:
        latest = {poll.node: poll for poll in self.observer.polls if poll.polled <= time_ns}
        return {node: _state_of(latest[node]) if node in latest else None for node in self.nodes}

    def connected_majority(self) -> list[str]:
        """Returns a majority that nothing keeps from committing, or an empty list."""
        running = [node for node in self.nodes if node not in self.observer.stopped]
        group = self.links.closed_group(running, self.quorum)
        return [] if self.observer.absent or self.faults.may_hinder(group) else group

    def overload_since(self, time_ns: int) -> Overload | None:
        """A stall of half an election is enough to change the leader, or the order of two messages."""
        return self.meter.overload_since(time_ns, stall_s=max(MIN_STALL_S, self.election_s / 2))

    def is_overdue(self, since_ns: int, limit_s: float) -> bool:
        """Returns True once a wait for progress should end. It goes on while overload may be the reason."""
        waited_s = (self.now() - since_ns) / 1e9
        if waited_s <= limit_s:
            return False
        return waited_s > OVERLOADED_LIMITS * limit_s or not self.meter.overload_since(since_ns, limit_s=limit_s)

    # Waiting

    async def wait(self, condition: Callable[[], T | None], otherwise: str, seconds: float | None = None) -> T:
        return await self._wait_with_requests(condition, otherwise, seconds, self.connected_majority())

    async def _wait_with_requests(
        self, condition: Callable[[], T | None], otherwise: str, seconds: float | None, electors: Nodes
    ) -> T:
        """Some systems stop their timers while they are idle, and elect a leader only once a request arrives."""
        seconds = seconds or self.observer.limit_s
        deadline_ns, led_ns = self.now() + seconds * 1e9, self.now()
        idle_ns = max(WAKE_UP_S, 3 * self.election_s) * 1e9
        requests = list[Request]()
        while not (result := await self.within(min(WAKE_UP_S / 4, (deadline_ns - self.now()) / 1e9), condition)):
            if self.now() >= deadline_ns:
                has_asked = requests and {*electors} == {*self.connected_majority()}
                await self.on_timeout(self, (requests[0].invocation.time or 0) if has_asked else self.now())
                raise TimedOut(otherwise, seconds)
            if not electors or self.observer.leader(electors) or any(each.is_ok for each in requests):
                led_ns, requests = self.now(), []
            elif self.now() > led_ns + idle_ns:
                requests += self.wake_up(electors, requests[0].key if requests else self.requests.new_key())
        return result

    def wake_up(self, nodes: Nodes, key: str) -> list[Request]:
        """Sends a write to each of these nodes that runs, unless it has not answered the last one."""
        busy = {each.invocation.node for each in self.requests.pending if each.key == key} | self.observer.stopped
        return [self.requests.write(node, key) for node in nodes if node not in busy]

    @contextmanager
    def polling_closely(self, node: str) -> Iterator[None]:
        """Meanwhile, each poll of this node is recorded, even if it has no news."""

        async def hasten() -> None:
            while True:
                self.observer.hasten(node)
                await self.observer.world.sleep(WAIT_INTERVAL_S)

        task = self.observer.world.spawn(hasten(), name="polls")
        try:
            yield
        finally:
            task.cancel()

    async def sleep(self, seconds: float) -> None:
        await self.within(seconds, bool)

    async def look(self) -> None:
        """Keeps the cluster as it is until polls can prove which nodes lack a vote or an entry."""
        await self.observer.refresh()
        await self.sleep(LAG_NS / 1e9)
        await self.observer.refresh()

    async def glance(self) -> None:
        """Like `look`, for a state that ends with the next timeout. Most statuses are not even half as late."""
        await self.sleep(LAG_NS / 2e9)
        await self.observer.refresh()

    async def equal_logs(self) -> None:
        """Gives the followers a moment to get the last entry."""
        await self.within(
            self.election_s, lambda: len({(self[node].end, self[node].reached) for node in self.members}) == 1
        )

    async def steps_down(self, leader: str) -> bool:
        """Waits until a leader that is cut off gives up its role, unless this server has shown that it does not."""
        await self.within(3 * self.election_s * self.has_step_down, lambda: self[leader].role != "leader")
        self.has_step_down &= self[leader].role != "leader"
        return self[leader].role != "leader"

    async def has_compacted(self, node: str, index: int) -> bool:
        """Returns True if a node shows that it may have to send a snapshot instead of this entry."""
        is_covered = self.snapshot_index is not None and await self.snapshot_index(node, index - 1) >= index
        return is_covered and not await self.keeps_entry(node, index)

    async def see(self, nodes: Nodes, shows: Callable[[Poll], object], otherwise: str, since_ns: int = 0) -> Poll:
        """Waits for a poll of one of these nodes, which may also be any since `since_ns`."""
        since_ns = since_ns or min(self[node].polled for node in nodes)
        return await self.wait(lambda: next(filter(shows, self.since(since_ns, *nodes)), None), otherwise)

    async def elect(self, *among: str) -> str:
        """Waits until one of these nodes leads."""
        among = among or tuple(self.nodes)
        otherwise = f"{join_and(sorted(among))} elected no leader"
        electors = [node for node in among if node not in self.observer.absent]
        return await self._wait_with_requests(lambda: self.observer.leader(among), otherwise, None, electors)

    async def follow(self, node: str) -> str:
        """Waits until a node is in the term of a leader, and returns that leader."""

        def leader() -> str | None:
            found = self.observer.leader(self.nodes)
            return found if found and self[found].term == self[node].term and not campaigns(self[node]) else None

        return await self.wait(leader, f"{node} followed no leader")

    # Faults

    async def connect(self, *groups: Nodes, one_way: Iterable[tuple[str, str]] = ()) -> None:
        """Leaves only the links within these groups, which may overlap."""
        await self.replace_cut(self.begin_cut(groups, [*one_way]), groups)

    def begin_cut(self, groups: Sequence[Nodes], one_way: Sequence[tuple[str, str]] = ()) -> Fault | None:
        kept = {*one_way, *(link for group in groups for link in permutations(group, 2))}
        self.links.leave_open(kept, self.now())
        sides = [*map(sorted, groups), *([node] for node in self.nodes if all(node not in group for group in groups))]
        if not (links := [link for link in permutations(self.nodes, 2) if link not in kept]):
            return None
        are_disjoint = sum(map(len, sides)) == len(self.nodes) and not one_way
        return self.faults.begin(PARTITION, **({"groups": sides} if are_disjoint else {"links": links}))

    async def replace_cut(self, cut: Fault | None, groups: Sequence[Nodes]) -> None:
        await self.faults.replace_cut(self._cut, cut)
        self._cut = cut
        self._tell_cut(cut, groups)

    @asynccontextmanager
    async def cutting(self, *groups: Nodes, one_way: Iterable[tuple[str, str]] = ()) -> AsyncIterator[None]:
        """Like `connect`, for steps that cannot wait until the cut is verified. It must open no link.

        They begin as soon as its rules are in place, and the attempt fails afterwards if it had no effect."""
        cut = self.begin_cut(groups, [*one_way])
        assert cut is not None
        await self.observer.wait(lambda: self.faults.is_applied(cut), UNVERIFIED, self.recovery_s)
        self._tell_cut(cut, groups)
        yield
        await self.faults.replace_cut(self._cut, cut)
        self._cut = cut

    def _tell_cut(self, cut: Fault | None, groups: Sequence[Nodes]) -> None:
        connected = "; ".join(join_and(sorted(group)) for group in groups)
        text = f"connect {f'only {connected}' if cut else 'all nodes'}" if groups else "disconnect all nodes"
        one_way = [f"{sender} to {to}" for sender, to in sorted(self.links.open) if (to, sender) not in self.links.open]
        self.say(f"{text}, but let messages pass from {join_and(one_way)}" if one_way else text)

    async def inject(self, text: str, kind: str, **details: Any) -> Fault:
        fault = await self.faults.inject(kind, **details)
        self.say(text)
        return fault

    async def pause(self, *nodes: str) -> Fault:
        """Messages wait for a paused node, and its term stands still."""
        return await self.inject(f"pause {join_and(nodes)}", PAUSE, nodes=nodes)

    @property
    def crash_kind(self) -> str:
        return POWER if POWER in self.faults.kinds else KILL

    async def drop_messages(self, *nodes: str) -> None:
        """A cut only delays what TCP carries. Restarting the nodes that are cut off loses that, if they can start."""
        running = [node for node in nodes if node not in self.observer.stopped]
        if running and KILL in self.faults.kinds and self.starts_alone:
            await self.undo(await self.kill(*running))

    async def kill(self, *nodes: str) -> Fault:
        """This is for a step that only needs a restart. A power failure would let other bugs end the scenario."""
        await self.requests.disconnect(*nodes)
        return await self.inject(f"kill {join_and(nodes)}", KILL, nodes=nodes)

    async def crash(self, *nodes: str) -> Fault:
        if self.crash_kind == KILL:
            return await self.kill(*nodes)
        await self.requests.disconnect(*nodes)
        return await self.inject(f"cut the power of {join_and(nodes)}", POWER, nodes=nodes)

    async def crash_in_next_sync(self, node: str) -> Fault:
        """`faults.confirm` waits for the crash."""
        fault = self.faults.begin(POWER, nodes=[node], torn=True)
        await self.sleep(ARMING_S * (1 + 2 * self.attempt))
        self.say(f"let {node} lose power during its next sync")
        return fault

    async def slow_disk(self, node: str, seconds: float) -> Fault:
        text = f"let each sync of {node} take {seconds * 1000:.0f} ms"
        return await self.inject(text, DISK, nodes=[node], shape="slow", sync_s=round(seconds, 3))

    def delay_s(self, share: float) -> float:
        """Each attempt shortens a delay, since a server may give up on its peers' responses sooner."""
        return round(share * self.election_s / (1 + self.attempt / 2), 3)

    async def delay(self, senders: Nodes, receivers: Nodes, share: float = 0.2) -> Fault:
        """Delays messages by this share of an election: long enough for a poll to see each, and too short for one."""
        seconds = self.delay_s(share)
        links = [link for link in product(senders, receivers) if link[0] != link[1]]
        text = f"delay the messages from {join_and([f'{one} to {to}' for one, to in links])} by {seconds * 1000:.0f} ms"
        if self._cut is not None and self.links.open.isdisjoint(links):  # a fault can be verified only on an open link
            links += sorted(self.links.open)[:1]
        return await self.inject(text, PACKETS, links=links, delay_s=seconds)

    async def hold(self, senders: Nodes, receivers: Nodes) -> Fault:
        """Holds messages back until the fault is undone."""
        text = f"hold the messages from {join_and(senders)} to {join_and(receivers)}"
        return await self.inject(text, PACKETS, links=[*product(senders, receivers)], clogged=True)

    async def undo(self, *faults: Fault) -> None:
        crashed = [node for fault in faults if fault.result and fault.result.f in (KILL, POWER) for node in fault.stops]
        is_alone = bool(crashed) and self._cut is not None and all(link[0] not in crashed for link in self.links.open)
        if is_alone:
            self.needs(LONE_START)
        for result in (fault.result for fault in faults if fault.result and not fault.stops):
            self.say(
                f"end the {result.f} fault on {join_and(result.value['targets'])}"
            )  # its effect precedes its proof
        try:
            await self.faults.undo(*faults, seconds=max(self.observer.limit_s, self.recovery_s / 3))
        except NotReached:
            self.starts_alone &= not is_alone
            raise
        for fault in (each for each in faults if each.stops):
            names, verb = join_and(fault.stops), "runs" if len(fault.stops) == 1 else "run"
            self.say(f"repair the disk of {names}" if fault.kind == DISK else f"{names} {verb} again")

    async def restart(self, down: Fault) -> Poll:
        """Begins to undo a crash of a node without a majority, and returns its first poll.

        By the time that `undo` has verified a restart, the node may be a candidate."""
        began_ns = self.now()
        down.lifecycle.give_up()
        if not await self.within(
            max(self.observer.limit_s, self.recovery_s / 3),
            lambda: all(self[node].sent > began_ns for node in down.stops),
        ):
            self.starts_alone = False
            self.needs(LONE_START)
        return self[down.stops[0]]

    async def heal(self) -> None:
        if self.faults.active:
            # The repair of a disk would start its server, so the faults that stop one end first.
            first = (each for each in self.faults.active if each is self._cut or (each.stops and each.kind != DISK))
            await self.faults.undo(*first)
            await self.faults.undo(*self.faults.active)
            self.say("heal all faults")
        self.links.open_all(self.now())
        self._cut = None

    async def wait_for_tcp(self) -> None:
        """A cut acts until TCP's next retransmission, and the next cut would put that off for twice as long.

        Call it only without a cut, since that would keep TCP backing off."""
        if self.is_backing_off is not None and await self.is_backing_off():
            self.say("wait until TCP resends what the partitions have dropped")
            deadline_ns = self.now() + MAX_RETRANSMISSION_S * 1e9
            while self.now() < deadline_ns and await self.is_backing_off():
                await self.sleep(10 * RETRY_S)
        self.links.forget_cuts()

    # Requests

    async def responses(self, leader: str, requests: Sequence[Request]) -> int:
        """Waits for these requests while the node leads. Returns how many have succeeded."""

        def is_over() -> bool:
            return self[leader].role != "leader" or all(each.completion for each in requests)

        await self.within(self.recovery_s, is_over)
        return sum(each.is_ok for each in requests)

    async def commit(self, *among: str, count: int = 1, key: str | None = None, together: bool = True) -> str:
        """Commits entries through whichever of these nodes leads, and returns that node.

        Unless they go `together`, each has its own key, and tells the followers that the previous one is committed."""
        key, remaining, progress_ns = key or self.requests.new_key(), count, self.now()
        asked_ns = 0  # since when the leader of a connected majority has failed each write
        while remaining:
            leader = await self.elect(*among)
            asked_ns = (asked_ns or self.now()) if leader in self.connected_majority() else 0
            keys = [key] * min(remaining, CONCURRENT_REQUESTS) if together else [self.requests.new_key()]
            if done := await self.write_through(leader, keys):
                remaining, progress_ns, asked_ns = remaining - done, self.now(), 0
            elif self.now() > progress_ns + self.observer.limit_s * 1e9:
                await self.on_timeout(self, asked_ns or self.now())
                raise TimedOut(f"{leader} led, but acknowledged no write", self.observer.limit_s)
            else:
                await self.sleep(RETRY_S)
        await self.tell_commit(leader, count)
        return leader

    async def write_through(self, leader: str, keys: Sequence[str]) -> int:
        """Writes these keys at the same time. Returns how many writes have succeeded."""
        began_ns = self.now()
        done = await self.responses(leader, [self.requests.write(leader, key) for key in keys])
        if done:
            self._write_s = (self.now() - began_ns) / 1e9
        return done

    async def tell_commit(self, leader: str, count: int) -> None:
        await self.observer.refresh(leader)
        self.say(f"{leader} commits {plural(count, 'write')} in term {self[leader].term}")

    async def connect_clients(self, leader: str, count: int) -> None:
        """Connecting may take a request, which a node that is paused or cut off would not serve."""
        if self.requests.connected(leader) < count:
            key = self.requests.new_key()
            await self.responses(leader, [self.requests.read(leader, key) for _ in range(count)])

    async def append(
        self,
        leader: str,
        count: int,
        *groups: Nodes,
        one_way: Sequence[tuple[str, str]] = (),
        first: Callable[[], object] | None = None,
    ) -> Poll:
        """Connects only these groups, and lets a leader without a majority append entries. Returns its longest log.

        A leader may step down before the partition is verified. So writes begin as soon as one goes unanswered.
        `first` is called before them, and cannot be repeated. On a busy machine, a write is often slow before the cut
        acts, and the last rule of the cut may come after the step-down. So the attempts take turns to wait for each."""
        timeout_s = self.election_s / 10 if first else min(2 * self._write_s, self.election_s / 5)
        await self.connect_clients(leader, count)
        key = self.requests.new_key()
        began_ns, term, cut = self.now(), self[leader].term, self.begin_cut(groups, one_way)
        assert cut is not None
        writes, was_cut = list[Request](), False
        if first and self.attempt % 2 == 0:
            was_cut = bool(await self.within(self.recovery_s, lambda: self.faults.is_applied(cut)))
        while self[leader].role == "leader" and all(each.is_ok for each in writes[:1]):
            was_cut, writes = was_cut or cut.result is not None, [self.requests.write(leader, key)]
            if not await self.within(0 if was_cut else timeout_s, writes[0].done):
                if first:
                    first()
                # One key is quicker to read back, but a server that locks it appends only the first write.
                keys = [self.requests.new_key() if self.attempt else key for _ in range(count - 1)]
                writes += [self.requests.write(leader, each) for each in keys]
                await self.within(self.recovery_s, lambda: cut.result or writes[0].completion)  # noqa: B023
            if was_cut:
                break
        await self.replace_cut(cut, groups)
        if not was_cut:  # a write that was only slow may have got through
            self.requests.write(leader, key)
            await self.sleep(LAG_NS / 2e9)
        await self.within(self.election_s, lambda: self[leader].uncommitted >= count or self[leader].role != "leader")
        await self.observer.refresh()
        longest = self._appended_alone(leader, term, began_ns)
        self.say(f"{leader} appends up to entry {longest.end} in term {term}{'' if first else ', and cannot commit'}")
        return longest

    def _appended_alone(self, leader: str, term: int, began_ns: int) -> Poll:
        """Returns a leader's longest log, which must end with an entry that the nodes behind the cut lack."""
        longest = max(self.since(began_ns, leader), key=lambda poll: (poll.end, poll.reached))
        cut_off = [node for node in self.nodes if node != leader and (leader, node) not in self.links.open]
        is_copied = any(self[node].last_term == term and self[node].end >= longest.end for node in cut_off)
        if is_copied or not longest.uncommitted or longest.last_term not in (None, term):
            raise NotReached(f"{leader} appended no entry once it was cut off")
        return longest

    @contextmanager
    def transferring(self, leader: str, to: str) -> Iterator[list[str]]:
        """Keeps asking a node to hand over, for as long as it leads. Yields the errors, with "" for each success."""

        async def ask() -> None:
            while self.transfer is not None and self[leader].role == "leader":
                errors.append(await self.transfer(leader, to))
                await self.observer.world.sleep(RETRY_S / 2)

        self.say(f"ask {leader} to hand over to {to}")
        errors: list[str] = []
        task = self.observer.world.spawn(ask(), name="transfer")
        try:
            yield errors
        finally:
            task.cancel()

    # Sequences that several scenarios share

    async def lead(self, node: str) -> None:
        leader = await self.elect()
        if leader != node:
            await self.succeed(leader, node)

    async def succeed(self, leader: str, node: str) -> None:
        """Gives a node a newer log than its only neighbours have, so that it alone can win."""
        near, far = self.halves(leader, node)
        await self.connect([leader, *near])
        await self.commit(leader, *near)
        await self.connect([node, *far])
        if (winner := await self.elect(node, *far)) != node:
            raise NotReached(f"{winner} was elected instead of {node}")
        self.say(f"{node} leads term {self[node].term}")

    async def depose(self, leader: str, among: Nodes = ()) -> None:
        """Waits until a leader that is cut off has stepped down, or will at its next contact. Or else kills it."""

        def is_deposed() -> bool:
            running = set(among or self.nodes) - {leader} - self.observer.stopped
            return self[leader].role != "leader" or all(self[node].term > self[leader].term for node in running)

        if not await self.within(4 * self.election_s, is_deposed):
            await self.undo(await self.kill(leader))
        else:
            self.say(f"wait until the term of the leader {leader} is over")

    async def diverge(self, stale: int, committed: int) -> tuple[Poll, str]:
        """Leaves the leader cut off with `stale` entries of its own, while the others commit different ones.

        Returns its poll, and the new leader."""
        rest = self.others(old := await self.elect())
        longest = await self.append(old, stale, rest)
        return longest, await self.commit(*rest, count=committed, together=False)

    async def reelect(self, leader: str, absent: str) -> str:
        """Returns the leader of a further term, which does not know where the absent node's log diverges."""
        await self.connect()
        await self.depose(leader, rest := self.others(absent))
        await self.connect(rest)
        return await self.commit(*rest)

    async def await_snapshots(self) -> None:
        """Finds out whether the server compacts its log before a node is left hundreds of entries behind."""
        if not await self.has_compacted(await self.elect(), 1):
            await self.compact(self.nodes, 0)

    async def compact(self, among: Nodes, beyond: int) -> int:
        """Commits until all these nodes have a snapshot well beyond an index. Returns the lowest such snapshot.

        A node that could catch up from their logs might take a snapshot itself, and seem to have been sent one."""
        assert self.snapshot_index is not None
        needed, beyond = beyond + 1, beyond + self._kept_entries
        for count in SNAPSHOT_WRITES:
            await self.commit(*among, count=count)
            for _ in range(5):
                lowest = min([await self.snapshot_index(node, beyond) for node in among])
                if lowest > beyond and not any([await self.keeps_entry(node, needed) for node in among]):
                    self.say(f"the snapshots of {join_and(sorted(among))} cover entry {lowest}")
                    await self.drop_messages(*self.others(*among))  # those may be the entries that it is to miss
                    return lowest
                await self.sleep(0.1)
        self.no_snapshots = f"smaller snapshot settings: {sum(SNAPSHOT_WRITES)} writes did not compact the log"
        raise Unsupported(f"needs {self.no_snapshots}")

    async def installed(self, node: str, index: int) -> Poll:
        """Waits until a node that is behind gets a snapshot of this index or a later one."""
        assert self.snapshot_index is not None
        poll = await self.see([node], lambda each: each.reached >= index, f"{node} got no snapshot")
        if await self.snapshot_index(node, index - 1) < index:
            self._kept_entries *= 6
            raise NotReached(f"needs a smaller setting for the entries that a leader keeps: {node} got no snapshot")
        self.say(f"{node} has a snapshot that covers entry {index}")
        return poll
