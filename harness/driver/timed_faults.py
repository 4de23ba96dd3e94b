"""The two sources of faults that follow a timetable: random faults, and a schedule."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

from raftstorm.harness.driver.main_phase import FaultSource, MainPhase, Work
from raftstorm.harness.nemesis.program import ProgramStep, Steps, play
from raftstorm.harness.nemesis.schedule import fork_schedule, generate_schedule
from raftstorm.harness.schedules import Script


class RandomFaults(FaultSource):
    """Faults that the seed chooses."""

    is_random = True

    def during_load(self) -> Work:
        return play(self.main.parts.world, self.program(), self.main.put_scheduled)

    def program(self) -> Steps:
        world = self.main.parts.world
        experiment = self.main.parts.plan.experiment
        steps = self.draw(world.random("nemesis"))
        begins_s = world.now() / 1e9
        # A fork reseeds a simulation at some time. The faults from then on come from the fork's random stream.
        for number, fork in enumerate(experiment.forks, start=1):
            if fork.at_s > begins_s and fork.touches("nemesis"):
                after_fork = self.draw(fork.stream(experiment.seed or 0, "nemesis"))
                steps = fork_schedule(steps, after_fork, fork.at_s - begins_s, f"-{number}")
        return steps

    def draw(self, rng: Random) -> list[ProgramStep]:
        plan = self.main.parts.plan
        return generate_schedule(
            rng,
            plan.kinds,
            time_limit_s=plan.experiment.time_limit,
            interval_s=plan.experiment.interval_s,
            rarity=plan.experiment.rarity,
            shape=plan.experiment.schedule_shape,
            load=plan.experiment.rate if plan.experiment.swarm else 0.0,
            aims_clocks=not plan.backend.simulated,  # a simulation has triggers for that
            nodes=len(self.main.parts.nodes),
        )


class ScheduledFaults(FaultSource):
    """The faults of a schedule. One that has conditions lasts until it has been played, whatever the time limit."""

    def __init__(self, main: MainPhase, script: Script) -> None:
        super().__init__(main)
        self._script = script

    def during_load(self) -> Work:
        if self._script.has_conditions:
            return self._play_with_conditions()
        return play(self.main.parts.world, self.program(), self.main.put_scheduled)

    def program(self) -> Iterable[ProgramStep]:
        return self._script.program()

    async def _play_with_conditions(self) -> None:
        await self.main.steps.play_with_conditions(self.main, self.program())
        if not self.main.parts.plan.experiment.interactive:
            self.main.parts.interpreter.stop()

    def is_complete(self) -> bool:
        player = self.main.player
        is_waiting = player is not None and player.is_holding and not self.main.is_over
        return super().is_complete() and not is_waiting
