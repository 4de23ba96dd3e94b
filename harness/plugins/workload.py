"""The interface of workloads, which combine client operations with the checkers for them.

Workloads are registered in the entry point group `raftstorm.workloads`. Several can share a run, each with its own keys
and processes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import operation
from raftstorm.harness.plugins.client import ClientFactory, Invocation
from raftstorm.harness.plugins.generator import Generator
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import System


@dataclass(frozen=True)
class WorkloadOptions:
    read_mode: str | None = None
    """The mode of reads. None selects the workload's default."""
    check_reads_as: str | None = None
    """Check all reads against this mode's guarantee. With None, each read is checked against its own."""
    keys: int = 5
    """The number of keys in use at a time."""
    ops_per_key: int = 200
    """After this many operations a key is retired and a new one replaces it."""
    call_timeout_s: float = 5.0
    extra: Mapping[str, str] = field(default_factory=dict)
    at_least_once: bool = False
    """True if the system's queues may redeliver and reorder elements, and its sets and streams may hold duplicates."""
    lease_share: float | None = 0.9
    """The fraction of its TTL that a lease must last in real time, allowing for clock drift. None disables the check,
    for runs whose drift exceeds the bound that nodes assume.
    """
    omitted_operations: Sequence[str] = ()
    """Session methods that the system does not have, such as "cas"."""
    lease_ttl_s: float = 1.0
    isolation: str | None = None
    """The isolation level that transactions must satisfy. None means strict serializability."""
    watches_changes: bool = False
    """True if the watch workload may delete keys, and change several at once."""
    extra_checkers: Sequence[str] = ()
    """The names that `--checker` gives. Those checkers see the operations of all workloads."""
    convergent_mode: str | None = None
    """The mode of final reads, if they cannot be linearizable. The harness then repeats them until all nodes agree."""
    renews_leases: bool = False
    """True if sessions have `renew_for`."""
    keys_outlive_outages: bool = False
    """True if failed operations do not count towards `ops_per_key`."""
    deletes: bool = False
    """True if registers are also deleted."""
    max_value_bytes: int = 0
    """The size of the largest value to write to a register. With 0, all values are small."""
    broker_operations: Sequence[str] = ()
    """The optional session methods that the system has for queues and streams."""
    nodes: Sequence[str] = ()
    """The nodes that the load and the final reads should go through."""
    idempotent: bool = False
    """True if additions to a set may be sent again."""
    first_key: int = 0
    """The number of the first key. It is above 0 for the generators of probes, which must not use the load's keys."""
    varies_transactions: bool = False
    """True if the keys of transactions differ in popularity and lifetime, and some transactions are long."""


class Workload(Protocol):
    """The operations and checkers of one test.

    It may also define `needs` (the session protocols that it uses), `reads` (its default read mode) and `opt_in` (True
    to exclude it from `--workload all`). Runs can probe its updates only if `generator` respects `first_key`.
    """

    @property
    def name(self) -> str: ...

    def client(self, system: System, nodes: Sequence[Node], options: WorkloadOptions) -> ClientFactory: ...

    def generator(self, options: WorkloadOptions, processes: int) -> Generator:
        """Returns the operations of the main phase. The runner adds the rate and the time limit."""

    def final_generator(self, options: WorkloadOptions, processes: int, keys: Sequence[str]) -> Generator | None:
        """Returns the final reads, which run after healing. `keys` has the keys of all workloads, oldest first."""

    def owns(self, operation: Operation) -> bool:
        """Returns True if an operation's key belongs to this workload."""

    def checkers(self, options: WorkloadOptions) -> Sequence[Checker]:
        """Returns the checkers, which see only this workload's operations."""


def owner(workloads: Sequence[Workload], invocation: Invocation) -> int | None:
    """Returns the index of the workload that owns an invocation's key, or None."""
    event = Event(
        index=0,
        time=0,
        process=invocation.process,
        type=EventType.INVOKE,
        f=invocation.f,
        key=invocation.key,
        value=invocation.value,
        read=invocation.read,
    )
    invoked = operation(event, None)
    return next((number for number, workload in enumerate(workloads) if workload.owns(invoked)), None)
