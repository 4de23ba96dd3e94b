"""Runs that are going on: whether one is, and what it says through its door, passed on to browsers as it comes.

Only looking is possible here. Whoever wants to break something says so in a terminal of their own, where the system
knows who they are.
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
from raftstorm.harness.live.entrance import NAME as DOOR
from raftstorm.harness.live.screen.connection import Connection
from raftstorm.harness.serve.one_run import folder
from raftstorm.harness.serve.one_run import one_run as judged_run
from raftstorm.harness.serve.rendering import rendered
from raftstorm.results.index.entry import read
from raftstorm.results.store import RunFolder

WRITTEN_S: Final = 15.0
"""A run that goes on writes every second."""
JUDGED_S: Final = 600.0
"""While it is judged, it writes nothing, and still has a door."""
SIGN_OF_LIFE_S: Final = 10.0


def is_going_on(run: RunFolder) -> bool:
    """Judged by its files alone, since it may go on on another machine; and whoever knocks counts as somebody who
    watches."""
    files = (run.history_path, run.status_path, run.path / "run.json")
    if (run.path / "verdict.json").exists():
        return False
    written = 0.0
    for file in files:
        with suppress(OSError):
            written = max(written, file.stat().st_mtime)
    return time.time() - written < (JUDGED_S if (run.path / DOOR).exists() else WRITTEN_S)


def one_run(request: Request) -> Response:
    """The page of a run: while it goes on, what it tells, and then its report."""
    run = folder(request)
    if run.name != request.path_params["run"] or not is_going_on(run):
        return judged_run(request)
    return rendered(request, "live.html.j2", run=read(run).entry, has_door=(run.path / DOOR).exists())


async def events(request: Request) -> Response:
    """Server-sent events, each an object as the door sends it (docs/reference/control-protocol.md)."""
    try:
        connection = await Connection.to(folder(request).path)
    except RaftstormError as error:
        return Response(_line({"event": "gone", "text": str(error)}), media_type="text/event-stream")
    headers = {"X-Accel-Buffering": "no"}  # proxies that collect answers keep this one moving
    return StreamingResponse(_told(connection), media_type="text/event-stream", headers=headers)


async def _told(connection: Connection) -> AsyncIterator[bytes]:
    heard: asyncio.Queue[dict[str, Any] | None] = asyncio.Queue()

    async def listen() -> None:
        async for event in connection.events():
            heard.put_nowait(event)
        heard.put_nowait(None)

    listening = asyncio.create_task(listen())
    try:
        first = await connection.ask(["watch"])
        yield _line({"event": "phase", "text": first["phase"]})
        for event in first["past"]:
            yield _line(event)
        while True:
            try:
                async with asyncio.timeout(SIGN_OF_LIFE_S):
                    event = await heard.get()
            except TimeoutError:
                yield b":\n\n"  # by which the server notices who has gone
                continue
            if event is None:
                break
            yield _line(event)
    except RaftstormError:
        pass  # it ended just now
    finally:
        listening.cancel()
    yield _line({"event": "gone", "text": "The run is over."})


def _line(event: dict[str, Any]) -> bytes:
    return b"data: " + msgspec.json.encode(event) + b"\n\n"
