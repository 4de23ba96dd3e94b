"""The verbs of scenarios, for ours and for those of users alike.

What differs between servers, and what must be retried, belongs here, so that a scenario reads as a plain story. The
verbs check their arguments, because a mistake in a scenario must be reported with its line, and never as a finding.

Three facts about real clusters shape them:

- A fault takes up to half a second to verify, in which a leader may step down. So some verbs can begin without waiting.
- A cut only delays what TCP carries. A message is lost only if its receiver restarts.
- No request makes a node campaign, and its timer is random. But messages wait for a paused node, and a paused node
  begins no election. So voters are paused while a candidate asks, and wake up to its request.
"""

from __future__ import annotations

import inspect
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import wraps
from itertools import permutations, product
from random import Random
from typing import Any, Concatenate, Final, NamedTuple, NoReturn, ParamSpec, TypeVar

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.faults.outcomes import was_unseen
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.catalog import invariant_id
from raftstorm.checkers.raft.configurations import STEADY_NS
from raftstorm.checkers.raft.member_changes import RESULTS, Change, ChangeKind
from raftstorm.checkers.raft.polled_invariants import AGREES, EVEN_COMMITS, MAJORITY, PROGRESS_RULES, RECOVERS, SERVES
from raftstorm.checkers.raft.records import LAG_NS, Poll
from raftstorm.checkers.raft.scenario_log import Stall
from raftstorm.harness.plugins.node.capabilities import DiskFailure
from raftstorm.harness.scenarios import progress
from raftstorm.harness.scenarios.cluster import CONCURRENT_REQUESTS, RETRY_S, WAKE_UP_S, Cluster, Nodes
from raftstorm.harness.scenarios.faults import (
    CLOCK,
    DISK,
    KILL,
    MEMBERSHIP,
    PACKETS,
    PARTITION,
    PAUSE,
    POWER,
    UNVERIFIED,
    Fault,
    NotHealed,
)
from raftstorm.harness.scenarios.member_requests import MemberRequests
from raftstorm.harness.scenarios.needs import (
    DELETE,
    FREQUENT_SNAPSHOTS,
    LACKS,
    LEARNERS,
    MEMBER_CHANGES,
    SNAPSHOTS,
    STATUS_WITHOUT_MAJORITY,
    TRANSFER,
    with_implied,
)
from raftstorm.harness.scenarios.not_reached import LostRace, NotReached, Suspicious, TimedOut, Unsupported
from raftstorm.harness.scenarios.observer import WAIT_INTERVAL_S
from raftstorm.harness.scenarios.requests import LEASES, SESSIONS, Request
from raftstorm.harness.scenarios.sweep import MAX_STEPS

T = TypeVar("T")
P = ParamSpec("P")
Links = Iterable[tuple[str, str]]

ARMING_S: Final = 0.25
"""How long it usually takes until a disk waits for the call in which it is to lose power."""
ARRIVAL_NS: Final = 25_000_000
"""A change of the members gets this long to reach its node over a new connection, and to be handled."""
AGREEMENT_S: Final = 5 * STEADY_NS / 1e9
"""In this time, the checks during a scenario prove that nodes use different configurations."""
CHANGE_ELECTIONS: Final = 4
"""The timeout of a change of the members. A leader that is cut off may never respond."""
HEARTBEAT_SIZES: Final = (140, 200, 300, 450, 700, 1000)
READ_INTERVAL_S: Final = 0.03
WAITING_READS: Final = 8
"""A leader that wakes up may step down at any moment, and only the reads before that test it."""
SNAPSHOT_WRITES: Final = (24, 12, 24, 60, 120, 360)
"""The batches after which a leader should have taken a snapshot."""
SNAPSHOT_WRITE_INTERVAL_S: Final = 0.04
"""Many servers look only now and then whether a snapshot is due."""
SLOW_SNAPSHOT_S: Final = 4.0
SMALL_CHUNK_BYTES: Final = 4000
APPROACHES: Final = 8
LOST_STEPS: Final = 3
"""A sweep ends its attempt once so many of its rounds have missed their situation."""


class CutOffChange(NamedTuple):
    longest: Poll
    """The status in which the leader's log was longest."""
    changes: list[Change]


class SlowSnapshots(NamedTuple):
    round_trip_s: float
    limit_s: float
    """How long such a snapshot may take."""
    delay: Fault


def names(nodes: Iterable[str]) -> str:
    """Returns a text such as "n1, n2 and n3"."""
    return join_and(sorted(nodes))


def _verb(
    method: Callable[Concatenate[Stage, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Stage, P], Coroutine[Any, Any, T]]:
    """Notes each call of an async verb, so that the next verb can tell if `await` was missing."""

    @wraps(method)
    def begin(stage: Stage, /, *arguments: P.args, **named: P.kwargs) -> Coroutine[Any, Any, T]:
        attempt = stage._cluster.attempt
        attempt.check_awaited()
        coroutine = method(stage, *arguments, **named)
        frame = inspect.currentframe()
        caller = frame.f_back if frame else None
        place = f" (at {caller.f_code.co_filename}:{caller.f_lineno})" if caller else ""
        attempt.latest_verb = coroutine, f"stage.{method.__name__}(){place}"
        return coroutine

    return begin


class Stage:
    """Steers a Raft cluster. A verb that waits raises NotReached if it waits in vain. Times are in nanoseconds."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._observer = cluster.observer
        self._faults = cluster.faults
        self._requests = cluster.requests
        self.nodes: Sequence[str] = tuple(cluster.nodes)
        self.quorum = cluster.quorum
        """The size of a majority of all nodes."""
        self.recovery_s = cluster.recovery_s
        self.failover_s = cluster.failover_s
        """The longest outage that is promised while one node is faulty, if any."""
        self.lock_ttl_s = cluster.requests.lock_ttl_s
        self.request_timeout_s = cluster.requests.timeout_s
        self.slow_clocks = cluster.slow_clocks
        """The nodes whose clocks run slower than the others."""

    # The set-up

    @property
    def election_s(self) -> float:
        """About how long the cluster takes to replace a leader."""
        return self._cluster.election_s

    @property
    def step_s(self) -> float:
        """How long a verb waits before it gives up."""
        return self._observer.limit_s

    @property
    def attempt(self) -> int:
        """The number of this attempt, from 0."""
        return self._cluster.attempt.number

    @property
    def rng(self) -> Random:
        """Random numbers that the run's seed determines."""
        return self._cluster.rng

    @property
    def has_pre_vote(self) -> bool:
        """True if the server was seen to ask for pre-votes before it raises its term."""
        return self._cluster.has_pre_vote

    @property
    def shows_snapshots(self) -> bool:
        """True if the statuses would tell that a node has taken a snapshot."""
        return self._cluster.reports("snapshot_index") or self._cluster.reports("entries")

    def has(self, need: str) -> bool:
        """Returns True if the set-up has something that `needs=` takes."""
        return self._lacking([need]) is None

    def needs(self, *needs: str) -> None:
        """Ends the scenario unless the set-up has all these."""
        if reason := self._lacking(needs):
            raise reason

    def _lacking(self, needs: Sequence[str]) -> Unsupported | None:
        for need in needs:
            if need not in LACKS:
                raise ValueError(f"{need!r} is not one of the needs {', '.join(LACKS)}")
        lacks = [self._cluster.lack_of(need) for need in with_implied(tuple(needs))]
        missing = list(dict.fromkeys(lack for lack in lacks if lack is not None))
        return Unsupported.lacking(missing) if missing else None

    def promises(self, rule: str) -> bool:
        """Returns False if the system has withdrawn the invariant with this title or id."""
        return self._cluster.promises(invariant_id(rule))

    def must_catch_up(self, node: str) -> bool:
        """Returns False if the system does not promise that this node follows its leader."""
        return node not in self._cluster.unawaited

    def commit_quorum(self, voters: int) -> int:
        """Returns how many of so many voters must have an entry. Some libraries need only half of an even number."""
        if self.promises(EVEN_COMMITS):
            return voters // 2 + 1
        return (voters + 1) // 2

    # What must have happened. The steps go on in any case, since they may still show harm.

    def require(self, condition: object, otherwise: str | NotReached) -> None:
        """The attempt can pass only if this is true. `otherwise` says what has not happened."""
        attempt = self._cluster.attempt
        if not condition and attempt.unmet is None:
            attempt.unmet = otherwise if isinstance(otherwise, NotReached) else NotReached(otherwise)

    def needs_to_pass(self, *needs: str) -> None:
        """Keeps the scenario from passing if the set-up lacks one of these. Its steps go on, and may find a bug."""
        if reason := self._lacking(needs):
            self.require(False, reason)

    def suspect(self, condition: object, what: str, rule: str = "") -> None:
        """Reports what no correct server does, unless an earlier requirement was not met.

        `rule` is the title or id of an invariant."""
        self.require(not condition, Suspicious(what, rule))

    def report_stall(self, rule: str, node: str, since: int, text: str) -> NoReturn:
        """Ends the scenario as a violation of a rule about progress, unless the machine was overloaded."""
        self._check_nodes([node])
        raise progress.Stalled(Stall(_progress_rule(rule), node, since, self.now(), text))

    def say(self, text: str) -> None:
        """Adds a step to the report."""
        if not isinstance(text, str):  # it would make the stored run unreadable
            raise TypeError(f"a step must be a text, not {text!r:.60}")
        self._cluster.say(text)

    # Nodes, and what they report

    def __getitem__(self, node: str) -> Poll:
        """Returns a node's latest status."""
        if node not in self.nodes:
            raise ValueError(f"{node!r} is not one of the nodes {', '.join(self.nodes)}")
        return self._observer.latest[node]

    @property
    def members(self) -> list[str]:
        """The nodes that have not been removed."""
        return self._observer.members

    @property
    def running(self) -> list[str]:
        """The nodes that are neither down nor paused."""
        return [node for node in self.nodes if node not in self._observer.stopped]

    @property
    def polls(self) -> list[Poll]:
        """All statuses of this attempt, in order."""
        return self.since(self._cluster.attempt.began_ns, *self.nodes)

    def since(self, time: int, *nodes: str) -> list[Poll]:
        """Returns the statuses of these nodes from this time on."""
        return self._observer.since(time, *nodes)

    def after(self, poll: Poll) -> list[Poll]:
        """Returns the later statuses of the same node."""
        return self.since(poll.polled + 1, poll.node)

    def leader_among(self, *nodes: str) -> str | None:
        """Returns the node that leads the highest term which any of these is in, without waiting."""
        return self._observer.leader(nodes)

    def others(self, *nodes: str) -> list[str]:
        """Returns the remaining members, in an order that the seed chooses."""
        self._check_nodes(set(nodes))
        rest = [node for node in self.members if node not in nodes]
        return self.rng.sample(rest, len(rest))

    def halves(self, leader: str, *first: str) -> tuple[list[str], list[str]]:
        """Splits the other members into two halves. The first half begins with `first`."""
        followers = [*first, *self.others(leader, *first)]
        middle = len(followers) // 2
        return followers[:middle], followers[middle:]

    def _check_nodes(self, nodes: Iterable[str]) -> list[str]:
        self._cluster.attempt.check_awaited()
        if isinstance(nodes, str):
            raise TypeError(f"expected a list of nodes, such as [{nodes!r}]")
        given = list(nodes)
        for node in given:
            if node not in self.nodes:
                raise ValueError(f"{node!r} is not one of the nodes {', '.join(self.nodes)}")
        if len(set(given)) < len(given):
            raise ValueError(f"a node is named twice in {given}")
        return given

    def _check_running(self, nodes: Nodes) -> None:
        if not self._check_nodes(nodes) or not self._observer.stopped.isdisjoint(nodes):
            raise ValueError("expected at least one node, and none that is paused or down already")

    # Waiting

    def now(self) -> int:
        """Returns the time in nanoseconds of the run."""
        return self._cluster.world.now()

    def is_overdue(self, since: int, limit_s: float) -> bool:
        """Returns True once a wait for progress should end. It goes on while overload may be the reason."""
        return self._cluster.is_overdue(since, limit_s)

    def was_overloaded(self, since: int) -> bool:
        """Returns True if the machine has stalled since this time."""
        return self._cluster.overload_since(since) is not None

    @_verb
    async def sleep(self, seconds: float) -> None:
        """Waits. `election_s` is about the duration of an election."""
        if seconds >= ARMING_S:
            self.say(f"wait {seconds:.3g} s")
        await self._observer.sleep(seconds)

    @_verb
    async def within(self, seconds: float, condition: Callable[[], T | None]) -> T | None:
        """Returns the first true value of `condition()`, or None after this time."""
        return await self._observer.within(seconds, _not_async(condition))

    @_verb
    async def wait(self, condition: Callable[[], T | None], otherwise: str, seconds: float | None = None) -> T:
        """Returns the first true value of `condition()`. `otherwise` says what has not happened."""
        electors = self._cluster.connected_majority()
        return await self._wait_with_requests(_not_async(condition), otherwise, seconds or self.step_s, electors)

    async def _wait_with_requests(
        self, condition: Callable[[], T | None], otherwise: str, seconds: float, electors: Nodes
    ) -> T:
        """Some systems stop their timers while they are idle, and elect a leader only once a request arrives."""
        led_ns = self.now()
        deadline_ns = led_ns + seconds * 1e9
        idle_ns = max(WAKE_UP_S, 3 * self.election_s) * 1e9
        wake_ups: list[Request] = []
        while True:
            left_s = (deadline_ns - self.now()) / 1e9
            if result := await self._observer.within(min(WAKE_UP_S / 4, left_s), condition):
                return result
            if self.now() >= deadline_ns:
                has_asked = wake_ups and set(electors) == set(self._cluster.connected_majority())
                await progress.require_majority(self._cluster, wake_ups[0].sent if has_asked else self.now())
                raise TimedOut(otherwise, seconds)
            if not electors or self.leader_among(*electors) or any(write.is_ok for write in wake_ups):
                led_ns = self.now()
                wake_ups = []
            elif self.now() > led_ns + idle_ns:
                key = wake_ups[0].key if wake_ups else self.new_key()
                wake_ups += self._cluster.write_to_each(electors, key)

    @_verb
    async def see(
        self, node: str, shows: Callable[[Poll], object], otherwise: str, *, since: int = 0, seconds: float = 0
    ) -> Poll:
        """Waits for a status of this node that `shows` something. With `since`, it may be any from then on."""
        since = since or self[node].polled
        return await self.wait(lambda: next(filter(shows, self.since(since, node)), None), otherwise, seconds)

    @_verb
    async def refresh(self, *nodes: str) -> None:
        """Waits for a new status of these nodes, or else of all members that run."""
        await self._observer.refresh(*self._check_nodes(nodes))

    @_verb
    async def responds(self, node: str, seconds: float) -> bool:
        """Returns True if a node reports a new status within this time."""
        self._check_nodes([node])
        began_ns = self.now()

        def has_responded() -> bool:
            if self[node].sent >= began_ns:
                return True
            self._observer.hasten(node)
            return False

        return bool(await self._observer.within(seconds, has_responded))

    @_verb
    async def look(self) -> None:
        """Keeps the cluster as it is until the statuses can prove which nodes lack a vote or an entry."""
        await self.refresh()
        await self._observer.sleep(LAG_NS / 1e9)
        await self.refresh()

    @_verb
    async def glance(self) -> None:
        """Like `look`, for a state that ends with the next timeout. Most statuses are not even half as late."""
        await self._observer.sleep(LAG_NS / 2e9)
        await self.refresh()

    @_verb
    async def equal_logs(self) -> None:
        """Gives the followers a moment to get the last entry."""

        def are_equal() -> bool:
            return len({(self[node].end, self[node].reached) for node in self.members}) == 1

        await self.within(self.election_s, are_equal)

    @contextmanager
    def _meanwhile(self, coroutine: Coroutine[Any, Any, None], name: str) -> Iterator[None]:
        with self._cluster.world.background() as tasks:
            tasks.spawn(coroutine, name=name)
            yield

    @contextmanager
    def polling_closely(self, node: str) -> Iterator[None]:
        """Meanwhile, each status of this node is recorded, even if it has no news."""

        async def hasten() -> None:
            while True:
                self._observer.hasten(node)
                await self._cluster.world.sleep(WAIT_INTERVAL_S)

        with self._meanwhile(hasten(), "polls"):
            yield

    # Links

    @_verb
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

    @_verb
    async def delay(self, senders: Iterable[str], receivers: Iterable[str], share: float = 0.2) -> Fault:
        """Delays messages by this share of an election: long enough for a poll to see each, and too short for one."""
        if not self.delay_s(share) > 0:
            raise ValueError(f"share must be above 0, not {share!r}")
        return await self._delay(self._links_between(senders, receivers), self.delay_s(share))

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

    @_verb
    async def hold(self, senders: Nodes, receivers: Nodes) -> Fault:
        """Holds messages back until the fault is undone."""
        links = self._links_between(senders, receivers)
        text = f"hold the messages from {names(senders)} to {names(receivers)}"
        return await self._inject(text, PACKETS, links=links, clogged=True)

    @_verb
    async def hold_connection(self, sender: str, receiver: str, min_bytes: int = 1) -> Fault:
        """Holds only the next connection that carries so many bytes at once. Messages on others overtake it."""
        links = self._links_between([sender], [receiver])
        what = "data" if min_bytes == 1 else f"{min_bytes} bytes at once"
        text = f"hold the next connection on which {sender} sends {receiver} {what}"
        return await self._inject(text, PACKETS, links=links, connection=1, min_bytes=min_bytes)

    @_verb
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

    # Processes, disks and clocks

    @_verb
    async def pause(self, *nodes: str) -> Fault:
        """Messages wait for a paused node, and its term stands still."""
        self._check_running(nodes)
        return await self._inject(f"pause {names(nodes)}", PAUSE, nodes=nodes)

    @_verb
    async def kill(self, *nodes: str) -> Fault:
        """This is for a step that only needs a restart. A power failure would let other bugs end the scenario."""
        self._check_running(nodes)
        await self._requests.disconnect(*nodes)
        fault = await self._inject(f"kill {names(nodes)}", KILL, nodes=nodes)
        self._cluster.attempt.killed += nodes
        return fault

    @_verb
    async def crash(self, *nodes: str) -> Fault:
        """Cuts the power, which loses what was not synced. It only kills if the set-up has no power faults."""
        if not self.has(POWER):
            return await self.kill(*nodes)
        self._check_running(nodes)
        await self._requests.disconnect(*nodes)
        return await self._inject(f"cut the power of {names(nodes)}", POWER, nodes=nodes)

    @_verb
    async def crash_in_next_sync(self, node: str) -> Fault:
        """Returns before the crash, for which `confirm` waits. It comes after a few seconds if there is no sync."""
        crash = self._begin_on([node], POWER, torn=True)
        await self._observer.sleep(ARMING_S * (1 + 2 * self.attempt))
        self.say(f"let {node} lose power during its next sync")
        return crash

    @_verb
    async def crash_after_disk_calls(self, node: str, calls: int) -> Fault:
        """Like `crash_in_next_sync`, once so many writes, syncs and changes of files have passed."""
        crash = self._begin_on([node], POWER, after_effects=calls)
        await self._observer.sleep(ARMING_S / 2 * (1 + 2 * self.attempt))
        self.say(f"let {node} lose power at its disk call {calls + 1}")
        return crash

    def _begin_on(self, nodes: Nodes, kind: str, **details: Any) -> Fault:
        self.needs(kind)
        return self._faults.begin(kind, nodes=self._check_nodes(nodes), **details)

    @_verb
    async def slow_disk(self, node: str, seconds: float) -> Fault:
        """Lets each sync of the node take this long."""
        self._check_nodes([node])
        text = f"let each sync of {node} take {seconds * 1000:.0f} ms"
        return await self._inject(text, DISK, nodes=[node], shape="slow", sync_s=round(seconds, 3))

    @_verb
    async def fail_disk(self, node: str, calls: str) -> Fault:
        """Lets a node's "writes" or "syncs" fail. Its server may exit, and `undo` then restarts it."""
        self._check_running([node])
        failures = {"writes": DiskFailure.WRITES, "syncs": DiskFailure.SYNCS}
        if calls not in failures:
            raise ValueError(f'calls must be "writes" or "syncs", not {calls!r}')
        return await self._inject(f"let the {calls} of {node} fail", DISK, nodes=[node], shape=failures[calls].value)

    @_verb
    async def jump_clock(self, nodes: Nodes, seconds: float) -> Fault:
        """Sets the wall clocks of these nodes forward, or back if `seconds` is negative. They may be paused."""
        return await self.confirm(self.begin_jump_clock(nodes, seconds))

    def begin_jump_clock(self, nodes: Nodes, seconds: float) -> Fault:
        """Does not wait for the proof, since a lease could be over by then."""
        jump = self._begin_on(nodes, CLOCK, offset_s=seconds)
        direction = "forward" if seconds > 0 else "back"
        self.say(f"set the wall clock of {names(nodes)} {direction} by {abs(seconds):g} s")
        return jump

    # Ending faults

    @_verb
    async def confirm(self, fault: Fault) -> Fault:
        """Waits until a fault that has only begun is verified."""
        self._check_active([fault])
        if fault.kind == PARTITION:
            await self._replace_cut(fault, fault.pending_step)
            return fault
        return await self._faults.confirm(fault)

    def _check_active(self, faults: Sequence[Fault]) -> None:
        self._cluster.attempt.check_awaited()
        if any(fault not in self._faults.active for fault in faults):
            raise ValueError("undo() takes what a verb such as delay(), pause() or kill() has returned, and only once")

    def begin_undo(self, fault: Fault) -> None:
        """Does not wait for the proof. `undo` must follow."""
        self._check_active([fault])
        fault.lifecycle.give_up()

    @_verb
    async def undo(self, *faults: Fault) -> None:
        """Ends these faults at the same time."""
        self._check_active(faults)
        crashed = [
            node for fault in faults if fault.is_verified and fault.kind in (KILL, POWER) for node in fault.stops
        ]
        has_link = any(sender in crashed for sender, _ in self._cluster.links.open)
        is_lone_start = bool(crashed) and self._cluster.cut is not None and not has_link
        if is_lone_start:
            self.needs(STATUS_WITHOUT_MAJORITY)
        for fault in faults:
            if fault.result and not fault.stops:  # its effect comes before its proof
                self.say(f"end the {fault.kind} fault on {join_and(fault.result.value['targets'])}")

        try:
            await self._faults.undo(*faults, seconds=self._restart_s)
        except NotReached:
            if not is_lone_start:
                raise
            self._cluster.note_lone_start(has_responded=False)  # the next attempt may do without
            text = f"{names(crashed)} reported no status after a restart without a majority"
            raise NotReached(text, advice=LACKS[STATUS_WITHOUT_MAJORITY].remedy) from None
        if is_lone_start:
            self._cluster.note_lone_start(has_responded=True)
        for fault in faults:
            self._after_undo(fault)

    def _after_undo(self, fault: Fault) -> None:
        if fault is self._cluster.cut:
            self._cluster.cut = None
        if fault.kind == PARTITION:
            self._note_open_links()
        if fault.kind == CLOCK and fault.ending is not None and was_unseen(fault.ending):
            # The jump of a paused node is verified only as it ends.
            raise NotReached("the paused server was not seen to run with the wrong clock")
        if fault.stops and fault.kind == DISK:
            self.say(f"repair the disk of {names(fault.stops)}")
        elif fault.stops:
            self.say(f"{names(fault.stops)} {'runs' if len(fault.stops) == 1 else 'run'} again")

    def _note_open_links(self) -> None:
        """Another cut may have begun before one was undone."""
        cuts = [fault for fault in self._faults.active if fault.kind == PARTITION]
        if cuts:
            self._cluster.links.leave_open(cuts[-1].open_links, self.now())
        else:
            self._cluster.links.open_all(self.now())

    @property
    def _restart_s(self) -> float:
        return max(self.step_s, self.recovery_s / 3)

    @_verb
    async def begin_restart(self, down: Fault) -> Poll:
        """Begins to undo a crash of a node without a majority, and returns its first status. `undo` must follow.

        By the time that `undo` has verified a restart, the node may be a candidate."""
        began_ns = self.now()
        self.begin_undo(down)
        if not await self.within(self._restart_s, lambda: all(self[node].sent > began_ns for node in down.stops)):
            self._cluster.note_lone_start(has_responded=False)
            self.needs(STATUS_WITHOUT_MAJORITY)
            raise TimedOut(f"{names(down.stops)} reported no status after a restart", self._restart_s)
        return self[down.stops[0]]

    @_verb
    async def restart_alone(self, crash: Fault, partners: Nodes = ()) -> Poll:
        """Cuts all links and undoes a crash. Returns the node's first status, which shows what it had on its disk.

        A server that reports none without a majority is connected to these partners instead, or to all nodes."""
        await self.confirm(crash)
        if self.has(STATUS_WITHOUT_MAJORITY):
            await self.connect()
        else:
            await self.connect(dict.fromkeys([*crash.stops, *(partners or self.nodes)]))
        await self._requests.disconnect(*crash.stops)
        began_ns = self.now()
        await self.undo(crash)
        await self.look()
        return self.since(began_ns, crash.stops[0])[0]

    @_verb
    async def restart_with_log(self, crash: Fault, before: Poll) -> Poll:
        """Like `restart_alone`, for a node that must still have what it had committed at the status `before`."""
        after = await self.restart_alone(crash)
        if after.last_index is not None and after.end < before.reached:
            what = f"{after.node} had committed entry {before.reached}, and came back with a log up to {after.end}"
            raise Suspicious(what, "Log recovery")
        return after

    @_verb
    async def drop_messages(self, *nodes: str) -> None:
        """Restarts nodes that are cut off, if they can start alone. That loses what TCP still has for them."""
        running = [node for node in self._check_nodes(nodes) if node in self.running]
        if running and self.has(KILL) and self.has(STATUS_WITHOUT_MAJORITY):
            down = await self.kill(*running)
            await self.undo(down)

    @_verb
    async def heal(self) -> None:
        """Ends all faults, and waits until TCP has resent what the cuts have dropped."""
        await self._cluster.end_faults()

    @_verb
    async def settle(self) -> None:
        """Heals all faults, and requires that every node catches up."""
        await progress.settle(self._cluster)

    # Requests, none of which waits for its response

    def new_key(self, *, deletable: bool = False, read_mode: str | None = None) -> str:
        """Returns a key that is read back at the end. `read_mode` is one of `follower_read_modes`."""
        if read_mode is None:
            return self._requests.new_key(deletable=deletable and self.has(DELETE))
        prefixes = {mode: prefix for prefix, mode in self._requests.fresh_modes.items()}
        return self._requests.new_key(prefix=prefixes[read_mode])

    @property
    def follower_read_modes(self) -> list[str]:
        """The read modes in which a client must see its own write at any node."""
        return list(dict.fromkeys(self._requests.fresh_modes.values()))

    def _check_key(self, key: str) -> str:
        if key not in self._requests.keys and key not in self._requests.expiring_keys:
            raise ValueError(f"{key!r} is not the key of an earlier write()")
        return key

    def _say_sent(self, request: Request) -> Request:
        """Of a series of like requests, only the first is a step."""
        kind = request.invocation.f, request.node
        if kind != self._cluster.attempt.latest_request:
            self.say(f"send {request.node} a request to {request.invocation.f} {request.key}")
            self._cluster.attempt.latest_request = kind
        return request

    def write(self, node: str, key: str | None = None) -> Request:
        """Sends a node a write of a new value. Without `key`, it takes a new one."""
        self._check_nodes([node])
        key = self._check_key(key) if key else self.new_key()
        return self._say_sent(self._requests.write(node, key))

    def read(self, node: str, key: str, *, after: Request | None = None) -> Request:
        """Sends a node a read. With `after`, that request's client sends it, with the log index that it has seen."""
        self._check_nodes([node])
        return self._say_sent(self._requests.read(node, self._check_key(key), after=after))

    def read_strongly(self, node: str, key: str, *, at_least: int = 1) -> list[Request]:
        """Sends reads in each mode that must see every write. Many servers use a lease without saying so."""
        self._check_nodes([node])
        self._check_key(key)
        modes = self._requests.strong_modes
        if not modes:
            return [self.read(node, key)]
        reads: list[Request] = []
        while len(reads) < at_least:
            reads += [self._say_sent(self._requests.read_in_mode(node, key, mode)) for mode in modes]
        return reads

    def delete(self, node: str, key: str) -> Request:
        """Sends one request to delete a key, without waiting."""
        self.needs(DELETE)
        self._check_nodes([node])
        return self._say_sent(self._requests.delete(node, self._check_key(key)))

    def acquire(self, node: str, lock: str | None = None) -> Request:
        """Asks for a lock that lasts `lock_ttl_s`. Without `lock`, it takes a new one."""
        self.needs(LEASES)
        self._check_nodes([node])
        lock = self._check_key(lock) if lock else self._requests.new_expiring_key(LEASES)
        return self._say_sent(self._requests.acquire(node, lock))

    def release(self, node: str, grant: Request) -> Request:
        """The client that got the lock sends it, with its token."""
        self._check_nodes([node])
        return self._say_sent(self._requests.release(node, grant))

    def add_once(self, node: str, *, repeating: Request | None = None) -> Request:
        """Sends a request that a session protects from taking effect twice, or repeats an earlier one."""
        self.needs(SESSIONS)
        self._check_nodes([node])
        key = repeating.key if repeating else self._requests.new_expiring_key(SESSIONS)
        return self._say_sent(self._requests.add_once(node, key, 1))

    def wake_up(self, nodes: Nodes, key: str) -> None:
        """Sends a write to each of these nodes, because some servers elect a leader only on demand."""
        self._cluster.write_to_each(self._check_nodes(nodes), self._check_key(key))

    @contextmanager
    def writing(self, *, one_key: bool = True, interval_s: float = WAIT_INTERVAL_S) -> Iterator[list[Request]]:
        """Meanwhile, each node that leads gets one write at a time. Yields the writes."""
        writes: list[Request] = []

        async def write() -> None:
            key = self.new_key()
            latest: dict[tuple[str, int], Request] = {}
            while True:
                for node in self.running:
                    leadership = node, self[node].term
                    is_busy = leadership in latest and not latest[leadership].done()
                    if self[node].is_leader and not is_busy:
                        latest[leadership] = self._requests.write(node, key if one_key else self.new_key())
                        writes.append(latest[leadership])
                await self._cluster.world.sleep(interval_s)

        with self._meanwhile(write(), "writes"):
            yield writes

    @contextmanager
    def reading(self, node: str, key: str) -> Iterator[list[Request]]:
        """Meanwhile, a node gets strong read after read, also if it leaves a few waiting. Yields the reads."""
        self._check_nodes([node])
        self._check_key(key)
        reads: list[Request] = []

        async def read() -> None:
            while True:
                waiting = Counter(read.mode for read in reads if not read.done())
                modes = [mode for mode in self._requests.strong_modes if waiting[mode] < WAITING_READS]
                reads.extend(self._requests.read_in_mode(node, key, mode) for mode in modes)
                await self._cluster.world.sleep(READ_INTERVAL_S)

        self.say(f"keep sending {node} reads of {key}")
        with self._meanwhile(read(), "reads"):
            yield reads

    # Responses and commits

    @_verb
    async def responses(self, leader: str, requests: Sequence[Request]) -> int:
        """Waits for these requests while the node leads. Returns how many have succeeded."""
        return await self._cluster.count_successes(leader, requests)

    @_verb
    async def finish(self, requests: Sequence[Request], seconds: float) -> None:
        """Gives these requests so long to end."""
        await self.within(seconds, lambda: all(request.done() for request in requests))

    @_verb
    async def connect_clients(self, node: str, count: int) -> None:
        """Connects clients in advance. That may take a request, which a node that is cut off would not serve."""
        if self._requests.connected(node) < count:
            key = self.new_key()
            reads = [self._requests.read(node, key) for _ in range(count)]
            await self.responses(node, reads)

    @_verb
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

    @_verb
    async def overwrite(self, leader: str, key: str) -> Request:
        """Lets a leader change a value, and returns the acknowledged write."""
        write = self.write(leader, key)
        if not await self.responses(leader, [write]):
            raise LostRace(f"{leader} did not acknowledge a write")
        self.say(f"{leader} overwrites {key} in term {self[leader].term}")
        return write

    @_verb
    async def require_commit(self, *majority: str, rule: str = MAJORITY) -> str:
        """Like `commit`, but it violates this rule if no write succeeds within the limit that the system promises.

        If your own faults may explain that, the scenario is only not reached. So leave a majority of these nodes
        running, and connected to each other but to no other running node."""
        rule = _progress_rule(rule)
        among = self._check_nodes(majority)
        group = self._majority_among(among or self.nodes)
        is_everyone = not among and len(group) == len(self.nodes)
        if group and not is_everyone and not self._may_have_other_voters:
            among = [node for node in among or self.nodes if node in group]  # a violation says these were connected
        with self._requiring_progress(is_possible=bool(group)):
            if among:
                return await progress.commit_among(self._cluster, self.new_key(), among, rule=rule)
            return await progress.commit_in_time(self._cluster, self.new_key(), rule)

    @_verb
    async def serve(self, leader: str, rule: str = SERVES) -> None:
        """It violates this rule if a leader that reaches a majority keeps its role, and fails every write."""
        self._check_nodes([leader])
        with self._requiring_progress(is_possible=self._reaches_majority(leader)):
            await progress.serve(self._cluster, leader, _progress_rule(rule))

    @_verb
    async def serve_among(self, nodes: Nodes, rule: str, why: str) -> str:
        """It violates this rule if none of these nodes leads and serves, in any term. Returns the one that does."""
        rule = _progress_rule(rule)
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

    # Leaders and elections

    @_verb
    async def elect(self, *among: str) -> str:
        """Waits until one of these nodes leads, or any node. Returns it."""
        candidates = self._check_nodes(among) or self.nodes
        electors = [node for node in candidates if node in self.members]
        otherwise = f"{names(candidates)} elected no leader"
        return await self._wait_with_requests(lambda: self.leader_among(*candidates), otherwise, self.step_s, electors)

    @_verb
    async def follow(self, node: str) -> str:
        """Waits until a node is in the term of a leader, and returns that leader."""

        def followed() -> str | None:
            leader = self.leader_among(*self.nodes)
            if leader and self[leader].term == self[node].term and not self[node].campaigns:
                return leader
            return None

        return await self.wait(followed, f"{node} followed no leader")

    @_verb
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

    @_verb
    async def steps_down(self, leader: str) -> bool:
        """Waits until a leader that is cut off gives up its role, unless this server has shown that it does not."""
        if self._cluster.has_step_down:
            await self.within(3 * self.election_s, lambda: not self[leader].is_leader)
        if self[leader].is_leader:
            self._cluster.has_step_down = False
        return not self[leader].is_leader

    @_verb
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

    @_verb
    async def reelect(self, leader: str, absent: str) -> str:
        """Returns the leader of a further term, which does not know where the absent node's log diverges."""
        await self.connect()
        voters = self.others(absent)
        await self.depose(leader, voters)
        await self.connect(voters)
        return await self.commit(*voters)

    @_verb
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

    @_verb
    async def campaign(self, node: str, above: int = 0) -> Poll:
        """Waits until a node campaigns in a new term, above this one."""
        term = max(self[node].term, above)
        poll = await self.see(node, lambda each: each.term > term, f"{node} began no election")
        if poll.is_leader:
            raise NotReached(f"{node} was elected before its voters could be stopped")
        self.say(f"{node} campaigns in term {poll.term}")
        return poll

    @_verb
    async def respond_once(self, candidate: str, helpers: Nodes, one_way: Links = ()) -> None:
        """Lets these nodes respond to a candidate, but not get what it sends next. The links `one_way` stay open."""
        open_links = list(one_way)
        pause = await self.pause(*helpers)
        await self.connect(*([candidate, helper] for helper in helpers), one_way=open_links)
        await self.sleep(2 * self.election_s)
        await self.connect(one_way=[*open_links, *product(helpers, [candidate])])
        await self.undo(pause)

    @_verb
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

    @_verb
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

    @_verb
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

    @_verb
    async def diverge(self, stale: int, committed: int) -> tuple[Poll, str]:
        """Leaves the leader cut off with `stale` entries of its own, while the others commit different ones.

        Returns its status with the longest log, and the new leader."""
        old_leader = await self.elect()
        followers = self.others(old_leader)
        longest = await self.append(old_leader, stale, followers)
        new_leader = await self.commit(*followers, count=committed, one_by_one=True)
        return longest, new_leader

    # Snapshots

    def _need_snapshots(self) -> None:
        """`needs` would also object while `log_entries()` fails, as it does on a node that is down."""
        if self._cluster.snapshot_index is None:
            self.needs(SNAPSHOTS)

    async def _covered(self, node: str, above: int) -> int:
        if self._cluster.snapshot_index is None:
            return 0
        return await self._cluster.snapshot_index(node, above)

    @_verb
    async def snapshot_index(self, node: str) -> int:
        """Returns the last index that a node's snapshot is known to cover, from its status or from its log."""
        self._need_snapshots()
        await self.refresh(node)  # the log is read only as far as the latest status goes
        index = 0
        while (later := await self._covered(node, index)) > index:
            index = later
        return index

    @_verb
    async def has_compacted(self, node: str, index: int) -> bool:
        """Returns True if a node shows that it may have to send a snapshot instead of this entry."""
        is_covered = await self._covered(node, index - 1) >= index
        return is_covered and not await self._cluster.keeps_entry(node, index)

    @_verb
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

    @_verb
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

    @_verb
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

    @_verb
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

    @_verb
    async def add_keys(self, *among: str) -> None:
        """Makes a snapshot larger than any heartbeat."""
        batches = 4
        for _ in range(batches):
            leader = await self.elect(*among)
            await self._cluster.write_through(leader, [self.new_key() for _ in range(CONCURRENT_REQUESTS)])
        self.say(f"write {plural(batches * CONCURRENT_REQUESTS, 'new key')}")

    @_verb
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

    # A situation for each step of a procedure

    @_verb
    async def sweep(self, play_step: Callable[[int], Awaitable[bool]]) -> int:
        """Calls `play_step` with 0, 1, 2 and so on, until it returns False because there is no such step.

        Other clusters of the command may take some of the numbers. Returns how many steps all have played."""
        repeated: set[int] = set()
        lost = 0
        while (number := self._take_step(repeated)) is not None:
            try:
                is_step = await play_step(number)
            except NotReached as reason:
                lost += 1
                if reason.is_final or isinstance(reason, Suspicious) or lost == LOST_STEPS:
                    raise
                self._cluster.snapshot_span = 0  # a wrong prediction may have been the reason
                self.say(f"leave step {number + 1} for later, because {reason}")
                await self.settle()
                continue
            await self.settle()  # a step counts only once its node has recovered
            with self._cluster.edit_sweep() as sweep:
                (sweep.played if is_step else sweep.missed).add(number)

        if self._cluster.is_helping:
            raise NotReached("another cluster completes the steps", is_final=True)
        with self._cluster.edit_sweep() as sweep:
            if not sweep.played or len(sweep.played) < sweep.length:
                raise NotReached(f"only {len(sweep.played)} of at least {max(1, sweep.length)} steps came about")
            self.require(sweep.length < MAX_STEPS, Unsupported(f"a procedure of fewer than {MAX_STEPS} steps"))
            return sweep.length

    def _take_step(self, repeated: set[int]) -> int | None:
        """In the end, the scenario's own cluster repeats what is missing, rather than wait for one that may fail."""
        with self._cluster.edit_sweep() as sweep:
            number = sweep.take()
            gaps = [gap for gap in sweep.gaps() if gap not in repeated]
        if number is None and gaps and not self._cluster.is_helping:
            number = gaps[0]
            repeated.add(number)
        return number

    # Members. A removed node may exit, or campaign for ever and so depose each leader. It is therefore stopped once its
    # removal is known. After each attempt, all nodes are made voters again.

    @property
    def _changes(self) -> MemberRequests:
        self.needs(MEMBER_CHANGES)
        assert self._cluster.member_requests is not None
        return self._cluster.member_requests

    @_verb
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

    @_verb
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
                raise NotReached(f"{leader} did not make {node} {goal} ({why})", is_final=is_final)
            await self.sleep(4 * RETRY_S)

    @_verb
    async def remove(self, node: str, *among: str, stop: bool = True) -> None:
        """Commits a removal through whichever of these nodes leads, and stops the removed node."""
        await self.allow_removal(node)
        self.count_as_removed(node)
        await self._change(ChangeKind.REMOVE, node, among)
        if stop:
            await self.stop_removed(node)

    @_verb
    async def stop_removed(self, node: str) -> None:
        """Also deletes its data, if it can only return empty."""
        self.count_as_removed(node)
        if node not in self._changes.stopped:
            await self._changes.stop(node)
            self._observer.stopped.add(node)
            self._cluster.attempt.killed.append(node)
            self.say(f"stop {node}, and delete its data" if self._changes.rejoins_empty else f"stop {node}")

    @_verb
    async def start_removed(self, node: str) -> bool:
        """Returns True if the node then reports its status. One that is no member may exit instead."""
        self._check_removable(node)
        if node not in self.running:
            self.say(f"start {node}")
        await self._changes.start(node)
        self._observer.stopped.discard(node)
        is_member = any(node in (self[member].members or ()) for member in self.members)
        return await self.responds(node, self.recovery_s if is_member else max(2, 4 * self.election_s))

    @_verb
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

    @_verb
    async def add_while_down(self, node: str) -> None:
        """Adds a removed node without starting it, which `rejoin` does."""
        self._check_removable(node)
        await self._change(ChangeKind.ADD, node, once=True)

    @_verb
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

    @_verb
    async def demote(self, node: str) -> None:
        """Removes a follower, and adds it again as a learner that has caught up."""
        self.needs(LEARNERS)
        await self.remove(node)
        await self.add(node, as_learner=True)
        leader = await self.elect()
        await self.equal_logs()
        if not self[leader].has_learner(node):
            raise Unsupported("a learner that stays one", because=f"{leader} promoted {node} by itself")

    @_verb
    async def promote(self, learner: str, *among: str) -> None:
        """Commits a promotion through whichever of these nodes leads."""
        self.needs(LEARNERS)
        self._check_removable(learner)
        await self._change(ChangeKind.PROMOTE, learner, among, once=True)

    @_verb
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

    @_verb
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

    @_verb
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

    @_verb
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


def _progress_rule(rule: str) -> str:
    """Returns the id of a rule that a stall can violate."""
    if invariant_id(rule) not in PROGRESS_RULES:
        raise ValueError(f"{rule!r} is no rule about progress")
    return invariant_id(rule)


def _not_async(condition: Callable[[], T | None]) -> Callable[[], T | None]:
    """A coroutine is true, so an async condition would end a wait at once."""

    def checked() -> T | None:
        result = condition()
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError("the condition of a wait must not be async")
        return result

    return checked
