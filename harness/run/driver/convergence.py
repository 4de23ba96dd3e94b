"""Waits for the nodes of a system without linearizable reads to converge, by reading every key through each of them.

No single read of such a system shows its final state. checkers/replica_agreement.py checks the last round.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import NEMESIS, NOT_LEADER, Event, EventType
from raftstorm.checkers.operations.canonical_json import canonical, comparable
from raftstorm.checkers.operations.key_access import Key
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator.base import NS
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.config.plugin_selection import default_read_mode
from raftstorm.harness.run.driver.interpreter import Interpreter
from raftstorm.harness.run.driver.progress_wait import ProgressWait
from raftstorm.harness.run.driver.recorder import Recorder
from raftstorm.harness.run.driver.workload_mix import WorkloadMix
from raftstorm.harness.world import World

ROUND_PAUSE_S: Final = 0.25
ROUND_TIMEOUT_S: Final = 30.0


def convergent_mode(plan: Plan) -> str | None:
    """Returns the read mode of a run's final reads, or None if they are linearizable and need no repeating."""
    mode = "eventual" if plan.experiment.read_mode == "eventual" else default_read_mode(plan.system)
    return None if mode == "lease" else mode  # the default is None for a system with linearizable reads


class Convergence:
    """Repeats final reads through each node that clients use."""

    def __init__(
        self,
        plan: Plan,
        mode: str,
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
        self._nodes = plan.topology.client_nodes
        self._timeout_ns = traits(plan.system).convergence_timeout_s * NS
        self._mode = mode
        self._updates: dict[Key, list[Event]] = defaultdict(list)
        self._responses: dict[Key, dict[str | None, Event]] = defaultdict(dict)
        """The latest response to a final read, by key and node."""
        recorder.subscribe(self._observe)

    @property
    def diverged(self) -> bool:
        return any(len({*map(comparable, self._results(key))}) > 1 for key in self._responses)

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

    async def run(self, reads: Mapping[int, Sequence[Invocation]]) -> None:
        """Repeats the reads until all keys have settled or the time is up. `reads` is keyed by workload index."""
        began_ns = self._world.now()
        self._responses.clear()
        pending = self._unsettled(reads, given_up=())
        while any(pending.values()):
            round_ns = self._world.now()
            generators = {workload: gen.lift(self._through_every_node(pending[workload])) for workload in pending}
            await self._interpreter.run(self._mix.combine(ROUND_TIMEOUT_S, generators))
            if self._is_time_up(began_ns, round_ns):
                return
            pending = self._unsettled(pending, given_up=self._waiting_keys() if self._has_stalled() else ())
            if any(pending.values()):
                await self._world.sleep(ROUND_PAUSE_S)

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

    def _unsettled(
        self, reads: Mapping[int, Sequence[Invocation]], given_up: Collection[Key]
    ) -> dict[int, list[Invocation]]:
        return {
            workload: [
                each for each in invocations if each.read and each.key not in given_up and not self._settled(each.key)
            ]
            for workload, invocations in reads.items()
        }

    def _through_every_node(self, reads: Sequence[Invocation]) -> list[Invocation]:
        return [
            msgspec.structs.replace(read, read=self._mode, node=node, final=True)
            for read in reads
            for node in self._nodes
        ]

    def _observe(self, event: Event) -> None:
        if event.process == NEMESIS or event.type is EventType.INVOKE:
            return
        if event.final:
            self._responses[event.key][event.node] = event
        elif event.read is None and event.type is not EventType.FAIL:
            self._updates[event.key].append(event)

    def _results(self, key: Key) -> list[Any]:
        return [event.value for event in self._responses[key].values() if event.type is EventType.OK]

    def _settled(self, key: Key) -> bool:
        """Returns whether all nodes agree on a correct value. A follower that rejects all reads does not count."""
        errors = [event.error or "" for event in self._responses[key].values() if event.type is not EventType.OK]
        return all(error.startswith(NOT_LEADER) for error in errors) and self._is_correct(key)

    def _is_correct(self, key: Key) -> bool:
        results = self._results(key)
        nodes_agree = len({*map(comparable, results)}) == 1
        return nodes_agree and _reflects(self._updates[key], results[0])


def _reflects(updates: Sequence[Event], result: Any) -> bool:
    """Returns False if a result evidently misses an acknowledged update.

    Nodes can agree and still all be behind, for example until a search index is refreshed."""
    acknowledged = [event for event in updates if event.type is EventType.OK]
    added = [event.value for event in acknowledged if event.f in ("add", "send")]
    if isinstance(result, list | tuple):  # a set or a stream
        removed = [event.value for event in updates if event.f == "remove"]
        return set(map(canonical, added)) <= set(map(canonical, [*result, *removed]))
    is_counter = type(result) is int and all(type(event.value) is int for event in updates)
    if added and is_counter:
        uncertain = [event.value for event in updates if event.type is EventType.INFO]
        lowest = sum(added) + sum(amount for amount in uncertain if amount < 0)
        highest = sum(added) + sum(amount for amount in uncertain if amount > 0)
        return bool(lowest <= result <= highest)
    was_written = any(event.f == "write" for event in acknowledged)
    return result is not None or not was_written
