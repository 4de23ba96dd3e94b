"""An asyncio client for the control socket."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness.control_socket.protocol import encode_request
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.socket_address import socket_path

MAX_MESSAGE_BYTES: Final = 64 * 1024 * 1024
"""The response to `watch` includes past events and can be large."""


class Connection:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, name: str) -> None:
        self._reader = reader
        self._writer = writer
        self._ended_message = f"The run {name} has ended."
        self._request_id = 0
        self._pending: dict[int, asyncio.Future[dict[str, Any]]] = {}

    @classmethod
    async def open(cls, folder: Path) -> Connection:
        """Connects to a run. Raises CannotRun if it is not running."""
        try:
            with socket_path(folder) as path:
                reader, writer = await asyncio.open_unix_connection(path, limit=MAX_MESSAGE_BYTES)
        except OSError as error:
            raise CannotRun(f"The run {folder.name} is not running.") from error
        return cls(reader, writer, folder.name)

    async def request(self, words: Sequence[str]) -> dict[str, Any]:
        """Returns a command's response, or raises BadInput. Another task must be iterating over `events`."""
        self._request_id += 1
        line = encode_request(self._request_id, words)
        if self._writer.is_closing():
            raise BadInput(self._ended_message)
        response = self._pending[self._request_id] = asyncio.get_running_loop().create_future()
        self._writer.write(line)
        message: dict[str, Any] = await response
        if "error" in message:
            raise BadInput(message["error"])
        return message

    async def events(self) -> AsyncIterator[dict[str, Any]]:
        """Yields events and dispatches responses until the connection closes."""
        try:
            while (line := await self._reader.readline()).endswith(b"\n"):
                message: dict[str, Any] = msgspec.json.decode(line)
                if "event" in message:
                    yield message
                elif (response := self._pending.pop(message.get("id") or 0, None)) and not response.done():
                    response.set_result(message)
                    await asyncio.sleep(0)  # deliver the response before later events
        except OSError:
            pass
        finally:
            self._writer.close()
            for response in self._pending.values():
                if not response.done():
                    response.set_result({"error": self._ended_message})
            self._pending.clear()
