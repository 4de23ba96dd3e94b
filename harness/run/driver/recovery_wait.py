"""Waits for the nodes that have stopped serving, until they respond or the recovery limit has passed.

A *silence* is a period in which a node, or the whole cluster, serves no request (checkers/cluster/silences.py). The
load may be paused or may avoid a silent node, so the wait sends reads of its own, called probes. They are copies of the
workload's, and are recorded in the history, which checkers/invariants/final_recovery.py checks.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping
from itertools import count
from typing import Final

import msgspec

from raftstorm.checkers.cluster.silences import CLUSTER, RecoveryTerms, Silence, Silences
from raftstorm.checkers.coverage.unread_writes import Key, read_keys
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import is_read_only
from raftstorm.harness.plugins.generator.base import NS
from raftstorm.harness.plugins.system import UNAVAILABLE, Status, traits
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.driver.convergence import convergent_mode
from raftstorm.harness.run.driver.interpreter import Interpreter
from raftstorm.harness.run.driver.recorder import Recorder
from raftstorm.harness.run.driver.rereads import read_of
from raftstorm.harness.run.driver.status_monitor import Monitor
from raftstorm.harness.run.driver.workload_mix import WorkloadMix
from raftstorm.harness.world import World

POLL_INTERVAL_S: Final = 0.02
PROBE_INTERVAL_NS: Final = NS // 4
MARGIN_S: Final = 0.5
"""The wait exceeds the limit by this much, so that the history surely covers the limit."""


def recovery_terms(plan: Plan, min_limit_s: float) -> RecoveryTerms:
    """Returns how long a system may take to recover, and whether it needs help for that.

    Recovery may take as long as a start, because a supervisor such as Patroni restarts its server after a failover."""
    system, declared = plan.system, traits(plan.system)
    convergence_s = getattr(system, "convergence_timeout_s", 0)
    has_repair_hook = hasattr(getattr(system, "client", None), "before_final_reads")
    return RecoveryTerms(
        limit_s=max(min_limit_s, declared.startup_timeout_s or 0, convergence_s, plan.experiment.longest_recovery or 0),
        assisted=has_repair_hook or bool(declared.expected_exit_codes),
        durable=declared.durable,
        work_limit_s=None if convergent_mode(plan) is None else declared.convergence_timeout_s,
    )


def _is_up(status: Status | None) -> bool:
    return status is not None and status.role != UNAVAILABLE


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
        self._terms = terms
        self._world = world
        self._monitor = monitor
        self._interpreter = interpreter
        self._mix = mix
        self._nodes = [*plan.topology.client_nodes]
        self._call_timeout_s = plan.experiment.call_timeout
        self.silences = Silences(self._nodes, durable=terms.durable)
        self.unrecovered: dict[str, Silence] = {}
        """The silences that the latest wait saw reach the limit."""
        self._invocations: dict[int | str, Event] = {}
        self._reads: dict[Key, Event] = {}
        """The invocation of the last successful read of each key, oldest first."""
        self._probes = count()
        self._observe_polls()
        recorder.subscribe(self._observe)

    async def between_faults(self) -> bool:
        """Waits while the main phase goes on without a fault. Returns False if the limit has passed."""
        if not self._terms.assisted:  # an assisted system needs a hook or a restart, which come after the main phase
            self._observe_polls()
            await self._wait(first_probe_ns=PROBE_INTERVAL_NS)  # the load usually shows a recovery before any probe
        return not self.unrecovered

    @property
    def _can_probe(self) -> bool:
        """A probe is a copy of a read that has succeeded."""
        return bool(self._reads)

    @property
    def outage_since_ns(self) -> int | None:
        """When the cluster stopped serving, if that has already lasted for the limit and a probe can confirm it."""
        outage = self.unrecovered.get(CLUSTER)
        return outage.since_ns if outage is not None and self._can_probe else None

    async def after_final_reads(self) -> None:
        """Waits for the nodes that are still silent, if a read or a status poll can show their recovery."""
        self._observe_polls()
        self.unrecovered = {}
        can_ask = self._can_probe or not all(map(_is_up, self._monitor.view().values()))
        if can_ask and self.silences.current():
            await self.without_load(self._wait)

    async def ask_every_node(self) -> None:
        """Sends one probe to each node, and waits for the responses."""

        async def ask() -> None:
            self._probe([CLUSTER])

        await self.without_load(ask)

    async def without_load(self, work: Callable[[], Awaitable[None]]) -> None:
        """Lets the clients execute probes during `work`, and nothing else."""
        paused = gen.load(0, None)  # a rate of 0, which keeps the interpreter running without operations
        idle = self._world.spawn(self._interpreter.run(paused), name="probes")
        try:
            await self._world.sleep(POLL_INTERVAL_S)
            await work()
            self._interpreter.stop()
            await idle
        finally:
            idle.cancel()

    async def _wait(self, *, first_probe_ns: int = 0) -> None:
        """Probes the nodes that are silent now, until they all serve or one has reached the limit."""
        began_ns = self._world.now()
        next_probe_ns = began_ns + first_probe_ns
        limit_s = self._terms.limit_s + MARGIN_S
        while silent := self._silent_since(began_ns):
            # A silence counts only if a request or a poll has failed during this wait too.
            confirmed = {node: silence for node, silence in silent.items() if silence.until_ns >= began_ns}
            self.unrecovered = {node: silence for node, silence in confirmed.items() if silence.length_s >= limit_s}
            if self.unrecovered:
                return
            self._forget_unasked(silent, began_ns)
            if self._world.now() >= next_probe_ns:
                next_probe_ns = self._world.now() + PROBE_INTERVAL_NS
                self._probe(silent)
            await self._world.sleep(POLL_INTERVAL_S)
            self._observe_polls()

    def _forget_unasked(self, silent: Mapping[str, Silence], began_ns: int) -> None:
        """Stops waiting for a node on which no request has failed for two timeouts, because no client is asking it."""
        timeout_s = self._interpreter.extended_timeout_s or self._call_timeout_s
        for node, silence in silent.items():
            if self._world.now() > max(began_ns, silence.until_ns) + 2 * (timeout_s + 1) * NS:
                self.silences.forget(node)

    def _silent_since(self, time_ns: int) -> dict[str, Silence]:
        """Returns the current silences that had begun by `time_ns`.

        Later ones are left out, because nodes that take turns to time out could prolong the wait forever."""
        return {node: silence for node, silence in self.silences.current().items() if silence.since_ns <= time_ns}

    def _probe(self, silent: Collection[str]) -> None:
        """Sends a read to each silent node, or to all nodes if CLUSTER is silent.

        The key changes, because one shard may be down while others work."""
        if not self._can_probe:
            return
        newest_first = list(reversed(self._reads))
        key = newest_first[next(self._probes) % len(newest_first)]
        read = read_of(key, self._reads[key])
        threads = self._mix.threads_of(read)
        for position, node in enumerate(self._nodes):
            if node in silent or CLUSTER in silent:
                # Use a process of this node, because a guarantee may hold only within one connection. Processes are
                # assigned to the nodes in turn.
                free = self._interpreter.free_processes(threads)
                process = next((each for each in free if each % len(self._nodes) == position), None)
                if process is not None:
                    self._interpreter.interject(msgspec.structs.replace(read, node=node, process=process))

    def _observe_polls(self) -> None:
        for node, sample in self._monitor.samples.items():
            self.silences.observe_poll(node, sample.time, _is_up(sample.status))

    def _observe(self, event: Event) -> None:
        self.silences.observe(event)
        if event.process == NEMESIS:
            return
        if event.type is EventType.INVOKE:
            self._invocations[event.process] = event
            return
        invoke = self._invocations.pop(event.process, event)
        is_read = is_read_only(invoke.f, invoke.value, invoke.read) and invoke.f != "catch-up"  # that replays a watch
        if event.type is EventType.OK and is_read:
            for key in read_keys(invoke):
                self._reads.pop(key, None)  # so that the key moves to the end
                self._reads[key] = invoke
