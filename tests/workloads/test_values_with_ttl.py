"""The workload's history alone shows mistakes about expiry, without the simulator's final checks."""

import pytest

from raftstorm.harness import node_loader
from raftstorm.harness.batch.simulation_task import DEFAULTS, SimulationTask, run_simulation
from raftstorm.harness.run.planning import build_experiment
from tests.harness.nightly.repository import create_repository, edit

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("in_tmp_path")]

OPTIONS = {"workload": "values-with-ttl", "nodes": 3, "nemesis": "none", "final-restart": False, "time-limit": 8.0}


@pytest.mark.parametrize(
    ("file", "old", "new", "kinds"),
    [
        pytest.param("kv_state.py", "self.leases.pop(key, None)", "self.leases.pop(key, 0)", set(), id="no mistake"),
        pytest.param(
            "transaction.py", "state.leases[key] = lease", "pass", {"value-expired-late"}, id="a rollback loses the TTL"
        ),
        pytest.param(
            "kv_state.py",
            "self.leases.pop(key, None)",
            "pass",
            {"permanent-value-vanished"},
            id="a write keeps the old TTL",
        ),
        pytest.param(
            "kv_state.py",
            "lease is None or lease.log_index != index",
            "lease is None",
            {"value-expired-early"},
            id="an expiry ignores a renewal",
        ),
        pytest.param("expiry.py", "end < earlier", "earlier == inf", {"value-expired-late"}, id="a shorter TTL"),
    ],
)
def test_mistakes_are_found(file, old, new, kinds):
    create_repository()
    edit(f"replica/{file}", old, new)
    found = set()
    experiments = [build_experiment(DEFAULTS, OPTIONS | {"node-source": "node", "seed": seed}) for seed in range(6)]
    with node_loader.use_node_source(experiments[0]):
        for experiment in experiments if kinds else experiments[:1]:
            outcome = run_simulation(SimulationTask(experiment))
            assert not outcome.reasons
            if found := {finding.failure.kind for finding in outcome.unexpected}:
                break
    assert found == kinds
