"""How responses and errors become operation outcomes."""

from __future__ import annotations

from itertools import count
from random import Random
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from raftstorm.checkers.events import EventType
from raftstorm.harness.plugins.client import Completion, Invocation
from raftstorm.harness.plugins.system import Definite, Indefinite, NotLeader, Refused, Response
from raftstorm.harness.world import World
from raftstorm.harness.world.virtual import VirtualWorld
from raftstorm.workloads.client import client_factory
from tests.workloads.memory_system import make_nodes

OK, FAIL, INFO = EventType.OK, EventType.FAIL, EventType.INFO

READ = Invocation(f="read", key="k", read="linearizable")
WRITE = Invocation(f="write", key="k", value=1)
CAS = Invocation(f="cas", key="k", value=[1, 2])


class Fixed:
    """A system whose every session gives one answer, or raises one error."""

    def __init__(self, response: Response | Exception) -> None:
        self.response = response
        self.calls: list[tuple[Any, ...]] = []
        self.closed = 0

    def connect(self, world: World, node: Any, *, timeout_s: float, session: str) -> Fixed:
        self.calls.append(("connect", node.name, timeout_s, session))
        self.session = session
        return self

    def give(self, *call: Any) -> Response:
        self.calls.append(call)
        if isinstance(self.response, Exception):
            raise self.response
        return self.response

    async def read(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        return self.give("read", key, mode, min_index)

    async def write(self, key: str, value: Any) -> Response:
        return self.give("write", key, value)

    async def cas(self, key: str, expected: Any, new: Any) -> Response:
        return self.give("cas", key, expected, new)

    def close(self) -> None:
        self.closed += 1


def invoke(system: Fixed, *invocations: Invocation, process: int = 0, spread: bool = False) -> list[Completion]:
    world = VirtualWorld()
    client = client_factory(system, make_nodes(3), timeout_s=2.0, spread_reads=spread)(world, process)  # type: ignore[arg-type]

    async def each() -> list[Completion]:
        completions = [await client.invoke(invocation) for invocation in invocations]
        await client.close()
        return completions

    return world.run(each())


@pytest.mark.parametrize(
    ("invocation", "response", "outcome", "value", "actual", "error"),
    [
        (READ, Response(value=5, log_index=9), OK, 5, msgspec.UNSET, None),
        (READ, Response(value=None, log_index=9), OK, None, msgspec.UNSET, None),
        (READ, Definite("no-leader"), FAIL, None, msgspec.UNSET, "no-leader"),
        (READ, Indefinite("timeout"), FAIL, None, msgspec.UNSET, "timeout"),
        (WRITE, Response(log_index=9), OK, 1, msgspec.UNSET, None),
        (WRITE, Definite("unreachable: n1"), FAIL, None, msgspec.UNSET, "unreachable: n1"),
        (WRITE, Indefinite("disconnected"), INFO, None, msgspec.UNSET, "disconnected"),
        (CAS, Response(value=2, log_index=9), OK, [1, 2], msgspec.UNSET, None),
        (CAS, Response(matched=False, value=7, log_index=9), OK, [1, 2], 7, None),
        (CAS, Response(matched=False, value=None, log_index=9), OK, [1, 2], None, None),
        (CAS, Definite("no-leader"), FAIL, None, msgspec.UNSET, "no-leader"),
        (CAS, Indefinite("timeout"), INFO, None, msgspec.UNSET, "timeout"),
        (WRITE, Refused("wrong-type"), FAIL, None, msgspec.UNSET, "wrong-type"),
    ],
)
def test_outcomes(
    invocation: Invocation,
    response: Response | Exception,
    outcome: EventType,
    value: Any,
    actual: Any,
    error: str | None,
) -> None:
    (completion,) = invoke(Fixed(response), invocation)
    assert (completion.type, completion.value, completion.actual, completion.error) == (outcome, value, actual, error)
    assert (completion.node, completion.session) == ("n1", "c-0")
    assert completion.log_index == (9 if outcome is OK else None)


def test_calls_go_to_the_processes_own_node_over_one_session() -> None:
    system = Fixed(Response(log_index=1))
    invoke(system, WRITE, READ, CAS, process=4)
    assert system.calls == [
        ("connect", "n2", 2.0, "c-4"),
        ("write", "k", 1),
        ("read", "k", "linearizable", 0),
        ("cas", "k", 1, 2),
    ]
    assert system.closed == 1


def test_only_reads_are_spread_over_the_nodes() -> None:
    system = Fixed(Response(log_index=1))
    completions = invoke(system, READ, WRITE, READ, READ, READ, WRITE, process=1, spread=True)
    assert [completion.node for completion in completions] == ["n2", "n2", "n3", "n1", "n2", "n2"]
    assert system.closed == 3


@pytest.mark.parametrize(
    ("f", "value", "outcome"),
    [
        ("read", None, FAIL),
        ("contains", 1, FAIL),
        ("txn", [["r", "k", None]], FAIL),
        ("txn", [["r", "k", None], ["w", "k", 1]], INFO),
        ("dequeue", None, INFO),
        ("drain", None, INFO),
        ("acquire", None, INFO),
    ],
)
def test_an_indeterminate_read_is_a_failure(f: str, value: Any, outcome: EventType) -> None:
    async def call(session: Any, invocation: Invocation, min_index: int) -> Response:
        raise Indefinite("timeout")

    world = VirtualWorld()
    client = client_factory(Fixed(Response()), make_nodes(3), call, timeout_s=2.0)(world, 0)  # type: ignore[arg-type]
    assert world.run(client.invoke(Invocation(f=f, value=value))).type is outcome


def test_a_refusal_causes_no_back_off() -> None:
    async def call(session: Any, invocation: Invocation, min_index: int) -> Response:
        raise Refused("held") if invocation.f == "acquire" else Definite("no-leader")

    for f, waited in (("acquire", False), ("release", True)):
        world = VirtualWorld()
        client = client_factory(Fixed(Response()), make_nodes(3), call, timeout_s=2.0)(world, 0)  # type: ignore[arg-type]
        assert (world.run(client.invoke(Invocation(f=f))).back_off_s > 0) is waited


def test_only_sequential_reads_send_the_index() -> None:
    system = Fixed(Response(log_index=12))
    modes = ["sequential", "stale", "linearizable", "lease", "sequential"]
    completions = invoke(system, *(Invocation(f="read", key="k", read=mode) for mode in modes))
    assert [call[3] for call in system.calls if call[0] == "read"] == [0, 0, 0, 0, 12]
    assert [completion.min_index for completion in completions] == [0, None, None, None, 12]


def test_an_indefinite_error_is_followed_by_a_back_off():
    system = Fixed(Indefinite("the connection was closed"))
    assert [completion.back_off_s for completion in invoke(system, WRITE, READ)] == [0.1, 0.1]


class Deduplicating:
    """Like the bundled node, it takes an update with a known session name and sequence number for a retry."""

    def __init__(self) -> None:
        self.request_ids = []

    def connect(self, world: World, node: Any, *, timeout_s: float, session: str) -> Any:
        sequence = count()

        async def read(key: str, **options: Any) -> Response:
            await world.sleep(1)
            return Response()

        async def write(key: str, value: Any) -> Response:
            self.request_ids.append((session, next(sequence)))
            return Response()

        return SimpleNamespace(read=read, write=write, close=lambda: None)


def test_no_update_looks_like_a_retry_after_timeouts_or_on_other_nodes() -> None:
    choices = [msgspec.structs.replace(each, node=node) for each in (READ, WRITE) for node in (None, "n1", "n2", "n3")]
    choices.append(msgspec.structs.replace(READ, timeout_s=0.1))
    for seed in range(30):
        system = Deduplicating()
        invocations = Random(seed).choices(choices, k=20)
        invoke(system, *invocations, spread=seed % 2 == 0)
        assert len(set(system.request_ids)) == sum(each.f == "write" for each in invocations), seed


def test_updates_that_follow_the_leader_get_a_name_for_each_node() -> None:
    system = SimpleNamespace(connect=lambda *_, **__: Fixed(NotLeader("ask another")))
    completions = invoke(system, WRITE, WRITE, WRITE)
    assert [(each.node, each.session) for each in completions] == [("n1", "c-0"), ("n2", "c-0-n2"), ("n3", "c-0-n3")]


def test_a_transaction_that_only_reads_is_numbered_like_an_update() -> None:
    system, world = Deduplicating(), VirtualWorld()

    async def transact(session: Any, invocation: Invocation, min_index: int) -> Response:
        await session.write("k", None)
        return await session.read("k")

    client = client_factory(system, make_nodes(3), transact, timeout_s=2.0)(world, 0)

    async def each() -> None:
        for options in ({}, {"timeout_s": 0.1}, {}, {"node": "n2"}, {"timeout_s": 0.1}, {}):
            await client.invoke(Invocation(f="txn", value=[["r", "k", None]], **options))

    world.run(each())
    assert len(set(system.request_ids)) == 6
