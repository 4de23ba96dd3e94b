"""Sends *probes*: the requests with which a run finds out whether something works, whatever its load happens to do.

A process draws its probes from a generator of its workload, on keys of its own. They are therefore operations that the
workload's checkers understand, and they overwrite nothing. A particular key is probed with a copy of its last read.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from itertools import count, islice, product
from math import gcd
from typing import Final

import msgspec

from raftstorm.checkers.cluster.progress import is_update
from raftstorm.checkers.cluster.responses import ResponseClass, classify
from raftstorm.checkers.cluster.silences import BULK_READS, Kind, Service, kind_of
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.operations.key_access import Key, read_keys, written_keys
from raftstorm.checkers.operations.operation import REMOVALS
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.rereads import read_of
from raftstorm.harness.driver.load.workload_mix import FIRST_PROBE_KEY, KEYS_PER_LIMIT, WorkloadMix, is_probe_key
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.driver.recovery.progress_wait import wait_while
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import Context, Generator, Rng
from raftstorm.harness.world import World

KEYS_PER_GENERATOR: Final = 1000
DRAWS: Final = 60
"""How many operations are drawn from a generator to find one of a wanted kind."""
FAILURES_PER_KEY: Final = 12
"""The key changes after this many failures, because one shard may be down while others work."""
QUICK_RETRIES: Final = 3
"""A few rejections are usual, since some compare-and-sets are meant to fail."""
QUICK_REDIRECTS: Final = 11
"""A follower may redirect each of the probes with which a run begins. No pause would change that."""
RETRY_NS: Final = NS // 4
REPEAT_NS: Final = NS // 20
"""The pauses after a probe that failed, and after one that succeeded without proving its service."""


@dataclass
class Route:
    """The probes of one workload through one node. They go one at a time, as if they came from a single process."""

    workload: str
    node: str
    generator: Generator | None = None
    """None if the workload cannot generate operations on other keys."""
    failures: int = 0
    sent: int = 0
    due_ns: int = 0
    process: int = -1
    """The process of the latest probe. It is used again if possible, since it may hold a lock."""
    service: Service | None = None
    """What the latest probe was meant to prove."""
    is_generated: bool = False
    """False if the latest probe did not come from `generator`."""


def _is_plain_write(kind: Kind) -> bool:
    return not kind.shows_data and kind.name not in ("cas", "delete")


class Probes:
    def __init__(
        self, plan: Plan, world: World, recorder: Recorder, interpreter: Interpreter, mix: WorkloadMix
    ) -> None:
        self._world, self._interpreter, self._mix = world, interpreter, mix
        self._recorder = recorder
        self._nodes = plan.topology.client_nodes
        self._workloads = {workload.name: workload for workload in plan.workloads}
        self._seed, self._draws = plan.experiment.seed or 0, count()
        self._first_keys = count(FIRST_PROBE_KEY, KEYS_PER_GENERATOR)
        self.routes = [Route(workload, node) for workload, node in product(self._workloads, self._nodes)]
        self._in_flight: dict[int | str, Route] = {}
        self._awaited: set[int] = set()
        """The busy processes that could have sent a probe of the current round."""
        self._reads: defaultdict[str, dict[Key, Event]] = defaultdict(dict)
        """For each workload, the invocation of the last read of each key. A dequeue counts as one."""
        self._numbers: defaultdict[Key, set[int]] = defaultdict(set)
        """The integers that any update of each key has used."""
        self._workload_of: dict[Key, str] = {}
        self._updates = 0
        recorder.subscribe(self._observe, in_batches=True)

    def use_new_keys(self, *routes: Route) -> None:
        for route in routes or self.routes:
            route.generator, route.failures = self._mix.probes(route.workload, next(self._first_keys)), 0

    def can_reach(self, route: Route) -> bool:
        """Returns whether any process of the route's workload, now or later, belongs to its node."""
        step = gcd(self._interpreter.concurrency, len(self._nodes))
        return any((thread - self._nodes.index(route.node)) % step == 0 for thread in self._mix.threads(route.workload))

    def can_read(self, key: Key) -> bool:
        return key in self._workload_of

    def key_reads(self, node: str) -> list[Service]:
        """Returns a service for each key that a probe can read through a node."""
        reads = (item for own in self._reads.values() for item in own.items())
        return [Service(node, key=key) for key, read in reads if key is not None and read.f not in BULK_READS]

    def key_updates(self) -> list[Service]:
        """Returns a service for each key that a probe can update, and whose next read must then show the update."""
        return [
            Service(kind=Kind(name, f, read_only=False), key=key)
            for name, workload in self._workloads.items()
            if (f := getattr(workload, "numbered_update", None))
            for key, read in self._reads[name].items()
            if read.read in ("linearizable", "lease") and not is_probe_key(key)
        ]

    async def in_rounds(self, probe: Callable[[], Awaitable[bool]], timeout_s: float) -> None:
        """Calls `probe` until it returns False. Probes go before the load, which may leave no process free."""

        async def one_round() -> bool:
            self._recorder.catch_up()
            self._awaited.clear()
            goes_on = await probe()
            self._interpreter.reserve(self._awaited)
            return goes_on

        try:
            await wait_while(self._world, one_round, timeout_s)
        finally:
            self._interpreter.reserve(())

    async def prepare(self, route: Route) -> bool:
        """Finds a free process for the route's next probe. Returns False if there is none, or it is too early.

        It is one of the node's own processes, because a guarantee may hold only within one connection."""
        self._recorder.catch_up()  # or the process's last response to the load would be taken for the probe's
        if route.process in self._in_flight or self._world.now() < route.due_ns or not self.can_reach(route):
            return False
        threads = self._mix.threads(route.workload)
        free = self._interpreter.free_processes(threads)
        processes = [int(self._interpreter.processes[thread]) for thread in threads]
        own = [process for process in processes if self._nodes[process % len(self._nodes)] == route.node]
        if free and not own:  # a process's successor belongs to another node
            await self._interpreter.replace_process(self._rng().choice(free))
        usable = [process for process in own if process in free]
        if not usable:
            self._awaited.update(own or processes)
        elif route.process not in usable:
            route.process = usable[0]
        return bool(usable)

    async def send_fresh_write(self, route: Route) -> bool:
        """Sends a write on a new connection, even if every process is waiting. Returns False to be called again."""
        threads = self._mix.threads(route.workload)
        free = self._interpreter.free_processes(threads)

        def cost(process: int) -> tuple[bool, bool, bool]:
            is_foreign = self._nodes[process % len(self._nodes)] != route.node
            return (
                process not in self._in_flight,
                is_foreign,
                process in free,
            )  # one that waits is of no use to the load

        processes = [int(self._interpreter.processes[thread]) for thread in threads]
        usable = [process for process in processes if self._in_flight.get(process, route) is route]
        for candidate in sorted(usable, key=cost):
            if (process := await self._interpreter.interrupt(candidate)) is not None:
                route.process = process
                self.use_new_keys(route)
                self.send_new(route, _is_plain_write)
                return True
        return False

    async def write_once(self, node: str | None, timeout_s: float) -> bool:
        """Sends one write at a time, first through this node, until one succeeds. Returns False if none does."""
        routes = sorted(filter(self.can_reach, self.routes), key=lambda route: route.node != node)
        self.use_new_keys()
        untried, before = [route for route in routes if route.generator] * QUICK_RETRIES, self._updates

        async def probe() -> bool:
            if self._in_flight:
                return True
            if self._updates > before or not untried:
                return False
            if await self.prepare(untried[0]):
                self.send_new(untried.pop(0), _is_plain_write)
            return True

        await self.in_rounds(probe, timeout_s)
        return self._updates > before

    def send(self, route: Route, services: Sequence[Service], *, only_reads: bool) -> None:
        """Probes one of the services. The first and the last each get a third of the turns, however many there are."""
        turns = (0, -1, route.sent // 3 % len(services))
        service = services[turns[route.sent % 3]]
        if service == route.service:
            route.due_ns = self._world.now() + REPEAT_NS
        route.service = service
        reads = self._reads[route.workload]
        if service.kind is not None and service.key is not None:
            unused = next(number for number in count(1) if number not in self._numbers[service.key])
            self._send(route, Invocation(f=service.kind.name, key=service.key, value=unused))
        elif service.key is not None:
            self._send(route, read_of(service.key, reads[service.key]))
        else:
            self._send_on_any_key(route, service.kind, only_reads=only_reads)
            if route.generator is None and route.process not in self._in_flight:
                route.sent += 1  # or the other services would never get their turns

    def _send_on_any_key(self, route: Route, kind: Kind | None, *, only_reads: bool) -> None:
        """Spares the old keys, which may have had their final reads. With `only_reads`, it tries those too, because
        a new key may be unreadable until it is written."""
        reads = [read for read, its_kind in self._old_reads(route.workload) if kind in (None, its_kind)]
        prefers_old = only_reads and (kind is None or route.sent % 2 == 0)
        if not prefers_old and self.send_new(route, lambda each: kind in (None, each)):
            return
        if reads and (kind is None or only_reads):
            self._send(route, reads[self._rng().below(len(reads))])
        elif not only_reads:
            self.send_new(route, lambda each: True)  # a release needs an acquire first, and a cas a write

    def _old_reads(self, workload: str) -> list[tuple[Invocation, Kind]]:
        newest = reversed([*islice(reversed(self._reads[workload].items()), KEYS_PER_LIMIT)])
        reads = (read_of(key, read) for key, read in newest if read.f not in BULK_READS)
        return [(read, kind_of(workload, read.f, read.value, read.read)) for read in reads]

    def read_kinds(self) -> set[Kind]:
        """Returns the kinds of operation that can be probed without a preceding update."""
        return {kind for workload in self._workloads for _, kind in self._old_reads(workload)}

    def is_in_flight(self, service: Service) -> bool:
        return any(route.service == service for route in self._in_flight.values())

    def send_new(self, route: Route, is_wanted: Callable[[Kind], bool]) -> Kind | None:
        """Sends a new operation of a wanted kind, and returns that kind, or None if the generator offers none now."""
        for _ in range(DRAWS):
            step = None if route.generator is None else route.generator.next(self._context())
            if not isinstance(step, tuple):
                return None
            probe, successor = step
            if is_wanted(kind := kind_of(route.workload, probe.f, probe.value, probe.read)):
                route.generator = successor
                self._send(route, probe, is_generated=True)
                return kind
        return None

    def _rng(self) -> Rng:
        return Rng(self._seed, next(self._draws))

    def _context(self) -> Context:
        return Context(self._world.now(), free=1, all=1, processes=(0,), concurrency=1, rng=self._rng())

    def _send(self, route: Route, probe: Invocation, *, is_generated: bool = False) -> None:
        route.sent, route.is_generated = route.sent + 1, is_generated
        self._in_flight[route.process] = route
        self._interpreter.interject(msgspec.structs.replace(probe, node=route.node, process=route.process))

    def _observe(self, event: Event) -> None:
        if event.process != NEMESIS and event.type is EventType.INVOKE:
            self._remember(event)
        if (route := self._in_flight.get(event.process)) is None:
            return
        if route.is_generated and route.generator is not None:
            route.generator = route.generator.update(self._context(), msgspec.structs.replace(event, process=0))
        if event.type is EventType.INVOKE:
            return
        del self._in_flight[event.process]
        self._updates += is_update(event)
        if (found := classify(event)) is not ResponseClass.TOOK_EFFECT:
            route.failures += 1
            if found is ResponseClass.REDIRECTED and route.sent <= QUICK_REDIRECTS:
                return
            if found is not ResponseClass.REJECTED or route.failures > QUICK_RETRIES:
                route.due_ns = event.time + RETRY_NS
            if route.failures >= FAILURES_PER_KEY:
                self.use_new_keys(route)
        elif route.is_generated and written_keys(event):  # the key works, and a cas needs what it now holds
            route.failures = 0

    def _remember(self, invoke: Event) -> None:
        for key in [invoke.key] if invoke.f in REMOVALS else read_keys(invoke):
            if key not in self._workload_of:
                index = self._mix.owner(read_of(key, invoke))
                self._workload_of[key] = "" if index is None else [*self._workloads][index]
            reads = self._reads[self._workload_of[key]]
            if key not in reads or invoke.f not in BULK_READS:
                reads[key] = invoke
        if invoke.key is not None and written_keys(invoke):
            values = invoke.value if isinstance(invoke.value, list) else [invoke.value]
            self._numbers[invoke.key].update(value for value in values if type(value) is int)
