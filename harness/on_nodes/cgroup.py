"""Reads the limits of the node's container, and lets it run out of memory."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import NamedTuple

from raftstorm.harness.on_nodes.server_processes import send_signal, state_of

ROOT = Path("/sys/fs/cgroup")


class CgroupStats(NamedTuple):
    """`quota_us` is per 100 ms period, and `throttled` counts exhausted periods."""

    quota_us: int | None
    throttled: int
    limit_bytes: int
    used_bytes: int
    oom_kills: int
    machine_bytes: int
    """The machine's memory: a limit of this or more is no limit."""

    @property
    def memory_limited(self) -> bool:
        return self.limit_bytes < self.machine_bytes


_VERSION_2 = ("cpu.max", "cpu.stat", "memory.max", "memory.current", "memory.events")
_VERSION_1 = (
    "cpu/cpu.cfs_quota_us",
    "cpu/cpu.stat",
    "memory/memory.limit_in_bytes",
    "memory/memory.usage_in_bytes",
    "memory/memory.oom_control",
)


def read_stats() -> CgroupStats:
    names = _VERSION_2 if (ROOT / _VERSION_2[0]).exists() else _VERSION_1
    quota, cpu, limit, used, events = ((ROOT / name).read_text().split() for name in names)
    machine_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return CgroupStats(
        quota_us=None if quota[0] in ("max", "-1") else int(quota[0]),
        throttled=_counter(cpu, "nr_throttled"),
        limit_bytes=machine_bytes if limit[0] == "max" else int(limit[0]),
        used_bytes=int(used[0]),
        oom_kills=_counter(events, "oom_kill"),
        machine_bytes=machine_bytes,
    )


def _counter(words: list[str], name: str) -> int:
    return int(words[words.index(name) + 1]) if name in words else 0


def exhaust_memory(python: str, hog: str, pid: int, limit_bytes: int) -> tuple[CgroupStats, str, str]:
    """Runs the program `hog` (memory_hog.py). Returns the cgroup, the server's state and that program's output."""
    send_signal("STOP", [pid])
    try:
        command = [python, "-S", "-E", "-", str(pid), str(limit_bytes)]
        result = subprocess.run(command, input=hog, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    finally:
        send_signal("CONT", [pid])
    return read_stats(), state_of(pid), result.stdout.strip()
