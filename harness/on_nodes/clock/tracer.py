"""Follows a command through fork and exec, and gives every new program the skewed clock.

Neither the number of execs nor the kind of executable identifies the server: entrypoint scripts run helpers, and some
of those are Go programs that exec again. So a process counts as a server once it listens on a TCP port. It is then
released and runs untraced. The tracer exits when no traced process is left.
"""

from __future__ import annotations

import errno
import os
import signal
import struct
import sys
import time
from collections.abc import Sequence
from contextlib import suppress

from raftstorm.harness.on_nodes.clock import ptrace as pt
from raftstorm.harness.on_nodes.clock.elf import MAGIC
from raftstorm.harness.on_nodes.clock.ptrace import Tracee, open_tracee, ptrace
from raftstorm.harness.on_nodes.clock.stack import InitialStack, read_environment
from raftstorm.harness.on_nodes.clock.timed_waits import TimedWaits
from raftstorm.harness.on_nodes.clock.vdso import AT_SYSINFO_EHDR, PrivateVdso

POLL_INTERVAL_S = 0.2
_LISTENING = "0A"


class Tracer:
    """Traces one process and its descendants. `directory` holds the launcher's files."""

    def __init__(self, directory: str, pid: int) -> None:
        self._vdso = PrivateVdso(directory)
        self._timed_waits = TimedWaits(directory)
        self._root = pid
        self._traced = {pid}
        self._servers: set[int] = set()
        """The processes that have been interrupted in order to be released."""
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])
        ptrace(pt.SEIZE, pid, 0, pt.OPTIONS)

    def replace_program(self, command: Sequence[str]) -> None:
        """Makes the process exec a command from its own PATH, in place of what it runs now. Raises OSError."""
        ptrace(pt.INTERRUPT, self._root)
        os.waitpid(self._root, pt.WAIT_ALL)
        with open_tracee(self._root) as tracee:
            _execvp(tracee, [os.fsencode(word) for word in command])
        self._prepare_program(self._root)
        ptrace(pt.CONT, self._root)

    def run(self) -> None:
        next_poll = 0.0
        while True:
            try:
                pid, status = os.waitpid(-1, pt.WAIT_ALL | os.WNOHANG)
            except ChildProcessError:
                return
            if pid:
                with suppress(ProcessLookupError):  # a fault may kill a process at any moment
                    self._handle(pid, status)
            else:
                signal.sigtimedwait([signal.SIGCHLD], POLL_INTERVAL_S)
            if time.monotonic() > next_poll:
                self._interrupt_servers()
                next_poll = time.monotonic() + POLL_INTERVAL_S

    def _handle(self, pid: int, status: int) -> None:
        if not os.WIFSTOPPED(status):
            self._forget(pid)
            return
        self._traced.add(pid)
        event, number = status >> 16, os.WSTOPSIG(status)
        if event == pt.EVENT_EXEC:
            self._servers.discard(pid)
            self._try_prepare_program(pid)
        if pid in self._servers:
            self._release(pid, 0 if event else number)
        elif event == pt.EVENT_STOP and number != signal.SIGTRAP:
            ptrace(pt.LISTEN, pid)  # the process is paused, and must stay so until SIGCONT
        else:
            ptrace(pt.CONT, pid, 0, 0 if event else number)

    def _try_prepare_program(self, pid: int) -> None:
        """Installs the skewed clock in a new program, if possible.

        On failure the program still runs with the true clock, so clock faults on it cannot be verified."""
        try:
            self._prepare_program(pid)
        except ProcessLookupError:
            raise
        except (OSError, ValueError, KeyError, struct.error) as error:
            print(f"process {pid} keeps the true clock: {error}", file=sys.stderr, flush=True)

    def _prepare_program(self, pid: int) -> None:
        with open(f"/proc/{pid}/exe", "rb") as executable:
            if executable.read(len(MAGIC)) != MAGIC:
                raise OSError("it is not a 64-bit program")
        with open_tracee(pid) as tracee:
            tracee.resume_until_stop()  # the exec event comes before execve has returned
            stack = InitialStack(tracee)
            stack.auxiliary[AT_SYSINFO_EHDR] = self._vdso.install(tracee)
            self._timed_waits.configure(pid, stack)
            stack.save()

    def _interrupt_servers(self) -> None:
        for pid in self._traced - self._servers:
            with suppress(OSError):
                if _listens(pid):
                    ptrace(pt.INTERRUPT, pid)
                    self._servers.add(pid)

    def _release(self, pid: int, pending_signal: int) -> None:
        with suppress(OSError), open_tracee(pid) as tracee:
            self._vdso.enable_records(tracee)
        self._forget(pid)
        ptrace(pt.DETACH, pid, 0, pending_signal)

    def _forget(self, pid: int) -> None:
        self._traced.discard(pid)
        self._servers.discard(pid)


def _listens(pid: int) -> bool:
    files = set()
    for descriptor in os.listdir(f"/proc/{pid}/fd"):
        path = f"/proc/{pid}/fd/{descriptor}"
        with suppress(OSError):  # it has been closed meanwhile
            file = os.readlink(path)
            if file.startswith("socket:") and b"TCP" in os.getxattr(path, "system.sockprotoname"):
                files.add(file)
    if not files:
        return False  # this avoids the tables below, which take the kernel milliseconds to list
    for table in ("tcp", "tcp6"):
        with suppress(FileNotFoundError), open(f"/proc/{pid}/net/{table}") as lines:
            if any(row[3] == _LISTENING and f"socket:[{row[9]}]" in files for row in map(str.split, lines)):
                return True
    return False


def _execvp(tracee: Tracee, command: Sequence[bytes]) -> None:
    """Makes the traced process call execve with each directory of its PATH, until one call succeeds."""
    environment = read_environment(tracee.pid)
    search_path = next((entry[5:] for entry in environment if entry.startswith(b"PATH=")), os.defpath.encode())
    paths = [os.path.join(entry, command[0]) for entry in ([b""] if b"/" in command[0] else search_path.split(b":"))]
    pointers = [*tracee.write_strings(command), 0, *tracee.write_strings(environment), 0]
    vectors = tracee.allocate(8 * len(pointers))
    tracee.write_words(vectors, pointers)
    error = errno.ENOENT
    for path in tracee.write_strings(paths):
        tracee.enter_syscall("execve", path, vectors, vectors + 8 * (len(command) + 1))
        if tracee.resume_until_stop() == pt.EVENT_EXEC:
            return
        if (result := -tracee.registers()[tracee.machine.result]) != errno.ENOENT:
            error = result
    raise OSError(error, f"cannot execute {os.fsdecode(command[0])}: {os.strerror(error)}")
