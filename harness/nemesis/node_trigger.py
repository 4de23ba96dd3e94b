"""Runs a trigger fault on real nodes, where its steps wait for log lines and changes of status.

    armed on every node -> a line matches, and that node freezes its server -> the action begins -> the server is thawed

The trigger only waits. Each action is an ordinary kill, power, pause or partition fault with its own events in the
history, so checkers and reports need to know nothing about triggers. A replay repeats the trigger, not its actions.

An action may take a node from a fault that is healing it, because recovery and catching up happen then. That fault
finishes healing afterwards. Any other exclusive fault keeps its nodes, and the step goes on waiting.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, Protocol

from raftstorm.checkers.coverage.fault_coverage import NOT_FIRED, TRIGGERED_BY
from raftstorm.harness.errors import BadInput, ControlError
from raftstorm.harness.nemesis.commands import Begin
from raftstorm.harness.nemesis.fault_arguments import EXACT, STEPS
from raftstorm.harness.nemesis.fault_lifecycle import FaultContext, FaultLifecycle, LoggedAction
from raftstorm.harness.nemesis.trigger import parse_steps
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.plugins.node.capabilities import NodeEvent, NodeEvents
from raftstorm.harness.plugins.node.trigger_steps import APPLIED, CHAIN_EVENTS, STATUS_EVENTS, Step
from raftstorm.harness.world import Future, Task
from raftstorm.harness.world.sync import gather, wait_at_most

POLL_INTERVAL_S: Final = 0.05
MAX_ARMED: Final = 16
"""How many triggers may be armed at once. Each occupies one of a node's control channels."""
_ACTIONS: Final = {"kill": "kill", "power": "power", "pause": "pause", "isolate": "partition"}
"""The kind of fault behind each action."""


def action_kinds(triggers: Iterable[Mapping[str, Any] | None], *, simulated: bool) -> list[str]:
    """Returns the kinds of fault that triggers with these details start on real nodes.

    Raises BadInput for a trigger that does not work on this kind of cluster. None stands for a random one."""
    kinds = set()
    for details in triggers:
        if details is None and not simulated:
            raise BadInput(
                "Random triggers need --cluster sim. On real nodes, give a trigger its 'steps' in a --schedule."
            )
        if details is not None:
            for step in parse_steps(details):
                if simulated and step.pattern is not None:
                    raise BadInput(f"Simulated nodes have no log, so a step cannot wait for {step.on!r}.")
                if not simulated:
                    kinds.add(_action_kind(step))
    return sorted(kinds)


def _action_kind(step: Step) -> str:
    if step.pattern is None and step.on not in (*STATUS_EVENTS, *CHAIN_EVENTS):
        events = ", ".join(("log PATTERN", *STATUS_EVENTS, *CHAIN_EVENTS))
        raise BadInput(f"Only the simulator can wait for {step.on!r}. On real nodes, use one of {events}.")
    if step.do not in _ACTIONS:
        raise BadInput(f"Only the simulator has the action {step.do!r}. On real nodes, use {', '.join(_ACTIONS)}.")
    return _ACTIONS[step.do]


class Faults(Protocol):
    """The part of the nemesis that a trigger needs."""

    def start(self, lifecycle: FaultLifecycle) -> Task[None]: ...
    def holders(self, node: str) -> list[FaultLifecycle]: ...


class Action(FaultLifecycle):
    """The fault that one step starts. It holds its nodes from the moment it is created."""

    def __init__(
        self, context: FaultContext, kind: FaultKind, command: Begin, trigger: str, nodes: Sequence[str], for_s: float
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
            await wait_at_most(self._context.world, self._end_requested, self._for_s)
            await self.heal()

    def _log(self, value: dict[str, Any]) -> LoggedAction:
        return super()._log(value | {TRIGGERED_BY: self._trigger})


class NodeTrigger(FaultLifecycle):
    """The lifecycle of a trigger. It takes effect when its first step fires, and is never retried."""

    def __init__(
        self, context: FaultContext, command: Begin, events: NodeEvents, kinds: Mapping[str, FaultKind], faults: Faults
    ) -> None:
        super().__init__(context, kinds[command.kind], command)
        self._events, self._kinds, self._faults = events, kinds, faults
        self._variant = EXACT
        self._actions: list[tuple[Action, Task[None]]] = []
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
        value = {"action": "begin", "kind": self._kind.name, "variant": EXACT, "targets": []}
        self._begun = self._log({**value, **details})
        try:
            for step in parse_steps(details):
                if self._end_requested.done() or not await self._run_step(step):
                    break
        except ControlError as error:
            if not self._fired:
                self._begun.info(f"control: {error}")
                return
            self._log({"action": "sustain"}).info(f"control: {error}")
        if not self._fired:
            self._begun.fail(NOT_FIRED)
            return
        await self._end_requested
        ended = self._log(value | {"action": "end"})
        for _, task in self._actions:
            await task
        ended.ok({STEPS: self._fired})

    def _log(self, value: dict[str, Any]) -> LoggedAction:
        return LoggedAction(self._context.sink, self._kind.name, value, fault=self.fault, effects=frozenset())

    async def _run_step(self, step: Step) -> bool:
        """Returns whether the step fired before the trigger ended."""
        fired, world = len(self._fired), self._context.world
        if step.on in CHAIN_EVENTS:
            previous, task = self._actions[-1]
            if step.on != APPLIED:
                await task
            await wait_at_most(world, self._end_requested, step.delay_s)
            while not self._end_requested.done() and not self._fire(step, NodeEvent(previous.nodes[0], {})):
                await world.sleep(POLL_INTERVAL_S)
        else:
            self._disarm = world.future()
            nodes = self._context.get_view().nodes
            await gather(world, {name: self._watch(step, name) for name in nodes}, name=f"trigger-{self.fault}")
        return len(self._fired) > fired and await self._actions[-1][0].applied

    async def _watch(self, step: Step, name: str) -> None:
        """Watches one node until the step has fired, there or elsewhere. A server that is down logs once it starts."""
        while not self._disarm.done():
            if not self._is_watched(step, name):
                await wait_at_most(self._context.world, self._disarm, POLL_INTERVAL_S)
                continue
            freeze = name in self._targets(step, name)
            try:
                event = await self._events.wait(name, step, self._disarm, freeze=freeze)
            except ControlError:
                self._stop_waiting()
                raise
            if event is None:
                return
            if not self._disarm.done() and self._is_watched(step, name) and self._fire(step, event):
                self._stop_waiting()
                await self._actions[-1][0].applied
            await self._thaw(event)
            while not self._disarm.done() and not self._available(step, name):  # do not freeze it again in vain
                await wait_at_most(self._context.world, self._disarm, POLL_INTERVAL_S)

    def _stop_waiting(self) -> None:
        if not self._disarm.done():
            self._disarm.set_result(None)

    async def _thaw(self, event: NodeEvent) -> None:
        """Lets the server continue, unless another fault has paused it meanwhile or is about to crash it."""
        if event.frozen:
            for holder in self._faults.holders(event.node):
                if isinstance(holder, Action):
                    await holder.applied
        if not any(holder.is_pausing for holder in self._faults.holders(event.node)):
            await self._events.thaw(event)

    def _is_watched(self, step: Step, name: str) -> bool:
        view = self._context.get_view()
        followers = [each for each in view.replicas if each != view.leader]
        named = {"any": view.nodes, "leader": [view.leader], "follower": followers, "same": self._previous_targets}
        return name in named.get(step.node, [step.node])

    @property
    def _previous_targets(self) -> Sequence[str]:
        return self._actions[-1][0].nodes if self._actions else ()

    def _targets(self, step: Step, name: str) -> list[str]:
        """Returns the nodes that the step aims at if its event occurs on `name`."""
        view = self._context.get_view()
        others = [each for each in view.nodes if each != name]
        named: Mapping[str, Collection[str | None]] = {
            "node": [name], "leader": [view.leader], "same": self._previous_targets, "others": others, "all": view.nodes
        }  # fmt: skip
        return [each for each in view.nodes if each in named.get(step.target, [step.target])]

    def _available(self, step: Step, name: str) -> list[str]:
        """Returns those of the targets that the action may take."""
        targets = self._targets(step, name)
        if not self._kinds[_action_kind(step)].exclusive:
            return targets
        return [each for each in targets if all(holder.is_healing for holder in self._faults.holders(each))]

    def _fire(self, step: Step, event: NodeEvent) -> bool:
        """Starts the step's action, if it has a target. Nothing is awaited, so no other fault can claim one first."""
        targets = self._available(step, event.node)
        if not targets:
            return False
        kind, details = self._kinds[_action_kind(step)], self._details(step, targets)
        command = Begin(f"{self.fault}-{len(self._fired) + 1}", kind.name, once=True, exact=details)
        action = Action(self._context, kind, command, self.fault, targets, step.duration_s)
        interrupted = {holder for each in targets for holder in self._faults.holders(each) if kind.exclusive}
        self._fired.append({"node": event.node, **event.details, "fault": command.fault})
        if len(self._fired) == 1 and self._begun is not None:
            self._begun.ok(self._fired[0])
        task = self._faults.start(action)
        self._actions.append((action, task))
        for holder in interrupted:
            holder.postpone_healing(task)
        return True

    def _details(self, step: Step, targets: list[str]) -> Mapping[str, Any]:
        if self._kinds[_action_kind(step)].exclusive:
            return {"nodes": targets}
        rest = [name for name in self._context.get_view().nodes if name not in targets]
        return {"groups": [*([name] for name in targets), *([rest] if rest else [])]}
