"""Watches against scripted event streams."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any

import h11
import pytest

from raftstorm.harness.plugins.system import Definite, Indefinite, Response
from raftstorm.harness.systems.etcd.client import EtcdSession
from raftstorm.harness.world import Connection, Disconnected
from raftstorm.harness.world.virtual import VirtualWorld
from tests.harness.systems.etcd.fake import HOST, PORT, VERSION, FakeEtcd, done, kvs, pair, run_calls, session, text

CREATED = {"result": {"created": True}}
ENDS = "ends"


def put(*events: tuple[int, str, int]) -> dict[str, Any]:
    pairs = [
        {"kv": {"key": text(key), "value": text(str(value)), "mod_revision": str(index)}}
        for index, key, value in events
    ]
    return {"result": {"header": {"revision": "9"}, "events": pairs}}


def compacted(revision: int) -> dict[str, Any]:
    return {"result": {"canceled": True, "compact_revision": str(revision)}}


DELETE = {"result": {"events": [{"type": "DELETE", "kv": {"key": text("w/0"), "mod_revision": "5"}}]}}
BOOKMARK = put((9, "w/~bookmark", 0))


class FakeStreams:
    """Serves each watch from the next script, whose items are messages (sent in two chunks), delays in seconds, or
    ENDS.

    Other requests return `newest`.
    """

    def __init__(self, world: VirtualWorld, scripts: list[list[Any]], newest: Any = None) -> None:
        self.create_requests: list[Any] = []
        self._world = world
        self._scripts = iter(scripts)
        self._newest = newest
        world.listen(HOST, PORT, self._serve)

    async def _serve(self, connection: Connection) -> None:
        http = h11.Connection(h11.SERVER)
        with suppress(Disconnected):
            while True:
                path, body = await self._request(http, connection)
                if path != "/v3/watch":
                    self._respond(http, connection, VERSION if path == "/version" else self._newest)
                    continue
                self.create_requests.append(json.loads(body)["create_request"])
                await self._stream(http, connection, next(self._scripts))
                return

    async def _request(self, http: h11.Connection, connection: Connection) -> tuple[str, bytes]:
        path, body = "", b""
        while not isinstance(event := http.next_event(), h11.EndOfMessage):
            if event is h11.NEED_DATA:
                http.receive_data(await connection.receive_some())
            elif isinstance(event, h11.Request):
                path = event.target.decode()
            elif isinstance(event, h11.Data):
                body += bytes(event.data)
        return path, body

    def _respond(self, http: h11.Connection, connection: Connection, response: Any) -> None:
        body = json.dumps(response).encode()
        head = h11.Response(status_code=200, headers=[("Content-Length", str(len(body)))])
        connection.send(b"".join(http.send(part) or b"" for part in (head, h11.Data(data=body), h11.EndOfMessage())))
        http.start_next_cycle()

    async def _stream(self, http: h11.Connection, connection: Connection, script: list[Any]) -> None:
        connection.send(http.send(h11.Response(status_code=200, headers=[("Transfer-Encoding", "chunked")])) or b"")
        for what in script:
            if isinstance(what, int | float):
                await self._world.sleep(what)
            elif what != ENDS:
                line = json.dumps(what).encode() + b"\n"
                for piece in (line[:20], line[20:]):
                    connection.send(http.send(h11.Data(data=piece)) or b"")
        if ENDS not in script:
            await self._world.sleep(1000)


def watch(world: VirtualWorld, *afters: int) -> list[Any]:
    """Make the calls in one session, and return each result or exception."""

    async def main() -> list[Any]:
        asking: EtcdSession = session(world)
        result: list[Any] = []
        for after in afters:
            try:
                result.append((await asking.watch("w/", after=after, seconds=0.5)).value)
            except (Definite, Indefinite) as error:
                result.append((type(error), str(error)))
        asking.close()
        return result

    return world.run(main())


def test_events_arrive_in_order() -> None:
    world = VirtualWorld()
    streams = FakeStreams(world, [[CREATED, put((3, "w/0", 7)), 0.01, put((4, "w/1", 8), (5, "w/0", 9))]])
    assert watch(world, 2) == [[[3, "w/0", 7], [4, "w/1", 8], [5, "w/0", 9]]]
    assert streams.create_requests == [{"key": text("w/"), "range_end": text("w0"), "start_revision": "3"}]


def test_a_stream_is_reused_between_calls() -> None:
    world = VirtualWorld()
    streams = FakeStreams(world, [[CREATED, put((3, "w/0", 7)), 2, put((4, "w/1", 8))]])
    assert watch(world, 0, 3, 3, 3, 3, 4) == [[[3, "w/0", 7]], [], [], [], [[4, "w/1", 8]], []]
    assert len(streams.create_requests) == 1


def test_a_watch_fails_if_its_session_is_closed_meanwhile() -> None:
    world = VirtualWorld()
    FakeStreams(world, [[1]])

    async def main() -> None:
        asking = session(world)
        watching = world.spawn(asking.watch("w/", after=0, seconds=0.5), name="watch")
        await world.sleep(0.2)
        asking.close()
        with pytest.raises(Definite):
            await watching

    world.run(main())


def test_another_revision_is_another_stream() -> None:
    world = VirtualWorld()
    streams = FakeStreams(world, [[CREATED, put((3, "w/0", 7))], [CREATED, put((2, "w/0", 6), (3, "w/0", 7))]])
    assert watch(world, 2, 1) == [[[3, "w/0", 7]], [[2, "w/0", 6], [3, "w/0", 7]]]
    assert [requested["start_revision"] for requested in streams.create_requests] == ["3", "2"]


def test_events_before_a_disconnect_are_returned() -> None:
    world = VirtualWorld()
    streams = FakeStreams(world, [[CREATED, put((3, "w/0", 7)), ENDS], [CREATED, ENDS], [CREATED, put((4, "w/1", 8))]])
    first, second, third = watch(world, 0, 3, 3)
    assert first == [[3, "w/0", 7]]
    assert second[0] is Definite
    assert third == [[4, "w/1", 8]]
    assert len(streams.create_requests) == 3


@pytest.mark.parametrize(
    ("message", "kind"),
    [
        ({"result": {"canceled": True}}, Definite),
        ({"error": {"message": "etcdserver: no leader"}}, Indefinite),
        ({"result": {"events": [{"kv": "x"}]}}, Indefinite),
        ([], Indefinite),
    ],
)
def test_stream_errors(message: Any, kind: type) -> None:
    world = VirtualWorld()
    FakeStreams(world, [[message], [CREATED, put((3, "w/0", 7))]])
    output, after = watch(world, 0, 0)
    assert output[0] is kind
    assert after == [[3, "w/0", 7]]


def test_connection_refused() -> None:
    assert watch(VirtualWorld(), 0) == [(Definite, "connection-refused")]


def test_a_compacted_watch_resumes_at_the_oldest_revision() -> None:
    world = VirtualWorld()
    streams = FakeStreams(world, [[CREATED, put((3, "w/0", 7)), compacted(5)], [CREATED, DELETE]])
    assert watch(world, 2, 4) == [[[3, "w/0", 7], [5, None, None]], [[5, "w/0", None]]]
    assert [requested["start_revision"] for requested in streams.create_requests] == ["3", "5"]


def test_only_changes_that_took_effect_are_returned() -> None:
    world = VirtualWorld()
    results = [{"response_put": {}}, {"response_delete_range": {}}, {"response_delete_range": {"deleted": "1"}}]
    etcd = FakeEtcd(world, [done(5, responses=results), done(6, deleted="1"), done(6)])
    changes = [{"a": 1, "b": None, "c": None}, {"a": None}, {"a": None}]
    outcomes = run_calls(world, *(lambda session, each=each: session.change_keys(each) for each in changes))
    assert [(each.value, each.log_index) for each in outcomes] == [(["a", "c"], 5), (["a"], 6), ([], None)]
    assert [request.path for request in etcd.requests] == ["/v3/kv/txn", *["/v3/kv/deleterange"] * 2]


def test_compaction_keeps_the_requested_revisions() -> None:
    world = VirtualWorld()
    etcd = FakeEtcd(world, [done(30), done(30), done(30)])
    outcomes = run_calls(world, lambda session: session.compact(10), lambda session: session.compact(100))
    assert outcomes == [{"revision": 20}, False]
    assert etcd.requests[1] == ("/v3/kv/compaction", {"revision": "20", "physical": True})


@pytest.mark.parametrize(
    ("scripts", "events"),
    [
        ([[CREATED, BOOKMARK]], []),
        ([[CREATED, put((3, "w/0", 7)), 1, DELETE, BOOKMARK]], [[3, "w/0", 7], [5, "w/0", None]]),
        ([[CREATED, compacted(5)], [CREATED, DELETE, BOOKMARK]], [[5, None, {"w/1": 8}], [5, "w/0", None]]),
        ([[CREATED, compacted(5)], [CREATED, compacted(5)]], [[5, None, {"w/1": 8}]] * 2),
        ([[CREATED, put((3, "w/0", 7))]], None),
    ],
)
def test_to_the_newest(scripts: list[list[Any]], events: Any) -> None:
    world = VirtualWorld()
    FakeStreams(world, scripts, done(9, **kvs(pair("w/1", "8"), pair("w/~bookmark", "0"))))
    response = "not-caught-up" if events is None else Response(value=events, log_index=9)

    async def main() -> Any:
        try:
            return await session(world).watch_to_newest("w/")
        except Definite as error:
            return str(error)

    assert world.run(main()) == response
