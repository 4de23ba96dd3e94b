"""register: reads, writes and compare-and-sets over many keys, each process through its own node.

Half of the operations are reads, about a third writes, the others compare-and-sets. Reads are linearizable unless the
experiment asks for another mode. Processes stay with their nodes, even followers and isolated ones, because a
client that followed every redirect would never reach a deposed leader.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import ClassVar, Final

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.coverage.stats import Statistics
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import about_request
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import ClientFactory, Invocation
from raftstorm.harness.plugins.generator import Generator
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Registers, System
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads import cold_registers
from raftstorm.workloads.client import client_factory
from raftstorm.workloads.guarantees import checkers_for_mode, final_readers, is_strong
from raftstorm.workloads.objects import mode_of
from raftstorm.workloads.register_generator import Shares, final_reads, is_key, key_name, registers

PREFIX: Final = "r"
SHARES: Final = Shares(write=0.35, cas=0.15)
COLD_SHARE: Final = 0.15
"""The share of operations on the registers that get deletes and large values, if the run has either."""
MINIMUM: Final = {"read": 10, "write": 10, "cas": 3}
"""A run with fewer successful operations than this is inconclusive."""


@dataclass(frozen=True)
class RegisterWorkload:
    name: str = "register"
    needs: Sequence[type] = (Registers,)
    prefix: str = PREFIX
    opt_in: bool = False
    numbered_update: ClassVar[str] = "write"
    large_value: ClassVar[int] = cold_registers.LARGE
    """A deletable register that is written this number or a higher one holds a text of that size."""

    @property
    def deletable_prefix(self) -> str:
        return f"{self.prefix}c"

    def client(self, system: System, nodes: Sequence[Node], options: WorkloadOptions) -> ClientFactory:
        return client_factory(
            system, nodes, partial(cold_registers.call, self.deletable_prefix), timeout_s=options.call_timeout_s
        )

    def generator(self, options: WorkloadOptions, processes: int) -> Generator:
        busy = registers(
            self.prefix,
            mode_of(options),
            Shares(SHARES.write + SHARES.cas) if "cas" in options.omitted_operations else SHARES,
            keys=options.keys,
            ops_per_key=options.ops_per_key,
            count_failures=not options.keys_outlive_outages,
            processes=processes,
            first_key=options.first_key,
            nodes=len(options.nodes),
        )
        # Under weaker guarantees, the checkers could not tell a deleted register from one that is not yet written.
        deletes = options.deletes and is_strong(mode_of(options))
        if options.first_key:  # probes cannot wait until a cold register is due to be deleted
            delete = gen.repeat(Invocation(f="write", key=key_name(self.deletable_prefix, options.first_key)))
            return gen.mix([busy, delete]) if deletes else busy
        if not deletes and not options.max_value_bytes:
            return busy
        cold = cold_registers.ColdRegisters(
            self.deletable_prefix, mode_of(options), deletes, options.max_value_bytes, nodes=len(options.nodes)
        )
        return gen.mix([busy, cold], weights=[1 - COLD_SHARE, COLD_SHARE])

    def final_generator(self, options: WorkloadOptions, processes: int, keys: Sequence[str]) -> Generator | None:
        """Reads the newest keys on every node. A deleted value may have come back on just one."""
        mode = mode_of(options)
        nodes = final_readers(options.nodes, mode)
        busy = final_reads(self.prefix, mode, keys, in_use=options.keys, nodes=nodes)
        if not any(is_key(self.deletable_prefix, key) for key in keys):
            return busy
        cold = final_reads(self.deletable_prefix, mode, keys, in_use=cold_registers.LIVE_KEYS, nodes=nodes)
        return gen.lift([busy, cold])

    @about_request
    def owns(self, operation: Operation) -> bool:
        return is_key(self.prefix, operation.key) or is_key(self.deletable_prefix, operation.key)

    def checkers(self, options: WorkloadOptions) -> Sequence[Checker]:
        minimum = {f: count for f, count in MINIMUM.items() if f not in options.omitted_operations}
        return (*checkers_for_mode(mode_of(options), options.check_reads_as), Statistics(minimum))


WORKLOAD: Final = RegisterWorkload()
