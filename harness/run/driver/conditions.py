"""Plays a schedule whose faults wait for the cluster: to serve again before they begin, or to react before they end.

The schedule has a clock of its own, which stands still during each wait. Its times are therefore the shortest ones, and
its order never changes, whatever the speed of the machine. What the faults and the clients have done is read from the
events of the history as they are recorded.

In this module, a *stall* is an unusually long time in which no write is served.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf
from statistics import median
from typing import Any, Final

from raftstorm.checkers.coverage.fault_coverage import TRIGGERED_BY
from raftstorm.checkers.events import LOAD, NEMESIS, Event, EventType
from raftstorm.checkers.operations.operation import REJECTIONS, is_read_only
from raftstorm.harness.nemesis.commands import Begin, Command, End, Load
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.leadership import LEADER
from raftstorm.harness.nemesis.schedule import Condition, ScheduledCommand
from raftstorm.harness.plugins.generator.base import NS
from raftstorm.harness.plugins.system import SUPPORTING, UNAVAILABLE
from raftstorm.harness.run.driver.status_monitor import FAST_INTERVAL_S, Monitor
from raftstorm.harness.world import World

POLL_INTERVAL_S: Final = 0.02
RETRY_WAIT_S: Final = 1.5
"""How long the schedule waits for another attempt at a fault that found no target or had no effect."""
OVERLAP_WAIT_S: Final = 5.0
"""How long the schedule waits for a fault that is injected during another one. It may need that one to end."""
SERVING: Final = Condition(writes=1)
FINAL_LOAD_S: Final = 1.0
"""How long the clients continue after the last entry, once the cluster serves."""
MAX_EXTRA_LOAD_S: Final = 15.0
"""They continue for up to this much longer if the run has too few operations to be valid."""
RECENT_WRITES: Final = 100
STALL_IN_GAPS: Final = 10
MIN_STALL_NS: Final = NS // 4
MAX_STALL_NS: Final = NS

Claims = set[tuple[str, str]]
"""Who claims to lead, as pairs of a replication group and a node."""


def stall_limit_ns(gaps_ns: Sequence[int]) -> float:
    """Given the times between successive writes, returns the length from which one of them is a stall."""
    return min(max(MIN_STALL_NS, STALL_IN_GAPS * median(gaps_ns)), MAX_STALL_NS)


@dataclass
class _SinceLastChange:
    """What has happened since a fault was last injected or healed."""

    since_ns: int
    committed: int = 0
    """The highest commit index at that time."""
    writes: Counter[str | None] = field(default_factory=Counter)
    """How many writes each node has served that were sent since then."""


class _Stalls:
    """Adds up the periods in which no write was served. A pause of the load is not one."""

    def __init__(self, now_ns: int) -> None:
        self._began_ns = self._last_served_ns = now_ns
        self._gaps_ns: deque[int] = deque(maxlen=RECENT_WRITES)
        self._stalled_ns = 0
        self._paused_since_ns: int | None = None

    def served(self, time_ns: int) -> None:
        gap_ns = time_ns - self._last_served_ns
        self._gaps_ns.append(gap_ns)
        self._last_served_ns = time_ns
        if gap_ns > MIN_STALL_NS and gap_ns > stall_limit_ns(self._gaps_ns):
            self._stalled_ns += gap_ns

    def load_changed(self, time_ns: int, per_second: float | None) -> None:
        if self._paused_since_ns is not None:  # leave the pause out of the time since the last write
            self._last_served_ns += time_ns - max(self._paused_since_ns, self._last_served_ns)
        self._paused_since_ns = time_ns if per_second == 0 else None

    def served_share(self, now_ns: int) -> float:
        return 1 - self._stalled_ns / max(1, now_ns - self._began_ns)


def _in_group(claims: Claims, fault: Mapping[str, Any]) -> Claims:
    """Returns the claims to lead the replication group that a fault is about, or all if it names none."""
    if "group" not in fault:
        return claims
    return {(group, node) for group, node in claims if group == fault["group"]}


def _taken_away(leaders: set[str], fault: Mapping[str, Any]) -> set[str]:
    """Returns the leaders that a fault takes away. The targets of a partition are the nodes on all of its sides."""
    hit = leaders.intersection(fault.get("targets", ()))
    sides = fault.get("groups", ())  # those of a partition, and not replication groups
    if len(hit) > 1 and len(sides) > 1:
        largest_side = max(reversed(sides), key=len)  # of equally large sides, the last counts as the one that stays
        return hit.difference(largest_side)
    return hit


def _has_successor(before: Claims, now: Claims, deposed: set[str]) -> bool:
    """Returns whether a new leader has appeared. If a group had two, the one that the fault spared counts as new."""
    vacated = {group for group, node in before if node in deposed}
    return bool(now - before) or any(group in vacated and node not in deposed for group, node in now)


class ConditionalSchedule:
    """Passes a schedule's commands to `put`. It must `observe` the history.

    A fault is `_asked_to_begin` from its Begin command until its End command, and `_due_to_end` from then on. What the
    nemesis has made of them comes from the history: a fault is `_injecting` during each attempt, and `_active` from a
    successful one until it has been healed.

    `recovers` waits for the nodes that have stopped serving, and returns False if one has exceeded its limit.

    With `has_background_work`, a change of the load between faults also waits for `recovers`. A burst would otherwise
    pile up behind a worker that is starting or stuck."""

    def __init__(
        self,
        world: World,
        monitor: Monitor,
        put: Callable[[Command], object],
        recovers: Callable[[], Awaitable[bool]] | None = None,
        *,
        has_background_work: bool = False,
    ) -> None:
        self._world, self._monitor, self._put, self._recovers = world, monitor, put, recovers
        self._has_background_work = has_background_work
        self._since_change = _SinceLastChange(world.now())
        self._stalls = _Stalls(world.now())
        self._writes_sent_ns: dict[int | str, int] = {}
        """For each process that is waiting for a write, when it sent that."""
        self._injecting: dict[str, float] = {}
        """The faults that are being injected, each with the time at which the schedule stops waiting for that."""
        self._active: dict[str, Mapping[str, Any]] = {}
        """The recorded details of each active fault."""
        self._unfired_steps: dict[str, int] = {}
        """For each trigger, the number of its steps that have not fired."""
        self._asked_to_begin: set[str] = set()
        """The faults that were asked to begin, but not yet to end."""
        self._due_to_end: set[str] = set()
        """The faults that were asked to end, and the actions of triggers, which end by themselves."""
        self._leaders_before: dict[str, Claims] = {}
        """Who led when each fault was asked to begin."""
        self._members: list[str] = []
        """The nodes that served at the start."""

    async def play(
        self, schedule: Iterable[ScheduledCommand], is_too_short: Callable[[], bool] = lambda: False
    ) -> None:
        """Returns once the schedule is over and the cluster serves again, or a node has failed to recover."""
        self._members = [name for name in self._monitor.view() if self._serves(name, since_ns=0)]
        clock_s = 0.0
        for scheduled in schedule:
            await self._world.sleep(scheduled.at_s - clock_s)
            clock_s = scheduled.at_s
            command, condition = scheduled.command, scheduled.condition
            if isinstance(command, Load) and self._has_background_work and not await self._has_recovered():
                return
            if condition is None:
                self._send(command)
            elif isinstance(command, Begin):
                if not await self._wait_to_begin(condition):
                    return
                await self._begin(command)
            elif isinstance(command, End):
                await self._end(command, condition)
        if not await self._has_recovered():
            return
        await self._wait_for(SERVING)
        await self._world.sleep(FINAL_LOAD_S)
        await self._wait_until(lambda: not is_too_short(), MAX_EXTRA_LOAD_S)

    def _send(self, command: Command) -> None:
        if isinstance(command, End):
            self._due_to_end.add(command.fault)
            self._asked_to_begin.discard(command.fault)
        elif isinstance(command, Begin):
            self._asked_to_begin.add(command.fault)
            if command.exact and STEPS in command.exact:
                self._unfired_steps[command.fault] = len(command.exact[STEPS])
        self._put(command)

    async def _wait_to_begin(self, condition: Condition) -> bool:
        """Waits for a fault's condition. Returns False if a node is stuck, and the schedule should end.

        If the schedule went on, its next failover or restart would often cure that node, and hide the bug."""
        if condition.all_nodes and condition.timeout_s is None and not await self._has_recovered():
            return False  # the condition itself would wait for that node forever
        holds = await self._wait_for(condition)
        is_outage = not holds and condition.writes > 0 and not self._has_lasting_fault()
        if (condition.all_nodes or is_outage) and not await self._has_recovered():
            return False
        if is_outage:
            await self._wait_for(SERVING)  # one more fault would only prolong the outage
        return True

    async def _has_recovered(self) -> bool:
        """Waits for the nodes that do not serve, and returns False if one stays so.

        While a fault is still active or may yet be triggered, it returns True at once."""
        has_faults = self._asked_to_begin or self._injecting or self._has_lasting_fault()
        if self._recovers is None or has_faults:
            return True
        await self._wait_until_settled()
        return await self._recovers()

    async def _begin(self, command: Begin) -> None:
        self._send(command)
        if command.fault in self._unfired_steps:  # a trigger takes effect later, if at all
            return
        self._leaders_before[command.fault] = self._leaders()
        await self._wait_until_injected(command.fault)
        await self._world.sleep(POLL_INTERVAL_S)

    async def _wait_until_injected(self, fault: str) -> None:
        """Follows the nemesis's attempts at a fault, until one has succeeded or no further one begins."""

        def is_injecting_or_active() -> bool:
            return fault in self._injecting or fault in self._active

        while await self._wait_until(is_injecting_or_active, RETRY_WAIT_S):
            await self._wait_until(lambda: not self._is_awaited(fault))
            if is_injecting_or_active():  # after a failed attempt it is neither, and the loop waits for a retry
                return

    async def _end(self, command: End, condition: Condition) -> None:
        # `_begin` has waited for every fault in `_leaders_before`, so one that is not active could not be injected.
        injection_failed = command.fault in self._leaders_before and command.fault not in self._active
        if condition.fired:
            while await self._wait_for_step(command.fault, condition.timeout_s):
                pass
        if not injection_failed:
            await self._wait_for(condition, command.fault)
        self._send(command)

    async def _wait_for_step(self, trigger: str, timeout_s: float | None) -> bool:
        """Waits for the actions so far to end, and returns whether another step of the trigger then fires in time."""
        await self._wait_until_settled()
        unfired = self._unfired_steps[trigger]
        return unfired > 0 and await self._wait_until(lambda: self._unfired_steps[trigger] < unfired, timeout_s)

    async def _wait_until_settled(self) -> None:
        """Waits until no fault is being injected or healed."""
        await self._wait_for(Condition())

    async def _wait_for(self, condition: Condition, fault: str = "") -> bool:
        """Waits until no fault is being injected or healed and the condition holds. Returns False on a timeout.

        `fault` is the fault that the condition ends, if any. A new leader is one that did not lead when that began."""
        return await self._wait_until(lambda: self._holds(condition, fault), condition.timeout_s)

    async def _wait_until(self, is_true: Callable[[], bool], timeout_s: float | None = None) -> bool:
        deadline_ns = inf if timeout_s is None else self._world.now() + timeout_s * NS
        while not is_true():
            if self._world.now() >= deadline_ns:
                return False
            await self._world.sleep(POLL_INTERVAL_S)
        return True

    def _is_awaited(self, fault: str) -> bool:
        """Returns whether a fault is being injected, and the schedule has not yet given up waiting for that."""
        return self._world.now() < self._injecting.get(fault, 0)

    def _has_lasting_fault(self) -> bool:
        return any(fault not in self._due_to_end for fault in self._active)

    def _is_healing(self) -> bool:
        return any(fault in self._due_to_end for fault in self._active)

    def _holds(self, condition: Condition, fault: str) -> bool:
        if any(map(self._is_awaited, self._injecting)) or self._is_healing():
            return False
        if self._stalls.served_share(self._world.now()) < condition.served_share:
            return False
        details = self._active.get(fault, {})
        old_leaders = _in_group(self._leaders_before.get(fault, set()), details) if condition.new_leader else set()
        deposed = _taken_away({node for _, node in old_leaders}, details)
        # A system that replicates asynchronously acknowledges writes on a leader that is cut off.
        writes = sum(count for node, count in self._since_change.writes.items() if node not in deposed)
        if writes < condition.writes:
            return False
        has_failed_over = not old_leaders or _has_successor(old_leaders, _in_group(self._leaders(), details), deposed)
        if has_failed_over and (not condition.all_nodes or self._all_nodes_caught_up()):
            return True
        self._monitor.poll_faster(2 * FAST_INTERVAL_S)  # only a status is missing now
        return False

    def _leaders(self) -> Claims:
        groups = self._monitor.leadership.group_statuses() or {"": self._monitor.view()}  # or one unnamed group
        return {
            (group, node)
            for group, members in groups.items()
            for node, status in members.items()
            if status is not None and status.role == LEADER
        }

    def _all_nodes_caught_up(self) -> bool:
        """Returns whether all nodes serve again, and have applied what was committed when a fault last changed."""
        since_ns = self._since_change.since_ns
        if not all(self._serves(name, since_ns) for name in self._members) or not self._monitor.is_ready():
            return False
        leadership = self._monitor.leadership
        if leadership.group_statuses() or leadership.several_leaders:  # their indexes cannot be compared
            return True
        replicas = [status for status in self._monitor.view().values() if status and status.role != SUPPORTING]
        reports_applied = any(status.applied for status in replicas)
        return not reports_applied or all(status.applied >= self._since_change.committed for status in replicas)

    def _serves(self, name: str, since_ns: int) -> bool:
        sample = self._monitor.samples.get(name)
        if sample is None or sample.status is None:
            return False
        return sample.sent >= since_ns and sample.status.role != UNAVAILABLE

    def observe(self, event: Event) -> None:
        if event.process != NEMESIS:
            self._observe_operation(event)
        elif event.f == LOAD and event.fault is None:
            self._stalls.load_changed(event.time, event.value["per_second"])
        elif event.fault is not None and isinstance(event.value, dict) and STEPS not in event.value:
            # A trigger's own events have STEPS and are skipped, because each of its actions is a fault of its own.
            self._observe_fault(event.fault.partition(".")[0], event)  # retries have the ids f1.2, f1.3, ...

    def _observe_operation(self, event: Event) -> None:
        if event.type is EventType.INVOKE:
            if not is_read_only(event.f, event.value, event.read):
                self._writes_sent_ns[event.process] = event.time
            return
        sent_ns = self._writes_sent_ns.pop(event.process, None)
        is_served = event.type is EventType.OK or (event.error or "").partition(":")[0] in REJECTIONS
        if sent_ns is None or not is_served:
            return
        self._stalls.served(event.time)
        if sent_ns >= self._since_change.since_ns:
            self._since_change.writes[event.served_by or event.node] += 1

    def _observe_fault(self, fault: str, event: Event) -> None:
        action = event.value.get("action")
        if event.type is EventType.INVOKE:
            if action == "begin":
                self._injecting[fault] = (event.time + OVERLAP_WAIT_S * NS) if self._active else inf
                if event.value.get(TRIGGERED_BY) in self._unfired_steps:
                    self._unfired_steps[event.value[TRIGGERED_BY]] -= 1
            return
        if action == "begin":
            self._injecting.pop(fault, None)
            if event.type is not EventType.FAIL:
                self._active[fault] = event.value
            if TRIGGERED_BY in event.value:
                self._due_to_end.add(fault)
        elif action == "end":
            self._active.pop(fault, None)
        if event.effects:
            commits = [status.commit for status in self._monitor.view().values() if status is not None]
            self._since_change = _SinceLastChange(event.time, max(commits, default=0))
