"""The control socket's server and clients."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from raftstorm.harness.control_socket.async_client import Connection
from raftstorm.harness.control_socket.client import ControlClient, active_runs, select_run
from raftstorm.harness.control_socket.protocol import MAX_REQUEST_BYTES
from raftstorm.harness.control_socket.server import ControlServer, wait_until_idle
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.socket_address import SOCKET_NAME, socket_path


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    path = tmp_path / "runs" / "one"
    path.mkdir(parents=True)
    (path / "run.json").write_text("{}")
    return path


@pytest.fixture
def server(folder: Path) -> Iterator[ControlServer]:
    with ControlServer(folder) as control_server:
        yield control_server


def exchange(folder: Path, *lines: bytes) -> list[Any]:
    """Sends raw lines and returns the responses."""
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(10)
        with socket_path(folder) as path:
            client.connect(path)
        client.sendall(b"".join(line + b"\n" for line in lines))
        client.shutdown(socket.SHUT_WR)
        responses = client.makefile("rb")
        return [json.loads(responses.readline()) for _ in lines]


def test_the_socket_is_private_and_removed(folder: Path) -> None:
    with ControlServer(folder):
        assert stat.S_IMODE((folder / SOCKET_NAME).stat().st_mode) == 0o600
        assert active_runs(folder.parent) == [folder]
    assert not (folder / SOCKET_NAME).exists()
    with pytest.raises(CannotRun, match="The run one is not running"):
        ControlClient(folder)


def test_malformed_requests_get_errors(server: ControlServer, folder: Path) -> None:
    bad = [b"", b"kill leader", b"[]", b'{"id": 1}', b'{"do": "kill"}', b'{"do": [1]}', b"\xff\xfe", b'{"do": []} x']
    responses = exchange(folder, *bad, b'{"id": "last", "do": ["status"]}')
    assert all("Invalid request" in response["error"] for response in responses[:-1])
    assert responses[-1] == {"id": "last", "text": "starting", "status": None}


def test_status_repeats_the_anomaly(server: ControlServer, folder: Path) -> None:
    server.publish({"event": "leader", "text": "n1 leads"})
    server.publish({"event": "contradiction", "text": "stale-read of r1"})
    with ControlClient(folder) as client:
        assert client.request(["status"])["text"] == "starting\nanomaly: stale-read of r1"


def test_an_oversized_request_is_refused(server: ControlServer, folder: Path) -> None:
    assert "exceeds 64 KiB" in exchange(folder, b"x" * (MAX_REQUEST_BYTES + 10))[0]["error"]
    assert exchange(folder, b'{"id": 1, "do": ["status"]}')[0]["id"] == 1


def test_refusals_name_the_phase(server: ControlServer, folder: Path) -> None:
    server.enter_phase("judging")
    with ControlClient(folder) as client:
        with pytest.raises(BadInput, match="does not accept commands during the phase 'checking the history'"):
            client.request(["kill", "leader"])
        assert client.request(["watch"])["phase"] == "judging"
        server.publish({"event": "end", "text": "valid"})
        assert next(client.events()) == {"event": "end", "text": "valid"}


def test_commands_run_concurrently(server: ControlServer, folder: Path) -> None:
    async def handle(words: Sequence[str]) -> dict[str, Any]:
        if words[0] == "heal":
            await asyncio.sleep(0.2)
        if words[0] == "break":
            raise ZeroDivisionError("oh")
        return {"text": " ".join(words)}

    async def steer() -> list[Any]:
        server.set_handler(handle)
        requests = [b'{"id": 1, "do": ["heal"]}', b'{"id": 2, "do": ["note", "a"]}', b'{"id": 3, "do": ["break"]}']
        responses = await asyncio.to_thread(exchange, folder, *requests)
        server.set_handler(None)
        return responses

    responses = asyncio.run(steer())
    assert [response["id"] for response in responses] == [2, 3, 1], "a slow one keeps no other waiting"
    assert responses[0]["text"] == "note a"
    assert responses[1]["error"] == "Internal error: ZeroDivisionError: oh"


def test_long_paths(tmp_path: Path) -> None:
    folder = tmp_path / ("a" * 100) / ("b" * 100)
    folder.mkdir(parents=True)
    with ControlServer(folder), ControlClient(folder) as client:
        assert client.request(["status"])["text"] == "starting"
    assert not (folder / SOCKET_NAME).exists()


def test_a_slow_subscriber_does_not_block(server: ControlServer, folder: Path) -> None:
    with ControlClient(folder) as lazy, ControlClient(folder) as other:
        lazy.request(["watch"])
        for _ in range(200):
            server.publish({"event": "note", "text": "x" * 60_000})
        assert other.request(["status"])["text"] == "starting"


def test_run_selection(folder: Path) -> None:
    results = folder.parent
    with pytest.raises(BadInput, match=r"No run in .* is running: start one"):
        select_run(results, None)
    other = results / "two"
    other.mkdir()
    (other / "run.json").write_text("{}")
    with ControlServer(folder):
        assert select_run(results, None) == folder
        with (
            ControlServer(other),
            pytest.raises(BadInput, match=r"2 runs are in progress. Choose one with --run: one, two\."),
        ):
            select_run(results, None)
        assert select_run(results, "two") == other
    with pytest.raises(BadInput, match="There is no run 'three'"):
        select_run(results, "three")


def test_stale_sockets_are_removed(folder: Path) -> None:
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(folder / SOCKET_NAME))
    assert os.path.lexists(folder / SOCKET_NAME)
    assert active_runs(folder.parent) == []
    assert not os.path.lexists(folder / SOCKET_NAME)


def test_the_client_validates_requests(server: ControlServer, folder: Path) -> None:
    with ControlClient(folder) as client:
        for text, message in (("x" * MAX_REQUEST_BYTES, "exceeds 64 KiB"), ("caf\udce9", "UTF-8")):
            with pytest.raises(BadInput, match=message):
                client.request(["note", text])
        assert client.request(["status"])["text"] == "starting"


def test_events_that_come_together_are_all_seen_at_once(server: ControlServer, folder: Path) -> None:
    with ControlClient(folder) as client:
        client.request(["watch"])
        assert not client.has_buffered_input
        for text in ("first", "second"):
            server.publish({"event": "note", "text": text})
        client.request(["status"])
        events = client.events()
        assert next(events)["text"] == "first"
        assert client.has_buffered_input
        assert next(events)["text"] == "second"
        assert not client.has_buffered_input


def test_brief_connections_reset_the_idle_timeout(server: ControlServer, folder: Path) -> None:
    async def visited() -> None:
        waiting = asyncio.ensure_future(wait_until_idle(server, timeout_s=1.0))
        for _ in range(6):
            await asyncio.sleep(0.27)
            await asyncio.to_thread(lambda: ControlClient(folder).close())
        assert not waiting.done()
        await asyncio.wait_for(waiting, timeout=10)

    asyncio.run(visited())


def test_the_async_client(folder: Path) -> None:
    async def speak() -> None:
        with ControlServer(folder):
            connection = await Connection.open(folder)
            reader = asyncio.create_task(_all(connection))
            assert (await connection.request(["status"]))["text"] == "starting"
            for text, why in (("x" * MAX_REQUEST_BYTES, "exceeds 64 KiB"), ("\udcff", "valid UTF-8")):
                with pytest.raises(BadInput, match=why):
                    await connection.request(["note", text])
            assert (await connection.request(["status"]))["text"] == "starting"
        await reader
        with pytest.raises(BadInput, match="The run one has ended"):
            await asyncio.wait_for(connection.request(["status"]), 5)

    asyncio.run(speak())


async def _all(connection: Connection) -> None:
    async for _ in connection.events():
        pass
