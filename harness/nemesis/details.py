"""Exact faults: reads the details that describe a fault.

A kind's `exact` (harness.nemesis.fault) gets details as they are in a schedule: names of nodes, seconds. The functions
here read the usual ones, so that all kinds report the same mistake in the same way: in one sentence without its full
stop, to which the caller adds the place in the file.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import inf, isfinite
from typing import Any, Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault import ClusterView, NoTarget
from raftstorm.harness.nemesis.targets import LEADER, known_leader
from raftstorm.harness.node.capabilities import Link
from raftstorm.harness.toml_file import check_names as check_names

FOLLOWER: Final = "follower-"
EXACT: Final = "exact"
"""The variant of exact faults, in the history."""
AFTER_EFFECTS: Final = "after_effects"
TORN: Final = "torn"
WAITING: Final = frozenset({AFTER_EFFECTS, TORN})
"""Details of a fault that waits before it takes effect. A replay requests it at the same time as the run did, since it
will wait again."""
LEAST_BYTES_S: Final = 1000
"""On a narrower link, a packet of full size takes longer than a second and a half."""
MOST_S: Final = 1e6
"""Seconds that a clock may be off: eleven days."""


def node_set(details: Mapping[str, Any], name: str, view: ClusterView) -> tuple[str, ...]:
    """A list of at least one node, in the order of `view.nodes`. Raises BadInput."""
    listed = node_list(details.get(name), name, view)
    return tuple(node for node in view.nodes if node in listed)


def node_list(value: Any, name: str, view: ClusterView) -> tuple[str, ...]:
    """The nodes of a list, in its order; roles are replaced by the nodes that have them now. Raises BadInput for an
    unknown node and for one that is named twice, and NoTarget for a role while nobody leads."""
    if not isinstance(value, Sequence) or isinstance(value, str) or not value:
        raise BadInput(f'{name!r} takes a list of nodes, like ["{view.nodes[0]}"]')
    for node in value:
        if node not in view.nodes and node not in roles(view.nodes):
            raise BadInput(f"there is no node {node!r}: there are {', '.join(view.nodes)}")
    if len(set(value)) < len(value):
        raise BadInput(f"{name!r} names a node twice")
    named = tuple(node if node in view.nodes else _in_role(node, view) for node in value)
    if len(set(named)) < len(named):
        raise NoTarget(f"{name!r} names a node and the role that it has")
    return named


def roles(nodes: Sequence[str]) -> tuple[str, ...]:
    """What a schedule may use instead of names: "leader", and "follower-1" and so on for the other nodes, in their
    order."""
    return (LEADER, *(f"{FOLLOWER}{number}" for number in range(1, len(nodes))))


def role_of(node: str, leader: str, nodes: Sequence[str]) -> str:
    """`leader`: who leads."""
    return dict(zip([leader, *(name for name in nodes if name != leader)], roles(nodes), strict=True))[node]


def _in_role(role: str, view: ClusterView) -> str:
    leader = known_leader(view)
    return next(node for node in view.nodes if role_of(node, leader, view.nodes) == role)


def seconds(details: Mapping[str, Any], name: str) -> float:
    """A number of seconds, positive or negative, but not 0. Raises BadInput."""
    value = details.get(name)
    if isinstance(value, bool) or not isinstance(value, int | float) or not isfinite(value):
        raise BadInput(f"{name!r} takes seconds, not {value!r}")
    if not 0 < abs(value) <= MOST_S:
        raise BadInput(f"{name!r} takes seconds up to {MOST_S:.0f}, but not 0")
    return float(value)


def positive_seconds(details: Mapping[str, Any], name: str) -> float:
    """Raises BadInput."""
    if (value := seconds(details, name)) < 0:
        raise BadInput(f"{name!r} takes seconds above 0, not {value:g}")
    return value


def fraction(details: Mapping[str, Any], name: str) -> float:
    """A probability; 0 if it is not given. Raises BadInput."""
    value = details.get(name, 0.0)
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value <= 1:
        raise BadInput(f"{name!r} takes a probability from 0 to 1, not {value!r}")
    return float(value)


def bytes_per_s(details: Mapping[str, Any]) -> float:
    """A link's bandwidth. Raises BadInput."""
    value = details.get("bytes_per_s")
    if isinstance(value, bool) or not isinstance(value, int | float) or not LEAST_BYTES_S <= value < inf:
        raise BadInput(f"'bytes_per_s' takes bytes a second, {LEAST_BYTES_S} or more, not {value!r}")
    return float(value)


def links(details: Mapping[str, Any], view: ClusterView) -> frozenset[Link]:
    """The detail `links`: pairs of nodes, a sender and a receiver. Raises BadInput."""
    value = details.get("links")
    if not isinstance(value, Sequence) or isinstance(value, str) or not value:
        raise BadInput("'links' takes a list of pairs of nodes, each a sender and a receiver")
    pairs = [node_list(pair, "links", view) for pair in value]
    if any(len(pair) != 2 for pair in pairs):
        raise BadInput("each of the 'links' takes two different nodes, a sender and a receiver")
    return frozenset(Link(*pair) for pair in pairs)


def require_free(nodes: tuple[str, ...], view: ClusterView) -> tuple[str, ...]:
    """The nodes, if none of them is held by another fault. Raises NoTarget."""
    held = [node for node in nodes if node in view.busy]
    if held:
        raise NoTarget(f"{', '.join(held)} is held by another fault")
    return nodes
