"""Breaks a membership change into the steps that an external library supports."""

from __future__ import annotations

from collections.abc import Set
from typing import NamedTuple

from raftstorm.harness.simulation.external.session import Configuration


class Step(NamedTuple):
    """The (type, node) pairs of one `change_membership` request. An empty step leaves the joint configuration."""

    changes: list[tuple[str, str]]
    joint: bool = False


def next_step(
    current: Configuration, target: Set[str], caught_up: Set[str], leader: str, features: Set[str]
) -> Step | None:
    """Returns the next step towards the `target` voters, or None if they are reached or learners still lag."""
    if current.outgoing:
        return Step([])
    if unwanted := current.learners - target:
        return Step([("remove", min(unwanted))])
    joining = target - current.voters
    if "learners" in features:
        if absent := joining - current.learners:
            return Step([("add_learner", min(absent))])
        if not joining <= caught_up:
            return None
    leaving = sorted(current.voters - target, key=lambda name: (name == leader, name))
    changes = [("add_voter", name) for name in sorted(joining)] + [("remove", name) for name in leaving]
    if len(changes) > 1 and "joint_consensus" in features:
        return Step(changes, joint=True)
    return Step(changes[:1]) if changes else None
