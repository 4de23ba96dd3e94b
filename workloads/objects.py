"""Objects behind keys: what the workloads of sets, counters, queues, locks and others share.

Each of them defines the operations on one key, how these become calls, and what must hold. Here that becomes a
`Workload` over many keys, each used only for a while, so that a history stays quick to judge.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.history import Operation
from raftstorm.checkers.stats import Statistics
from raftstorm.harness import generator as gen
from raftstorm.harness.client import ClientFactory, Invocation, keys_of
from raftstorm.harness.generator import Generator, Source
from raftstorm.harness.node import Node
from raftstorm.harness.system import System
from raftstorm.harness.workload import WorkloadOptions
from raftstorm.workloads.client import Call, client_factory
from raftstorm.workloads.promises import LINEARIZABLE, as_judged, is_strong
from raftstorm.workloads.registers import PROCESSES_PER_KEY, is_key, key_name


def nothing(options: WorkloadOptions, keys: Sequence[str]) -> Source:
    """No operations at the end."""
    return None


@dataclass(frozen=True, kw_only=True)
class Objects:
    """A `Workload`. `prefix`: of its keys, which are numbered. `needs`: the protocols that a session must offer besides
    keys."""

    name: str
    prefix: str
    needs: Sequence[type]
    call: Call
    operations: Callable[[WorkloadOptions, int], Source]
    """The operations of this many processes on one key."""
    promises: Callable[[WorkloadOptions], Sequence[Checker]]
    minimum: Mapping[str, int] = field(default_factory=dict)
    """With fewer ok operations than these, a run proves nothing."""
    by_name: bool = False
    """Whether `--workload all` leaves it out, because no system can be blamed for what it shows."""
    last: Callable[[WorkloadOptions, Sequence[str]], Source] = nothing
    """The operations at the end, on these keys, when all faults have been lifted."""

    def client(self, system: System, nodes: Sequence[Node], options: WorkloadOptions) -> ClientFactory:
        return client_factory(system, nodes, self.call, timeout_s=options.call_timeout_s)

    def generator(self, options: WorkloadOptions, processes: int) -> Generator:
        per_key = max(PROCESSES_PER_KEY, -(-processes // options.keys))
        return gen.independent(
            partial(key_name, self.prefix),
            lambda key: self.operations(options, min(processes, per_key)),
            processes_per_key=per_key,
            ops_per_key=options.ops_per_key,
            keys_at_once=options.keys,
        )

    def final_generator(self, options: WorkloadOptions, processes: int, keys: Sequence[str]) -> Generator | None:
        return gen.lift(self.last(options, [key for key in keys if is_key(self.prefix, key)]))

    def owns(self, operation: Operation) -> bool:
        keys = keys_of(operation.f, operation.key, operation.invoke.value)
        return bool(keys) and is_key(self.prefix, keys[0])

    def checkers(self, options: WorkloadOptions) -> Sequence[Checker]:
        return (*as_judged(self.promises(options), options.judge_reads), Statistics(self.minimum))


def mode_of(options: WorkloadOptions) -> str:
    return options.read_mode or LINEARIZABLE


def half_read(updates: Source, options: WorkloadOptions, processes: int) -> Source:
    """Half of the processes update, the others only read. A process whose update hangs at a leader that is cut off
    cannot read there, and only reads at just that moment show whether a deposed leader still answers."""
    reads = gen.repeat(Invocation(f="read", read=mode_of(options)))
    return gen.reserve((processes // 2, updates), reads) if processes > 1 else gen.mix([updates, reads])


def read_by_all(options: WorkloadOptions, keys: Sequence[str]) -> Source:
    """Every key is read once more, so that anything lost after its last read shows; then every process reads the keys
    in use, and as many before them. These reads are linearizable even if the run's other reads are weaker: they show
    the final state."""
    mode = mode_of(options) if is_strong(mode_of(options)) else LINEARIZABLE
    reads = [Invocation(f="read", key=key, read=mode) for key in keys]
    return [*reads, gen.each_process(reads[-2 * options.keys :])]


ENOUGH: Final = 10
"""The default for how many operations of a kind must succeed."""
