"""The script that claims, prepares and cleans up an SSH host.

It is sent as text and run by the host's Python, so it uses only the standard library and on_nodes. It prints a JSON
result, or a one-line error with exit code 1.

    claim BASE CLAIM       claims the host; prints null, or the existing claim
    held BASE              prints the existing claim, or null
    make FOLDER USER       creates a directory owned by the user
    ports PORT...          prints the ports that are in use
    release BASE CLAIM     removes and prints the claim's resources; the run itself adds the argument `owner`

A claim is JSON: `folder` is the run's directory, `chains` the prefix of its iptables chains, and `packets` whether the
raw table may have some too. Only those chains, their jumps, and the run's processes, disk and service are touched.
"""

from __future__ import annotations

import fcntl
import json
import os
import pwd
import re
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress

from raftstorm.harness.on_nodes.server_processes import Process, run_processes
from raftstorm.harness.on_nodes.service import BorrowedService, mounts

LOCK = "claim"
CHAINS = re.compile(r"raftstorm-[0-9a-f]+-")
ATTEMPTS = 20
KILL_TIMEOUT_S = 10.0
POLL_INTERVAL_S = 0.005


def claim(base: str, text: str) -> str | None:
    """Creates the claim atomically. Returns None on success, otherwise the existing claim."""
    scratch = f"{base}/{LOCK}.{os.getpid()}"
    for _ in range(ATTEMPTS):
        os.makedirs(base, exist_ok=True)
        with suppress(FileNotFoundError):  # another run has just removed the folder or the lock
            try:
                with open(scratch, "w") as file:
                    file.write(text)
                os.link(scratch, f"{base}/{LOCK}")
                return None
            except FileExistsError:
                return read_claim(base)
            finally:
                with suppress(FileNotFoundError):
                    os.unlink(scratch)
    raise OSError(f"{base}/{LOCK} keeps being removed by another process")


def read_claim(base: str) -> str:
    with open(f"{base}/{LOCK}") as file:
        return file.read()


def held(base: str) -> str | None:
    try:
        return read_claim(base)
    except FileNotFoundError:
        return None


def make(folder: str, user: str) -> None:
    os.makedirs(folder)
    if os.geteuid() == 0:
        entry = pwd.getpwnam(user)
        os.chown(folder, entry.pw_uid, entry.pw_gid)


def ports(*numbers: str) -> list[int]:
    return [int(number) for number in numbers if port_in_use(int(number))]


def port_in_use(port: int) -> bool:
    with socket.socket() as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            listener.bind(("0.0.0.0", port))
        except OSError:
            return True
        return False


def release(base: str, text: str, caller: str = "") -> dict[str, list[str]]:
    """Removes a claim's resources. The claim goes last, so that an interrupted cleanup can be repeated."""
    record = json.loads(text)
    if os.path.dirname(record["folder"]) != base or not CHAINS.fullmatch(record["chains"]):
        raise OSError(f"{base}/{LOCK} lists resources that are not raftstorm's: {record['folder']}, {record['chains']}")
    if held(base) != text:
        return {"processes": [], "chains": [], "folders": []}
    service = BorrowedService(f"{record['folder']}/state")
    notes = service.shut_down(by_owner=caller == "owner") if service.record else []
    killed = kill_run(record["folder"])
    unmount_disk(service.record.get("data_directory", f"{os.path.realpath(record['folder'])}/data"), record["folder"])
    tables = ("filter", "raw") if record.get("packets") else ("filter",)
    chains = remove_run_chains(record["chains"], tables) if record.get("firewall", True) else []
    notes += service.reset(by_owner=caller == "owner") if service.record else []
    folders = [record["folder"]] if os.path.isdir(record["folder"]) else []
    for folder in folders:
        shutil.rmtree(folder)
    os.unlink(f"{base}/{LOCK}")
    with suppress(OSError):  # it contains other files
        os.rmdir(base)
    removed = {"processes": killed, "chains": chains, "folders": folders}
    return {**removed, "notes": notes} if notes else removed


def release_in_turn(base: str, *arguments: str) -> dict[str, list[str]]:
    """Waits for any other cleanup, such as that of a run which has died while it lasted."""
    with ExitStack() as stack:
        with suppress(FileNotFoundError):
            fcntl.flock(stack.enter_context(open(f"{base}/{LOCK}", "r+")), fcntl.LOCK_EX)
        return release(base, *arguments)


def unmount_disk(path: str, folder: str) -> None:
    if mounts().get(path) == "raftstorm" and os.path.isdir(f"{folder}/data-store"):
        subprocess.run(["umount", "--lazy", "--no-canonicalize", path], check=True)


def kill_run(folder: str) -> list[str]:
    """Kills the run's processes. All are stopped first, since a dead parent no longer leads to its children."""
    stopped: dict[int, Process] = {}
    deadline = time.monotonic() + KILL_TIMEOUT_S
    while time.monotonic() < deadline and (
        found := [each for each in run_processes(folder) if each.pid not in stopped]
    ):
        for process in found:
            process.send(signal.SIGSTOP)
            stopped[process.pid] = process
    kill_and_wait(stopped.values(), deadline)
    if survivors := [str(pid) for pid, process in stopped.items() if process.state_now() not in "ZX"]:
        raise TimeoutError(f"the processes {', '.join(survivors)} survive SIGKILL")
    late = kill_run(folder) if stopped else []  # one may have been forking when it was stopped
    return [*map(str, sorted(stopped)), *late]


def kill_and_wait(processes: Iterable[Process], deadline: float) -> None:
    """A pidfd rules out pid reuse between the check and the signal. Before Linux 5.3, a tiny race remains."""
    pidfds = {process: open_pidfd(process.pid) for process in processes}
    try:
        current = [(process.pid, pidfd) for process, pidfd in pidfds.items() if process.state_now() != "X"]
        for pid, pidfd in current:
            with suppress(ProcessLookupError, PermissionError):
                send_sigkill(pid, pidfd)
        for pid, pidfd in current:
            wait_for_exit(pid, pidfd, deadline)
    finally:
        for pidfd in filter(None, pidfds.values()):
            os.close(pidfd)


def open_pidfd(pid: int) -> int | None:
    try:
        return os.pidfd_open(pid)
    except (OSError, AttributeError):  # some Python builds lack pidfd_open
        return None


def send_sigkill(pid: int, pidfd: int | None) -> None:
    if pidfd is not None:
        try:
            signal.pidfd_send_signal(pidfd, signal.SIGKILL)
            return
        except ProcessLookupError:
            raise
        except (OSError, AttributeError):
            pass
    os.kill(pid, signal.SIGKILL)


def wait_for_exit(pid: int, pidfd: int | None, deadline: float) -> None:
    """Waits for all threads to exit. One that is blocked on disk I/O can still create a file."""
    if pidfd is not None:
        poll = select.poll()
        poll.register(pidfd, select.POLLIN)
        poll.poll(max(0.0, deadline - time.monotonic()) * 1000)
        return
    while has_threads(pid) and time.monotonic() < deadline:
        time.sleep(POLL_INTERVAL_S)


def has_threads(pid: int) -> bool:
    """Returns True if any thread of the process is still alive."""
    try:
        with open(f"/proc/{pid}/stat") as file:
            state = file.read().rpartition(")")[2].split()[0]
        return state not in ("Z", "X") or len(os.listdir(f"/proc/{pid}/task")) > 1
    except OSError:
        return False


def reset_prefix(prefix: str) -> str:
    """Returns the prefix of the chains of connection faults, which healing must not take for a partition's."""
    return prefix.replace("-", ".", 1)


def remove_run_chains(prefix: str, tables: Iterable[str]) -> list[str]:
    prefixes = (prefix, reset_prefix(prefix))
    chains = []
    for table in tables:
        chains += remove_chains(prefixes, table)
        if has_ipv6_table(table):
            chains += remove_chains(prefixes, table, "ip6tables")
    return [*dict.fromkeys(chains)]


def has_ipv6_table(table: str) -> bool:
    """A kernel without IPv6 has no such table, and so no rules of a run in it."""
    try:
        iptables("-t", table, "-S", program="ip6tables")
    except OSError:
        return False
    return True


def remove_chains(prefix: str | tuple[str, ...], table: str, program: str = "iptables") -> list[str]:
    if os.geteuid() != 0 or shutil.which(program) is None:
        return []
    rules = [shlex.split(line) for line in iptables("-t", table, "-S", program=program).splitlines()]
    chains = [arguments[1] for arguments in rules if arguments[0] == "-N" and arguments[1].startswith(prefix)]
    for arguments in rules:
        if (
            arguments[0] == "-A"
            and arguments[1] not in chains
            and arguments[-1] in chains
            and arguments[-2] in ("-j", "--jump")
        ):
            iptables("-t", table, "-D", *arguments[1:], program=program)
    for chain in chains:
        iptables("-t", table, "-F", chain, program=program)
    for chain in chains:
        iptables("-t", table, "-X", chain, program=program)
    return chains


def iptables(*arguments: str, program: str) -> str:
    result = subprocess.run([program, "-w", "5", *arguments], capture_output=True, text=True)
    if result.returncode != 0:
        raise OSError(f"{program} {' '.join(arguments)}: {result.stderr.strip()}")
    return result.stdout


COMMANDS: dict[str, Callable[..., object]] = {
    "claim": claim,
    "held": held,
    "make": make,
    "ports": ports,
    "release": release_in_turn,
}


def main(arguments: list[str]) -> int:
    try:
        print(json.dumps(COMMANDS[arguments[0]](*arguments[1:])))
    except OSError as error:
        print(f"{error.filename}: {error.strerror}" if error.filename else error, file=sys.stderr)
    except (KeyError, subprocess.SubprocessError) as error:
        print(error, file=sys.stderr)
    else:
        return 0
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
