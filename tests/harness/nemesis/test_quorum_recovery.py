"""After a quorum is lost, no more nodes are taken until a leader is stable."""

from __future__ import annotations

from raftstorm.harness.nemesis.nemesis import STABLE_LEADER_NS, QuorumRecovery
from raftstorm.harness.plugins.fault import ClusterView

FIVE = ("n1", "n2", "n3", "n4", "n5")
HEALTHY = ClusterView(FIVE, "n1")
NO_LEADER = ClusterView(FIVE)
TWO_DOWN = ClusterView(FIVE, "n1", frozenset({"n2", "n3"}))
THREE_DOWN = ClusterView(FIVE, None, frozenset({"n2", "n3", "n4"}))
SECOND = 1_000_000_000


def needed(*seen: tuple[float, ClusterView]) -> list[bool]:
    """Feed (seconds, view) pairs to a `QuorumRecovery` and return its results."""
    recovery = QuorumRecovery()
    return [recovery.needed(view, round(at_s * SECOND)) for at_s, view in seen]


def test_losing_a_minority_needs_no_recovery() -> None:
    assert needed((0, HEALTHY), (1, TWO_DOWN), (2, NO_LEADER), (3, TWO_DOWN)) == [False] * 4


def test_recovery_ends_once_a_leader_is_stable() -> None:
    enough_s = STABLE_LEADER_NS / SECOND
    seen = [(0, THREE_DOWN), (1, TWO_DOWN), (1 + 0.9 * enough_s, HEALTHY), (1 + enough_s, HEALTHY), (9, NO_LEADER)]
    assert needed(*seen) == [True, True, True, False, False]


def test_an_election_restarts_the_wait() -> None:
    assert needed((0, THREE_DOWN), (1, HEALTHY), (9, NO_LEADER), (10, HEALTHY), (20, HEALTHY)) == [True] * 4 + [False]
    assert needed((0, THREE_DOWN), (1, HEALTHY), (9, THREE_DOWN), (10, HEALTHY), (20, HEALTHY)) == [True] * 4 + [False]
