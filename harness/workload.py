"""Workloads: what clients do, together with what must hold.

A workload is an object that satisfies `Workload`, found by the entry point group `raftstorm.workloads`. Several
workloads can share a run: each has its own keys and its own processes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operation import operation
from raftstorm.harness.client import ClientFactory, Invocation
from raftstorm.harness.generator import Generator
from raftstorm.harness.node import Node
from raftstorm.harness.system import System


@dataclass(frozen=True)
class WorkloadOptions:
    read_mode: str | None = None
    """None: the workload's own default."""
    judge_reads: str | None = None
    """The read mode whose promise is used to judge all reads. None: each is judged by its own."""
    keys: int = 5
    """Keys in use at once."""
    ops_per_key: int = 200
    """After this many operations a key is retired and a new one replaces it."""
    call_timeout_s: float = 5.0
    extra: Mapping[str, str] = field(default_factory=dict)
    at_least_once: bool = False
    """What the system's queues promise (`harness.system.DeliversAgain`)."""
    lease_share: float | None = 0.9
    """What is left of a lease's time, by a true clock, where nodes' clocks run as fast as nodes have to expect. None:
    they run faster than that, and no lease need last."""
    omitted_operations: Sequence[str] = ()
    """Session methods that the system does not have, such as "cas"."""


class Workload(Protocol):
    """Optional members: `needs`, the protocols of `harness.session` that its client calls; `reads`, its own default
    read mode, if that is not linearizable; and `by_name`, whether `--workload all` leaves it out."""

    @property
    def name(self) -> str: ...

    def client(self, system: System, nodes: Sequence[Node], options: WorkloadOptions) -> ClientFactory: ...

    def generator(self, options: WorkloadOptions, processes: int) -> Generator:
        """The client operations for this many processes, without rate and time limit, which the runner adds."""

    def final_generator(self, options: WorkloadOptions, processes: int, keys: Sequence[str]) -> Generator | None:
        """Reads at the end, when all faults have been lifted. `keys`: all keys of the run so far, oldest first
        (`Interpreter.keys`); those of other workloads are ignored."""

    def owns(self, operation: Operation) -> bool:
        """Whether an operation of a mixed history belongs to this workload (by its key)."""

    def checkers(self, options: WorkloadOptions) -> Sequence[Checker]:
        """They get histories with only this workload's operations."""


def owner(workloads: Sequence[Workload], invocation: Invocation) -> int | None:
    """The workload to which an operation belongs, by its key; None if there is none."""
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
