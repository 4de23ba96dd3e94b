"""Watches for server exits, reports the crashes, and restarts the servers that have exited for other reasons.

`ExitWatcher`, at the end of this file, repeats three steps while it guards some work:

1. Read each node's records of exits (`_Server`), so that none is missed, however soon a fault starts the server again.
   An exit is marked `expected` if it is by design, for example because the system declares its code.
2. Report each *crash*: an exit that is neither expected nor explained by a fault (`_Faults`). A panic in the server's
   log fails the run in any case, so it counts as a crash too, and the run ends early.
3. Offer the other servers that are down to the `Watchdog`.

    a server is down because                      who starts it
    it has crashed                                the caller of `ExitWatcher.guard`, if anyone
    an active fault *holds* it down               that fault, when it heals
    a fault has healed, but has *left* it down    the `Watchdog`, always
    its exit was expected                         the `Watchdog`; in Compose, by restart policy until healing
"""

from __future__ import annotations

import asyncio
import logging
from bisect import bisect_left
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from math import inf
from operator import attrgetter
from typing import Any, Final, TypeVar

import msgspec

from raftstorm.checkers.cluster.fault_intervals import HEAL, KILLED, FaultInterval, Moment, fault_intervals
from raftstorm.checkers.events import FINAL_RESTART, NEMESIS, Event, EventType
from raftstorm.checkers.faults.effects import SILENT, Effect
from raftstorm.checkers.faults.fault_event import Action, FaultEvent
from raftstorm.checkers.servers.server_exits import (
    ORDERLY_CODES,
    QUIT_DELAY_NS,
    RECENT_NS,
    Downtime,
    ServerExit,
    downtimes,
    is_crash,
    process_log,
)
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import CannotRun, ControlError, PluginError, StartFailed
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import UNAVAILABLE, System, traits
from raftstorm.harness.run.real.helper_failures import HelperWatcher
from raftstorm.harness.shell.disk_faults import failed_call_times
from raftstorm.harness.shell.server import log_tail, node_pid, read_exits, start_node
from raftstorm.harness.world import Task, World
from raftstorm.harness.world.real import RealWorld
from raftstorm.harness.world.sync import cancel_all, gather

T = TypeVar("T")

TICK_S: Final = 0.2
SILENT_INTERVAL_NS: Final = 500_000_000
RESPONSIVE_INTERVAL_NS: Final = 5_000_000_000
RECORD_DELAY_NS: Final = 5_000_000_000
"""How long the record of an exit may take to appear. After that, the exit counts without an exit code."""

CountFailures = Callable[[Node, Sequence[Event]], Awaitable[int]]
"""Returns the number of anomalies in a node's log, given the nemesis's events so far."""

log = logging.getLogger("raftstorm")

FIRST_DELAY_S: Final = 0.1
MAX_DELAY_S: Final = 2.0
STABLE_NS: Final = 10_000_000_000
"""As in Docker, the delay doubles with each restart, until a server has stayed up for this long."""


class _Server:
    """Reads the exit records of one node, and keeps track of whether its server is running."""

    def __init__(
        self,
        world: RealWorld,
        system: System,
        node: Node,
        mark_if_expected: Callable[[_Server, ServerExit], ServerExit],
        *,
        has_faulty_disk: bool,
    ) -> None:
        self._has_faulty_disk = has_faulty_disk
        self._mark_if_expected = mark_if_expected
        self._world = world
        self._system = system
        self.node = node
        self.exits: list[ServerExit] = []
        self.reviewed = 0
        """How many of the `exits` have been compared with all that is known about the faults."""
        self.inspected_ns = 0
        self.down = False
        self._records_read = 0
        self._is_first_update = True
        self._seen_running_ns = 0
        self._awaits_exit_record = False
        """True from when the server is seen running until the exit of that process is in `exits`."""

    async def inspect(self) -> None:
        with suppress(CannotRun):  # a node that cannot be controlled says nothing about its server
            self.inspected_ns = self._world.now()
            if not await self._world.until(self._is_accounted_for, RECORD_DELAY_NS / NS, every_s=TICK_S):
                await self._add_unrecorded_exit()

    async def _is_accounted_for(self) -> bool:
        """Returns whether the server runs, or its exit has been recorded."""
        await self._update()
        return not (self.down and self._awaits_exit_record)

    async def _update(self) -> None:
        before_ns = self._world.now()
        running = await node_pid(self._system, self.node) is not None
        records = await read_exits(self.node, self._world.now, skip=self._records_read)
        records = await self._with_failed_calls(records)
        self._records_read += len(records)
        if self._is_first_update:  # earlier exits were attempts to start; the last counts if the server is still down
            self._is_first_update = False
            records = [] if running else records[-1:]
        self.down = not running
        if running:
            self._seen_running_ns = before_ns
            self._awaits_exit_record = True
        for exited in records:
            self.exits.append(self._mark_if_expected(self, exited))
            if exited.time >= self._seen_running_ns:
                self._awaits_exit_record = False

    async def _with_failed_calls(self, exits: Sequence[ServerExit]) -> list[ServerExit]:
        """Records for each process whether the disk has failed one of its calls."""
        times: list[Moment] | None = []
        if self._has_faulty_disk and any(each.code != KILLED for each in exits):
            times = await failed_call_times(self.node, self._world.now)
        if times is None:
            return list(exits)
        return [msgspec.structs.replace(each, had_failed_call=any(map(each.was_running, times))) for each in exits]

    async def _add_unrecorded_exit(self) -> None:
        log = []
        with suppress(CannotRun):
            log = (await log_tail(self.node)).splitlines()
        gone = ServerExit(
            node=self.node.name, code=None, started=0, earliest=self._seen_running_ns, time=self.inspected_ns, log=log
        )
        self.exits.append(gone)
        self._awaits_exit_record = False


class _Faults:
    """The faults so far, and how they bear on an exit.

    A `Downtime` is the period in which one fault may keep servers down. Its `healing` and `end` are the times at which
    healing began and succeeded, or None until then."""

    def __init__(self) -> None:
        self.events: list[Event] = []
        self._events_of: dict[str, list[Event]] = {HEAL: []}
        """By the id of their fault. The name of an event that has none, such as the final restart, takes its place."""
        self._downtimes: dict[str, list[Downtime]] = {}
        self._unhealed: set[str] = set()

    def add(self, event: Event) -> int:
        """Returns the time from which the event may change what explains an exit."""
        if event.fault is None and event.f not in (HEAL, FINAL_RESTART):
            return event.time
        self.events.append(event)
        own = event.fault or event.f
        self._events_of.setdefault(own, []).append(event)
        changed = {own}
        if own == HEAL:  # its failure also changes what a failed injection explains
            changed.update(self._events_of if event.type is EventType.FAIL else self._unhealed)
        for fault in changed:
            periods = self._downtimes[fault] = downtimes([*self._events_of[fault], *self._events_of[HEAL]])
            is_active = any(each.in_force and not each.lifted for each in self._intervals([fault]))
            if is_active or any(period.end is None for period in periods):
                self._unhealed.add(fault)
            else:
                self._unhealed.discard(fault)
        return min(self._events_of[fault][0].time for fault in changed)

    def _active_since(self, time_ns: int) -> set[str]:
        recent = self.events[bisect_left(self.events, time_ns, key=attrgetter("time")) :]
        return self._unhealed | {event.fault or event.f for event in recent}

    def _intervals(self, faults: Iterable[str]) -> list[FaultInterval]:
        events = [event for fault in (*faults, HEAL) for event in self._events_of[fault]]
        return fault_intervals(sorted(events, key=attrgetter("time")), FaultInterval)

    def holding(self, name: str) -> list[Downtime]:
        periods = (period for fault in self._unhealed for period in self._downtimes[fault])
        return [period for period in periods if name in period.targets and period.end is None]

    def covering(self, exited: ServerExit) -> list[Downtime]:
        faults = self._active_since(exited.earliest - QUIT_DELAY_NS)
        periods = (period for fault in faults for period in self._downtimes[fault] if period.covers(exited))
        return sorted(periods, key=attrgetter("begin"))

    def is_crash(self, exited: ServerExit) -> bool:
        """A failed start is a crash for the verdict, but is left to its fault while that goes on trying."""
        periods = self.covering(exited)
        is_start = any(exited.started > period.begin for period in periods)
        is_retried = is_start and not exited.signalled and not any(period.stayed_down for period in periods)
        return not is_retried and is_crash(exited, periods)

    def is_failed_restart(self, exited: ServerExit) -> bool:
        """Returns whether a server has exited during a fault, other than by design or by that fault's own kill."""
        periods = self.covering(exited)
        if exited.expected or not periods:
            return False
        return not any(period.caused(exited) for period in periods)

    def has_left_down(self, exited: ServerExit) -> bool:
        """Returns True after a failed restart, and if the old process noticed a disk error or a dead child late."""
        for period in self.covering(exited):
            may_be_noticed_late = Effect.IMPAIRS_DISK in period.effects or period.kills_child
            started_before_healing = period.healing is not None and exited.started <= period.healing
            if may_be_noticed_late and started_before_healing:
                return True
        return self.is_failed_restart(exited)

    def faulty_dependencies(self, node: Node, exited: ServerExit) -> list[str]:
        since_ns = exited.earliest - RECENT_NS  # a service may notice a broken connection only when it next uses it
        if any(event.time >= since_ns for event in self._events_of.get(FINAL_RESTART, ())):
            return list(node.layout.dependencies)
        faulty_nodes: set[str] = set()
        for fault in self._intervals(self._active_since(min(since_ns, exited.started))):
            # A silent drop never ends for the process that had the connection.
            is_silenced = fault.details.get(SILENT) and fault.effective and node.name in fault.names("targets")
            had_connection = exited.started <= fault.onset().latest <= exited.time
            if fault.overlaps(since_ns, exited.time) or (is_silenced and had_connection):
                faulty_nodes.update(fault.names("targets"))
                for link in (*fault.names("cut"), *fault.names("links")):
                    faulty_nodes.update(link.split("->"))
        return [name for name in node.layout.dependencies if name in faulty_nodes]


class Watchdog:
    """Restarts the servers that have exited without crashing, by their restart policies, in place of Docker or systemd.

    The engine's own restart policies are off, because they would undo every kill."""

    def __init__(
        self,
        world: World,
        system: System,
        is_held: Callable[[str], bool],
        is_left_by_fault: Callable[[ServerExit], bool] = lambda exited: False,
    ) -> None:
        self._is_left_by_fault = is_left_by_fault
        self._world = world
        self._system = system
        self._is_held = is_held
        self._tasks: dict[str, Task[None]] = {}
        self._restarts: Counter[str] = Counter()
        self._delays_s: dict[str, float] = {}
        self.healing = False
        """While this is set, a server that exited by design is started whatever its policy, as an operator would."""

    def on_down(self, node: Node, exited: ServerExit) -> None:
        """Starts a server in the background if its policy says so. Call it for as long as the server is down."""
        pending = node.name in self._tasks and not self._tasks[node.name].done()
        if not pending and not self._is_held(node.name) and self._should_restart(node, exited):
            self._tasks[node.name] = self._world.spawn(self._restart(node, exited), name=f"watchdog-{node.name}")

    async def finish(self) -> None:
        """Waits for the restarts in progress, since a cancelled one could leave a server without its hook."""
        for task in self._tasks.values():
            await task

    async def stop(self) -> None:
        await cancel_all([task for task in self._tasks.values() if not task.done()])

    def _should_restart(self, node: Node, exited: ServerExit) -> bool:
        if self._is_left_by_fault(exited):
            return True
        if node.server is None:  # it is no Compose service, so it has no restart policy
            return exited.expected
        if exited.expected and self.healing:
            return True
        return node.server.restart_policy.allows(exited.code, self._restarts[node.name])

    async def _restart(self, node: Node, exited: ServerExit) -> None:
        if exited.time - exited.started > STABLE_NS:
            self._delays_s.pop(node.name, None)
        delay_s = self._delays_s.get(node.name, FIRST_DELAY_S)
        await self._world.sleep(delay_s)
        with suppress(ControlError):  # a server that exits at once leaves a new record, and is tried again
            is_running = await node_pid(self._system, node) is not None
            if is_running or self._is_held(node.name) or node.starting.locked():
                return
            log.info("the watchdog restarts %s", node.name)
            self._restarts[node.name] += 1
            self._delays_s[node.name] = min(2 * delay_s, MAX_DELAY_S)
            await start_node(self._system, node)


class ExitWatcher:
    """Collects the exits of a cluster's servers. It must `observe` the history to know which of them faults caused."""

    def __init__(
        self,
        world: RealWorld,
        system: System,
        nodes: Sequence[Node],
        monitor: Monitor,
        count_failures: CountFailures | None = None,
        helpers: HelperWatcher | None = None,
        *,
        faulty_disks: bool = False,
    ) -> None:
        self._world = world
        self._system = system
        self._monitor = monitor
        self._helpers = helpers
        """Raises if one of the harness's own helper processes has failed."""
        self._servers = [
            _Server(world, system, node, self._mark_if_expected, has_faulty_disk=faulty_disks) for node in nodes
        ]
        self._faults = _Faults()
        self._count_failures = count_failures
        self._logged_failures: Counter[str] = Counter()
        self._exits_with_log_read: set[tuple[str, int]] = set()
        self._watchdog = Watchdog(world, system, self.is_held, self._faults.has_left_down)
        self._starting = False
        # These three keep anything from being reported twice.
        self._reported_crashes: list[ServerExit] = []
        self._reported_failed_restarts: set[tuple[str, int | None]] = set()
        self._quoted_errors: set[tuple[str, str]] = set()
        self.read_log: Callable[[str], Awaitable[str | None]] | None = None
        """Returns a node's whole log. An exit has only its last lines, which may be the end of a long stack trace."""
        self.on_failed_restart: Callable[[str, ServerExit], None] = lambda text, exited: None
        """Handles a fault's first failed attempt to start a server, long before the attempts run out."""

    @property
    def exits(self) -> list[ServerExit]:
        return sorted((exited for server in self._servers for exited in server.exits), key=lambda exited: exited.time)

    def observe(self, event: Event) -> None:
        if event.process == NEMESIS:
            self._review_since(self._faults.add(event))
            action = FaultEvent.of(event).action
            if action in (Action.BEGIN, Action.HEAL_ALL):
                self._watchdog.healing = action is Action.HEAL_ALL

    def _review_since(self, time_ns: float) -> None:
        for server in self._servers:
            while server.reviewed and server.exits[server.reviewed - 1].time >= time_ns:
                server.reviewed -= 1

    def is_held(self, name: str) -> bool:
        """Returns whether an active fault has taken this server down or may do so, and will start it when it heals."""
        return bool(self._faults.holding(name))

    async def guard_startup(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Awaits `work`, and raises CannotRun as soon as a server crashes. Call it before any other method."""

        async def abort(crash: ServerExit) -> None:
            raise StartFailed(f"A server crashed during start-up, {await self.describe(crash)}")

        self._starting = True
        await self.inspect_all()
        try:
            return await self.guard(work(), abort)
        except CannotRun:
            if self._helpers is not None:
                await self._helpers.check()
            raise
        finally:
            self._starting = False
            self._world.raise_unretrieved()  # the more likely reason for a timeout

    async def guard(self, work: Coroutine[Any, Any, T], on_crash: Callable[[ServerExit], Awaitable[None]]) -> T:
        """Awaits `work`, and meanwhile passes each crash to `on_crash`, which cancels the work by raising."""
        working, watching = asyncio.create_task(work), asyncio.create_task(self._watch(on_crash))
        try:
            await asyncio.wait([working, watching], return_when=asyncio.FIRST_COMPLETED)
            if not watching.done() and working.exception() is None:
                watching.cancel()
                await self._watchdog.finish()
        finally:
            working.cancel()
            watching.cancel()
            await asyncio.wait([working, watching])
            await self._watchdog.stop()
        for task in (watching, working):  # raises their errors, that of `on_crash` first
            if not task.cancelled():
                task.result()
        return working.result()

    async def _watch(self, on_crash: Callable[[ServerExit], Awaitable[None]]) -> None:
        self._review_since(-inf)  # the previous watch may have been cancelled halfway
        while True:
            if self._helpers is not None:
                await self._helpers.poll()
            await self._report_exits(on_crash)
            for server in self._servers:
                if server.down and server.exits and not self._faults.is_crash(server.exits[-1]):
                    self._watchdog.on_down(server.node, server.exits[-1])
            if self._world.has_unretrieved(PluginError):  # a hook has failed, and its node would stay out of service
                self._world.raise_unretrieved()
            await self._world.sleep(TICK_S)
            await self._inspect([server for server in self._servers if self._is_due(server)])

    async def _report_exits(self, on_crash: Callable[[ServerExit], Awaitable[None]]) -> None:
        due = []
        for server in self._servers:
            first, server.reviewed = server.reviewed, len(server.exits)
            due += server.exits[first:]
        for exited in sorted(due, key=attrgetter("time")):
            if exited in self._reported_crashes:
                continue
            if self._faults.is_crash(exited) or await self._check_for_panic(exited):
                self._reported_crashes.append(exited)
                await on_crash(exited)
            elif self._faults.is_failed_restart(exited):
                latest_fault = self._faults.covering(exited)[-1]
                node_and_fault = exited.node, latest_fault.healing  # the time of its healing identifies the fault
                if node_and_fault not in self._reported_failed_restarts:
                    self._reported_failed_restarts.add(node_and_fault)
                    self.on_failed_restart(await self.describe(exited), exited)

    async def _check_for_panic(self, exited: ServerExit) -> bool:
        """Returns True if the node's log has gained an anomaly. Later calls for the same exit return False."""
        is_orderly = exited.expected or exited.code in ORDERLY_CODES
        if self._count_failures is None or (exited.node, exited.time) in self._exits_with_log_read or is_orderly:
            return False
        self._exits_with_log_read.add((exited.node, exited.time))
        if any(Effect.IMPAIRS_DISK in period.effects for period in self._faults.covering(exited)):
            return False  # the fault may yet record that refusing to start was right
        node = next(server.node for server in self._servers if server.node.name == exited.node)
        before = self._logged_failures[node.name]
        now = await self._count_failures(node, list(self._faults.events))
        self._logged_failures[node.name] = max(before, now)
        return now > before

    async def describe(self, exited: ServerExit) -> str:
        """Describes an exit. Its error is quoted only the first time, since a server may repeat it at every start."""
        whole_log = None if self.read_log is None else await self.read_log(exited.node)
        lines = process_log(exited, self.exits, whole_log or "")
        crash = exited.crash(lines)
        error = exited.node, crash.site if crash else exited.how
        if error in self._quoted_errors:
            return f"at {exited.time / 1e9:.3f} s: {exited.node} {exited.how} again, for the same reason"
        self._quoted_errors.add(error)
        return exited.describe(log=lines)

    def _is_due(self, server: _Server) -> bool:
        """Returns whether it is time to inspect a server again, which costs a command on its node."""
        name = server.node.name
        if any(period.healing is None for period in self._faults.holding(name)):
            return False  # the fault explains every exit, and a command might compete for the node's scarce memory
        status = self._monitor.view()[name]
        responds = status is not None and status.role != UNAVAILABLE
        return self._world.now() > server.inspected_ns + (RESPONSIVE_INTERVAL_NS if responds else SILENT_INTERVAL_NS)

    async def inspect_all(self) -> None:
        """Brings `exits` up to date."""
        await self._inspect(self._servers)

    async def _inspect(self, servers: Sequence[_Server]) -> None:
        await gather(self._world, {server.node.name: server.inspect() for server in servers}, name="exits")

    def _mark_if_expected(self, server: _Server, exited: ServerExit) -> ServerExit:
        """An exit is by design if the system declares its code, or if a service exits to wait for a dependency."""
        node = server.node
        if exited.code in traits(self._system).expected_exit_codes:
            return msgspec.structs.replace(exited, expected=True)
        # A Compose service seems to wait if it has dependencies, exits by itself, and relies on its restart policy.
        if node.server is None or not node.layout.dependencies or exited.signalled:
            return exited
        restarts = sum(earlier.expected for earlier in server.exits)
        if not node.server.restart_policy.allows(exited.code, restarts):
            return exited
        faulty = self._faults.faulty_dependencies(node, exited)
        if faulty or self._starting:
            return msgspec.structs.replace(exited, expected=True, faulty_dependencies=faulty)
        return msgspec.structs.replace(exited, expected=False, faulty_dependencies=None)
