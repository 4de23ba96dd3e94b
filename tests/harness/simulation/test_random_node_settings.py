"""Every setting of the node is varied by the search, or excluded for a stated reason."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import fields

import pytest

from raftstorm.harness.errors import BadInput
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.simulation.random_node_settings import EXCLUDED, _accepted_zeros
from raftstorm.harness.simulation.simulate import Simulation

SWARM = {"cluster": "sim", "nodes": 1, "workload": "register"}


@pytest.mark.heavy
def test_every_setting_is_varied_or_excluded() -> None:
    values = defaultdict(set)
    for seed in range(100):
        config = Simulation(read_plan(SWARM, {"seed": seed})).cluster.machines["n1"].config
        for layer in (config, config.raft, config.replica):
            for field in fields(layer):
                values[type(layer).__name__, field.name].add(getattr(layer, field.name))
    assert {name for (_, name), seen in values.items() if len(seen) == 1} == set(EXCLUDED)


def test_bundled_node_refuses_the_settings_that_are_tried_at_zero() -> None:
    assert _accepted_zeros(Simulation(read_plan(SWARM, {"seed": 1})).cluster.machines["n1"].config) == []


def test_given_settings_are_kept_and_random_ones_are_recorded() -> None:
    chosen = set()
    for seed in range(20):
        simulation = Simulation(read_plan(SWARM, {"seed": seed, "node-settings": "max_inflight=7"}))
        config, settings = simulation.cluster.machines["n1"].config, simulation.outcome.experiment.node_settings
        assert config.max_inflight == 7
        chosen.add(settings)
        repeated = Simulation(read_plan(SWARM, {"seed": seed, "swarm": False, "node-settings": settings}))
        assert repeated.cluster.machines["n1"].config == config
    assert len(chosen) > 5


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("max_inflite=1", "did you mean 'max_inflight'"),
        ("bug=x", "no node setting named 'bug'"),
        ("max_inflight", "must be a non-negative whole number"),
        ("read_timeout_s=nan", "must be a non-negative number"),
        ("max_inflight=0", "must be positive"),
    ],
)
def test_invalid_settings_are_rejected(setting: str, message: str) -> None:
    with pytest.raises(BadInput, match=message):
        Simulation(read_plan(SWARM, {"seed": 1, "node-settings": setting}))
