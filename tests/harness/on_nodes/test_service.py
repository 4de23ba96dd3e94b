"""A borrowed service is returned as it was, and nothing that a run has not created is deleted or signalled."""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from raftstorm.harness.backends.ssh import remote_helper
from raftstorm.harness.on_nodes import server_processes, service
from raftstorm.harness.on_nodes.archive import script

pytestmark = [
    pytest.mark.processes,
    pytest.mark.usefixtures("run_directory"),
    pytest.mark.skipif(not Path("/proc/self").exists(), reason="it needs Linux"),
]
STATE = "base/run/state"
DATA = Path("data")


@pytest.fixture
def run_directory(in_tmp_path):
    Path(STATE).mkdir(parents=True)
    DATA.mkdir()
    Path("base/claim").write_text(json.dumps({"folder": "base/run", "chains": "raftstorm-a-", "firewall": False}))


@pytest.fixture
def stranger():
    with subprocess.Popen(["sleep", "100"]) as process:
        yield process
        assert process.poll() is None
        process.kill()


def call(*arguments, text=""):
    command = [sys.executable, "-SI", "-c", script(service, server_processes), STATE, *arguments]
    return subprocess.run(command, input=text, capture_output=True, text=True)


def borrow():
    return call("borrow", json.dumps({"pid_file": "pid", "stop_command": "kill $(cat pid)", "data_directory": "data"}))


def release(caller):
    return remote_helper.release("base", Path("base/claim").read_text(), caller).get("notes", [])


@pytest.mark.parametrize("file", ["table", ".hidden", "lost+found/17"])
def test_existing_data_is_refused_and_kept(file):
    (DATA / "lost+found").mkdir()
    (DATA / file).write_text("theirs")
    assert "already has data" in borrow().stderr
    release("owner")
    assert (DATA / file).read_text() == "theirs"


def test_a_running_service_is_refused(stranger):
    Path("pid").write_text(str(stranger.pid))
    assert f"already running, as process {stranger.pid}" in borrow().stderr
    release("owner")


def test_a_reused_pid_is_not_the_service(stranger):
    borrow()
    Path(STATE, "server.parent").touch()
    Path("pid").write_text(str(stranger.pid))
    assert call("pid").stdout == f"{stranger.pid}\n"
    os.utime("pid", (0, time.time() - 60))
    assert call("pid").stdout == "\n"
    release("owner")


def test_a_process_that_is_older_than_the_run_is_not_adopted(stranger):
    Path(STATE, server_processes.DEPLOYED).write_text(str(time.clock_gettime(time.CLOCK_BOOTTIME) + 1))
    with pytest.raises(SystemExit, match="was running before this run began"):
        server_processes.adopt(STATE, stranger.pid)
    assert server_processes.signal_server("KILL", STATE, stranger.pid) in "RSD"


@pytest.mark.parametrize("caller", ["owner", "other"])
def test_data_and_files_are_reset(caller):
    Path("old.conf").write_text("theirs")
    borrow()
    for name in ("old.conf", "new.conf") * 2:
        call("replace_file", name, text="ours")
    assert Path("old.conf").read_text() == "ours"
    (DATA / "wal").mkdir()
    (DATA / "link").symlink_to(Path.cwd())
    Path(STATE, "server.exits").touch()
    assert release(caller) == []
    assert (sorted(os.listdir()), os.listdir(DATA), Path("old.conf").read_text()) == (
        ["data", "old.conf"],
        [],
        "theirs",
    )


def test_clean_leaves_what_was_used_after_the_run(stranger):
    borrow()
    call("replace_file", "conf", text="ours")
    time.sleep(0.02)  # the resolution of file times
    for path in (DATA / "table", Path("conf")):
        path.write_text("theirs")
    Path("pid").write_text(str(stranger.pid))
    with pytest.raises(OSError, match="has been started since"):
        release("other")
    Path("pid").unlink()
    assert len(release("other")) == 2
    assert (DATA / "table").read_text() == Path("conf").read_text() == "theirs"
