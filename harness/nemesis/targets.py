"""Chooses the nodes that a fault targets: one node, a minority, the leader, its followers, a majority, or all.

Faults may cost the cluster its quorum on purpose, since always sparing a majority would hide recovery bugs. A random
set of nodes includes the leader half of the time, whatever its size, because most bugs involve the leader.

In a sharded system, each fault is planned for one replication group, whose members supply its leader, followers,
minority or majority.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from math import exp, log
from random import Random
from typing import Final

from raftstorm.harness.plugins.fault import IN_ROLE, ClusterView, NoTarget, Variant

ONE: Final = "one"
MINORITY: Final = "minority"
LEADER: Final = "leader"
FOLLOWERS: Final = "followers"
MAJORITY: Final = "majority"
ALL: Final = "all"
DEPOSED: Final = "deposed"

WEIGHTS: Final = {ONE: 1, MINORITY: 1, LEADER: 3, FOLLOWERS: 1, MAJORITY: 1, ALL: 1}
"""The default frequency of each target."""
MINORITY_WEIGHTS: Final = {target: WEIGHTS[target] for target in (ONE, MINORITY, LEADER)}
"""For faults that must never affect a quorum."""
_QUORUM_SAFE: Final = frozenset({*MINORITY_WEIGHTS, DEPOSED})


def target_variants(
    weights: Mapping[str, int] = WEIGHTS, *, shape: str = "", times: int = 1, stops: bool = False
) -> dict[str, Variant]:
    """Returns one variant per target, with its weight multiplied by `times`.

    Variants are named `SHAPE-TARGET` if `shape` is given. If `stops` is set, the fault stops its targets from
    serving, so variants that break the quorum are kept brief."""
    return {
        f"{shape}-{target}" if shape else target: Variant(weight * times, brief=stops and target not in _QUORUM_SAFE)
        for target, weight in weights.items()
    }


def majority(count: int) -> int:
    return count // 2 + 1


def spares_quorum(nodes: Collection[str], view: ClusterView) -> bool:
    """Returns True if the nodes that are not targeted form a majority, in every role that has a quorum."""
    return all(len(set(group).difference(nodes)) >= majority(len(group)) for group in view.quorums)


def choose_leader(view: ClusterView, rng: Random) -> ClusterView:
    """Chooses which of several leaders a fault is about. Groups that are in use and have a leader come first."""
    if view.groups:
        ranks = {}
        for name, group in view.groups.items():
            has_free_leader = not view.busy.issuperset(group.leaders)
            ranks[name] = (group.in_use, has_free_leader)
        best = max(ranks.values())
        return view.in_group(rng.choice([name for name, rank in ranks.items() if rank == best]))
    if view.several_leaders:
        free = [name for name in view.leaders if name not in view.busy]
        return replace(view, leader=rng.choice(free) if free else None, deposed=None)
    return view


def without_leader(variant: str) -> str:
    """Returns what a variant amounts to in a system that has no leader: "isolate-leader" is "isolate-one"."""
    name, separator, role = variant.partition(IN_ROLE)
    shape, dash, target = name.rpartition("-")
    target = {LEADER: ONE, DEPOSED: ONE, FOLLOWERS: MAJORITY}.get(target, target)
    return f"{shape}{dash}{target}{separator}{role}"


def choose_nodes(target: str, view: ClusterView, rng: Random) -> tuple[str, ...]:
    """Returns the free nodes for a target, in the order of `view.nodes`. Raises NoTarget."""
    if target in (FOLLOWERS, MINORITY, MAJORITY):
        view = view.members_only()
    total = len(view.nodes)
    if target == LEADER:
        return (known_leader(view),)
    if target == DEPOSED:
        return (_deposed(view),)
    if target == FOLLOWERS:
        return _followers(view)
    if target == ONE:
        return _random_nodes(1, view, rng)
    if target == MINORITY:
        return _random_nodes(rng.randint(1, max(1, total - majority(total))), view, rng)
    if target == MAJORITY:
        return _random_nodes(rng.randint(majority(total), max(majority(total), total - 1)), view, rng)
    return _all(view)


def known_leader(view: ClusterView) -> str:
    """Returns the leader, or raises NoTarget if none is known."""
    if view.leader is None:
        raise NoTarget("no node is ready for clients" if view.leaderless else "there is no known leader")
    return view.leader


def _deposed(view: ClusterView) -> str:
    """Returns the previous leader, whose log may end with entries that no other node has."""
    if view.deposed is None or view.deposed in view.busy:
        raise NoTarget("no former leader is running")
    return view.deposed


def _followers(view: ClusterView) -> tuple[str, ...]:
    leader = known_leader(view)
    if not (followers := tuple(name for name in view.free if name not in (leader, *view.leaders))):
        raise NoTarget("the leader has no running follower")
    return followers


def _all(view: ClusterView) -> tuple[str, ...]:
    """Returns all free nodes, which must be a majority."""
    if len(view.free) < majority(len(view.nodes)):
        raise NoTarget(f"only {len(view.free)} of {len(view.nodes)} nodes are up")
    return view.free


def _random_nodes(count: int, view: ClusterView, rng: Random) -> tuple[str, ...]:
    if len(view.free) < count:
        raise NoTarget(f"only {len(view.free)} of {len(view.nodes)} nodes are up, but {count} are needed")
    return in_order(sample_nodes(view.free, count, view.leader, rng), view)


def sample_nodes(names: Sequence[str], count: int, leader: str | None, rng: Random) -> list[str]:
    """Returns `count` random names, which include the leader half of the time if possible."""
    picked = rng.sample(list(names), count)
    include_leader = rng.random() < 0.5
    others = [name for name in names if name not in picked]
    if include_leader and leader in others:
        return [str(leader), *picked[1:]]
    if not include_leader and leader in picked and others:
        return [rng.choice(others) if name == leader else name for name in picked]
    return picked


def log_uniform(rng: Random, low: float, high: float) -> float:
    return exp(rng.uniform(log(low), log(high)))


def in_order(names: Sequence[str], view: ClusterView) -> tuple[str, ...]:
    return tuple(name for name in view.nodes if name in names)
