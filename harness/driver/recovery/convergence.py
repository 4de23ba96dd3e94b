"""Waits for the nodes of a system without linearizable reads to converge, by reading every key through each of them.

No single read of such a system shows its final state. checkers/replica_agreement.py checks the last round.

A node may be a proxy before several replicas. So each round has new connections, and a key has converged only once it
had the same right result in several rounds in a row.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Mapping, Sequence
from math import inf
from typing import Final

import msgspec

from raftstorm.checkers.cluster.responses import READS_IN_A_ROW, is_redirected
from raftstorm.checkers.events import FINAL_RESTART, NEMESIS, Event, EventType
from raftstorm.checkers.operations.canonical_json import comparable
from raftstorm.checkers.operations.key_access import Key
from raftstorm.checkers.operations.operation import Operation, operation
from raftstorm.checkers.promises import CONVERGENCE, NODE_RECOVERY, is_promised
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.workload_mix import WorkloadMix, read_limit_s
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.driver.recovery.progress_wait import ProgressWait
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.plugin_selection import default_read_mode
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.world import World

ROUND_PAUSE_S: Final = 0.25
ROUND_TIMEOUT_S: Final = 30.0
ROUNDS_AFTER_WRONG_READ: Final = 10
ROUNDS_AFTER_RELAPSE: Final = 30
"""A key that was right and then wrong has replicas that differ, and hundreds of rounds in which to be lucky."""


def convergent_mode(plan: Plan) -> str | None:
    """Returns the read mode of a run's final reads, or None if they are linearizable and need no repeating."""
    mode = "eventual" if plan.experiment.read_mode == "eventual" else default_read_mode(plan.system)
    return None if mode == "lease" else mode  # the default is None for a system with linearizable reads


def weak_registers(plan: Plan) -> list[int]:
    """Returns the indexes of the workloads whose final reads are weak even if the system has linearizable ones."""
    from raftstorm.checkers.consistency import ReadConsistency  # numpy is slow to import

    options = plan.experiment.workload_options(traits(plan.system))
    return [
        index
        for index, workload in enumerate(plan.workloads)
        if (options.read_mode or getattr(workload, "reads", None)) in ("sequential", "stale")
        and any(isinstance(checker, ReadConsistency) for checker in workload.checkers(options))
    ]


class Convergence:
    """Repeats final reads through each node that clients use, in `mode`, or else in their own."""

    def __init__(
        self,
        plan: Plan,
        mode: str | None,
        world: World,
        recorder: Recorder,
        interpreter: Interpreter,
        mix: WorkloadMix,
        progress: ProgressWait | None = None,
    ) -> None:
        self._world = world
        self._interpreter = interpreter
        self._mix = mix
        self._progress = progress
        self._withdrawn = progress.terms.withdrawn if progress else {}
        promised = [node for node in plan.topology.client_nodes if is_promised(self._withdrawn, CONVERGENCE, node)]
        self._nodes, self._is_promised = promised or plan.topology.client_nodes, bool(promised)
        self._timeout_ns = traits(plan.system).convergence_timeout_s * NS
        self._mode = mode
        self._updates: dict[Key, list[Operation]] = defaultdict(list)
        self._invocations: dict[int | str, Event] = {}
        self._responses: dict[Key, dict[str | None, Operation]] = defaultdict(dict)
        """The latest response to a final read, by key and node."""
        self._right_results: dict[Key, Hashable] = {}
        self._healed = inf
        self._quiet_reads: dict[Key, list[Operation]] = defaultdict(list)
        """The reads not marked as final since the index `_healed`, at which the healing or the final restart ended."""
        recorder.subscribe(self._observe, in_batches=True)

    @property
    def diverged(self) -> bool:
        return any(len({comparable(read.value) for read in self._results(key)}) > 1 for key in self._responses)

    def _waiting_keys(self) -> Collection[Key]:
        return () if self._progress is None else self._progress.backlog.waiting()

    def _has_stalled(self) -> bool:
        return self._progress is not None and self._progress.has_stalled

    def reason_not_to_restart(self) -> str | None:
        """Returns why the final restart must be skipped, or None if it should follow.

        Stalled work does not prevent the restart, which shows whether that work was lost."""
        waiting = self._waiting_keys()
        read_keys = [key for key in self._responses if key not in waiting and self._results(key)]
        if not all(map(self._is_correct, read_keys)):
            return "a restart could hide that the nodes have not converged"
        if waiting and not self._has_stalled():
            return "accepted work was missing"
        return None

    def lagging(self, reads: Sequence[Invocation]) -> list[Invocation]:
        """Returns the reads of those keys that have had a wrong result since healing, and before any new update."""
        from raftstorm.harness.driver.recovery.converged_values import has_converged  # numpy is slow to import

        def was_wrong(key: Key) -> bool:
            probed = min((op.invoked for op in self._updates[key] if op.invoked > self._healed), default=inf)
            results = [op for op in self._quiet_reads.pop(key, ()) if op.invoked < probed]
            updates = [op for op in self._updates[key] if op.invoked < probed]
            return bool(results) and not has_converged(updates, results)

        return [read for read in reads if was_wrong(read.key)]

    async def run(self, reads: Mapping[int, Sequence[Invocation]]) -> None:
        """Repeats the reads until all keys have settled or the time is up. `reads` is keyed by workload index."""
        began_ns = self._world.now()
        needed = {read.key: READS_IN_A_ROW for own in reads.values() for read in own if read.read}
        right = Counter[Key]()
        self._right_results = {key: result for key, result in self._right_results.items() if key not in needed}
        while needed:
            round_ns = self._world.now()
            await self._read_round(reads, needed)
            is_time_up = self._is_time_up(began_ns, round_ns)
            given_up = self._waiting_keys() if self._has_stalled() else ()
            is_confirming = False
            for key in list(needed):
                is_correct = self._is_correct(key) and self._repeats_result(key)
                if is_correct and self._have_all_answered(key):
                    right[key] += 1
                    is_confirming = True
                elif is_time_up or key in given_up:
                    needed[key] = 0
                elif self._results(key) and not is_correct:
                    rounds = ROUNDS_AFTER_RELAPSE if right.pop(key, 0) else ROUNDS_AFTER_WRONG_READ
                    needed[key] = max(needed[key], rounds)
            needed = {key: rounds for key, rounds in needed.items() if right[key] < rounds}
            if needed and not is_confirming:
                await self._world.sleep(ROUND_PAUSE_S)

    async def _read_round(self, reads: Mapping[int, Sequence[Invocation]], keys: Collection[Key]) -> None:
        for key in keys:
            self._responses.pop(key, None)
        await self._interpreter.replace_processes()
        due = {workload: [read for read in own if read.key in keys] for workload, own in reads.items()}
        generators = {workload: gen.lift(self._through_every_node(own)) for workload, own in due.items()}
        await self._interpreter.run(self._mix.combine(read_limit_s(ROUND_TIMEOUT_S, keys), generators))

    def _is_time_up(self, first_round_ns: int, this_round_ns: int) -> bool:
        """Returns whether to stop reading. The limit is extended while accepted work keeps becoming visible."""
        if self._progress is None or self._has_stalled():
            return this_round_ns >= first_round_ns + self._timeout_ns
        backlog = self._progress.backlog
        pause = backlog.pause()  # the period since waiting work last advanced
        if pause is None:  # no advance is expected
            unchanged_since_ns = backlog.advanced.latest
        elif pause.advanced.earliest > first_round_ns + self._progress.terms.limit_s * NS:
            return True  # work is still advancing, but the recovery limit has passed
        else:
            unchanged_since_ns = pause.since_ns
        return this_round_ns >= max(first_round_ns, unchanged_since_ns) + self._timeout_ns

    def _through_every_node(self, reads: Sequence[Invocation]) -> list[Invocation]:
        return [
            msgspec.structs.replace(read, read=self._mode or read.read, node=node, final=True)
            for read in reads
            for node in self._nodes
        ]

    def _observe(self, event: Event) -> None:
        if event.process == NEMESIS:
            self._healed = event.index if event.f in ("heal", FINAL_RESTART) else inf
            self._quiet_reads.clear()
            return
        if event.type is EventType.INVOKE:
            self._invocations[event.process] = event
            return
        op = operation(self._invocations.pop(event.process, event), event)
        if event.final:
            self._responses[event.key][event.node] = op
        elif event.read is None and event.type is not EventType.FAIL:
            self._updates[event.key].append(op)
        elif self._mode is None and event.type is EventType.OK and op.invoked > self._healed:
            self._quiet_reads[event.key].append(op)

    def _results(self, key: Key) -> list[Operation]:
        return [read for read in self._responses[key].values() if read.outcome is EventType.OK]

    def _have_all_answered(self, key: Key) -> bool:
        reads = self._responses[key].items()
        failed = (node for node, read in reads if read.outcome is not EventType.OK and not is_redirected(read))
        return not any(is_promised(self._withdrawn, NODE_RECOVERY, node) or not self._results(key) for node in failed)

    def _repeats_result(self, key: Key) -> bool:
        """Records a right result, and compares it with the last. A register may converge to any of several values."""
        if not (results := self._results(key)) or not self._is_promised:
            return True
        result = comparable(results[0].value)
        previous, self._right_results[key] = self._right_results.get(key, result), result
        return result == previous

    def _is_correct(self, key: Key) -> bool:
        from raftstorm.harness.driver.recovery.converged_values import has_converged  # numpy is slow to import

        if not self._is_promised:  # only waiting tells whether an update that no node has shown is lost
            for read in self._results(key):  # the backlog follows the elements of a set
                if isinstance(read.value, list | tuple) or has_converged(self._updates[key], [read]):
                    self._right_results[key] = comparable(read.value)
            return key in self._right_results and key not in self._waiting_keys()
        return has_converged(self._updates[key], self._results(key))
