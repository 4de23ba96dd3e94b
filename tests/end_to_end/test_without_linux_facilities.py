"""The simulator and the Docker backend work without prctl, /proc, CPU affinity and libfaketime, as on macOS."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.time_travel.simulator_driver import player
from tests.harness.time_travel.test_rewind import descendants, wait_gone

pytestmark = pytest.mark.processes

SITECUSTOMIZE = """
import ctypes, importlib.metadata, os, sys, traceback

del os.sched_getaffinity, os.sched_setaffinity

def symbol(library, name, lookup=ctypes.CDLL.__getitem__):
    if name in ("prctl", "sched_getcpu"):
        raise AttributeError(name)
    return lookup(library, name)

def is_in_psutil():  # it has other means on other systems
    frames = traceback.walk_stack(sys._getframe())
    return any(frame.f_globals.get("__name__", "").startswith("psutil") for frame, _ in frames)

def hide_proc(event, arguments):
    if event in ("open", "os.listdir", "os.scandir", "socket.bind", "socket.connect"):
        if any(str(argument).startswith("/proc") for argument in arguments) and not is_in_psutil():
            raise FileNotFoundError(2, "No such file or directory")

def stat(path, original=os.stat, **options):
    hide_proc("open", [path])
    return original(path, **options)

def files(name, original=importlib.metadata.files):
    return original("missing-package" if name == "libfaketime" else name)

ctypes.CDLL.__getitem__, os.stat, importlib.metadata.files = symbol, stat, files
sys.addaudithook(hide_proc)
"""
LONG_NAME = "d" * 120
"""A directory name that does not fit in a socket address."""


@pytest.fixture(autouse=True)
def hide_facilities(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Applies to every Python process that a test starts."""
    (tmp_path / "sitecustomize.py").write_text(SITECUSTOMIZE)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    probe = "import ctypes, os; print(os.path.exists('/proc/self'), hasattr(ctypes.CDLL(None), 'prctl'))"
    assert python("-", probe) == "False False\n"


def python(arguments: str, stdin: str = "", *, exit_code: int = 0) -> str:
    command = [sys.executable, *arguments.split()]
    process = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=300, check=False)
    assert process.returncode == exit_code, process.stdout + process.stderr
    return process.stdout


def test_a_live_run_rewinds() -> None:
    live = f"-m raftstorm live --cluster sim --nodes 3 --seed 1 --rate 200 --results {LONG_NAME}"
    assert "rewound to" in python(live, "run 3s\nkill leader\nback\n")


def test_checkpoints_die_with_their_parent(tmp_path: Path) -> None:
    with player(tmp_path, rate=60) as simulation:
        simulation.execute("run 8s")
        checkpoints = descendants(simulation.pid)
        assert len(checkpoints) > 1
        os.kill(simulation.pid, signal.SIGKILL)
        wait_gone(checkpoints)


def test_pinpoint() -> None:
    options = "--workload register --bug forget-vote --seed 2 --time-limit 8 --rate 30 --nodes 3"
    python(f"-m raftstorm run --cluster sim {options}", exit_code=1)
    assert '"complete":true' in python("-m raftstorm pinpoint --tries 10 --json")


def test_the_pytest_fixture() -> None:
    Path("pytest.ini").write_text(f"[pytest]\nraftstorm =\n cluster=sim\n nodes=3\n seed=1\n results={LONG_NAME}\n")
    Path("test_it.py").write_text("def test_it(raftstorm_cluster): raftstorm_cluster.isolate('leader')\n")
    assert "1 passed" in python("-m pytest test_it.py")


@pytest.mark.slow
@pytest.mark.docker
@pytest.mark.usefixtures("node_image")
def test_containers_with_clock_faults() -> None:
    assert "needs Linux with /proc" in " ".join(python("-m raftstorm doctor").split())
    Path("jump.toml").write_text('[[fault]]\nkind = "clock"\nat = 1\nfor = 1\nvariant = "jump-back-one"\n')
    python("-m raftstorm run --nodes 1 --workload register --schedule jump.toml --time-limit 4")
