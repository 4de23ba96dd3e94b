"""Several workloads in one run: each has its own keys, its own processes and its own clients.

Process p runs on *thread* p % concurrency, so that its replacement, p + concurrency, has the same thread. Each workload
gets an equal block of threads, such as 0-9 and 10-19. Rate and time limit apply to all workloads together.

A schedule may have any process do any workload's operation. Its processes have a client for every workload, and the key
decides which of them is used.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence, Sized
from dataclasses import dataclass, field, replace
from math import lcm
from string import digits
from typing import Final

from raftstorm.checkers.coverage.stats import Statistics
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.faults.fault_event import FaultEvent
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.load.every_node import DueRequests, EveryNode
from raftstorm.harness.driver.load.rereads import Rereads, Traffic
from raftstorm.harness.driver.load.turns import BLOCKED_S, InTurn, has_turns
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.load_shapes import GROUPS
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Client, ClientFactory, Completion, Invocation, keys_of
from raftstorm.harness.plugins.generator import Generator
from raftstorm.harness.plugins.generator.timing import Arrivals
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import System
from raftstorm.harness.plugins.workload import Workload, WorkloadOptions, owner
from raftstorm.harness.schedules import Script
from raftstorm.harness.world import World

EXTRA_CLIENT_OFFSET: Final = 1_000_000
"""Offsets the numbers of a process's clients for other workloads. They name sessions, so they must be unique."""
SINGLE_KEY_OPERATIONS: Final = 1000
FIRST_PROBE_KEY: Final = 1_000_000
"""The keys of probes have numbers from this one on, far above those of the load."""
KEYS_PER_LIMIT: Final = 300


def read_limit_s(seconds: float, keys: Sized) -> float:
    """Extends a time limit for reading all keys in proportion to their number, which grows with the run."""
    return seconds * max(1, len(keys) / KEYS_PER_LIMIT)


def is_probe_key(key: str | None) -> bool:
    number = (key or "").removeprefix((key or "").rstrip(digits))
    return int(number or 0) >= FIRST_PROBE_KEY


class WorkloadMix:
    """Combines the workloads' generators and clients. A script's operations, if any, replace the main phase."""

    def __init__(
        self,
        workloads: Sequence[Workload],
        experiment: Experiment,
        options: WorkloadOptions,
        script: Script | None = None,
    ) -> None:
        self._workloads = workloads
        self._experiment = experiment
        self._options = options
        self._scripted = () if script is None else script.operations
        self._per_workload = experiment.processes
        self.concurrency = self._per_workload * len(workloads)
        has_process_on_each_node = not self._scripted and 0 < len(options.nodes) <= self._per_workload
        self.successor_step = lcm(self.concurrency, len(options.nodes)) if has_process_on_each_node else None
        """Keeps the successor of a failed process on its node, which a fault would otherwise leave without clients."""
        self._due_requests = {workload.name: DueRequests(options.nodes) for workload in workloads}

    def observe_fault(self, event: Event) -> None:
        fault = FaultEvent.of(event)
        if fault.confirms_healing:
            for requests in self._due_requests.values():
                requests.on_return(fault.targets)

    def client_factory(self, system: System, nodes: Sequence[Node]) -> ClientFactory:
        factories = [workload.client(system, nodes, self._options) for workload in self._workloads]

        def make(world: World, process: int) -> Client:
            home = process % self.concurrency // self._per_workload  # the index of the process's own workload
            if not self._scripted:
                return factories[home](world, process)
            offset = EXTRA_CLIENT_OFFSET * len(nodes)  # a multiple of the nodes, so that all use the same node
            process_numbers = [process + (index + 1) * offset for index in range(len(factories))]
            process_numbers[home] = process
            return RoutingClient(self._workloads, factories, world, process_numbers, home)

        return make

    def main(
        self, begins_ns: int = 0, leader: Callable[[], str | None] = lambda: None, update_s: float = 0.0
    ) -> Generator:
        """Returns the generator for the main phase, which starts at run time `begins_ns`."""
        if self._scripted:
            ends_ns = begins_ns + round(self._experiment.time_limit * NS)
            if has_turns(self._scripted):
                # If a slow response were taken for a lock, the order would change, and a bug could seem to be gone.
                blocked_s = max(BLOCKED_S, 3 * update_s)
                return InTurn(
                    self._scripted, self.concurrency, leader, begins_ns=begins_ns, ends_ns=ends_ns, blocked_s=blocked_s
                )
            return gen.play(self._scripted, concurrency=self.concurrency, begins_ns=begins_ns, ends_ns=ends_ns)
        generators = [self._main_operations(workload) for workload in self._workloads]
        rate, in_groups = self._experiment.rate or None, GROUPS in self._experiment.load_shape
        combined = self._reserve(generators) if len(generators) > 1 else gen.lift(generators[0])
        return gen.time_limit(self._experiment.time_limit, Arrivals(rate, combined, in_groups))

    def _main_operations(self, workload: Workload) -> Generator:
        processes = self._per_workload - self._experiment.rereaders
        generator = workload.generator(self._options, processes)
        if len(self._options.nodes) > 1:
            generator = EveryNode(gen.lift(generator), self._due_requests[workload.name])
        if not self._experiment.rereaders:
            return generator
        return Rereads(gen.lift(generator), processes, self._options.call_timeout_s, Traffic())

    def probes(self, name: str, first_key: int) -> Generator | None:
        """Returns a workload's operations for one process on keys from this number on, or None if it cannot do that."""
        workload = next(workload for workload in self._workloads if workload.name == name)
        if self._scripted or self._has_single_key:
            return None
        generator = gen.lift(workload.generator(replace(self._options, keys=1, first_key=first_key), 1))
        step = generator.next(gen.Context(0, free=1, all=1, processes=(0,), concurrency=1, rng=gen.Rng(0, 0)))
        keys = keys_of(step[0].f, step[0].key, step[0].value) if isinstance(step, tuple) else ()
        return generator if any(str(key).endswith(str(first_key)) for key in keys) else None

    @property
    def _has_single_key(self) -> bool:
        """True if the user has asked for one key that is never retired. The system may then be a single object."""
        operations = (self._experiment.rate or 0) * self._experiment.time_limit
        return self._options.keys == 1 and self._options.ops_per_key >= max(operations, SINGLE_KEY_OPERATIONS)

    def final(self, seconds: float, keys: Sequence[str]) -> Generator:
        """Returns the generator for the final reads of `keys`, which are ordered oldest first."""
        keys = sorted(keys, key=is_probe_key, reverse=True)  # the load's newest keys get the most reads
        generators = [workload.final_generator(self._options, self._per_workload, keys) for workload in self._workloads]
        return self.combine(read_limit_s(seconds, keys), dict(enumerate(generators)))

    def combine(self, seconds: float, generators: Mapping[int, Generator | None]) -> Generator:
        """Runs each generator on the processes of the workload with its index, for at most `seconds`."""
        combined = self._reserve([generators.get(index) for index in range(len(self._workloads))])
        return gen.time_limit(seconds, gen.clients(combined))

    def owner(self, invocation: Invocation) -> int | None:
        return owner(self._workloads, invocation)

    def threads_of(self, invocation: Invocation) -> range:
        """Returns the threads of the workload that owns an operation."""
        index = self.owner(invocation)
        return range(0) if index is None else self.threads(self._workloads[index].name)

    def threads(self, workload: str) -> range:
        index = [each.name for each in self._workloads].index(workload)
        return range(index * self._per_workload, (index + 1) * self._per_workload)

    def drains_in_steps(self, index: int) -> bool:
        return getattr(self._workloads[index], "drains_in_steps", False)

    def shortfall(self) -> Shortfall:
        """Returns the operations that must succeed before the checkers can call a run valid."""
        needed = {
            (index, f): least
            for index, workload in enumerate(self._workloads)
            for checker in workload.checkers(self._options)
            if isinstance(checker, Statistics)
            for f, least in checker.minimum.items()
        }
        return Shortfall(self._workloads, Counter(() if self._scripted else needed))

    def _reserve(self, generators: Sequence[Generator | None]) -> Generator:
        return gen.reserve(*((self._per_workload, generator) for generator in generators[:-1]), generators[-1])


@dataclass
class Shortfall:
    """Counts down the successful operations that each workload still needs."""

    workloads: Sequence[Workload]
    needed: Counter[tuple[int | None, str]]
    """By the workload's index and the operation's name."""
    _invoked: set[tuple[int | None, str]] = field(default_factory=set)
    _pending: dict[int | str, tuple[int | None, str]] = field(default_factory=dict)

    def observe(self, event: Event) -> None:
        if not self.needed or event.process == NEMESIS:
            return
        if event.type is EventType.INVOKE:
            index = owner(self.workloads, Invocation(f=event.f, key=event.key, value=event.value))
            self._pending[event.process] = index, event.f
            self._invoked.add((index, event.f))
        elif (done := self._pending.pop(event.process, None)) and event.type is EventType.OK:
            self.needed -= Counter([done])  # this also removes a count that reaches 0

    def remains(self) -> bool:
        """Ignores operations that were never invoked. They may belong to the final reads, as a queue's drain does."""
        return any(operation in self._invoked for operation in self.needed)


class RoutingClient:
    """Routes each operation to the client of the workload that owns its key, or else of the `home` workload."""

    def __init__(
        self,
        workloads: Sequence[Workload],
        factories: Sequence[ClientFactory],
        world: World,
        process_numbers: Sequence[int],
        home: int,
    ) -> None:
        self._workloads = workloads
        self._factories = factories
        self._world = world
        self._process_numbers = process_numbers
        self._home = home
        self._clients: dict[int, Client] = {}

    async def invoke(self, invocation: Invocation) -> Completion:
        index = owner(self._workloads, invocation)
        return await self._client(self._home if index is None else index).invoke(invocation)

    async def close(self) -> None:
        while self._clients:
            await self._clients.popitem()[1].close()

    def _client(self, index: int) -> Client:
        if index not in self._clients:
            self._clients[index] = self._factories[index](self._world, self._process_numbers[index])
        return self._clients[index]
