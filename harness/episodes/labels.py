"""Labels for episodes.

A *label* describes a set of episodes, and a run that avoids a label plays none of them. An episode has labels on three
levels, such as these:

    EXACT    "power when a node is about to sync vote", or the episode's name
    SIMILAR  "any action when a node is about to sync vote", or "power faults on the leader"
    KIND     "power faults"
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from raftstorm.checkers.faults.effects import ABSENCES
from raftstorm.harness import plugins
from raftstorm.harness.episodes.space import effects_of_kind
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.program import Episode
from raftstorm.harness.nemesis.targets import LEADER

EXACT: Final = 1
SIMILAR: Final = 2
KIND: Final = 3
DISK_ERRORS: Final = ("eio", "enospc")
KIND_NAMES: Final = {"isolate": "partition", **dict.fromkeys(DISK_ERRORS, "I/O")}
"""What a label calls these actions. Every other action has the name of its kind of fault."""


class _Action(NamedTuple):
    """What a fault does, such as "kill". A trigger has one action for each of its steps."""

    name: str
    hits_leader: bool


def labels_of(episode: Episode) -> dict[str, int]:
    return _episode_labels(episode, [action for fault in episode.faults for action in _actions_of(fault)])


def blamed_labels_of(episode: Episode) -> dict[str, int]:
    """Returns only the labels that are to blame if a failure follows the episode."""
    blamed = []
    for fault in episode.faults:
        is_trigger = bool(fault.actions)
        if (
            episode.trigger_labels and not is_trigger
        ):  # this fault only brings about the event that the trigger waits for
            continue
        actions = _actions_of(fault)
        if actions[0].name in DISK_ERRORS:  # the kill that follows only shows the damage
            blamed.append(actions[0])
        else:
            blamed += actions
    return _episode_labels(episode, blamed)


def labels_of_fault(fault: Inject) -> dict[str, int]:
    return _action_labels(_actions_of(fault))


def _actions_of(fault: Inject) -> list[_Action]:
    details = fault.exact or {}
    if steps := details.get(STEPS):
        return [_Action(step["do"], hits_leader=LEADER in (step.get("node"), step.get("target"))) for step in steps]
    if fault.variant and LEADER in fault.variant:
        return [_Action(fault.kind, hits_leader=True)]
    node_lists = [details.get("nodes", ()), *details.get("groups", ()), *details.get("links", ())]
    return [_Action(fault.kind, hits_leader=any(LEADER in nodes for nodes in node_lists))]


def _episode_labels(episode: Episode, actions: Iterable[_Action]) -> dict[str, int]:
    if episode.trigger_labels:
        this_action, any_action = episode.trigger_labels
        levels = {this_action: EXACT, any_action: SIMILAR}
    else:
        levels = {episode.name: EXACT}
    levels |= _action_labels(actions)
    narrowest_first = sorted(levels, key=lambda label: levels[label])
    return {label: levels[label] for label in narrowest_first}


def _action_labels(actions: Iterable[_Action]) -> dict[str, int]:
    labels = {}
    for action in actions:
        kind = KIND_NAMES.get(action.name, action.name)
        if action.hits_leader:
            labels[f"{kind} faults on the leader"] = SIMILAR
            if _is_absence(kind):
                labels["partition and pause faults on the leader"] = SIMILAR
        labels[f"{kind} faults"] = KIND
    return labels


def _is_absence(kind: str) -> bool:
    """Returns True if a kind of fault only takes a node away, so that a deposed leader returns with its state."""
    if kind not in plugins.names("fault"):
        return False
    effects = effects_of_kind(plugins.load("fault", kind))
    return bool(effects) and effects <= ABSENCES
