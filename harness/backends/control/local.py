"""Controls a local node by running shell commands as the current user.

A command that times out is killed with all its children, except servers, which have their own sessions.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import weakref
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any

from raftstorm.harness.backends.control.agent_connection import AgentConnection, Channel, agent_command
from raftstorm.harness.errors import ControlError
from raftstorm.harness.plugins.node import CallResult, CommandResult


class LocalControl:
    """A `Control` for local nodes. `environment` adds variables, and `through` is a prefix such as nsenter.

    `mounts` maps each directory that only such commands see to the path under which this process reaches it."""

    def __init__(
        self,
        name: str,
        environment: Mapping[str, str],
        through: Sequence[str] = (),
        mounts: Mapping[str, str] | None = None,
    ) -> None:
        self._mounts = mounts or {}
        self.through = tuple(through)
        self._name = name
        self._environment = {**os.environ, **environment}
        self._names = count(1)
        self._agent: AgentConnection | None = None

    async def run(self, command: str, *, input: bytes = b"", timeout_s: float = 10.0) -> CommandResult:
        try:
            with _stdin_with(input) as stdin:
                shell = await asyncio.create_subprocess_exec(
                    *self.through,
                    "sh",
                    "-c",
                    command,
                    stdin=stdin,
                    stdout=asyncio.subprocess.PIPE,
                    stderr=asyncio.subprocess.PIPE,
                    env=self._environment,
                    start_new_session=True,
                )
        except OSError as error:
            raise self._error(f"no shell could be started ({error.strerror})") from error
        try:
            async with asyncio.timeout(timeout_s):
                stdout, stderr = await shell.communicate()
        except TimeoutError as error:
            raise self._error(f"`{command.splitlines()[0][:60]}` timed out after {timeout_s:g} s") from error
        finally:
            await _kill(shell)
        if shell.returncode and self.through and stderr.startswith(f"{self.through[0]}:".encode()):
            raise self._error("its FUSE disk process has exited, so no more commands can run on it")
        return CommandResult(shell.returncode or 0, stdout.decode(errors="replace"), stderr.decode(errors="replace"))

    async def call(self, python: str, function: str, arguments: Sequence[Any], *, timeout_s: float) -> CallResult:
        if self._agent is None:
            start = partial(_start_agent, self._name, [*self.through, *agent_command(python)], self._environment)
            self._agent = AgentConnection(self._name, start)
            weakref.finalize(self, self._agent.close)
        return await self._agent.call(function, arguments, timeout_s)

    async def read_file(self, path: str) -> bytes:
        try:
            return await asyncio.to_thread(self._locate(path).read_bytes)
        except OSError as error:
            raise self._error(f"could not read {path}: {error.strerror}") from error

    async def write_file(self, path: str, data: bytes, *, mode: int = 0o644) -> None:
        """Replaces the file atomically."""
        target = self._locate(path)
        scratch = Path(f"{target}.new{next(self._names)}")

        def write() -> None:
            scratch.write_bytes(data)
            scratch.chmod(mode)
            scratch.replace(target)

        try:
            await asyncio.to_thread(write)
        except OSError as error:
            raise self._error(f"could not write {path}: {error.strerror}") from error

    def has_mounts(self) -> bool:
        """Returns False once the process that serves one of its mounts has exited.

        It looks at each mount's parent, because the mount itself would block if that process hangs."""
        return all(os.path.exists(os.path.dirname(outside)) for outside in self._mounts.values())

    def _locate(self, path: str) -> Path:
        for directory, outside in self._mounts.items():
            if Path(path).is_relative_to(directory):
                return outside / Path(path).relative_to(directory)
        return Path(path)

    def _error(self, problem: str) -> ControlError:
        return ControlError(f"Node {self._name} could not be controlled: {problem}.")


def _start_agent(name: str, command: Sequence[str], environment: Mapping[str, str]) -> Channel:
    ours, theirs = socket.socketpair()
    try:
        with theirs:
            pipe = theirs.fileno()
            process = subprocess.Popen(
                command, stdin=pipe, stdout=pipe, stderr=pipe, env=environment, start_new_session=True
            )
    except OSError as error:
        ours.close()
        raise ControlError(f"Node {name} could not be controlled: its agent did not start ({error}).") from error

    def receive() -> bytes:
        with suppress(OSError):
            return ours.recv(1 << 16)
        return b""

    def close() -> None:
        with ours, suppress(OSError):
            ours.shutdown(socket.SHUT_RDWR)
        process.wait()

    return Channel(ours.sendall, receive, close, lambda: True)


@contextmanager
def _stdin_with(data: bytes) -> Iterator[int]:
    """Yields a file descriptor. With a pipe, Python 3.11.2 prints a traceback if a command leaves its input unread."""
    with TemporaryFile() if data else Path(os.devnull).open("r+b") as file:
        file.write(data)
        file.flush()
        file.seek(0)
        yield file.fileno()


async def _kill(shell: asyncio.subprocess.Process) -> None:
    """Kills the command's process group if it is still running."""
    if shell.returncode is None:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        await shell.wait()
