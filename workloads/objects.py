"""The common base of workloads with one object per key, such as sets, counters, queues and locks.

A workload defines the operations on one key, their session calls and its checkers. Keys are retired after a while to
keep checking fast.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.coverage.stats import Statistics
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import about_request
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import ClientFactory, Invocation, keys_of
from raftstorm.harness.plugins.generator import Generator, Source
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import System
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.client import Call, client_factory
from raftstorm.workloads.guarantees import EVENTUAL, LINEARIZABLE, apply_read_override, final_readers, is_strong
from raftstorm.workloads.register_generator import PROCESSES_PER_KEY, is_key, key_name

CheckerFactory = Callable[[WorkloadOptions], Sequence[Checker]]


def no_final_operations(options: WorkloadOptions, keys: Sequence[str]) -> Source:
    return None


class _Checks:
    """Holds the `checkers` method, since `KeyedWorkload` has a field of the same name."""

    own_checkers: CheckerFactory
    minimum: Mapping[str, int]

    def checkers(self, options: WorkloadOptions) -> Sequence[Checker]:
        return (*apply_read_override(self.own_checkers(options), options.check_reads_as), Statistics(self.minimum))


@dataclass(frozen=True, kw_only=True)
class KeyedWorkload(_Checks):
    """A workload over numbered keys that start with `prefix`. `needs` lists the session protocols that it uses."""

    name: str
    prefix: str
    needs: Sequence[type]
    call: Call
    operations: Callable[[WorkloadOptions, int], Source]
    """Creates the generator for one key, given the number of processes."""
    checkers: CheckerFactory = field(repr=False, compare=False)  # type: ignore[assignment]
    """Creates the workload's own checkers. The method of this name adds the check of `minimum` to them."""
    minimum: Mapping[str, int] = field(default_factory=dict)
    """A run with fewer successful operations than this is inconclusive."""
    opt_in: bool = False
    """True excludes the workload from `--workload all`, because even correct systems fail it."""
    final_operations: Callable[[WorkloadOptions, Sequence[str]], Source] = no_final_operations
    """Creates the final operations on the given keys, which run after healing."""
    steps: Sequence[str] = ()
    """The kinds of transaction step that it cannot do without, among those that a system may omit."""
    drains_in_steps: bool = False
    """True if the harness should `dequeue` through every node until the keys are empty, before the final operations."""
    numbered_update: str | None = None
    """An update that takes any unused positive integer. Runs then check that old keys can still be updated."""

    def __post_init__(self) -> None:
        """Moves the argument `checkers` to `own_checkers`, so that the name refers to the inherited method."""
        given = vars(self).pop("checkers")
        original = getattr(given, "__self__", None)  # dataclasses.replace passes the original's method
        vars(self)["own_checkers"] = original.own_checkers if isinstance(original, _Checks) else given

    def client(self, system: System, nodes: Sequence[Node], options: WorkloadOptions) -> ClientFactory:
        return client_factory(system, nodes, self.call, timeout_s=options.call_timeout_s)

    def generator(self, options: WorkloadOptions, processes: int) -> Generator:
        per_key = max(PROCESSES_PER_KEY, math.ceil(processes / options.keys))
        return gen.independent(
            partial(key_name, self.prefix, first=options.first_key),
            lambda key: self.operations(options, min(processes, per_key)),
            processes_per_key=per_key,
            ops_per_key=options.ops_per_key,
            count_failures=not options.keys_outlive_outages,
            keys_at_once=options.keys,
        )

    def final_generator(self, options: WorkloadOptions, processes: int, keys: Sequence[str]) -> Generator | None:
        return gen.lift(self.final_operations(options, [key for key in keys if is_key(self.prefix, key)]))

    @about_request
    def owns(self, operation: Operation) -> bool:
        keys = keys_of(operation.f, operation.key, operation.invoke.value)
        return bool(keys) and is_key(self.prefix, keys[0])


def mode_of(options: WorkloadOptions) -> str:
    return options.read_mode or LINEARIZABLE


def only_converges(options: WorkloadOptions) -> bool:
    return (options.check_reads_as or mode_of(options)) == EVENTUAL


def half_read(updates: Source, options: WorkloadOptions, processes: int) -> Source:
    """Assigns half of the processes to updates and the other half to reads only.

    An update sent to an isolated leader blocks its process, so dedicated readers are needed to catch that leader
    serving stale data.
    """
    reads = gen.repeat(Invocation(f="read", read=mode_of(options)))
    return halves(updates, reads, options, processes)


def halves(first: Source, second: Source, options: WorkloadOptions, processes: int) -> Source:
    """Gives each source half of the processes, or mixes them if a half would not have a process on every node."""
    if processes // 2 < max(1, len(options.nodes)):
        return gen.mix([first, second])
    return gen.reserve((processes // 2, first), second)


def final_mode(options: WorkloadOptions) -> str:
    """Final reads are linearizable even if the run uses a weaker mode, provided that the system offers that."""
    return options.convergent_mode or (mode_of(options) if is_strong(mode_of(options)) else LINEARIZABLE)


def read_by_all(options: WorkloadOptions, keys: Sequence[str]) -> Source:
    """Reads every key once to detect late losses, and then the most recent keys on every node."""
    mode = final_mode(options)
    reads = [Invocation(f="read", key=key, read=mode) for key in keys]
    return [*reads, gen.each_node(reads[-2 * options.keys :], final_readers(options.nodes, mode))]


MIN_SUCCESSES: Final = 10
"""The default for how many operations of a kind must succeed."""
