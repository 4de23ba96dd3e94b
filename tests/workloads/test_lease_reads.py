"""The reads of lease-reads find a leader that has been cut off, and stay with it while its lease lasts."""

import pytest

import raftstorm

SCHEDULE = '[[fault]]\nat = 1\nfor = 2\nkind = "partition"\nvariant = "isolate-leader"\n'


@pytest.mark.heavy
@pytest.mark.parametrize("seed", [1, 2])
def test_the_reads_stay_with_a_leader_that_was_cut_off(seed, tmp_path):
    schedule = tmp_path / "schedule.toml"
    schedule.write_text(SCHEDULE)
    options = {"cluster": "sim", "workload": "lease-reads", "rate": 200, "time_limit": 4, "seed": seed}
    run = raftstorm.run(schedule=str(schedule), results=str(tmp_path), **options)
    assert run.verdict()["verdict"] == "valid"
    history = run.history()
    cut = history.nemesis[0]
    [old_leader], _ = cut.value["groups"]
    reads = [op for op in history.operations if op.f == "read"]
    assert {op.invoke.read for op in reads} == {"lease"}
    during_lease = [op.node for op in reads if 0.1e9 < op.invoke.time - cut.time < 0.18e9]
    assert len(during_lease) >= 5
    assert during_lease.count(old_leader) >= len(during_lease) - 2
