"""Builds the session operations on queues and streams from the smaller steps that a broker's client may have."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any

from raftstorm.harness.plugins.session import Offsets, Queues, Unacknowledged
from raftstorm.harness.plugins.system import Definite, Indefinite, Response


def derived_operations(implemented: Collection[str]) -> dict[str, Callable[..., Any]]:
    """Returns the session methods that follow from those that a client implements."""
    derived: dict[str, Callable[..., Any]] = {}
    if "receive" in implemented:
        derived |= {"dequeue": _dequeue, "abandon": _abandon}
    if "enqueue" in implemented and "drain" not in implemented:
        derived["drain"] = _drain
    if "poll" in implemented and "published" not in implemented:
        derived["published"] = _published
    return derived


async def _receive(session: Any, key: str) -> Any:
    try:
        return (await session.receive(key)).value
    except Indefinite as error:  # a message that is not acknowledged stays in the queue
        raise Definite(str(error)) from error.__cause__


async def _dequeue(session: Any, key: str) -> Response:
    element = await _receive(session, key)
    if element is not None:
        try:
            await session.acknowledge(key, element)
        except Indefinite as error:
            raise Unacknowledged(str(error), element) from error.__cause__
        except Definite:
            session.close()  # releases the message
            raise
    return Response(value=element)


async def _abandon(session: Any, key: str) -> Response:
    """Receives a message and disconnects, like a consumer that crashes."""
    element = await _receive(session, key)
    if element is not None:
        session.close()
    return Response(value=element)


async def _drain(session: Queues, key: str) -> Response:
    elements = []
    try:
        while (element := (await session.dequeue(key)).value) is not None:
            elements.append(element)
    except Definite as error:
        if elements:
            raise Indefinite(str(error)) from error.__cause__
        raise
    return Response(value=elements)


async def _published(session: Offsets, key: str, *, mode: str, min_index: int = 0) -> Response:
    messages, offset = [], 0
    while records := (await session.poll(key, offset, mode=mode)).value:
        if records[0][0] < offset or records[-1][0] < offset:
            raise Definite(f"poll-went-back: from offset {offset}")
        messages += [message for _, message in records]
        offset = records[-1][0] + 1
    return Response(value=messages)
