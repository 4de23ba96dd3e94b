"""The page of a run in progress, which streams events from its control socket to the browser.

The page is read-only. Injecting faults requires the socket itself, whose file permissions authenticate the user.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any, Final

import msgspec
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from raftstorm.harness.control_socket.async_client import Connection
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.serve.rendering import render
from raftstorm.harness.serve.run_page import finished_run, requested_run
from raftstorm.harness.serve.run_store import is_running
from raftstorm.harness.world.real import start_background
from raftstorm.results.index.entry import read_entry
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.socket_address import SOCKET_NAME

KEEPALIVE_S: Final = 10.0


def live_or_finished_run(request: Request) -> Response:
    run = requested_run(request)
    if run.name != request.path_params["run"] or run.is_list or not is_running(run):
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
        if first["status"] is not None:  # the nodes have been polled
            yield _encode_event({"event": "timeline", "events": first["timeline"]})
            yield _encode_event({"event": "status", "status": first["status"]})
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
