"""Whole runs against docs/examples/etcd, whose image is built FROM scratch."""

from __future__ import annotations

import json
from collections.abc import Collection
from pathlib import Path

import docker
import pytest

from raftstorm.harness.backends.docker import fuse_check
from raftstorm.harness.backends.docker.cleanup import remove_run
from raftstorm.harness.backends.docker.image.base import find_base
from tests.end_to_end.processes import finish, leftovers, lines, run, start, wait
from tests.paths import ROOT

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("compose_installed")]
needs_fuse = pytest.mark.skipif(fuse_check.is_missing(), reason=fuse_check.MISSING)

FAULTS = {
    "packets": "slow-node",
    "clock": "jump-back-one",
    "pause": "one",
    "kill": "one",
    "partition": "isolate-one",
    "power": "one",
}
"""The variant to inject for each kind."""


@pytest.fixture
def command(name: str, engine: docker.DockerClient, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    monkeypatch.setenv("BASE", find_base(engine, lambda line: None))
    compose = str(ROOT / "docs/examples/etcd/docker-compose.yml")
    return ["run", "--compose", compose, "--system", "etcd", "--name", name, "--results", "runs", "--rate", "50"]


def schedule(directory: Path, kinds: Collection[str], seconds: int) -> list[str]:
    """Return the options for one fault of each kind, one after another.

    At fixed times, they would overlap on a busy machine and hide each other's effects. The schedule ends the run."""
    (directory / "faults.toml").write_text(
        "".join(
            f'[[fault]]\nkind = "{kind}"\nat = {1 + index * (seconds + 0.5)}\nfor = {seconds}\n'
            f'variant = "{FAULTS[kind]}"\nbegin_when = {{all_nodes = true, writes = 5}}\n'
            for index, kind in enumerate(kinds)
        )
    )
    return ["--schedule", "faults.toml", "--time-limit", "180"]


@needs_fuse
def test_valid_under_each_fault(tmp_path: Path, command: list[str], name: str, engine: docker.DockerClient) -> None:
    code, out, err = run(tmp_path, *command, *schedule(tmp_path, FAULTS, 2))
    assert code == 0, out + err
    folder = tmp_path / "runs" / name
    events = map(json.loads, (folder / "history.jsonl").read_text().splitlines())
    verified = {
        (event["f"], event["value"]["action"]) for event in events if event.get("fault") and event["type"] == "ok"
    }
    assert verified == {(kind, action) for kind in FAULTS for action in ("begin", "end")}
    image = json.loads((folder / "run.json").read_text())["images"]["etcd1"]["id"]
    assert engine.images.get(image).attrs["Config"]["Entrypoint"] == ["/etcd"]
    report = (folder / "report.html").read_text()
    assert image in report
    assert "etcd Version" in report, "the report must include the container logs"
    assert leftovers(engine, name) == []


@pytest.mark.slow
def test_stale_reads_are_not_linearizable(tmp_path: Path, command: list[str]) -> None:
    stale = [
        "--workload",
        "register",
        "--keys",
        "1",
        "--read-mode",
        "stale",
        "--check-reads-as",
        "linearizable",
        "--json",
    ]
    code, out, err = run(tmp_path, *command, *stale, "--call-timeout", "0.5", *schedule(tmp_path, ["partition"], 5))
    assert code == 1, out + err
    assert "stale-read" in {anomaly["kind"] for anomaly in json.loads(out.splitlines()[-1])["anomalies"]}


@pytest.mark.slow
@needs_fuse
def test_clean_after_sigkill(tmp_path: Path, command: list[str], name: str, engine: docker.DockerClient) -> None:
    # --keep stops concurrent runs from removing the leftovers first.
    harness = start(tmp_path, *command, "--nemesis", "power,clock", "--keep")
    wait(lambda: lines(tmp_path / "runs" / name / "history.jsonl") > 0, "the first operation", harness)
    mounts = Path("/proc/self/mountinfo")
    assert leftovers(engine, name)
    harness.kill()
    finish(harness)
    assert remove_run(engine, name).volumes  # what `raftstorm clean` does, limited to this run
    assert leftovers(engine, name) == []
    assert not mounts.exists() or name not in mounts.read_text()


@pytest.mark.slow
def test_a_client_removes_the_leader_and_adds_it_back_empty(
    tmp_path: Path, command: list[str], name: str, engine: docker.DockerClient
) -> None:
    (tmp_path / "faults.toml").write_text('[[fault]]\nkind = "membership"\nat = 6\nfor = 2\nnodes = ["leader"]\n')
    client = str(ROOT / "docs/examples/etcd/membership.py")
    code, out, err = run(tmp_path, *command, "--system", client, "--schedule", "faults.toml", "--time-limit", "15")
    assert code == 0, out + err
    events = map(json.loads, (tmp_path / "runs" / name / "history.jsonl").read_text().splitlines())
    done = [event for event in events if event["f"] == "membership" and event["type"] == "ok"]
    assert [len(event["evidence"]["members"]) for event in done] == [2, 3]
    assert leftovers(engine, name) == []
