"""Parses and validates the details of exact faults, such as node names and durations.

`FaultKind.from_schedule` receives the details as they appear in a schedule file. These helpers give all kinds the same
error messages: a BadInput without a final period, to which the caller adds the position in the file.

A list of nodes may hold:

    "n1"                    a node's name
    "etcd"                  a *tier*: all nodes with this role in the topology
    "leader", "follower-1"  a *Raft role*
    "leader@shard-1"        a Raft role with a *scope*, which is a tier or a replication group
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from math import inf, isfinite
from typing import Any, Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.partition_shapes import one_way
from raftstorm.harness.nemesis.targets import LEADER, known_leader
from raftstorm.harness.plugins.fault import ClusterView, NoTarget
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.toml_file import check_names as check_names

FOLLOWER: Final = "follower-"
KEY: Final = "key:"
"""Names a replication group by one of its keys, as in "leader@key:x"."""
_RAFT_ROLE: Final = re.compile(rf"({LEADER}|{FOLLOWER}[1-9]\d*)(?:@(.+))?")
EXACT: Final = "exact"
"""The variant that the history records for exact faults."""
AFTER_EFFECTS: Final = "after_effects"
TORN: Final = "torn"
STEPS: Final = "steps"
DELAYED_DETAILS: Final = frozenset({AFTER_EFFECTS, TORN, STEPS})
"""Details that delay a fault's effect. A replay starts such a fault when it was requested, since it will wait again."""
MIN_BYTES_PER_S: Final = 1000
"""At a lower bandwidth, a full-size packet takes more than 1.5 seconds."""
MAX_SECONDS: Final = 1e6
"""About eleven days."""


def roles(nodes: Sequence[str]) -> tuple[str, ...]:
    """Returns the roles that a schedule may use instead of node names: "leader", "follower-1" and so on."""
    return (LEADER, *(f"{FOLLOWER}{number}" for number in range(1, len(nodes))))


def role_of(node: str, leader: str, nodes: Sequence[str], leaders: Sequence[str] = ()) -> str:
    """Returns a node's role. Other nodes that claim to lead are numbered after all real followers."""
    others = sorted((name for name in nodes if name != leader), key=lambda name: name in leaders)
    return dict(zip([leader, *others], roles(nodes), strict=True))[node]


def target_names(view: ClusterView) -> list[str]:
    """Returns everything that may stand in a list of nodes. A tier stands for all its nodes."""
    return list(dict.fromkeys([*view.nodes, *roles(view.replicas), *view.tiers]))


def is_target(word: object, view: ClusterView) -> bool:
    """Returns whether a word may stand in a list of nodes. Whether its group exists shows only during the run."""
    if word in target_names(view):
        return True
    match = _RAFT_ROLE.fullmatch(word) if isinstance(word, str) else None
    if match is None:
        return False
    raft_role, scope = match.groups()
    return raft_role in roles(view.tiers.get(scope, view.replicas))


def is_tier(name: str, view: ClusterView) -> bool:
    """Returns whether the name in "leader@NAME" is that of a tier, and not that of a replication group."""
    return name in view.tiers and name not in view.groups


def node_set(details: Mapping[str, Any], name: str, view: ClusterView) -> tuple[str, ...]:
    """Parses a non-empty list of nodes, and returns it in the order of `view.nodes`."""
    listed = node_list(details.get(name), name, view)
    return tuple(node for node in view.nodes if node in listed)


def node_list(value: Any, name: str, view: ClusterView) -> tuple[str, ...]:
    """Parses a list of nodes, keeping its order and resolving roles.

    Raises BadInput for an unknown or repeated node, and NoTarget for a role while there is no leader.
    """
    if not isinstance(value, Sequence) or isinstance(value, str) or not value:
        raise BadInput(f'{name!r} takes a list of nodes, like ["{view.nodes[0]}"]')
    for node in value:
        if not is_target(node, view):
            raise BadInput(f"there is no node {node!r}: {_alternatives(node, view)}")
    if len(set(value)) < len(value):
        raise BadInput(f"{name!r} names a node twice")
    resolved = [_resolve(word, view) for word in value]
    has_whole_tier = any(len(nodes) > 1 for nodes in resolved)  # a tier may overlap with the other entries
    if len(set(resolved)) < len(resolved) and not has_whole_tier:
        raise NoTarget(f"{name!r} names the same node both by name and by role")
    return tuple(dict.fromkeys(node for nodes in resolved for node in nodes))


def _alternatives(word: object, view: ClusterView) -> str:
    if str(word).startswith(FOLLOWER.removesuffix("-")) and view.replicas:
        return f"the roles are {', '.join(roles(view.replicas))}"
    tiers = f", and their roles are {', '.join(view.tiers)}" if view.tiers else ""
    return f"the nodes are {', '.join(view.nodes)}{tiers}"


def _resolve(word: str, view: ClusterView) -> tuple[str, ...]:
    """Returns the nodes that one entry of a list stands for. Raises NoTarget or BadInput."""
    if word in view.nodes:
        return (word,)
    raft_role, _, scope = word.partition("@")
    if word in view.tiers and raft_role not in roles(view.replicas):
        return view.tiers[word]
    if is_tier(scope, view):
        return _nodes_with_role(raft_role, _view_of_tier(scope, view))
    of_group = select_group(scope, view) if scope else view
    return _nodes_with_role(raft_role, of_group.members_only())


def _view_of_tier(name: str, view: ClusterView) -> ClusterView:
    tier = view.in_role(name)
    reports_leader = any(node.reports_leader for node in tier.topology or () if node.role == name)
    if not tier.replicas and not reports_leader:
        raise BadInput(f"the leader of {name} is unknown: add that role to the client's leader_commands")
    return tier


def _nodes_with_role(raft_role: str, view: ClusterView) -> tuple[str, ...]:
    leader, replicas = known_leader(view), view.replicas or view.nodes
    found = tuple(node for node in replicas if role_of(node, leader, replicas, view.leaders) == raft_role)
    if view.several_leaders and raft_role != LEADER:  # a second leader does not count as a follower
        found = tuple(node for node in found if node not in view.leaders)
    if not found:
        raise NoTarget(f"there is no {raft_role}" + (f" in the group {view.group}" if view.group else ""))
    return found


def named_groups(details: object) -> Iterator[str | None]:
    """Yields the scope of each Raft role in a fault's details: "shard-1" for "leader@shard-1", None for "leader"."""
    if isinstance(details, Mapping | list | tuple):
        for part in details.values() if isinstance(details, Mapping) else details:
            yield from named_groups(part)
    elif isinstance(details, str) and (match := _RAFT_ROLE.fullmatch(details)):
        _, scope = match.groups()
        yield scope


def select_group(group: str, view: ClusterView) -> ClusterView:
    """Returns the view of a group, which is given by its name or as "key:KEY". Raises NoTarget."""
    is_key = group.startswith(KEY) and group not in view.groups
    if not is_key or not view.groups:
        return view.in_group(group)
    if (key := group.removeprefix(KEY)) not in view.key_groups:
        raise NoTarget(f"the group of the key {key!r} is unknown: the client's group_of(key) must return it")
    return view.in_group(view.key_groups[key])


def seconds(details: Mapping[str, Any], name: str) -> float:
    """Parses a non-zero number of seconds, which may be negative."""
    value = details.get(name)
    if isinstance(value, bool) or not isinstance(value, int | float) or not isfinite(value):
        raise BadInput(f"{name!r} takes seconds, not {value!r}")
    if not 0 < abs(value) <= MAX_SECONDS:
        raise BadInput(f"{name!r} takes seconds up to {MAX_SECONDS:.0f}, but not 0")
    return float(value)


def positive_seconds(details: Mapping[str, Any], name: str) -> float:
    if (value := seconds(details, name)) < 0:
        raise BadInput(f"{name!r} takes seconds above 0, not {value:g}")
    return value


def flag(details: Mapping[str, Any], name: str) -> bool:
    if not isinstance(value := details.get(name, False), bool):
        raise BadInput(f"{name!r} takes true or false, not {value!r}")
    return value


def fraction(details: Mapping[str, Any], name: str) -> float:
    """Parses a probability, which defaults to 0."""
    value = details.get(name, 0.0)
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value <= 1:
        raise BadInput(f"{name!r} takes a probability from 0 to 1, not {value!r}")
    return float(value)


def bytes_per_s(details: Mapping[str, Any]) -> float:
    value = details.get("bytes_per_s")
    if isinstance(value, bool) or not isinstance(value, int | float) or not MIN_BYTES_PER_S <= value < inf:
        raise BadInput(f"'bytes_per_s' must be at least {MIN_BYTES_PER_S} bytes per second, not {value!r}")
    return float(value)


def links(details: Mapping[str, Any], view: ClusterView) -> frozenset[Link]:
    """Parses `links`, a list of [sender, receiver] pairs."""
    value = details.get("links")
    if not isinstance(value, Sequence) or isinstance(value, str) or not value:
        raise BadInput("'links' takes a list of pairs of nodes, each a sender and a receiver")
    may_have_several_leaders = view.groups or view.several_leaders
    for pair in value:
        # With several leaders, a schedule cannot number the followers, so it pairs "leader" with every node's name.
        # One such pair resolves to the same node twice, which is not an error.
        try:
            node_list(pair, "links", view)  # only validates the pair
        except NoTarget:
            if not may_have_several_leaders:
                raise
    if any(len(pair) != 2 for pair in value):
        raise BadInput("each of the 'links' takes two different nodes, a sender and a receiver")
    found: frozenset[Link] = frozenset()
    for sender, receiver in value:
        found |= one_way(_resolve(sender, view), _resolve(receiver, view))
    if not found:
        raise NoTarget("'links' names the same node both by name and by role")
    return found


def node_details(value: Mapping[str, Any], *names: str) -> Mapping[str, Any]:
    """Returns the arguments of a recorded fault on nodes: its targets, plus the fields in `names` that its begin
    event has."""
    return {"nodes": list(value["targets"]), **{name: value[name] for name in names if name in value}}


def link_details(value: Mapping[str, Any], *names: str) -> Mapping[str, Any]:
    """Like `node_details`, for a recorded fault on links."""
    pairs = [link.split("->") for link in value["links"]]
    return {"links": pairs, **{name: value[name] for name in names if name in value}}


def require_free(nodes: tuple[str, ...], view: ClusterView) -> tuple[str, ...]:
    """Returns the nodes, or raises NoTarget if another fault holds one of them."""
    held = [node for node in nodes if node in view.busy]
    if held:
        raise NoTarget(f"{', '.join(held)} is held by another fault")
    return nodes
