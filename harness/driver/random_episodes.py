"""The faults of a default run on real nodes: episodes that the seed chooses (harness/episodes/).

Each begins when the cluster serves, and ends once it has had its effect. The first measures how long a failover takes,
which sets the timeouts of the others. If no failover comes, they hardly wait for one. If the run has no time left for
another, they spare the leader.

The time limit never cuts an episode short, and the long wait for the first failover does not count towards it.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from math import inf
from typing import Final

from raftstorm.checkers.faults.effects import ABSENCES, Effect
from raftstorm.checkers.promises import FAILOVER
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.conditions import MAX_EXTRA_LOAD_S
from raftstorm.harness.driver.injections import Injections
from raftstorm.harness.driver.main_phase import FaultSource, MainPhase
from raftstorm.harness.episodes.context import RunContext
from raftstorm.harness.episodes.drawing import Drawing
from raftstorm.harness.episodes.space import SearchSpace, effects_of_kind
from raftstorm.harness.episodes.timing import (
    CALIBRATION_S,
    DEFAULT_FAILOVER_S,
    DEFAULT_LATENCY_S,
    MIN_FAILOVER_S,
    Timing,
    timeout_for,
)
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.program import Episode, ProgramStep, Sleep, Until
from raftstorm.harness.nemesis.schedule import fault_window
from raftstorm.harness.options.stated_promises import withdrawals
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.generator.timing import TimeLimit
from raftstorm.harness.plugins.system import SUPPORTING
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.episodes import START_S, completed

COUNTED_WAIT_S: Final = 5.0
"""This much of the wait for the first failover counts towards the time limit."""
FAILOVERS_PER_EPISODE: Final = 2
"""An episode that takes the leader away needs time for up to this many."""
SPARE_FOLLOWERS: Final = 4
"""With this many, a majority remains without the leader and one other node."""
HARMLESS: Final = ABSENCES | {Effect.SKEWS_CLOCK}
"""A node that comes back from these has all its state."""
ON_TIME_S: Final = 0.1
"""A run that ends within this time after its limit was not extended."""
MAX_OVERTIME_S: Final = 300.0
"""An episode that goes on for this long after the time limit is cut short after all."""


class RandomEpisodes(FaultSource):
    is_random = True

    def __init__(self, main: MainPhase) -> None:
        super().__init__(main)
        self._parts, self._world = main.parts, main.parts.world
        self._rng = self._world.random("nemesis")
        self._space = SearchSpace(plan=main.parts.plan, kinds=main.parts.plan.kinds)
        self._followers = 0
        self._failover_s: float | None = None
        self._first_wait: tuple[int, int | None] | None = None
        """When the wait for the first failover began, and when it ended."""
        self._played: list[Episode] = []
        self._is_in_episode = False
        self._has_drawn_all = False
        self._injections = Injections(main.parts.monitor, self._replicas)
        main.parts.recorder.subscribe_to_nemesis(self._injections.observe)

    @property
    def planned_s(self) -> float:
        return super().planned_s + max(0.0, self._first_wait_s - COUNTED_WAIT_S)

    @property
    def _first_wait_s(self) -> float:
        if self._first_wait is None:
            return 0.0
        began_ns, ended_ns = self._first_wait
        return ((ended_ns or self._world.now()) - began_ns) / NS

    def adapt_load(self, operations: gen.Generator) -> gen.Generator:
        if not isinstance(operations, TimeLimit):
            return operations
        return gen.time_limit(self.planned_s + MAX_OVERTIME_S, operations.generator)

    async def during_load(self) -> None:
        with self._world.background() as tasks:
            steps = self.main.steps.play_with_conditions(self.main, self._steps())
            playing = tasks.spawn(steps, name="episodes")
            await self._world.until(lambda: playing.done() or self._is_overdue())
            if playing.done():
                await playing
        if self._has_drawn_all:  # otherwise a node has not recovered, which decides the run
            await self._world.sleep(max(0.0, self.planned_s - self.main.elapsed_s))
        if self.main.elapsed_s > self._parts.plan.experiment.time_limit + ON_TIME_S:
            self.main.extended_to_s = self.main.elapsed_s
        self._parts.interpreter.stop()

    def _is_overdue(self) -> bool:
        """After the last episode, the player may wait for the operations that a verdict needs."""
        end_s = self.planned_s + (MAX_EXTRA_LOAD_S if self._has_drawn_all else 0)
        return self.main.elapsed_s >= end_s and not self._is_in_episode

    def _steps(self) -> Iterator[ProgramStep]:
        """The player reads each step only when the one before is done, so this sees how the cluster has reacted."""
        drawing = Drawing()
        yield Sleep(START_S)
        while self._time_left_s() > 0:
            if not self.main.may_add_faults():  # a user has switched them off
                yield Sleep(START_S)
                continue
            self._followers = max(self._followers, self._count_followers())
            if failover := self._first_failover(drawing):
                yield from self._measure(failover)
            elif episode := drawing.draw(self._context(self._timing())):
                yield from self._play(episode)
            else:
                break
        self._has_drawn_all = True

    def _first_failover(self, drawing: Drawing) -> Episode | None:
        if self._first_wait is not None or FAILOVER in withdrawals(self._parts.plan):
            return None
        timing = replace(self._timing(), timeout_s=max(CALIBRATION_S), has_fixed_leader=False)
        return drawing.plain_failover(self._context(timing))

    def _measure(self, failover: Episode) -> Iterator[ProgramStep]:
        leaders = self._parts.monitor.claims().keys()
        began_ns = self._world.now()
        for step in self._play(failover):
            yield step
            if isinstance(step, Inject):
                began_ns = self._world.now()
                self._first_wait = (began_ns, None)
        self._first_wait = (began_ns, self._world.now())
        if self._parts.monitor.claims().keys() - leaders:
            self._failover_s = max(MIN_FAILOVER_S, self._first_wait_s)

    def _play(self, episode: Episode) -> Iterator[ProgramStep]:
        first_number = sum(len(each.faults) for each in self._played) + 1
        [numbered] = Script((completed(episode, self._ready()),)).numbered(first_number).episodes
        for step in numbered.steps:
            yield step
            if isinstance(step, Inject) and not self._is_in_episode:
                self._is_in_episode = True
                self._played.append(numbered)
        self._is_in_episode = False

    def _ready(self) -> Until:
        """Returns the condition on which the next episode begins."""
        ready = replace(self._timing(), timeout_s=timeout_for(self._failover_s or DEFAULT_FAILOVER_S)).ready
        if not self._played:  # the cluster has just been found to work, and the load may have few writes
            return replace(ready, writes=0)
        return replace(ready, all_nodes=not self._can_spare_a_node())

    # What is known about the cluster

    def _can_spare_a_node(self) -> bool:
        """Returns True if the next episode may begin while the victim of the last one is still catching up.

        After a crash, every node must first show that it has recovered, which another restart could hide."""
        if self._followers < SPARE_FOLLOWERS:
            return False
        kinds = [self._space.kinds[fault.kind] for fault in self._played[-1].faults]
        return all(effects_of_kind(kind) and effects_of_kind(kind) <= HARMLESS for kind in kinds)

    def _time_left_s(self) -> float:
        return fault_window(self.planned_s).end_s - self.main.elapsed_s

    def _timing(self) -> Timing:
        failover_s = self._failover_s or DEFAULT_FAILOVER_S
        followers = self._followers
        if failover_s > COUNTED_WAIT_S and FAILOVERS_PER_EPISODE * failover_s > self._time_left_s():
            failover_s = DEFAULT_FAILOVER_S
            followers = 0  # the table then has no episode that waits for a failover
        assert self.main.player is not None
        return Timing(
            failover_s=failover_s,
            timeout_s=timeout_for(failover_s),
            latency_s=DEFAULT_LATENCY_S,
            served_per_s=inf,
            writes_per_s=self.main.player.writes_per_s(),
            followers=followers,
            has_fixed_leader=self._failover_s is None,
        )

    def _count_followers(self) -> int:
        """Returns the number of followers in the smallest replication group, and 0 if no node leads."""
        monitor = self._parts.monitor
        sizes = [
            sum(status is not None and status.role != SUPPORTING for status in members.values())
            for members in monitor.view_by_group().values()
        ]
        return max(0, min(sizes, default=0) - 1) if monitor.claims() else 0

    def _context(self, timing: Timing) -> RunContext:
        return RunContext(self._space, timing, self._replicas, self._rng)

    @property
    def _replicas(self) -> list[str]:
        topology = self._parts.plan.topology
        return [name for name in topology.names if name not in topology.supporting_nodes]

    def played(self) -> Script | None:
        return self._injections.as_script(self._played, self._ready()) if self._played else None
