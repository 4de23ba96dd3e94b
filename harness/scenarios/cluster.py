"""The cluster on which scenarios are played: what its set-up offers, what is known of its server, and its state."""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Collection, Coroutine, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from itertools import groupby
from random import Random
from typing import Any, Final, NamedTuple

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.overload import Overload
from raftstorm.checkers.raft.member_changes import ChangeKind
from raftstorm.checkers.raft.records import Poll
from raftstorm.checkers.raft.scenario_log import Lack, NodeState, ScenarioStep, Stall
from raftstorm.harness.nemesis.catch_up import MAX_RETRANSMISSION_S
from raftstorm.harness.scenarios import needs
from raftstorm.harness.scenarios.faults import DISK, KILL, POWER, Fault, Faults
from raftstorm.harness.scenarios.links import Links
from raftstorm.harness.scenarios.member_requests import MemberRequests
from raftstorm.harness.scenarios.not_reached import NotReached
from raftstorm.harness.scenarios.observer import Observer
from raftstorm.harness.scenarios.requests import EXPIRING, Request, Requests
from raftstorm.harness.scenarios.sweep import Sweep
from raftstorm.harness.world.load_meter import LoadMeter

Nodes = Sequence[str]
CONCURRENT_REQUESTS: Final = 12
RETRY_S: Final = 0.05
WAKE_UP_S: Final = 2.0
"""Nodes that have been without a leader for this long, and for three elections, get requests."""
LONG_WAIT_S: Final = 10.0
LONG_WAIT_ELECTIONS: Final = 10
OVERLOADED_LIMITS: Final = 4
"""On an overloaded machine, a wait for progress takes up to this many times its limit."""
MIN_STALL_S: Final = 0.15


class ScenarioError(Exception):
    """A mistake in a scenario's own code."""


class SnapshotRhythm(NamedTuple):
    """How far beyond a snapshot's last index the next one ends, and how far the log grows until that is taken."""

    period: int
    due: int


@dataclass
class Attempt:
    """What the verbs note during one attempt at a scenario."""

    number: int = 0
    began_ns: int = 0
    """When its own steps began."""
    unmet: NotReached | None = None
    """The first requirement that it has not met."""
    killed: list[str] = field(default_factory=list)
    transfer_errors: list[str] = field(default_factory=list)
    """One for each request for a transfer that has ended, which is empty if there was no error."""
    latest_verb: tuple[Coroutine[Any, Any, Any], str] | None = None
    """Its coroutine, and its name with the line that has called it."""
    latest_request: tuple[str, str] | None = None
    """Its function and its node, if it was the last step that was narrated."""

    def check_awaited(self) -> None:
        """A step that was silently left out could let the scenario pass."""
        if call := self.forget_verb():
            raise ScenarioError(f"it lacks `await` before {call}")

    def forget_verb(self) -> str:
        """Returns the latest call of a verb if it was never awaited, and discards it."""
        if self.latest_verb is None:
            return ""
        coroutine, call = self.latest_verb
        self.latest_verb = None
        if inspect.getcoroutinestate(coroutine) != inspect.CORO_CREATED:
            return ""
        coroutine.close()
        return call


def _state_of(poll: Poll) -> NodeState:
    by_term = [list(entries) for _, entries in groupby(poll.log, key=lambda entry: entry.term)]
    log = [(entries[0].term, entries[0].position, entries[-1].position) for entries in by_term]
    return NodeState(poll.role, poll.term, poll.reached, poll.last_index, log, poll.snapshot_index)


@dataclass(kw_only=True)
class Cluster:
    observer: Observer
    faults: Faults
    requests: Requests
    member_requests: MemberRequests | None = None
    meter: LoadMeter
    rng: Random
    narrate: Callable[[ScenarioStep], None]
    on_long_wait: Callable[[float, float], object]
    """Shows for how many seconds a required progress has been awaited, and its limit."""
    edit_sweep: Callable[[], AbstractContextManager[Sweep]]
    """Locks the steps of the current scenario, which other clusters may play too."""
    restart_past: Callable[[Stall], Awaitable[bool]]
    """Restarts the servers if a stall is a known bug, and returns False otherwise."""
    snapshot_index: Callable[[str, int], Awaitable[int]] | None
    """Returns the last index that a node's snapshot covers, if that is above the given one."""
    keeps_entry: Callable[[str, int], Awaitable[bool]]
    """Returns True if a node shows that its log still has an entry."""
    log_error: Callable[[], str]
    """Returns why `log_entries()` last failed, unless it has worked since."""
    transfer: Callable[[str, str], Awaitable[str]] | None
    """Asks the first node once to hand over to the second. Returns the client's error, if there is one."""
    is_backing_off: Callable[[], Awaitable[bool]] | None
    is_real: bool
    slow_clocks: Sequence[str]
    """The nodes whose monotonic clocks are slower than the others, by no more than leases must allow for."""

    # What is promised
    promises: Callable[[str], bool]
    """Takes what `not_promised` does, such as the id of an invariant."""
    checks_reads: bool
    recovery_s: float
    failover_s: float | None
    """The longest outage that is promised while one node is faulty."""
    unawaited: Collection[str]
    """The nodes that do not promise to catch up."""

    # What has been learnt about the server
    voters: Collection[str]
    """The nodes that have campaigned or led."""
    election_s: float = 0.0
    """How long the cluster takes to replace a leader."""
    write_s: float = RETRY_S
    """How long the last successful writes took."""
    has_pre_vote: bool = False
    has_step_down: bool = True
    """False if a leader has kept its role for long without a majority."""
    starts_alone: bool | None = None
    """Whether a server that restarts without a majority responds. It is None until that has been tried."""
    no_snapshots: str = ""
    """What the server needs in order to take snapshots, if it has taken none."""
    kept_entries: int = 10
    """How many of the entries that its snapshot covers a leader is assumed to keep."""
    snapshot_span: int = 0
    """How far a log grows beyond `snapshot_index` until the next snapshot, or 0 if that is unknown."""
    snapshot_rhythm: SnapshotRhythm | None = None
    above_heartbeat: int = 0
    """A number of bytes that an idle leader does not send at once."""

    # The current scenario
    variant: str = ""
    attempt: Attempt = field(default_factory=Attempt)
    is_helping: bool = False
    """Another cluster has taken this scenario, and this one only plays some of its steps."""
    cut: Fault | None = None
    progress: set[str] = field(default_factory=set)
    """The invariants about progress that have held."""

    def __post_init__(self) -> None:
        self.world = self.observer.world
        self.nodes = self.observer.nodes
        self.latest = self.observer.latest
        self.links = Links(self.nodes)
        self.quorum = len(self.nodes) // 2 + 1

    @property
    def crash_kind(self) -> str:
        return POWER if POWER in self.faults.kinds else KILL

    def reports(self, name: str) -> bool:
        return any(getattr(poll, name) not in (None, []) for poll in self.observer.polls)

    def lack_of(self, need: str) -> Lack | None:
        """Returns None if the set-up has this."""
        lack = needs.LACKS[need]
        if need == needs.SNAPSHOTS:
            return self._lack_of_snapshots()
        if need in needs.FIELDS:
            return None if self.reports(need) else lack
        changes = self.member_requests.membership.change_kinds if self.member_requests else ()
        offered = {
            needs.CRASHES: self.crash_kind in self.faults.kinds,
            needs.DELETE: self.requests.can_delete,
            needs.FIVE_NODES: len(self.nodes) >= 5,
            needs.FOLLOWER_LOGS: all(poll.last_index is not None for poll in self.latest.values()),
            needs.FOLLOWER_READS: bool(self.requests.fresh_modes),
            needs.LEARNERS: ChangeKind.PROMOTE in changes,
            needs.STATUS_WITHOUT_MAJORITY: self.starts_alone is not False,
            needs.LONE_VOTER: self.member_requests is None or not self.member_requests.rejoins_empty,
            needs.MEMBER_CHANGES: bool(changes),
            needs.READS: self.checks_reads,
            needs.REAL_NODES: self.is_real,
            needs.SLOW_CLOCK: bool(self.slow_clocks),
            needs.TRANSFER: self.transfer is not None,
            **{workload: workload in self.requests.expiring for workload in EXPIRING},
        }
        return None if offered.get(need, need in self.faults.kinds) else lack

    def _lack_of_snapshots(self) -> Lack | None:
        lack = needs.LACKS[needs.SNAPSHOTS]
        if self.log_error() and not self.reports("snapshot_index"):
            return Lack(f"{lack.what} (which failed: {self.log_error()})", "Correct log_entries() in your client.")
        if self.snapshot_index is None:
            return lack
        return Lack(self.no_snapshots, needs.FREQUENT_SNAPSHOTS) if self.no_snapshots else None

    def say(self, text: str) -> None:
        running = self.latest.keys() - self.observer.stopped
        states = {node: _state_of(self.latest[node]) if node in running else None for node in self.nodes}
        self.attempt.latest_request = None
        self.narrate(ScenarioStep(self.world.now(), text, states))

    def states_at(self, time_ns: int) -> dict[str, NodeState | None]:
        latest = {poll.node: poll for poll in self.observer.polls if poll.polled <= time_ns}
        return {node: _state_of(latest[node]) if node in latest else None for node in self.nodes}

    def connected_majority(self) -> list[str]:
        """Returns a majority that nothing keeps from committing, or an empty list."""
        has_learners = any(poll.members and poll.members.learners for poll in self.latest.values())
        if self.observer.absent or has_learners:
            return []
        running = [node for node in self.nodes if node not in self.observer.stopped]
        group = self.links.closed_group(running, self.quorum)
        return [] if self.faults.may_hinder(group) else group

    def overload_since(self, time_ns: int) -> Overload | None:
        """A stall of half an election is enough to change the leader, or the order of two messages."""
        return self.meter.overload_since(time_ns, stall_s=max(MIN_STALL_S, self.election_s / 2))

    def note_lone_start(self, *, has_responded: bool) -> None:
        """One response proves that a server can do it. After that, a silent start was only slow."""
        self.starts_alone = self.starts_alone or has_responded

    def is_overdue(self, since_ns: int, limit_s: float) -> bool:
        """Returns True once a wait for progress should end. It goes on while overload may be the reason."""
        waited_s = (self.world.now() - since_ns) / 1e9
        if waited_s > max(LONG_WAIT_S, LONG_WAIT_ELECTIONS * self.election_s):
            self.on_long_wait(waited_s, limit_s)
        if waited_s <= limit_s:
            return False
        return waited_s > OVERLOADED_LIMITS * limit_s or not self.meter.overload_since(since_ns, limit_s=limit_s)

    async def end_faults(self) -> None:
        """Heals all faults, and waits until TCP has resent what the cuts have dropped.

        A cut acts until TCP's next retransmission, and the next cut would put that off for twice as long."""
        if self.faults.active:
            # The repair of a disk would start its server, so the faults that stop one end first.
            first = [each for each in self.faults.active if each is self.cut or (each.stops and each.kind != DISK)]
            await self.faults.undo(*first)
            await self.faults.undo(*self.faults.active)
            self.say("heal all faults")
        self.links.open_all(self.world.now())
        self.cut = None

        if self.is_backing_off is not None and await self.is_backing_off():
            self.say("wait until TCP resends what the partitions have dropped")
            deadline_ns = self.world.now() + MAX_RETRANSMISSION_S * 1e9
            while self.world.now() < deadline_ns and await self.is_backing_off():
                await self.observer.sleep(10 * RETRY_S)
        self.links.forget_cuts()

    def write_to_each(self, nodes: Nodes, key: str) -> list[Request]:
        """Sends a write to each of these nodes that runs, unless it has not responded to the last one."""
        busy = {request.node for request in self.requests.pending if request.key == key}
        return [self.requests.write(node, key) for node in nodes if node not in busy | self.observer.stopped]

    async def count_successes(self, leader: str, requests: Sequence[Request]) -> int:
        """Waits for these requests while the node leads."""

        def is_over() -> bool:
            return not self.latest[leader].is_leader or all(request.done() for request in requests)

        await self.observer.within(self.recovery_s, is_over)
        return sum(request.is_ok for request in requests)

    async def write_through(self, leader: str, keys: Sequence[str]) -> int:
        """Writes these keys at the same time. Returns how many writes have succeeded."""
        began_ns = self.world.now()
        writes = [self.requests.write(leader, key) for key in keys]
        succeeded = await self.count_successes(leader, writes)
        if succeeded:
            self.write_s = (self.world.now() - began_ns) / 1e9
        return succeeded

    async def say_committed(self, leader: str, count: int) -> None:
        await self.observer.refresh(leader)
        self.say(f"{leader} commits {plural(count, 'write')} in term {self.latest[leader].term}")
