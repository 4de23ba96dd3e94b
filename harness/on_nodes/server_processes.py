"""Defines which processes are a server's, and which are a run's. No process is ever chosen by its name.

A server is its main process and that one's descendants, the descendants of its node-parent (node_image/bin), and the
rest of a systemd unit that has been started during the run. A run has its servers, the processes with its tag in their
environment, and their descendants. As a script, it takes an action, the node's state directory and the main pid:

    KILL, STOP, CONT    signals the server's processes, and prints the state of one that has not followed, if any
    list                prints their pids, parents first
    age                 prints the seconds since the main process started, if it is alive
    adopt               records a server that node-start has not started, or fails if it is older than the run

Every kill and pause waits for the imports, so there are few.
"""

import os
import sys
import time
from _signal import SIGCONT, SIGKILL, SIGSTOP  # type: ignore[import-not-found]

RUN_VARIABLE = "RAFTSTORM_RUN"
NODE_VARIABLE = "RAFTSTORM_NODE"
DEPLOYED = "deployed"
"""The file in the state directory with the node's uptime before the system was installed."""
ADOPTED = "server.adopted"
TRACER = "raftstorm-clock"
"""The name of the clock launcher's tracer, which has to keep running for a pause to reach all threads."""
TIMEOUT_S = 3.0


def read(path: str) -> str:
    """Returns a file's text, which is empty if it is gone or belongs to another user."""
    try:
        with open(path, "rb") as file:
            return os.fsdecode(file.read())
    except OSError:
        return ""


class Process:
    """A process at one moment. `start` tells it from a later one with the same pid."""

    def __init__(self, pid: int) -> None:
        self.name, _, rest = read(f"/proc/{pid}/stat").partition("(")[2].rpartition(")")
        fields = rest.split() or ["X", *"0" * 19]
        self.pid, self.state, self.parent, self.start = pid, fields[0], int(fields[1]), int(fields[19])
        self.is_alive = self.state not in "ZX"
        self.start_s = self.start / os.sysconf("SC_CLK_TCK")

    @property
    def identity(self) -> str:
        return f"{self.pid} {self.start} {read('/proc/sys/kernel/random/boot_id').strip()}"

    def state_now(self) -> str:
        now = Process(self.pid)
        return now.state if now.start == self.start else "X"

    def send(self, number: int) -> None:
        try:
            if self.state_now() != "X":
                os.kill(self.pid, number)
        except (ProcessLookupError, PermissionError):  # callers look at the state
            pass


def process_table() -> dict[int, Process]:
    processes = (Process(int(name)) for name in os.listdir("/proc") if name.isdecimal())
    return {each.pid: each for each in processes if each.is_alive and each.pid != os.getpid()}


def with_descendants(roots: list[int], table: dict[int, Process]) -> list[int]:
    found = [pid for pid in dict.fromkeys(roots) if pid in table]
    for parent in found:  # the list grows
        found += [pid for pid, each in table.items() if each.parent == parent and pid not in found]
    return found


def recorded(path: str) -> list[int]:
    """Returns the living processes whose identities a file lists."""
    lines = {line: Process(int(line.split()[0])) for line in read(path).splitlines()}
    return [each.pid for line, each in lines.items() if each.is_alive and each.identity == line]


def predates_run(process: Process, state: str) -> bool:
    return process.start_s < float((read(f"{state}/{DEPLOYED}") or "0").split()[0])


def main_process(state: str) -> list[int]:
    """Returns the main process that a living node-parent has recorded, if there is one."""
    pid, start = map(int, read(f"{state}/server.pid").split() or "00")
    return [pid] if recorded(f"{state}/server.parent") and Process(pid).start == start else []


def unit_processes(main: int, state: str, table: dict[int, Process]) -> list[int]:
    groups = read(f"/proc/{main}/cgroup")
    if ".service\n" not in groups or groups == read("/proc/self/cgroup"):
        return []
    members = [pid for pid in table if read(f"/proc/{pid}/cgroup") == groups]
    return [] if any(predates_run(table[pid], state) for pid in members) else members


def server_processes(state: str, mains: list[int]) -> list[Process]:
    table, parents = process_table(), recorded(f"{state}/server.parent")
    mains = [pid for pid in mains if pid in table and not predates_run(table[pid], state)]
    units = [pid for main in mains for pid in unit_processes(main, state, table)]
    found = with_descendants([*parents, *mains, *units], table)
    return [table[pid] for pid in found if pid not in parents and table[pid].name != TRACER]


def environment(pid: int) -> dict[str, str]:
    return dict(entry.partition("=")[::2] for entry in read(f"/proc/{pid}/environ").split("\0") if entry)


def run_processes(folder: str) -> dict[Process, str | None]:
    """Returns a run's processes, each with its node if the run has several on this machine."""
    table = process_table()
    tags = {pid: environment(pid) for pid in table}
    roots = {pid: tags[pid].get(NODE_VARIABLE) for pid in table if tags[pid].get(RUN_VARIABLE) == folder}
    # sudo has the tag only as an argument. It stops itself when its command is stopped, and would stay behind.
    for pid in [each.pid for each in table.values() if each.name == "sudo"]:
        if f"{RUN_VARIABLE}={folder}" in read(f"/proc/{pid}/cmdline").split("\0"):
            roots.setdefault(pid, None)
    for node in ["", *(os.listdir(folder) if os.path.isdir(folder) else ())]:
        state = f"{folder}/{node}/state"
        if node != "data" and (mains := recorded(f"{state}/{ADOPTED}") + main_process(state)):  # a disk may hang
            roots |= {each.pid: node or None for each in server_processes(state, mains)}
    for pid in (found := with_descendants(list(roots), table)):
        roots.setdefault(pid, roots.get(table[pid].parent))
    return {table[pid]: roots[pid] for pid in found}


def freeze(state: str, main: int) -> list[Process]:
    """Stops processes until no new one appears, since a running one may fork, or react to the death of another."""
    stopped: dict[int, Process] = {}
    while found := [each for each in server_processes(state, [main]) if each.pid not in stopped]:
        for each in found:
            each.send(SIGSTOP)
            stopped[each.pid] = each
    return list(stopped.values())


def signal_server(name: str, state: str, main: int) -> str:
    """Returns the state of a process on which the signal has had no effect, or else that of the main process."""
    # Children resume first, because su stops itself when it sees a stopped child.
    processes = server_processes(state, [main])[::-1] if name == "CONT" else freeze(state, main)
    number, wanted = {"KILL": (SIGKILL, "ZX"), "STOP": (SIGSTOP, "TtZX"), "CONT": (SIGCONT, "RSDIZX")}[name]
    deadline, left = time.monotonic() + TIMEOUT_S, processes
    while left and time.monotonic() < deadline:
        for each in left:
            each.send(number)
        time.sleep(0.002)
        left = [each for each in processes if each.state_now() not in wanted]
    if name == "STOP":  # one that waits in the kernel, as in vfork, stops before it runs any code of its own
        left = [each for each in left if each.state_now() != "D"]
    return (left[0].state_now() if left else Process(main).state).upper()


def adopt(state: str, main: int) -> None:
    if (process := Process(main)).is_alive and predates_run(process, state):
        sys.exit(f"process {main} was running before this run began: stop it, or correct the system's pid().")
    with open(f"{state}/{ADOPTED}", "a") as file:
        print(process.identity, file=file)


def run_action(action: str, state: str, pid: str = "0") -> None:
    if action == "adopt":
        adopt(state, int(pid))
    elif action == "age":
        if (process := Process(int(pid))).is_alive:
            print(time.clock_gettime(time.CLOCK_BOOTTIME) - process.start_s)
    elif action in ("list", "descendants"):  # of node-parent
        mains = [int(pid), *main_process(state), *recorded(f"{state}/{ADOPTED}")] if action == "list" else []
        sys.stdout.writelines(f"{each.pid}\n" for each in server_processes(state, mains))
    else:
        print(signal_server(action, state, int(pid)))


if __name__ == "__main__":
    run_action(*sys.argv[1:])
