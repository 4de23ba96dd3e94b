"""A borrowed service is returned as it was, and nothing that a run has not created is deleted or signalled."""

import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

from raftstorm.harness.backends.ssh import remote_helper
from raftstorm.harness.on_nodes import disk_client, server_processes, service
from raftstorm.harness.on_nodes.archive import script
from tests.released.archives import RELEASED

pytestmark = [
    pytest.mark.processes,
    pytest.mark.usefixtures("run_directory"),
    pytest.mark.skipif(not Path("/proc/self").exists(), reason="it needs Linux"),
]
STATE = "base/run/state"
DATA = Path("data")
ASIDE = Path("data.raftstorm-run")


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
    command = [sys.executable, "-SI", "-c", script(service, server_processes, disk_client), STATE, *arguments]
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
    assert call("pid").stdout == ""
    release("owner")


def test_a_process_that_is_older_than_the_run_is_not_adopted(stranger):
    Path(STATE, server_processes.DEPLOYED).write_text(str(time.clock_gettime(time.CLOCK_BOOTTIME) + 1))
    with pytest.raises(OSError, match="was running before this run began"):
        server_processes.adopt(STATE, stranger.pid)
    assert server_processes.signal_server("KILL", STATE, stranger.pid) in "RSD"


def test_data_and_files_are_reset():
    Path("old.conf").write_text("theirs")
    borrow()
    for name in ("old.conf", "new.conf") * 2:
        call("replace_file", name, text="ours")
    assert Path("old.conf").read_text() == "ours"
    (DATA / "wal").mkdir()
    (DATA / "link").symlink_to(Path.cwd())
    assert release("owner") == []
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
    assert (ASIDE / "table").read_text() == Path("conf").read_text() == "theirs"


def test_a_missing_directory_is_not_created():
    DATA.rmdir()
    assert "create it with `install -d" in borrow().stderr
    assert not DATA.exists()


def test_a_cleanup_that_has_lost_its_harness_deletes_nothing():
    borrow()
    (DATA / "table").write_text("theirs")
    reader, writer = os.pipe()
    os.close(reader)
    helper = [sys.executable, "-c", script(remote_helper, server_processes, disk_client, service)]
    subprocess.run([*helper, "release", "base", Path("base/claim").read_text(), "owner"], stdout=writer)
    os.close(writer)
    [note] = release("other")
    assert str(ASIDE.resolve()) in note
    assert (ASIDE / "table").read_text() == "theirs"


def test_a_file_that_the_stop_overwrites_is_saved():
    stop = "echo saved > data/dump; kill $(cat pid)"
    call("borrow", json.dumps({"pid_file": "pid", "stop_command": stop, "data_directory": "data"}))
    with subprocess.Popen(["sh", "-c", "sleep 100 & echo $! > pid; echo; wait"], stdout=subprocess.PIPE) as parent:
        parent.stdout.readline()
        Path(STATE, "server.parent").write_text(server_processes.Process(parent.pid).identity)
        (DATA / "dump").write_text("theirs")
        release("other")
    assert [(ASIDE / name).read_text() for name in ("before-stop/dump", "dump")] == ["theirs", "saved\n"]


def test_the_record_of_release_0_10_is_cleaned_after_a_reboot():
    shutil.copytree(RELEASED / "version_0_10_0/host", "base", dirs_exist_ok=True)
    [state] = Path("base").glob("killed-*/state")
    Path("redis.conf").write_text("ours")
    (state / "original-0").write_text("theirs")
    (DATA / "dump").write_text("theirs")
    here = {"/var/lib/raftstorm": "base", "/var/lib/redis": DATA.resolve(), "/etc/redis": ".", "systemctl": "true"}
    for path in (Path("base/claim"), state / "service.json"):
        for old, new in here.items():
            path.write_text(path.read_text().replace(old, str(new)))
    assert len(release("other")) == 2
    [aside] = Path().glob("data.*")
    assert (aside / "dump").read_text() == Path("redis.conf").read_text() == "theirs"
    assert sorted(os.listdir(aside / "data-store")) == ["4", "5"]


@pytest.mark.parametrize(
    ("opens", "is_elsewhere"),
    [
        ("3> table", True),
        ("3> table 4> data/wal", True),
        ("3> 0000.log", True),
        ("4> data/wal", False),
        ("3< base/claim", False),
        ("3> a.log 2> errors", False),
    ],
)
def test_open_files_show_where_the_data_is(opens, is_elsewhere, monkeypatch):
    readlink = os.readlink  # temporary files are no evidence
    monkeypatch.setattr(os, "readlink", lambda link: readlink(link).replace(str(Path.cwd()), "/srv"))
    with subprocess.Popen(
        ["sh", "-c", f"exec {opens}; echo; read _"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as server:
        server.stdout.readline()
        assert service.data_elsewhere([server.pid], DATA.resolve(), []) == (
            f"/srv/{opens.split()[1]}" if is_elsewhere else None
        )
