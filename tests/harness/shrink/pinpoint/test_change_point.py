"""The change-point search on synthetic probability curves."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

import pytest

from raftstorm.checkers.units import NS
from raftstorm.harness.shrink.pinpoint.change_point import (
    MAX_POINTS,
    RESOLUTION_NS,
    STEP_SIGNIFICANCE,
    ChangePointSearch,
    Inconclusive,
    Sampler,
    describe_curve,
    initial_fork_times,
    rise_p_value,
)
from raftstorm.results.storage.failure_curve import Point, Rise

SHOWED_S = 12.0

Likely = Callable[[float], float]
"""Maps a fork time to the probability of the failure."""


def sampler(likely: Likely, seed: int) -> Sampler:
    """Sample every fork independently."""
    rng = Random(seed)

    def ask(moments_ns: Sequence[int], salts: Sequence[int]) -> dict[int, tuple[int, int]]:
        return {at_ns: (sum(rng.random() < likely(at_ns / NS) for _ in salts), len(salts)) for at_ns in moments_ns}

    return ask


def run_search(likely: Likely, seed: int = 1) -> tuple[ChangePointSearch, Rise | None]:
    search = ChangePointSearch(sampler(likely, seed), round(0.5 * NS), round(SHOWED_S * NS))
    return search, search.step()


@pytest.mark.parametrize("at_s", [0.8, 3.14159, 9.0, 11.2, 11.93])
@pytest.mark.parametrize(("before", "after"), [(0.0, 1.0), (0.1, 0.9), (0.4, 1.0)])
def test_step_is_located(at_s: float, before: float, after: float) -> None:
    found = 0
    for seed in range(20):
        search, step = run_search(lambda time_s: before if time_s < at_s else after, seed)
        assert len(search.points) <= MAX_POINTS
        if step is not None:
            assert step.before.at_s <= at_s <= step.after.at_s
            assert step.after.at_s - step.before.at_s <= RESOLUTION_NS / NS
            found += 1
    assert found >= 18


@pytest.mark.parametrize(
    "likely",
    [
        lambda time_s: 0.03,
        lambda time_s: 0.5,
        lambda time_s: 1.0,
        lambda time_s: time_s / SHOWED_S,
        lambda time_s: 1 - time_s / SHOWED_S,
    ],
    ids=["seldom", "half", "always", "rising", "falling"],
)
def test_smooth_curve_has_no_step(likely: Likely) -> None:
    assert [seed for seed in range(300) if run_search(likely, seed)[1] is not None] == []


@pytest.mark.parametrize("at_s", [3.0, 9.0, 11.9])
def test_expected_fork_count(at_s: float) -> None:
    begun, expected = 0, []

    def ask(moments_ns: Sequence[int], salts: Sequence[int]) -> dict[int, tuple[int, int]]:
        nonlocal begun
        begun += len(moments_ns) * len(salts)
        expected.append(search.expected)
        assert begun <= expected[-1]
        return sampler(lambda time_s: float(time_s > at_s), begun)(moments_ns, salts)

    search = ChangePointSearch(ask, round(0.5 * NS), round(SHOWED_S * NS))
    assert search.step() is not None
    assert expected[0] < 2 * begun


def test_initial_times_are_denser_near_the_failure() -> None:
    assert initial_fork_times(round(0.5 * NS), 2 * NS) == [round(at_s * NS) for at_s in (0.5, 1.2, 1.6, 1.8, 1.9, 1.95)]
    assert initial_fork_times(round(1.98 * NS), 2 * NS) == [round(1.98 * NS)], "there is always one"


def test_p_value_matches_fishers_exact_test() -> None:
    """The lady tasting tea (Fisher, The Design of Experiments, 1935, chapter 2): 1 of 70 for all four cups, 17 of 70
    for three or more."""
    assert rise_p_value(Point(1, 0, 4), Point(2, 4, 4)) == pytest.approx(1 / 70)
    assert rise_p_value(Point(1, 1, 4), Point(2, 3, 4)) == pytest.approx(17 / 70)
    assert (
        rise_p_value(Point(1, 15, 30), Point(2, 30, 30))
        < STEP_SIGNIFICANCE
        < rise_p_value(Point(1, 15, 30), Point(2, 25, 30))
    )
    assert rise_p_value(Point(1, 0, 0), Point(2, 0, 0)) == 1, "nothing was tried"


@pytest.mark.parametrize(
    ("shares", "message"),
    [
        ((30, 29, 30), "inevitable from the start"),
        ((2, 3, 1), "chance to the end"),
        ((23, 20, 27), "could be chance"),
        ((2, 16, 28), "gradually became more likely"),
    ],
)
def test_curve_without_a_step_is_described(shares: Sequence[int], message: str) -> None:
    points = [Point(at_s, failures, 30) for at_s, failures in enumerate(shares)]
    assert describe_curve(points, None, 2.05).startswith("No decisive moment: ")
    assert message in describe_curve(points, None, 2.05)


def test_inevitable_requires_a_high_probability() -> None:
    before, after = Point(3.1, 4, 30), Point(3.11, 30, 30)
    assert describe_curve([before, after], Rise(before, after, 1e-9), 4.0).startswith(
        "The failure became inevitable between 3.100 and"
    )
    after = Point(3.11, 20, 30)
    assert describe_curve([before, after], Rise(before, after, 1e-4), 4.0).startswith(
        "The failure became more likely between 3.100 and"
    )


@pytest.mark.parametrize("finished", [0, 3])
def test_search_is_inconclusive_if_most_forks_crash(finished: int) -> None:
    search = ChangePointSearch(lambda times_ns, salts: dict.fromkeys(times_ns, (0, finished)), 0, 2 * NS)
    with pytest.raises(Inconclusive, match="timed out or crashed"):
        search.step()
