"""Starts a client program, replaces it when it exits or hangs, and stops it.

One process serves all clients, so a timeout costs no new process. Only a service in a run with client faults runs
once more for each group of clients, because the nodes' firewalls tell clients apart by their address.
"""

from __future__ import annotations

import asyncio
import os
import shlex
import signal
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, cast

from raftstorm.harness.errors import CannotRun, PluginError
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.client_access import ProgramOutput, RunningProgram
from raftstorm.harness.plugins.system import Definite, Indefinite
from raftstorm.harness.systems.custom.program_protocol import Problems, ProgramProcess, quote

NOT_RUNNING: Final = "client-not-running"
FIRST_RESPONSE_S: Final = 10.0
"""After this long, a new process is tested for output that it has not flushed."""
EXIT_S: Final = 2.0
HUNG_S: Final = 20.0
"""Every timeout is followed by a `close`, which a working program answers at once, so this much silence is a hang."""
RESTART_DELAY_S: Final = 0.2


class ProgramSupervisor:
    """The processes of a client program. `command` is empty if the backend runs it as a service."""

    def __init__(self, command: Sequence[str], directory: Path, environment: Mapping[str, str], timeout_s: float):
        self._command = command
        self._directory = directory
        self._environment = environment
        self._timeout_s = timeout_s
        self._launches: dict[str, asyncio.Task[ProgramProcess | CannotRun]] = {}
        self._processes: dict[str, ProgramProcess] = {}
        self.problems = Problems()

    async def start(self, node: Node) -> None:
        """Starts the process that serves this node's group of clients, unless there is one. Raises CannotRun."""
        if not self._launches:
            self.problems = Problems()
        if (group := self._group(node)) not in self._launches:
            self._launches[group] = asyncio.create_task(self._launch(node, first=True))
        if isinstance(result := await asyncio.shield(self._launches[group]), CannotRun):
            raise result

    async def process(self, node: Node) -> ProgramProcess:
        """Returns the process for a new client. Raises Definite."""
        group = self._group(node)
        if (launch := self._launches.get(group)) is None:
            raise Definite(NOT_RUNNING)
        if launch.done() and self._needs_replacing(launch.result()):
            launch = self._launches[group] = asyncio.create_task(self._launch(node, first=False))
        await asyncio.wait([launch])
        if launch.cancelled() or isinstance(result := launch.result(), CannotRun):
            raise Definite(NOT_RUNNING)
        return result

    async def stop(self) -> None:
        launches, self._launches = list(self._launches.values()), {}
        for launch in launches:
            launch.cancel()
        await asyncio.gather(*launches, return_exceptions=True)
        processes, self._processes = self._processes, {}
        await asyncio.gather(*map(_end, processes.values()))

    def _group(self, node: Node) -> str:
        return "" if self._command else node.client_group

    def _needs_replacing(self, process: ProgramProcess | CannotRun) -> bool:
        if isinstance(process, CannotRun) or process.exited.is_set():
            return True
        if process.silent_s > HUNG_S:
            self.problems.add("hung", f"it wrote no response for {HUNG_S:g} s, and was killed")
            return True
        return False

    async def _launch(self, node: Node, *, first: bool) -> ProgramProcess | CannotRun:
        """Errors are returned, because nobody may be waiting for the task any more."""
        try:
            if first:
                process = await self._spawn(node)
                if await _responds_to_ping(process, FIRST_RESPONSE_S):
                    return process
            else:
                await asyncio.sleep(RESTART_DELAY_S)
            process = await self._spawn(node)
            if await _responds_to_ping(process, self._timeout_s):
                return process
            raise PluginError(
                f"The client program did not respond to a ping within {self._timeout_s:g} s: it must flush stdout "
                f"after each line{process.describe_stderr()}."
            )
        except CannotRun as error:
            if not first:
                self.problems.add("could not be started again", str(error))
            return error

    async def _spawn(self, node: Node) -> ProgramProcess:
        group = self._group(node)
        if (previous := self._processes.get(group)) is not None:
            await _kill(previous)
        process = ProgramProcess(self.problems)
        if self._command:
            process.program = await _launch_command(self._command, self._directory, self._environment, process)
        elif node.client_service is not None:
            process.program = await node.client_service.launch(group, process)
        else:
            raise PluginError("The client program is a service, so it needs --compose FILE.")
        self._processes[group] = process
        return process


async def _responds_to_ping(process: ProgramProcess, timeout_s: float) -> bool:
    """Raises PluginError if it is evident what the program does wrong.

    A silent program's input is closed: most languages flush their output at exit, which reveals the mistake."""
    process.exit_expected = True  # it is reported here
    ping = process.send({"op": "ping", "client": 0})
    try:
        if not (await asyncio.wait([ping], timeout=timeout_s))[0]:
            _reject_wrong_output(process)
            process.program.close_stdin()
            await asyncio.wait([ping], timeout=EXIT_S)
            if not ping.done() or ping.exception() is not None:
                return False
            raise PluginError(
                f"The client program wrote {quote(ping.result()[1])} only after its input was closed: it must handle "
                "each line as it arrives, and flush stdout after each response."
            )
        if isinstance(ping.exception(), Indefinite):
            _reject_wrong_output(process)
            raise PluginError(f"The client program exited before its first response: {process.describe_exit()}.")
    finally:
        ping.cancel()
    process.exit_expected = False
    return True


def _reject_wrong_output(process: ProgramProcess) -> None:
    if process.unfinished_line:
        raise PluginError(f"The client program wrote {quote(process.unfinished_line)}, but no newline after it.")
    if process.first_mistake is not None and not process.exited.is_set():
        raise PluginError(f"Instead of responding to a ping, {process.first_mistake}.")


async def _end(process: ProgramProcess) -> None:
    process.exit_expected = True
    process.program.close_stdin()
    await _wait_exited(process, EXIT_S)
    await _kill(process)


async def _kill(process: ProgramProcess) -> None:
    process.exit_expected = True
    process.program.kill()
    await _wait_exited(process, FIRST_RESPONSE_S)


async def _wait_exited(process: ProgramProcess, timeout_s: float) -> None:
    with suppress(TimeoutError):
        await asyncio.wait_for(process.exited.wait(), timeout_s)


class _LocalProgram(asyncio.SubprocessProtocol):
    """A command on this machine, in a process group of its own, so that the children of a script end with it."""

    def __init__(self, output: ProgramOutput) -> None:
        self._output = output

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.SubprocessTransport, transport)
        self._stdin = cast(asyncio.WriteTransport, self._transport.get_pipe_transport(0))

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        (self._output.on_stdout if fd == 1 else self._output.on_stderr)(data)

    def process_exited(self) -> None:
        self._kill_group()  # a child that holds the pipes would delay `connection_lost` for good

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport.close()
        self._output.on_exit(self._transport.get_returncode())

    def write(self, data: bytes) -> None:
        if not self._stdin.is_closing():
            self._stdin.write(data)

    def close_stdin(self) -> None:
        self._stdin.close()

    def kill(self) -> None:
        if self._transport.get_returncode() is None:  # afterwards, the id may be another process's
            self._kill_group()

    def _kill_group(self) -> None:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._transport.get_pid(), signal.SIGKILL)


async def _launch_command(
    command: Sequence[str], directory: Path, environment: Mapping[str, str], output: ProgramOutput
) -> RunningProgram:
    try:
        _, program = await asyncio.get_running_loop().subprocess_exec(
            lambda: _LocalProgram(output),
            *command,
            cwd=directory,
            env={**os.environ, **environment},
            start_new_session=True,
        )
    except OSError as error:
        raise PluginError(
            f"The client program {shlex.join(command)} cannot be started in {directory}: {error.strerror}."
        ) from error
    return program
