"""The example adapters conform, and integration bugs planted in the Go one are found, shrunk and explained."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from raftstorm.harness.simulation.external.implementation import ExternalImplementation
from raftstorm.harness.simulation.external.process import AdapterProcess
from tests.command import command
from tests.harness.simulation.clusters import follower, lead, pass_time, started
from tests.harness.simulation.test_progress_check import ask
from tests.paths import ROOT
from tests.sampling import slow_after

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("in_tmp_path")]
ADAPTERS = ROOT / "docs/examples/adapters"
GOPATH = Path("/usr/share/gocode")
BUGS = {
    "acknowledge-before-sync": (
        "rd.MustSync ||",
        "rd.MustSync && (len(rd.Entries) != 1 || rd.Entries[0].Data == nil || out.State.Role == `leader`) ||",
        "entries-are-durable-first",
    ),
    "vote-not-persisted": ("hard := rd.HardState", "hard := rd.HardState; hard.Vote = 0", "votes-are-kept"),
    "log-not-reloaded": (
        "store := &storage{",
        "r.Entries, r.Snapshot, r.HardState.Commit = nil, nil, 0; store := &storage{",
        "entries-are-kept",
    ),
    "lease-reads-as-read-index": (
        "PreVote: true,",
        "PreVote: true, ReadOnlyOption: raft.ReadOnlyLeaseBased,",
        "reads-are-confirmed",
    ),
    "commit-taken-for-applied": (
        "PreVote: true,",
        "PreVote: true, Applied: r.HardState.Commit,",
        "every-entry-is-applied",
    ),
}


def build_etcd_adapter(old: str = "", new: str = "") -> str:
    if shutil.which("go") is None or not (GOPATH / "src/go.etcd.io/etcd/raft").is_dir():
        pytest.skip("needs Debian 12's golang-go and golang-etcd-server-dev")
    source = (ADAPTERS / "etcd-raft/main.go").read_text()
    assert old in source
    Path("main.go").write_text(source.replace(old, new))
    environment = {**os.environ, "GO111MODULE": "off", "GOPATH": str(GOPATH)}
    subprocess.run(["go", "build", "-o", "adapter", "main.go"], env=environment, check=True)
    return "./adapter"


def test_etcd_raft_conforms() -> None:
    assert command("doctor", "--node-command", build_etcd_adapter()) == 0


def test_sole_voter_with_synchronous_writes_survives_power_failures() -> None:
    options = ("--nodes", "1", "--nemesis", "power", "--nemesis-interval", "1", "--time-limit", "10", "--seed", "1")
    assert command("run", "--node-command", build_etcd_adapter(), *options, "--workload", "follower-reads") == 0


def test_learner_that_caught_up_after_an_abandoned_change_is_promoted_in_an_idle_cluster() -> None:
    with closing(ExternalImplementation(AdapterProcess(build_etcd_adapter()), ["n1", "n2", "n3"])) as implementation:
        cluster = started(implementation=implementation)
        pass_time(cluster, 1)
        away = follower(cluster)
        away.kill()
        for voters in ([name for name in cluster.names if name != away.name], cluster.names):
            ask(cluster, op="reconfigure", voters=voters)
            pass_time(cluster, 4)
        away.start()
        pass_time(cluster, 1)
        leader = lead(cluster).node
        assert leader is not None
        assert leader.raft.configuration.learners == {away.name}
        ask(cluster, op="reconfigure", voters=cluster.names)
        pass_time(cluster, 1)
        assert leader.raft.configuration.voters == set(cluster.names)


def test_replayed_messages_expose_the_stale_read_index_of_etcd_raft() -> None:
    schedule = (ROOT / "docs/findings/shared/stale-read-index.toml").read_text()
    options = ("--node-command", build_etcd_adapter(), "--nodes", "3", "--workload", "register", "--rate", "40")
    options += ("--time-limit", "4", "--concurrency", "30n", "--keys", "1", "--seed", "1", "--schedule", "s.toml")
    Path("s.toml").write_text(schedule)
    assert command("run", *options, "--name", "r") == 1
    assert "reads-see-what-is-committed" in Path("results/runs/r/verdict.json").read_text()
    Path("s.toml").write_text("".join(line for line in schedule.splitlines(True) if '"replay"' not in line))
    assert command("run", *options) == 0


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("cargo") is None, reason="needs cargo and access to crates.io")
def test_raft_rs_conforms_and_shows_the_documented_findings() -> None:
    shutil.copytree(ADAPTERS / "raft-rs", "crate", ignore=shutil.ignore_patterns("target"))
    subprocess.run(["cargo", "build", "--quiet", "--target-dir", "target"], cwd="crate", check=True)
    adapter = ("--node-command", "crate/target/debug/raft-rs-adapter")
    assert command("doctor", *adapter) == 0
    findings = (ROOT / "docs/findings/raft-rs/README.md").read_text().replace("\\\n", "")
    schedule = "docs/findings/raft-rs/unconfirmed-read.toml"
    options = next(line for line in findings.splitlines() if f"--schedule {schedule}" in line).split(schedule)[1]
    assert command("run", *adapter, "--schedule", str(ROOT / schedule), *options.split(), "--name", "r") == 1
    assert "was sent earlier" in Path("results/runs/r/verdict.json").read_text()
    shutil.copytree(ROOT / "docs/findings", "findings", ignore=shutil.ignore_patterns("programs"))
    Path("findings/programs").mkdir()
    shutil.copy(adapter[1], "findings/programs/raft-rs")
    assert command("nightly", "findings/matrix.toml", "--cell", "raft-rs") == 0
    assert json.loads(Path("results/nights/latest/night.json").read_text())["skipped"] == {}


@pytest.mark.slow
@pytest.mark.skipif(not (ROOT / "libraft").is_dir(), reason="needs libraft/, as in docs/guides/raft-libraries.md")
def test_cowsql_conforms_and_shows_the_documented_findings() -> None:
    for name in ("libraft", "docs"):
        Path(name).symlink_to(ROOT / name)
    guide, report = (
        Path("docs", page).read_text() for page in ("guides/raft-libraries.md", "findings/cowsql/README.md")
    )
    for line in (guide + report).splitlines():
        if line.startswith(("g++ ", "gcc ")):
            subprocess.run(line, shell=True, check=True)
    for scenario in ("index", "term"):
        lost = subprocess.run(["./lost-writes", scenario], capture_output=True, text=True, check=False)
        assert lost.returncode == 1
        assert f"```\n{lost.stdout}```" in report
    assert command("doctor", "--node-command", "./adapter --guarded") == 0
    for name, nodes, rule in (
        ("batched-configuration", "5", "newest-configuration-counts"),
        ("sole-voter", "2", "one-leader-a-term"),
    ):
        options = ("--schedule", f"docs/findings/cowsql/{name}.toml", "--nodes", nodes, "--seed", "1")
        options += ("--workload", "register", "--time-limit", "4", "--name", name)
        assert command("run", "--node-command", "./adapter", *options) == 1
        assert json.loads(Path("results/runs", name, "verdict.json").read_text())["cause"]["rule"] == rule


@pytest.mark.parametrize("bug", slow_after(1, BUGS))
def test_planted_bug_is_found_shrunk_and_explained(bug: str) -> None:
    old, new, rule = BUGS[bug]
    options = ("--nodes", "3", "--nemesis", "kill", "--nemesis-interval", "1", "--time-limit", "4", "--rate", "20")
    adapter = ("--node-command", build_etcd_adapter(old, new))
    assert command("run", *adapter, *options, "--seed", "1", "--name", "r") == 1
    assert command("shrink", "r", *adapter, "--jobs", "1") == 0
    original = Path("results/runs/r")
    [shrunk] = {path.parent.resolve() for path in Path("results/runs").glob("*/verdict.json")} - {original.resolve()}
    for run in (original, shrunk):
        assert json.loads((run / "verdict.json").read_text())["cause"]["rule"] == rule
    before, after = (json.loads((run / "run.json").read_text())["options"]["time-limit"] for run in (original, shrunk))
    assert after < before
