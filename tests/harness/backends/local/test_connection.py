"""A relayed connection behaves like TCP across a partition."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from random import Random

import pytest

from raftstorm.harness.backends.local.relay.connection import Connection, SendTimeout, Side
from raftstorm.harness.backends.local.relay.link_state import Path
from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.systems.raft import SYSTEM
from raftstorm.node_image.runtime.outbound_connections import USER_TIMEOUT_S

HOST = "127.0.0.1"
SOON_S = 10.0
SHORT = SendTimeout(0.05)


class Watched(Path):
    def __init__(self) -> None:
        super().__init__(Random(1))
        self.held = asyncio.Event()

    def hold(self, size: int, *, dial: bool, probe: bool = False) -> None:
        super().hold(size, dial=dial, probe=probe)
        self.held.set()


@dataclass
class Wire:
    """A client and a server, connected through the relay."""

    forward: Watched = field(default_factory=Watched)
    back: Watched = field(default_factory=Watched)
    open: set[Connection] = field(default_factory=set)
    accepted: asyncio.Queue[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = field(default_factory=asyncio.Queue)
    port: int = 0

    async def dial(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection(HOST, self.port)


@asynccontextmanager
async def wire(send_timeout: SendTimeout) -> AsyncIterator[Wire]:
    created = Wire()
    loop = asyncio.get_running_loop()
    server = await asyncio.start_server(lambda reader, writer: created.accepted.put_nowait((reader, writer)), HOST, 0)
    dialling: set[asyncio.Task[None]] = set()

    async def dial_target(connection: Connection) -> None:
        await loop.create_connection(lambda: connection.target, *server.sockets[0].getsockname())
        connection.forward.pump()

    def arrived(side: Side) -> None:
        connection = Connection(
            side,
            created.forward,
            created.back,
            lambda connection: dialling.add(asyncio.ensure_future(dial_target(connection))),
            created.open.discard,
            send_timeout=send_timeout,
            probes=False,
            measures=False,
        )
        created.open.add(connection)
        connection.start()

    relay = await loop.create_server(lambda: Side(arrived), HOST, 0)
    created.port = relay.sockets[0].getsockname()[1]
    try:
        async with asyncio.timeout(SOON_S):
            yield created
    finally:
        relay.close()
        server.close()
        for connection in [*created.open]:
            connection.close()


def test_held_data_arrives_after_healing() -> None:
    async def main() -> None:
        async with wire(SendTimeout()) as created:
            _, client = await created.dial()
            reader, server = await created.accepted.get()
            created.forward.cut("f1")
            client.write(b"one, ")
            await created.forward.held.wait()
            client.write(b"two")
            client.write_eof()
            created.forward.heal("f1")
            assert await reader.read() == b"one, two"
            server.close()
            client.close()

    asyncio.run(main())


def test_one_connection_is_held_while_another_continues() -> None:
    async def main() -> None:
        async with wire(SendTimeout()) as created:
            created.forward.impair("f1", Impairment(connection=1, min_bytes=5))
            _, large = await created.dial()
            late, first = await created.accepted.get()
            _, small = await created.dial()
            prompt, second = await created.accepted.get()
            large.write(b"snapshot")
            while not created.forward.affected["f1"]:  # noqa: ASYNC110
                await asyncio.sleep(0.001)
            small.write(b"heartbeat")
            assert await prompt.readexactly(9) == b"heartbeat"
            assert (created.forward.passed_bytes, created.forward.affected["f1"]) == (9, 1)
            created.forward.remove_impairment("f1")
            assert await late.readexactly(8) == b"snapshot"
            for writer in (large, small, first, second):
                writer.close()

    asyncio.run(main())


def test_held_data_is_lost_after_the_send_timeout() -> None:
    """The sender is reset at once, and the receiver when the path reopens."""

    async def main() -> None:
        async with wire(SHORT) as created:
            responses, client = await created.dial()
            reader, server = await created.accepted.get()
            created.forward.cut("f1")
            client.write(b"lost")
            with pytest.raises(ConnectionResetError):
                await responses.read()
            hearing = asyncio.ensure_future(reader.read())
            server.write(b"into the void")
            await server.drain()
            assert not hearing.done()
            created.forward.heal("f1")
            with pytest.raises(ConnectionResetError):
                await hearing
            assert not created.open
            server.close()
            client.close()

    asyncio.run(main())


def test_timed_out_connect_never_reaches_the_target() -> None:
    async def main() -> None:
        async with wire(SHORT) as created:
            created.forward.cut("f1")
            responses, client = await created.dial()
            with pytest.raises(ConnectionResetError):
                await responses.read()
            assert not created.open
            created.forward.heal("f1")
            client.close()
            _, second = await created.dial()
            reader, server = await created.accepted.get()
            second.write(b"here")
            second.write_eof()
            assert await reader.read() == b"here"
            assert created.accepted.empty()
            server.close()
            second.close()

    asyncio.run(main())


def test_bundled_node_declares_its_send_timeout() -> None:
    assert SYSTEM.tcp_user_timeout_s == USER_TIMEOUT_S


def test_writing_to_a_peer_that_has_exited_fails() -> None:
    """A sender that never reads must be reset too, or it would never reconnect."""

    async def keep_writing(client: asyncio.StreamWriter) -> None:
        while True:
            client.write(b"anyone there?")
            await client.drain()
            await asyncio.sleep(0.01)

    async def main() -> None:
        async with wire(SendTimeout()) as created:
            responses, client = await created.dial()
            _, server = await created.accepted.get()
            server.close()
            assert await responses.read() == b""
            with pytest.raises(ConnectionError):
                await keep_writing(client)
            assert not created.open
            client.close()

    asyncio.run(main())
