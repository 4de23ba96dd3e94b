"""Starts the tracer as a daemon, for a command on this node or for a process in another container."""

from __future__ import annotations

import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Sequence
from typing import NoReturn

from raftstorm.harness.on_nodes.clock.offset_files import LOG, Control
from raftstorm.harness.on_nodes.clock.ptrace import allow_tracer
from raftstorm.harness.on_nodes.clock.stack import read_environment
from raftstorm.harness.on_nodes.clock.tracer import Tracer

TIMEOUT_S = 30.0
_READY = b"ready"
_TEST_OFFSET_S = 100_000


def launch(directory: str, command: Sequence[str]) -> NoReturn:
    """Replaces this process with a command under the tracer, so that the server keeps this pid. Raises OSError."""
    pid = os.getpid()
    _start_daemon(directory, lambda: Tracer(directory, pid))
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these, which exec would pass on
        signal.signal(number, signal.SIG_DFL)
    environment = dict(entry.partition(b"=")[::2] for entry in read_environment(pid))  # without Python's additions
    os.execvpe(command[0], list(command), environment)


def adopt(directory: str, pid: int, placeholder: str, command: Sequence[str]) -> None:
    """Replaces a container's first process with a traced command, once that process runs the `placeholder` executable.

    Raises OSError."""
    deadline = time.monotonic() + TIMEOUT_S
    while os.readlink(f"/proc/{pid}/exe") != placeholder:
        if time.monotonic() > deadline:
            raise OSError(f"process {pid} does not run {placeholder}")
        time.sleep(0.005)

    def attach() -> Tracer:
        tracer = Tracer(directory, pid)
        tracer.replace_program(command)
        return tracer

    _start_daemon(directory, attach)


def self_test(directory: str) -> None:
    """Raises OSError unless a launched program sees the offset on its wall clock."""
    import subprocess  # a fifth of the start-up time, which every restart of a server would pay

    control = Control(directory)
    control.set_offset(_TEST_OFFSET_S * 10**9)
    command = [sys.executable, "-S", "-E", sys.argv[0], "launch", directory, "date", "+%s"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S)
    control.set_offset(0)
    if result.returncode != 0 or abs(int(result.stdout) - time.time() - _TEST_OFFSET_S) > TIMEOUT_S:
        with open(f"{directory}/{LOG}") as log:
            raise OSError((result.stderr or log.read()).strip() or "a test program ignored the offset")


def _start_daemon(directory: str, attach: Callable[[], Tracer]) -> None:
    """Runs a tracer in a grandchild, which the server will not see as its own child. Returns once it is attached."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    if child := os.fork():
        theirs.close()
        os.waitpid(child, 0)
        with ours:
            allow_tracer(int(ours.recv(64)))
            ours.send(_READY)
            if (response := ours.recv(4096)) != _READY:
                raise OSError(response.decode(errors="replace") or "the tracer exited")
        return
    try:
        ours.close()
        os.setsid()
        if not os.fork():
            log = os.open(f"{directory}/{LOG}", os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o644)
            for descriptor in range(3):
                os.dup2(log, descriptor)
            with open("/proc/self/comm", "w") as name:
                name.write("raftstorm-clock")  # see TRACER in server_processes.py
            _trace(attach, theirs)
    except Exception as error:
        sys.excepthook(type(error), error, error.__traceback__)
    finally:
        os._exit(0)


def _trace(attach: Callable[[], Tracer], parent: socket.socket) -> None:
    with parent:
        parent.send(b"%d" % os.getpid())
        parent.recv(64)
        try:
            tracer = attach()
        except OSError as error:
            parent.send((error.strerror or str(error)).encode(errors="replace"))
            return
        parent.send(_READY)
    tracer.run()
