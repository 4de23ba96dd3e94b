"""Allocates memory until the OOM killer kills a server. It runs on the node, with the arguments PID LIMIT_BYTES.

It prints the bytes allocated, unless it is killed too. The kernel picks the process with the most memory plus
oom_score_adj thousandths of the limit (oom_badness in mm/oom_kill.c).

The server must be stopped first. If it were killed while waiting for its FUSE disk, which also needs memory, both would
stall for two seconds (OOM_REAPER_DELAY). Imports are minimal, because several nodes may run this at once.
"""

from __future__ import annotations

import posix
import sys
import time

MOST = 1000
"""The server's oom_score_adj."""
BELOW = 20
"""The margin below the server's score, which allows for page tables and rounding."""
LEAST_BYTES = 1 << 20
OWN_BYTES = 16 << 20
"""An upper estimate of the interpreter's own memory."""
GONE = ("Z", "X")
STOPPED = {"T", "t", *GONE}
SIGKILL = 1 << 8
"""The SIGKILL bit in a mask of pending signals."""
STOP_S = 0.3
"""How long to wait for the server's threads to stop. One that is blocked on a slow disk never does."""
LOOK_AGAIN_S = 0.002


def take(pid: int, limit_bytes: int) -> int:
    server = 1024 * int(status(pid).get("RssAnon", "0"))
    step = step_bytes(server)
    taken: list[bytes] = []
    await_stopped(pid)
    add(pid, MOST)
    while len(taken) * step < limit_bytes and not ended(status(pid)):
        mine = OWN_BYTES + (len(taken) + 1) * step
        add("self", score(server, mine, limit_bytes))
        taken.append(bytes([1]) * step)
    return len(taken) * step


def await_stopped(pid: int) -> None:
    deadline_s = time.monotonic() + STOP_S
    while not threads(pid) <= STOPPED and time.monotonic() < deadline_s:
        time.sleep(LOOK_AGAIN_S)


def threads(pid: int) -> set[str]:
    """Return the states of a process's threads."""
    try:
        return {status(f"{pid}/task/{name}").get("State", "X") for name in posix.listdir(f"/proc/{pid}/task")}
    except (FileNotFoundError, ProcessLookupError):
        return set()


def ended(fields: dict[str, str]) -> bool:
    """Return True if the process has exited or has SIGKILL pending. Allocating more would then starve its disk."""
    killed = any(int(fields.get(name, "0"), 16) & SIGKILL for name in ("SigPnd", "ShdPnd"))
    return killed or fields.get("State", "X") in GONE


def score(server_bytes: int, mine_bytes: int, limit_bytes: int) -> int:
    """Return the oom_score_adj that ranks this process just below the server and above all others."""
    return min(max(MOST - BELOW + MOST * (server_bytes - mine_bytes) // limit_bytes, 0), MOST - BELOW)


def add(process: int | str, thousandths: int) -> None:
    """Sets the kernel's adjustment for a process, if it exists."""
    try:
        with open(f"/proc/{process}/oom_score_adj", "w") as added:
            added.write(str(thousandths))
    except (FileNotFoundError, ProcessLookupError):
        pass


def step_bytes(server_bytes: int) -> int:
    """Return the allocation size. Smaller steps cause page cache thrashing; larger ones make `score` too low."""
    return max(3 * server_bytes // 2, LEAST_BYTES)


def status(pid: int | str) -> dict[str, str]:
    """What the kernel reports about a process: the first word of each field. Empty if it is gone."""
    try:
        with open(f"/proc/{pid}/status") as file:
            fields = [line.split() for line in file]
    except (FileNotFoundError, ProcessLookupError):
        return {}
    return {words[0][:-1]: words[1] for words in fields if len(words) > 1}


if __name__ == "__main__":
    print(take(*map(int, sys.argv[1:])), flush=True)
