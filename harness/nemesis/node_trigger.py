"""Runs a trigger fault on real nodes, where its steps wait for log lines, disk calls and changes of status.

    armed on every node -> a line matches, and that node freezes its server -> the action begins -> the server is thawed

The trigger only waits. Each action is an ordinary fault with its own events in the history (trigger_actions.py), so
checkers and reports need to know nothing about triggers. A replay repeats the trigger, not its actions.

An action may take a node from a fault that is healing it, because recovery and catching up happen then. That fault
finishes healing afterwards. Any other exclusive fault keeps its nodes, and the step goes on waiting.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, Protocol

import msgspec

from raftstorm.checkers.coverage.fault_coverage import NOT_FIRED
from raftstorm.checkers.faults.fault_event import TRIGGERED_BY, Action
from raftstorm.harness.errors import ControlError
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.fault_arguments import EXACT, STEPS
from raftstorm.harness.nemesis.fault_lifecycle import FaultContext, FaultLifecycle
from raftstorm.harness.nemesis.logged_action import LoggedAction
from raftstorm.harness.nemesis.power import cuts_power
from raftstorm.harness.nemesis.trigger import parse_steps
from raftstorm.harness.nemesis.trigger_actions import action_details, action_kind
from raftstorm.harness.nemesis.trigger_actions import action_kinds as action_kinds
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.plugins.node.capabilities import NodeEvent, NodeEvents
from raftstorm.harness.plugins.node.trigger_steps import ABSENT, APPLIED, CALL_ACTIONS, CHAIN_EVENTS, TriggerStep
from raftstorm.harness.world import Future, Task
from raftstorm.harness.world.sync import gather

POLL_INTERVAL_S: Final = 0.05
MAX_ARMED: Final = 16
"""How many triggers may be armed at once. Each occupies one of a node's control channels."""
COOPERATION_S: Final = 1.0
"""How long a disk call is held for an action that the server must take part in, such as a graceful stop."""
_FORCED_ACTIONS: Final = ("kill", "power", "pause", "isolate", "hold", *CALL_ACTIONS)
"""These take effect on a server that is frozen or whose disk call is held."""
POINT: Final = "point"
"""The evidence key for the crash point at which a step fired."""


class Faults(Protocol):
    """The part of the nemesis that a trigger needs."""

    def start(self, lifecycle: FaultLifecycle) -> Task[None]: ...
    def holders(self, node: str) -> list[FaultLifecycle]: ...
    def absent_nodes(self) -> list[str]: ...


class TriggeredFault(FaultLifecycle):
    """The fault that one step starts. It holds its nodes from the moment it is created."""

    def __init__(
        self, context: FaultContext, kind: FaultKind, command: Inject, trigger: str, nodes: Sequence[str], for_s: float
    ) -> None:
        get_view = context.get_view
        # The trigger has checked that the nodes are available. Its action does not stand in for a random fault.
        context = replace(context, get_view=lambda: replace(get_view(), busy=frozenset()), effective=set())
        super().__init__(context, kind, command)
        self._trigger, self._for_s, self.nodes = trigger, for_s, tuple(nodes)
        self.applied: Future[bool] = context.world.future()

    @property
    def held(self) -> tuple[str, ...]:
        return self.nodes if self._kind.exclusive and not self.applied.done() else super().held

    async def run(self) -> None:
        try:
            await self._inject_with_retries()
        finally:
            self.applied.set_result(self._injection is not None)
        if self._injection is not None:
            sustaining = self._start_sustaining(self._injection)
            await self._context.world.wait(self._end_requested, self._for_s)
            self.request_end()
            if sustaining is not None:
                await sustaining
            await self.heal()

    def _log(self, value: dict[str, Any]) -> LoggedAction:
        return super()._log(value | {TRIGGERED_BY: self._trigger})


class NodeTrigger(FaultLifecycle):
    """The lifecycle of a trigger. It takes effect when its first step fires, and is never retried."""

    def __init__(
        self, context: FaultContext, command: Inject, events: NodeEvents, kinds: Mapping[str, FaultKind], faults: Faults
    ) -> None:
        super().__init__(context, kinds[command.kind], command)
        self._events, self._kinds, self._faults = events, kinds, faults
        self._variant = EXACT
        self._absent = faults.absent_nodes()
        self._actions: list[tuple[TriggeredFault, Task[None]]] = []
        self._fired: list[dict[str, Any]] = []
        self._begun: LoggedAction | None = None
        self._disarm: Future[None] = context.world.future()
        """Ends the wait of the current step."""

    def request_end(self) -> None:
        super().request_end()
        self._stop_waiting()
        for action, _ in self._actions:
            action.request_end()

    async def run(self) -> None:
        details = self._command.exact or {}
        value = {"action": Action.BEGIN.value, "kind": self._kind.name, "variant": EXACT, "targets": []}
        semantics = self._power_semantics() if cuts_power(self._kind.name, details) else {}
        self._begun = self._log({**value, **details, **semantics})
        try:
            for step in parse_steps(details):
                if self._end_requested.done() or not await self._run_step(step):
                    self._reopen_points()
                    break
        except ControlError as error:
            if not self._fired:
                self._begun.info(f"control: {error}")
                return
            self._log({"action": Action.SUSTAIN.value}).info(f"control: {error}")
        if not self._fired:
            self._begun.fail(NOT_FIRED)
            return
        await self._end_requested
        ended = self._log(value | {"action": Action.END.value})
        for _, task in self._actions:
            await task
        ended.ok({STEPS: self._fired})

    def _log(self, value: dict[str, Any]) -> LoggedAction:
        return LoggedAction(self._context.sink, self._kind.name, value, fault=self.fault, effects=frozenset())

    async def _run_step(self, step: TriggerStep) -> bool:
        """Returns whether the step fired before the trigger ended."""
        fired, world = len(self._fired), self._context.world
        if step.on in CHAIN_EVENTS:
            previous, task = self._actions[-1]
            if step.on != APPLIED:
                await task
            await world.wait(self._end_requested, step.delay_s)
            event = NodeEvent(previous.nodes[0], {})
            await world.until(lambda: self._end_requested.done() or self._fire(step, event), every_s=POLL_INTERVAL_S)
        else:
            self._disarm = world.future()
            nodes = self._context.get_view().nodes
            await gather(world, {name: self._watch(step, name) for name in nodes}, name=f"trigger-{self.fault}")
        return len(self._fired) > fired and await self._actions[-1][0].applied

    async def _watch(self, step: TriggerStep, name: str) -> None:
        """Watches one node until the step has fired, there or elsewhere. A server that is down logs once it starts."""
        while not self._disarm.done():
            if not self._is_watched(step, name):
                await self._context.world.wait(self._disarm, POLL_INTERVAL_S)
                continue
            freeze = name in self._targets(step, name) and step.do in _FORCED_ACTIONS and step.do not in CALL_ACTIONS
            try:
                event = await self._events.wait(name, self._narrowed(step), self._disarm, freeze=freeze)
            except ControlError:
                self._stop_waiting()
                raise
            if event is None:
                return
            if self._is_due(step, event) and self._fire(step, event):
                self._stop_waiting()
                await self._hold_until_applied(step)
            await self._thaw(event)
            while not self._disarm.done() and not self._available(step, name):  # do not freeze it again in vain
                await self._context.world.wait(self._disarm, POLL_INTERVAL_S)

    def _narrowed(self, step: TriggerStep) -> TriggerStep:
        """A step that names no file or single crash point passes over those at which this run's triggers have fired."""
        if step.disk_call is None or step.disk_call[1] is not None or len(step.points) == 1:
            return step
        return msgspec.structs.replace(step, other_than=(*step.other_than, *self._context.fired_points))

    def _reopen_points(self) -> None:
        """A trigger with steps left over has run out of crash points, so later ones would have nothing to try. They
        may repeat its points, because what a power failure loses is random."""
        for fired in self._fired:
            if POINT in fired:
                self._context.fired_points.remove(fired[POINT])

    def _is_due(self, step: TriggerStep, event: NodeEvent) -> bool:
        """Checks again what may have changed while the step was waiting."""
        if self._disarm.done() or event.details.get(POINT) in self._narrowed(step).other_than:
            return False
        return self._is_watched(step, event.node)

    async def _hold_until_applied(self, step: TriggerStep) -> None:
        applied = self._actions[-1][0].applied
        if step.do in _FORCED_ACTIONS:
            await applied
        else:
            await self._context.world.wait(applied, COOPERATION_S)

    def _stop_waiting(self) -> None:
        if not self._disarm.done():
            self._disarm.set_result(None)

    async def _thaw(self, event: NodeEvent) -> None:
        """Lets the server continue, unless another fault has paused it meanwhile or is about to crash it."""
        if event.frozen:
            for holder in self._faults.holders(event.node):
                if isinstance(holder, TriggeredFault):
                    await holder.applied
        if event.held or not any(holder.is_pausing for holder in self._faults.holders(event.node)):
            await self._events.thaw(event)

    def _is_watched(self, step: TriggerStep, name: str) -> bool:
        view = self._context.get_view()
        named: Mapping[str, Collection[str | None]] = {
            **{role: nodes for role, nodes in view.tiers.items() if role not in view.nodes},
            "any": view.nodes,
            "leader": [view.leader],
            "follower": [each for each in view.replicas if each != view.leader],
            "same": self._previous_targets,
            ABSENT: self._absent,
        }
        return name in named.get(step.node, [step.node])

    @property
    def _previous_targets(self) -> Sequence[str]:
        return self._actions[-1][0].nodes if self._actions else ()

    def _targets(self, step: TriggerStep, name: str) -> list[str]:
        """Returns the nodes that the step aims at if its event occurs on `name`."""
        view = self._context.get_view()
        others = [each for each in view.nodes if each != name]
        named: Mapping[str, Collection[str | None]] = {
            "node": [name], "leader": [view.leader], "same": self._previous_targets, "others": others, "all": view.nodes
        }  # fmt: skip
        return [each for each in view.nodes if each in named.get(step.target, [step.target])]

    def _available(self, step: TriggerStep, name: str) -> list[str]:
        """Returns those of the targets that the action may take."""
        targets = self._targets(step, name)
        if not self._kinds[action_kind(step)].exclusive and step.do in _FORCED_ACTIONS:
            return targets
        return [each for each in targets if all(holder.is_healing for holder in self._faults.holders(each))]

    def _fire(self, step: TriggerStep, event: NodeEvent) -> bool:
        """Starts the step's action, if it has a target. Nothing is awaited, so no other fault can claim one first."""
        targets = self._available(step, event.node)
        if not targets:
            return False
        kind, details = self._kinds[action_kind(step)], action_details(step, targets, self._context.get_view().nodes)
        command = Inject(kind.name, id=f"{self.fault}-{len(self._fired) + 1}", once=True, exact=details)
        action = TriggeredFault(self._context, kind, command, self.fault, targets, step.duration_s)
        interrupted = {holder for each in targets for holder in self._faults.holders(each) if kind.exclusive}
        self._fired.append({"node": event.node, **event.details, "fault": command.id})
        if POINT in event.details:
            self._context.fired_points.append(event.details[POINT])
        if len(self._fired) == 1 and self._begun is not None:
            self._begun.ok(self._fired[0])
        task = self._faults.start(action)
        self._actions.append((action, task))
        for holder in interrupted:
            holder.postpone_healing(task)
        return True
