"""Schedules: quiet at both ends, everything ended, every kind there, leaders hit often enough."""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from itertools import pairwise
from random import Random
from statistics import mean

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.clock import FAULT as CLOCK
from raftstorm.harness.nemesis.commands import Begin, End, Load, check_command, load_kinds
from raftstorm.harness.nemesis.fault import FaultKind, has_single_target
from raftstorm.harness.nemesis.partition import FAULT as PARTITION
from raftstorm.harness.nemesis.process import KILL, PAUSE
from raftstorm.harness.nemesis.schedule import (
    SHAPES,
    SWIZZLED,
    ScheduledCommand,
    fault_window,
    generate_schedule,
    rarity_of,
    splice_schedules,
)
from raftstorm.harness.nemesis.variant_subset import restrict_variants
from raftstorm.harness.run.config.backends import LIMITED_VARIANTS
from raftstorm.harness.simulation.swarm import VariantSubset, some_kinds

ALL: dict[str, FaultKind] = {kind.name: kind for kind in (PARTITION, KILL, PAUSE, CLOCK)}
SEEDS = range(40)

kinds_asked = st.sets(st.sampled_from(sorted(ALL))).map(lambda names: {name: ALL[name] for name in names})


def begins(schedule: list[ScheduledCommand]) -> dict[str, tuple[float, Begin]]:
    commands = ((timed.at_s, timed.command) for timed in schedule)
    return {command.fault: (at_s, command) for at_s, command in commands if isinstance(command, Begin)}


def ends(schedule: list[ScheduledCommand]) -> dict[str, float]:
    return {timed.command.fault: timed.at_s for timed in schedule if isinstance(timed.command, End)}


@given(st.integers(), kinds_asked, st.floats(1, 400), st.floats(0.5, 60))
def test_every_schedule(seed: int, kinds: dict[str, FaultKind], limit_s: float, interval_s: float) -> None:
    schedule = generate_schedule(Random(seed), kinds, time_limit_s=limit_s, interval_s=interval_s)
    begun, ended, open_s = begins(schedule), ends(schedule), fault_window(limit_s)

    assert [timed.at_s for timed in schedule] == sorted(timed.at_s for timed in schedule)
    assert begun.keys() == ended.keys()
    assert all(begun[fault][0] <= ended[fault] for fault in begun)
    assert all(open_s.begin_s <= timed.at_s <= open_s.end_s for timed in schedule)
    assert {command.kind for _, command in begun.values()} == set(kinds)
    for _, command in begun.values():
        check_command(command, kinds)


@given(st.integers())
def test_the_seed_decides(seed: int) -> None:
    assert generate_schedule(Random(seed), ALL, time_limit_s=60) == generate_schedule(
        Random(seed), ALL, time_limit_s=60
    )


@pytest.mark.parametrize("seed", SEEDS)
def test_three_minutes_have_what_the_known_bugs_need(seed: int) -> None:
    schedule = generate_schedule(Random(seed), ALL, time_limit_s=180)
    begun = begins(schedule)
    counts = Counter((command.kind, command.variant) for _, command in begun.values())
    for kind in ALL:
        assert 25 <= sum(count for (name, _), count in counts.items() if name == kind) <= 48
    assert counts["partition", "isolate-leader"] >= 9
    assert counts["kill", "all"] >= 4
    assert counts["kill", "leader"] >= 6
    assert accompanied(schedule, "jump-back-leader", "strobe-leader") >= 1
    assert accompanied(schedule, "leader") >= 1
    assert accompanied(schedule, "jump-back-leader", "strobe-leader", "leader") >= 6


@pytest.mark.parametrize("seed", SEEDS)
def test_with_clocks_alone_most_isolated_leaders_are_turned_back(seed: int) -> None:
    kinds = {name: ALL[name] for name in ("partition", "clock")}
    schedule = generate_schedule(Random(seed), kinds, time_limit_s=180)
    assert accompanied(schedule, "jump-back-leader", "strobe-leader") >= 6


def accompanied(schedule: list[ScheduledCommand], *variants: str) -> int:
    """How many partitions that isolate the leader have one of these beside their beginning."""
    begun = begins(schedule).values()
    cuts = [at_s for at_s, command in begun if command.variant == "isolate-leader"]
    others = [at_s for at_s, command in begun if command.variant in variants and command.kind in ("clock", "pause")]
    return sum(any(-1.0 <= other - cut <= 0.3 for other in others) for cut in cuts)


def test_an_isolated_leader_that_is_paused_wakes_up_isolated() -> None:
    for seed in SEEDS:
        schedule = generate_schedule(
            Random(seed), {name: ALL[name] for name in ("partition", "pause")}, time_limit_s=180
        )
        begun, ended = begins(schedule), ends(schedule)
        for fault, (at_s, command) in begun.items():
            if command.variant != "isolate-leader" or at_s > 170:
                continue
            for other, (pause_s, pause) in begun.items():
                if pause.variant == "leader" and 0.02 <= pause_s - at_s <= 0.1:
                    assert ended[fault] > ended[other] > pause_s + 1


@pytest.mark.parametrize("seed", SEEDS)
def test_what_is_moved_is_of_a_variant_that_there_is(seed: int) -> None:
    """Others would be refused, and a swarm leaves many out."""
    kinds = load_kinds(["partition", "clock", "kill", "membership", "packets", "pause", "restart"])
    some = some_kinds(Random(seed), kinds)
    for timed in generate_schedule(Random(seed), some, time_limit_s=60, interval_s=1):
        check_command(timed.command, some)


def test_nodes_are_killed_just_after_partitions() -> None:
    """Without coincidences, one in ten would come then."""
    near = total = 0
    for seed in SEEDS:
        begun = begins(
            schedule := generate_schedule(Random(seed), {"partition": PARTITION, "kill": KILL}, time_limit_s=60)
        )
        healed = [ends(schedule)[fault] for fault, (_, command) in begun.items() if command.kind == "partition"]
        kills = [at_s for at_s, command in begun.values() if command.kind == "kill"]
        near += sum(any(0 <= kill - heal <= 0.4 for kill in kills) for heal in healed)
        total += len(healed)
    assert 0.45 < near / total < 0.75


def test_clients_do_as_usual_after_each_calm() -> None:
    for seed in SEEDS:
        schedule = generate_schedule(Random(seed), ALL, time_limit_s=60, load=60.0)
        loads = [(timed.at_s, timed.command.per_second) for timed in schedule if isinstance(timed.command, Load)]
        assert loads[-1][1] == 60.0
        calm_s = sum(after - at_s for (at_s, load), (after, _) in pairwise(loads) if load is not None and load < 60)
        assert 1 < calm_s < 40
    assert not any(isinstance(timed.command, Load) for timed in generate_schedule(Random(1), ALL, time_limit_s=60))


def test_a_calm_is_kept_whole_where_another_schedule_goes_on() -> None:
    first, second = (generate_schedule(Random(seed), ALL, time_limit_s=60, load=60.0) for seed in (1, 2))
    for at_s in range(60):
        loads = [timed for timed in splice_schedules(first, second, at_s, "-1") if isinstance(timed.command, Load)]
        assert loads[-1].command == Load(60.0)
        assert [timed for timed in loads if timed.at_s < at_s] == [
            timed for timed in first if isinstance(timed.command, Load) and timed.at_s < at_s
        ]


def test_faults_of_different_kinds_overlap() -> None:
    schedule = generate_schedule(Random(1), ALL, time_limit_s=60)
    begun, ended = begins(schedule), ends(schedule)
    overlaps = {
        frozenset({first.kind, second.kind})
        for fault, (began_s, first) in begun.items()
        for other, (at_s, second) in begun.items()
        if fault != other and began_s <= at_s < ended[fault]
    }
    assert len([pair for pair in overlaps if len(pair) == 2]) == 6


def test_without_partitions_the_clock_keeps_to_its_own_track() -> None:
    schedule = generate_schedule(Random(1), {"clock": CLOCK}, time_limit_s=60)
    assert len(begins(schedule)) >= 8


@pytest.mark.parametrize(
    ("command", "message"),
    [
        (Begin("f1", "partitoin"), "There is no fault named 'partitoin': did you mean 'partition'?"),
        (
            Begin("f1", "partition", "isolate-leeder"),
            "There is no variant of partition named 'isolate-leeder': did you mean 'isolate-leader'?",
        ),
        (Begin("f1", "zzz"), "There is no fault named 'zzz': there are: partition, kill, pause, clock."),
    ],
)
def test_commands_that_ask_for_what_is_not_there(command: Begin, message: str) -> None:
    with pytest.raises(BadInput) as caught:
        check_command(command, ALL)
    assert str(caught.value) == message


def test_unknown_kinds_are_told_with_the_nearest_name() -> None:
    with pytest.raises(BadInput, match="did you mean 'clock'"):
        load_kinds(["partition", "clok"])


@given(st.integers(), kinds_asked, st.floats(1, 400), st.floats(0.5, 60))
def test_every_swizzled_schedule(seed: int, kinds: dict[str, FaultKind], limit_s: float, interval_s: float) -> None:
    schedule = generate_schedule(Random(seed), kinds, time_limit_s=limit_s, interval_s=interval_s, shape=SWIZZLED)
    begun, ended, open_s = begins(schedule), ends(schedule), fault_window(limit_s)
    assert begun.keys() == ended.keys()
    assert all(open_s.begin_s <= timed.at_s <= open_s.end_s for timed in schedule)
    assert {command.kind for _, command in begun.values()} == set(kinds)
    for fault, (at_s, command) in begun.items():
        assert at_s <= ended[fault]
        assert has_single_target(str(command.variant))
        check_command(command, kinds)


@pytest.mark.parametrize("seed", SEEDS)
def test_groups_of_a_swizzled_schedule_are_lifted_in_another_order(seed: int) -> None:
    """Those that were in force together."""
    schedule = generate_schedule(Random(seed), {"partition": PARTITION}, time_limit_s=60, shape=SWIZZLED)
    groups: list[tuple[list[str], list[str]]] = []
    in_force: set[str] = set()
    for command in (timed.command for timed in schedule):
        if isinstance(command, Begin):
            if not in_force:
                groups.append(([], []))
            in_force.add(command.fault)
            groups[-1][0].append(command.fault)
        elif isinstance(command, End):
            in_force.remove(command.fault)
            groups[-1][1].append(command.fault)
    assert len(groups) > 3
    for begun, ended in groups:
        assert 2 <= len(begun) <= 4
        assert sorted(begun) == sorted(ended)
        assert begun != ended


@pytest.mark.parametrize(("name", "variant"), [("membership", "minority"), ("packets", "lossy-groups")])
def test_a_kind_that_cannot_hit_a_single_node_comes_all_the_same(name: str, variant: str) -> None:
    only = VariantSubset(load_kinds([name])[name], (variant,))
    schedule = generate_schedule(Random(1), {name: only}, time_limit_s=60, shape=SWIZZLED)
    assert {command.variant for _, command in begins(schedule).values()} == {variant}


def test_links_between_groups_are_disturbed_wherever_links_are_and_are_not_swizzled() -> None:
    for place, shapes in ({"docker": {}} | LIMITED_VARIANTS).items():
        kinds = restrict_variants(load_kinds(["packets"]), shapes)
        groups = {name for name in kinds["packets"].variants if name.endswith("-groups")}
        assert len(groups) == len(kinds["packets"].variants) / 4, place
        for shape in SHAPES:
            schedule = generate_schedule(Random(1), kinds, time_limit_s=600, shape=shape)
            drawn = {command.variant for _, command in begins(schedule).values()}
            assert drawn & groups == (set() if shape == SWIZZLED else groups)


def test_many_kinds_come_less_often_each() -> None:
    assert [rarity_of(kinds) for kinds in (1, 4, 6, 12)] == [1.0, 1.0, 1.5, 3.0]


@pytest.mark.parametrize("shape", SHAPES)
def test_however_many_kinds_there_are_no_more_faults_are_in_force_at_a_time(shape: str) -> None:
    """Twelve kinds once held every node nearly all the time, and the cluster stood still."""
    few, many = ALL, load_kinds(plugins.names("fault"))
    at_a_time = [
        mean(
            in_force(
                generate_schedule(Random(seed), kinds, time_limit_s=300, rarity=rarity_of(len(kinds)), shape=shape)
            )
        )
        for kinds in (few, many)
        for seed in range(10)
    ]
    assert mean(at_a_time[10:]) < 1.3 * mean(at_a_time[:10])


def in_force(schedule: list[ScheduledCommand]) -> list[int]:
    """How many faults are, at every half second."""
    begun, ended = begins(schedule), ends(schedule)
    starts, stops = sorted(at_s for at_s, _ in begun.values()), sorted(ended[fault] for fault in begun)
    return [bisect_right(starts, half / 2) - bisect_right(stops, half / 2) for half in range(10, 590)]


def test_long_variants_are_never_short() -> None:
    schedule = generate_schedule(Random(1), load_kinds(["restart"]), time_limit_s=200, interval_s=5)
    begun, ended = begins(schedule), ends(schedule)
    rolling = [ended[fault] - at_s for fault, (at_s, command) in begun.items() if command.variant == "rolling"]
    assert len(rolling) > 3
    assert all(seconds >= 2.5 for seconds in rolling[:-1])
