"""How calls are named, and which lost names ext4 would have kept."""

import stat
from random import Random

import pytest

from raftstorm.node_image.disk.crash_points import Call, describe_call, without_numbers
from raftstorm.node_image.disk.volume import ROOT, Node, Volume
from tests.node_image.disk.memory_store import MemoryStore


def point(volume, inode):
    return describe_call(volume, "sync", volume.path(inode)).point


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
    assert Call("sync", "db", "sync db; unsynced: new data of a, removing b").is_at(point) == matches


def test_an_outage_tells_which_names_ext4_would_have_kept():
    outcomes = set()
    for seed in range(30):
        volume = Volume(MemoryStore())
        file = volume.create(ROOT, b"synced", Node(stat.S_IFREG))
        volume.write(file, 0, b"data")
        volume.sync_file(file)
        volume.create(ROOT, b"later", Node(stat.S_IFREG))
        outage = volume.lose_power(Random(seed))
        outcomes.add((len(outage.names), *outage.kept_by_ext4))
    assert outcomes == {(0,), (1,), (2, "creating synced")}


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
    assert Call("sync", "", without_numbers("sync RocksDB/7.log")).is_at("sync RocksDB/#.log")
