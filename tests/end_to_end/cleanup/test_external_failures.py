"""External failures end a run with a clear message and no valid verdict, and the recorded data is kept."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import docker
import pytest

from raftstorm.checkers.history import decode
from raftstorm.harness.backends.local import run_directories
from tests.command import command
from tests.end_to_end.cleanup.machine import processes_of
from tests.end_to_end.processes import SHORT_HEAL_DEADLINE, finish, leftovers, lines, run, start, wait

FEW_BYTES = 300_000


@pytest.mark.slow
@pytest.mark.docker
@pytest.mark.usefixtures("node_image")
def test_container_is_removed_during_the_run(tmp_path: Path, name: str, engine: docker.DockerClient) -> None:
    history = tmp_path / "results" / "runs" / name / "history.jsonl"
    arguments = ["--cluster", "docker", "--nodes", "3", "--time-limit", "6", "--rate", "60", "--name", name]
    process = start(tmp_path, "run", *arguments, program=SHORT_HEAL_DEADLINE)
    wait(lambda: lines(history) > 300, "300 events", process)
    engine.containers.get(f"raftstorm-{name}-n2").remove(force=True)
    code, out, err = finish(process)
    assert code == 2, err
    assert "Traceback" not in err
    assert "n2" in out + err
    error = json.loads((history.parent / "run.json").read_text())["trouble"]
    assert "n2" in error
    assert len(decode(history.read_bytes()).events) > 300
    assert leftovers(engine, name) == []


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    if os.geteuid() != 0:
        pytest.skip("mounting a small disk takes root")
    folder = tmp_path / "small"
    folder.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", f"size={FEW_BYTES}", "raftstorm-test", str(folder)]
    if subprocess.run(mount, capture_output=True, check=False).returncode != 0:
        pytest.skip("a small disk cannot be mounted here")
    yield folder
    subprocess.run(["umount", str(folder)], check=True)


@pytest.mark.processes
def test_results_disk_is_full(tmp_path: Path, name: str, small_disk: Path, capsys: pytest.CaptureFixture[str]) -> None:
    arguments = ["--cluster", "local", "--nodes", "3", "--time-limit", "30", "--rate", "1000", "--name", name]
    code, out, err = run(tmp_path, "run", *arguments, "--results", str(small_disk))
    assert code in (2, 3), err
    assert "Traceback" not in err
    assert "No space left on device" in out + err
    kept = decode((small_disk / name / "history.jsonl").read_bytes())
    assert len(kept.events) > 300
    assert processes_of(name) == {}
    assert not (run_directories.base() / name).exists()
    assert command("check", str(small_disk / name)) in (2, 3)
    assert "Traceback" not in capsys.readouterr().err


@pytest.mark.processes
def test_a_run_in_another_directory_may_have_the_same_name(tmp_path: Path, name: str) -> None:
    taken = run_directories.claim(name, keep=False)
    try:
        options = ("--cluster=local", "--nodes=1", "--nemesis=none", "--time-limit=1", "--no-final-restart")
        code, _, err = run(tmp_path, "run", *options, f"--name={name}")
        assert code in (0, 2), err
        assert f"is called {name}-" in err
        assert taken.exists()
    finally:
        shutil.rmtree(taken)
