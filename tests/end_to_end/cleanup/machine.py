"""Snapshots the state that a run must leave unchanged: firewall, network devices, clock and processes.

Other tests run concurrently, so Docker's own resources are ignored, and files and processes are matched by owner.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import time
from pathlib import Path

import msgspec

CLOCK_S = 0.25
"""The tolerated drift between the wall and the monotonic clock, which NTP causes."""

_OTHERS = re.compile(r"DOCKER|docker0|br-[0-9a-f]{12}|veth|MASQUERADE|^[*#]|^COMMIT|^:\S+ ACCEPT")
"""Docker's own resources, and the empty iptables tables that merely listing them creates."""
_COMMANDS = {
    "firewall": ["iptables-save"],
    "devices": ["ip", "-o", "link"],
    "disciplines": ["tc", "qdisc", "show"],
}


class Machine(msgspec.Struct, frozen=True):
    printed: dict[str, list[str]]
    """Empty for state that this user cannot read, and therefore cannot change either."""
    epoch_s: float
    """The wall clock minus the monotonic clock."""


def machine() -> Machine:
    return Machine({what: _lines(words) for what, words in _COMMANDS.items()}, time.time() - time.monotonic())


def check_unchanged(before: Machine) -> None:
    now = machine()
    assert now.printed == before.printed
    assert abs(now.epoch_s - before.epoch_s) < CLOCK_S


def _lines(words: list[str]) -> list[str]:
    """Return a command's output lines without counters."""
    if os.geteuid() != 0 or shutil.which(words[0]) is None:
        return []
    output = subprocess.run(words, capture_output=True, text=True, check=True).stdout
    return [re.sub(r"\[\d+:\d+\]| refcnt \d+", "", line) for line in output.splitlines() if not _OTHERS.search(line)]


def processes_of(name: str) -> dict[int, str]:
    """Return the other live processes whose arguments or environment name the run, by pid."""
    found = {}
    for folder in Path("/proc").iterdir():
        if not folder.name.isdecimal() or int(folder.name) == os.getpid():
            continue
        try:
            command = (folder / "cmdline").read_bytes()
            output = command + (folder / "environ").read_bytes()
        except OSError:
            continue  # it has exited, or belongs to another user
        if name.encode() in output:
            found[int(folder.name)] = command.replace(b"\0", b" ").decode(errors="replace").strip()
    return found


def shared_memory() -> dict[str, int]:
    """Return libfaketime's shared memory files and the pids that own them."""
    return {path.name: int(path.name.rpartition("_")[2]) for path in Path("/dev/shm").glob("*faketime_*_*")}
