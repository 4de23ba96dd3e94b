"""lease-reads: writes to one register through every node, each followed by a read under the leader's lease.

A leader whose lease has outlived its term serves stale values only until it notices that it has no majority, which is
often a tenth of a second after its successor was elected. A write and then a read must fit into that time. So all
requests go to one key, and the reads stay with a node for as long as it responds. During an election, that can only
be the old leader.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import ClassVar, Final

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.coverage.stats import Statistics
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import about_request
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import ClientFactory, Invocation
from raftstorm.harness.plugins.generator import PENDING, Context, Generator, Step, fill
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Registers, System
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.client import client_factory
from raftstorm.workloads.guarantees import LEASE, checkers_for_mode, final_readers
from raftstorm.workloads.register_generator import PROCESSES_PER_KEY, final_reads, is_key, key_name, writer_threads

PREFIX: Final = "lr"
WRITE_SHARE: Final = 0.7
"""Of the operations that do not follow an acknowledged write."""
MINIMUM: Final = {"read": 10, "write": 5}
"""A run with fewer successful operations than this is inconclusive."""


class LeaseReadGenerator(msgspec.Struct, frozen=True):
    """Generates the operations on one key."""

    key: str
    mode: str
    nodes: int
    next_value: int = 1
    reader: int | None = None
    """The thread whose read was the first to be served after the previous one of these became busy."""
    is_read_due: bool = False

    def next(self, context: Context) -> Step:
        if not context.free:
            return PENDING
        writer_mask = writer_threads(context.all, self.nodes)
        writers = context.narrow(writer_mask)
        if writers.free and not self.is_read_due and context.rng.fraction() < WRITE_SHARE:
            write = Invocation(f="write", key=self.key, value=self.next_value)
            return fill(write, writers), replace(self, next_value=self.next_value + 1)
        readers = self._free_readers(context, writer_mask)
        read = Invocation(f="read", key=self.key, read=self.mode)
        return fill(read, readers), replace(self, is_read_due=False)

    def _free_readers(self, context: Context, writer_mask: int) -> Context:
        preferred = context.narrow(0 if self.reader is None else 1 << self.reader)
        if preferred.free:
            return preferred
        others = context.narrow(context.all & ~writer_mask)
        return others if others.free else context

    def update(self, context: Context, event: Event) -> Generator:
        if event.f == "write":
            return replace(self, is_read_due=True) if event.type is EventType.OK else self
        thread = context.thread_of(event.process)
        assert isinstance(thread, int), "the nemesis reads nothing"
        if event.type is EventType.INVOKE and thread == self.reader:
            return replace(self, reader=None)
        if event.type is EventType.OK and self.reader is None:
            return replace(self, reader=thread)
        return self


@dataclass(frozen=True)
class LeaseReadsWorkload:
    name: str = "lease-reads"
    needs: Sequence[type] = (Registers,)
    reads: str = LEASE
    opt_in: bool = True
    prefix: ClassVar[str] = PREFIX

    def client(self, system: System, nodes: Sequence[Node], options: WorkloadOptions) -> ClientFactory:
        return client_factory(system, nodes, timeout_s=options.call_timeout_s)

    def generator(self, options: WorkloadOptions, processes: int) -> Generator:
        return gen.independent(
            partial(key_name, PREFIX, first=options.first_key),
            lambda key: LeaseReadGenerator(key, _mode(options), len(options.nodes)),
            processes_per_key=max(PROCESSES_PER_KEY, processes),
            ops_per_key=options.ops_per_key,
            keys_at_once=1,
            count_failures=not options.keys_outlive_outages,
        )

    def final_generator(self, options: WorkloadOptions, processes: int, keys: Sequence[str]) -> Generator | None:
        mode = _mode(options)
        return final_reads(PREFIX, mode, keys, in_use=1, nodes=final_readers(options.nodes, mode))

    @about_request
    def owns(self, operation: Operation) -> bool:
        return is_key(PREFIX, operation.key)

    def checkers(self, options: WorkloadOptions) -> Sequence[Checker]:
        return (*checkers_for_mode(_mode(options), options.check_reads_as), Statistics(MINIMUM))


def _mode(options: WorkloadOptions) -> str:
    return options.read_mode or LEASE


WORKLOAD: Final = LeaseReadsWorkload()
