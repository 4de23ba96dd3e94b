"""`child_killer.py PID` kills one descendant of a process, and prints what it killed, if anything, as JSON.

Like the kernel's OOM killer, it takes the one with the most resident memory. It spares those with children of their
own, which are supervisors or wrappers.
"""

import json
import os
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

TIMEOUT_S = 3.0


class Process(NamedTuple):
    parent: int
    name: str
    resident_pages: int


def running_processes() -> dict[int, Process]:
    processes = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):  # it has just ended
            # The line is "PID (NAME) STATE PARENT ...", and NAME may itself contain spaces and parentheses.
            name, _, rest = stat.read_text(errors="replace").partition("(")[2].rpartition(")")
            fields = rest.split()
            if fields and fields[0] not in "ZX":  # neither a zombie nor dead
                pid = int(stat.parent.name)
                processes[pid] = Process(parent=int(fields[1]), name=name, resident_pages=int(fields[21]))
    return processes


def leaves(root: int, processes: dict[int, Process]) -> list[int]:
    """Returns the descendants of `root` that have no children."""
    children = [pid for pid, process in processes.items() if process.parent == root]
    return [leaf for child in children for leaf in leaves(child, processes) or [child]]


def kill_child(root: int) -> dict[str, object]:
    processes = running_processes()
    for pid in sorted(leaves(root, processes), key=lambda pid: -processes[pid].resident_pages):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
            deadline = time.monotonic() + TIMEOUT_S
            while pid in running_processes():
                if time.monotonic() > deadline:
                    sys.exit(f"process {pid} survived SIGKILL")
                time.sleep(0.01)
            return {"pid": pid, "name": processes[pid].name}
    return {}


if __name__ == "__main__":
    print(json.dumps(kill_child(int(sys.argv[1]))))
