"""A shell that stays open on an SSH channel, and runs one command after another.

A new channel needs several round trips, and sshd starts a process for it. That is most of a short command's cost.
A command must not leave a process behind that still has its stdout or stderr, which the next command uses too.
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
        marker = token_hex(16)  # it ends both streams, and on stderr it follows an exit code of three digits
        script = f"(eval {shlex.quote(command)}) < /dev/null; printf %03d{marker} $? >&2; printf {marker}\n"
        self.channel.sendall(script.encode())
        stdout = _read_until(self.channel.recv, marker.encode())
        stderr = _read_until(self.channel.recv_stderr, marker.encode())
        return int(stderr[-3:]), stdout, stderr[:-3]


def _read_until(receive: Callable[[int], bytes], marker: bytes) -> bytes:
    received = bytearray()
    while not received.endswith(marker):
        chunk = receive(_CHUNK_BYTES)
        if not chunk:
            raise paramiko.SSHException("it broke before the command ended")
        received += chunk
    return bytes(received.removesuffix(marker))
