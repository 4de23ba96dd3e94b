"""The content of a simulated disk after crashes, failures and corruption."""

from __future__ import annotations

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftstorm.harness.plugins.node.capabilities import Corruption, DiskFailure, FileKind
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.disk import SECTOR_BYTES, Disk, DiskError
from raftstorm.harness.simulation.machine import Machine
from raftstorm.harness.systems.raft import RaftSystem
from raftstorm.node_image.storage import Corrupt, recover
from tests.harness.simulation.clusters import lead, pass_time, started

SEEDS = range(200)


def disk(seed: int, *, durable: bytes = b"", flushed: bytes = b"", written: bytes = b"") -> Disk:
    """Creates a disk whose file `log` consists of these parts."""
    result = Disk(Random(seed))
    if durable:
        result.write("log", durable)
        result.synced("log", result.begin_sync("log"))
    if flushed:
        result.write("log", flushed)
        result.begin_sync("log")
    if written:
        result.write("log", written)
    return result


def outcomes(crash: str, **parts: bytes) -> set[bytes | None]:
    """Returns the possible contents of the file after the failure. None means that it is gone."""
    after: set[bytes | None] = set()
    for seed in SEEDS:
        crashed = disk(seed, **parts)
        getattr(crashed, crash)()
        after.add(crashed.read().get("log"))
    return after


def test_kill_loses_unflushed_data() -> None:
    assert outcomes("kill", durable=b"dd", flushed=b"hh", written=b"ww") == {b"dd", b"ddhh"}
    assert outcomes("kill", durable=b"dd") == {b"dd"}
    assert outcomes("kill", flushed=b"hh") == {None, b"hh"}
    assert outcomes("kill", written=b"ww") == {None}


def test_recovered_data_survives_later_kills() -> None:
    for seed in SEEDS:
        twice = disk(seed, durable=b"dd", flushed=b"hh")
        twice.kill()
        found = twice.read()
        twice.kill()
        assert twice.read() == found


def test_power_failure_loses_the_page_cache() -> None:
    after = set()
    for seed in SEEDS:
        twice = disk(seed, durable=b"dd", flushed=b"h")
        twice.kill()
        twice.lose_power()
        after.add(twice.read()["log"])
    assert after == {b"dd", b"ddh", b"dd\0"}


def test_power_failure_tears_flushed_data() -> None:
    after = outcomes("lose_power", durable=b"dd", flushed=b"abc", written=b"ww")
    assert {b"dd", b"dda", b"ddab", b"ddabc"} < after
    assert b"dd\0\0\0" in after  # its sector was never written


def test_a_power_failure_loses_single_sectors() -> None:
    """A disk writes in any order, so a sector after a lost one may survive."""
    pages = b"".join(bytes([65 + number]) * SECTOR_BYTES for number in range(4))
    after = {data for data in outcomes("lose_power", flushed=pages) if data is not None}
    assert any(data[:SECTOR_BYTES].count(0) == SECTOR_BYTES and data.count(b"D") for data in after)


@given(st.integers(), st.binary(max_size=1500), st.binary(max_size=1500), st.binary(max_size=20))
def test_durable_bytes_survive_any_crash(seed: int, durable: bytes, flushed: bytes, written: bytes) -> None:
    crashed = disk(seed, durable=durable, flushed=flushed, written=written)
    before = len(durable + flushed + written)
    rng = Random(seed)
    for _ in range(3):
        rng.choice((crashed.kill, crashed.lose_power))()
        data = crashed.read().get("log", b"")
        assert data.startswith(durable)
        assert len(data) <= len(durable + flushed)
        assert all(byte in (0, kept) for byte, kept in zip(data, durable + flushed, strict=False))
    assert crashed.lost_bytes == before - len(data)


def test_a_full_disk_rejects_new_data() -> None:
    full = disk(1, durable=b"dd")
    full.failing.add(DiskFailure.FULL)
    full.write("log", b"more")
    with pytest.raises(DiskError, match="log: no space left on device"):
        full.begin_sync("log")
    with pytest.raises(DiskError, match="snapshot: no space left on device"):
        full.begin_replace("snapshot", b"s")
    full.kill()
    assert full.read() == {"log": b"dd"}
    full.failing.clear()
    full.write("log", b"more")
    full.synced("log", full.begin_sync("log"))
    assert full.read() == {"log": b"ddmore"}


def test_write_and_read_errors() -> None:
    failing = disk(1, durable=b"dd")
    failing.failing = {DiskFailure.WRITES, DiskFailure.READS}
    failing.write("log", b"more")
    with pytest.raises(DiskError, match="log: input/output error"):
        failing.begin_sync("log")
    with pytest.raises(DiskError, match="snapshot: input/output error"):
        failing.begin_replace("snapshot", b"s")
    with pytest.raises(DiskError, match="log: input/output error"):
        failing.read()
    assert Disk(Random(1)).read() == {}, "where there is nothing to read, no read fails"


def test_a_torn_sync_leaves_partial_data() -> None:
    left = set()
    for seed in SEEDS:
        torn = disk(seed, durable=b"dd", flushed=b"hhhh", written=b"w")
        assert torn.can_tear("log")
        torn.lose_power("log")
        left.add(torn.read()["log"])
        assert torn.tears == 1
    assert left == {b"ddh", b"ddhh", b"ddhhh"}
    assert not disk(1, durable=b"dd", flushed=b"h", written=b"www").can_tear("log")
    assert not Disk(Random(1)).can_tear("log")


def test_failed_sync_leaves_durability_unknown() -> None:
    after = set()
    for seed in SEEDS:
        failing = disk(seed, durable=b"dd", flushed=b"hh")
        failing.failing.add(DiskFailure.SYNCS)
        with pytest.raises(DiskError, match="log: input/output error"):
            failing.synced("log", 4)
        failing.kill()
        after.add(failing.read()["log"])
    assert after == {b"dd", b"ddhh"}


def test_replacement_is_atomic() -> None:
    after = set()
    for seed in SEEDS:
        replacing = disk(seed)
        replacing.begin_replace("snapshot", b"old")
        replacing.replaced("snapshot", b"old")
        replacing.begin_replace("snapshot", b"new")
        Random(seed).choice((replacing.kill, replacing.lose_power))()
        after.add(replacing.read()["snapshot"])
    assert after == {b"old", b"new"}


def test_only_power_failure_undoes_recent_removals() -> None:
    after = set()
    for seed in SEEDS:
        for crash in (Disk.kill, Disk.lose_power):
            removing = Disk(Random(seed))
            for name in ("a", "b"):
                removing.write(name, b"x")
                removing.synced(name, removing.begin_sync(name))
            removing.remove("a")
            removing.remove("b")
            crash(removing)
            after.add((crash.__name__, *removing.read()))
    assert after == {("kill",), ("lose_power",), ("lose_power", "b"), ("lose_power", "a", "b")}


def test_a_sync_of_a_new_file_makes_removals_durable() -> None:
    for seed in SEEDS:
        removing = disk(seed, durable=b"x")
        removing.remove("log")
        removing.write("next", b"y")
        removing.synced("next", removing.begin_sync("next"))
        removing.lose_power()
        assert removing.read() == {"next": b"y"}


def test_truncation_is_durable() -> None:
    for seed in SEEDS:
        cut = disk(seed, durable=b"dd", flushed=b"hh")
        cut.truncate("log", 3)
        cut.lose_power()
        assert cut.read() == {"log": b"ddh"}


def killed_with_a_log(cluster: SimulatedCluster) -> Machine:
    """Returns the leader's machine, killed after some writes."""
    machine = lead(cluster)
    for number in range(20):
        write(machine, number)
        pass_time(cluster, 0.02)
    machine.kill()
    return machine


@pytest.mark.heavy
@pytest.mark.parametrize("stored", FileKind)
@pytest.mark.parametrize("corruption", Corruption)
@pytest.mark.parametrize("seed", range(12))
def test_recovery_refuses_corruption_until_repair(seed: int, corruption: Corruption, stored: FileKind) -> None:
    segment_bytes = 200 if seed % 2 or corruption is Corruption.TRUNCATION else 1 << 20
    machine = killed_with_a_log(started(3, seed=seed, snapshot_every_entries=12, segment_bytes=segment_bytes))
    intact = machine.disk.read()
    damage = machine.disk.corrupt(corruption, Random(seed), [RaftSystem.files[stored]])
    assert damage is not None
    assert (damage.file == "snapshot") == (stored is FileKind.SNAPSHOT)
    before, after = intact[damage.file], machine.disk.read()[damage.file]
    if corruption is Corruption.TRUNCATION:
        assert after == before[: damage.byte] != before
    else:
        assert [at for at in range(len(before)) if before[at] != after[at]] == [damage.byte]
        assert (before[damage.byte] ^ after[damage.byte]).bit_count() == 1
    with pytest.raises(Corrupt) as refused:
        recover(machine.disk.read())
    assert refused.value.file == damage.file
    assert refused.value.offset <= damage.byte
    machine.disk.repair(damage)
    assert machine.disk.read() == intact
    assert machine.start()


def write(machine: object, number: int) -> None:
    request = {"id": number, "op": "write", "key": "k", "value": number, "session": "s", "seq": number + 1, "opened": 0}
    machine.submit(lambda node, clocks: node.client_line(1, request, clocks))  # type: ignore[attr-defined]


def test_empty_disk_cannot_be_corrupted() -> None:
    for corruption in Corruption:
        assert Disk(Random(1)).corrupt(corruption, Random(1)) is None
        assert disk(1, flushed=b"h").corrupt(corruption, Random(1)) is None
        assert disk(1, durable=b"only").corrupt(corruption, Random(1)) is None


def test_bit_flip_avoids_the_last_batch() -> None:
    damaged_bytes = set()
    for seed in SEEDS:
        longer = disk(seed, durable=b"old")
        longer.write("log", b"newer")
        longer.synced("log", longer.begin_sync("log"))
        damage = longer.corrupt(Corruption.BIT_FLIP, Random(seed))
        assert damage is not None
        damaged_bytes.add(damage.byte)
        longer.write("log", b"torn")
        longer.begin_sync("log")
        longer.lose_power("log")
        assert longer.corrupt(Corruption.BIT_FLIP, Random(seed)) is None
    assert damaged_bytes == {0, 1, 2}
