"""Starting and finding a tiny server."""

from __future__ import annotations

import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from raftstorm.harness.on_nodes import server_launch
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
    pytest.mark.skipif(not Path("/proc/self/stat").exists(), reason="it reads /proc"),
]


@pytest.fixture
def state(tmp_path: Path) -> Iterator[Path]:
    """A state directory, whose server is killed after the test."""
    yield tmp_path
    if found := pid(tmp_path):
        with suppress(ProcessLookupError):  # it may be exiting already
            os.kill(found, signal.SIGKILL)


def start(state: Path, source: str, port: int) -> int | None:
    parent = [sys.executable, "-S", "-I", str(TOOLS / "node-parent")]
    command = ["WHOSE=ours", sys.executable, "-S", "-c", source]
    return server_launch.start(parent, str(state), str(state / "log"), port, str(state), None, command)


def pid(state: Path) -> int | None:
    return server_launch.main_pid(str(state))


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
    assert pid(state) is None
    first = start(state, source, port)
    assert first is not None
    assert pid(state) == first
    assert (state / "log").read_text() == "ours\n"
    assert (state / "faketime").read_text() == "+0\n"
    assert start(state, source, port) == first
    (state / "faketime").write_text("+5\n")
    os.kill(first, signal.SIGSTOP)
    assert pid(state) == first
    os.kill(first, signal.SIGKILL)
    wait(lambda: pid(state) is None, "the server is gone")
    again = start(state, source, port)
    assert again not in (None, first)
    assert (state / "faketime").read_text() == "+5\n"


def test_early_exit_reports_the_log(state: Path) -> None:
    ended = start(state, "raise SystemExit('no disk')", free_port())
    assert ended is None
    [record], _ = server_launch.read_exits(str(state), 0)
    assert (record.code, record.log) == (1, ["no disk"])
    assert pid(state) is None


def test_reused_pid_is_ignored(tmp_path: Path) -> None:
    (tmp_path / "server.pid").write_text(f"{os.getpid()} 12345\n")
    assert pid(tmp_path) is None
    own = Path("/proc/self/stat").read_text().rpartition(")")[2].split()[19]
    (tmp_path / "server.pid").write_text(f"{os.getpid()} {own}\n")
    assert pid(tmp_path) == os.getpid()


def test_server_behind_a_wrapper(state: Path) -> None:
    """The listening socket belongs to a child of the started process."""
    port = free_port()
    source = f"import subprocess, sys\nsubprocess.run([sys.executable, '-S', '-c', {LISTENS.format(port=port)!r}])"
    assert start(state, source, port)
    with socket.create_connection(("127.0.0.1", port)):
        pass
    [child] = Path(f"/proc/{pid(state)}/task/{pid(state)}/children").read_text().split()
    os.kill(int(child), signal.SIGKILL)
