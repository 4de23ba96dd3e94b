"""Triggers that interrupt a chosen window of a protocol (`--focus`).

A random chain seldom waits for an event that one of its own steps causes. A focused chain first starts the protocol,
then waits until a node enters the window, and interrupts it. Starting steps are listed by protocol and interrupting
steps by interruption, and they are combined at random, so no chain is designed for a particular bug.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from random import Random
from typing import Final, NamedTuple

import msgspec

from raftstorm.harness.nemesis.trigger import RANDOM_TIMEOUT_S, Chain, random_seconds, random_step
from raftstorm.harness.nemesis.variant_subset import KindWrapper
from raftstorm.harness.plugins.fault import ClusterView, Variant
from raftstorm.harness.plugins.node.trigger_steps import (
    APPLIED,
    BURST,
    CRASH,
    FOCUS_ACTIONS,
    FOCUSES,
    LATE_MESSAGE,
    LEADER_CHANGE,
    MEMBERSHIP_CHANGE,
    PROTOCOLS,
    REDELIVER,
    REQUEST,
    TIMEOUT,
    TriggerStep,
)

SHORT: Final = ((0.002, 0.03), (0.05, 0.4))
LONG: Final = ((0.6, 2.2),)
"""Durations in seconds. A long one outlasts an election."""
DELAYS_S: Final = ((0.0, 0.0), (0.0, 0.0), (0.0, 0.002), (0.0, 0.01), (0.0, 0.05))
"""A window can span several disk writes, so a fault does not always fall on its first instant."""
BURST_SHARE: Final = 0.7
CUT_OFF_SHARE: Final = 0.3
"""The share of transfers and membership changes that start on a leader which has just been isolated."""
RANDOM_STEP_SHARE: Final = 0.5


class _Action(NamedTuple):
    do: str
    target: str
    durations_s: Sequence[tuple[float, float]] = LONG


_CUT_OFF: Final = _Action("isolate", "leader")
_DEPOSE: Final = (_CUT_OFF, _CUT_OFF, _Action("kill", "leader"))
_BURST: Final = _Action(BURST, "node", SHORT)
_TRANSFER: Final = _Action("transfer", "node")
_RECONFIGURE: Final = tuple(_Action(action, "node", (*SHORT, *LONG)) for action in ("remove", "demote", "reconfigure"))
STARTS: Final[Mapping[str, Sequence[_Action]]] = {
    "election": _DEPOSE,
    "transfer": (_TRANSFER,),
    "restart": (_Action("kill", "node", SHORT), _Action("power", "node", SHORT)),
    "replication": (_CUT_OFF,),
    "read": (_BURST,),
    "snapshot": (_CUT_OFF, _CUT_OFF, _Action("isolate", "node")),
    "membership": _RECONFIGURE,
}
"""The actions that make a cluster run each protocol."""
RUN_ONCE: Final = ("transfer", "restart", "replication", "read", "snapshot")
"""Only one node enters the windows of these protocols, so a step must not let its first event pass."""
INTERRUPTS: Final[Mapping[str, Sequence[_Action]]] = {
    CRASH: (_Action("kill", "node", SHORT), _Action("power", "node", SHORT), _Action("power", "node")),
    TIMEOUT: (_Action("hold", "node"), _Action("drop", "node")),
    LATE_MESSAGE: (_Action(REDELIVER, "node", SHORT),),
    REQUEST: (_BURST,),
    LEADER_CHANGE: (*_DEPOSE, _Action("isolate", "node"), _TRANSFER),
    MEMBERSHIP_CHANGE: (*_RECONFIGURE, _Action("replace", "node", SHORT)),
}


@dataclass(frozen=True)
class FocusedTrigger(KindWrapper):
    """A trigger fault with one variant for each WINDOW:INTERRUPTION. It uses only the actions that `kind` offers."""

    focus: tuple[str, ...]

    @property
    def variants(self) -> Mapping[str, Variant]:
        min_duration_s = max(variant.min_duration_s for variant in self.kind.variants.values())
        return dict.fromkeys(self.focus, Variant(1, min_duration_s=min_duration_s))

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Chain:
        window, interruption = FOCUSES[variant]
        offered = list(self.kind.variants)
        starts, interrupts = (
            [action for action in actions if action.do in (*offered, *FOCUS_ACTIONS)]
            for actions in (STARTS[PROTOCOLS[window]], INTERRUPTS[interruption])
        )
        if not (starts and interrupts):  # the implementation does not have the protocol
            return self.kind.plan(rng.choice(offered), view, rng)  # type: ignore[return-value]
        steps = _starting_steps(rng, rng.choice(starts), view.nodes)
        step = _step(rng, rng.choice(interrupts), view.nodes, window)
        skip = 0 if PROTOCOLS[window] in RUN_ONCE else rng.choice((0, 0, 1, 2))
        steps.append(msgspec.structs.replace(step, skip=skip, delay_s=random_seconds(rng, DELAYS_S)))
        if rng.random() < RANDOM_STEP_SHARE:
            steps.append(random_step(rng, rng.choice(offered), view.nodes, first=False))
        return Chain(tuple(steps), RANDOM_TIMEOUT_S)


def _starting_steps(rng: Random, action: _Action, nodes: Sequence[str]) -> list[TriggerStep]:
    event = rng.choice(("send append", "receive append"))
    is_request = action is _TRANSFER or action in _RECONFIGURE
    if action is not _CUT_OFF and not (is_request and rng.random() < CUT_OFF_SHARE):
        return [_step(rng, action, nodes, event)]
    steps = [_step(rng, _CUT_OFF, nodes, event)]
    if rng.random() < BURST_SHARE:
        steps.append(TriggerStep(on=APPLIED, do=BURST, duration_s=steps[0].duration_s))
    return [*steps, _step(rng, action, nodes, APPLIED)] if is_request else steps


def _step(rng: Random, action: _Action, nodes: Sequence[str], event: str) -> TriggerStep:
    """Takes the action's arguments, such as new voters, from a random step."""
    drawn = random_step(rng, action.do, nodes, first=True)
    return TriggerStep(
        on=event,
        do=action.do,
        target=drawn.target if action is _TRANSFER else action.target,
        duration_s=random_seconds(rng, action.durations_s),
        direction=drawn.direction,
        voters=drawn.voters,
        learners=drawn.learners,
    )
