"""Which files outside the faulty disk may hold a server's data. /proc stands in for that disk."""

import os
import time

import pytest

from raftstorm.harness.on_nodes.outside_files import read_again, recently_written


def written(path, *, age_s=0):
    path.parent.mkdir(exist_ok=True)
    path.write_text("content")
    os.utime(path, (time.time() - 1000, time.time() - age_s))
    return path


def search(directory, disk="/proc", ignored=()):
    found = recently_written([os.getpid()], disk, 60, str(directory), ignored)
    return {path: time for path, time in found.items() if path.startswith(str(directory.parent))}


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
    assert str(log) in before
    assert read_again(os.getpid(), before) == [str(elsewhere), str(data)]


def test_a_file_on_the_faulty_disk_is_not_outside(tmp_path):
    with written(tmp_path / "disk" / "data").open("a"):
        assert search(tmp_path / "disk", disk=str(tmp_path)) == {}
