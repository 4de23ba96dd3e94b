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

from raftstorm.checkers.fault_effects import ABSENCES
from raftstorm.harness import plugins
from raftstorm.harness.exploring.real_search.schedule import Episode, Fault
from raftstorm.harness.exploring.real_search.space import effects_of_kind
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.targets import LEADER

EXACT: Final = 1
SIMILAR: Final = 2
KIND: Final = 3
"""Each level is also the number of suspect episodes that must share such a label before it is avoided."""
DISK_ERRORS: Final = ("eio", "enospc")
KIND_NAMES: Final = {"isolate": "partition", **dict.fromkeys(DISK_ERRORS, "I/O")}
"""What a label calls these actions. Every other action has the name of its kind of fault."""
UNRESTRICTED_EVERY: Final = 12
"""One in this many runs avoids nothing, so that the avoided episodes are still tested now and then."""

Labels = Mapping[str, int]
"""The labels of one episode with their levels, narrowest first."""


def labels_of(episode: Episode, *, to_blame: bool = False) -> dict[str, int]:
    """Returns the labels of an episode.

    With `to_blame`, it returns only those that a failure after the episode counts against. If the episode strikes at
    some moment (its `aim`), only the trigger is blamed, and not the other faults that bring the moment about."""
    labels, faults = {episode.name: EXACT}, episode.faults
    if episode.aim:
        this_action, any_action = episode.aim
        labels = {this_action: EXACT, any_action: SIMILAR}
        if to_blame:
            faults = [fault for fault in faults if fault.actions]
    for fault in faults:
        labels |= labels_of_fault(fault, to_blame=to_blame)
    return {label: labels[label] for label in sorted(labels, key=labels.__getitem__)}


class _Action(NamedTuple):
    name: str
    hits_leader: bool


def _actions_of(fault: Fault, *, to_blame: bool) -> list[_Action]:
    """Returns one action for each step of a trigger, or the only action of any other fault."""
    details = fault.details or {}
    if steps := details.get(STEPS):
        if to_blame and steps[0]["do"] in DISK_ERRORS:  # the kill that follows only shows the damage
            steps = steps[:1]
        return [_Action(step["do"], LEADER in (step.get("node"), step.get("target"))) for step in steps]
    node_lists = [details.get("nodes", ()), *details.get("groups", ()), *details.get("links", ())]
    hits_leader = LEADER in (fault.variant or "") or any(LEADER in nodes for nodes in node_lists)
    return [_Action(fault.kind, hits_leader)]


def labels_of_fault(fault: Fault, *, to_blame: bool = False) -> dict[str, int]:
    labels = {}
    for action in _actions_of(fault, to_blame=to_blame):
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


def _avoided_labels(suspects: Iterable[Labels]) -> list[str]:
    """Returns labels that cover all these episodes, by the rule in the module's docstring."""
    avoided: dict[str, Labels] = {}  # each avoided label, with all labels of the episode for which it was chosen
    counts: Counter[str] = Counter()
    for labels in suspects:
        if not labels or any(label in avoided for label in labels):
            continue
        counts.update(labels.keys())
        shared = [label for label, level in labels.items() if level > EXACT and counts[label] >= level]
        narrowest = next(iter(labels))
        chosen = shared[0] if shared else narrowest
        # A wider label replaces those of the earlier episodes that it covers.
        avoided = {label: earlier for label, earlier in avoided.items() if chosen not in earlier}
        avoided[chosen] = labels
    return list(avoided)


def what_to_avoid(suspects: Sequence[Labels], workloads: Sequence[str], pool: Sequence[str]) -> list[str]:
    """Returns the labels to avoid for one failure. `suspects` are the episodes that it followed, oldest first.

    `workloads` have shown the failure, and `pool` has all workloads of the search. If only one shows it, and no single
    episode accounts for it, the search loses less by avoiding that workload."""
    labels = _avoided_labels(suspects)
    is_one_episode = len(labels) == 1 and any(each.get(labels[0]) == EXACT for each in suspects)
    can_drop_workload = len(workloads) == 1 and workloads[0] in pool and len(pool) > 1
    if can_drop_workload and not is_one_episode:
        return [workload_label(workloads[0])]
    return labels


def workload_label(name: str) -> str:
    return f"the workload {name}"
