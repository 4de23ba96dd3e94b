"""follower-reads: writes through one node, reads spread over all of them.

Each process writes through its own node, which forwards to the leader, and reads from every node in turn, at the
sequential level unless the experiment asks for another. It sends the highest log index that it has seen, and must read
its own writes and never go back. All keys together have one order, so they are checked together.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, Final

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.coverage.stats import Statistics
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import about_request
from raftstorm.harness.plugins.client import ClientFactory
from raftstorm.harness.plugins.generator import Generator
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Registers, System
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.client import client_factory
from raftstorm.workloads.guarantees import SEQUENTIAL, checkers_for_mode
from raftstorm.workloads.register_generator import Shares, final_reads, is_key, registers

PREFIX: Final = "f"
SHARES: Final = Shares(write=0.3)
MINIMUM: Final = {"read": 10, "write": 5}
"""A run with fewer successful operations than this is inconclusive."""


@dataclass(frozen=True)
class FollowerReadsWorkload:
    name: str = "follower-reads"
    needs: Sequence[type] = (Registers,)
    reads: str = SEQUENTIAL
    prefix: ClassVar[str] = PREFIX

    def client(self, system: System, nodes: Sequence[Node], options: WorkloadOptions) -> ClientFactory:
        return client_factory(system, nodes, timeout_s=options.call_timeout_s, spread_reads=True)

    def generator(self, options: WorkloadOptions, processes: int) -> Generator:
        return registers(
            PREFIX,
            _mode(options),
            SHARES,
            keys=options.keys,
            ops_per_key=options.ops_per_key,
            count_failures=not options.keys_outlive_outages,
            processes=processes,
            first_key=options.first_key,
            nodes=len(options.nodes),
        )

    def final_generator(self, options: WorkloadOptions, processes: int, keys: Sequence[str]) -> Generator | None:
        """Generates the final reads, in which each process reads the newest keys from every node in turn."""
        return final_reads(PREFIX, _mode(options), keys, in_use=options.keys)

    @about_request
    def owns(self, operation: Operation) -> bool:
        return is_key(PREFIX, operation.key)

    def checkers(self, options: WorkloadOptions) -> Sequence[Checker]:
        return (*checkers_for_mode(_mode(options), options.check_reads_as), Statistics(MINIMUM))


def _mode(options: WorkloadOptions) -> str:
    return options.read_mode or SEQUENTIAL


WORKLOAD: Final = FollowerReadsWorkload()
