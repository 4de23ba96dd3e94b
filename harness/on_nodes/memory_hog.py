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

MAX_SCORE_ADJ = 1000
"""The server's oom_score_adj."""
SCORE_MARGIN = 20
"""The margin below the server's score, which allows for page tables and rounding."""
MIN_STEP_BYTES = 1 << 20
OWN_BYTES = 16 << 20
"""An upper estimate of the interpreter's own memory."""
GONE = ("Z", "X")
STOPPED = {"T", "t", *GONE}
SIGKILL = 1 << 8
"""The SIGKILL bit in a mask of pending signals."""
STOP_TIMEOUT_S = 0.3
"""How long to wait for the server's threads to stop. One that is blocked on a slow disk never does."""
POLL_INTERVAL_S = 0.002


def allocate(pid: int, limit_bytes: int) -> int:
    server = 1024 * int(status(pid).get("RssAnon", "0"))
    step = step_bytes(server)
    blocks: list[bytes] = []
    await_stopped(pid)
    set_score_adj(pid, MAX_SCORE_ADJ)
    while len(blocks) * step < limit_bytes and not is_dying(status(pid)):
        own = OWN_BYTES + (len(blocks) + 1) * step
        set_score_adj("self", score(server, own, limit_bytes))
        blocks.append(bytes([1]) * step)
    return len(blocks) * step


def await_stopped(pid: int) -> None:
    deadline_s = time.monotonic() + STOP_TIMEOUT_S
    while not threads(pid) <= STOPPED and time.monotonic() < deadline_s:
        time.sleep(POLL_INTERVAL_S)


def threads(pid: int) -> set[str]:
    """Returns the states of a process's threads."""
    try:
        return {status(f"{pid}/task/{name}").get("State", "X") for name in posix.listdir(f"/proc/{pid}/task")}
    except (FileNotFoundError, ProcessLookupError):
        return set()


def is_dying(fields: dict[str, str]) -> bool:
    """Returns True if the process has exited or has SIGKILL pending.

    Allocation must then stop, or it would starve the node's disk process."""
    killed = any(int(fields.get(name, "0"), 16) & SIGKILL for name in ("SigPnd", "ShdPnd"))
    return killed or fields.get("State", "X") in GONE


def score(server_bytes: int, own_bytes: int, limit_bytes: int) -> int:
    """Returns the oom_score_adj that ranks this process just below the server and above all others."""
    return min(
        max(MAX_SCORE_ADJ - SCORE_MARGIN + MAX_SCORE_ADJ * (server_bytes - own_bytes) // limit_bytes, 0),
        MAX_SCORE_ADJ - SCORE_MARGIN,
    )


def set_score_adj(process: int | str, thousandths: int) -> None:
    try:
        with open(f"/proc/{process}/oom_score_adj", "w") as file:
            file.write(str(thousandths))
    except (FileNotFoundError, ProcessLookupError):
        pass


def step_bytes(server_bytes: int) -> int:
    """Returns the allocation size. Smaller steps cause page cache thrashing; larger ones make `score` too low."""
    return max(3 * server_bytes // 2, MIN_STEP_BYTES)


def status(pid: int | str) -> dict[str, str]:
    """Returns the first word of each field in /proc/PID/status, or nothing if the process is gone."""
    try:
        with open(f"/proc/{pid}/status") as file:
            fields = [line.split() for line in file]
    except (FileNotFoundError, ProcessLookupError):
        return {}
    return {words[0][:-1]: words[1] for words in fields if len(words) > 1}


if __name__ == "__main__":
    print(allocate(*map(int, sys.argv[1:])), flush=True)
