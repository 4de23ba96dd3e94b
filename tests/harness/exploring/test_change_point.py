"""Steps in curves that are known: found where they are, and nowhere else."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

import pytest

from raftstorm.harness.exploring.change_point import (
    MAX_POINTS,
    NS,
    RESOLUTION_NS,
    STEP_SIGNIFICANCE,
    ChangePointSearch,
    Sampler,
    describe_curve,
    initial_fork_times,
    rise_p_value,
)
from raftstorm.results.failure_curve import Point, Step

SHOWED_S = 12.0

Likely = Callable[[float], float]
"""How likely a failure is that shows at SHOWED_S, from this time on."""


def asked(likely: Likely, seed: int) -> Sampler:
    """Each try is drawn anew, as a simulated one is."""
    rng = Random(seed)

    def ask(moments_ns: Sequence[int], salts: Sequence[int]) -> dict[int, tuple[int, int]]:
        return {at_ns: (sum(rng.random() < likely(at_ns / NS) for _ in salts), len(salts)) for at_ns in moments_ns}

    return ask


def searched(likely: Likely, seed: int = 1) -> tuple[ChangePointSearch, Step | None]:
    search = ChangePointSearch(asked(likely, seed), round(0.5 * NS), round(SHOWED_S * NS))
    return search, search.step()


@pytest.mark.parametrize("at_s", [0.8, 3.14159, 9.0, 11.2, 11.93])
@pytest.mark.parametrize(("before", "after"), [(0.0, 1.0), (0.1, 0.9), (0.4, 1.0)])
def test_a_step_is_found_where_it_is(at_s: float, before: float, after: float) -> None:
    found = 0
    for seed in range(20):
        search, step = searched(lambda time_s: before if time_s < at_s else after, seed)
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
def test_without_a_step_there_is_none(likely: Likely) -> None:
    assert [seed for seed in range(300) if searched(likely, seed)[1] is not None] == []


@pytest.mark.parametrize("at_s", [3.0, 9.0, 11.9])
def test_how_many_tries_there_will_be(at_s: float) -> None:
    begun, expected = 0, []

    def ask(moments_ns: Sequence[int], salts: Sequence[int]) -> dict[int, tuple[int, int]]:
        nonlocal begun
        begun += len(moments_ns) * len(salts)
        expected.append(search.expected)
        assert begun <= expected[-1]
        return asked(lambda time_s: float(time_s > at_s), begun)(moments_ns, salts)

    search = ChangePointSearch(ask, round(0.5 * NS), round(SHOWED_S * NS))
    assert search.step() is not None
    assert expected[0] < 2 * begun


def test_first_moments_are_closer_the_closer_it_comes() -> None:
    assert initial_fork_times(round(0.5 * NS), 2 * NS) == [round(at_s * NS) for at_s in (0.5, 1.2, 1.6, 1.8, 1.9, 1.95)]
    assert initial_fork_times(round(1.98 * NS), 2 * NS) == [round(1.98 * NS)], "there is always one"


def test_chance_is_that_of_fishers_exact_test() -> None:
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
    ("shares", "says"),
    [
        ((30, 29, 30), "inevitable from the start"),
        ((2, 3, 1), "chance to the end"),
        ((23, 20, 27), "can be chance"),
        ((2, 16, 28), "more and more likely"),
    ],
)
def test_no_step_is_an_answer(shares: Sequence[int], says: str) -> None:
    points = [Point(at_s, came, 30) for at_s, came in enumerate(shares)]
    assert describe_curve(points, None, 2.05).startswith("No step: ")
    assert says in describe_curve(points, None, 2.05)


def test_a_step_is_inevitable_only_where_it_always_comes() -> None:
    before, after = Point(3.1, 4, 30), Point(3.11, 30, 30)
    assert describe_curve([before, after], Step(before, after, 1e-9), 4.0).startswith(
        "It became inevitable between 3.100 and"
    )
    after = Point(3.11, 20, 30)
    assert describe_curve([before, after], Step(before, after, 1e-4), 4.0).startswith(
        "It became more likely between 3.100 and"
    )
