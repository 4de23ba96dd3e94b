"""After a quorum was lost nodes are let alone until somebody has led again for a moment."""

from __future__ import annotations

from raftstorm.harness.nemesis.fault import ClusterView
from raftstorm.harness.nemesis.quorum_recovery import STABLE_LEADER_NS, QuorumRecovery

FIVE = ("n1", "n2", "n3", "n4", "n5")
WHOLE = ClusterView(FIVE, "n1")
NOBODY_LEADS = ClusterView(FIVE)
TWO_DOWN = ClusterView(FIVE, "n1", frozenset({"n2", "n3"}))
THREE_DOWN = ClusterView(FIVE, None, frozenset({"n2", "n3", "n4"}))
SECOND = 1_000_000_000


def needed(*seen: tuple[float, ClusterView]) -> list[bool]:
    """`seen`: when it was looked (seconds), and at what."""
    recovery = QuorumRecovery()
    return [recovery.needed(view, round(at_s * SECOND)) for at_s, view in seen]


def test_a_minority_may_be_taken_at_any_time() -> None:
    assert needed((0, WHOLE), (1, TWO_DOWN), (2, NOBODY_LEADS), (3, TWO_DOWN)) == [False] * 4


def test_it_ends_when_somebody_has_led_long_enough() -> None:
    enough_s = STABLE_LEADER_NS / SECOND
    seen = [(0, THREE_DOWN), (1, TWO_DOWN), (1 + 0.9 * enough_s, WHOLE), (1 + enough_s, WHOLE), (9, NOBODY_LEADS)]
    assert needed(*seen) == [True, True, True, False, False]


def test_who_led_before_the_last_election_does_not_count() -> None:
    assert needed((0, THREE_DOWN), (1, WHOLE), (9, NOBODY_LEADS), (10, WHOLE), (20, WHOLE)) == [True] * 4 + [False]
    assert needed((0, THREE_DOWN), (1, WHOLE), (9, THREE_DOWN), (10, WHOLE), (20, WHOLE)) == [True] * 4 + [False]
