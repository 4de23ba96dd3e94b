"""Translates the actions of triggers on real nodes into ordinary faults.

An action that is not listed here is the name of a kind of fault that takes `nodes`, such as a system's own.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.trigger import parse_steps
from raftstorm.harness.plugins.fault import ClusterView, NoTarget
from raftstorm.harness.plugins.node.trigger_steps import (
    ABSENT,
    ACTIONS,
    CALL_ACTIONS,
    CHAIN_EVENTS,
    FOCUS_ACTIONS,
    STATUS_EVENTS,
    TriggerStep,
)

_KINDS: Final = {
    **{name: name for name in ("kill", "power", "pause", "terminate", "replace")},
    "isolate": "partition",
    "hold": "packets",
    "remove": "membership",
    "transfer": "membership",
    **dict.fromkeys(CALL_ACTIONS, "disk"),
}
"""The kind of fault behind each action."""
_NEEDS_FAULTY_DISK: Final = "power"
"""The kind of fault that is available exactly where disk calls can be seen."""
_SIMULATED_ACTIONS: Final = (*ACTIONS, *FOCUS_ACTIONS)


def action_kind(step: TriggerStep) -> str:
    return _KINDS.get(step.do, step.do)


def action_details(step: TriggerStep, targets: Sequence[str], nodes: Sequence[str]) -> dict[str, Any]:
    """Returns the keys that a schedule would give the fault behind a step's action."""
    details: dict[str, Any] = {"nodes": list(targets)}
    if step.do == "isolate":
        rest = [name for name in nodes if name not in targets]
        details = {"groups": [*([name] for name in targets), *([rest] if rest else [])]}
    elif step.do == "hold":
        pairs = [[other, name] for name in targets for other in nodes if other != name]
        details = {"links": pairs if step.direction == "in" else [pair[::-1] for pair in pairs], "connection": 1}
    elif step.do == "transfer":
        details = {"to": targets[0]}
    elif step.do in CALL_ACTIONS:
        details["shape"] = step.do
    return details | (step.arguments or {})


def action_kinds(triggers: Iterable[Mapping[str, Any] | None], *, simulated: bool) -> list[str]:
    """Returns the kinds of fault that triggers with these details need on real nodes.

    Raises BadInput for a trigger that does not work on this kind of cluster. None stands for a random one."""
    kinds = set()
    for details in triggers:
        if details is None and not simulated:
            raise BadInput(
                "Random triggers need --cluster sim. On real nodes, give a trigger its 'steps' in a --schedule."
            )
        for step in parse_steps(details or {}):
            if simulated:
                _check_simulated(step)
                continue
            _check_real(step)
            kinds.add(action_kind(step))
            if step.disk_call is not None or step.do in CALL_ACTIONS:
                kinds.add(_NEEDS_FAULTY_DISK)
    return sorted(kinds)


def _check_arguments(step: TriggerStep) -> None:
    """Shows before the run whether a fault that is used as an action would refuse its keys."""
    nodes = ("n1", "n2", "n3")
    kind = plugins.load("fault", action_kind(step))
    try:
        with suppress(NoTarget):
            kind.from_schedule(action_details(step, nodes[:1], nodes), ClusterView(nodes))
    except BadInput as error:
        raise BadInput(f"The action {step.do!r} of a trigger is invalid: {str(error).rstrip('.')}.") from error


def _check_simulated(step: TriggerStep) -> None:
    if step.pattern is not None:
        raise BadInput(f"Simulated nodes have no log, so a step cannot wait for {step.on!r}.")
    if step.disk_call is not None:
        raise BadInput(f"Only real nodes can wait for {step.on!r}. In the simulator, use sync or save-snapshot.")
    if step.do not in _SIMULATED_ACTIONS:
        raise BadInput(f"Only real nodes have the action {step.do!r}.")
    if step.node == ABSENT:
        raise BadInput(f"Only real nodes can be selected as {ABSENT!r}.")
    if step.arguments is not None:
        raise BadInput("Only the actions of real nodes take 'arguments'.")


def _check_real(step: TriggerStep) -> None:
    if step.pattern is None and step.disk_call is None and step.on not in (*STATUS_EVENTS, *CHAIN_EVENTS):
        events = ", ".join(("log PATTERN", "disk CALL PATH", *STATUS_EVENTS, *CHAIN_EVENTS))
        raise BadInput(f"Only the simulator can wait for {step.on!r}. On real nodes, use one of {events}.")
    if step.do in _SIMULATED_ACTIONS and action_kind(step) not in plugins.names("fault"):
        raise BadInput(
            f"Only the simulator has the action {step.do!r}. On real nodes, use {', '.join(_KINDS)} or a kind of fault."
        )
    if step.only is not None:
        raise BadInput("Only the simulator knows the kinds of message, so a step on real nodes takes no 'only'.")
    _check_arguments(step)
