"""The workflow and the examples of the guide "Test your own system"."""

from __future__ import annotations

import json
import os
import re
import shutil
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.cli.init import FAILOVER
from raftstorm.harness.cli.init_templates import render
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nightly.config import read_config
from raftstorm.harness.options.loading import load_file
from raftstorm.harness.run.planning import read_plan
from tests.end_to_end.processes import finish, run, start
from tests.paths import ROOT, manual_page

pytestmark = pytest.mark.usefixtures("in_tmp_path")
EXAMPLES = ROOT / "docs/examples"
SQL_FAULTS = ["vacuum", "reindex", "alter-table", "checkpoint"]
PATRONI_FAULTS = [*SQL_FAULTS, "crash-postgres", "switchover", "bulk-load", "require-two-standbys"]
GROUPS = 'groups = [["redis1"], ["redis2", "redis3"]]'


def run_example(name: str, directory: Path, base: str, *options: str) -> dict[str, Any]:
    shutil.copytree(EXAMPLES / name, directory, dirs_exist_ok=True)
    command = ["run", "--compose=docker-compose.yml", "--system=system.py", "--seed=1", "--json", *options]
    code, out, err = finish(start(directory, *command, environment={"BASE": base}), deadline_s=900)  # with its build
    assert code < 3, err
    return json.loads(out.splitlines()[-1])


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("name", "workload"), [("zookeeper", "register"), ("redis-sentinel", "set"), ("patroni", "set")]
)
def test_each_client_is_short_and_needs_a_compose_file(name: str, workload: str) -> None:
    path = EXAMPLES / name / "system.py"
    assert len(path.read_text().splitlines()) <= 40
    assert list(plugins.load("system", str(path)).workloads) == [workload]
    with pytest.raises(BadInput, match=r"only a client.*--compose"):
        read_plan({"system": path})


@pytest.mark.parametrize(
    ("name", "library", "workloads", "faults"),
    [
        ("patroni-synchronous", "psycopg", ["set", "append"], PATRONI_FAULTS),
        ("postgres-standby", "psycopg", ["custom"], []),
        ("galera", "pymysql", ["set", "append"], SQL_FAULTS),
        ("nats", "nats", ["stream"], ["truncate-block"]),
        ("rabbitmq", "pika", ["queue", "stream"], []),
        ("vault", "hvac", ["register"], []),
    ],
)
def test_the_examples_of_the_findings_load(name: str, library: str, workloads: list[str], faults: list[str]) -> None:
    pytest.importorskip(library)
    system = plugins.load("system", str(EXAMPLES / name / "system.py"))
    assert list(system.workloads) == workloads
    assert [fault.name for fault in plugins.contributed(system, "fault")] == faults


@pytest.mark.parametrize(("third", "forks"), [([2, 1], 0), ([], 0), ([2], 1), ([2, 3], 1)])
def test_the_long_fork_check_reports_only_incomparable_snapshots(third: list[int], forks: int) -> None:
    client = plugins.load("system", str(EXAMPLES / "postgres-standby/system.py")).client()
    snapshots = [("a", [1]), ("b", [9]), ("a", third), ("a", [1, 2, 3])]
    reads = [SimpleNamespace(f="select", ok=True, node="pg1", key=key, output=rows) for key, rows in snapshots]
    assert len(list(client.long_fork(reads))) == forks


def test_the_guide_shows_the_real_client() -> None:
    assert (EXAMPLES / "zookeeper/system.py").read_text() in manual_page("test-your-system.md").read_text()


def test_the_mongodb_example_is_one_short_file_that_the_guide_shows() -> None:
    path = EXAMPLES / "mongodb/system.py"
    assert len(path.read_text().splitlines()) <= 70
    assert path.read_text() in manual_page("one-file.md").read_text()
    pytest.importorskip("pymongo")
    own = plugins.contributions(plugins.load("system", str(path)))
    assert {(kind, plugin.name) for kind, plugin in own} == {("workload", "custom"), ("fault", "step-down")}


@pytest.mark.processes
def test_the_valkey_example_is_short_and_adds_a_form() -> None:
    path = EXAMPLES / "valkey/system.py"
    assert len(path.read_text().splitlines()) <= 10
    assert {"set", "msetnx"} <= plugins.load("system", str(path)).client.registers.table.keys()


@pytest.mark.docker
@pytest.mark.slow
def test_valkey_loses_the_writes_of_a_shard_whose_primary_is_isolated(tmp_path: Path, node_image: str) -> None:
    Path("cut.toml").write_text('[[fault]]\nat = 2\nfor = 10\nkind = "partition"\ngroups = [["leader@key:set0"]]\n')
    verdict = run_example("valkey", tmp_path, node_image, "--schedule=cut.toml", "--time-limit=15", "--workload=set")
    assert "lost" in {anomaly["kind"] for anomaly in verdict["anomalies"]}
    (availability,) = [result["details"] for result in verdict["checkers"] if result["checker"] == "availability"]
    (failover,) = availability["failovers"]
    assert f"Faults caused a change of leader in group {failover['group']}." in verdict["tested"]
    assert failover["failover_ms"] > 2000  # the node timeout


def test_the_stubs_of_init_work_once_uncommented() -> None:
    head, stubs = render("client.py", ports="(1,)", failover=FAILOVER).split("    # Optional:\n")
    stubs = re.sub(r"(?m)^    #( (?![A-Z])|$)", "    ", stubs)
    Path("stubs.py").write_text(head.replace("  # also:", ",") + stubs)
    system = plugins.load("system", "stubs.py")
    assert {plugin.name for _, plugin in plugins.contributions(system)} == {"custom", "never-overdrawn", "step-down"}
    assert {*system.settings} == {"consistency=quorum", "election_ms=1000", "snapshot_every=10000"}
    assert system.implements_raft
    assert all(callable(getattr(system.client, name)) for name in ("log_entries", "transfer_leadership", "members"))


@pytest.mark.docker
def test_init_writes_a_usable_experiment_and_never_overwrites(tmp_path: Path) -> None:
    example = shutil.copytree(EXAMPLES / "zookeeper", tmp_path / "example")  # init writes a file beside it
    compose = str(example / "docker-compose.yml")
    code, out, _ = run(tmp_path, "init", "--compose", compose)
    assert code == 0
    assert os.system(out.splitlines()[-1]) == 0
    assert "night.toml" in Path(".github/workflows/nightly.yml").read_text()
    cells = {cell.name: cell.search is not None for cell in read_config("night.toml").cells}
    assert cells == {"faults/partition": False, "faults/kill": False, "faults/pause": False, "search": True}
    options = load_file("raftstorm.toml")
    assert read_plan(options).node_names == ["zk1", "zk2", "zk3"]
    assert plugins.load("system", "system.py").client_ports == (2181,)
    with pytest.raises(BadInput, match="--compose"):
        read_plan(options, {"system": "nats"})
    Path("system.py").write_text("mine")
    assert run(tmp_path, "init", "--compose", compose)[0] == 3
    assert Path("system.py").read_text() == "mine"


@pytest.mark.slow
@pytest.mark.docker
def test_redis_sentinel_loses_acknowledged_writes(tmp_path: Path, node_image: str) -> None:
    Path("cut.toml").write_text('[[fault]]\nat = 4\nfor = 10\nkind = "partition"\n' + GROUPS)
    verdict = run_example("redis-sentinel", tmp_path, node_image, "--schedule=cut.toml", "--time-limit=15")
    assert "lost" in {anomaly["kind"] for anomaly in verdict["anomalies"]}


@pytest.mark.docker
@pytest.mark.slow
def test_zookeeper_is_valid(tmp_path: Path, node_image: str) -> None:
    assert (
        run_example("zookeeper", tmp_path, node_image, "--nemesis-interval=10", "--time-limit=90")["verdict"] == "valid"
    )


@pytest.mark.docker
@pytest.mark.slow
def test_patroni_loses_commits_when_its_primary_is_isolated(tmp_path: Path, node_image: str) -> None:
    Path("cut.toml").write_text(
        '[[fault]]\nat = 5\nfor = 10\nkind = "partition"\ngroups = [["leader"]]\n'
        "begin_when = {all_nodes = true, writes = 20}\nend_when = {new_leader = true, writes = 20, timeout = 90}\n"
    )
    options = ["--schedule=cut.toml", "--time-limit=180", "--rate=50"]
    verdict = run_example("patroni", tmp_path, node_image, *options)
    assert "lost" in {anomaly["kind"] for anomaly in verdict["anomalies"]}
    (availability,) = [result["details"] for result in verdict["checkers"] if result["checker"] == "availability"]
    (failover,) = availability["failovers"]
    events = [*map(json.loads, (tmp_path / "results/runs/latest/history.jsonl").read_text().splitlines())]
    healing_ns = next(event["time"] for event in events if event["f"] == "heal")  # only probes write after that
    served = [event for event in events if event["type"] == "ok"]
    final = {event["key"]: event["value"] for event in served if event["f"] == "read"}
    kept_ns = [event["time"] for event in served if event["f"] == "add" and event["value"] in final[event["key"]]]
    outage_ms = max(later - earlier for earlier, later in pairwise(kept_ns) if later < healing_ns) / 1e6
    assert failover["failover_ms"] == pytest.approx(outage_ms, rel=0.25)  # it includes the time to cut the links


@pytest.mark.docker
@pytest.mark.slow
@pytest.mark.skipif("MONGO_IMAGE" not in os.environ, reason="set MONGO_IMAGE, for example to mongo:7.0")
@pytest.mark.parametrize(("write_concern", "expected"), [("majority", "valid"), ("1", "invalid")])
def test_mongodb_needs_a_majority_write_concern(tmp_path: Path, write_concern: str, expected: str) -> None:
    pytest.importorskip("pymongo")
    Path("faults.toml").write_text(
        '[[fault]]\nat = 2\nfor = 1\nkind = "step-down"\nvariant = "leader"\n'
        '[[fault]]\nat = 8\nfor = 8\nkind = "partition"\nvariant = "isolate-leader"\n'
    )
    options = ["--schedule=faults.toml", "--time-limit=22", f"--param=write_concern={write_concern}"]
    assert run_example("mongodb", tmp_path, "", *options)["verdict"] == expected


def test_the_client_of_the_application_is_short() -> None:
    path = EXAMPLES / "orders/system.py"
    assert len(path.read_text().splitlines()) <= 80
    assert plugins.load("system", str(path)).workloads == ["set"]


@pytest.mark.docker
@pytest.mark.slow
@pytest.mark.parametrize(
    ("mistake", "symptom"),
    [
        ("no-outbox", "no read ever showed it"),
        ("early-ack", "worker was killed"),
        ("retry-without-key", "took effect more than once"),
        ("check-then-insert", "took effect more than once"),
        ("none", None),
    ],
)
def test_a_search_finds_each_mistake_of_the_application(
    tmp_path: Path, node_image: str, mistake: str, symptom: str | None
) -> None:
    shutil.copytree(EXAMPLES / "orders", tmp_path, dirs_exist_ok=True)
    command = ["explore", "raftstorm.toml", "--minutes=5", "--jobs=1", f"--param=mistake={mistake}"]
    search = start(tmp_path, *command, environment={"BASE": node_image})
    out, err = search.communicate(timeout=900)
    assert search.returncode == (1 if symptom else 0), err
    assert symptom is None or symptom in " ".join(out.split())
