"""Serves the control socket, through which other processes control and watch a run in progress.

The server has its own thread, so that it also responds while the run is being checked. Commands execute on the run's
event loop. See docs/internals/control-protocol.md for the messages.
"""

from __future__ import annotations

import asyncio
import os
import socket
import threading
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Self

import msgspec

from raftstorm.harness.control_socket.protocol import MAX_REQUEST_BYTES
from raftstorm.harness.control_socket.recent_timeline import RecentTimeline
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.world.real import start_background
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.socket_address import SOCKET_NAME, socket_path

CLOSE_TIMEOUT_S: Final = 1.0
MAX_UNREAD_BYTES: Final = 8 * 1024 * 1024
"""A subscriber that falls this far behind is disconnected."""
MAX_PAST_EVENTS: Final = 300
"""The number of events replayed to a new subscriber."""

FAILURE_LABELS: Final = {"contradiction": "anomaly", "crash": "server crashed"}
"""The events that `status` repeats, with their labels."""
MAX_FAILURES: Final = 5

CommandHandler = Callable[[Sequence[str]], Coroutine[Any, Any, Mapping[str, Any]]]

_encode: Final = msgspec.json.Encoder(enc_hook=str).encode


FIRST_CLIENT_TIMEOUT_S: Final = 60.0
"""The minimum time allowed for the first client to connect."""
POLL_S: Final = 0.25


class Request(msgspec.Struct):
    do: list[str]
    id: int | str | None = None


class ControlServer:
    """A context manager that serves a run's control socket.

    If the socket cannot be created, the run continues without one."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="control", daemon=True)
        self._listener: socket.socket | None = None
        self._subscribers: set[asyncio.StreamWriter] = set()
        self._past: deque[msgspec.Raw] = deque(maxlen=MAX_PAST_EVENTS)
        self._timeline = RecentTimeline()
        self._failures: list[Mapping[str, Any]] = []
        self._client_tasks: set[asyncio.Task[None]] = set()
        self._handler: CommandHandler | None = None
        self._handler_loop: asyncio.AbstractEventLoop | None = None
        self._phase = "starting"
        self.cancel_startup: Callable[[], object] | None = None
        """Handles `stop` before the main phase. It is called on the server's thread."""
        self.last_activity_s: float | None = None
        """The monotonic time of the last connect or disconnect, or None before the first client."""

    def __enter__(self) -> Self:
        self._thread.start()
        with suppress(OSError):
            self._listener = self._call(self._open())
        return self

    def __exit__(self, *_: object) -> None:
        self._call(self._close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _call(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    @property
    def client_count(self) -> int:
        """The number of connected clients."""
        return len(self._client_tasks)

    # Called from the run's thread.

    def enter_phase(self, phase: str) -> None:
        """Announces a new phase of the run."""
        self._phase = phase
        self.publish({"event": "phase", "text": phase})

    def set_handler(self, handler: CommandHandler | None) -> None:
        """Routes commands to a handler on the current event loop. With None, commands are refused."""
        self._handler_loop = None if handler is None else asyncio.get_running_loop()
        self._handler = handler

    def publish(self, event: Mapping[str, Any]) -> None:
        """Sends an event to all subscribers. Events other than status updates are also kept for future subscribers."""
        if event["event"] in FAILURE_LABELS and len(self._failures) < MAX_FAILURES:
            self._failures.append(event)
        keep = event["event"] != "status"
        self._loop.call_soon_threadsafe(self._timeline.observe, event)
        self._loop.call_soon_threadsafe(self._broadcast, _encode(event), keep)

    # Called on the server's thread.

    async def _open(self) -> socket.socket:
        listener = socket.socket(socket.AF_UNIX)
        try:
            # No client can connect before listen(), so the permissions are set in time.
            with socket_path(self._folder) as path:
                listener.bind(f"{path}.new")
                os.chmod(f"{path}.new", 0o600)
                listener.listen()
                os.rename(f"{path}.new", path)  # only now, because clients delete a socket that does not listen
        except OSError:
            listener.close()
            raise
        listener.setblocking(False)
        self._loop.add_reader(listener, self._accept, listener)
        return listener

    async def _close(self) -> None:
        if self._listener is None:
            return
        self._loop.remove_reader(self._listener)
        self._listener.close()
        tasks = tuple(self._client_tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        with suppress(OSError):
            (self._folder / SOCKET_NAME).unlink()

    def _accept(self, listener: socket.socket) -> None:
        """Accepts a client directly, because asyncio's servers leak connections that arrive while they close."""
        try:
            connection, _ = listener.accept()
        except OSError:  # the client has already disconnected
            return
        connection.setblocking(False)
        task = start_background(self._serve(connection), name="control-client")
        self._client_tasks.add(task)
        task.add_done_callback(self._on_disconnect)
        task.add_done_callback(lambda _: connection.close())  # the task may be cancelled before it starts
        self.last_activity_s = time.monotonic()

    def _on_disconnect(self, task: asyncio.Task[None]) -> None:
        self._client_tasks.discard(task)
        self.last_activity_s = time.monotonic()

    async def _serve(self, connection: socket.socket) -> None:
        reader, writer = await asyncio.open_unix_connection(sock=connection, limit=MAX_REQUEST_BYTES)
        try:
            async with asyncio.TaskGroup() as requests:  # a half-closed connection still gets its responses
                async for line in self._lines(reader, writer):
                    requests.create_task(self._respond(line, writer))
        except asyncio.CancelledError:
            pass
        finally:
            self._subscribers.discard(writer)
            await _close_connection(writer)

    async def _lines(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> AsyncIterator[bytes]:
        try:
            while line := await reader.readline():
                yield line
        except ValueError:
            self._send(writer, {"id": None, "error": f"The command exceeds {MAX_REQUEST_BYTES // 1024} KiB."})
        except OSError:
            pass

    async def _respond(self, line: bytes, writer: asyncio.StreamWriter) -> None:
        try:
            request = msgspec.json.decode(line, type=Request)
        except msgspec.MsgspecError as error:
            self._send(writer, {"id": None, "error": f'Invalid request ({error}). Example: {{"do": ["status"]}}'})
            return
        try:
            response = await self._dispatch(request.do, writer)
        except RaftstormError as error:
            response = {"error": str(error)}
        except Exception as error:
            response = {"error": f"Internal error: {type(error).__name__}: {error}"}
        self._send(writer, {"id": request.id, **response})

    async def _dispatch(self, words: Sequence[str], writer: asyncio.StreamWriter) -> Mapping[str, Any]:
        if list(words) == ["watch"]:
            self._subscribers.add(writer)
            earlier = {"past": list(self._past), "timeline": self._timeline.events, "status": self._timeline.status}
            return {"text": self._phase, "phase": self._phase, "run": self._folder.name, **earlier}
        response = await self._execute(words)
        if list(words) == ["status"] and self._failures:
            lines = [f"{FAILURE_LABELS[event['event']]}: {event['text']}" for event in self._failures]
            return {**response, "text": "\n".join([response["text"], *lines]), "failures": list(self._failures)}
        return response

    async def _execute(self, words: Sequence[str]) -> Mapping[str, Any]:
        handler, loop = self._handler, self._handler_loop
        if handler is None or loop is None:
            if list(words) == ["status"]:
                return {"text": phase_label(self._phase), "status": None}
            if list(words) == ["stop"] and (cancel := self.cancel_startup) is not None:
                self.cancel_startup = None  # a second cancellation would interrupt the cleanup
                cancel()
                return {"text": "stopping: the run has not begun, so there will be no verdict"}
            return {"error": f"The run does not accept commands during the phase {phase_label(self._phase)!r}."}
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(handler(words), loop))

    def _send(self, writer: asyncio.StreamWriter, message: Mapping[str, Any]) -> None:
        self._write(writer, _encode(message) + b"\n")

    def _broadcast(self, event: bytes, keep: bool) -> None:
        if keep:
            self._past.append(msgspec.Raw(event))
        for writer in tuple(self._subscribers):
            self._write(writer, event + b"\n")

    def _write(self, writer: asyncio.StreamWriter, line: bytes) -> None:
        if writer.is_closing():
            return
        if writer.transport.get_write_buffer_size() > MAX_UNREAD_BYTES:
            self._subscribers.discard(writer)
            writer.transport.abort()
            return
        writer.write(mask(line))


async def _close_connection(writer: asyncio.StreamWriter) -> None:
    """Flushes and closes a connection, or aborts it if the client is not reading."""
    writer.close()
    try:
        async with asyncio.timeout(CLOSE_TIMEOUT_S):
            await writer.wait_closed()
    except (OSError, TimeoutError):
        writer.transport.abort()


async def wait_until_idle(server: ControlServer, timeout_s: float) -> None:
    """Returns once no client has been connected for `timeout_s`, which means that the run has been abandoned."""
    first_client_deadline_s = time.monotonic() + max(timeout_s, FIRST_CLIENT_TIMEOUT_S)
    while True:
        if not server.client_count:
            last_activity_s = server.last_activity_s
            deadline_s = first_client_deadline_s if last_activity_s is None else last_activity_s + timeout_s
            if time.monotonic() > deadline_s:
                return
        await asyncio.sleep(POLL_S)
