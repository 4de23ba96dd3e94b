"""Starts the relay process and sends it commands."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.harness.backends.local.relay.control_protocol import Command, PathState, Request, Response, Start
from raftstorm.harness.errors import CannotRun, ControlError, HelperFailed
from raftstorm.harness.world.real import start_background
from raftstorm.python_child import python_argv

LOG: Final = "relay.log"
"""The relay's stderr, in the run directory. It is normally empty."""
_TIMEOUT_S: Final = 10.0
_MAX_RESPONSE_BYTES: Final = 1 << 24


class RelayClient:
    """A connection to the relay that matches concurrent requests with their responses."""

    def __init__(self, process: asyncio.subprocess.Process, log: Path) -> None:
        self._process = process
        self._log = log
        self._numbers = count(1)
        self._pending: dict[int, asyncio.Future[Response]] = {}
        self._listening = start_background(self._listen(), name="relay")

    async def execute(self, command: Command) -> list[PathState]:
        """Runs a command and returns the path states in its response. Raises ControlError."""
        return (await self.request(command)).paths

    def send(self, command: Command) -> None:
        """Sends a command without waiting. The relay handles commands in order."""
        self._send(Request(0, command))

    def _send(self, request: Request) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(msgspec.json.encode(request) + b"\n")

    async def request(self, command: Command | Start) -> Response:
        """Sends a command and waits for its response. Raises ControlError."""
        if self._listening.done():
            raise self._error("has exited")
        number = next(self._numbers)
        future: asyncio.Future[Response] = asyncio.get_running_loop().create_future()
        self._pending[number] = future
        try:
            self._send(Request(number, command))
            async with asyncio.timeout(_TIMEOUT_S):
                return await future
        except TimeoutError as error:
            raise self._error("does not respond") from error
        finally:
            del self._pending[number]

    async def _listen(self) -> None:
        """Dispatches responses until the relay exits."""
        assert self._process.stdout is not None
        while line := await self._process.stdout.readline():
            response = msgspec.json.decode(line, type=Response)
            future = self._pending.get(response.number)
            if future is not None and not future.done():
                future.set_result(response)
        for future in self._pending.values():
            if not future.done():
                future.set_exception(self._error("has exited"))

    def check_running(self) -> None:
        if self._listening.done():
            raise HelperFailed(str(self._error("has exited")))

    def _error(self, problem: str) -> ControlError:
        output = self._log.read_text("utf-8", "replace").strip() if self._log.exists() else ""
        detail = f": {output.splitlines()[-1]}" if output else ""
        return ControlError(f"The network relay {problem}{detail}.")

    def detach(self) -> None:
        """Closes the relay's stdin, which makes it exit unless it was started with `stay`."""
        self._listening.cancel()
        if self._process.stdin is not None:
            self._process.stdin.close()

    async def end(self) -> None:
        """Kills the relay. Idempotent."""
        if self._process.returncode is None:
            with suppress(ProcessLookupError):
                self._process.kill()
        await self._process.wait()
        await asyncio.wait([self._listening])


async def start_relay(start: Start, environment: Mapping[str, str]) -> tuple[RelayClient, dict[int, int]]:
    """Starts the relay. Returns its client and the relay port for each peer port. Raises CannotRun."""
    log = Path(start.folder) / LOG
    with log.open("ab") as file:
        process = await asyncio.create_subprocess_exec(
            *python_argv("-m", "raftstorm.harness.backends.local.relay"),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=file,
            env=environment,
            start_new_session=True,  # the harness handles Ctrl-C
            limit=_MAX_RESPONSE_BYTES,
        )
    client = RelayClient(process, log)
    try:
        return client, (await client.request(start)).ports
    except ControlError as error:
        await client.end()
        raise CannotRun(f"The network relay could not be started: {error}") from error
    except BaseException:
        await client.end()
        raise
