"""A list of scenarios as the source of a run's faults."""

from __future__ import annotations

import logging
from collections.abc import Mapping

from msgspec.structs import replace

from raftstorm.checkers.events import LOAD, NEMESIS, EventType
from raftstorm.checkers.promises import RECOVERY_LIMIT
from raftstorm.checkers.raft.scenario_log import Play, ScenarioStep
from raftstorm.harness.driver.main_phase import FaultSource, MainPhase
from raftstorm.harness.driver.recovery.recovery_wait import START_LIMIT, recovery_terms
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.scenarios.player import ScenarioPlayer
from raftstorm.results.storage.untrusted_values import plain

log = logging.getLogger("raftstorm")


def create_player(main: MainPhase, kinds: Mapping[str, FaultKind]) -> ScenarioPlayer:
    player = ScenarioPlayer(main.parts, kinds, main.recovery_s, main.is_stopped)
    player.exits = main.parts.environment.exits
    player.has_crashed = main.parts.environment.has_crashed
    return player


class ScenarioList(FaultSource):
    """Plays the scenarios without load. A short load follows, so that every workload can be checked."""

    has_fixed_length = False
    checks_invariants = True

    def __init__(self, main: MainPhase) -> None:
        super().__init__(main)
        self._environment = main.parts.environment
        self.player = create_player(main, main.parts.plan.kinds)
        self.player.on_step = self._show_step
        self.player.on_end = self._show_outcome
        self.player.on_long_wait = self._show_wait
        self.log = self.player.log
        self._has_explained_wait = False

    async def before_load(self) -> None:
        self._record_load(0)
        if not await self.player.play(self.player.log.plays):
            self.main.end()
        self._record_load(self.main.parts.plan.experiment.rate or None)

    async def during_load(self) -> None:
        parts = self.main.parts
        shortfall = parts.mix.shortfall()
        parts.recorder.subscribe(shortfall.observe)
        await parts.world.sleep(1)
        await parts.world.until(lambda: not shortfall.remains(), every_s=0.1)
        parts.interpreter.stop()

    def is_complete(self) -> bool:
        return self.main.is_over and super().is_complete()

    def as_played(self, experiment: Experiment) -> Experiment:
        """Leaves out the scenarios that other clusters have taken."""
        return replace(experiment, scenario=tuple(play.name for play in self.player.log.plays))

    def _record_load(self, per_second: float | None) -> None:
        self.main.parts.recorder.record(process=NEMESIS, type=EventType.OK, f=LOAD, value={"per_second": per_second})

    def _show_step(self, play: Play, step: ScenarioStep) -> None:
        log.info("%s: %s", play.name, step.text)
        self._environment.show_activity(plain(f"{play.name}: {step.text}", 200))

    def _show_wait(self, play: Play, waited_s: float, limit_s: float) -> None:
        self._environment.show_activity(f"{play.name}: no progress for {waited_s:.0f} s, of at most {limit_s:g} s")
        if self._has_explained_wait:
            return
        self._has_explained_wait = True
        terms = recovery_terms(self.main.parts.plan, self.main.recovery_s)
        if terms.has_class and terms.limit_source == START_LIMIT:
            self._environment.echo(
                f"A scenario waits up to {terms.limit_s:g} s for progress, which is as long as a server may take to "
                f"start. If your cluster recovers sooner, shorten the wait with {RECOVERY_LIMIT} in your client."
            )

    def _show_outcome(self, play: Play) -> None:
        self._environment.show_activity("")
        if not play.is_skipped:  # the checklist has one line for all that share a reason
            self._environment.echo(plain(play.line(), 1000))
