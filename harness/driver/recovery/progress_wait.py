"""Waits for accepted work and for lagging replicas to advance, because the next fault would often cure a stall.

A request adds an element to a set. It is *accepted* when the add succeeds, *waiting* until a read shows the element,
and then *complete*. A *pause* is the period since waiting work, or a lagging replica, last advanced. It is a *stall* if
it exceeds its limit: `terms.limit_s` for replicas, and `terms.work_limit_s` for work, which is None if there is none.

Throughout the run, `watch` supplies the reads and polls from which `backlog` and `lag` follow all this. Before each
fault, `between_faults` then takes four steps:

1. Send a *fresh* request, unless one was accepted since the last fault, which may have lost all earlier ones.
2. Wait until work has resumed.
3. Wait while the backlog shrinks. If the load is paused, the fault is meant for idle workers, so all of it counts.
4. Wait until each lagging replica has advanced.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from itertools import count
from typing import Any, Final

import msgspec

from raftstorm.checkers.cluster.progress import IN_PROGRESS_NS, NO_ADVANCE, Backlog, Key, ReplicaLag
from raftstorm.checkers.cluster.silences import RecoveryTerms
from raftstorm.checkers.events import LOAD, NEMESIS, Event, EventType
from raftstorm.checkers.promises import ACCEPTED_WORK
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.rereads import read_of
from raftstorm.harness.driver.load.workload_mix import WorkloadMix
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.world import World

POLL_INTERVAL_S: Final = 0.1
MIN_POLL_INTERVAL_S: Final = 0.005
REREAD_AFTER_NS: Final = NS
MAX_FRESH_REQUESTS: Final = 3
"""Several are tried, because a front end may refuse the first one on a connection that a fault has broken."""
CATCH_UP_ROUNDS: Final = 5
CATCH_UP_ROUND_S: Final = 2.0
RESPONSE_TIMEOUT_S: Final = 5.0
FIRST_FRESH_ELEMENT: Final = 1_000_001
"""Fresh requests add elements from this number on, far above those of the workload, which start at 0."""
UNCONFIRMED_LIMITS: Final = 2
"""If reads or polls fail, no pause is ever confirmed. A wait then ends after this many times its limit."""


async def wait_while(world: World, probe: Callable[[], Awaitable[bool]], timeout_s: float) -> None:
    """Calls `probe` until it returns False. Most waits are brief, so the pauses are short at first."""
    began_ns = world.now()
    while await probe() and (waited_s := (world.now() - began_ns) / NS) < timeout_s:
        await world.sleep(min(MIN_POLL_INTERVAL_S + waited_s / 50, POLL_INTERVAL_S))


class ProgressWait:
    def __init__(
        self,
        terms: RecoveryTerms,
        world: World,
        monitor: Monitor,
        recorder: Recorder,
        interpreter: Interpreter,
        mix: WorkloadMix,
    ) -> None:
        self.terms = terms
        self._world = world
        self._monitor = monitor
        self._interpreter = interpreter
        self._mix = mix
        self.backlog = Backlog(min_pause_s=terms.work_limit_s or terms.limit_s)
        self.lag = ReplicaLag(terms.limit_s, terms.withdrawn)
        self._first_work_deadline_ns = world.now() + (terms.work_limit_s or 0) * NS
        """When to stop waiting for the first completed work. Some systems show no work during the main phase."""
        self._handled_fault_end_ns: int | None = None
        """The end of the last fault for which step 3 has run. Under load, it runs only once after each fault."""
        self._is_load_paused = False
        self._polled_ns: dict[str, int] = {}
        self._probes = count()
        self._fresh_elements = count(FIRST_FRESH_ELEMENT)
        self._latest_key: Key = None
        """The set that has most recently accepted an element."""
        self._has_fresh_response = False
        """Whether the current fresh request has had its response."""
        # The first polls count twice, so that the leader is compared with every follower while they are still idle.
        self.observe_polls()
        self._polled_ns.clear()
        recorder.subscribe(self._observe_in_order, in_batches=True)
        if terms.work_limit_s is not None:
            recorder.subscribe(self.backlog.observe, in_batches=True)
            recorder.subscribe(self._observe_addition, in_batches=True)
            recorder.subscribe_to_nemesis(self._observe_load)

    def _observe_in_order(self, event: Event) -> None:
        self.observe_polls()
        self.lag.observe(event)

    def _observe_load(self, event: Event) -> None:
        if event.process == NEMESIS and event.f == LOAD and event.fault is None:
            self._is_load_paused = event.value["per_second"] == 0

    def _observe_addition(self, event: Event) -> None:
        if event.f != "add" or event.type is EventType.INVOKE or event.key not in self.backlog.reads:
            return
        if event.type is EventType.OK:
            self._latest_key = event.key
        if type(event.value) is int and event.value >= FIRST_FRESH_ELEMENT:
            self._has_fresh_response = True

    @property
    def has_stalled(self) -> bool:
        limit_s = None if ACCEPTED_WORK in self.terms.withdrawn else self.terms.work_limit_s
        return limit_s is not None and self.backlog.has_stalled(limit_s)

    async def watch(self) -> None:
        """Observes the status polls and rereads the keys that have waiting work, until it is cancelled."""
        while True:
            await self._world.sleep(POLL_INTERVAL_S)
            self.observe_polls()
            reads = [self.backlog.reads[key] for key in self.backlog.waiting()]
            oldest = min(reads, key=lambda read: read.time, default=None)
            if oldest is not None and oldest.time < self._world.now() - REREAD_AFTER_NS:
                self._send(read_of(oldest.key, oldest))

    def observe_polls(self) -> None:
        # The check sees each poll once and in order, and must find the same stalls.
        new = [(node, each) for node, each in self._monitor.samples.items() if each.time != self._polled_ns.get(node)]
        for node, sample in sorted(new, key=lambda poll: poll[1].time):
            self._polled_ns[node] = sample.time
            if self._monitor.leadership.group_statuses():  # the indexes of different groups cannot be compared
                continue
            self.lag.observe_poll(node, sample.time, *sample.replica)

    def _send(self, probe: Invocation) -> bool:
        """Sends an operation, or returns False if none of its workload's processes is free."""
        free = self._interpreter.free_processes(self._mix.threads_of(probe))
        if not free:
            return False
        # The processes take turns, because a node may show only the additions that were sent to it.
        process = free[next(self._probes) % len(free)]
        self._interpreter.interject(msgspec.structs.replace(probe, process=process))
        return True

    async def between_faults(self) -> bool:
        """Waits until work and replicas have advanced since the last fault. Returns False if one has stalled."""
        if ACCEPTED_WORK in self.terms.withdrawn:
            return await self.for_replicas()
        if self.lacks_fresh_request:
            await self.send_fresh_request()
        if self.terms.work_limit_s is not None:
            await self._wait_while(self._is_work_yet_to_resume, UNCONFIRMED_LIMITS * self.terms.work_limit_s)
        last_fault_end_ns = self.backlog.quiet.since_ns
        # Under load, a second wait would be for a burst of the schedule.
        if self._is_load_paused or self._handled_fault_end_ns != last_fault_end_ns:
            self._handled_fault_end_ns = last_fault_end_ns
            await self._wait_while_backlog_shrinks()
        return not self.has_stalled and await self.for_replicas()

    @property
    def lacks_fresh_request(self) -> bool:
        """True if the run has background work, but no request was accepted since the last fault."""
        last_fault_end_ns = self.backlog.quiet.since_ns or 0  # None while a fault is active
        return self._latest_key is not None and self.backlog.newest_accepted_ns < last_fault_end_ns

    async def send_fresh_request(self) -> None:
        """Step 1. Adds one more element, to show whether work goes on."""
        began_ns = self._world.now()
        for _ in range(MAX_FRESH_REQUESTS):
            self._has_fresh_response = False
            if self._send(Invocation(f="add", key=self._latest_key, value=next(self._fresh_elements))):
                await self._wait_while(lambda: not self._has_fresh_response, RESPONSE_TIMEOUT_S)
            if self.backlog.newest_accepted_ns >= began_ns:
                return
            await self._world.sleep(POLL_INTERVAL_S)

    async def before_final_reads(self) -> None:
        """Sends a fresh request if the newest work stays missing, since only that tells lost work from stalled work.

        Reads come first, because the request could also repair a replica."""

        def is_missing() -> bool:
            pause = self.backlog.pause()
            return bool(self.backlog.waiting()) and (pause is None or pause.is_stall or self.lacks_fresh_request)

        deadline_ns = self._world.now() + min(RESPONSE_TIMEOUT_S, (self.terms.work_limit_s or 0) / 3) * NS
        while is_missing() and self._world.now() < deadline_ns:
            for key in self.backlog.waiting():
                self._send(read_of(key, self.backlog.reads[key]))
            await self._world.sleep(POLL_INTERVAL_S)
        if is_missing():
            *_, self._latest_key = self.backlog.waiting()  # other keys may have had their final reads
            await self.send_fresh_request()

    def _is_work_yet_to_resume(self) -> bool:
        """Step 2. Requests from before the last fault are not awaited, because they may be redelivered much later."""
        backlog, pause = self.backlog, self.backlog.pause()
        if backlog.advanced == NO_ADVANCE:  # no work has completed yet, so a worker may still be starting
            return bool(backlog.waiting()) and self._world.now() < self._first_work_deadline_ns
        if pause is None or self.lacks_fresh_request or self.has_stalled:
            return False  # there is nothing to wait for, or the limit has passed
        last_fault_end_ns = pause.quiet_ns
        if backlog.newest_complete_ns >= last_fault_end_ns:
            return False  # a request that was sent after the fault has completed
        # Older work counts too, unless it completed so soon after the fault that it may already have been running.
        return backlog.advanced.earliest < last_fault_end_ns + IN_PROGRESS_NS

    async def _wait_while_backlog_shrinks(self) -> None:
        """Step 3. Lets the workers finish what a fault has left, so that the next fault does not add to it."""
        for _ in range(CATCH_UP_ROUNDS):
            before = self._count_waiting()
            await self._wait_while(self._is_behind, CATCH_UP_ROUND_S)
            # Under too much load, waiting only adds to the backlog.
            if not self._is_behind() or self._count_waiting() >= before:
                return

    def _is_behind(self) -> bool:
        due_ns = self._world.now() + (IN_PROGRESS_NS if self._is_load_paused else 0)
        return self.backlog.is_behind(due_ns) and not self.has_stalled

    def _count_waiting(self) -> int:
        return sum(map(len, self.backlog.waiting().values()))

    async def for_replicas(self) -> bool:
        """Step 4. Waits until each lagging replica has advanced. Returns False if one has stalled."""
        last_advances = {node: pause.advanced for node, pause in self.lag.pauses().items()}

        def is_paused() -> bool:
            """Returns True while a replica is still in the pause that it was in when the wait began."""
            if self.lag.stalls:
                return False
            return any(last_advances.get(node) == pause.advanced for node, pause in self.lag.pauses().items())

        await self._wait_while(is_paused, UNCONFIRMED_LIMITS * self.terms.limit_s)
        return not self.lag.stalls

    async def unless_stalled(self, hook: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Runs a hook, but gives it up once work has stalled: it may be waiting for that work."""
        with self._world.background() as tasks:
            running = tasks.spawn(hook(), name="hook")
            await self._world.until(lambda: running.done() or self.has_stalled, every_s=POLL_INTERVAL_S)
            if running.done():
                await running

    async def _wait_while(self, is_waiting: Callable[[], bool], timeout_s: float) -> None:
        async def probe() -> bool:
            return is_waiting()  # `watch` sends the reads

        await wait_while(self._world, probe, timeout_s)
