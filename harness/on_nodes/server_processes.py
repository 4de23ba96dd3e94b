"""Defines which processes are a server's, and which are a run's. No process is ever chosen by its name.

A server is its main process and that one's descendants, the descendants of its node-parent (node_image/bin), and the
rest of a systemd unit that has been started during the run. A run has its servers, the processes with its tag in their
environment, and their descendants. A compose service has the processes of its own container instead.

The functions take the node's state directory, in which node-parent and `adopt` record processes.
"""

import os
import signal
import time
from signal import SIGCONT, SIGKILL, SIGSTOP

RUN_VARIABLE = "RAFTSTORM_RUN"
NODE_VARIABLE = "RAFTSTORM_NODE"
DEPLOYED = "deployed"
"""The file in the state directory with the node's uptime before the system was installed."""
ADOPTED = "server.adopted"
TRACER = "raftstorm-clock"
"""The name of the clock launcher's tracer, which has to keep running for a pause to reach all threads."""
TIMEOUT_S = 3.0
GONE = "gone"
STOPPED = "T"


def read(path: str) -> str:
    """Returns a file's text, which is empty if it is gone or belongs to another user."""
    try:
        with open(path, "rb") as file:
            return os.fsdecode(file.read())
    except OSError:
        return ""


def printable(name: str) -> str:
    """Escapes the bytes of a name that are not UTF-8. Python keeps those as surrogates, which cannot be stored."""
    return os.fsencode(name).decode(errors="backslashreplace")


class Process:
    """A process at one moment. `start` tells it from a later one with the same pid."""

    def __init__(self, pid: int) -> None:
        name, _, rest = read(f"/proc/{pid}/stat").partition("(")[2].rpartition(")")
        self.name = printable(name)
        fields = rest.split() or ["X", *"0" * 21]
        self.pid, self.state, self.parent, self.start = pid, fields[0], int(fields[1]), int(fields[19])
        self.is_alive = self.state not in "ZX"
        self.start_s = self.start / os.sysconf("SC_CLK_TCK")
        self.cpu_s = sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")
        """This includes the children that it has waited for."""
        self.resident_pages = int(fields[21])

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


def mark_deployed(state: str) -> None:
    with open(f"{state}/{DEPLOYED}", "w") as file:
        file.write(read("/proc/uptime"))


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
    """Sends KILL, STOP or CONT. Returns the state of a process on which the signal has had no effect, or of `main`."""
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
    return state_of(left[0].pid if left else main)


def state_of(pid: int) -> str:
    """Returns a process's state letter (R, S, T, ...), or GONE. One that the clock launcher traces has t for T."""
    process = Process(pid)
    return process.state.upper() if process.is_alive else GONE


def container_processes(holder_mount: str) -> list[Process]:
    """Returns the processes of a compose service: those that lack a mount of the container that this one is in.

    Unlike namespace links, mountinfo is readable without CAP_SYS_PTRACE, and unlike cgroups it also differs on rootless
    engines."""
    mounts = {process: read(f"/proc/{process.pid}/mountinfo") for process in process_table().values()}
    return [process for process, table in mounts.items() if table and f" {holder_mount} " not in table]


def signal_container(name: str, holder_mount: str, main: int) -> str:
    """Like `signal_server`. It waits only for the main process, since others may be those of a health check."""
    for _ in range(2):  # the second pass catches a child that was forked during the first
        for process in container_processes(holder_mount):
            process.send(signal.Signals[f"SIG{name}"])
    deadline = time.monotonic() + TIMEOUT_S
    while not _has_followed(state := state_of(main), name) and time.monotonic() < deadline:
        time.sleep(0.002)
    return state


def _has_followed(state: str, name: str) -> bool:
    return state == GONE or {"KILL": False, "STOP": state == STOPPED, "CONT": state != STOPPED}[name]


def record_container(state: str, holder_mount: str) -> int | None:
    """Writes the pid file for a container's first process: the oldest whose parent is outside the PID namespace."""
    roots = [process for process in container_processes(holder_mount) if process.parent == 0]
    if not roots:
        return None
    first = min(roots, key=lambda process: process.start)
    with open(f"{state}/server.pid.new", "w") as file:
        print(first.pid, first.start, file=file)
    os.replace(f"{state}/server.pid.new", f"{state}/server.pid")
    return first.pid


def list_server(state: str, holder_mount: str | None) -> list[int]:
    """Returns the pids of a server. `holder_mount` is given for a compose service, as for `container_processes`."""
    if holder_mount is not None:
        return [process.pid for process in container_processes(holder_mount)]
    return [each.pid for each in server_processes(state, [*main_process(state), *recorded(f"{state}/{ADOPTED}")])]


def list_launched(state: str) -> list[int]:
    """Returns the pids of only those processes that descend from node-parent."""
    return [each.pid for each in server_processes(state, [])]


def changes_user(state: str) -> bool:
    """Returns True if this process may not inspect one that descends from node-parent."""
    for pid in list_launched(state):
        try:
            os.readlink(f"/proc/{pid}/exe")
        except PermissionError:
            return True
        except OSError:  # it has ended
            continue
    return False


def cpu_s(state: str, holder_mount: str | None) -> float:
    """Returns the CPU time that a server has used."""
    return sum(Process(pid).cpu_s for pid in list_server(state, holder_mount))


def cpu_wait_s(pid: int) -> float:
    """Returns how long a process has waited for a CPU in total, or 0 if the kernel does not track that."""
    fields = read(f"/proc/{pid}/schedstat").split()
    return int(fields[1]) / 1e9 if len(fields) == 3 else 0.0


def age_s(pid: int) -> float | None:
    process = Process(pid)
    return time.clock_gettime(time.CLOCK_BOOTTIME) - process.start_s if process.is_alive else None


def signal_number(name: str) -> int:
    """Takes a number, or a name without "SIG", such as TERM or RTMIN+3."""
    base, _, offset = name.partition("+")
    try:
        return int(name) if name.isdecimal() else signal.Signals[f"SIG{base}"] + int(offset or 0)
    except (KeyError, ValueError):
        raise OSError(f"there is no signal {name}") from None


def send_signal(name: str, pids: list[int]) -> None:
    """A process that has ended is no error."""
    for pid in pids:
        Process(pid).send(signal_number(name))


def is_ignored_by_pid_1(pid: int, name: str) -> bool:
    """Returns True if a signal would have no effect on this process, were it PID 1 of a container.

    The kernel drops a signal to PID 1, other than SIGKILL, unless the process catches, blocks or awaits that signal.
    A process in sigtimedwait(2), such as tini, does not show which signals it awaits, so it is assumed to await all."""
    number = signal_number(name)
    status = dict(line.partition(":")[::2] for line in read(f"/proc/{pid}/status").splitlines())
    if not status:  # the process has just exited
        return False
    is_handled = (int(status["SigBlk"], 16) | int(status["SigCgt"], 16)) & (1 << (number - 1))
    return number != SIGKILL and not is_handled and "sigtimedwait" not in read(f"/proc/{pid}/wchan")


def kill_child(main: int) -> tuple[int, str] | None:
    """Kills one descendant of a process, and returns its pid and name, or None if there is none.

    Like the kernel's OOM killer, it takes the one with the most resident memory. It spares those with children of their
    own, which are supervisors or wrappers."""
    table = process_table()
    parents = {process.parent for process in table.values()}
    leaves = [table[pid] for pid in with_descendants([main], table)[1:] if pid not in parents]
    for child in sorted(leaves, key=lambda process: -process.resident_pages):
        if state_of(child.pid) != GONE:
            child.send(SIGKILL)
            deadline = time.monotonic() + TIMEOUT_S
            while child.state_now() not in "ZX":
                if time.monotonic() > deadline:
                    raise OSError(f"process {child.pid} survived SIGKILL")
                time.sleep(0.002)
            return child.pid, child.name
    return None


def adopt(state: str, main: int) -> None:
    """Records a server that has no node-parent. Raises OSError if it is older than the run."""
    if os.path.exists(f"{state}/server.pid"):
        return
    if (process := Process(main)).is_alive and predates_run(process, state):
        raise OSError(f"process {main} was running before this run began: stop it, or correct the system's pid().")
    with open(f"{state}/{ADOPTED}", "a") as file:
        print(process.identity, file=file)
