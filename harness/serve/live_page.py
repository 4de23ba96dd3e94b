"""The page of a run in progress, which streams events from its control socket to the browser.

The page is read-only. Injecting faults requires the socket itself, whose file permissions authenticate the user.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any, Final

import msgspec
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.live.screen.connection import Connection
from raftstorm.harness.serve.rendering import render
from raftstorm.harness.serve.run_page import finished_run, requested_run
from raftstorm.harness.world.real import start_background
from raftstorm.results.index.entry import read_entry
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.store import RunFolder
from raftstorm.socket_address import SOCKET_NAME

WRITE_TIMEOUT_S: Final = 15.0
"""A run in progress writes every second, so it is considered dead after this long."""
CHECK_TIMEOUT_S: Final = 600.0
"""While a run is being checked it writes nothing, but still has its control socket."""
KEEPALIVE_S: Final = 10.0


def is_running(run: RunFolder) -> bool:
    """Returns whether the run is in progress, judging by file modification times.

    The control socket is not used: the run may be on another machine, and connecting would reset its idle timeout."""
    files = (run.history_path, run.status_path, run.path / "run.json")
    if (run.path / "verdict.json").exists():
        return False
    written = 0.0
    for file in files:
        with suppress(OSError):
            written = max(written, file.stat().st_mtime)
    return time.time() - written < (CHECK_TIMEOUT_S if (run.path / SOCKET_NAME).exists() else WRITE_TIMEOUT_S)


def live_or_finished_run(request: Request) -> Response:
    run = requested_run(request)
    if run.name != request.path_params["run"] or not is_running(run):
        return finished_run(request)
    return render(request, "live.html.j2", run=read_entry(run).entry, has_socket=(run.path / SOCKET_NAME).exists())


async def events(request: Request) -> Response:
    """Forwards the control socket's events as server-sent events."""
    try:
        connection = await Connection.open(requested_run(request).path)
    except RaftstormError as error:
        return Response(_encode_event({"event": "gone", "text": str(error)}), media_type="text/event-stream")
    headers = {"X-Accel-Buffering": "no"}  # disables response buffering in proxies
    return StreamingResponse(_stream_events(connection), media_type="text/event-stream", headers=headers)


async def _stream_events(connection: Connection) -> AsyncIterator[bytes]:
    queue: asyncio.Queue[dict[str, Any] | None] = asyncio.Queue()

    async def listen() -> None:
        async for event in connection.events():
            queue.put_nowait(event)
        queue.put_nowait(None)

    listening = start_background(listen(), name="events")
    try:
        first = await connection.request(["watch"])
        yield _encode_event({"event": "phase", "text": first["phase"]})
        for event in first["past"]:
            yield _encode_event(event)
        while True:
            try:
                async with asyncio.timeout(KEEPALIVE_S):
                    event = await queue.get()
            except TimeoutError:
                yield b":\n\n"  # lets the server detect a closed connection
                continue
            if event is None:
                break
            yield _encode_event(event)
    except RaftstormError:
        pass  # the run has just ended
    finally:
        listening.cancel()
    yield _encode_event({"event": "gone", "text": "The run has ended."})


def _encode_event(event: dict[str, Any]) -> bytes:
    if event.get("event") == "phase":
        event = event | {"text": phase_label(event["text"])}
    return b"data: " + msgspec.json.encode(event) + b"\n\n"
