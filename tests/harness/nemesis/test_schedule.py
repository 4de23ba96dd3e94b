"""Random schedules: quiet periods, coverage of every kind, coincidences and load shaping."""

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
from raftstorm.harness.backends.selection import load_backend
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.clock import FAULT as CLOCK
from raftstorm.harness.nemesis.commands import Heal, Inject, Load, check_command, load_kinds
from raftstorm.harness.nemesis.partition import FAULT as PARTITION
from raftstorm.harness.nemesis.process import KILL, PAUSE
from raftstorm.harness.nemesis.program import ProgramStep, faults_in, with_times
from raftstorm.harness.nemesis.schedule import (
    SHAPES,
    SWIZZLED,
    fault_window,
    fork_schedule,
    generate_schedule,
    rarity_of,
)
from raftstorm.harness.nemesis.variant_subset import restrict_variants
from raftstorm.harness.plugins.fault import FaultKind, has_single_target
from raftstorm.harness.simulation.swarm import VariantSubset, choose_kinds

ALL: dict[str, FaultKind] = {kind.name: kind for kind in (PARTITION, KILL, PAUSE, CLOCK)}
SEEDS = range(40)

requested_kinds = st.sets(st.sampled_from(sorted(ALL))).map(lambda names: {name: ALL[name] for name in names})


def begins(schedule: list[ProgramStep]) -> dict[str, tuple[float, Inject]]:
    commands = with_times(schedule)
    return {command.id: (at_s, command) for at_s, command in commands if isinstance(command, Inject)}


def ends(schedule: list[ProgramStep]) -> dict[str, float]:
    return {step.id: at_s for at_s, step in with_times(schedule) if isinstance(step, Heal)}


@pytest.mark.heavy
@given(st.integers(), requested_kinds, st.floats(1, 400), st.floats(0.5, 60))
def test_every_schedule(seed: int, kinds: dict[str, FaultKind], limit_s: float, interval_s: float) -> None:
    schedule = generate_schedule(Random(seed), kinds, time_limit_s=limit_s, interval_s=interval_s)
    begun, ended, open_s = begins(schedule), ends(schedule), fault_window(limit_s)

    assert begun.keys() == ended.keys()
    assert all(begun[fault][0] <= ended[fault] for fault in begun)
    assert all(open_s.begin_s - 1e-9 <= at_s <= open_s.end_s + 1e-9 for at_s, _ in with_times(schedule))
    assert {command.kind for _, command in begun.values()} == set(kinds)
    for _, command in begun.values():
        check_command(command, kinds)


@given(st.integers())
def test_schedules_are_deterministic(seed: int) -> None:
    assert generate_schedule(Random(seed), ALL, time_limit_s=60) == generate_schedule(
        Random(seed), ALL, time_limit_s=60
    )


@pytest.mark.parametrize("seed", SEEDS)
def test_three_minutes_contain_the_situations_of_known_bugs(seed: int) -> None:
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
def test_most_isolated_leaders_get_a_backward_clock_jump(seed: int) -> None:
    kinds = {name: ALL[name] for name in ("partition", "clock")}
    schedule = generate_schedule(Random(seed), kinds, time_limit_s=180)
    assert accompanied(schedule, "jump-back-leader", "strobe-leader") >= 6


def accompanied(schedule: list[ProgramStep], *variants: str) -> int:
    """Count the leader isolations that start close to one of these faults."""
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
def test_companions_use_only_available_variants(seed: int) -> None:
    """A swarm run omits many variants, and the nemesis would reject those."""
    kinds = load_kinds(["partition", "clock", "kill", "membership", "packets", "pause", "restart"])
    some = choose_kinds(Random(seed), kinds)
    for fault in faults_in(generate_schedule(Random(seed), some, time_limit_s=60, interval_s=1)):
        check_command(fault, some)


def test_nodes_are_killed_just_after_partitions() -> None:
    """Without coincidences, only one kill in ten would."""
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


def aimed(seed, names, **options):
    """Returns the begin, the end and the command of each fault of a run on real nodes."""
    schedule = generate_schedule(Random(seed), load_kinds(names), time_limit_s=30, aims_clocks=True, **options)
    return [(at_s, ends(schedule)[fault], command) for fault, (at_s, command) in begins(schedule).items()]


@pytest.mark.parametrize(("kind", "variant"), [("partition", "isolate-leader"), ("pause", "leader")])
def test_the_leaders_clock_goes_back_just_after_it_was_taken_away(kind, variant):
    outages = skewed = 0
    for seed in SEEDS:
        faults = aimed(seed, [kind, "clock"])
        set_back = [(begin_s, end_s) for begin_s, end_s, each in faults if each.variant == "jump-back-leader"]
        for away_s, back_s, command in faults:
            if (command.kind, command.variant) == (kind, variant):
                outages += 1
                skewed += any(away_s < begin_s <= away_s + 0.25 and end_s >= back_s for begin_s, end_s in set_back)
    assert skewed / outages > 0.75


def test_aiming_adds_isolations_only_between_the_other_faults():
    names, added = ["partition", "kill", "clock"], 0
    for seed in SEEDS:
        plain = generate_schedule(Random(seed), load_kinds(names), time_limit_s=30)
        others = {(at_s, ends(plain)[name]) for name, (at_s, each) in begins(plain).items() if each.kind != "clock"}
        periods = {(begin_s, end_s) for begin_s, end_s, each in aimed(seed, names) if each.kind != "clock"}
        assert others <= periods
        for begin_s, end_s in periods - others:
            added += 1
            assert all(end_s < other_begin_s or other_end_s < begin_s for other_begin_s, other_end_s in others)
    assert added > 0


def test_without_clock_faults_nothing_is_aimed():
    kinds = load_kinds(["partition", "pause"])
    schedules = [generate_schedule(Random(1), kinds, time_limit_s=30, aims_clocks=each) for each in (False, True)]
    assert schedules[0] == schedules[1]


def test_load_returns_to_normal_after_each_lull() -> None:
    for seed in SEEDS:
        schedule = generate_schedule(Random(seed), ALL, time_limit_s=60, load=60.0)
        loads = [(at_s, step.per_second) for at_s, step in with_times(schedule) if isinstance(step, Load)]
        assert loads[-1][1] == 60.0
        calm_s = sum(after - at_s for (at_s, load), (after, _) in pairwise(loads) if load is not None and load < 60)
        assert 1 < calm_s < 40
    assert not any(isinstance(step, Load) for step in generate_schedule(Random(1), ALL, time_limit_s=60))


def test_splicing_keeps_lulls_whole() -> None:
    first, second = (generate_schedule(Random(seed), ALL, time_limit_s=60, load=60.0) for seed in (1, 2))
    for at_s in range(60):
        loads = load_changes(fork_schedule(first, second, at_s, "-1"))
        assert loads[-1][1] == Load(60.0)
        assert [each for each in loads if each[0] < at_s] == [each for each in load_changes(first) if each[0] < at_s]


def load_changes(schedule):
    return [(at_s, step) for at_s, step in with_times(schedule) if isinstance(step, Load)]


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


def test_clock_faults_are_not_moved_without_partitions() -> None:
    schedule = generate_schedule(Random(1), {"clock": CLOCK}, time_limit_s=60)
    assert len(begins(schedule)) >= 8


@pytest.mark.parametrize(
    ("command", "message"),
    [
        (Inject("partitoin", id="f1"), "There is no fault named 'partitoin': did you mean 'partition'?"),
        (
            Inject("partition", "isolate-leeder", id="f1"),
            "There is no variant of partition named 'isolate-leeder': did you mean 'isolate-leader'?",
        ),
        (Inject("zzz", id="f1"), "There is no fault named 'zzz': there are: partition, kill, pause, clock."),
    ],
)
def test_unknown_kinds_and_variants_are_rejected(command: Inject, message: str) -> None:
    with pytest.raises(BadInput) as caught:
        check_command(command, ALL)
    assert str(caught.value) == message


def test_unknown_kind_suggests_the_closest_name() -> None:
    with pytest.raises(BadInput, match="did you mean 'clock'"):
        load_kinds(["partition", "clok"])


@pytest.mark.heavy
@given(st.integers(), requested_kinds, st.floats(1, 400), st.floats(0.5, 60))
def test_every_swizzled_schedule(seed: int, kinds: dict[str, FaultKind], limit_s: float, interval_s: float) -> None:
    schedule = generate_schedule(Random(seed), kinds, time_limit_s=limit_s, interval_s=interval_s, shape=SWIZZLED)
    begun, ended, open_s = begins(schedule), ends(schedule), fault_window(limit_s)
    assert begun.keys() == ended.keys()
    assert all(open_s.begin_s - 1e-9 <= at_s <= open_s.end_s + 1e-9 for at_s, _ in with_times(schedule))
    assert {command.kind for _, command in begun.values()} == set(kinds)
    for fault, (at_s, command) in begun.items():
        assert at_s <= ended[fault]
        assert has_single_target(str(command.variant))
        check_command(command, kinds)


@pytest.mark.parametrize("seed", SEEDS)
def test_swizzled_groups_end_in_a_different_order(seed: int) -> None:
    schedule = generate_schedule(Random(seed), {"partition": PARTITION}, time_limit_s=60, shape=SWIZZLED)
    groups: list[tuple[list[str], list[str]]] = []
    active_counts: set[str] = set()
    for command in schedule:
        if isinstance(command, Inject):
            if not active_counts:
                groups.append(([], []))
            active_counts.add(command.id)
            groups[-1][0].append(command.id)
        elif isinstance(command, Heal):
            active_counts.remove(command.id)
            groups[-1][1].append(command.id)
    assert len(groups) > 3
    for begun, ended in groups:
        assert 2 <= len(begun) <= 4
        assert sorted(begun) == sorted(ended)
        assert begun != ended


@pytest.mark.parametrize(("name", "variant"), [("membership", "minority"), ("packets", "lossy-groups")])
def test_swizzled_schedule_includes_kinds_without_single_targets(name: str, variant: str) -> None:
    only = VariantSubset(load_kinds([name])[name], (variant,))
    schedule = generate_schedule(Random(1), {name: only}, time_limit_s=60, shape=SWIZZLED)
    assert {command.variant for _, command in begins(schedule).values()} == {variant}


def test_group_variants_exist_for_all_link_faults_and_are_not_swizzled() -> None:
    for index, shapes in ((name, load_backend(name).variants(faulty_disks=False)) for name in ("docker", "local")):
        kinds = restrict_variants(load_kinds(["packets"]), shapes)
        groups = {name for name in kinds["packets"].variants if name.endswith("-groups")}
        assert len(groups) == len(kinds["packets"].variants) / 4, index
        for shape in SHAPES:
            schedule = generate_schedule(Random(1), kinds, time_limit_s=600, shape=shape)
            drawn = {command.variant for _, command in begins(schedule).values()}
            assert drawn & groups == (set() if shape == SWIZZLED else groups)


def test_more_kinds_make_each_rarer() -> None:
    assert [rarity_of(kinds) for kinds in (1, 4, 6, 12)] == [1.0, 1.0, 1.5, 3.0]


@pytest.mark.heavy
@pytest.mark.parametrize("shape", SHAPES)
def test_more_kinds_do_not_add_concurrent_faults(shape: str) -> None:
    """Otherwise twelve kinds would hold every node nearly all the time."""
    few, many = ALL, load_kinds(plugins.names("fault"))
    at_a_time = [
        mean(
            active_counts(
                generate_schedule(Random(seed), kinds, time_limit_s=300, rarity=rarity_of(len(kinds)), shape=shape)
            )
        )
        for kinds in (few, many)
        for seed in range(10)
    ]
    assert mean(at_a_time[10:]) < 1.3 * mean(at_a_time[:10])


def active_counts(schedule: list[ProgramStep]) -> list[int]:
    """Return the number of active faults at every half second."""
    begun, ended = begins(schedule), ends(schedule)
    starts, stops = sorted(at_s for at_s, _ in begun.values()), sorted(ended[fault] for fault in begun)
    return [bisect_right(starts, half / 2) - bisect_right(stops, half / 2) for half in range(10, 590)]


def test_long_variants_are_never_short() -> None:
    schedule = generate_schedule(Random(1), load_kinds(["restart"]), time_limit_s=200, interval_s=5)
    begun, ended = begins(schedule), ends(schedule)
    rolling = [ended[fault] - at_s for fault, (at_s, command) in begun.items() if command.variant == "rolling"]
    assert len(rolling) > 3
    assert all(seconds >= 2.5 for seconds in rolling[:-1])
