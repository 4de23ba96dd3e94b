"""The write-ahead log of external nodes recovers a prefix of its records that includes all synced ones."""

from __future__ import annotations

from random import Random

import pytest

from raftstorm.harness.simulation.disk import Disk
from raftstorm.harness.simulation.external.protocol import Entry, HardState
from raftstorm.harness.simulation.external.storage import Record, WriteAheadLog


@pytest.mark.parametrize("seed", range(20))
def test_recovery_after_crashes(seed: int) -> None:
    rng = Random(seed)
    disk, wal = Disk(rng), WriteAheadLog({})
    log: list[Entry] = []
    allowed = [(0, log)]
    for term in range(1, 200):
        index = rng.randint(max(len(log) - 1, 1), len(log) + 1)
        log = [*log[: index - 1], Entry(index, term, "command", rng.randbytes(700))]
        wal.append(Record(HardState(term), (log[-1],)))
        allowed.append((term, log))
        if rng.random() < 0.5:
            continue
        write, sync = wal.sync()
        disk.write(write.file, write.data)
        size = disk.begin_sync(sync.file)
        if rng.random() < 0.6:
            disk.synced(sync.file, size)
            for removal in wal.synced():
                disk.remove(removal.file)
            allowed = allowed[-1:]
        else:
            rng.choice([disk.kill, disk.lose_power])()
            wal = WriteAheadLog(disk.read())
            log = list(wal.entries)
            assert (wal.hard_state.term, log) in allowed
