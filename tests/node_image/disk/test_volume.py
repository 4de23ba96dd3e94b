"""The volume under crashes, compared with a model that remembers every past state."""

from __future__ import annotations

import errno
import stat
from collections.abc import Callable
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule, run_state_machine_as_test

from raftstorm.node_image.disk.corruption import damage, repair
from raftstorm.node_image.disk.namespace import Inode
from raftstorm.node_image.disk.node import Node
from raftstorm.node_image.disk.volume import ROOT, Volume
from tests.node_image.disk.memory_store import MemoryStore
from tests.sampling import sizes

NAMES = st.sampled_from([b"a", b"b", b"c"])
SEEDS = st.integers(0, 1 << 32)
Tree = dict[bytes, Inode]


def volume() -> Volume:
    return Volume(MemoryStore())


def make(disk: Volume, name: bytes, folder: Inode = ROOT) -> Inode:
    return disk.create(folder, name, Node(stat.S_IFREG | 0o644))


def durable(disk: Volume, name: bytes, content: bytes) -> Inode:
    inode = make(disk, name)
    disk.write(inode, 0, content)
    disk.sync_file(inode)
    disk.sync_folder(ROOT)
    return inode


def content(disk: Volume, inode: Inode) -> bytes:
    return disk.read(inode, 0, 1 << 20)


class VolumeFuzzer(RuleBasedStateMachine):
    """Applies random operations to one directory, and tracks every state that it and its files have had since their
    last sync."""

    def __init__(self) -> None:
        super().__init__()
        self.disk = volume()
        self.tree: Tree = {}
        self.trees: list[Tree] = [{}]
        self.contents: dict[Inode, bytes] = {}
        self.failed: set[Inode] = set()
        self.since: dict[Inode, list[bytes]] = {}

    def step(self) -> None:
        self.trees.append(dict(self.tree))

    def change(self, inode: Inode, new: bytes) -> None:
        self.contents[inode] = new
        self.since[inode].append(new)

    @rule(name=NAMES)
    def create(self, name: bytes) -> None:
        if name in self.tree:
            with pytest.raises(FileExistsError):
                make(self.disk, name)
            return
        inode = self.tree[name] = make(self.disk, name)
        self.contents[inode], self.since[inode] = b"", [b""]
        self.step()

    @precondition(lambda self: self.tree)
    @rule(data=st.data(), offset=st.integers(0, 2000), written=st.binary(min_size=1, max_size=900))
    def write(self, data: st.DataObject, offset: int, written: bytes) -> None:
        inode = data.draw(st.sampled_from(sorted(self.tree.values())))
        self.disk.write(inode, offset, written)
        self.failed.discard(inode)  # these files have one page, which is now dirty again
        self.change(
            inode,
            self.contents[inode].ljust(offset, b"\0")[:offset]
            + written
            + self.contents[inode][offset + len(written) :],
        )

    @precondition(lambda self: self.tree)
    @rule(data=st.data(), size=st.integers(0, 2000))
    def resize(self, data: st.DataObject, size: int) -> None:
        inode = data.draw(st.sampled_from(sorted(self.tree.values())))
        self.disk.resize(inode, size)
        self.change(inode, self.contents[inode][:size].ljust(size, b"\0"))

    @precondition(lambda self: self.tree)
    @rule(data=st.data(), new=NAMES)
    def rename(self, data: st.DataObject, new: bytes) -> None:
        old = data.draw(st.sampled_from(sorted(self.tree)))
        self.disk.rename(ROOT, old, ROOT, new)
        if old != new:
            self.tree[new] = self.tree.pop(old)
            self.step()

    @precondition(lambda self: self.tree)
    @rule(data=st.data())
    def remove(self, data: st.DataObject) -> None:
        name = data.draw(st.sampled_from(sorted(self.tree)))
        self.disk.unlink(ROOT, name)
        del self.tree[name]
        self.step()

    @precondition(lambda self: self.tree)
    @rule(data=st.data())
    def fsync(self, data: st.DataObject) -> None:
        inode = data.draw(st.sampled_from(sorted(self.tree.values())))
        self.disk.sync_file(inode)
        if inode not in self.failed:
            self.since[inode] = [self.contents[inode]]

    @rule()
    def fsync_folder(self) -> None:
        self.disk.sync_folder(ROOT)
        self.trees = [dict(self.tree)]

    @precondition(lambda self: self.tree)
    @rule(data=st.data())
    def failed_fsync(self, data: st.DataObject) -> None:
        inode = data.draw(st.sampled_from(sorted(self.tree.values())))
        self.disk.fail_sync(inode)
        self.failed.add(inode)

    @rule(seed=SEEDS, tear=st.booleans())
    def lose_power(self, seed: int, tear: bool) -> None:
        outage = self.disk.lose_power(Random(seed), tear=tear)
        tree = dict(self.disk.entries(ROOT))
        assert tree in self.trees, "the directory is in a state that never existed"
        assert outage.names or tree == self.trees[-1], "a lost directory change was not reported"
        for inode in tree.values():
            left, states = content(self.disk, inode), self.since[inode]
            if len(states) == 1:
                assert left == states[0], "synced data was lost"
            for position, byte in enumerate(left):
                assert byte in {0} | {state[position] for state in states if position < len(state)}
            self.contents[inode], self.since[inode] = left, [left]
        self.tree, self.trees = tree, [dict(tree)]

    @invariant()
    def check_visible_state(self) -> None:
        assert dict(self.disk.entries(ROOT)) == self.tree
        for inode in self.tree.values():
            assert content(self.disk, inode) == self.contents[inode]
            assert self.disk.node(inode).size == len(self.contents[inode])


@pytest.mark.heavy
@sizes("examples", 25, slow=100)
def test_random_operations_match_the_model(examples: int) -> None:
    run_state_machine_as_test(VolumeFuzzer, settings=settings(max_examples=examples))


@given(SEEDS, st.binary(min_size=1, max_size=3000))
def test_file_synced_with_its_directory_survives(seed: int, written: bytes) -> None:
    disk = volume()
    inode = durable(disk, b"a", written)
    outage = disk.lose_power(Random(seed))
    assert (outage.lost_bytes, outage.names, content(disk, inode)) == (0, [], written)


def outcomes(
    operations: Callable[[Volume], object], seeds: int = 40, strict: bool = False
) -> set[tuple[tuple[bytes, bytes], ...]]:
    """Returns the trees of names and contents that power failures can leave after the given operations."""
    found = set()
    for seed in range(seeds):
        disk = volume()
        operations(disk)
        disk.lose_power(Random(seed), strict=strict)
        found.add(tuple((name, content(disk, inode)) for name, inode in disk.entries(ROOT)))
    return found


def test_synced_file_in_an_unsynced_directory_may_vanish_only_under_posix() -> None:
    def create(disk: Volume) -> None:
        inode = make(disk, b"a")
        disk.write(inode, 0, b"x")
        disk.sync_file(inode)

    assert outcomes(create, strict=True) == {(), ((b"a", b"x"),)}
    assert outcomes(create) == {((b"a", b"x"),)}


def test_zeros_in_a_rewritten_file_are_reported() -> None:
    disk = volume()
    inode = durable(disk, b"a", b"old state")
    disk.resize(inode, 0)
    disk.write(inode, 0, b"new state")
    [loss] = disk.lose_power(Random(1), tear=True).files
    assert (content(disk, inode), loss.left_zeros) == (bytes(9), True)


@pytest.mark.parametrize("seed", range(8))
def test_an_overwrite_does_not_hide_the_zeros_of_a_torn_append(seed: int) -> None:
    disk = volume()
    inode = durable(disk, b"a", b"x" * 512)
    disk.write(inode, 0, b"y" * 512)
    disk.write(inode, 512, b"z" * 1024)
    [loss] = disk.lose_power(Random(seed), tear="sector").files
    assert (content(disk, inode).count(0), loss.left_zeros) == (512, True)


def test_rename_is_atomic() -> None:
    def replace(disk: Volume) -> None:
        durable(disk, b"a", b"old")
        disk.rename(ROOT, b"tmp", ROOT, b"a") if durable(disk, b"tmp", b"new") else None

    assert outcomes(replace) == {((b"a", b"old"), (b"tmp", b"new")), ((b"a", b"new"),)}


def test_rename_of_an_unsynced_file_may_leave_it_empty() -> None:
    def replace(disk: Volume) -> None:
        durable(disk, b"a", b"old")
        disk.write(make(disk, b"tmp"), 0, b"new")
        disk.rename(ROOT, b"tmp", ROOT, b"a")
        disk.sync_folder(ROOT)

    assert ((b"a", b""),) in outcomes(replace)


def test_removed_file_may_reappear() -> None:
    def remove(disk: Volume) -> None:
        durable(disk, b"a", b"x")
        disk.unlink(ROOT, b"a")

    assert outcomes(remove) == {(), ((b"a", b"x"),)}


def test_failed_sync_leaves_its_changes_readable_until_the_power_fails() -> None:
    disk = volume()
    inode = durable(disk, b"a", b"old")
    disk.write(inode, 0, b"new")
    disk.fail_sync(inode)
    assert not disk.is_dirty(inode)
    disk.sync_file(inode)
    assert content(disk, inode) == b"new"
    assert disk.lose_power(Random(1)).lost_bytes == 3
    assert content(disk, inode) == b"old"


def test_exchange_is_atomic() -> None:
    def exchange(disk: Volume) -> None:
        durable(disk, b"a", b"1")
        durable(disk, b"b", b"2")
        disk.exchange(ROOT, b"a", ROOT, b"b")

    assert outcomes(exchange) == {((b"a", b"1"), (b"b", b"2")), ((b"b", b"1"), (b"a", b"2"))}


def test_unlinked_file_exists_until_it_is_closed() -> None:
    disk = volume()
    inode = durable(disk, b"a", b"x")
    disk.opened(inode)
    disk.unlink(ROOT, b"a")
    disk.sync_folder(ROOT)
    assert content(disk, inode) == b"x"
    disk.closed(inode)
    with pytest.raises(OSError, match="Stale") as raised:
        disk.node(inode)
    assert raised.value.errno == errno.ESTALE
    assert isinstance(disk.store, MemoryStore)
    assert disk.store.files == {}


def test_lost_directory_takes_its_contents_with_it() -> None:
    disk = volume()
    folder = disk.create(ROOT, b"d", Node(stat.S_IFDIR | 0o755))
    make(disk, b"f", folder)
    disk.sync_folder(folder)
    with pytest.raises(OSError, match="not empty"):
        disk.rmdir(ROOT, b"d")
    assert sorted(disk.paths().values()) == ["d", "d/f"]
    disk.unlink(folder, b"f")
    disk.rmdir(ROOT, b"d")
    disk.sync_folder(ROOT)
    with pytest.raises(OSError, match="Stale"):
        disk.node(folder)


def test_bit_flip_changes_one_bit_and_can_be_repaired() -> None:
    disk = volume()
    inode = durable(disk, b"1", b"first")
    done = damage(disk, "1", 3, 1)
    assert content(disk, inode) == b"firqt"
    assert done.to_json() == {"file": "1", "byte": 3, "was": ord("s"), "is": ord("q")}
    assert repair(disk, done)
    assert content(disk, inode) == b"first"


@pytest.mark.parametrize("byte", [0, 3])
def test_truncation_can_be_repaired(byte: int) -> None:
    disk = volume()
    inode = durable(disk, b"1", b"first")
    done = damage(disk, "1", byte, None)
    assert content(disk, inode) == b"first"[:byte]
    assert done.to_json() == {"file": "1", "size_bytes": byte, "lost_bytes": 5 - byte}
    assert repair(disk, done)
    assert content(disk, inode) == b"first"


@pytest.mark.parametrize(("path", "byte"), [("0", 0), ("1", 5), ("2", 0), ("3", 0)])
def test_only_durable_bytes_can_be_damaged(path: str, byte: int) -> None:
    """Missing bytes and files with unsynced changes are rejected."""
    disk = volume()
    durable(disk, b"1", b"first")
    disk.write(durable(disk, b"3", b"third"), 5, b"more")
    disk.write(make(disk, b"2"), 0, b"second")
    with pytest.raises(ValueError, match=f"no durable data at byte {byte} of {path}"):
        damage(disk, path, byte, None)


def test_settled_size_excludes_the_last_sync() -> None:
    disk = volume()
    inode = durable(disk, b"1", b"first")

    def settled() -> int:
        [file] = disk.durable_files()
        return file.settled

    assert settled() == 0
    disk.write(inode, 5, b"second")
    disk.sync_file(inode)
    assert settled() == 5
    disk.sync_file(inode)
    assert settled() == 5, "nothing was new"
    disk.resize(inode, 8)
    disk.sync_file(inode)
    assert settled() == 0, "the end is an older one"
    disk.write(inode, 8, b"third")
    disk.sync_file(inode)
    assert settled() == 8
    disk.write(inode, 13, b"fourth")
    disk.lose_power(Random(1))
    assert settled() == 0, "the end may be torn"


def test_rewritten_file_is_not_repaired() -> None:
    disk = volume()
    inode = durable(disk, b"1", b"x" * 100)
    done = damage(disk, "1", 40, 3)
    disk.write(inode, 0, b"y" * 100)
    disk.sync_file(inode)
    assert not repair(disk, done)
    assert content(disk, inode) == b"y" * 100


@pytest.mark.parametrize("seed", range(20))
def test_a_power_failure_can_lose_all_that_is_unsynced(seed: int) -> None:
    disk = volume()
    inode = durable(disk, b"log", b"synced")
    disk.write(inode, 6, b" and not synced")
    make(disk, b"new")
    disk.lose_power(Random(seed), lose_all=True)
    assert (content(disk, inode), [name for name, _ in disk.entries(ROOT)]) == (b"synced", [b"log"])
