"""Runs the service that is a client program, attached to its standard streams.

The engine's connection may be a TLS or SSH one, which an event loop cannot use, so two threads move the data. The
engine closes the program's input when that connection ends, so a killed harness leaves no program running.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from functools import partial
from queue import SimpleQueue
from threading import Thread
from typing import Any, Final

import docker
from docker.utils.socket import STDERR, SocketError, next_frame_header, read_exactly

from raftstorm.harness.backends.compose.container import ServiceContainer
from raftstorm.harness.plugins.node.client_access import ProgramOutput, RunningProgram

_STREAMS: Final = {"stdin": 1, "stdout": 1, "stderr": 1, "stream": 1}


class ComposeClientService:
    """A `ClientService`. `create` makes the container of a group."""

    def __init__(self, api: docker.APIClient, create: Callable[[str], Awaitable[ServiceContainer]]) -> None:
        self._api = api
        self._create = create
        self._containers: dict[str, ServiceContainer] = {}

    async def launch(self, group: str, output: ProgramOutput) -> RunningProgram:
        if group not in self._containers:
            self._containers[group] = await self._create(group)
        container = self._containers[group]
        connection = await container.call("attach to", partial(self._api.attach_socket, container.name, _STREAMS))
        program = _AttachedProgram(self._api, container.name, connection, output)
        try:
            await container.start()
        except BaseException:
            program.disconnect()
            raise
        program.start_threads()
        return program

    async def address(self, group: str) -> str | None:
        networks = (await self._containers[group].inspect())["NetworkSettings"]["Networks"] or {}
        return next((network["IPAddress"] for network in networks.values()), None) or None


class _AttachedProgram:
    def __init__(self, api: docker.APIClient, container: str, connection: Any, output: ProgramOutput) -> None:
        self._api = api
        self._container = container
        self._connection = connection
        self._socket = getattr(connection, "_sock", connection)  # the library wraps a plain one in a read-only file
        self._socket.settimeout(None)
        self._output = output
        self._loop = asyncio.get_running_loop()
        self._input: SimpleQueue[bytes | None] = SimpleQueue()
        self._running = True

    def start_threads(self) -> None:
        for target in (self._read, self._write):
            Thread(target=target, name=f"stdio-{self._container}", daemon=True).start()

    def write(self, data: bytes) -> None:
        self._input.put(data)

    def close_stdin(self) -> None:
        self._input.put(None)

    def kill(self) -> None:
        def request() -> None:
            with suppress(docker.errors.DockerException, OSError):  # it has just exited
                self._api.kill(self._container)

        if self._running:
            self._loop.run_in_executor(None, request)

    def disconnect(self) -> None:
        self._input.put(None)
        with suppress(OSError), closing(self._socket):
            self._connection.close()

    def _write(self) -> None:
        with suppress(OSError):
            while (data := self._input.get()) is not None:
                self._socket.sendall(data)
            self._socket.shutdown(socket.SHUT_WR)

    def _read(self) -> None:
        with suppress(RuntimeError):  # the loop has ended
            with suppress(SocketError, OSError, ValueError):
                while (header := next_frame_header(self._connection))[1] >= 0:
                    receive = self._output.on_stderr if header[0] == STDERR else self._output.on_stdout
                    self._loop.call_soon_threadsafe(receive, read_exactly(self._connection, header[1]))
            self.disconnect()
            code = None
            with suppress(docker.errors.DockerException, OSError):  # the cluster is being removed
                code = self._api.wait(self._container)["StatusCode"]
            self._running = False
            self._loop.call_soon_threadsafe(self._output.on_exit, code)
