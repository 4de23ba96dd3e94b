"""The targets and parameters that each variant chooses."""

from __future__ import annotations

from collections import Counter, defaultdict
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftstorm.harness import plugins
from raftstorm.harness.nemesis.clock import FAULT as CLOCK
from raftstorm.harness.nemesis.clock import Drift, Jump, Strobe, random_offset_s
from raftstorm.harness.nemesis.disk import FAULT as DISK
from raftstorm.harness.nemesis.packets import FAULT as PACKETS
from raftstorm.harness.nemesis.partition import FAULT as PARTITION
from raftstorm.harness.nemesis.partition import Cut
from raftstorm.harness.nemesis.partition_shapes import both_ways, one_way
from raftstorm.harness.nemesis.power import FAULT as POWER
from raftstorm.harness.nemesis.power import MAX_EFFECTS
from raftstorm.harness.nemesis.process import KILL, PAUSE
from raftstorm.harness.nemesis.resource_limits import CPU, MEMORY
from raftstorm.harness.nemesis.restart import FAULT as RESTART
from raftstorm.harness.nemesis.targets import WEIGHTS, choose_nodes, majority
from raftstorm.harness.nemesis.weighted_shuffle import WeightedShuffle
from raftstorm.harness.plugins.fault import ClusterView, FaultKind, NoTarget, Variant

FIVE = ("n1", "n2", "n3", "n4", "n5")
KINDS: list[FaultKind] = [PARTITION, KILL, PAUSE, RESTART, CPU, MEMORY, CLOCK, PACKETS, POWER, DISK]


def views() -> st.SearchStrategy[ClusterView]:
    def build(count: int, leader: int, busy: set[int]) -> ClusterView:
        nodes = tuple(f"n{number}" for number in range(1, count + 1))
        held = frozenset(nodes[index] for index in busy if index < count)
        known = nodes[leader] if leader < count and nodes[leader] not in held else None
        return ClusterView(nodes, known, held)

    return st.builds(build, st.integers(1, 9), st.integers(0, 9), st.sets(st.integers(0, 8)))


@given(views(), st.integers(), st.sampled_from([(kind, name) for kind in KINDS for name in kind.variants]))
def test_plans_target_only_free_nodes(view: ClusterView, seed: int, what: tuple[FaultKind, str]) -> None:
    kind, variant = what
    try:
        injection = kind.plan(variant, view, Random(seed))
    except NoTarget:
        return
    assert injection.targets
    assert len(set(injection.targets)) == len(injection.targets)
    allowed = view.nodes if kind in (PARTITION, PACKETS) else view.free
    assert set(injection.targets) <= set(allowed)
    if variant.endswith("leader"):
        assert view.leader in injection.targets


@pytest.mark.heavy
@given(views(), st.integers())
def test_plans_are_deterministic(view: ClusterView, seed: int) -> None:
    for kind in KINDS:
        for variant in kind.variants:
            assert plan_or_reason(kind, variant, view, seed) == plan_or_reason(kind, variant, view, seed)


def plan_or_reason(kind: FaultKind, variant: str, view: ClusterView, seed: int) -> object:
    try:
        return kind.plan(variant, view, Random(seed))
    except NoTarget as error:
        return str(error)


@pytest.mark.parametrize(
    ("target", "sizes"),
    [("one", {1}), ("minority", {1, 2}), ("leader", {1}), ("followers", {4}), ("majority", {3, 4}), ("all", {5})],
)
def test_sizes_of_targets_among_five(target: str, sizes: set[int]) -> None:
    assert {len(choose_nodes(target, ClusterView(FIVE, "n2"), Random(seed))) for seed in range(100)} == sizes


@pytest.mark.parametrize("target", ["one", "minority", "majority"])
def test_the_leader_is_hit_in_about_half_of_the_draws(target: str) -> None:
    hits = Counter("n2" in choose_nodes(target, ClusterView(FIVE, "n2"), Random(seed)) for seed in range(400))
    assert 150 < hits[True] < 250


@pytest.mark.parametrize(
    ("target", "view", "reason"),
    [
        ("leader", ClusterView(FIVE), "there is no known leader"),
        ("leader", ClusterView(FIVE, leaderless=True), "no node is ready for clients"),
        ("followers", ClusterView(FIVE), "there is no known leader"),
        ("deposed", ClusterView(FIVE, "n1"), "no former leader is running"),
        ("deposed", ClusterView(FIVE, "n1", frozenset({"n2"}), deposed="n2"), "no former leader is running"),
        ("followers", ClusterView(FIVE, "n1", frozenset(FIVE[1:])), "the leader has no running follower"),
        ("one", ClusterView(FIVE, None, frozenset(FIVE)), "only 0 of 5"),
        ("majority", ClusterView(FIVE, None, frozenset(FIVE[:3])), "only 2 of 5"),
        ("all", ClusterView(FIVE, None, frozenset(FIVE[:3])), "only 2 of 5"),
    ],
)
def test_no_target(target: str, view: ClusterView, reason: str) -> None:
    with pytest.raises(NoTarget, match=reason):
        choose_nodes(target, view, Random(0))


def test_followers_are_the_free_nodes_except_the_leader() -> None:
    assert choose_nodes("followers", ClusterView(FIVE, "n2", frozenset({"n4"})), Random(0)) == ("n1", "n3", "n5")


def test_all_targets_the_remaining_free_nodes() -> None:
    assert choose_nodes("all", ClusterView(FIVE, None, frozenset({"n1", "n4"})), Random(0)) == ("n2", "n3", "n5")


@pytest.mark.parametrize(
    ("variant", "sizes"),
    [
        ("halves", {(2, 3)}),
        ("majority-minority", {(1, 4), (2, 3)}),
        ("isolate-leader", {(1, 4)}),
        ("isolate-one", {(1, 4)}),
        ("bridge", {(2, 1, 2)}),
        ("majorities-ring", {(5,)}),
        ("one-way", {(1, 4), (4, 1)}),
    ],
)
def test_groups_of_partitions_of_five(variant: str, sizes: set[tuple[int, ...]]) -> None:
    plans = [PARTITION.plan(variant, ClusterView(FIVE, "n2"), Random(seed)) for seed in range(60)]
    assert {tuple(map(len, plan.groups)) for plan in plans} == sizes
    assert all(plan.links for plan in plans)


def test_isolating_the_leader_cuts_only_the_leader() -> None:
    plan = PARTITION.plan("isolate-leader", ClusterView(FIVE, "n2"), Random(1))
    assert isinstance(plan, Cut)
    assert plan.groups == (("n2",), ("n1", "n3", "n4", "n5"))
    assert {link for link in plan.links if "n2" not in link} == set()
    assert len(plan.links) == 8


@pytest.mark.parametrize(
    ("count", "variant", "reason"),
    [(1, "halves", "a single node"), (2, "bridge", "three nodes"), (3, "majorities-ring", "four nodes")],
)
def test_clusters_too_small_for_a_partition(count: int, variant: str, reason: str) -> None:
    with pytest.raises(NoTarget, match=reason):
        PARTITION.plan(variant, ClusterView(FIVE[:count]), Random(0))


def test_shapes_of_clock_faults() -> None:
    view = ClusterView(FIVE, "n2")
    for seed in range(50):
        rng = Random(seed)
        forward, back = CLOCK.plan("jump-forward-one", view, rng), CLOCK.plan("jump-back-one", view, rng)
        strobe, drift = CLOCK.plan("strobe-leader", view, rng), CLOCK.plan("drift-all", view, rng)
        assert type(forward) is Jump
        assert forward.seconds > 0
        assert back.seconds < 0
        assert isinstance(strobe, Strobe)
        assert strobe.targets == ("n2",)
        assert isinstance(drift, Drift)
        assert abs(drift.seconds) <= 0.002


def test_offsets_range_from_milliseconds_to_minutes() -> None:
    drawn = sorted(random_offset_s(Random(seed)) for seed in range(500))
    assert 0.005 <= drawn[0] < 0.05
    assert 60 < drawn[-1] <= 120
    assert 0.75 < sum(seconds > 1.0 for seconds in drawn) / len(drawn) < 0.95


@pytest.mark.heavy
@given(st.dictionaries(st.text("abc", min_size=1), st.integers(1, 4), min_size=1), st.integers(1, 5), st.integers())
def test_weighted_shuffle_follows_the_weights(weights: dict[str, int], rounds: int, seed: int) -> None:
    shuffle = WeightedShuffle({name: Variant(weight) for name, weight in weights.items()}, Random(seed))
    counts = Counter(shuffle.next() for _ in range(rounds * sum(weights.values())))
    assert counts == {name: rounds * weight for name, weight in weights.items()}


LINK_KINDS = {"partition", "packets", "reset", "trigger"}
"""Kinds that target links instead of nodes."""
OMITTED_TARGETS = {
    "membership": {"all"},
    "replace": {"followers", "majority", "all"},
    **{rolling: {*WEIGHTS} - {"one"} for rolling in ("upgrade", "downgrade")},
    "client-network split": {"followers", "majority", "all"},
    "power torn": {"followers", "majority", "all"},
    "disk bit-flip": {"followers", "majority", "all"},
    "disk truncate": {"followers", "majority", "all"},
}
"""Targets that a fault omits because a quorum, or at least one member, must remain."""


@pytest.mark.parametrize("name", sorted({*plugins.names("fault")} - LINK_KINDS))
def test_node_faults_share_the_same_targets(name: str) -> None:
    kind: FaultKind = plugins.load("fault", name)
    aimed: dict[str, set[str]] = defaultdict(set)
    for variant in kind.variants:
        shape, _, target = variant.rpartition("-")
        if target in WEIGHTS:
            aimed[f"{name} {shape}".strip()].add(target)
    assert aimed
    for shape, targets in aimed.items():
        assert targets == {*WEIGHTS} - OMITTED_TARGETS.get(shape, set()), shape


@pytest.mark.parametrize("kind", [KILL, PAUSE, MEMORY, POWER, DISK], ids=lambda kind: kind.name)
def test_brief_variants_cost_the_quorum(kind: FaultKind) -> None:
    brief = {name for name, variant in kind.variants.items() if variant.brief}
    assert brief == {
        name
        for name in kind.variants
        if not name.startswith("slow")
        and min(len(kind.plan(name, ClusterView(FIVE, "n1", deposed="n2"), Random(seed)).targets) for seed in range(50))
        >= majority(5)
    }


def test_storms_that_cost_the_quorum_are_not_long() -> None:
    long = {name for name, variant in RESTART.variants.items() if variant.long}
    assert long == {"storm-one", "storm-minority", "storm-leader", "storm-deposed", "rolling"}


@pytest.mark.parametrize("scope", ["everywhere", "node", "link"])
def test_links_of_each_scope(scope: str) -> None:
    for shape in ("lossy", "duplicating", "reordering", "slow", "clogged"):
        plans = [PACKETS.plan(f"{shape}-{scope}", ClusterView(FIVE, "n2"), Random(seed)) for seed in range(60)]
        sizes = {len(plan.links) for plan in plans}
        assert sizes == {{"everywhere": 20, "node": 8, "link": 1}[scope]}
        if scope == "node":
            centres = [{name for name in FIVE if all(name in link for link in plan.links)} for plan in plans]
            assert all(len(centre) == 1 for centre in centres)
            assert 20 < sum(centre == {"n2"} for centre in centres) < 50


def test_groups_have_every_size_and_direction() -> None:
    seen: set[tuple[int, int, bool]] = set()
    for seed in range(400):
        links = PACKETS.plan("lossy-groups", ClusterView(FIVE, "n2"), Random(seed)).links
        sources, targets = {link.source for link in links}, {link.target for link in links}
        if sources != targets:
            assert not sources & targets
            assert links == one_way(sources, targets)
            seen.add((len(sources), len(targets), False))
            continue
        first = min(sources)
        others = {link.target for link in links if link.source == first}
        assert links == both_ways(sources - others, others)
        seen.add((*sorted((len(sources - others), len(others))), True))  # type: ignore[arg-type]
    sizes = {(left, right) for left in range(1, 5) for right in range(1, 5) if 3 <= left + right <= 5}
    assert seen == {(*size, False) for size in sizes} | {(*sorted(size), True) for size in sizes}


def test_two_nodes_can_form_groups() -> None:
    assert {len(PACKETS.plan("lossy-groups", ClusterView(FIVE[:2]), Random(seed)).links) for seed in range(30)} == {
        1,
        2,
    }


def test_impairment_of_each_shape() -> None:
    for seed in range(50):

        def drawn(shape: str, seed: int = seed) -> dict[str, object]:
            planned = PACKETS.plan(f"{shape}-link", ClusterView(FIVE, "n2"), Random(seed)).describe()
            return {name: value for name, value in planned.items() if name != "links"}

        assert set(drawn("lossy")) == {"loss"}
        assert set(drawn("duplicating")) == {"duplicate", "slow", "slow_s"}
        assert set(drawn("reordering")) == {"slow", "slow_s"}
        assert set(drawn("slow")) == {"delay_s"}
        assert drawn("clogged") == {"clogged": True}


def test_a_single_node_has_no_links() -> None:
    with pytest.raises(NoTarget, match="no links between fewer than two nodes"):
        PACKETS.plan("lossy-node", ClusterView(("n1",)), Random(0))


def test_only_clogging_everywhere_is_brief() -> None:
    assert {name for name, variant in PACKETS.variants.items() if variant.brief} == {"clogged-everywhere"}


def test_power_fails_immediately_or_after_some_effects() -> None:
    view = ClusterView(FIVE, "n2")
    counts = {POWER.plan("at-work-one", view, Random(seed)).after_effects for seed in range(400)}
    assert counts == set(range(MAX_EFFECTS + 1))
    for variant in POWER.variants:
        planned = POWER.plan(variant, view, Random(1))
        assert (planned.after_effects is not None) == variant.startswith("at-work")
        assert planned.torn == variant.startswith("torn")
    assert POWER.plan("at-work-leader", view, Random(1)).targets == ("n2",)


@pytest.mark.parametrize("shape", ["bit-flip", "truncate"])
def test_only_a_minority_is_corrupted(shape: str) -> None:
    sizes = {len(DISK.plan(f"{shape}-minority", ClusterView(FIVE, "n2"), Random(seed)).targets) for seed in range(50)}
    assert sizes == {1, 2}
    with pytest.raises(NoTarget, match="too few intact copies"):
        DISK.plan(f"{shape}-one", ClusterView(FIVE[:2]), Random(1))


def test_slow_and_full_disks() -> None:
    view = ClusterView(FIVE, "n2")
    slow = DISK.plan("slow-all", view, Random(1))
    assert 0.02 <= slow.sync_s <= 0.8
    assert slow.targets == FIVE
    assert DISK.plan("full-minority", view, Random(1)).describe() == {"shape": "full"}


def test_kinds_are_found_by_name() -> None:
    assert [plugins.load("fault", kind.name) for kind in KINDS] == KINDS
