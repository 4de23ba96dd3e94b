"""Run directories of the local backend, and their cleanup."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftstorm.harness.backends.docker import cleanup
from raftstorm.harness.backends.local import run_directories
from raftstorm.harness.backends.local.backend import LocalBackend
from raftstorm.harness.backends.local.run_processes import NODE, RUN, RunProcess, run_process, run_processes
from raftstorm.harness.errors import CannotRun

DEAD = "nowhere/0/0"
base = run_directories.base
WAITS = [sys.executable, "-S", "-c", "import signal; print('ready', flush=True); signal.pause()"]


@pytest.fixture(autouse=True)
def own_base(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_directories, "base", lambda: tmp_path / "all")
    monkeypatch.setattr(run_directories, "alive", lambda owner: owner != DEAD)


def left_behind(name: str, *, keep: bool = False) -> Path:
    """Create the directory of a run whose harness has died."""
    folder = run_directories.claim(name, keep=keep)
    (folder / "owner").write_text(DEAD)
    return folder


@pytest.fixture
def process(tmp_path: Path) -> Iterator[subprocess.Popen[str]]:
    """A process of node n1 in the run "crashed"."""
    environment = {**os.environ, RUN: str(run_directories.base() / "crashed"), NODE: "n1"}
    with subprocess.Popen(WAITS, env=environment, stdout=subprocess.PIPE, text=True) as started:
        assert started.stdout is not None
        assert started.stdout.readline() == "ready\n"
        yield started
        started.kill()


def test_run_names_are_exclusive() -> None:
    folder = run_directories.claim("same", keep=False)
    with pytest.raises(CannotRun, match="cluster for a run named 'same' already exists"):
        run_directories.claim("same", keep=False)
    assert run_directories.claim("a/b c", keep=False) == folder.with_name("a-b-c")
    run_directories.remove(folder)
    assert run_directories.claim("same", keep=False) == folder


def test_clean_removes_leftovers_but_not_active_runs() -> None:
    crashed, kept, used = (
        left_behind("crashed"),
        left_behind("kept", keep=True),
        run_directories.claim("used", keep=False),
    )
    assert run_directories.crashed() == [crashed]
    assert run_directories.remove_all(run_directories.crashed()) == ["crashed"]
    assert not crashed.exists()
    assert run_directories.abandoned() == [kept]
    assert run_directories.in_use() == [used]


@pytest.mark.parametrize(("force", "gone", "in_use"), [(False, ["kept"], ["used"]), (True, ["kept", "used"], [])])
def test_clean_without_an_engine(
    monkeypatch: pytest.MonkeyPatch, force: bool, gone: list[str], in_use: list[str]
) -> None:
    monkeypatch.setenv("DOCKER_HOST", "unix:///nonexistent/docker.sock")
    left_behind("kept", keep=True)
    run_directories.claim("used", keep=False)
    cleaned = LocalBackend.clean(force=force, images=False, inventory=None)
    assert ([line.partition(": ")[2] for line in cleaned.removed], cleaned.in_use) == ([", ".join(gone)], in_use)
    assert "/nonexistent/docker.sock" in cleanup.clean().warnings[0]
    assert "No Docker engine" in cleanup.clean(images=True).errors[0]


@pytest.mark.processes
def test_only_the_runs_processes_are_killed(process: subprocess.Popen[str]) -> None:
    crashed, other = left_behind("crashed"), left_behind("crashed-too")
    assert list(run_processes(str(crashed))) == [RunProcess(process.pid, "n1")]
    assert list(run_processes(str(other))) == []
    assert run_directories.remove(other) == []
    assert process.poll() is None
    assert run_directories.remove(crashed) == [process.pid]
    assert process.wait() == -9
    assert run_process(process.pid, str(crashed)) is None


def test_foreign_directory_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "elsewhere").mkdir()
    run_directories.base().symlink_to(tmp_path / "elsewhere")
    with pytest.raises(CannotRun, match="Other users can write to"):
        run_directories.claim("mine", keep=False)
    assert run_directories.abandoned() == []


@pytest.mark.skipif(not Path("/dev/shm").is_mount(), reason="no folder here is known to be in memory")
def test_tmpfs_is_avoided_by_default(monkeypatch: pytest.MonkeyPatch) -> None:
    assert (run_directories.on_tmpfs(Path("/dev/shm")), run_directories.on_tmpfs(Path("/proc"))) == (True, False)
    monkeypatch.setattr(tempfile, "tempdir", "/dev/shm")
    monkeypatch.delenv("TMPDIR", raising=False)
    assert base().parent == Path("/var/tmp")
    monkeypatch.setenv("TMPDIR", "/dev/shm")
    assert base().parent == Path("/dev/shm")


def test_a_file_that_another_command_has_removed_is_no_error(tmp_path, monkeypatch):
    folder = tmp_path / "run"
    folder.mkdir()
    for name in ("owner", "state"):
        (folder / name).touch()
    unlink = os.unlink

    def unlink_after_the_other(*arguments, **keywords):
        unlink(*arguments, **keywords)
        unlink(*arguments, **keywords)

    with monkeypatch.context() as patch:
        patch.setattr(os, "unlink", unlink_after_the_other)
        assert run_directories.remove(folder) == []
    assert not folder.exists()
