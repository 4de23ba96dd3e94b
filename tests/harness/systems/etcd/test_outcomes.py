"""Classification of etcd's responses, errors and timeouts."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.harness.plugins.system import Definite, Indefinite, Refused, Response
from raftstorm.harness.systems.etcd.client import EtcdSession
from raftstorm.harness.systems.etcd.errors import CLASSIFICATIONS
from raftstorm.harness.world.virtual import VirtualWorld
from tests.harness.systems.etcd.fake import (
    CLOSE,
    HOST,
    PORT,
    SILENCE,
    Call,
    Error,
    FakeEtcd,
    done,
    kvs,
    pair,
    ranges,
    run_calls,
    text,
)

WRITE: Call = lambda kv: kv.write("k", 5)  # noqa: E731
READ: Call = lambda kv: kv.read("k", mode="linearizable")  # noqa: E731
SEQUENTIAL: Call = lambda kv: kv.read("k", mode="sequential", min_index=7)  # noqa: E731
STALE: Call = lambda kv: kv.read("k", mode="stale")  # noqa: E731
CAS: Call = lambda kv: kv.cas("k", 5, 6)  # noqa: E731
TXN: Call = lambda kv: kv.transact([["r", "k", None], ["append", "l", 3]])  # noqa: E731


@pytest.mark.parametrize(
    ("call", "response", "outcome"),
    [
        (WRITE, done(12), Response(value=5, log_index=12)),
        (READ, done(7), Response(value=None, log_index=7)),
        (READ, done(7, **kvs(pair("k", "[1]"))), Response(value=[1], log_index=7)),
        (STALE, done(7, **kvs(pair("k", "3"))), Response(value=3, log_index=7)),
        (CAS, done(13, succeeded=True), Response(value=6, log_index=13)),
        (
            CAS,
            done(13, responses=[{"response_range": kvs(pair("k", "4"))}]),
            Response(value=4, matched=False, log_index=13),
        ),
        (CAS, done(13, responses=[{"response_range": {}}]), Response(value=None, matched=False, log_index=13)),
        # Malformed responses.
        (WRITE, {}, (Indefinite, "malformed-answer")),
        (WRITE, {"header": {"revision": "x"}}, (Indefinite, "malformed-answer")),
        (WRITE, b"no JSON", (Indefinite, "malformed-answer")),
        (WRITE, b"[]", (Indefinite, "malformed-answer")),
        (CAS, done(13, succeeded="yes"), (Indefinite, "malformed-answer")),
        (CAS, done(13), (Indefinite, "malformed-answer")),
        (READ, done(7, kvs={}), (Indefinite, "malformed-answer")),
        (READ, done(7, **kvs({"key": text("k"), "value": "%"})), (Indefinite, "malformed-answer")),
        (READ, done(7, **kvs(pair("k", "1"), pair("k", "2"))), (Indefinite, "malformed-answer")),
        # After sending, timeouts and disconnects are indeterminate.
        (WRITE, CLOSE, (Indefinite, "connection-broken")),
        (WRITE, SILENCE, (Indefinite, "timeout")),
        (READ, SILENCE, (Indefinite, "timeout")),
        # An unknown error is indeterminate, whatever its status.
        (WRITE, Error("etcdserver: something new", 400), (Indefinite, "unknown-error: etcdserver: something new")),
        (WRITE, Error("", 500), (Indefinite, "unknown-error: ")),
    ],
)
def test_responses(call: Call, response: Any, outcome: Any) -> None:
    world = VirtualWorld()
    FakeEtcd(world, [response])
    assert run_calls(world, call) == [outcome]


@pytest.mark.heavy
@pytest.mark.parametrize("message", CLASSIFICATIONS)
@pytest.mark.parametrize("call", [WRITE, CAS], ids=["write", "cas"])
def test_every_error_of_the_table(call: Call, message: str) -> None:
    world = VirtualWorld()
    FakeEtcd(world, [Error(message)])
    reason, kind = CLASSIFICATIONS[message]
    assert run_calls(world, call) == [(kind, reason)]


@pytest.mark.parametrize(
    ("message", "definite"),
    [
        ("etcdserver: request timed out", False),
        ("etcdserver: leader changed", False),
        ("etcdserver: server stopped", False),
        ("etcdserver: mvcc: database space exceeded", False),
        ("etcdserver: can only promote a learner member", False),
        ("context deadline exceeded", False),
        ("etcdserver: too many requests", True),
        ("raft proposal dropped", True),
        ("etcdserver: unhealthy cluster", True),
    ],
)
def test_key_error_classifications(message: str, definite: bool) -> None:
    """etcd's source shows whether each can occur after a proposal was passed to Raft."""
    assert issubclass(CLASSIFICATIONS[message].kind, Definite) is definite


@pytest.mark.parametrize(
    ("greeting", "reason"),
    [
        (CLOSE, "connection-refused"),
        (SILENCE, "no-hello"),
        ({"hello": "raftstorm"}, "connection-refused"),
        (b"<html>", "connection-refused"),
        (Error("not found", 404), "connection-refused"),
    ],
)
def test_failures_before_the_handshake_are_definite(greeting: Any, reason: str) -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [], greeting)
    assert run_calls(world, WRITE) == [(Definite, reason)]
    assert etcd.requests == []


def test_connection_refused() -> None:
    assert run_calls(VirtualWorld(), WRITE) == [(Definite, "connection-refused")]


def test_broken_connection_is_replaced_before_sending() -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [done(2), done(3)])

    async def write_and_crash(kv: EtcdSession) -> Response:
        response = await kv.write("k", 5)
        etcd.server.close()
        etcd.server = world.listen(HOST, PORT, etcd._serve)
        await world.sleep(1)
        return response

    assert run_calls(world, write_and_crash, WRITE) == [Response(value=5, log_index=2), Response(value=5, log_index=3)]
    assert etcd.connections == 2


def test_reconnects_after_a_timeout() -> None:
    """Otherwise the late response would be matched to the next request."""
    world = VirtualWorld()
    etcd = FakeEtcd(world, [SILENCE, done(9)])
    assert run_calls(world, WRITE, WRITE) == [(Indefinite, "timeout"), Response(value=5, log_index=9)]
    assert etcd.connections == 2


def test_one_connection_serves_many_calls() -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [done(2), Error("etcdserver: leader changed"), done(3)])
    run_calls(world, WRITE, WRITE, WRITE)
    assert (etcd.connections, len(etcd.requests)) == (1, 3)


def test_nothing_is_sent_twice() -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [CLOSE, Error("etcdserver: request timed out"), SILENCE])
    run_calls(world, WRITE, WRITE, WRITE)
    assert len(etcd.requests) == 3


@pytest.mark.parametrize(("call", "local"), [(READ, False), (SEQUENTIAL, True), (STALE, True)])
def test_read_requests(call: Call, local: bool) -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [done(9)])
    run_calls(world, call)
    [request] = etcd.requests
    assert request == ("/v3/kv/range", {"key": text("k"), "serializable": local})


def test_a_sequential_read_waits_for_what_the_client_has_seen() -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [done(5), done(6), done(7, **kvs(pair("k", "1")))])
    assert run_calls(world, SEQUENTIAL) == [Response(value=1, log_index=7)]
    assert len(etcd.requests) == 3


def test_a_lagging_node_fails_the_read() -> None:
    world = VirtualWorld()
    FakeEtcd(world, [done(5)] * 1000)
    assert run_calls(world, SEQUENTIAL) == [(Definite, "not-caught-up")]


def test_a_mode_that_etcd_does_not_have() -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [])
    assert run_calls(world, lambda kv: kv.read("k", mode="lease")) == [(Definite, "no-such-read-mode")]
    assert etcd.requests == []


# Transactions

BEFORE = ranges(8, kvs(pair("k", "4", 5)), {})


def test_a_transaction_reads_and_writes_if_nothing_has_changed() -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [BEFORE, done(9, succeeded=True)])
    assert run_calls(world, TXN) == [Response(value=[["r", "k", 4], ["append", "l", 3]], log_index=9)]
    assert etcd.requests[1].body == {
        "compare": [
            {"key": text("k"), "target": "MOD", "result": "EQUAL", "mod_revision": "5"},
            {"key": text("l"), "target": "MOD", "result": "EQUAL", "mod_revision": "0"},
        ],
        "success": [{"request_put": {"key": text("l"), "value": text("[3]")}}],
    }


@pytest.mark.parametrize(
    ("responses", "outcome"),
    [
        ([BEFORE, done(9)], (Refused, "conflict")),
        ([BEFORE, SILENCE], (Indefinite, "timeout")),
        ([BEFORE, Error("etcdserver: request timed out")], (Indefinite, "etcd-timeout")),
        # Nothing has been written during the read phase.
        ([SILENCE], (Definite, "timeout")),
        ([CLOSE], (Definite, "connection-broken")),
        ([Error("etcdserver: leader changed")], (Definite, "leader-changed")),
        ([ranges(8)], (Definite, "malformed-answer")),
    ],
)
def test_failed_transactions(responses: list[Any], outcome: Any) -> None:
    world = VirtualWorld()
    FakeEtcd(world, responses)
    assert run_calls(world, TXN) == [outcome]


def test_a_read_only_transaction_is_one_request() -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [ranges(8, kvs(pair("k", "4")), {})])
    steps = [["r", "k", None], ["r", "l", None]]
    assert run_calls(world, lambda kv: kv.transact(steps)) == [
        Response(value=[["r", "k", 4], ["r", "l", None]], log_index=8)
    ]
    assert len(etcd.requests) == 1


def test_blind_writes_read_nothing() -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [done(9, succeeded=True)])
    run_calls(world, lambda kv: kv.transact([["w", "k", 1], ["r", "k", None], ["w", "k", 2]]))
    [request] = etcd.requests
    assert request.body["success"] == [{"request_put": {"key": text("k"), "value": text("2")}}]


@pytest.mark.parametrize(
    ("call", "request_"),
    [
        (lambda kv: kv.set_remove("s", 3), ("/v3/kv/deleterange", {"key": text("s/3")})),
        (
            lambda kv: kv.set_read("s", mode="linearizable"),
            ("/v3/kv/range", {"key": text("s/"), "range_end": text("s0"), "serializable": False}),
        ),
    ],
)
def test_sets_are_keys_below_a_key(call: Call, request_: Any) -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [done(9)])
    run_calls(world, call)
    assert etcd.requests == [request_]


def test_set_add_compares_all_keys() -> None:
    """The comparison deliberately makes applying the entry slow."""
    world = VirtualWorld()
    etcd = FakeEtcd(world, [done(9, succeeded=True), done(9)])
    add: Call = lambda kv: kv.set_add("s", 3)  # noqa: E731
    assert run_calls(world, add, add) == [Response(value=3, log_index=9), (Refused, "condition-failed")]
    [compared] = etcd.requests[0].body["compare"]
    assert (compared["key"], compared["range_end"], compared["result"]) == (text("\0"), text("\0"), "LESS")
    assert etcd.requests[0].body["success"] == [{"request_put": {"key": text("s/3"), "value": text("3")}}]
