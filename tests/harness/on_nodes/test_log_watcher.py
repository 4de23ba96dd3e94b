"""The program that watches a log and freezes the server."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftstorm.harness.on_nodes.log_watcher import Log, watch
from raftstorm.harness.on_nodes.server_processes import ADOPTED, Process

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it needs inotify and /proc")


@pytest.fixture
def servers(tmp_path):
    processes = [subprocess.Popen(["sleep", "600"]) for _ in range(2)]
    pid = processes[0].pid
    (tmp_path / "server.pid").write_text(f"{pid} {Path(f'/proc/{pid}/stat').read_text().split()[21]}\n")
    yield [process.pid for process in processes]
    for process in processes:
        process.kill()
        process.wait()


def run(tmp_path, text, offset=0, skip=0):
    (tmp_path / "log").write_bytes(text)
    return watch(f"{tmp_path}/log", offset, "^vote", skip, 0, f"{tmp_path}/stop", 60, (str(tmp_path), None))


@pytest.mark.processes
def test_a_matching_line_stops_every_process_of_the_server(tmp_path, servers):
    (tmp_path / ADOPTED).write_text(Process(servers[1]).identity)
    found = run(tmp_path, b"vote 1\n\xff vote\nvote 2\r\nvote 3\r\n", 7, skip=1)
    assert (found.line, found.pids) == ("vote 3", servers)
    assert all(os.WIFSTOPPED(os.waitpid(pid, os.WUNTRACED)[1]) for pid in servers)


@pytest.mark.processes
def test_a_reused_pid_is_left_alone(tmp_path, servers):
    (tmp_path / "server.pid").write_text(f"{servers[0]} 1\n")
    assert run(tmp_path, b"vote\n").pids == []


def test_the_stop_file_disarms_it(tmp_path):
    (tmp_path / "stop").touch()
    assert run(tmp_path, b"vote\n") is None


def test_it_waits_for_the_end_of_a_line_and_follows_a_truncated_log(tmp_path):
    path, forever = tmp_path / "log", float("inf")
    path.write_text("one\ntw")
    log = Log(str(path), 0, f"{tmp_path}/stop")
    assert log.next_lines(forever) == ["one"]
    path.write_text("one\ntwo\n")
    assert log.next_lines(forever) == ["two"]
    path.write_text("new\n")
    assert log.next_lines(forever) == ["new"]
    log.close()
