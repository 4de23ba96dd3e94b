"""Lets a fault program wait for the cluster: to serve again before a fault begins, or to react before it ends.

What the faults and the clients have done is read from the events of the history as they are recorded.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from math import inf
from typing import Any, Final

from raftstorm.checkers.cluster.responses import Stalls, WriteEvidence
from raftstorm.checkers.events import LOAD, NEMESIS, Event, EventType
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.faults.fault_event import Action as FaultAction
from raftstorm.checkers.faults.fault_event import FaultEvent
from raftstorm.checkers.operations.operation import is_read_only
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.status_monitor import FAST_INTERVAL_S, Monitor
from raftstorm.harness.nemesis.commands import Command, Heal, Inject, Load
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.program import Action, ProgramStep, Until, play
from raftstorm.harness.plugins.system import SUPPORTING, UNAVAILABLE
from raftstorm.harness.world import World

AFTER_INJECTION_S: Final = 0.02
RETRY_WAIT_S: Final = 1.5
"""How long the schedule waits for another attempt at a fault that found no target or had no effect."""
STATUS_WAIT_S: Final = 1.5
OVERLAP_WAIT_S: Final = 5.0
"""How long the schedule waits for a fault that is injected during another one. It may need that one to end."""
SERVING: Final = Until(writes=1)
FINAL_LOAD_S: Final = 1.0
"""How long the clients continue after the last entry, once the cluster serves."""
MAX_EXTRA_LOAD_S: Final = 15.0
"""They continue for up to this much longer if the run has too few operations to be valid."""
DELAY: Final = "delay_s"
LOWER_LATENCY_SHARE: Final = 0.25

Claims = set[tuple[str, str]]
"""Who claims to lead, as pairs of a replication group and a node."""


@dataclass
class _SinceLastChange:
    """What has happened since a fault was last injected or healed."""

    since_ns: int
    committed: int = 0
    """The highest commit index at that time."""
    writes: Counter[str | None] = field(default_factory=Counter)
    """How many writes each node has served that were sent since then."""


class _Failover:
    """The change of leader that a fault should cause. `fault` has its recorded details."""

    def __init__(self, fault: Mapping[str, Any], leaders_before: Claims) -> None:
        self._group = fault.get("group")
        self._before = self._in_group(leaders_before)
        self.deposed = {node for _, node in self._before}.intersection(fault.get("targets", ()))
        # A partition targets the nodes on all of its sides. Its largest side, or the last such, keeps its leaders.
        sides = fault.get("groups", ())
        if len(self.deposed) > 1 and len(sides) > 1:
            self.deposed.difference_update(max(reversed(sides), key=len))

    def _in_group(self, claims: Claims) -> Claims:
        """Keeps the claims to lead the fault's replication group, if it names one."""
        return {(group, node) for group, node in claims if self._group in (None, group)}

    def is_complete(self, leaders: Claims) -> bool:
        now = self._in_group(leaders)
        has_new_leader = bool(now - self._before)
        if has_new_leader or not self._before:
            return True
        # If a group had two leaders, the one that the fault spared counts as new.
        vacated = {group for group, node in self._before if node in self.deposed}
        return any(group in vacated and node not in self.deposed for group, node in now)


class _FaultTracker:
    """Follows each fault, by its id, through the commands that were sent and the events with which the nemesis reacts.

    Commands: Inject -> `_requested` -> Heal -> `_due_to_end`.
    Events: an attempt begins -> `_injecting` -> `active`, unless it fails and may be retried -> healed.

    A trigger is a fault with steps. Each step that fires injects a fault of its own, which ends by itself."""

    def __init__(self) -> None:
        self._requested: set[str] = set()
        self._due_to_end: set[str] = set()
        """The faults whose Heal command was sent, and the faults that triggers have injected."""
        self._injecting: dict[str, float] = {}
        """The faults that are being injected, each with the time at which the schedule stops waiting for it."""
        self.active: dict[str, Mapping[str, Any]] = {}
        """The recorded details of each fault that is active, or may be."""
        self.unfired_steps: dict[str, int] = {}

    def on_command(self, command: Command) -> None:
        if isinstance(command, Inject):
            self._requested.add(command.id)
            if command.exact and STEPS in command.exact:
                self.unfired_steps[command.id] = len(command.exact[STEPS])
        elif isinstance(command, Heal):
            self._requested.discard(command.id)
            self._due_to_end.add(command.id)

    def on_event(self, event: FaultEvent) -> None:
        fault = event.fault
        trigger = event.triggered_by
        is_completion = event.type is not EventType.INVOKE
        if event.action is FaultAction.BEGIN and not is_completion:
            is_stop = event.effects == {Effect.STOPS_PROCESS}  # it ends with its grace period, whatever else is active
            self._injecting[fault] = (event.time + OVERLAP_WAIT_S * NS) if self.active and not is_stop else inf
            if trigger in self.unfired_steps:
                self.unfired_steps[trigger] -= 1
        elif event.action is FaultAction.BEGIN:
            self._injecting.pop(fault, None)
            if event.type is not EventType.FAIL:
                self.active[fault] = event.details
            if trigger is not None:
                self._due_to_end.add(fault)
        elif event.action is FaultAction.END and is_completion:
            self.active.pop(fault, None)

    def is_injecting_or_active(self, fault: str) -> bool:
        return fault in self._injecting or fault in self.active

    def is_attempt_awaited(self, fault: str, now_ns: int) -> bool:
        return now_ns < self._injecting.get(fault, 0)

    def is_any_changing(self, now_ns: int) -> bool:
        """Returns True while a fault is being injected or healed."""
        is_healing = any(fault in self._due_to_end for fault in self.active)
        return is_healing or any(self.is_attempt_awaited(fault, now_ns) for fault in self._injecting)

    def is_any_staying_active(self) -> bool:
        return any(fault not in self._due_to_end for fault in self.active)

    def are_all_over_or_ending(self) -> bool:
        return not (self._requested or self._injecting or self.is_any_staying_active())


class _NodeStuck(Exception):
    """Ends the schedule, because its next failover or restart would often cure the node, and hide the bug."""


class ClusterConditions:
    """Passes a program's actions to `put` once their conditions hold. It must `observe` the history.

    `recovers` waits for the nodes that have stopped serving, and returns False if one has exceeded its limit.
    `tolerates` may hold or repeat a fault during which the awaited writes did not come (tolerance_wait.py)."""

    def __init__(
        self,
        world: World,
        monitor: Monitor,
        put: Callable[[Command], object],
        recovers: Callable[[], Awaitable[bool]] | None = None,
        *,
        has_background_work: bool = False,
        tolerates: Callable[[Callable[[float], Awaitable[None]]], Awaitable[bool]] | None = None,
    ) -> None:
        self._tolerates = tolerates
        self.is_holding = self._is_over = False
        self._is_load_paused = False
        self._begins: dict[str, Inject] = {}
        self._successors: dict[str, str] = {}
        """The ids of the faults that have taken the place of scheduled ones."""
        self._evidence = WriteEvidence()
        self._world, self._monitor, self._put, self._recovers = world, monitor, put, recovers
        self._has_background_work = has_background_work
        self._since_change = _SinceLastChange(world.now())
        self._stalls = Stalls(world.now())
        self._began_ns = world.now()
        self._writes = 0
        self._pending_writes: dict[int | str, Event] = {}
        self._faults = _FaultTracker()
        self._leaders_before: dict[str, Claims] = {}
        """Who led when each fault was asked to begin."""
        self._members: list[str] = []
        """The nodes that served at the start."""

    async def play(
        self,
        steps: Iterable[ProgramStep],
        is_too_short: Callable[[], bool] = lambda: False,
        rate: float | None = 0,
    ) -> None:
        """Returns once the schedule is over and the cluster serves again, or a node has failed to recover.

        A load that the schedule has left paused resumes at this `rate`."""
        awaited = (name for name in self._monitor.view() if name not in self._monitor.unawaited)
        self._members = [name for name in awaited if self._serves(name, since_ns=0)]
        with suppress(_NodeStuck):
            await play(self._world, steps, self)
            if self._is_load_paused and rate != 0:
                self._send(Load(rate))
            await self._require_recovery()
            await self._wait_for(SERVING)
            await self._world.sleep(FINAL_LOAD_S)
            await self._world.until(lambda: not is_too_short(), MAX_EXTRA_LOAD_S)

    async def send(self, action: Action, condition: Until | None) -> None:
        if isinstance(action, Load):
            self._is_load_paused = action.per_second == 0
            if self._has_background_work:
                await self._require_recovery()  # a burst would pile up behind a worker that is starting or stuck
        if isinstance(action, Heal):
            action = Heal(self._successors.get(action.id, action.id))
        if condition is None:
            self._send(action)
        elif isinstance(action, Inject):
            await self._wait_to_begin(condition)
            await self._wait_for_leaders_status(condition)
            await self._begin(action)
        elif isinstance(action, Heal):
            await self._end(action, condition)

    def _send(self, command: Command) -> None:
        self._faults.on_command(command)
        self._put(command)

    async def _wait_to_begin(self, condition: Until) -> None:
        if condition.all_nodes and condition.timeout_s is None:
            await self._require_recovery()  # the condition would wait for a stuck node forever
        timed_out = not await self._wait_for(condition)
        if timed_out and condition.writes > 0 and not self._faults.is_any_staying_active():
            # The cluster may be down although no fault is active. One more fault would only prolong the outage.
            await self._require_recovery()
            await self._wait_for(SERVING)
        elif timed_out and condition.all_nodes and await self._lower_latency(condition):
            await self._wait_to_begin(condition)
        elif condition.all_nodes:
            await self._require_recovery()

    async def _wait_for_leaders_status(self, condition: Until) -> None:
        """Writes may be served before a poll has shown by whom. An episode's next fault would then have no target."""
        has_had_leader = any(self._leaders_before.values())
        if self._tolerates is not None and condition.writes and has_had_leader and not self._leaders():
            self._monitor.poll_faster(STATUS_WAIT_S)
            await self._world.until(self._leaders, STATUS_WAIT_S)

    async def _lower_latency(self, ready: Until) -> bool:
        """Lowers the latency under which a search's episodes run, and the next time ends it, if it stops writes."""
        slow = [self._begins[fault] for fault in self._faults.active if fault in self._begins]
        is_starved = self._since_change.writes.total() < ready.writes
        if self._tolerates is None or len(slow) != 1 or not is_starved or DELAY not in (details := slow[0].exact or {}):
            return False
        if self._faults.is_any_changing(self._world.now()):
            return False
        fault = slow[0].id
        self._send(Heal(fault))
        await self._wait_until_settled()
        if fault not in self._successors.values():
            self._successors[fault] = f"{fault}-2"
            lower = {**details, DELAY: round(details[DELAY] * LOWER_LATENCY_SHARE, 3)}
            await self._begin(replace(slow[0], id=self._successors[fault], exact=lower))
        return True

    async def _require_recovery(self) -> None:
        """Waits for the nodes that do not serve, unless a fault excuses them. Raises _NodeStuck."""
        if self._recovers is not None and self._faults.are_all_over_or_ending():
            await self._wait_until_settled()
            if not await self._recovers():
                raise _NodeStuck

    async def _begin(self, command: Inject) -> None:
        self._send(command)
        if command.id in self._faults.unfired_steps:  # a trigger takes effect later, if at all
            return
        self._leaders_before[command.id] = self._leaders()
        self._begins[command.id] = command
        await self._wait_until_injected(command.id)
        await self._world.sleep(AFTER_INJECTION_S)

    async def _wait_until_injected(self, fault: str) -> None:
        """Follows the nemesis's attempts at a fault, until one has succeeded or no further one begins."""
        while await self._world.until(lambda: self._faults.is_injecting_or_active(fault), RETRY_WAIT_S):
            await self._world.until(lambda: not self._faults.is_attempt_awaited(fault, self._world.now()))
            if self._faults.is_injecting_or_active(fault):  # otherwise the attempt has failed, and may be retried
                return

    async def _end(self, command: Heal, condition: Until) -> None:
        fault = command.id
        injection_failed = fault in self._begins and fault not in self._faults.active
        if condition.fired:
            while await self._wait_for_step(fault, condition.timeout_s):
                pass
        timed_out = not injection_failed and not await self._wait_for(condition, ended_fault=fault)
        if timed_out and fault in self._begins and (condition.writes or condition.new_leader):
            fault = await self._hold(fault)
        self._send(replace(command, id=fault))

    async def _hold(self, fault: str) -> str:
        """Returns the id of the fault, or of its repetition, once that can be healed. Raises _NodeStuck."""

        async def repeat_after(seconds: float) -> None:
            nonlocal fault
            self._send(Heal(fault))
            await self._require_recovery()
            await self._world.sleep(seconds)
            repetition = replace(self._begins[fault], id=f"{fault}-2")
            fault = repetition.id
            await self._begin(repetition)

        self.is_holding = True
        try:
            if (self._tolerates is not None and not await self._tolerates(repeat_after)) or self._is_over:
                raise _NodeStuck
        finally:
            self.is_holding = False
        return fault

    async def finish(self, is_stopped: Callable[[], bool]) -> None:
        """At the end of the load, waits for the result of holding a fault."""
        self._is_over = True
        await self._world.until(lambda: not self.is_holding or is_stopped())

    async def _wait_for_step(self, trigger: str, timeout_s: float | None) -> bool:
        """Waits for the actions so far to end, and returns whether another step of the trigger then fires in time."""
        await self._wait_until_settled()
        unfired = self._faults.unfired_steps[trigger]
        return unfired > 0 and await self._world.until(lambda: self._faults.unfired_steps[trigger] < unfired, timeout_s)

    async def _wait_until_settled(self) -> None:
        """Waits until no fault is being injected or healed."""
        await self._wait_for(Until())

    async def _wait_for(self, condition: Until, ended_fault: str | None = None) -> bool:
        """Waits until no fault is being injected or healed and the condition holds. Returns False on a timeout."""
        return await self._world.until(lambda: self._holds(condition, ended_fault), condition.timeout_s)

    def _holds(self, condition: Until, ended_fault: str | None) -> bool:
        now_ns = self._world.now()
        if self._faults.is_any_changing(now_ns) or self._stalls.served_share(now_ns) < condition.served_share:
            return False

        failover = None
        if condition.new_leader and ended_fault in self._leaders_before:
            failover = _Failover(self._faults.active.get(ended_fault, {}), self._leaders_before[ended_fault])
        # A system that replicates asynchronously acknowledges writes on a leader that is cut off. Those do not count.
        deposed = failover.deposed if failover else set()
        if sum(count for node, count in self._since_change.writes.items() if node not in deposed) < condition.writes:
            return False

        awaits_leader = failover is not None and not failover.is_complete(self._leaders())
        if awaits_leader or (condition.all_nodes and not self._all_nodes_caught_up()):
            self._monitor.poll_faster(2 * FAST_INTERVAL_S)  # only a status is missing now
            return False
        return True

    def _leaders(self) -> Claims:
        return set(self._monitor.claims())

    def _all_nodes_caught_up(self) -> bool:
        """Returns whether all nodes serve again, and have applied what was committed when a fault last changed."""
        since_ns = self._since_change.since_ns
        if not all(self._serves(name, since_ns) for name in self._members) or not self._monitor.is_ready():
            return False
        leadership = self._monitor.leadership
        if leadership.group_statuses() or leadership.several_leaders:  # their indexes cannot be compared
            return True
        awaited = (status for name, status in self._monitor.view().items() if name not in self._monitor.unawaited)
        replicas = [status for status in awaited if status and status.role != SUPPORTING]
        reports_applied = any(status.applied for status in replicas)
        return not reports_applied or all(status.applied >= self._since_change.committed for status in replicas)

    def _serves(self, name: str, since_ns: int) -> bool:
        sample = self._monitor.samples.get(name)
        if sample is None or sample.status is None:
            return False
        return sample.sent >= since_ns and sample.status.role != UNAVAILABLE

    def writes_per_s(self) -> float:
        """Returns the rate at which the cluster has served writes so far, outside its stalls."""
        now_ns = self._world.now()
        serving_s = self._stalls.served_share(now_ns) * (now_ns - self._began_ns) / NS
        return self._writes / serving_s if serving_s > 0 else 0.0

    def observe(self, event: Event) -> None:
        if event.process != NEMESIS:
            self._observe_operation(event)
        elif event.f == LOAD and event.fault is None:
            self._stalls.load_changed(event.time, event.value["per_second"])
        elif event.fault is not None:
            self._observe_fault(FaultEvent.of(event))

    def _observe_operation(self, event: Event) -> None:
        if event.type is EventType.INVOKE:
            if not is_read_only(event.f, event.value, event.read):
                self._pending_writes[event.process] = event
            return
        if (invoke := self._pending_writes.pop(event.process, None)) is None:
            return
        if not self._evidence.shows_service(invoke, event):
            return
        self._stalls.served(event.time)
        self._writes += 1
        if invoke.time >= self._since_change.since_ns:
            self._since_change.writes[event.served_by or event.node] += 1

    def _observe_fault(self, event: FaultEvent) -> None:
        if STEPS in event.details:  # a trigger's own event; each of its actions is a fault of its own
            return
        self._faults.on_event(event)
        if event.type is not EventType.INVOKE and event.effects:
            commits = [status.commit for status in self._monitor.view().values() if status is not None]
            self._since_change = _SinceLastChange(event.time, max(commits, default=0))
