"""A shell that stays open on an SSH channel, and runs one command after another.

A new channel needs several round trips, and sshd starts a process for it. That is most of a short command's cost.
Output between two commands is discarded. A background process could still write during a later command, so users'
commands get files of their own (`with_own_output` in shell/server.py).
"""

from __future__ import annotations

import shlex
from collections.abc import Callable
from secrets import token_hex
from typing import Final

import paramiko

_CHUNK_BYTES: Final = 1 << 18


class ReusableShell:
    def __init__(self, channel: paramiko.Channel) -> None:
        self.channel = channel
        self._is_started = False

    @property
    def is_open(self) -> bool:
        return not (self.channel.closed or self.channel.eof_received)

    def run(self, command: str) -> tuple[int, bytes, bytes]:
        """Runs a command without input in a subshell, and returns its exit code, stdout and stderr."""
        if not self._is_started:
            self._is_started = True
            self.channel.exec_command("exec sh")
        start, end = token_hex(16), token_hex(16)  # on stderr, `end` follows an exit code of three digits
        script = f"(eval {shlex.quote(command)}) < /dev/null; printf %03d{end} $? >&2; printf {end}"
        self.channel.sendall(f"printf {start}; printf {start} >&2; {script}\n".encode())
        stdout = _read_between(self.channel.recv, start.encode(), end.encode())
        stderr = _read_between(self.channel.recv_stderr, start.encode(), end.encode())
        return int(stderr[-3:]), stdout, stderr[:-3]


def _read_between(receive: Callable[[int], bytes], start: bytes, end: bytes) -> bytes:
    received = bytearray()
    while received.find(end, -_CHUNK_BYTES - len(end)) < 0:
        chunk = receive(_CHUNK_BYTES)
        if not chunk:
            raise paramiko.SSHException("it broke before the command ended")
        received += chunk
    return bytes(received.partition(start)[2].rpartition(end)[0])
