"""Controls a node over one persistent SSH connection, with a channel for the agent and one for each command.

paramiko blocks, so it runs in a thread pool. A channel opens in 1-2 ms, while a new connection or `docker exec` takes
100 ms. After a disconnect the next command reconnects; the interrupted one is not retried, as it may have run.

Sending data or EOF on a channel that has just closed makes sshd drop the whole connection ("ieof packet referred to
nonexistent channel"). So commands without input get no EOF, and others consume all input before exiting (`_script`).

Timeouts close the channel, because paramiko's own follow the wall clock. Every failure becomes a ControlError.
"""

from __future__ import annotations

import asyncio
import logging
import math
import shlex
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from secrets import token_hex
from typing import Any, Final, TypeVar

import paramiko

from raftstorm.harness.backends.control.agent_connection import AgentConnection, Channel, agent_command
from raftstorm.harness.backends.control.ssh_login import (
    LOG,
    Endpoint,
    LoginRefused,
    abort_at_deadline,
    connect_and_log_in,
    seconds_left,
)
from raftstorm.harness.errors import ControlError
from raftstorm.harness.plugins.node import CallResult, CommandResult
from raftstorm.harness.shell.execution import atomic_write_command

T = TypeVar("T")

THREADS: Final = 8
"""The default limit of concurrent commands per node. OpenSSH allows ten unless it is configured otherwise."""
CONNECT_TIMEOUT_S: Final = 10.0
FILE_TIMEOUT_S: Final = 120.0
_RETRY_INTERVAL_S: Final = 0.04
_OUTPUT_START: Final = f"output-{token_hex(8)}:"
_CHUNK_BYTES: Final = 1 << 18
_WINDOW_BYTES: Final = 1 << 24
"""How much of a command's output may be in transit. A command that writes more than this to stderr while its stdout is
still open hangs until its time is up."""

logging.getLogger(LOG).addHandler(logging.NullHandler())
# Failures are raised as exceptions anyway, and the log would fill with attempts made before sshd listens.
logging.getLogger(LOG).setLevel(logging.CRITICAL)


class SshControl:
    """A `Control` over SSH, with a channel for each command. It connects on first use."""

    def __init__(self, endpoint: Endpoint, *, threads: int = THREADS) -> None:
        self._endpoint = endpoint
        self._created_s = time.monotonic()
        self._threads = ThreadPoolExecutor(threads, thread_name_prefix=f"ssh-{endpoint.name}")
        self._channel_openers = ThreadPoolExecutor(THREADS, thread_name_prefix=f"ssh-open-{endpoint.name}")
        """A separate pool for opening channels, which cannot be cancelled."""
        self._connect_lock = threading.Lock()
        self._transport: paramiko.Transport | None = None
        self._agent: AgentConnection | None = None
        self._closed = False
        self._closed_because = "the connection is closed"
        self.tags: Mapping[str, str] = {}
        """Environment variables that tag all later commands. They require `Endpoint.through`."""

    @property
    def name(self) -> str:
        return self._endpoint.name

    async def connect(self, *, timeout_s: float = CONNECT_TIMEOUT_S) -> None:
        """Retries until sshd responds, for a node that is still starting. Raises ControlError."""
        await self._in_thread(lambda: self._connect_until(time.monotonic() + timeout_s))

    async def run(self, command: str, *, input: bytes = b"", timeout_s: float = 10.0) -> CommandResult:
        return _result(*await self._execute(command, input, timeout_s))

    async def call(self, python: str, function: str, arguments: Sequence[Any], *, timeout_s: float) -> CallResult:
        if self._closed:
            raise self._error(self._closed_because)
        if self._agent is None or self._agent.is_disconnected:
            self._agent = AgentConnection(self.name, lambda: self._translate_errors(lambda: self._start_agent(python)))
        try:
            return await self._agent.call(function, arguments, timeout_s)
        except ControlError:
            if self._closed:
                raise self._error(self._closed_because) from None
            raise

    async def read_file(self, path: str) -> bytes:
        timeout_s = max(FILE_TIMEOUT_S, (time.monotonic() - self._created_s) / 10)  # logs grow with the run
        code, stdout, stderr = await self._execute(f"cat {shlex.quote(path)}", b"", timeout_s)
        self._check_file(f"read {path}", code, stderr)
        return stdout

    async def write_file(self, path: str, data: bytes, *, mode: int = 0o644) -> None:
        """Replaces the file atomically."""
        code, _, stderr = await self._execute(atomic_write_command(path, len(data), mode=mode), data, FILE_TIMEOUT_S)
        self._check_file(f"write {path}", code, stderr)

    def second_connection(self) -> SshControl:
        return SshControl(self._endpoint)

    def give_up(self, reason: str) -> None:
        """Fails all running and later commands at once, instead of letting each wait for its timeout."""
        self._closed, self._closed_because = True, reason
        if self._transport is not None:
            self._transport.close()

    async def close(self) -> None:
        """Disconnects, failing any running commands with ControlError. Idempotent."""
        self._closed = True
        # Not in the pool, whose threads may all be waiting for the very connection that we close.
        await asyncio.to_thread(self._disconnect)

    # The rest is the blocking work, and the means to run it in the thread pool.

    async def _in_thread(self, work: Callable[[], T]) -> T:
        if self._closed:
            raise self._error(self._closed_because)
        return await asyncio.get_running_loop().run_in_executor(self._threads, self._translate_errors, work)

    def _translate_errors(self, work: Callable[[], T]) -> T:
        """Calls `work`, converting SSH failures into ControlError."""
        try:
            return work()
        except ControlError:
            raise
        except LoginRefused as error:
            raise self._error(str(error)) from error
        except TimeoutError as error:
            raise self._error("it did not respond in time") from error
        except (paramiko.SSHException, EOFError, OSError) as error:
            raise self._error(f"the SSH connection broke ({str(error) or type(error).__name__})") from error

    def _error(self, problem: str) -> ControlError:
        return ControlError(f"Node {self._endpoint.name} could not be controlled: {problem}.")

    def _check_file(self, action: str, code: int, stderr: bytes) -> None:
        if code != 0:
            raise self._error(f"could not {action}: {stderr.decode(errors='replace').strip() or f'exit code {code}'}")

    def _start_agent(self, python: str) -> Channel:
        deadline = time.monotonic() + CONNECT_TIMEOUT_S
        channel = self._open_channel(deadline)
        channel.set_combine_stderr(True)
        with abort_at_deadline(lambda: _close(channel), deadline):
            channel.exec_command(self._command_line(f"exec {shlex.join(agent_command(python))}"))
        # The channel of a broken connection closes without the agent's exit status, or the end of its output.
        has_ended_there = partial(getattr, channel, "eof_received")
        return Channel(channel.sendall, partial(channel.recv, _CHUNK_BYTES), partial(_close, channel), has_ended_there)

    async def _execute(self, command: str, data: bytes, timeout_s: float) -> tuple[int, bytes, bytes]:
        return await self._in_thread(lambda: self._execute_blocking(command, data, timeout_s))

    def _execute_blocking(self, command: str, data: bytes, timeout_s: float) -> tuple[int, bytes, bytes]:
        deadline = time.monotonic() + timeout_s
        try:
            with self._channel(deadline) as channel:
                channel.exec_command(self._command_line(_script(command, data)))
                if data:
                    _send(channel, data)
                stdout = b"".join(_read(channel.recv))
                stderr = b"".join(_read(channel.recv_stderr))
                return _exit_code(channel), _without_greeting(stdout), _without_greeting(stderr)
        except TimeoutError as error:
            raise self._timed_out(command, timeout_s) from error

    def _timed_out(self, command: str, timeout_s: float) -> ControlError:
        return self._error(f"`{_short(command)}` timed out after {timeout_s:g} s")

    def _command_line(self, script: str) -> str:
        """Returns what sshd executes. `Endpoint.through` is an `env` prefix, which also sets the tags."""
        if not self._endpoint.through:
            return script
        tags = [f"{name}={value}" for name, value in self.tags.items()]
        # A server that changes its user must still reach the run's files.
        script = f"umask 022; printf {_OUTPUT_START}; printf {_OUTPUT_START} >&2; {script}"
        return f"{self._endpoint.through} {shlex.join([*tags, 'sh', '-c', script])}"

    @contextmanager
    def _channel(self, deadline: float) -> Iterator[paramiko.Channel]:
        """Opens a channel that is closed at the deadline, which unblocks its readers."""
        channel = self._open_channel(deadline)
        try:
            with abort_at_deadline(lambda: _close(channel), deadline):
                yield channel
        finally:
            _close(channel)

    def _open_channel(self, deadline: float) -> paramiko.Channel:
        """Waits for another command to end if sshd refuses a further session."""
        transport = self._ensure_connected(deadline)
        while True:
            try:
                return self._open_session(transport, deadline)
            except paramiko.SSHException as error:
                if not transport.is_active():
                    raise
                if time.monotonic() + 1 > deadline:
                    raise self._error("sshd refuses another session: raise MaxSessions in its sshd_config") from error
                time.sleep(_RETRY_INTERVAL_S)

    def _open_session(self, transport: paramiko.Transport, deadline: float) -> paramiko.Channel:
        opening = self._channel_openers.submit(transport.open_session, window_size=_WINDOW_BYTES, timeout=math.inf)
        try:
            return opening.result(seconds_left(deadline))
        except TimeoutError:
            opening.add_done_callback(_close_late)
            opening.cancel()
            raise

    def _ensure_connected(self, deadline: float) -> paramiko.Transport:
        with self._connect_lock:
            if self._transport is None or not self._transport.is_active():
                if self._transport is not None:
                    self._transport.close()  # its jump host may still be connected
                self._transport = self._log_in(min(deadline, time.monotonic() + CONNECT_TIMEOUT_S))
                if self._closed:  # `close` ran meanwhile and missed this transport
                    self._transport.close()
                    raise self._error("the connection is closed")
            return self._transport

    def _connect_until(self, deadline: float) -> None:
        while True:
            try:
                self._ensure_connected(deadline)
                return
            except (paramiko.SSHException, EOFError, OSError) as error:
                # A container's published port accepts connections, and drops them, before the daemon listens.
                if isinstance(error, LoginRefused) or time.monotonic() + _RETRY_INTERVAL_S > deadline:
                    raise
                time.sleep(_RETRY_INTERVAL_S)

    def _log_in(self, deadline: float) -> paramiko.Transport:
        if self._closed:
            raise self._error("the connection is closed")
        transport, accepted = connect_and_log_in(self._endpoint, deadline)
        # Next time, only the accepted key is offered: an agent may have many.
        self._endpoint = replace(self._endpoint, client_keys=(accepted,))
        return transport

    def _disconnect(self) -> None:
        transport = self._transport
        if transport is not None:
            transport.close()
        self._threads.shutdown(wait=True, cancel_futures=True)
        self._channel_openers.shutdown(wait=True, cancel_futures=True)


def _result(code: int, stdout: bytes, stderr: bytes) -> CommandResult:
    return CommandResult(code, stdout.decode(errors="replace"), stderr.decode(errors="replace"))


def _script(command: str, data: bytes) -> str:
    """Wraps a command so that its channel stays open until all input has been sent."""
    if not data:
        return f"exec < /dev/null\n{command}"
    return f"(\n{command}\n)\ncode=$?\ncat > /dev/null\nexit $code"


def _without_greeting(output: bytes) -> bytes:
    """Removes what the login shell's start-up files have printed."""
    return output.split(_OUTPUT_START.encode(), 1)[-1]


def _close(channel: paramiko.Channel) -> None:
    with suppress(EOFError, OSError, paramiko.SSHException):
        channel.close()


def _close_late(opening: Future[paramiko.Channel]) -> None:
    """Closes a channel that opened after its caller timed out."""
    if not opening.cancelled() and opening.exception() is None:
        _close(opening.result())


def _send(channel: paramiko.Channel, data: bytes) -> None:
    """Sends a command's input. Errors are ignored, because the exit code reports the outcome."""
    rest = memoryview(data)
    with suppress(OSError):
        while rest:
            rest = rest[channel.send(rest[:_CHUNK_BYTES].tobytes()) :]
        channel.shutdown_write()


def _read(receive: Callable[[int], bytes]) -> Iterator[bytes]:
    while chunk := receive(_CHUNK_BYTES):
        yield chunk


def _exit_code(channel: paramiko.Channel) -> int:
    """Returns the command's exit code. Raises SSHException if the connection broke before the code arrived."""
    channel.status_event.wait()
    transport = channel.get_transport()
    is_connected = transport is not None and transport.is_active()
    if channel.exit_status < 0 and not is_connected:  # on a live connection, -1 means that a signal killed the command
        raise paramiko.SSHException("it broke before the command ended")
    return channel.exit_status


def _short(command: str) -> str:
    line = command.strip().splitlines()[0]
    return line if len(line) <= 60 else line[:57] + "..."


__all__ = ["Endpoint", "SshControl"]
