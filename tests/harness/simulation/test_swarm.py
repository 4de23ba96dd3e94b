"""The random choices of swarm runs."""

from __future__ import annotations

from random import Random

import pytest

from raftstorm.harness.nemesis.commands import load_kinds
from raftstorm.harness.nemesis.themes import THEMES, choose_theme
from raftstorm.harness.plugins.fault import ClusterView
from raftstorm.harness.run.planning import build_experiment, read_plan
from raftstorm.harness.simulation import swarm
from raftstorm.harness.simulation.simulate import Simulation

NAMES = ["n1", "n2", "n3"]
KINDS = load_kinds(build_experiment({"cluster": "sim"}).nemesis)
SEEDS = range(300)


def test_swarm_picks_subsets() -> None:
    expected = [swarm.choose_kinds(Random(seed), KINDS) for seed in SEEDS]
    assert {len(kinds) for kinds in expected} >= set(range(1, len(KINDS)))
    for name, kind in KINDS.items():
        having = [kinds[name] for kinds in expected if name in kinds]
        assert 0.25 < len(having) / len(expected) < 0.85
        assert all(some.variants for some in having)
        assert {variant for some in having for variant in some.variants} == set(kind.variants)
        assert any(len(some.variants) < len(kind.variants) for some in having)


def test_half_of_the_runs_combine_triggers_with_few_other_faults() -> None:
    expected = [swarm.choose_kinds(Random(seed), KINDS) for seed in SEEDS]
    assert 0.45 < sum("trigger" in kinds and len(kinds) <= 3 for kinds in expected) / len(expected) < 0.6


def test_some_runs_have_a_theme() -> None:
    expected = [choose_theme(Random(seed), swarm.simulated(KINDS)) for seed in SEEDS]
    assert 0.35 < sum(theme is not None for theme in expected) / len(expected) < 0.55
    assert all(theme in expected for theme in THEMES)
    assert not any(choose_theme(Random(seed), {"kill": KINDS["kill"]}) for seed in SEEDS)


def test_only_swarms_include_triggers_by_default() -> None:
    assert "trigger" in KINDS
    assert "trigger" not in build_experiment({"cluster": "sim", "swarm": False}).nemesis


def test_a_kind_with_some_variants_is_the_kind_otherwise() -> None:
    view = ClusterView(("n1", "n2", "n3"), "n1")
    for name, kind in KINDS.items():
        variant = next(iter(kind.variants))
        some = swarm.VariantSubset(kind, (variant,))
        assert (some.name, some.needs, some.exclusive) == (name, kind.needs, kind.exclusive)
        assert some.variants == {variant: kind.variants[variant]}
        planned = some.plan(variant, view, Random(1))
        assert planned == kind.plan(variant, view, Random(1))
        details = some.to_schedule({"targets": planned.targets, **planned.describe()})
        assert some.from_schedule(details, view).targets == planned.targets


def test_empty_fault_set() -> None:
    assert swarm.choose_kinds(Random(1), {}) == {}


def test_nodes_share_valid_settings() -> None:
    expected = [swarm.configurations(Random(seed), NAMES, None) for seed in SEEDS]
    for configs in expected:
        assert list(configs) == [config.node for config in configs.values()] == NAMES
        assert len({config.snapshot_every_entries for config in configs.values()}) == 1
        timeout_s = configs["n1"].election_timeout_s
        assert configs["n1"].heartbeat_interval_s < timeout_s / 2
    assert len({configs["n1"].snapshot_every_entries for configs in expected}) == 4
    assert swarm.configurations(Random(1), NAMES, "forget-vote")["n2"].bug == "forget-vote"


def test_drift_stays_within_the_lease_margin() -> None:
    for seed in SEEDS:
        expected = swarm.oscillators(Random(seed), NAMES)
        rates = [oscillator.rate for oscillator in expected.values()]
        config = swarm.configurations(Random(seed), NAMES, None)["n1"]
        # A lease of T * (1 - bound) by the slowest clock ends before the T of the fastest.
        assert (1 - config.clock_drift_bound) / min(rates) < 1 / max(rates)


def test_explicit_drift() -> None:
    expected = swarm.oscillators(Random(1), NAMES, 20)
    assert {oscillator.rate for oscillator in expected.values()} == {0.8, 1.2}


@pytest.mark.parametrize("swarmed", [True, False])
def test_when_swarm_is_enabled(swarmed: bool) -> None:
    assert build_experiment({"cluster": "sim", "swarm": swarmed}).swarm is swarmed
    assert build_experiment({"cluster": "sim"}).swarm
    assert not build_experiment({"cluster": "sim", "nemesis": "kill"}).swarm
    assert build_experiment({"cluster": "sim", "nemesis": "kill", "swarm": True}).swarm
    assert not build_experiment({}).swarm


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("requested", "expected"), [({"concurrency": "2n"}, {"2n"}), ({}, {"2n", "6n"})], ids=["requested", "random"]
)
def test_default_concurrency_is_random(requested: dict[str, str], expected: set[str]) -> None:
    options = {"cluster": "sim", "nodes": 3, "time-limit": 1.0, "rate": 10.0, "workload": "register"}
    options |= {"swarm": True, **requested}
    assert {
        Simulation(read_plan(options, {"seed": seed})).outcome.experiment.concurrency for seed in range(12)
    } == expected
