"""Decides what a search leaves out, so that a known failure does not hide the others in run after run.

A *label* describes a set of episodes, and a run that avoids a label plays none of them. An episode has labels on three
levels, such as these:

    EXACT    "power when a node is about to sync vote", or the episode's name
    SIMILAR  "any strike when a node is about to sync vote", or "power faults on the leader"
    KIND     "power faults"

At first, the search avoids only the EXACT label of the episode that a failure followed. If the failure keeps coming
after other episodes, it avoids what they have in common: a SIMILAR label once two of them share it, and a KIND label
once three do.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from raftstorm.checkers.faults.effects import ABSENCES
from raftstorm.harness import plugins
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.program import Episode
from raftstorm.harness.nemesis.targets import LEADER
from raftstorm.harness.trials.space import effects_of_kind

EXACT: Final = 1
SIMILAR: Final = 2
KIND: Final = 3
EPISODES_TO_AVOID: Final = {SIMILAR: 2, KIND: 3}
"""A label of this level is avoided once the failure has followed this many episodes that have the label."""
DISK_ERRORS: Final = ("eio", "enospc")
KIND_NAMES: Final = {"isolate": "partition", **dict.fromkeys(DISK_ERRORS, "I/O")}
"""What a label calls these actions. Every other action has the name of its kind of fault."""
UNRESTRICTED_EVERY: Final = 12
"""One in this many runs avoids nothing, so that the avoided episodes are still tested now and then."""

Labels = Mapping[str, int]
"""The labels of one episode with their levels, narrowest first."""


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
        if episode.strike_labels and not is_trigger:  # this fault only brings about the event that is struck at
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
    if episode.strike_labels:
        this_strike, any_strike = episode.strike_labels
        levels = {this_strike: EXACT, any_strike: SIMILAR}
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


def what_to_avoid(suspects: Sequence[Labels], workloads: Sequence[str], pool: Sequence[str]) -> list[str]:
    """Returns the labels to avoid for one failure. `suspects` are the episodes that it followed, oldest first.

    `workloads` have shown the failure, and `pool` has all workloads of the search."""
    labels = _covering_labels(suspects)
    is_one_episode = len(labels) == 1 and any(suspect.get(labels[0]) == EXACT for suspect in suspects)
    if is_one_episode:
        return labels
    # If a single workload shows the failure, the search loses less by dropping it than by avoiding many episodes.
    can_drop_workload = len(workloads) == 1 and workloads[0] in pool and len(pool) > 1
    return [workload_label(workloads[0])] if can_drop_workload else labels


def _covering_labels(suspects: Iterable[Labels]) -> list[str]:
    """Returns a few labels, such that every suspect episode has one of them."""
    avoided: dict[str, Labels] = {}  # each label, with the suspect for which it was chosen
    suspects_with: Counter[str] = Counter()
    for suspect in suspects:
        is_covered = any(label in avoided for label in suspect)
        if is_covered or not suspect:
            continue
        suspects_with.update(suspect.keys())
        narrowest = next(iter(suspect))
        needed = {label: EPISODES_TO_AVOID[level] for label, level in suspect.items() if level in EPISODES_TO_AVOID}
        new_label = next((label for label in needed if suspects_with[label] >= needed[label]), narrowest)
        # A wider label replaces those of the earlier episodes that it covers.
        avoided = {label: earlier for label, earlier in avoided.items() if new_label not in earlier}
        avoided[new_label] = suspect
    return list(avoided)


def workload_label(name: str) -> str:
    return f"the workload {name}"


def form_label(name: str) -> str:
    return f"the form {name}"
