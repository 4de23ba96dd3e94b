"""Tracks whether an application's work and a cluster's replicas make progress while no fault is active.

A run uses these classes to decide how long to wait, and the check uses them again on the stored history.

`Backlog` follows work. A request is an `add` of an element to a set. It is *accepted* when the add succeeds, and
*complete* once any read shows the element; in between, it is *waiting*. A *pause* is a period without an active fault
in which some request is waiting and none completes. For example:

    1 s   "a" is accepted, and waits
    2 s   "b" is sent and accepted, and waits
    3 s   a read shows "b". The work has *advanced*. "b" has *overtaken* "a", which may be lost rather than late.
    4 s   "c" is accepted. A pause counts from the oldest waiting request that is not overtaken, if there is one.
    9 s   a read shows no "c". The pause has lasted for 5 s. The next advance or fault ends it.

`ReplicaLag` follows replicas. A replica pauses while it answers status polls but applies none of its leader's entries.
A small difference of indexes does not show that: some entries carry no data, a follower may learn of a commit only with
the next append, and one whose leader has lost entries is ahead. But it must move once two writes have been committed in
turn, wherever it stands.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Hashable, Mapping
from dataclasses import dataclass
from math import inf
from typing import Final, NamedTuple

from raftstorm.checkers.cluster.fault_intervals import HEAL, FaultInterval, Moment, fault_intervals
from raftstorm.checkers.cluster.node_timelines import COLD_STANDBY, LEADER, SUPPORTING, UNAVAILABLE
from raftstorm.checkers.events import FINAL_RESTART, NEMESIS, Event, EventType
from raftstorm.checkers.faults.effects import Effect, effects_of
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.key_access import written_keys
from raftstorm.checkers.promises import CONVERGENCE, REPLICATION, is_promised
from raftstorm.checkers.units import NS

PROGRESS: Final = "progress"
"""The name of the check."""
STALLED: Final = "stalled"
"""The kind of anomaly for a pause that outlasts the limit."""
IN_PROGRESS_NS: Final = 2 * NS
"""A worker may still be busy with a request this long after it was accepted, or after a fault has ended."""
MIN_LAG: Final = 10
"""A replica that is this far behind must advance even if no write follows."""

NO_ADVANCE: Final = Moment(0, 0)
"""Stands for the time of the last advance until there has been one."""

Key = str | None


class Pause(NamedTuple):
    """A period without progress, either of the accepted work or of one replica."""

    since_ns: int
    until_ns: int
    quiet_ns: int
    """When the last fault before the pause ended, or 0."""
    advanced: Moment
    """When the last advance before the pause happened, or NO_ADVANCE."""
    waiting: int
    """The number of accepted requests, or of entries that a replica has not applied."""
    is_stall: bool = True
    """False if a later request has overtaken all the waiting ones, which may then be lost rather than stalled."""
    operations: tuple[int, ...] = ()
    """The invocations of a waiting request and of the last read without it."""
    node: str | None = None
    """The replica that paused, or None for a pause of the work."""

    @property
    def length_s(self) -> float:
        return (self.until_ns - self.since_ns) / NS


class QuietPeriods:
    """Tracks since when no fault has been active. The final restart counts as a fault."""

    def __init__(self) -> None:
        self.since_ns: int | None = 0
        """When the last fault ended, or None while one is active."""
        self._active: dict[str, list[Event]] = {}

    def is_disturbance(self, event: Event) -> bool:
        """Returns True for a nemesis event that starts or ends a fault. Only those may be passed to `observe`."""
        return event.fault is not None or event.f == FINAL_RESTART or (event.f == HEAL and bool(self._active))

    def observe(self, event: Event) -> None:
        if event.fault is not None:
            self._active.setdefault(event.fault, []).append(event)
            [fault] = fault_intervals(self._active[event.fault], FaultInterval)
            if fault.begin is None or fault.lifted or not fault.in_force:
                del self._active[event.fault]
        elif event.type is EventType.OK:  # the final heal or the final restart has ended all faults
            self._active.clear()
        is_over = not self._active and event.type is not EventType.INVOKE
        self.since_ns = event.time if is_over else None


@dataclass
class _Request:
    invoke: Event
    is_accepted: bool = False
    accepted_ns: int = 0


class Backlog:
    """The accepted requests that no read has shown yet. It must `observe` every event of a run."""

    def __init__(self, min_pause_s: float) -> None:
        self.pauses: list[Pause] = []
        """The pauses that have ended, if they lasted at least `min_pause_s`."""
        self.quiet = QuietPeriods()
        self.advanced = NO_ADVANCE
        """When a request last completed."""
        self.latencies_ns: list[tuple[int, int]] = []
        """For each completed request, when it was accepted and when a read first showed it."""
        self.reads: dict[Key, Event] = {}
        """The invocation of the latest successful read of each set. Other keys are not tracked."""
        self.newest_accepted_ns = -1
        """When the newest accepted request was sent."""
        self.newest_complete_ns = -1
        """When the newest complete request was sent. It has *overtaken* the waiting requests accepted before then."""
        self._min_pause_ns = min_pause_s * NS
        self._final_reads_ns: int | None = None
        self._invocations: dict[int | str, Event] = {}
        self._incomplete: defaultdict[Key, dict[Hashable, _Request]] = defaultdict(dict)
        """The requests that were sent, whether accepted or not, by set and element."""
        self._complete_or_removed: defaultdict[Key, set[Hashable]] = defaultdict(set)
        self._first_added: dict[Key, int] = {}
        self._unsettled: set[Key] = set()
        """The tracked sets that may have a waiting request. Failed requests stay in `_incomplete` for good."""

    def observe(self, event: Event) -> None:
        if event.process == NEMESIS:
            if self.quiet.is_disturbance(event):
                self._end_pause(event.time)
                self.quiet.observe(event)
        elif event.type is EventType.INVOKE:
            self._invocations[event.process] = event
            self._observe_invocation(event)
        elif (invoke := self._invocations.pop(event.process, None)) and event.type is EventType.OK:
            if event.f == "add":
                self._accept(invoke, event.time)
            elif event.f == "read" and event.read is not None:
                self._observe_read(invoke, event)

    def _observe_invocation(self, event: Event) -> None:
        if event.final and self._final_reads_ns is None:
            self._final_reads_ns = event.time
        if event.f not in ("add", "remove"):
            return
        element = canonical(event.value)
        self._first_added.setdefault(event.key, event.index)
        if event.f == "remove":  # no read need show the element any more
            self._complete_or_removed[event.key].add(element)
            self._incomplete[event.key].pop(element, None)
        elif element not in self._complete_or_removed[event.key]:
            self._incomplete[event.key].setdefault(element, _Request(event))

    def _accept(self, invoke: Event, time_ns: int) -> None:
        request = self._incomplete[invoke.key].get(canonical(invoke.value))
        if request is not None and not request.is_accepted:
            request.invoke = invoke
            request.is_accepted = True
            request.accepted_ns = time_ns
            if invoke.key in self.reads:
                self._unsettled.add(invoke.key)
                self.newest_accepted_ns = max(self.newest_accepted_ns, invoke.time)

    def _observe_read(self, invoke: Event, response: Event) -> None:
        if not isinstance(response.value, list | tuple):
            return
        key = invoke.key
        if requests := self._incomplete[key]:
            new_elements = requests.keys() & map(canonical, response.value)
            if new_elements:
                self._advance(key, new_elements, response.time)
        if key not in self.reads or self.reads[key].time <= invoke.time:
            self.reads[key] = invoke
        if requests:
            self._unsettled.add(key)

    def _advance(self, key: Key, elements: set[Hashable], seen_ns: int) -> None:
        """Records that a read has shown these elements for the first time."""
        self._end_pause(seen_ns)
        self._complete_or_removed[key] |= elements
        requests = [self._incomplete[key].pop(element) for element in elements]
        for request in requests:
            accepted_ns = request.accepted_ns or seen_ns  # the add may still be in progress
            self.latencies_ns.append((accepted_ns, seen_ns))

        sent_ns = max(request.invoke.time for request in requests)
        self.newest_complete_ns = max(self.newest_complete_ns, sent_ns)
        # The work was done after it was requested, and after the previous read, which did not show it.
        previous_read_ns = self.reads[key].time if key in self.reads else 0
        self.advanced = Moment(max(self.advanced.earliest, sent_ns, previous_read_ns), seen_ns)

    def _end_pause(self, time_ns: int) -> None:
        """Records the current pause if it is long enough. The first test only avoids the cost of `pause`."""
        quiet_ns = self.quiet.since_ns
        if quiet_ns is None or time_ns - max(quiet_ns, self.advanced.latest) < self._min_pause_ns:
            return
        pause = self.pause()
        if pause is not None and pause.until_ns - pause.since_ns >= self._min_pause_ns:
            self.pauses.append(pause)

    def _waiting_requests(self) -> list[_Request]:
        keys = sorted(self._unsettled, key=self._first_added.__getitem__)
        waiting = [request for key in keys for request in self._incomplete[key].values() if request.is_accepted]
        self._unsettled = {request.invoke.key for request in waiting}
        return waiting

    def _without_overtaken(self, waiting: list[_Request]) -> list[_Request]:
        return [request for request in waiting if request.accepted_ns >= self.newest_complete_ns]

    def waiting(self) -> dict[Key, list[int]]:
        """Returns the times at which the waiting requests were accepted, by key."""
        times: dict[Key, list[int]] = {}
        for request in self._waiting_requests():
            times.setdefault(request.invoke.key, []).append(request.accepted_ns)
        return times

    def pause(self) -> Pause | None:
        """Returns the current pause, however short it is."""
        waiting = self._waiting_requests()
        quiet_ns = self.quiet.since_ns
        if not waiting or quiet_ns is None:
            return None
        if self.advanced != NO_ADVANCE:
            work_due_ns = self.advanced.latest
        elif self._final_reads_ns is not None:
            work_due_ns = self._final_reads_ns
        else:  # some systems show no work until the hook `before_final_reads` has run
            return None
        not_overtaken = self._without_overtaken(waiting)
        oldest = min(not_overtaken or waiting, key=lambda request: request.accepted_ns)
        since_ns = max(quiet_ns, work_due_ns, oldest.accepted_ns)
        # Work on any key would end the pause, so it is proven only up to the time by which every key was last read.
        until_ns = min(self.reads[request.invoke.key].time for request in waiting)
        return Pause(
            since_ns=since_ns,
            until_ns=max(since_ns, until_ns),
            quiet_ns=quiet_ns,
            advanced=self.advanced,
            waiting=len(waiting),
            is_stall=bool(not_overtaken),
            operations=(oldest.invoke.index, self.reads[oldest.invoke.key].index),
        )

    def is_behind(self, now_ns: int) -> bool:
        """Returns True if the workers have yet to get to a request that was accepted a while ago."""
        requests = self._without_overtaken(self._waiting_requests())
        return any(request.invoke.time < now_ns - IN_PROGRESS_NS for request in requests)

    def has_stalled(self, limit_s: float) -> bool:
        pause = self.pause()
        return pause is not None and pause.is_stall and pause.length_s >= limit_s


class Commit(NamedTuple):
    """An acknowledged write, and the first later poll in which the leader's index had risen."""

    sent_ns: int
    seen_ns: int
    applied: int


@dataclass
class _Replica:
    applied: int
    advanced: Moment
    polled_ns: int
    role: str
    rose_ns: int = -1
    least_lag: float = inf
    """The least that it has been behind its leader. Some systems count from another number on each node."""
    behind_since_ns: int | None = None
    """When the current series of polls that found it behind the leader began, or None if it is not behind."""
    carried_ns: int = 0
    """How long it had been behind when an election began. A stuck replica may itself keep causing those."""

    @property
    def is_follower(self) -> bool:
        return self.role not in (LEADER, UNAVAILABLE)


def is_update(response: Event) -> bool:
    is_keyless = response.f in ("acquire", "release", "generate")
    return response.type is EventType.OK and (is_keyless or bool(written_keys(response)))


class ReplicaLag:
    """The replicas that answer but stay behind. It must observe the events and the polls, in order.

    Only the replicas of a single leader are compared."""

    def __init__(self, limit_s: float, withdrawn: Collection[str] = ()) -> None:
        self._withdrawn = withdrawn
        self.stalls: dict[str, Pause] = {}
        """The pauses that have reached the limit, by replica."""
        self.commits: list[Commit] = []
        """Those since the last fault. Each was sent after the one before it was seen."""
        self.followers: set[str] = set()
        """The nodes that have been compared with a leader."""
        self._limit_s = limit_s
        self._quiet = QuietPeriods()
        self._replicas: dict[str, _Replica] = {}
        self._has_fixed_members = True
        self._followers_report = False
        """Whether any follower has reported an index. In some systems only the leader does."""
        self._highest = 0
        self._base: int | None = None
        """The leader's index in its latest poll since the last fault."""
        self._sent: dict[int | str, tuple[int, int]] = {}
        """For each request since the last commit, its time and the leader's index before it."""
        self._acknowledged: tuple[int, int] | None = None

    def observe(self, event: Event) -> None:
        if event.process == NEMESIS:
            if self._quiet.is_disturbance(event):
                self._observe_fault(event)
        elif event.type is EventType.INVOKE:
            if self._base is not None:
                self._sent[event.process] = event.time, self._base
        elif (sent := self._sent.pop(event.process, None)) and not self._acknowledged and is_update(event):
            self._acknowledged = sent

    def _observe_fault(self, event: Event) -> None:
        self._quiet.observe(event)
        self.commits, self._sent, self._base, self._acknowledged = [], {}, None, None
        for replica in self._replicas.values():
            replica.carried_ns = 0
        if Effect.CHANGES_MEMBERSHIP in effects_of(event):  # a node that was removed may go on answering
            self._has_fixed_members = False

    def observe_poll(self, node: str, time_ns: int, role: str | None, applied: int | None) -> None:
        if role is None or role in (COLD_STANDBY, SUPPORTING) or applied is None:
            role, applied = UNAVAILABLE, 0
        if role == UNAVAILABLE and node not in self._replicas:
            return
        replica = self._replicas.setdefault(node, _Replica(applied, NO_ADVANCE, time_ns, role))
        since_last_poll = Moment(replica.polled_ns, time_ns)
        replica.role, replica.polled_ns = role, time_ns
        has_changed = role != UNAVAILABLE and applied != replica.applied
        if has_changed:
            replica.rose_ns = time_ns if applied > replica.applied else -1
            replica.applied, replica.advanced = applied, since_last_poll
        if role == LEADER:
            replica.least_lag = 0
            self._observe_leader(time_ns)
        self._followers_report |= replica.is_follower and applied > 0
        if replica.is_follower and self._followers_report and self.leader_index is not None:
            self.followers.add(node)
        if has_changed or not replica.is_follower:
            replica.behind_since_ns, replica.carried_ns = None, 0
        else:
            self._observe_standstill(node, since_last_poll)

    def _observe_leader(self, time_ns: int) -> None:
        if (index := self.leader_index) is None:
            return
        self._highest = max(self._highest, index)  # a leader that goes back brings no follower closer
        for replica in self._replicas.values():
            if replica.is_follower:  # its poll is the older one, so this is never less than its true lag
                replica.least_lag = min(replica.least_lag, max(0, self._highest - replica.applied))
        if index < (self._base or 0):
            self.commits, self._acknowledged = [each for each in self.commits if each.applied <= index], None
        if self._acknowledged and index > self._acknowledged[1]:
            self.commits.append(Commit(self._acknowledged[0], time_ns, index))
            self._sent, self._acknowledged = {}, None
        self._base = None if self._quiet.since_ns is None else index

    def _observe_standstill(self, node: str, since_last_poll: Moment) -> None:
        replica, index, time_ns = self._replicas[node], self.leader_index, since_last_poll.latest
        if index is not None and self._must_advance(node, index):
            if replica.behind_since_ns is None:
                replica.behind_since_ns = time_ns - replica.carried_ns
            pause = self.pauses().get(node)
            if pause is not None and pause.length_s >= self._limit_s:
                self.stalls[node] = pause
        elif index is None:
            if pause := self.pauses().get(node):
                replica.carried_ns = max(0, since_last_poll.earliest - pause.since_ns)
            replica.behind_since_ns = None
        else:
            replica.behind_since_ns, replica.carried_ns = None, 0

    def _must_advance(self, node: str, leader_index: int) -> bool:
        replica = self._replicas[node]
        lag = leader_index - replica.applied
        is_far_behind = replica.advanced != NO_ADVANCE and lag >= replica.least_lag + MIN_LAG
        return self._is_compared(node) and lag != 0 and (is_far_behind or self._has_missed_writes(replica))

    def _has_missed_writes(self, replica: _Replica) -> bool:
        return len(self.commits) > 1 and self.commits[-2].sent_ns >= replica.advanced.latest

    def _is_compared(self, node: str) -> bool:
        """A node that need not converge, and has never advanced, may be delayed on purpose or hold no data."""
        has_data = self._replicas[node].advanced != NO_ADVANCE or is_promised(self._withdrawn, CONVERGENCE, node)
        is_member = node in self.followers and self._has_fixed_members
        return has_data and is_member and is_promised(self._withdrawn, REPLICATION, node)

    def reached(self, node: str) -> int | None:
        """Returns a node's latest index, if it has risen to a write that was committed after the last fault."""
        replica = self._replicas.get(node)
        if replica is None or not self.commits or replica.rose_ns < self.commits[0].sent_ns:
            return None
        # A constant lag may be another way to count, or a commit that is learnt late. The second write covers both.
        is_at_second = len(self.commits) > 1 and replica.applied + replica.least_lag >= self.commits[1].applied
        return replica.applied if is_at_second or replica.applied >= self.commits[0].applied else None

    def short_of(self, index: int, since_ns: int) -> set[str]:
        """Returns the followers that have yet to show that they are where their leader was at this time."""

        def is_there(node: str, replica: _Replica) -> bool:
            is_only_ahead = replica.applied > index and replica.rose_ns <= since_ns
            return self.reached(node) is not None and replica.applied + replica.least_lag >= index and not is_only_ahead

        compared = (node for node, replica in self._replicas.items() if replica.is_follower and self._is_compared(node))
        return {node for node in compared if not is_there(node, self._replicas[node])}

    def position(self, node: str) -> int:
        return self._replicas[node].applied

    def changed_ns(self, node: str) -> int:
        return self._replicas[node].advanced.latest

    @property
    def leader_index(self) -> int | None:
        """None unless exactly one node leads."""
        indexes = self._applied_by_leaders()
        return indexes[0] if len(indexes) == 1 else None

    def pauses(self) -> Mapping[str, Pause]:
        """Returns the current pause of each replica that has one."""
        quiet_ns = self._quiet.since_ns
        if quiet_ns is None or not self._has_fixed_members:
            return {}
        newest = max(self._applied_by_leaders(), default=0)
        pauses = {}
        for node, replica in self._replicas.items():
            if replica.behind_since_ns is not None:
                since_ns = max(quiet_ns, replica.behind_since_ns)
                missing = newest - replica.applied
                pauses[node] = Pause(since_ns, replica.polled_ns, quiet_ns, replica.advanced, missing, node=node)
        return pauses

    @property
    def why_unchecked(self) -> str:
        if not self._has_fixed_members:
            return "the membership changed"
        if behind := [node for node, pause in self.pauses().items() if pause.length_s >= 1] or [*self.stalls]:
            return f"{', '.join(behind)} stayed behind, but that was no proof"
        if not self.followers:
            return "the nodes report no applied indexes"
        # A replica that has reached one write may have stopped following since.
        if len(self._applied_by_leaders()) > 1:
            return "several nodes led at the end"
        for node, replica in self._replicas.items():
            if replica.role == UNAVAILABLE and self._is_compared(node) and self._has_missed_writes(replica):
                return f"{node} reported no position after the last writes"
        return "" if self.commits else "the leader's index was not seen to rise with a write after the last fault"

    def _applied_by_leaders(self) -> list[int]:
        return [replica.applied for replica in self._replicas.values() if replica.role == LEADER]
