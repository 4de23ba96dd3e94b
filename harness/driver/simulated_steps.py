"""The steps of a simulated run, where they differ from those on real nodes. real_steps.py describes each.

The simulator checks its nodes' state directly, so it needs no probes and no extra reads.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any

from raftstorm.harness.driver.conditions import ClusterConditions
from raftstorm.harness.driver.main_phase import MainPhase
from raftstorm.harness.driver.parts import Parts
from raftstorm.harness.driver.readiness import wait_leader
from raftstorm.harness.driver.recovery import final_restart
from raftstorm.harness.driver.recovery.convergence import convergent_mode
from raftstorm.harness.nemesis.catch_up import Behind, Lag, wait_caught_up
from raftstorm.harness.nemesis.program import ProgramStep


class SimulatedSteps:
    exceeds_recovery_limit = is_stuck = False
    data_location = None
    replica_reads = None

    def __init__(self, parts: Parts, leader_timeout_s: float) -> None:
        self._parts, self._leader_timeout_s = parts, leader_timeout_s

    def watchers(self) -> dict[str, Coroutine[Any, Any, None]]:
        return {}

    async def before_faults(self, main: MainPhase) -> None: ...

    async def apply_load(self, main: MainPhase) -> None:
        await self._parts.interpreter.run(main.operations())

    async def play_with_conditions(self, main: MainPhase, steps: Iterable[ProgramStep]) -> None:
        main.player = ClusterConditions(
            self._parts.world,
            self._parts.monitor,
            main.put_scheduled,
            has_background_work=convergent_mode(self._parts.plan) is not None,
        )
        self._parts.recorder.subscribe(main.player.observe)
        await main.player.play(steps)

    async def heal(self, heal_all: Callable[[], Awaitable[None]]) -> None:
        await heal_all()

    async def unresponsive_servers(self) -> tuple[str, ...]:
        return ()

    async def wait_ready(self) -> None:
        await wait_leader(self._parts.world, self._parts.monitor, self._leader_timeout_s)

    async def wait_caught_up(self, committed: int, limit_s: float) -> Behind | None:
        world, monitor, began_ns = self._parts.world, self._parts.monitor, self._parts.world.now()

        def lagging() -> list[Lag]:  # an advance must not extend the wait
            return [Lag(lag.node, lag.text) for lag in monitor.lagging(began_ns, committed)]

        return await wait_caught_up(world, lagging, lambda: monitor.wait_for_polls(began_ns), limit_s)

    async def final_reads(
        self, run_hook: Callable[[], Awaitable[None]], seconds: float, *, waits: bool, restarted: bool
    ) -> None:
        await run_hook()
        await self._parts.interpreter.run(self._parts.mix.final(seconds, self._parts.interpreter.keys))

    async def update_keys(self, seconds: float, *, only_failing: bool) -> None: ...

    def reason_not_to_restart(self, *, caught_up: bool) -> str | None:
        return None if caught_up else final_restart.VIOLATED

    async def before_restart(self) -> None: ...
