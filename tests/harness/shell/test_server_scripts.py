"""The node-start and node-pid scripts, run locally with a tiny server."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from raftstorm.harness.plugins.node.bundle import shipped_source

TOOLS = shipped_source() / "bin"
LISTENS = """
import os, signal, socket
print(os.environ["WHOSE"], flush=True)
listening = socket.create_server(("127.0.0.1", {port}))
signal.pause()
"""

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(not Path("/proc/self/stat").exists(), reason="the scripts look at /proc"),
]


@pytest.fixture
def state(tmp_path: Path) -> Iterator[Path]:
    """A state directory, whose server is killed after the test."""
    yield tmp_path
    if found := pid(tmp_path):
        with suppress(ProcessLookupError):  # it may be exiting already
            os.kill(int(found), signal.SIGKILL)


def start(state: Path, source: str, port: int, *variables: str) -> subprocess.CompletedProcess[str]:
    command = ["WHOSE=ours", *variables, sys.executable, "-S", "-c", source]
    server = [str(state), str(state / "log"), str(port), *command]
    return subprocess.run(["sh", str(TOOLS / "node-start"), *server], capture_output=True, text=True, timeout=30)


def pid(state: Path) -> str:
    found = subprocess.run(["sh", str(TOOLS / "node-pid"), str(state)], capture_output=True, text=True, timeout=30)
    assert (found.returncode, found.stderr) == (0, "")
    return found.stdout.strip()


def wait(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline, f"not within 30 s: {what}"
        time.sleep(0.01)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        number: int = taken.getsockname()[1]
        return number


def test_a_server_is_started_once_found_and_started_again(state: Path) -> None:
    port = free_port()
    source = LISTENS.format(port=port)
    assert pid(state) == ""
    first = start(state, source, port)
    assert first.returncode == 0, first.stderr
    assert pid(state) == first.stdout.strip()
    assert (state / "log").read_text() == "ours\n"
    assert (state / "faketime").read_text() == "+0\n"
    assert start(state, source, port).stdout == first.stdout
    (state / "faketime").write_text("+5\n")
    os.kill(int(first.stdout), signal.SIGSTOP)
    assert pid(state) == first.stdout.strip()
    os.kill(int(first.stdout), signal.SIGKILL)
    wait(lambda: pid(state) == "", "the server is gone")
    again = start(state, source, port)
    assert again.returncode == 0
    assert again.stdout != first.stdout
    assert (state / "faketime").read_text() == "+5\n"


def test_early_exit_reports_the_log(state: Path) -> None:
    ended = start(state, "raise SystemExit('no disk')", free_port())
    assert ended.returncode == 1
    assert "no disk" in ended.stderr
    assert pid(state) == ""


def test_reused_pid_is_ignored(tmp_path: Path) -> None:
    (tmp_path / "server.pid").write_text(f"{os.getpid()} 12345\n")
    assert pid(tmp_path) == ""
    own = Path("/proc/self/stat").read_text().rpartition(")")[2].split()[19]
    (tmp_path / "server.pid").write_text(f"{os.getpid()} {own}\n")
    assert pid(tmp_path) == str(os.getpid())


def test_server_behind_a_wrapper(state: Path) -> None:
    """The listening socket belongs to a child of the started process."""
    port = free_port()
    source = f"import subprocess, sys\nsubprocess.run([sys.executable, '-S', '-c', {LISTENS.format(port=port)!r}])"
    assert start(state, source, port).returncode == 0
    with socket.create_connection(("127.0.0.1", port)):
        pass
    [child] = Path(f"/proc/{pid(state)}/task/{pid(state)}/children").read_text().split()
    os.kill(int(child), signal.SIGKILL)
