"""Combining the impairments of several faults."""

from __future__ import annotations

import pytest

from raftstorm.harness.on_nodes.link_impairment import NO_IMPAIRMENT, ConnectionSelector, Impairment, combine

LOSS, DELAY = Impairment(loss=0.5, bytes_per_s=2e5), Impairment(loss=0.5, delay_s=0.1, jitter_s=0.05, bytes_per_s=1e5)
SLOW, CLOGGED = Impairment(slow=0.2, slow_s=1.0, delay_s=0.2), Impairment(clogged=True)


@pytest.mark.parametrize(
    ("listed", "expected"),
    [
        ([LOSS], LOSS.as_dict()),
        ([LOSS, DELAY], {"loss": 0.75, "delay_s": 0.1, "jitter_s": 0.05, "bytes_per_s": 1e5}),
        ([SLOW, DELAY, CLOGGED, SLOW], {"loss": 0.5, "slow": 0.36, "slow_s": 1.0, "delay_s": 0.5, "jitter_s": 0.05}
         | {"bytes_per_s": 1e5, "clogged": True}),
    ],
)  # fmt: skip
def test_impairments_combine(listed: list[Impairment], expected: dict[str, float]) -> None:
    assert combine(listed).as_dict() == pytest.approx(expected)
    assert combine(reversed(listed)).as_dict() == pytest.approx(expected)


def test_empty_combination_is_unimpaired() -> None:
    assert combine([]) is NO_IMPAIRMENT


def test_after_its_bytes_a_hold_takes_each_connection_that_counts() -> None:
    selector = ConnectionSelector(Impairment(connection=1, min_bytes=200, after_bytes=1500))
    held = []
    for connection, size in [("a", 1000), ("beat", 100), ("a", 1000), ("a", 1000), ("beat", 100), ("retry", 1000)]:
        selector.observe(connection, size)
        held.append(selector.holds(connection))
    assert held == [False, False, False, True, False, True]
