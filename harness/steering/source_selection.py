"""Chooses the source of a run's faults, on real nodes and in the simulator."""

from __future__ import annotations

from raftstorm.harness.driver.main_phase import FaultSource, MainPhase
from raftstorm.harness.driver.random_episodes import RandomEpisodes
from raftstorm.harness.driver.timed_faults import RandomFaults, ScheduledFaults
from raftstorm.harness.options.plan import draws_episodes
from raftstorm.harness.scenarios.fault_source import ScenarioList
from raftstorm.harness.steering.fault_source import UserFaults


def create_fault_source(main: MainPhase) -> FaultSource:
    plan = main.parts.plan
    if plan.experiment.scenario:
        return ScenarioList(main)
    if plan.script is None and draws_episodes(plan.experiment):
        return RandomEpisodes(main)
    timed = RandomFaults(main) if plan.script is None else ScheduledFaults(main, plan.script)
    return UserFaults(main, timed) if plan.experiment.interactive else timed
