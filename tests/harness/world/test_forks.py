"""A fork changes random streams from its time on, and nothing before it."""

from __future__ import annotations

from random import Random

import pytest

from raftstorm.harness.nemesis.commands import Heal, Inject
from raftstorm.harness.nemesis.program import ProgramStep, from_times
from raftstorm.harness.nemesis.schedule import fork_schedule
from raftstorm.harness.world.random_streams import Fork, parse_fork
from raftstorm.harness.world.virtual import VirtualWorld


@pytest.mark.parametrize(
    ("text", "fork"),
    [
        ("12.5:7", Fork(12.5, 7)),
        ("0:7:network+machine", Fork(0.0, 7, ("network", "machine"))),
        ("3:0:bit-flips", Fork(3.0, 0, ("bit-flips",))),
    ],
)
def test_fork_notation_round_trips(text: str, fork: Fork) -> None:
    assert parse_fork(text) == fork
    assert str(fork) == text


@pytest.mark.parametrize("text", ["", "7", "x:1", "1:x", "-1:2", "1:2:", "1:2:weather", "1:2:network+"])
def test_invalid_forks(text: str) -> None:
    with pytest.raises(ValueError, match="fork"):
        parse_fork(text)


def sample_streams(*forks: Fork, names: tuple[str, ...] = ("network", "nemesis-f1")) -> dict[str, list[float]]:
    """Sample each stream once per second, starting at 0.5 s."""
    world = VirtualWorld(7, forks=forks)
    numbers: dict[str, list[float]] = {name: [] for name in names}

    async def draw(name: str, rng: Random) -> None:
        await world.sleep(0.5)
        for _ in range(6):
            numbers[name].append(rng.random())
            await world.sleep(1)

    async def main() -> None:
        tasks = [world.spawn(draw(name, world.random(name)), name=name) for name in names]
        for task in tasks:
            await task

    world.run(main())
    return numbers


def test_streams_change_only_after_the_fork() -> None:
    plain, forked = sample_streams(), sample_streams(Fork(3.0, 1))
    for name in plain:
        assert forked[name][:3] == plain[name][:3]
        assert not set(forked[name][3:]) & set(plain[name])


def test_salt_determines_the_continuation() -> None:
    assert sample_streams(Fork(3.0, 1)) == sample_streams(Fork(3.0, 1)) != sample_streams(Fork(3.0, 2))


def test_fork_of_one_stream_leaves_the_others_unchanged() -> None:
    plain, forked = sample_streams(), sample_streams(Fork(0.0, 1, ("nemesis",)))
    assert forked["network"] == plain["network"]
    assert forked["nemesis-f1"][0] != plain["nemesis-f1"][0]


def test_stream_created_after_the_fork_is_forked() -> None:
    world, plain = VirtualWorld(7, forks=[Fork(1.0, 1)]), VirtualWorld(7)
    world.run_until(2_000_000_000)
    assert world.random("network").random() != plain.random("network").random()


def test_adopted_stream_is_forked() -> None:
    world = VirtualWorld(7, forks=[Fork(1.0, 1, ("machine",))])
    child, other = world.adopt("machine-n1", Random(5)), world.adopt("network", Random(5))
    assert child.random() == other.random()
    world.run_until(2_000_000_000)
    assert child.random() != other.random()


def spans(*faults: tuple[str, float, float]) -> list[ProgramStep]:
    timed = [(begin_s, Inject("kill", "one", id=name)) for name, begin_s, _ in faults]
    timed += [(end_s, Heal(name)) for name, _, end_s in faults]
    return list(from_times(sorted(timed, key=lambda each: each[0])))


def test_splicing_schedules() -> None:
    """Faults that have started end as planned, and later ones come from the other schedule."""
    first = spans(("f1", 1, 2), ("f2", 4, 8), ("f3", 6, 7))
    second = spans(("f1", 2, 9), ("f2", 5, 6))
    assert fork_schedule(first, second, 5.0, "-1") == spans(("f1", 1, 2), ("f2", 4, 8), ("f2-1", 5, 6))
