"""What of this machine must be as it was before a run: its firewall, its network devices, its clock, its processes.

Others make runs here at the same time, and containers: what comes and goes with theirs is left out. Files and processes
are looked for by whose they are.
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
"""How far the wall clock may go from the monotonic one by itself: it is disciplined."""

_OTHERS = re.compile(r"DOCKER|docker0|br-[0-9a-f]{12}|veth|MASQUERADE|^[*#]|^COMMIT|^:\S+ ACCEPT")
"""What is Docker's own; and tables of the packet filter that are empty: they are there since somebody has looked."""
_LOOKS = {
    "firewall": ["iptables-save"],
    "devices": ["ip", "-o", "link"],
    "disciplines": ["tc", "qdisc", "show"],
}


class Machine(msgspec.Struct, frozen=True):
    printed: dict[str, list[str]]
    """Nothing where it cannot be looked at here, or by this user: then no run of this user's can have changed it."""
    epoch_s: float
    """The wall clock less the monotonic one."""


def machine() -> Machine:
    return Machine({what: _lines(words) for what, words in _LOOKS.items()}, time.time() - time.monotonic())


def check_as_before(before: Machine) -> None:
    now = machine()
    assert now.printed == before.printed
    assert abs(now.epoch_s - before.epoch_s) < CLOCK_S


def _lines(words: list[str]) -> list[str]:
    """Without counters."""
    if os.geteuid() != 0 or shutil.which(words[0]) is None:
        return []
    said = subprocess.run(words, capture_output=True, text=True, check=True).stdout
    return [re.sub(r"\[\d+:\d+\]| refcnt \d+", "", line) for line in said.splitlines() if not _OTHERS.search(line)]


def processes_of(name: str) -> dict[int, str]:
    """Commands of this machine's processes that name the run, in their arguments or their environment, by pid; zombies
    and this process aside."""
    found = {}
    for folder in Path("/proc").iterdir():
        if not folder.name.isdecimal() or int(folder.name) == os.getpid():
            continue
        try:
            command = (folder / "cmdline").read_bytes()
            said = command + (folder / "environ").read_bytes()
        except OSError:
            continue  # it ended meanwhile, or is another user's
        if name.encode() in said:
            found[int(folder.name)] = command.replace(b"\0", b" ").decode(errors="replace").strip()
    return found


def shared_memory() -> dict[str, int]:
    """Names that libfaketime gives to what processes share with their children, and whose: the pid."""
    return {path.name: int(path.name.rpartition("_")[2]) for path in Path("/dev/shm").glob("*faketime_*_*")}
