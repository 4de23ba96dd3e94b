"""How calls are named."""

import stat

import msgspec
import pytest

from raftstorm.checkers.faults.crash_points import read_crash_point
from raftstorm.node_image.disk import crash_points
from raftstorm.node_image.disk.crash_points import Occurrences, describe_call, read_point, without_numbers
from raftstorm.node_image.disk.node import Node
from raftstorm.node_image.disk.volume import ROOT, Volume
from tests.node_image.disk.memory_store import MemoryStore


def point(volume, inode):
    return str(read_crash_point(describe_call(volume, "sync", volume.path(inode)).point.to_json()))


def sent(text):
    """Returns the point that the disk receives for the text in a schedule."""
    return read_point(**msgspec.to_builtins(read_crash_point(text)))


def test_a_point_names_the_file_and_what_is_at_risk():
    volume = Volume(MemoryStore())
    folder = volume.create(ROOT, b"snap", Node(stat.S_IFDIR))
    file = volume.create(folder, b"tmp8812", Node(stat.S_IFREG))
    volume.write(file, 0, b"data")
    assert point(volume, file) == "sync snap/tmp#; unsynced: new data of snap/tmp#"
    volume.sync_file(file)
    volume.rename(folder, b"tmp8812", folder, b"00a7.db")
    assert point(volume, folder) == "sync snap; unsynced: renaming snap/tmp# to snap/#.db"
    volume.sync_folder(folder)
    volume.write(file, 4, b"more")
    assert point(volume, file) == "sync snap/#.db"
    volume.resize(file, 0)
    assert point(volume, ROOT) == "sync .; unsynced: truncation of snap/#.db"


@pytest.mark.parametrize(
    ("point", "matches"),
    [
        ("sync db; unsynced: new data of a, removing b", True),
        ("sync db; unsynced: removing b", True),
        ("sync db", True),
        ("unsynced: new data of a", True),
        ("sync wal; unsynced: removing b", False),
        ("sync db; unsynced: removing b, removing c", False),
        ("unsynced: new data of", False),
    ],
)
def test_a_call_is_at_a_point_that_lists_less(point, matches):
    assert sent("sync db; unsynced: new data of a, removing b").is_at(sent(point)) == matches


@pytest.mark.parametrize(
    ("path", "name"),
    [
        ("_js_/S-R3F-xKqPzRwB/tav.idx", "_js_/S-R#F-#/tav.idx"),
        ("_js_/S-R3F-9mQ4tZxA/tav.idx", "_js_/S-R#F-#/tav.idx"),
        ("meta.tmpk3x9zq_", "meta.#_"),
        ("version-2/acceptedEpoch.tmp", "version-#/acceptedEpoch.tmp"),
        ("MANIFEST-000005", "MANIFEST-#"),
        ("ib_logfile0", "ib_logfile#"),
    ],
)
def test_random_names_are_left_out_and_words_stay(path, name):
    assert without_numbers(path) == without_numbers(name) == name


def test_a_point_that_an_earlier_release_stored_still_matches():
    assert describe_call(Volume(MemoryStore()), "sync", "RocksDB/7.log").point.is_at(sent("sync RocksDB/#.log"))


def test_points_beyond_the_limit_are_not_recorded_but_known_ones_still_count(monkeypatch):
    monkeypatch.setattr(crash_points, "MAX_POINTS", 2)
    occurrences = Occurrences()
    for path in "abca":
        occurrences.add(read_point("sync", path))
    assert [(each["point"]["path"], each["count"]) for each in occurrences.to_json()] == [("a", 2), ("b", 1)]
