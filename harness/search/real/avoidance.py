"""Decides what a search leaves out, so that a known failure does not hide the others in run after run.

A run that avoids a *label* (episodes/labels.py) plays none of the episodes that have it.
At first, the search avoids only the EXACT label of the episode that a failure followed. If the failure keeps coming
after other episodes, it avoids what they have in common: a SIMILAR label once two of them share it, and a KIND label
once three do.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from raftstorm.harness.episodes.labels import EXACT, KIND, SIMILAR

EPISODES_TO_AVOID: Final = {SIMILAR: 2, KIND: 3}
"""A label of this level is avoided once the failure has followed this many episodes that have the label."""
UNRESTRICTED_EVERY: Final = 12
"""One in this many runs avoids nothing, so that the avoided episodes are still tested now and then."""

Labels = Mapping[str, int]
"""The labels of one episode with their levels, narrowest first."""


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
