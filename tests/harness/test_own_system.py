"""The base classes for systems and line-based sessions."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing
from typing import Any

import pytest

from raftstorm.harness.base_system import BaseSystem
from raftstorm.harness.errors import BadInput
from raftstorm.harness.line_session import LineSession
from raftstorm.harness.node import Node
from raftstorm.harness.system import Bug, Definite, Indefinite, KeyValue, Status
from raftstorm.harness.world import World
from raftstorm.harness.world.real import RealWorld

Serve = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


class Asking(LineSession):
    """A server that waits to be asked."""

    hello = b"0"


async def greets(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(b"hello\n")
    await echoes(reader, writer)


async def echoes(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    async for line in reader:
        writer.write(line)


async def dead(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """As a published port is whose server is down: it accepts, and closes or says nothing."""
    await reader.read()


async def hangs_up(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(b"hello\n")
    await reader.readline()


async def late(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answers the first request when nobody waits any more."""
    writer.write(b"hello\n")
    while line := await reader.readline():
        if line == b"1\n":
            await asyncio.sleep(0.4)
        writer.write(line)


def asked(serve: Serve, requests: Sequence[bytes], session_class: type[LineSession] = LineSession) -> list[object]:
    """What came of each request, one after another on one session."""

    async def served(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            await serve(reader, writer)

    async def main() -> list[object]:
        came: list[object] = []
        async with await asyncio.start_server(served, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            node = Node("n1", "127.0.0.1", port, "", control=None)  # type: ignore[arg-type]
            session = session_class(RealWorld(1), node, timeout_s=0.3, session="s")
            for request in requests:
                try:
                    came.append(await session.exchange(request, json.loads))
                except (Definite, Indefinite) as error:
                    came.append(type(error))
            session.close()
            await asyncio.sleep(0.05)  # the server's side sees it and ends
        return came

    return asyncio.run(main())


@pytest.mark.parametrize(
    ("serve", "session_class", "came"),
    [
        (greets, LineSession, [1, 2]),
        (echoes, Asking, [1, 2]),
        (dead, LineSession, [Definite, Definite]),
        (dead, Asking, [Definite, Definite]),
        (hangs_up, LineSession, [Indefinite, Indefinite]),
        (late, LineSession, [Indefinite, 2]),
    ],
)
def test_failures_are_definite_until_the_request_is_sent(
    serve: Serve, session_class: type[LineSession], came: list[object]
) -> None:
    assert asked(serve, [b"1", b"2"], session_class) == came


def test_a_malformed_response_is_indeterminate() -> None:
    assert asked(greets, [b"{", b"2"]) == [Indefinite, 2]


class Own(BaseSystem):
    name = "own"

    async def install(self, nodes: Sequence[Node], options: Mapping[str, Any]) -> None: ...
    async def start(self, node: Node) -> int:
        return 1

    def connect(self, world: World, node: Node, *, timeout_s: float, session: str) -> KeyValue:
        raise NotImplementedError

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        return None


class Buggy(Own):
    def bugs(self, options: Mapping[str, Any]) -> Mapping[str, Bug]:
        return {"forgets": Bug(name="forgets", description="It forgets.")}


def test_only_three_methods_are_required() -> None:
    assert Own.__abstractmethods__ == frozenset()
    assert BaseSystem.__abstractmethods__ == {"install", "start", "connect"}


@pytest.mark.parametrize(
    ("system", "options", "sentence"),
    [
        (Own(), {"source": "folder"}, "--system own does not support --node-source"),
        (Own(), {"bug": "forgets"}, "There is no bug of own named 'forgets': there are: none."),
        (Buggy(), {"bug": "forget"}, "did you mean 'forgets'?"),
        (Buggy(), {"bug": "forgets", "source": None}, None),
    ],
)
def test_invalid_options(system: BaseSystem, options: dict[str, Any], sentence: str | None) -> None:
    if sentence is None:
        system.check(options)
        return
    with pytest.raises(BadInput) as refused:
        system.check(options)
    assert sentence in str(refused.value)
