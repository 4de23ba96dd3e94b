"""Commits that slow the node down are confirmed by paired runs and reported as regressions."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftstorm.harness.nightly import confirm_performance_regression
from tests.harness.nightly.repository import LATEST, commit, create_repository, edit, run_nightly
from tests.sampling import sizes

pytestmark = [pytest.mark.heavy, pytest.mark.usefixtures("in_tmp_path")]


@pytest.mark.processes
@sizes("pairs", 8, slow=confirm_performance_regression.MAX_PAIRS)
def test_extra_syncs_are_a_latency_regression(pairs: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(confirm_performance_regression, "MAX_PAIRS", pairs)
    # With this many syncs, the election after a full restart can take long enough to violate liveness.
    create_repository(runs=6, nemesis="none", final_restart=False)
    assert run_nightly(1, 0)["slower"] == []
    assert not (LATEST / "pairs.jsonl").exists()
    edit(
        "driver/group_commit.py",
        "        self._syncing = None\n        self._settle",
        "        self._syncing = None\n        self._syncs = getattr(self, '_syncs', 0) + 1\n"
        "        if self._syncs % 24:\n            return [self._sync()], None\n        self._settle",
    )
    commit("Sync more often")
    assert "p50 ms" in [regression["figure"] for regression in run_nightly(2, 0)["slower"]]


@pytest.mark.slow
def test_doubled_election_timeout_is_a_failover_regression() -> None:
    Path("faults.toml").write_text('[[fault]]\nat = 0.5\nfor = 3.0\nkind = "kill"\nvariant = "leader"\n')
    create_repository(runs=6, time_limit=4, schedule="faults.toml")
    run_nightly(1, 0)
    edit("driver/config.py", "election_timeout_s: float = 0.5", "election_timeout_s: float = 1.0")
    commit("Double the election timeout")
    regressions = {regression["figure"]: regression for regression in run_nightly(2, 0)["slower"]}
    assert 1.5 < regressions["failover"]["new"] / regressions["failover"]["old"] < 2.5
    assert "| SLOWER | failover time, own |" in (LATEST / "summary.md").read_text()
    assert "Failover time trend" in (LATEST / "index.html").read_text()
