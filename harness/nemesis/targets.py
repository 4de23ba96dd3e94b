"""Whom to hit: one node, a minority, the leader, its followers, a majority, all.

A quorum may be lost on purpose: targets that always spare a majority would hide every bug in recovery. Groups of
several nodes include the leader half of the time, whatever their size, because most bugs are the leader's.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from random import Random
from typing import Final

from raftstorm.harness.nemesis.fault import ClusterView, NoTarget, Variant

ONE: Final = "one"
MINORITY: Final = "minority"
LEADER: Final = "leader"
FOLLOWERS: Final = "followers"
MAJORITY: Final = "majority"
ALL: Final = "all"
DEPOSED: Final = "deposed"

WEIGHTS: Final = {ONE: 1, MINORITY: 1, LEADER: 3, FOLLOWERS: 1, MAJORITY: 1, ALL: 1}
"""The targets of faults that hit nodes, and how often each is chosen. A kind that leaves some out says why."""
FEWER_THAN_HALF: Final = {target: WEIGHTS[target] for target in (ONE, MINORITY, LEADER)}
"""For faults that a quorum must not have."""
_SPARING: Final = frozenset({*FEWER_THAN_HALF, DEPOSED})
"""These leave a quorum."""


def aimed(
    weights: Mapping[str, int] = WEIGHTS, *, shape: str = "", times: int = 1, stops: bool = False
) -> dict[str, Variant]:
    """A variant for each target, `times` as often as the weights say; for a kind with several shapes, `SHAPE-TARGET`.
    `stops`: nodes that are hit do not serve, so variants that take the quorum away are brief."""
    return {
        f"{shape}-{target}" if shape else target: Variant(weight * times, brief=stops and target not in _SPARING)
        for target, weight in weights.items()
    }


def majority(count: int) -> int:
    """The smallest number of nodes that is more than half of `count`."""
    return count // 2 + 1


def spares_quorum(nodes: Collection[str], view: ClusterView) -> bool:
    """Whether the other nodes are a majority."""
    return len(view.nodes) - len(nodes) >= majority(len(view.nodes))


def choose(target: str, view: ClusterView, rng: Random) -> tuple[str, ...]:
    """The free nodes to hit, in the order of `view.nodes`. Raises NoTarget."""
    total = len(view.nodes)
    if target == LEADER:
        return (known_leader(view),)
    if target == DEPOSED:
        return (_deposed(view),)
    if target == FOLLOWERS:
        return _followers(view)
    if target == ONE:
        return _some(1, view, rng)
    if target == MINORITY:
        return _some(rng.randint(1, max(1, total - majority(total))), view, rng)
    if target == MAJORITY:
        return _some(rng.randint(majority(total), max(majority(total), total - 1)), view, rng)
    return _all(view)


def known_leader(view: ClusterView) -> str:
    """Raises NoTarget if no leader is known."""
    if view.leader is None:
        raise NoTarget("nobody is known to lead at the moment")
    return view.leader


def _deposed(view: ClusterView) -> str:
    """Its log may end with entries that no other has."""
    if view.deposed is None or view.deposed in view.busy:
        raise NoTarget("nobody is known to have led before, and to be up")
    return view.deposed


def _followers(view: ClusterView) -> tuple[str, ...]:
    """All nodes that can be hit, except the leader."""
    leader = known_leader(view)
    if not (followers := tuple(name for name in view.free if name != leader)):
        raise NoTarget("nobody follows the leader")
    return followers


def _all(view: ClusterView) -> tuple[str, ...]:
    """All nodes that can be hit. If others are already down, at least enough to take the quorum away."""
    if len(view.free) < majority(len(view.nodes)):
        raise NoTarget(f"only {len(view.free)} of {len(view.nodes)} nodes are up")
    return view.free


def _some(count: int, view: ClusterView, rng: Random) -> tuple[str, ...]:
    if len(view.free) < count:
        raise NoTarget(f"only {len(view.free)} of {len(view.nodes)} nodes are up, but {count} are needed")
    return in_order(pick(view.free, count, view.leader, rng), view)


def pick(names: Sequence[str], count: int, leader: str | None, rng: Random) -> list[str]:
    """`count` of the names, the leader among them in half of all draws (if possible)."""
    picked = rng.sample(list(names), count)
    wanted = rng.random() < 0.5
    others = [name for name in names if name not in picked]
    if leader not in names or (leader in picked) == wanted or (leader in picked and not others):
        return picked
    if leader in picked:
        return [rng.choice(others) if name == leader else name for name in picked]
    return [str(leader), *picked[1:]]


def in_order(names: Sequence[str], view: ClusterView) -> tuple[str, ...]:
    return tuple(name for name in view.nodes if name in names)
