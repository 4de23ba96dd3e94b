"""Runs the steps of trigger faults.

A step acts at the virtual instant of its event, after the node has handled the input: what the node sent is in flight,
and what it wrote is not yet durable. The next step is armed before the action, so it sees what the action causes.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from raftstorm.checkers.units import NS
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.plugins.node.trigger_steps import APPLIED, CHAIN_EVENTS, EXCLUSIVE_ACTIONS, HEALED, TriggerStep
from raftstorm.harness.simulation.interface import LEADER
from raftstorm.harness.simulation.triggers.actions import Action, ActionContext, create_action
from raftstorm.harness.simulation.triggers.events import Occurrence
from raftstorm.harness.world import Task
from raftstorm.harness.world.sync import Event

RETRY_S: Final = 0.1
"""The delay between attempts to undo an action while the chain is running."""


@dataclass
class SimulatedTriggers:
    """Runs trigger faults in the simulator. `busy` returns the nodes that active faults are using."""

    context: ActionContext
    busy: Callable[[], Collection[str]]

    def arm(self, fault: str, steps: Sequence[TriggerStep]) -> RunningChain:
        return RunningChain(self.context, self.busy, fault, steps)

    async def verify_healed(self) -> Evidence:
        active = [rule.step.do for rule in self.context.messages.rules]
        return Evidence(effective=not active, reason=f"message faults are still active: {active}" if active else None)


@dataclass
class _FiredStep:
    step: TriggerStep
    targets: tuple[str, ...]
    action: Action
    record: dict[str, Any]
    """The evidence for the history."""
    problem: str | None = "it has not been undone"
    hit: tuple[str, ...] = ()
    """The targets, once the action has taken effect."""


class RunningChain:
    """The state of one trigger fault whose steps are in progress."""

    def __init__(
        self, context: ActionContext, busy: Callable[[], Collection[str]], fault: str, steps: Sequence[TriggerStep]
    ) -> None:
        self._context, self._busy, self._fault, self._steps = context, busy, fault, steps
        self._cluster, self._world = context.cluster, context.cluster.world
        self._fired: list[_FiredStep] = []
        self._tasks: list[Task[None]] = []
        self._first_applied, self._stopped = Event(self._world), Event(self._world)
        self._unsubscribe: Callable[[], None] = lambda: None
        self._arm(0, ())

    @property
    def targets(self) -> tuple[str, ...]:
        return tuple(name for name in self._cluster.names if any(name in fired.hit for fired in self._fired))

    @property
    def held(self) -> tuple[str, ...]:
        holding = (fired for fired in self._fired if fired.problem and fired.step.do in EXCLUSIVE_ACTIONS)
        return tuple(name for fired in holding for name in fired.targets)

    async def wait_first_step(self, timeout_s: float) -> Evidence:
        await self._wait(self._first_applied, timeout_s + self._steps[0].delay_s)
        if not self._fired:
            return Evidence.refused(f"no `{self._steps[0].on}` event within {timeout_s:g} s")
        await self._first_applied.wait()
        record = self._fired[0].record
        if "no_effect" in record:
            return Evidence(effective=False, details=dict(record), reason=record["no_effect"], done={})
        return Evidence(effective=True, details=dict(record))

    async def stop(self) -> Evidence:
        already_stopped = self._stopped.is_set()
        self._stopped.set()
        self._unsubscribe()
        for task in self._tasks:
            await task
        if already_stopped:
            for fired in self._fired:
                await self._undo(fired)
        problems = [f"{fired.step.do}: {fired.problem}" for fired in self._fired if fired.problem]
        details = {"steps": [dict(fired.record) for fired in self._fired]}
        return Evidence(effective=not problems, details=details, reason="; ".join(problems) or None)

    def _arm(self, number: int, previous: tuple[str, ...]) -> None:
        """Subscribes to the event of a step. `previous` holds the targets of the step before it."""
        step, events = self._steps[number], self._cluster.events
        to_skip = step.skip

        def listen(occurrence: Occurrence) -> None:
            nonlocal to_skip
            if self._is_at(step.node, occurrence.node, previous):
                to_skip -= 1
                if to_skip < 0:
                    self._unsubscribe()
                    self._schedule(number, occurrence, previous)

        events.subscribe(step.on, listen)
        self._unsubscribe = lambda: events.unsubscribe(step.on, listen)

    def _is_at(self, wanted: str, name: str, previous: tuple[str, ...]) -> bool:
        if wanted in ("leader", "follower"):
            node = self._cluster.machines[name].node
            return (node is not None and node.raft.role == LEADER) == (wanted == "leader")
        return name in previous if wanted == "same" else wanted in ("any", name)

    def _schedule(self, number: int, occurrence: Occurrence, previous: tuple[str, ...]) -> None:
        at = self._world.now() + int(self._steps[number].delay_s * NS)
        self._world.call_at(at, lambda: self._fire(number, occurrence, previous))

    def _fire(self, number: int, occurrence: Occurrence, previous: tuple[str, ...]) -> None:
        if self._stopped.is_set():
            return
        step = self._steps[number]
        wanted = targets = self._resolve(step.target, occurrence, previous)
        if step.do in EXCLUSIVE_ACTIONS:
            busy = {*self._busy(), *self.held}
            targets = tuple(name for name in wanted if name not in busy and self._cluster.machines[name].runs)
        record = {"on": step.on, "node": occurrence.node, "time": self._world.now(), "do": step.do}
        action = create_action(self._context, f"{self._fault}/{number}", step, targets)
        fired = _FiredStep(step, targets, action, record | {"targets": list(targets)})
        self._fired.append(fired)
        subject = wanted or (occurrence.node,)
        following = self._steps[number + 1].on if number + 1 < len(self._steps) else None
        if following is not None and following not in CHAIN_EVENTS:
            self._arm(number + 1, subject)

        def on_progress(event: str) -> None:
            if event == following:
                self._schedule(number + 1, Occurrence(subject[0]), subject)

        self._tasks.append(self._world.spawn(self._run(fired, on_progress), name=f"trigger-{self._fault}"))

    def _resolve(self, target: str, occurrence: Occurrence, previous: tuple[str, ...]) -> tuple[str, ...]:
        names, leader = self._cluster.names, self._cluster.leader
        choices: dict[str, Collection[str | None]] = {
            "node": [occurrence.node],
            "peer": [occurrence.peer],
            "leader": [] if leader is None else [leader.name],
            "same": previous,
            "others": [name for name in names if name != occurrence.node],
            "all": names,
        }
        return tuple(name for name in names if name in choices.get(target, [target]))

    async def _run(self, fired: _FiredStep, on_progress: Callable[[str], None]) -> None:
        """Applies an action, waits for its duration, and undoes it."""
        if fired.targets:
            evidence = await fired.action.apply()
        else:
            evidence, fired.problem = Evidence(effective=False, reason="no target is available"), None
        if evidence.effective:
            fired.hit = fired.targets
        else:
            fired.record["no_effect"] = evidence.reason
        if fired is self._fired[0]:
            self._first_applied.set()
        on_progress(APPLIED)
        if evidence.effective:
            await self._wait(self._stopped, fired.step.duration_s)
        await self._undo(fired)
        while fired.problem and not self._stopped.is_set():
            await self._world.sleep(RETRY_S)
            await self._undo(fired)
        on_progress(HEALED)

    async def _undo(self, fired: _FiredStep) -> None:
        if fired.problem:
            evidence = await fired.action.undo()
            fired.problem = None if evidence.effective else evidence.reason or "it is still active"
            if evidence.effective:
                fired.record |= {"healed": self._world.now(), **evidence.details}

    async def _wait(self, event: Event, timeout_s: float) -> None:
        with suppress(TimeoutError):
            async with self._world.timeout(timeout_s):
                await event.wait()
