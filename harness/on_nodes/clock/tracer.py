"""Follows a command through fork and exec, and gives every new program the skewed clock.

Neither the number of execs nor the kind of executable identifies the server: entrypoint scripts run helpers, and some
of those are Go programs that exec again. Listening does not either: a supervisor may open a port, even the clients',
and start its workers later. So the tracer goes by the client port:

- The clock readings of the processes that hold it count as evidence. On a node where none does, those of any listener.
- Tracing slows signals down. So a process is released once it has accepted a client, unless it has ever started a
  program, and so may do that again.

The tracer exits when no traced process is left.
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
from raftstorm.harness.on_nodes.clock.offset_files import Control
from raftstorm.harness.on_nodes.clock.ptrace import Tracee, open_tracee, ptrace
from raftstorm.harness.on_nodes.clock.serving import TcpSocket, held_sockets, socket_table
from raftstorm.harness.on_nodes.clock.stack import InitialStack, read_environment
from raftstorm.harness.on_nodes.clock.timed_waits import TimedWaits
from raftstorm.harness.on_nodes.clock.vdso import AT_SYSINFO_EHDR, PrivateVdso

POLL_INTERVAL_S = 0.2


class _Process:
    """A process with traced threads, since its last exec."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.starts_programs = False
        self.records: bool | None = None
        """Whether its clock readings count as evidence, or None while it has what its parent had."""
        self.is_released = False
        """True if each thread is to be detached when it next stops."""


class Tracer:
    """Traces one process and its descendants. `directory` holds the launcher's files."""

    def __init__(self, directory: str, pid: int) -> None:
        self._vdso = PrivateVdso(directory)
        self._timed_waits = TimedWaits(directory)
        self._root = pid
        self._threads = {pid: _Process(pid)}
        """The process of each traced thread."""
        self._client_port = Control(directory).client_port
        self._has_client_port = False
        self._sockets: dict[str, TcpSocket] = {}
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
                with suppress(ProcessLookupError, FileNotFoundError):  # a fault may kill a process at any moment
                    self._handle(pid, status)
            else:
                signal.sigtimedwait([signal.SIGCHLD], POLL_INTERVAL_S)
            if time.monotonic() > next_poll:
                self._find_servers()
                next_poll = time.monotonic() + POLL_INTERVAL_S

    def _handle(self, thread: int, status: int) -> None:
        if not os.WIFSTOPPED(status):
            self._threads.pop(thread, None)
            return
        event, number = status >> 16, os.WSTOPSIG(status)
        if event == pt.EVENT_EXEC:
            self._begin_program(thread)
        elif thread not in self._threads:
            pid = _status_field(thread, "Tgid")
            self._threads[thread] = self._find_process(pid) or _Process(pid)
        if self._threads[thread].is_released:
            del self._threads[thread]
            ptrace(pt.DETACH, thread, 0, 0 if event else number)
        elif event == pt.EVENT_STOP and number != signal.SIGTRAP:
            ptrace(pt.LISTEN, thread)  # the process is paused, and must stay so until SIGCONT
        else:
            ptrace(pt.CONT, thread, 0, 0 if event else number)

    def _find_process(self, pid: int) -> _Process | None:
        return next((process for process in self._threads.values() if process.pid == pid), None)

    def _begin_program(self, pid: int) -> None:
        """An exec ends all other threads, and the one that has called it takes over the pid."""
        self._threads = {thread: process for thread, process in self._threads.items() if process.pid != pid}
        self._threads[pid] = _Process(pid)
        if parent := self._find_process(_status_field(pid, "PPid")):
            parent.starts_programs = True
        self._try_prepare_program(pid)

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

    def _find_servers(self) -> None:
        held = {process: held_sockets(process.pid) for process in set(self._threads.values())}
        if not all(inodes <= self._sockets.keys() for inodes in held.values()):
            self._sockets = socket_table()
            self._has_client_port |= TcpSocket(self._client_port, listens=True) in self._sockets.values()
        for process, inodes in held.items():
            with suppress(OSError):
                self._classify(process, [self._sockets[inode] for inode in inodes if inode in self._sockets])

    def _classify(self, process: _Process, sockets: Sequence[TcpSocket]) -> None:
        if self._has_client_port:
            self._set_records(process, any(each.port == self._client_port for each in sockets))
        elif any(each.listens for each in sockets):
            self._set_records(process, True)
        has_client = TcpSocket(self._client_port, listens=False) in sockets
        if has_client and not process.starts_programs and not process.is_released:
            self._release(process)

    def _set_records(self, process: _Process, enabled: bool) -> None:
        if process.records != enabled:
            with open_tracee(process.pid) as tracee:
                self._vdso.set_records(tracee, enabled)
            process.records = enabled

    def _release(self, process: _Process) -> None:
        process.is_released = True
        for thread, owner in self._threads.items():
            if owner is process:
                with suppress(ProcessLookupError):
                    ptrace(pt.INTERRUPT, thread)


def _status_field(thread: int, name: str) -> int:
    with open(f"/proc/{thread}/status", errors="replace") as lines:
        fields = dict(line.split(":", 1) for line in lines)
    return int(fields[name])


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
