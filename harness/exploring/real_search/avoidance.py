"""Decides what a search leaves out, so that a failure that it knows does not hide others in run after run.

Every episode has labels on three levels, from the episode itself to a whole kind of fault. The episode that a failure
follows is avoided by its narrowest label. If the failure keeps coming after other episodes, the search avoids what they
have in common: a label of the second level once two of them share it, and one of the third once three do.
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
"""The levels of labels. Each is also the number of episodes that it takes to avoid such a label."""
DISK_ERRORS: Final = ("eio", "enospc")
KIND_NAMES: Final = {"isolate": "partition", **dict.fromkeys(DISK_ERRORS, "I/O")}
UNRESTRICTED_EVERY: Final = 12
"""One in this many runs avoids nothing, so that the rest of what was avoided is still tested now and then."""

Labels = Mapping[str, int]


def labels_of(episode: Episode, *, to_blame: bool = False) -> dict[str, int]:
    """Returns an episode's labels with their levels, narrowest first.

    `to_blame` asks for the labels that a failure after the episode counts against. If the episode strikes at a
    particular moment, they leave out the faults that only prepare that moment."""
    labels = {episode.name: EXACT}
    if episode.aim:
        labels = dict(zip(episode.aim, (EXACT, SIMILAR), strict=True))
    for fault in episode.faults:
        only_prepares = bool(episode.aim) and not fault.actions
        if not (to_blame and only_prepares):
            labels |= labels_of_fault(fault, to_blame=to_blame)
    return dict(sorted(labels.items(), key=lambda label: label[1]))


class _Strike(NamedTuple):
    action: str
    hits_leader: bool


def labels_of_fault(fault: Fault, *, to_blame: bool = False) -> dict[str, int]:
    details = fault.details or {}
    strikes = [_Strike(step["do"], LEADER in (step.get("node"), step.get("target"))) for step in details.get(STEPS, ())]
    if not strikes:
        sides = [details.get("nodes", ()), *details.get("groups", ()), *details.get("links", ())]
        strikes = [_Strike(fault.kind, LEADER in (fault.variant or "") or any(LEADER in side for side in sides))]
    elif to_blame and strikes[0].action in DISK_ERRORS:  # the kill that follows only shows the damage
        strikes = [strikes[0]]
    labels = {}
    for action, hits_leader in strikes:
        kind = KIND_NAMES.get(action, action)
        if hits_leader:
            labels[f"{kind} faults on the leader"] = SIMILAR
            if _is_absence(kind):
                labels["partition and pause faults on the leader"] = SIMILAR
        labels[f"{kind} faults"] = KIND
    return labels


def _is_absence(kind: str) -> bool:
    """Returns True if a kind of fault only takes a node away, so that a deposed leader returns with its state."""
    effects = effects_of_kind(plugins.load("fault", kind)) if kind in plugins.names("fault") else frozenset()
    return bool(effects) and effects <= ABSENCES


def avoided_labels(suspects: Iterable[Labels]) -> list[str]:
    """Returns what to avoid for one failure, given the labels of the episodes that it followed, oldest first."""
    avoided: dict[str, Labels] = {}
    counts: Counter[str] = Counter()
    for labels in suspects:
        if labels and avoided.keys().isdisjoint(labels):
            counts.update(labels.keys())
            shared = [label for label, level in labels.items() if level > EXACT and counts[label] >= level]
            chosen = next(iter(shared or labels))
            # The chosen label replaces those of the earlier episodes that it covers too.
            avoided = {label: own for label, own in avoided.items() if chosen not in own}
            avoided[chosen] = labels
    return [*avoided]


def what_to_avoid(suspects: Sequence[Labels], workloads: Sequence[str], pool: Sequence[str]) -> list[str]:
    """Returns labels, or the one workload that shows a failure if no single episode accounts for it."""
    labels = avoided_labels(suspects)
    is_exact = len(labels) == 1 and any(each.get(labels[0]) == EXACT for each in suspects)
    if not is_exact and len(workloads) == 1 and workloads[0] in pool and len(pool) > 1:
        return [workload_label(workloads[0])]
    return labels


def workload_label(name: str) -> str:
    return f"the workload {name}"
