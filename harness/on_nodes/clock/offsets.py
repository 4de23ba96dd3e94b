"""Sets a node's clock offset, and reads what the server has seen. `directory` is that of the clock launcher."""

from __future__ import annotations

import os
import time

from raftstorm.harness.on_nodes.clock.offset_files import Control
from raftstorm.harness.on_nodes.clock.serving import unskewed_servers


def set_offset(directory: str, offset_ns: int) -> None:
    Control(directory).set_offset(offset_ns)


def read_offset(directory: str, timeout_s: float) -> int | None:
    """Returns the offset that the server records when it next reads a clock, or None if it does not in time."""
    Control(directory).request_record()
    return await_offset(directory, timeout_s)


def await_offset(directory: str, timeout_s: float) -> int | None:
    """Continues a `read_offset` that has timed out."""
    return Control(directory).wait_record(timeout_s)


def list_unskewed(directory: str) -> list[tuple[int, str]]:
    """Returns the pid and the name of each process that serves clients with the true clock."""
    return [(process.pid, process.name) for process in unskewed_servers(os.path.realpath(directory))]


def epoch_ns() -> int:
    """Returns the kernel's wall clock less its monotonic clock. This thread can be preempted, so it tries often."""
    readings = [(time.monotonic_ns(), time.time_ns(), time.monotonic_ns()) for _ in range(20)]
    before, wall, after = min(readings, key=lambda reading: reading[2] - reading[0])
    return wall - (before + after) // 2
