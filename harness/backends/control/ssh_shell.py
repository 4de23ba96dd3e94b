"""A shell or a Python interpreter that stays open on an SSH channel, and runs one command or script after another.

A new channel needs several round trips, and sshd starts a process for it. That is most of a short command's cost, as
the start of Python is most of a short script's. Each request gets a process of its own, so none affects the next.

Output between two requests is discarded. A background process could still write during a later one, so users'
commands get files of their own (`with_own_output` in shell/server.py).
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from secrets import token_hex
from typing import Final, NamedTuple

import paramiko

_CHUNK_BYTES: Final = 1 << 18
_INTERPRETER: Final = """\
import os, sys
compiled = {}
for line in sys.stdin.buffer:
    start, end, source, arguments, imports = eval(line)
    for name in imports:
        __import__(name)
    if source not in compiled:
        compiled[source] = compile(source, "<string>", "exec")
    os.write(1, start)
    os.write(2, start)
    if not (child := os.fork()):
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        sys.argv[1:] = arguments
        try:
            exec(compiled[source], {"__name__": "__main__"})
        except SystemExit as exit:
            if exit.code:
                raise
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(0)  # an orderly exit would take longer than most scripts
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    os.write(2, b"%03d" % (code if code >= 0 else 128 - code) + end)
    os.write(1, end)
"""


class Request(NamedTuple):
    """A line for a program that stays open, which prints `start` and `end` around the output on both streams.

    On stderr, `end` follows an exit code of three digits."""

    program: str
    line: str
    start: str
    end: str


def shell_request(command: str) -> Request:
    start = token_hex(16)
    end = token_hex(16)
    script = f"sh -c {shlex.quote(command)} < /dev/null; printf %03d{end} $? >&2; printf {end}"
    return Request("sh", f"printf {start}; printf {start} >&2; {script}", start, end)


def python_request(python: str, source: str, arguments: Sequence[str], imports: Sequence[str]) -> Request:
    """The interpreter keeps the modules named in `imports`, so that later scripts need not load them."""
    start = token_hex(16)
    end = token_hex(16)
    line = ascii((start.encode(), end.encode(), source, [*arguments], [*imports]))
    return Request(shlex.join([python, "-S", "-I", "-c", _INTERPRETER]), line, start, end)


class OpenProgram:
    def __init__(self, channel: paramiko.Channel) -> None:
        self.channel = channel
        self._is_started = False

    @property
    def is_open(self) -> bool:
        return not (self.channel.closed or self.channel.eof_received)

    def run(self, request: Request) -> tuple[int, bytes, bytes]:
        """Returns the exit code, stdout and stderr."""
        if not self._is_started:
            self._is_started = True
            self.channel.exec_command(f"exec {request.program}")
        self.channel.sendall(f"{request.line}\n".encode())
        stdout = _read_between(self.channel.recv, request.start.encode(), request.end.encode())
        stderr = _read_between(self.channel.recv_stderr, request.start.encode(), request.end.encode())
        return int(stderr[-3:]), stdout, stderr[:-3]


def _read_between(receive: Callable[[int], bytes], start: bytes, end: bytes) -> bytes:
    received = bytearray()
    while received.find(end, -_CHUNK_BYTES - len(end)) < 0:
        chunk = receive(_CHUNK_BYTES)
        if not chunk:
            raise paramiko.SSHException("it broke before the command ended")
        received += chunk
    return bytes(received.partition(start)[2].rpartition(end)[0])
