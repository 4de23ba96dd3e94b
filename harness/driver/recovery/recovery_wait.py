"""Gathers the evidence for the rule of recovery: whatever worked before the faults works again after them.

`before_faults` finds out what works. Every later method names the services (checkers/cluster/silences.py) that have yet
to show that they work again, and `_wait` probes those until they do, or one has failed for the recovery limit. The
probes are recorded in the history, from which checkers/liveness/final_recovery.py derives the verdict.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from math import ceil, inf
from typing import Any, Final, TypeVar

from raftstorm.checkers.cluster.fault_intervals import HEAL
from raftstorm.checkers.cluster.responses import CLIENT_BUG, TIMEOUTS, error_code
from raftstorm.checkers.cluster.silences import (
    CLUSTER,
    RecoveryTerms,
    Service,
    Silence,
    Silences,
)
from raftstorm.checkers.events import LOAD, NEMESIS, Event, EventType
from raftstorm.checkers.promises import NODE_RECOVERY, RECOVERY, RECOVERY_LIMIT
from raftstorm.checkers.units import NS
from raftstorm.harness import plugins
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.workload_mix import KEYS_PER_LIMIT, WorkloadMix
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.driver.recovery.convergence import convergent_mode
from raftstorm.harness.driver.recovery.probes import Probes, Route
from raftstorm.harness.driver.recovery.progress_wait import MIN_POLL_INTERVAL_S
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.stated_promises import assistance, withdrawals
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.session import Leases
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.world import World

T = TypeVar("T")

START_LIMIT: Final = "startup_timeout_s"
FINAL_CALL_TIMEOUT_S: Final = 3.0
"""Final reads on real nodes get at least the default timeout. They may be large, and the verdict needs every one."""
SHORT_TIMEOUTS_S: Final = 5.0
"""All requests get that timeout once a service has timed out for this long without a fault. A client reconnects after
each timeout, so a shorter one can itself keep a healthy server from serving."""
MARGIN_S: Final = 0.5
"""The wait exceeds the limit by this much, so that the history surely covers the limit."""
CONFIRMATION_S: Final = 2.0
"""A service is given up only after it has failed for this long during the current wait. Old connections fail once."""
READY_ROUNDS: Final = 3
"""One success is too little: the first write may start a set-up, such as creating shards, that blocks later ones."""
MAX_LIMITS: Final = 3
"""A wait ends after this many times the limit, even if no single service has failed throughout."""
WAKE_UP_S: Final = 1.0
"""A wait for a leader that lasts longer sends requests, since some systems hold an election only on demand."""
SAMPLED_KEYS: Final = 30
"""Every key is read through some node. This many are read through every node, and updated."""


def recovery_terms(plan: Plan, min_limit_s: float) -> RecoveryTerms:
    """Returns how long a system may take to recover, and whether it needs help for that.

    Unless the system states that, recovery may take as long as a start, because a supervisor such as Patroni restarts
    its server after a failover."""
    system, declared = plan.system, traits(plan.system)
    limits = {
        START_LIMIT: 0 if plan.loses_setup else declared.startup_timeout_s or 0,
        "convergence_timeout_s": getattr(system, "convergence_timeout_s", 0),
        "--max-recovery": plan.experiment.max_recovery or 0,
        "the default": min_limit_s,
    }
    if declared.recovery_timeout_s:
        limits = {RECOVERY_LIMIT: declared.recovery_timeout_s, "--max-recovery": limits["--max-recovery"]}
    source, option_s = max(limits, key=limits.__getitem__), plan.experiment.failover_timeout
    lease_s = plan.experiment.lease_ttl * (plan.experiment.lease_share or 0)
    return RecoveryTerms(
        limit_s=limits[source],
        limit_source=source,
        failover_s=declared.failover_timeout_s if option_s is None else option_s or limits[source],
        failover_source="failover_timeout_s" if option_s is None else "--failover-timeout",
        withdrawn=withdrawals(plan),
        has_class=plan.experiment.system not in plugins.built_in("system"),
        assisted=bool(assistance(system)),
        durable=declared.durable,
        work_limit_s=None if convergent_mode(plan) is None else declared.convergence_timeout_s,
        convergence_s=declared.convergence_timeout_s,
        probed=not (plan.script and plan.script.operations),
        built_in=tuple(each.name for each in plan.workloads if each.name in plugins.built_in("workload")),
        lease_s={each.name: lease_s for each in plan.workloads if Leases in getattr(each, "needs", ())},
    )


def _keeps_timing_out(silence: Silence, limit_s: float) -> bool:
    """Most of a short limit must remain for requests with the longer timeout."""
    is_long = silence.length_s >= min(SHORT_TIMEOUTS_S, limit_s / 4)
    return is_long and any(error_code(error) in TIMEOUTS for error in silence.errors)


def _is_overdue(service: Service, silent: Mapping[Service, Silence], limit_s: float) -> bool:
    """If all nodes fail alike, the wait lasts until that is overdue, so that the first to be tried is not blamed."""
    own, on_any_node = silent[service], silent.get(service._replace(node=None))
    if on_any_node is not None and on_any_node.last_served_ns <= own.since_ns:
        return min(own.length_s, (own.until_ns - on_any_node.since_ns) / NS) >= limit_s
    return own.length_s >= limit_s


def _is_general(service: Service) -> bool:
    return service.node is None and service.key is None


def _sample(services: Sequence[Service], size: int = SAMPLED_KEYS) -> Sequence[Service]:
    return services[:: max(1, ceil(len(services) / size))]


class RecoveryWait:
    def __init__(
        self,
        plan: Plan,
        terms: RecoveryTerms,
        world: World,
        monitor: Monitor,
        recorder: Recorder,
        interpreter: Interpreter,
        mix: WorkloadMix,
    ) -> None:
        self._terms, self._world, self._monitor, self._interpreter = terms, world, monitor, interpreter
        self._call_timeout_s = plan.experiment.call_timeout
        nodes, owners = plan.topology.client_nodes, {workload.name: workload.owns for workload in plan.workloads}
        self._nodes = nodes
        self.silences = Silences(nodes, terms, {node.name: node.role for node in plan.topology}, owners)
        self.unrecovered: dict[Service, Silence] = {}
        """The silences that a wait saw reach the limit, and that have not ended."""
        self._probes = Probes(plan, world, recorder, interpreter, mix)
        self._tried: set[Service] = set()
        """Each kind of operation that was sent through each node before the faults."""
        self._has_client_bug = self._is_load_paused = False
        self._polled_ns: dict[str, int] = {}
        self._healed_ns = inf
        self._ready_ns = 0
        """When a wait last saw a leader."""
        self._observe_polls()
        recorder.subscribe(self._observe, in_batches=True)

    async def before_faults(self, is_stopped: Callable[[], bool]) -> None:
        """Tries each kind of operation through each node, in rounds, until every workload's updates keep working."""
        deadline_ns = self._world.now() + self._terms.limit_s * NS
        self._probes.use_new_keys()
        good_rounds = 0
        while good_rounds < READY_ROUNDS and not (is_stopped() or self._has_client_bug):
            began_ns = self._world.now()
            await self._try_everything(is_stopped)
            updates = {each.kind for each in self._tried if each.kind is not None and not each.kind.read_only}
            working = {kind.workload for kind in updates if self.silences.has_served(Service(kind=kind), began_ns)}
            if all(kind.workload in working for kind in updates):
                good_rounds += 1
            if self._world.now() > deadline_ns:
                return
            await self._world.sleep(MIN_POLL_INTERVAL_S)

    def why_nothing_works(self) -> str | None:
        """After `before_faults`, says if every update or every read has failed, other than by a bug in the client."""
        for noun, read_only in (("write", False), ("read", True)):
            kinds = {each.kind for each in self._tried if each.kind and each.kind.read_only == read_only}
            if kinds and not any(self.silences.has_served(Service(kind=kind), 0) for kind in kinds):
                return None if self._has_client_bug else f"No {noun} succeeded before any fault."
        return None

    async def _try_everything(self, is_stopped: Callable[[], bool]) -> None:
        sent: set[Service] = set()
        routes = [route for route in self._probes.routes if route.generator and self._probes.can_reach(route)]

        def send_next(route: Route) -> None:
            if kind := self._probes.send_new(route, lambda kind: Service(route.node, kind) not in sent):
                sent.add(Service(route.node, kind))
            else:
                routes.remove(route)

        async def probe() -> bool:
            for route in [*routes]:
                if await self._probes.prepare(route):
                    send_next(route)
            return bool(routes) and not is_stopped()

        await self._probes.in_rounds(probe, self._terms.limit_s)
        self._tried |= sent

    async def between_faults(self) -> bool:
        """Waits while the main phase goes on without a fault. Returns False if the limit has passed."""
        if not self._terms.assisted:  # an assisted system needs a hook or a restart, which come after the main phase
            since_ns = self.silences.quiet.since_ns or 0
            await self._wait([*self._unproven(since_ns), *self._silent()], since_ns)
        return not self.unrecovered

    async def accepts_writes(self, node: str, timeout_s: float) -> bool:
        """Waits until the updates work that are required of a node, or of any node. Returns False on a timeout."""
        now_ns = self._world.now()
        updates = [each for each in self._unproven(now_ns) if each.kind and not each.kind.read_only]
        remaining = await self._wait([each for each in updates if each.node in (None, node)], now_ns, timeout_s)
        silent = self.silences.current(remaining)
        return not any(each in silent and silent[each].until_ns > now_ns for each in remaining)

    async def writes_resume(self, seconds: float) -> bool:
        """Probes updates during the loss of a node. Returns False once they have failed for this long."""
        tolerance, loss = self.silences.tolerance, self.silences.tolerance.current
        updates = [Service(kind=kind) for kind in sorted(self.silences.effective_ns) if not kind.shows_data]
        if loss is None or not updates:
            return True
        slow_ns = self._world.now() + SHORT_TIMEOUTS_S * NS

        async def probe() -> bool:
            self._observe_polls()
            if self._world.now() > slow_ns:
                await self._interpreter.extend_timeout(FINAL_CALL_TIMEOUT_S)
            await self._probe(updates, (), only_reads=False)
            return tolerance.current is loss and not loss.has_resumed and loss.stopped_s < seconds

        await self._probes.in_rounds(probe, 2 * (seconds + SHORT_TIMEOUTS_S))
        return loss.stopped_s < seconds

    async def watch_failover(self) -> None:
        """Sends new writes through the other nodes as the loss of one reaches its limit, since the load may be waiting.

        The first, a little earlier, let a system show that it was in time."""
        tolerance, sent_ns = self.silences.tolerance, dict[int, int]()
        while self._terms.probed and tolerance.limit_s < inf:
            await self._world.sleep(min(0.1, tolerance.limit_s / 10))
            loss, now_ns = tolerance.current, self._world.now()
            if loss is None or loss.stopped_s >= tolerance.limit_s or self._is_load_paused:
                continue
            early_ns, limit_ns = (loss.since_ns + share * tolerance.limit_s * NS for share in (0.75, 1))
            if now_ns < early_ns or self.silences.failover_excuse:
                continue
            if now_ns > limit_ns:
                await self._interpreter.extend_timeout(FINAL_CALL_TIMEOUT_S)
            due_ns = max(limit_ns, now_ns - (FINAL_CALL_TIMEOUT_S + MARGIN_S) * NS) if now_ns > limit_ns else early_ns
            for number, route in enumerate(self._probes.routes):
                is_due = route.generator and route.node != loss.node and sent_ns.get(number, 0) < due_ns
                if is_due and await self._probes.send_fresh_write(route):
                    sent_ns[number] = now_ns

    async def with_requests(self, wait_for_leader: Coroutine[Any, Any, None]) -> None:
        """Awaits a leader, and sends requests through every node if that takes a while."""
        began_ns = self._world.now()

        async def probe() -> bool:
            if waiting.done():
                return False
            await self._wake_with_updates(began_ns)
            for route in self._probes.routes:
                if await self._probes.prepare(route):
                    self._probes.send(route, [Service(route.node)], only_reads=True)
            return True

        with self._world.background() as tasks:
            waiting = tasks.spawn(wait_for_leader, name="leader")
            if not await self._world.until(waiting.done, WAKE_UP_S, every_s=MIN_POLL_INTERVAL_S):
                self._probes.use_new_keys()
                await self.without_load(lambda: self._probes.in_rounds(probe, inf))
            await waiting

    async def _wake_with_updates(self, waiting_since_ns: int) -> None:
        """Makes every other probe an update once reads have brought no leader for a quarter of the limit.

        They do not begin sooner, because an update may repair a replica before it has been read."""
        if self._monitor.is_ready():
            self._ready_ns = self._world.now()
        if self._world.now() > max(waiting_since_ns, self._ready_ns) + self._terms.limit_s / 4 * NS:
            for route in self._probes.routes:
                if route.sent % 2 == 0 and await self._probes.prepare(route):
                    self._probes.send_new(route, lambda kind: not kind.shows_data)

    async def write_once(self, node: str | None) -> bool:
        return await self._probes.write_once(node, SHORT_TIMEOUTS_S)

    async def fill_queues(self) -> None:
        """Gives the final restart some messages to lose, since the final reads have emptied every queue."""
        now_ns = self._world.now()
        if enqueues := [each for each in self._unproven(now_ns) if each.kind and each.kind.name == "enqueue"]:
            self._probes.use_new_keys()
            await self.without_load(lambda: self._wait(enqueues, now_ns, SHORT_TIMEOUTS_S))

    async def until_readable(self, timeout_s: float = inf) -> bool:
        """Waits until each kind of read works, without updating anything. Returns False if some do not."""
        now_ns, kinds = self._world.now(), self._probes.read_kinds()
        reads = [each for each in self.silences.unproven(now_ns) if each.kind in kinds]
        return not await self.without_load(lambda: self._wait(reads, now_ns, timeout_s, only_reads=True))

    async def before_final_reads(self, timeout_s: float = inf) -> bool:
        """Waits until each kind of operation and each node works. Returns False if some do not."""
        self._probes.use_new_keys()
        if any(entry.partition("@")[0] in (RECOVERY, NODE_RECOVERY) for entry in self._terms.withdrawn):
            for _ in range(2):  # what need not work may still respond wrongly, and an old connection fails once
                await self.without_load(lambda: self._try_everything(lambda: False))
        now_ns = self._world.now()
        return not await self.without_load(lambda: self._wait(self._unproven(now_ns), now_ns, timeout_s))

    async def after_final_reads(self, reads_began_ns: int, checked: Collection[str] = ()) -> bool:
        """Waits for the nodes and keys that the final reads missed. Returns True if that made a key readable."""

        def is_unread(service: Service) -> bool:
            return not self.silences.has_served(service, reads_began_ns) and self.silences.is_required(service)

        silent = [each for each in self._silent() if each.kind is None and (each.key is None or is_unread(each))]
        # Most of a long run's keys were retired after failing on some node during a fault, which is no cause for doubt.
        recent = self.silences.current(())
        awaited = [*_sample(silent, KEYS_PER_LIMIT), *(each for each in silent if each in recent or not each.node)]
        for node in self._nodes:
            awaited += _sample(
                [each for each in self._probes.key_reads(node) if each.key not in checked and is_unread(each)]
            )
        await self.without_load(lambda: self._wait(awaited, reads_began_ns, only_reads=True))
        return not self.unrecovered and any(each.key and not each.node and not is_unread(each) for each in silent)

    async def update_keys(self, *, only_failing: bool) -> bool:
        """Updates the keys that the final reads have checked, or an even sample. Returns False if there are none.

        If more final reads follow, `only_failing` spares all keys but those that the load failed to update."""
        silent = self.silences.current()
        updates = [each for each in self._probes.key_updates() if self.silences.is_required(each)]
        if only_failing:
            updates = [each for each in updates if each in silent and silent[each].errors]
        if not updates or not self._terms.probed or self.unrecovered:
            return False
        await self.without_load(lambda: self._wait(_sample(updates), self._world.now()))
        return True

    async def ask_every_node(self) -> None:
        """Sends a read to each node, and waits for the responses.

        Overdue operations follow, because the checker may count their outage only if it outlasts the healing."""
        await self.without_load(lambda: self._probe([CLUSTER], (), only_reads=True))
        if overdue := [*filter(_is_general, self.unrecovered)]:
            await self.without_load(lambda: self._wait(overdue, self._world.now()))

    @property
    def outage_since_ns(self) -> int | None:
        """When the cluster stopped serving some operation, if that has already lasted for the limit."""
        return min((silence.since_ns for each, silence in self.unrecovered.items() if _is_general(each)), default=None)

    @property
    def is_outage_due(self) -> bool:
        """True if probes may now show that, because the limit has passed without a fault and without a response."""
        if self.silences.quiet.since_ns is None or self._terms.assisted or not self._terms.probed:
            return False
        due_ns, silent = self._world.now() - self._terms.limit_s * NS, self.silences.current(())
        return any(
            _is_general(each) and silent[each].since_ns < due_ns and not self.silences.excuse(each) for each in silent
        )

    async def without_load(self, work: Callable[[], Awaitable[T]]) -> T:
        """Lets the clients execute probes during `work`, and nothing else."""
        paused = gen.load(0, None)  # a rate of 0, which keeps the interpreter running without operations
        with self._world.background() as tasks:
            idle = tasks.spawn(self._interpreter.run(paused), name="probes")
            await self._world.sleep(MIN_POLL_INTERVAL_S)  # lets the interpreter start
            result = await work()
            self._interpreter.stop()
            await idle
            return result

    def _unproven(self, since_ns: int) -> list[Service]:
        """Leaves out the kinds of operation that only the load has sent, because a probe may never draw them."""
        kinds = {None, *(each.kind for each in self._tried)}
        return [each for each in self.silences.unproven(since_ns) if each.kind in kinds]

    def _silent(self) -> list[Service]:
        """Returns the silent services that can be probed without overwriting anything."""
        self._observe_polls()
        kinds = {None, *(each.kind for each in self._tried)}
        silent = [each for each in self.silences.current() if each.kind in kinds]
        return [each for each in silent if each.key is None or (each.kind is None and self._probes.can_read(each.key))]

    async def _wait(
        self, services: Sequence[Service], since_ns: int, timeout_s: float = inf, *, only_reads: bool = False
    ) -> list[Service]:
        """Probes the services until each has answered a request sent since this time. Returns those that have not."""
        began_ns = progress_ns = self._world.now()
        remaining = list(dict.fromkeys(services))
        damaged = self.silences.damaged_nodes(0, inf)
        excused = {each for each in remaining if each.node in damaged}

        async def probe() -> bool:
            nonlocal progress_ns
            self._observe_polls()
            on_any_node = (each._replace(node=None) for each in remaining)
            silent = self.silences.current([*remaining, *on_any_node, *self.unrecovered])
            call_timeout_s = await self._timeout_for(silent[each] for each in remaining if each in silent)
            confirmed = {each for each in silent if silent[each].until_ns >= began_ns + CONFIRMATION_S * NS}
            failing_nodes = {each.node for each in confirmed}
            for each in [*remaining]:
                is_still_silent = each in silent and silent[each].since_ns <= began_ns
                works = self.silences.has_served(each, since_ns) and not is_still_silent
                if works or (each in excused and each.node in failing_nodes):
                    remaining.remove(each)
                    progress_ns = self._world.now()
                elif each in silent:
                    progress_ns = max(progress_ns, silent[each].until_ns)
            limit_s = self._terms.limit_s + MARGIN_S
            overdue = [each for each in remaining if each in confirmed and _is_overdue(each, silent, limit_s)]
            self.unrecovered = {each: silent[each] for each in (*self._still_unrecovered(silent), *overdue)}
            stuck_nodes = self._stuck_nodes()
            awaited = [each for each in remaining if each.node not in stuck_nodes]
            # If nothing has succeeded or failed for two timeouts, no probe can be sent for what remains.
            if (
                confirmed & self.unrecovered.keys()
                or not awaited
                or self._world.now() > progress_ns + 2 * (call_timeout_s + 1) * NS
            ):
                return False
            await self._wake_with_updates(began_ns)
            await self._probe(awaited, silent.keys() - excused, only_reads=only_reads)
            return True

        await self._probes.in_rounds(probe, min(timeout_s, MAX_LIMITS * self._terms.limit_s))
        return remaining

    async def _timeout_for(self, silences: Iterable[Silence]) -> float:
        """Returns the timeout of further probes, after extending it if it may be the cause of a silence."""
        if any(_keeps_timing_out(each, self._terms.limit_s) for each in silences):
            await self._interpreter.extend_timeout(FINAL_CALL_TIMEOUT_S)
        return self._interpreter.extended_timeout_s or self._call_timeout_s

    def _stuck_nodes(self) -> set[str]:
        """Returns the nodes that have exceeded the limit while others work, and still failed after the healing.

        They still get final reads, but no more probes, since each further wait would cost a timeout or two."""
        proven = (each for each, silence in self.unrecovered.items() if silence.until_ns > self._healed_ns)
        nodes = {each.node for each in proven if each.node and each.key is None}
        return nodes if self.outage_since_ns is None and len(nodes) < len(self._nodes) else set()

    def _still_unrecovered(self, silent: Mapping[Service, Silence]) -> list[Service]:
        """After a single answer, a new silence must reach the limit again, as it must for the checker."""
        earlier = self.unrecovered
        return [each for each in earlier if each in silent and silent[each].last_served_ns <= earlier[each].until_ns]

    async def _probe(self, services: Sequence[Service], silent: Collection[Service], *, only_reads: bool) -> None:
        """Sends one probe on each free route that leads to one of the services."""
        # Other nodes, operations and keys are tried too, which tells the failure of a part from that of the whole.
        on_any_node = (each._replace(node=None) for each in services)
        is_tracked = RECOVERY not in self._terms.withdrawn  # otherwise `silent` never has the whole
        services = list(dict.fromkeys([*services, *(each for each in on_any_node if each in silent or not is_tracked)]))
        stuck_nodes = self._stuck_nodes()
        for route in sorted(self._probes.routes, key=lambda route: route.sent):
            reached = [
                each
                for each in services
                if each.node in (None, route.node) and self.silences.workload_of(each) in (None, route.workload)
            ]
            if not reached or route.node in stuck_nodes or not await self._probes.prepare(route):
                continue
            wholes = [each for each in (Service(route.node), Service(kind=reached[0].kind)) if each in silent]
            if due := [each for each in reached if each.key is None or not self._probes.is_in_flight(each)]:
                self._probes.send(route, list(dict.fromkeys([*due, *wholes])), only_reads=only_reads)

    def _observe_polls(self) -> None:
        for node, sample in self._monitor.samples.items():
            if self._polled_ns.get(node) != sample.time:
                self._polled_ns[node] = sample.time
                self.silences.observe_poll(node, sample.time, sample.status.role if sample.status else None)

    def _observe(self, event: Event) -> None:
        self._observe_polls()  # what a response shows depends on the role of its node
        self.silences.observe(event)
        if (event.process, event.f, event.type) == (NEMESIS, HEAL, EventType.OK):
            self._healed_ns = event.time
        if (event.process, event.f, event.fault) == (NEMESIS, LOAD, None):
            self._is_load_paused = event.value["per_second"] == 0
        if event.probe and error_code(event.error) == CLIENT_BUG:  # waiting cannot cure that
            self._has_client_bug = True
