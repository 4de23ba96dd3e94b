"""Which files outside the faulty disk may hold a server's data. /proc stands in for that disk."""

import json
import os
import time
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec
import pytest

from raftstorm.checkers.coverage.run_outline import DataLocation
from raftstorm.harness.on_nodes.outside_files import read_again, recently_written


def written(path, *, age_s=0):
    path.parent.mkdir(exist_ok=True)
    path.write_text("content")
    os.utime(path, (time.time() - 1000, time.time() - age_s))
    return path


def search(directory, disk="/proc", ignored=()):
    found = recently_written([os.getpid()], disk, 60, str(directory), ignored)
    ours = [file for file in found if file.path_hex.startswith(bytes(directory.parent).hex())]
    return json.loads(json.dumps(ours))  # as they return to the agent


def wait_for_next_tick(directory):
    """File times advance only every few milliseconds."""
    now_ns, marker = time.time_ns(), directory / "tick"
    marker.touch()
    while marker.stat().st_mtime_ns <= now_ns:
        marker.touch()


def test_only_what_is_written_late_and_read_again_may_be_data(tmp_path):
    if os.statvfs(tmp_path).f_flag & os.ST_NOATIME:
        pytest.skip("the file system keeps no access times")
    home = tmp_path / "home"
    data, log, old = written(home / "data"), written(home / "access.log"), written(home / "settings", age_s=500)
    temporary, ours = written(home / "temporary"), written(home / "ours" / "node.log")
    elsewhere = written(tmp_path / "elsewhere" / "wal")
    with elsewhere.open("a"):
        before = search(home, ignored=[str(ours.parent)])
    temporary.unlink()
    for path in (data, old, ours, elsewhere):
        path.read_text()
    assert bytes(log).hex() in [path_hex for path_hex, *_ in before]
    assert read_again(os.getpid(), before) == [str(elsewhere), str(data)]


def test_a_file_on_the_faulty_disk_is_not_outside(tmp_path):
    with written(tmp_path / "disk" / "data").open("a"):
        assert search(tmp_path / "disk", disk=str(tmp_path)) == []


@pytest.mark.parametrize("replacements", [1, 2], ids=["another inode", "perhaps the same inode number"])
def test_a_replaced_file_has_not_been_read(tmp_path, replacements):
    status = written(tmp_path / "home" / "status")
    before = search(status.parent)
    wait_for_next_tick(tmp_path)
    for _ in range(replacements):
        status.with_suffix(".new").write_text("running")
        status.with_suffix(".new").replace(status)
    assert before
    assert read_again(os.getpid(), before) == []


def test_a_file_that_was_written_as_it_was_created_has_not_been_read(tmp_path):
    if os.statvfs(tmp_path).f_flag & os.ST_NOATIME:
        pytest.skip("the file system keeps no access times")
    status = written(tmp_path / "home" / "status")
    os.utime(status, ns=(status.stat().st_mtime_ns,) * 2)
    before = search(status.parent)
    wait_for_next_tick(tmp_path)
    assert before
    assert read_again(os.getpid(), before) == []


def test_a_closed_file_in_shared_memory_is_found():
    with TemporaryDirectory(dir="/dev/shm") as directory:
        data = written(Path(directory, "home", "data"))
        before = search(data.parent)
        data.read_text()
        assert read_again(os.getpid(), before) == [str(data)]


def test_a_name_that_is_not_utf_8_can_be_stored(tmp_path):
    data = written(tmp_path / "home" / os.fsdecode(b"caf\xe9"))
    before = search(data.parent)
    data.read_text()
    location = DataLocation({}, {"n1": read_again(os.getpid(), before)})
    assert json.loads(msgspec.json.encode(location))["outside"] == {"n1": [rf"{data.parent}/caf\xe9"]}
