"""Runs of a system with several replication groups on each node."""

import json
import shutil
import sys

import pytest

from raftstorm.testing import Cluster
from tests.command import RUN_NAME, command_output
from tests.end_to_end.processes import run, wait
from tests.harness.systems.custom import shards
from tests.harness.systems.custom.fake_file import write_fake

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux"),
]
OPTIONS = ["--system=system.py", "--cluster=local", "--nodes=3", "--json"]


@pytest.fixture(autouse=True)
def system_file(tmp_path):
    shutil.copy(shards.__file__, tmp_path / "system.py")


@pytest.fixture
def start(tmp_path, request):
    def start_cluster(reports):
        options = {"system": "system.py", "cluster": "local", "nodes": 3, "concurrency": 6, "final_restart": False}
        options |= {"rate": 100, "keys": 2, "ops_per_key": 10**6, "param": {"reports": reports}}
        cluster = Cluster(tmp_path / RUN_NAME, options, tmp_path, print)
        request.addfinalizer(cluster.close)
        cluster.wait_until_up()
        return cluster

    return start_cluster


def write_shared_store(role):
    write_fake(f"data = {{}}; Store.status = lambda self: self.machine() and ({role})", on_boot="machine.memory = data")


def events(cluster):
    return [json.loads(line) for line in (cluster.folder / "history.jsonl").read_text().split("\n")[:-1]]


@pytest.mark.processes
def test_a_fault_names_a_key_and_only_its_group_fails_over(start, tmp_path):
    cluster = start("groups")
    key = events(cluster)[-1]["key"]
    group = shards.ShardClient().group_of(key)
    old, (other, other_leader) = {"a": ("n1", ("b", "n2")), "b": ("n2", ("a", "n1"))}[group]
    assert cluster.wait_leader(group=f"key:{key}") == old
    assert "2 of 2 groups have a leader" in cluster.do("status")["text"]
    with pytest.raises(ValueError, match="there is no group 'c': the groups are a, b"):
        cluster.kill("leader@c")

    assert cluster.kill(f"leader@key:{key}", hold=True)["targets"] == [old]
    assert cluster.wait_leader(group=group, other_than=old) != old
    assert cluster.wait_leader(group=other) == other_leader
    before = cluster.status()["ok"]
    wait(lambda: cluster.status()["ok"] > before + 100, "writes after the election")
    verdict = cluster.stop()

    assert verdict["verdict"] == "valid"
    assert f"Faults caused a change of leader in group {group}." in verdict["tested"]
    (availability,) = [result["details"] for result in verdict["checkers"] if result["checker"] == "availability"]
    (failover,) = availability["failovers"]
    assert (failover["group"], failover["leader"]) == (group, old)
    assert failover["failover_ms"] > 1000 * shards.ELECTION_S
    assert {row["name"]: row["longest_gap_s"] for row in availability["groups"]}[group] > shards.ELECTION_S / 2
    assert f'"leader@{group}"' in run(tmp_path, "schedule", str(cluster.folder), "--roles")[1].replace(
        f"key:{key}", group
    )


@pytest.mark.virtual_time
def test_several_leaders_without_groups_get_one_hint_and_heal_at_once(tmp_path):
    (tmp_path / "kill.toml").write_text('[[fault]]\nat = 1.5\nfor = 0.3\nkind = "kill"\nnodes = ["follower-1"]\n')
    write_shared_store("'follower' if self.node.name == 'n3' else 'leader'")
    options = ["--schedule=kill.toml", "--time-limit=2", "--no-final-restart"]
    _, out, _ = command_output("run", *OPTIONS, *options)
    verdict, folder = json.loads(out), tmp_path / "results/runs/latest"
    assert [gap["kind"] for gap in verdict["gaps"] if "lead" in gap["text"]] == ["undeclared-groups"]
    assert not any("leader" in sentence for sentence in verdict["tested"])
    assert '"targets":["n3"]' in (folder / "history.jsonl").read_text()
    assert "caught up" not in (folder / "harness.log").read_text()


@pytest.mark.virtual_time
def test_a_system_without_a_leader_never_mentions_one(tmp_path):
    (tmp_path / "kill.toml").write_text('[[fault]]\nat = 0.5\nfor = 0.3\nkind = "pause"\nvariant = "leader"\n')
    write_shared_store("'ready'")
    options = ["--schedule=kill.toml", "--time-limit=1", "--no-final-restart"]
    _, _, err = command_output("run", *OPTIONS, *options)
    folder = tmp_path / "results/runs/latest"
    assert '"variant":"one"' in (folder / "history.jsonl").read_text()
    assert "leader" not in err + (folder / "harness.log").read_text()


@pytest.mark.processes
@pytest.mark.slow
@pytest.mark.parametrize(
    ("reports", "item", "found"),
    [
        ("groups", "groups", "a on n1, n2, n3, led by n1; b on"),
        ("one-role", "leaders", "n1, n2 lead without any fault"),
    ],
)
def test_doctor_tries_faults_with_several_leaders(tmp_path, reports, item, found):
    code, out, _ = run(tmp_path, "doctor", *OPTIONS, "--nemesis=pause", f"--param=reports={reports}")
    checks = {row["item"]: row for row in json.loads(out)["checks"]}
    assert code == 0
    assert checks[item]["found"].startswith(found)
    assert checks["pause fault"]["ok"]
    assert checks["failover"]["found"].startswith("not measured") == (reports == "one-role")
