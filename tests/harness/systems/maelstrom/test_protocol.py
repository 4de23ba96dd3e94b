"""Maelstrom's error codes and services."""

from __future__ import annotations

import asyncio
from contextlib import closing

import pytest

from raftstorm.harness.on_nodes.maelstrom.bridge import Link, Services
from raftstorm.harness.plugins.system import Definite, Indefinite, NotLeader
from raftstorm.harness.systems.maelstrom.system import key_number, to_exception

DEFINITE = (1, 10, 11, 12, 14, 20, 21, 22, 30)


@pytest.mark.parametrize("code", [*DEFINITE, 0, 13, 2, 1000, None, "11", True, [11]])
@pytest.mark.parametrize("text", [None, "not the leader"])
def test_only_the_documented_codes_are_definite(code, text):
    error = to_exception({"type": "error", "code": code, "text": text})
    assert isinstance(error, Definite if type(code) is int and code in DEFINITE else Indefinite)


def test_clients_leave_a_follower_that_does_not_forward():
    assert isinstance(to_exception({"code": 11, "text": "Not a Leader"}), NotLeader)
    assert not isinstance(to_exception({"code": 11, "text": "no quorum"}), NotLeader)


def test_workloads_do_not_share_keys():
    prefixes = ("lin-kv", "txn-list", "txn-rw", "r", "append", "rw", "t")
    keys = [f"{prefix}{number}" for prefix in prefixes for number in range(500)]
    numbers = set(map(key_number, keys))
    assert len(numbers) == len(keys)
    assert max(numbers) < 2**31


def test_services_survive_a_restart_after_every_request(tmp_path):
    cas = {"type": "cas", "key": [1], "from": 1, "to": 2}
    for service, request, expected in [
        ("lin-kv", {"type": "read", "key": [1]}, {"code": 20}),
        ("lin-kv", cas, {"code": 20}),
        ("lin-kv", {**cas, "create_if_not_exists": True}, {"type": "cas_ok"}),
        ("lin-kv", {**cas, "create_if_not_exists": True}, {"code": 22}),
        ("seq-kv", {"type": "read", "key": [1]}, {"code": 20}),
        ("lin-kv", {"type": "write", "key": [1], "value": 1}, {"type": "write_ok"}),
        ("lin-kv", cas, {"type": "cas_ok"}),
        ("lin-kv", {"type": "read", "key": [1]}, {"type": "read_ok", "value": 2}),
        ("lin-kv", {"type": "ts"}, {"code": 10}),
        ("lin-tso", {"type": "ts"}, {"ts": 0}),
        ("lin-tso", {"type": "ts"}, {"ts": 1}),
    ]:
        assert Services(tmp_path / "journal").handle(service, request).items() >= expected.items(), request


def test_services_ignore_a_record_that_was_cut_short(tmp_path):
    journal = tmp_path / "journal"
    for value in (1, 2):
        Services(journal).handle("lin-kv", {"type": "write", "key": 0, "value": value})
    journal.write_bytes(journal.read_bytes()[:-2])
    assert Services(journal).handle("lin-kv", {"type": "cas", "key": 0, "from": 1, "to": 3}) == {"type": "cas_ok"}
    assert Services(journal).handle("lin-kv", {"type": "read", "key": 0})["value"] == 3


def test_first_message_after_a_restart_reaches_the_peer():
    async def restart_peer():
        accepted = asyncio.Queue()
        async with await asyncio.start_server(lambda *streams: accepted.put_nowait(streams), "127.0.0.1", 0) as server:
            link = Link(*server.sockets[0].getsockname())
            for line in (b"before\n", b"after\n"):
                link.send(line)
                reader, writer = await accepted.get()
                with closing(writer):
                    assert await reader.readline() == line
                    writer.write_eof()
                    assert await reader.read() == b""

    asyncio.run(asyncio.wait_for(restart_peer(), 5))
