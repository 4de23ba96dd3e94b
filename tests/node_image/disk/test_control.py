"""Commands and FUSE handlers together, without a mount."""

import errno
import os
import socket
import stat
import time
from types import SimpleNamespace

import pytest

from raftstorm.node_image.disk import control, event_loop, filesystem, fuse, held_calls
from raftstorm.node_image.disk.control import Control
from raftstorm.node_image.disk.event_loop import EventLoop
from raftstorm.node_image.disk.filesystem import PROBE, PROBE_NAME, FileSystem
from raftstorm.node_image.disk.volume import ROOT, Volume
from tests.node_image.disk.memory_store import MemoryStore

WAITING, SERVER, ENDED_SERVER = "waiting", 17, 18
FILE = stat.S_IFREG | 0o644


class Disk:
    """It has a clock of its own, and one open, durable file, "log"."""

    def __init__(self, monkeypatch, tmp_path):
        self.now, self.killed, self.stop_file = 0.0, [], tmp_path / "stop"
        for module in (event_loop, filesystem, held_calls):
            monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: self.now, time_ns=time.time_ns))
        monkeypatch.setattr(filesystem, "kill_server", self._kill)
        self.loop, self.files = EventLoop(), FileSystem(Volume(MemoryStore()), str(tmp_path))
        self.volume, self.control = self.files.volume, Control(self.loop, self.files)
        self.log, self.handle = self.create(b"log")
        self.write(b"old")
        self.sync()
        self.call("fsyncdir", ROOT)

    def _kill(self, pid, while_stopped):
        if pid == ENDED_SERVER:
            raise ProcessLookupError
        while_stopped()
        self.killed.append(pid)

    def start(self, coroutine):
        """Returns an object whose `result` becomes the response, or the name of the error."""
        outcome = SimpleNamespace(result=WAITING)

        async def run():
            try:
                outcome.result = await coroutine
            except (OSError, ValueError) as error:
                outcome.result = errno.errorcode.get(getattr(error, "errno", None), type(error).__name__)

        self.loop.start(run())
        self.loop._resume_tasks()
        return outcome

    def wait(self, seconds):
        for _ in range(round(seconds * 4)):
            self.now += 0.25
            self.loop._resume_tasks()

    def call(self, name, *arguments):
        return self.start(getattr(self.files, name)(*arguments))

    def do(self, do, **fields):
        return self.start(self.control._execute({"do": do, **fields}))

    def open(self, inode):
        return fuse.OPENED.unpack(self.call("open", inode).result)[0]

    def create(self, name):
        self.call("mknod", ROOT, FILE, name, 0, 0)
        return self.volume.lookup(ROOT, name), self.open(self.volume.lookup(ROOT, name))

    def write(self, data, offset=0, origin=0, flags=0):
        return self.call("write", self.log, self.handle, offset, origin, flags, data)

    def sync(self):
        return self.call("fsync", self.log, self.handle, 0)

    def cut(self, **fields):
        return self.do("cut", **{"pid": SERVER, "seed": 1, "after": None, "tear": False, "within_s": 2, **fields})

    def watch(self, **fields):
        defaults = {"call": None, "path": None, "among": [], "not_among": [], "skip": 0, "hold": True, "within_s": 60}
        return self.do("watch", **{**defaults, "stop_file": str(self.stop_file), "pid_file": "none", **fields})

    @property
    def stored(self):
        return self.volume.store.files[self.log]


@pytest.fixture
def disk(monkeypatch, tmp_path):
    disk = Disk(monkeypatch, tmp_path)
    yield disk
    for task in disk.loop._waiting:
        task.close()


def test_without_power_every_call_fails_and_old_handles_stay_dead(disk):
    disk.write(b"new")
    outage = disk.cut().result
    assert outage["lost_bytes"] + outage["kept_bytes"] == 3
    assert (outage["semantics"], "at_work" in outage, disk.killed) == ("linux", False, [SERVER])
    assert disk.call("mknod", ROOT, FILE, b"a", 0, 0).result == "EIO"
    assert disk.call("write", PROBE, 0, 0, 0, 0, b"x").result == "EIO"
    assert disk.do("set").result["off"]
    assert disk.do("status").result["off"]
    assert not disk.do("power").result["off"]
    calls = [disk.write(b"x"), disk.sync(), disk.call("read", disk.log, disk.handle, 0, 3)]
    assert [each.result for each in (*calls, disk.call("fallocate", disk.log, disk.handle, 0, 1, 0))] == ["EIO"] * 4
    disk.write(b"x", origin=fuse.WRITE_FROM_CACHE)
    assert not disk.volume.is_dirty(disk.log)


def test_attributes_cannot_change_without_power(disk):
    def chmod():
        return disk.call("setattr", disk.log, fuse.SET_MODE, 0, 0, 0, stat.S_IFREG | 0o600, 0, 0).result

    disk.cut()
    assert (chmod(), disk.volume.node(disk.log).mode) == ("EIO", FILE)
    disk.do("power")
    chmod()
    assert disk.volume.node(disk.log).mode == stat.S_IFREG | 0o600


def test_a_strict_cut_reports_records_and_leaves_out_removed_files_first(disk):
    for number in range(300):
        disk.create(b"%d" % number)
        disk.call("unlink", ROOT, b"%d" % number)
    disk.call("rename", ROOT, ROOT, b"log", b"new")
    disk.sync()
    outage = disk.cut(strict=True).result
    assert (outage["semantics"], len(outage["lost_names"])) == ("posix", 20)
    assert outage["lost_names"][0] == {"kind": "renaming", "path": "new", "source": "log"}
    assert outage["lost_only_under_posix"] == outage["lost_names"]


def test_a_deferred_cut_counts_calls(disk):
    cut = disk.cut(after=2)
    assert [disk.write(b"x").result == "EIO" for _ in range(3)] == [False, False, True]
    assert (cut.result["at_work"], disk.killed) == (True, [SERVER])


def test_a_deferred_cut_comes_anyway(disk):
    cut = disk.cut(after=2)
    disk.wait(2)
    assert (cut.result["at_work"], disk.killed, disk.files.pending_cut) == (False, [SERVER], None)


def test_a_torn_cut_waits_for_a_sync_that_can_be_torn(disk):
    cut = disk.cut(tear=True)
    disk.sync()
    disk.write(b"x" * 100, 3)
    disk.write(b"x" * 100, 103)
    assert cut.result == WAITING
    assert disk.sync().result == "EIO"
    assert 100 <= disk.stored.count(b"x") < 200
    assert len(disk.stored) > 103
    assert cut.result["files"][0]["left_zeros"] == (0 in disk.stored)


@pytest.mark.parametrize("seed", range(8))
def test_a_cut_that_drops_a_sector_always_leaves_zeros(disk, seed):
    cut = disk.cut(tear="sector", seed=seed)
    disk.write(b"x" * 100, 3)
    assert disk.sync().result == "EIO"
    assert disk.stored[3:] == bytes(100)
    assert cut.result["files"][0]["left_zeros"]


@pytest.mark.parametrize("cancel", [lambda disk: disk.do("power"), lambda disk: disk.cut(after=9)])
def test_a_deferred_cut_can_be_cancelled(disk, cancel):
    cut = disk.cut(after=0)
    cancel(disk)
    assert (cut.result, disk.write(b"x").result, disk.killed) == ("ValueError", fuse.WRITTEN.pack(1), [])


@pytest.mark.parametrize("wait_s", [0, 2])
def test_a_deferred_cut_of_a_server_that_has_ended_fails_no_call(disk, wait_s):
    cut = disk.cut(after=0, pid=ENDED_SERVER)
    disk.wait(wait_s)
    assert disk.write(b"x").result == fuse.WRITTEN.pack(1)
    assert (cut.result, disk.files.pending_cut) == ("ProcessLookupError" if wait_s else "ValueError", None)


def test_a_held_call_stops_a_sync_that_is_already_in_its_delay(disk):
    disk.do("begin", sync_delay_s=0.5)
    disk.write(b"new")
    sync, watch = disk.sync(), disk.watch(call="create")
    create, probe = disk.call("mknod", ROOT, FILE, b"a", 0, 0), disk.call("fsync", PROBE, disk.open(PROBE), 0)
    disk.wait(2)
    assert (sync.result, create.result, probe.result, disk.stored) == (WAITING, WAITING, None, b"old")
    assert watch.result == {
        "call": "create",
        "path": "a",
        "crash_point": {"call": "create", "path": "a", "unsynced": []},
    }
    disk.stop_file.touch()
    disk.wait(0.25)
    assert (sync.result, disk.stored) == (None, b"new")


@pytest.mark.parametrize("is_restored", [False, True])
def test_calls_that_wait_during_a_power_failure_fail(disk, is_restored):
    disk.do("set", sync_s=1)
    calls = [disk.sync()]
    disk.watch()
    calls += [disk.call("mknod", ROOT, FILE, name, 0, 0) for name in (b"a", b"b")]
    disk.files.lose_power(filesystem.PowerCut(SERVER, disk.files._rng))
    disk.files.faults.off = not is_restored
    disk.wait(2)
    assert [each.result for each in calls] == ["EIO"] * 3


def test_a_cut_names_the_held_call(disk):
    disk.watch()
    disk.write(b"x")
    assert disk.cut().result["crash_point"] == {"call": "write", "path": "log", "unsynced": []}


def test_a_call_is_not_held_forever(disk):
    disk.watch()
    write = disk.write(b"x")
    disk.wait(held_calls.MAX_HOLD_S + 1)
    assert write.result != WAITING


@pytest.mark.parametrize(
    ("fields", "found"),
    [
        ({}, "write log"),
        ({"call": "sync"}, "sync log"),
        ({"skip": 2}, "create d"),
        ({"path": "d"}, "create d"),
        ({"path": "f?"}, "create d/f1"),
        ({"among": [{"call": "create", "path": "d/f7"}]}, "create d/f1"),
        ({"among": [{"unsynced": [{"kind": "creating", "path": "d"}]}]}, "create d/f1"),
        ({"not_among": [{"call": "write", "path": "log"}]}, "sync log"),
        ({"call": "remove"}, ""),
    ],
)
def test_which_call_a_watch_finds(disk, fields, found):
    watch = disk.watch(hold=False, within_s=1, **fields)
    disk.write(b"x")
    disk.sync()
    disk.call("mkdir", ROOT, 0o755, b"d", 0, 0)
    disk.call("mknod", disk.volume.lookup(ROOT, b"d"), FILE, b"f1", 0, 0)
    disk.wait(1.25)
    assert " ".join(list(watch.result.values())[:2]) == found
    assert not disk.files.calls.is_armed


def test_a_stopped_watch_finds_nothing(disk):
    watch = disk.watch()
    disk.stop_file.touch()
    assert disk.write(b"x").result != WAITING
    disk.wait(0.25)
    assert watch.result == {}


@pytest.mark.parametrize("is_held", [False, True])
@pytest.mark.parametrize(("outcome", "result"), [("eio", "EIO"), ("enospc", "ENOSPC"), ("stall", WAITING)])
def test_one_call_is_disturbed(disk, outcome, result, is_held):
    if is_held:
        disk.watch()
        write, disturbed = disk.write(b"x"), disk.do("disturb", outcome=outcome, within_s=1)
    else:
        disturbed, write = disk.do("disturb", outcome=outcome, within_s=1), disk.write(b"x")
    assert (write.result, disturbed.result["call"], disk.sync().result) == (result, "write", None)
    assert disk.do("set").result["stalled"] == (outcome == "stall")
    assert (write.result != WAITING, disk.do("status").result["stalled"]) == (True, 0)


def test_a_stalled_call_does_not_pass_a_held_one(disk):
    disk.do("disturb", outcome="stall", within_s=1)
    write = disk.write(b"x")
    disk.watch()
    disk.sync()
    disk.do("set")
    assert write.result == WAITING


def test_invalid_commands_are_refused(disk):
    assert [disk.do("explode").result, disk.do("disturb", outcome="melt", within_s=1).result] == ["ValueError"] * 2


@pytest.mark.parametrize(
    ("fault", "results"),
    [
        ("no_space", [None, "ENOSPC", "ENOSPC", "ENOSPC", None, None, None, "ENOSPC", None]),
        ("write_fails", ["EIO", "EIO", "EIO", "EIO", "EIO", None, None, "EIO", None]),
        ("sync_fails", [None, None, None, None, None, "EIO", None, None, "EIO"]),
        ("read_fails", [None, None, None, None, None, None, "EIO", None, None]),
    ],
)
def test_which_calls_a_fault_fails(disk, fault, results):
    disk.do("set", **{fault: True})
    calls = [
        disk.write(b"x"),
        disk.write(b"x", 4096),
        disk.call("mknod", ROOT, FILE, b"a", 0, 0),
        disk.call("fallocate", disk.log, disk.handle, 8192, 1, 0),
        disk.call("fallocate", disk.log, disk.handle, 20000, 1, filesystem.PUNCH_HOLE | filesystem.KEEP_SIZE),
        disk.call("fsyncdir", ROOT),
        disk.call("read", disk.log, disk.handle, 0, 1),
        disk.call("write", PROBE, 0, 0, 0, 0, b"x"),
        disk.call("fsync", PROBE, disk.open(PROBE), 0),
    ]
    assert [each.result if isinstance(each.result, str) else None for each in calls] == results


def test_a_failed_write_of_a_mapping_is_reported_once_by_a_later_descriptor(disk):
    disk.do("set", write_fails=True)
    assert disk.write(b"new", origin=fuse.WRITE_FROM_CACHE).result == fuse.WRITTEN.pack(3)
    disk.do("set")
    results = [disk.call("fsync", disk.log, disk.open(disk.log), 0).result for _ in range(2)]
    assert (results, disk.stored) == (["EIO", None], b"old")


def test_syncs_are_delayed_and_counted(disk):
    disk.do("begin", sync_delay_s=1)
    assert disk.sync().result is None, "a file without changes takes no time"
    disk.do("set", sync_s=2)
    disk.write(b"new")
    sync = disk.sync()
    disk.wait(2)
    assert sync.result == WAITING
    disk.wait(2)
    status = disk.do("set", sync_fails=True).result
    assert (status["syncs"], status["syncs_failed"], 2 < status["slowest_sync_s"] < 4) == (1, 0, True)
    disk.sync()
    assert disk.do("status").result["syncs_failed"] == 1
    assert [
        (each["point"]["call"], each["count"], len(each["ages_s"])) for each in disk.do("points").result["points"]
    ] == [
        ("sync", 3, 3),
        ("write", 1, 1),
    ]


@pytest.mark.parametrize(
    "block",
    [
        None,
        lambda disk: disk.do("set", sync_fails=True),
        lambda disk: disk.do("set", write_fails=True),
        lambda disk: (disk.watch(), disk.sync()),
        lambda disk: (disk.do("disturb", outcome="stall", within_s=1), disk.sync()),
    ],
)
def test_old_changes_are_written_back_unless_the_disk_is_blocked(disk, block):
    disk.write(b"new")
    for _ in range(filesystem.WRITE_BACK_AGE_S):
        disk.files.write_back()
    assert disk.stored == b"old"
    if block:
        block(disk)
    disk.files.write_back()
    assert disk.stored == (b"old" if block else b"new")


def test_a_path_follows_renames_and_power_failures(disk):
    paths = [disk.volume.path(disk.log)]
    disk.call("rename", ROOT, ROOT, b"log", b"new")
    paths.append(disk.volume.path(disk.log))
    disk.cut()
    assert [*paths, disk.volume.path(disk.log)] == ["log", "new", "log"]


def test_damage_is_listed_and_repaired(disk):
    assert disk.do("files").result == {"files": [["log", 3, 0]]}
    for byte in (0, 1):
        disk.do("damage", path="log", byte=byte, bit=0)
    assert (disk.stored, disk.do("status").result["damaged"]) == (b"nmd", ["log", "log"])
    assert (disk.do("repair").result, disk.stored) == ({"repaired": ["log", "log"]}, b"old")


def test_names_and_attributes(disk):
    disk.call("mkdir", ROOT, stat.S_ISGID | 0o755, b"d", 1, 2)
    folder = disk.volume.lookup(ROOT, b"d")
    disk.call("mkdir", folder, 0o700, b"e", 3, 4)
    inner = disk.volume.node(disk.volume.lookup(folder, b"e"))
    assert (inner.mode, inner.uid, inner.gid) == (stat.S_IFDIR | stat.S_ISGID | 0o700, 3, 2)
    calls = [
        disk.call("mknod", ROOT, stat.S_IFCHR, b"c", 0, 0),
        disk.call("mknod", ROOT, stat.S_IFBLK, b"b", 0, 0),
        disk.call("link", ROOT, folder, b"other"),
        disk.call("link", ROOT, disk.log, b"d"),
        disk.call("mknod", disk.log, FILE, b"a", 0, 0),
        disk.call("unlink", ROOT, b"d"),
        disk.call("rmdir", ROOT, b"log"),
        disk.call("rename", ROOT, ROOT, b"log", b"d"),
        disk.call("rename", folder, ROOT, b"e", b"d"),
        disk.call("rename2", ROOT, ROOT, 4, b"log", b"a"),
        disk.call("tmpfile", ROOT),
        disk.call("setxattr", ROOT, b"system.acl"),
        disk.call("rmdir", folder, b"e"),
        disk.call("lookup", folder, b"e"),
    ]
    unsupported = errno.errorcode[errno.EOPNOTSUPP]
    expected = ["EPERM"] * 3 + ["EEXIST", "ENOTDIR", "EISDIR", "ENOTDIR", "EISDIR", "ENOTEMPTY"]
    assert [each.result for each in calls] == [*expected, *[unsupported] * 3, None, "ENOENT"]
    assert list(disk.files.unsupported) == ["RENAME_WHITEOUT", "O_TMPFILE"]
    assert disk.call("lookup", ROOT, PROBE_NAME).result[:8] == PROBE.to_bytes(8, "little")


def test_a_removed_file_is_freed_when_its_handle_is_released(disk):
    disk.call("unlink", ROOT, b"log")
    disk.call("fsyncdir", ROOT)
    assert disk.stored == b"old"
    disk.call("release", disk.log, disk.handle)
    assert disk.volume.store.files == {}


def test_an_asynchronous_direct_write_syncs_itself(disk):
    disk.write(b"new", flags=os.O_DIRECT | os.O_DSYNC)
    assert disk.stored == b"new"


def test_a_listing_does_not_shift_until_it_is_rewound(disk):
    disk.create(b"last")
    handle = disk.open(ROOT)
    assert b"log" in disk.call("readdir", ROOT, handle, 2, 4096).result
    disk.call("unlink", ROOT, b"log")
    assert b"last" in disk.call("readdir", ROOT, handle, 3, 4096).result
    assert b"log" not in disk.call("readdir", ROOT, handle, 0, 4096).result


def attributes(node):
    return node.size, node.mode, node.uid, node.gid, node.mtime_ns


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        (0, (3, FILE, 0, 0, 1)),
        (fuse.SET_SIZE | fuse.SET_MTIME, (9, FILE, 0, 0, 2_000_000_005)),
        (fuse.SET_MODE, (3, stat.S_IFREG, 0, 0, 1)),
        (fuse.SET_UID, (3, FILE, 7, 0, 1)),
        (fuse.SET_GID, (3, FILE, 0, 8, 1)),
    ],
)
def test_only_the_named_attributes_are_set(disk, fields, expected):
    node = disk.volume.node(disk.log)
    node.mtime_ns = 1
    disk.call("setattr", disk.log, fields, 9, 2, 5, stat.S_IFREG, 7, 8)
    assert attributes(node) == expected
    assert node.changed_at == disk.volume.position, "the next fsync has to store it"


@pytest.mark.parametrize(
    ("call", "arguments", "point"),
    [
        ("setattr", lambda d: (d.log, fuse.SET_SIZE, 0, 0, 0, 0, 0, 0), "truncate log"),
        ("fallocate", lambda d: (d.log, d.handle, 0, 9, 0), "truncate log"),
        ("fallocate", lambda d: (d.log, d.handle, 0, 2, 0), "write log"),
        ("link", lambda d: (ROOT, d.log, b"other"), "create other"),
        ("symlink", lambda d: (ROOT, b"other", b"log", 0, 0), "create other"),
        ("unlink", lambda d: (ROOT, b"log"), "remove log"),
        ("rmdir", lambda d: (ROOT, b"log"), "remove log"),
        ("rename", lambda d: (ROOT, ROOT, b"log", b"new"), "rename new"),
    ],
)
def test_every_change_is_a_crash_point(disk, call, arguments, point):
    watch = disk.watch(hold=False)
    disk.call(call, *arguments(disk))
    disk.wait(0.25)
    assert "{call} {path}".format(**watch.result) == point


@pytest.mark.parametrize(
    ("mode", "size", "content", "blocks"),
    [
        (0, 8192, b"old" + bytes(8189), 2),
        (0, 2, b"old", 1),
        (filesystem.KEEP_SIZE, 8192, b"old", 2),
        (filesystem.ZERO_RANGE, 2, b"\0\0d", 1),
        (filesystem.PUNCH_HOLE | filesystem.KEEP_SIZE, 8192, bytes(3), 0),
    ],
)
def test_fallocate_changes_the_size_the_content_or_only_the_blocks(disk, mode, size, content, blocks):
    disk.call("fallocate", disk.log, disk.handle, 0, size, mode)
    assert disk.call("read", disk.log, disk.handle, 0, 9999).result == content
    assert disk.volume.node(disk.log).allocated.size_bytes == blocks * 4096


def test_a_full_disk_has_no_free_blocks_and_allocates_none_twice(disk):
    def free_blocks():
        return fuse.STATISTICS.unpack(disk.call("statfs", ROOT).result)[1]

    assert free_blocks() > 0
    disk.do("set", no_space=True)
    assert (free_blocks(), disk.call("fallocate", disk.log, disk.handle, 0, 9, 0).result) == (0, None)


def test_the_probe_is_neither_stored_nor_cached(disk):
    handle, flags = fuse.OPENED.unpack(disk.call("open", PROBE).result)
    disk.call("write", PROBE, handle, 0, 0, 0, b"x")
    assert (flags, disk.call("read", PROBE, handle, 0, 1).result) == (fuse.OPEN_UNCACHED, b"")
    assert fuse.OPENED.unpack(disk.call("open", disk.log).result)[1] == 0
    disk.do("set", sync_s=1)
    assert disk.call("fsync", PROBE, handle, 0).result == WAITING


def test_a_failed_sync_is_reported_to_each_descriptor_of_its_file_until_the_power_fails(disk):
    second, (other, other_handle) = disk.open(disk.log), disk.create(b"other")
    disk.write(b"new")
    disk.do("disturb", outcome="enospc", within_s=1)
    syncs = [
        disk.sync(),
        disk.sync(),
        disk.call("fsync", disk.log, second, 0),
        disk.call("fsync", other, other_handle, 0),
    ]
    assert [each.result for each in syncs] == ["ENOSPC", None, "ENOSPC", None]
    disk.do("disturb", outcome="eio", within_s=1)
    disk.write(b"new", origin=fuse.WRITE_FROM_CACHE)
    disk.cut()
    disk.do("power")
    assert disk.call("fsync", disk.log, disk.open(disk.log), 0).result is None


@pytest.mark.parametrize(
    ("flags", "stored"), [(os.O_DIRECT, b"old"), (os.O_DSYNC, b"old"), (os.O_DIRECT | os.O_SYNC, b"new")]
)
def test_the_kernel_sends_the_sync_of_other_writes_itself(disk, flags, stored):
    disk.write(b"new", flags=flags)
    assert disk.stored == stored


def test_a_mapped_write_that_was_held_during_a_power_failure_is_dropped(disk):
    disk.watch()
    disk.write(b"new", origin=fuse.WRITE_FROM_CACHE)
    disk.cut()
    assert disk.volume.read(disk.log, 0, 3) == b"old"


@pytest.mark.parametrize(
    ("bit", "change", "is_repaired"),
    [
        (0, lambda disk: None, True),
        (None, lambda disk: None, True),
        (0, lambda disk: disk.call("unlink", ROOT, b"log"), False),
        (0, lambda disk: disk.write(b"x", 2), False),
        (0, lambda disk: (disk.write(b"x", 2), disk.sync()), True),
        (0, lambda disk: (disk.write(b"x", 1), disk.sync()), False),
        (None, lambda disk: (disk.write(b"x", 1), disk.sync()), False),
    ],
)
def test_damage_is_repaired_only_if_the_server_has_left_it_alone(disk, bit, change, is_repaired):
    report = disk.do("damage", path="log", byte=1, bit=bit).result
    assert report == {
        "file": "log",
        **({"byte": 1, "was": 108, "is": 109} if bit == 0 else {"size_bytes": 1, "lost_bytes": 2}),
    }
    change(disk)
    assert disk.do("repair").result == {"repaired": ["log"] * is_repaired}
    assert (disk.stored[1:2] == b"l") is is_repaired


@pytest.mark.parametrize(("call", "can_tear"), [("sync", True), ("write", False)])
def test_a_cut_at_a_held_sync_may_tear_it(disk, monkeypatch, call, can_tear):
    monkeypatch.setattr(control, "TORN_SYNC_PROBABILITY", 1)
    lose_power, tears = disk.volume.lose_power, []
    monkeypatch.setattr(
        disk.volume, "lose_power", lambda rng, **how: tears.append(how["tear"]) or lose_power(rng, **how)
    )
    disk.watch(call=call)
    disk.write(b"new")
    disk.sync()
    disk.cut()
    assert tears == [can_tear]


@pytest.mark.parametrize(("states", "is_held"), [([True, True], True), ([False, False], True), ([True, False], False)])
def test_a_held_call_is_released_when_its_server_is_killed_or_paused(disk, monkeypatch, states, is_held):
    monkeypatch.setattr(held_calls, "_is_running", lambda _: states.pop(0) if len(states) > 1 else states[0])
    disk.watch()
    write = disk.write(b"x")
    disk.wait(1)
    assert (write.result == WAITING) is is_held


@pytest.mark.parametrize(
    ("threads", "is_running"),
    [
        (["State:\tS (sleeping)\nShdPnd:\t0000\n", None], True),
        (["State:\tS (sleeping)\nShdPnd:\t0000\n", "State:\tT (stopped)\nShdPnd:\t0000\n"], False),
        (["State:\tD (disk sleep)\nShdPnd:\t0100\n"], False),
        ([None], False),
    ],
)
def test_a_server_runs_unless_a_thread_is_stopped_or_a_kill_is_pending(tmp_path, monkeypatch, threads, is_running):
    (tmp_path / "pid").write_text("17 started\n")
    for number, status in enumerate(threads):
        (task := tmp_path / f"proc/17/task/{number}").mkdir(parents=True)
        if status:
            (task / "status").write_text(status)
    monkeypatch.setattr(held_calls, "Path", lambda path: tmp_path / path.removeprefix("/"))
    assert (held_calls._is_running("pid"), held_calls._is_running("no-file")) == (is_running, False)


@pytest.mark.parametrize(
    ("sent", "response"),
    [
        (b'{"do": "points"', b'{"error": "the command is incomplete"}\n'),
        (b"{}\n", b'{"error": "\'do\'"}\n'),
        (b'{"do": "begin", "sync_delay_s": 0}\n', b"{}\n"),
    ],
)
def test_a_connection_carries_one_command_and_its_response(disk, monkeypatch, sent, response):
    async def ready(*_):
        pass

    monkeypatch.setattr(disk.loop, "wait_ready", ready)
    ours, theirs = socket.socketpair()
    with ours:
        ours.sendall(sent)
        ours.shutdown(socket.SHUT_WR)
        disk.start(disk.control._handle(theirs))
        assert ours.recv(99) == response


@pytest.mark.parametrize(
    ("change", "at_risk"),
    [
        (lambda d: d.write(b"more", 3), []),
        (lambda d: d.volume.resize(d.log, 1), [("truncation", "log", "")]),
        (lambda d: (d.volume.resize(d.log, 0), d.write(b"new")), [("truncation", "log", "")]),
        (lambda d: d.volume.resize(d.create(b"a")[0], 0), [("creating", "a", "")]),
        (lambda d: d.volume.resize(d.create(b"a")[0], 5), [("new data", "a", "")]),
        (lambda d: (d.volume.resize(d.log, 1), d.volume.unlink(ROOT, b"log")), [("removing", "log", "")]),
        (lambda d: (d.create(b"a"), d.call("rename2", ROOT, ROOT, 2, b"a", b"log")), [("exchanging", "log", "a")]),
    ],
)
def test_whole_files_are_at_risk_before_names_and_appends_are_not_listed(disk, change, at_risk):
    change(disk)
    assert disk.volume.at_risk() == at_risk


def test_only_the_calls_that_a_fault_fails_are_recorded(disk):
    disk.files.note_error(disk.log, errno.ENOENT)
    disk.files.note_error(PROBE, errno.ENOSPC)
    assert (disk.do("status").result["failed_calls"], disk.do("failures").result) == (0, {"ages_s": []})
    disk.do("set", sync_fails=True)
    disk.write(b"new")
    disk.sync()
    assert (disk.do("set").result["failed_calls"], len(disk.do("failures").result["ages_s"])) == (1, 1)
    assert (disk.do("status").result["failed_calls"], len(disk.do("failures").result["ages_s"])) == (0, 1)


@pytest.mark.parametrize("has_synced", [False, True])
def test_a_disk_that_cannot_see_all_syncs_discards_only_after_one_that_it_has_seen(disk, has_synced):
    disk.files.may_sync_unseen = True
    if has_synced:
        disk.sync()
    disk.write(b"new")

    report = disk.cut(lose_all=True).result

    assert report["lost_bytes"] == (3 if has_synced else 0)
    assert ("may_sync_unseen" in report) is not has_synced
