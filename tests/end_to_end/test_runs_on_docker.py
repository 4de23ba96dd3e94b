"""Complete runs on Docker through the command line, and their cleanup."""

from __future__ import annotations

import json
import shutil
import signal
from pathlib import Path

import docker
import pytest

from raftstorm.checkers.history import decode
from raftstorm.harness.plugins.node.layout import CLIENT_PORT, PEER_PORT
from tests.command import clean_run, command
from tests.end_to_end.pcap import flows_in
from tests.end_to_end.processes import MAIN, QUICK, ROOT, finish, leftovers, lines, start, wait

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("node_image")]


def test_run_is_checked_and_stored(tmp_path: Path, name: str, engine: docker.DockerClient) -> None:
    requested = ["--nemesis", "none", "--seed", "5", "--name", name, "--tcpdump", "--json"]
    program = f"from tests import main_phase; main_phase.MIN_OPERATIONS = 101; main_phase.extend_main_phase(); {MAIN}"
    code, out, err = finish(start(tmp_path, "run", *QUICK, *requested, program=program))
    output = json.loads(out.strip().splitlines()[-1])
    assert (code, output["verdict"], output["seed"], output["anomalies"]) == (0, "valid", 5, []), err
    folder = tmp_path / "results" / "runs" / name
    created = {str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file()}
    assert {
        "run.json",
        "history.jsonl",
        "status.jsonl",
        "verdict.json",
        "report.html",
        "junit.xml",
        "harness.log",
        "nodes/n1/node.log",
        "nodes/n1/trace.jsonl",
        "nodes/n1/traffic.pcap",
    } <= created
    assert all(
        {CLIENT_PORT, PEER_PORT} <= {end.port for flow in flows_in(folder / "nodes" / node) for end in flow}
        for node in ("n1", "n2", "n3")
    )
    assert output["operations"]["ok"] > 100
    assert leftovers(engine, name) == []
    assert command("check", str(folder)) == 0


def test_clean_spares_an_active_run_and_sigint_stops_it_cleanly(
    tmp_path: Path, name: str, engine: docker.DockerClient
) -> None:
    """SIGINT here; tests/end_to_end/test_runs_on_local.py sends SIGTERM."""
    history = tmp_path / "results" / "runs" / name / "history.jsonl"
    process = start(tmp_path, "run", "--nodes", "3", "--time-limit", "300", "--nemesis", "kill", "--name", name)
    wait(lambda: leftovers(engine, name) != [], "something to clean away", process)
    stood = leftovers(engine, name)
    assert clean_run(name) == 0
    assert {*stood} <= {*leftovers(engine, name)}
    wait(lambda: lines(history) > 200, "200 events", process)
    process.send_signal(signal.SIGINT)
    code, out, err = finish(process)
    assert code == 2, err
    assert "UNKNOWN, interrupted after" in out
    assert "report.html" in out
    assert leftovers(engine, name) == []


@pytest.mark.slow
def test_second_signal_aborts_the_run(tmp_path: Path, name: str, engine: docker.DockerClient) -> None:
    history = tmp_path / "results" / "runs" / name / "history.jsonl"
    process = start(tmp_path, "run", "--nodes", "3", "--time-limit", "300", "--nemesis", "none", "--name", name)
    wait(lambda: lines(history) > 200, "200 events", process)
    process.send_signal(signal.SIGINT)
    process.send_signal(signal.SIGINT)
    code, _, err = finish(process)
    assert code in (0, 2, 130), err
    assert "Traceback" not in err
    assert decode(history.read_bytes()).events
    assert leftovers(engine, name) == []


@pytest.mark.slow
@pytest.mark.usefixtures("in_tmp_path")
def test_node_that_fails_to_start_is_reported(
    tmp_path: Path, name: str, engine: docker.DockerClient, capsys: pytest.CaptureFixture[str]
) -> None:
    source = tmp_path / "changed"
    shutil.copytree(ROOT / "node_image", source)
    (source / "runtime" / "__main__.py").write_text("raise SystemExit('this node will not start')\n")
    code = command("run", "--cluster", "docker", *QUICK, "--node-source", str(source), "--name", name)
    err = capsys.readouterr().err
    assert code == 3
    assert "this node will not start" in err
    assert "Traceback" not in err
    assert leftovers(engine, name) == []


@pytest.mark.usefixtures("in_tmp_path")
def test_missing_image_is_reported(name: str, engine: docker.DockerClient, capsys: pytest.CaptureFixture[str]) -> None:
    code = command("run", *QUICK, "--image", "raftstorm/node:no-such-tag", "--name", name)
    err = capsys.readouterr().err
    assert code == 3
    assert "The image raftstorm/node:no-such-tag was not found" in err
    assert leftovers(engine, name) == []
