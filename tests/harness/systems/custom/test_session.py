"""Outcomes, timeouts and validation of user-written clients, without a cluster."""

from __future__ import annotations

import asyncio
import threading
from contextlib import closing
from typing import Any

import numpy
import pytest

from raftstorm.client import Client, Definite, Indefinite, Node, NotLeader, Refused, Response
from raftstorm.harness import plugins
from raftstorm.harness.doctor.operations import check_operations
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.plugin_selection import default_read_mode, default_workloads
from raftstorm.harness.plugins import register_system
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.systems.custom.client_thread import ClientThread
from raftstorm.harness.systems.custom.operations import BadResult
from raftstorm.harness.world.real import RealWorld
from raftstorm.workloads.client import client_factory

WRITE, READ, CAS = ("write", "k", 1), ("read", "k"), ("cas", "k", 1, 2)


def client(**members: Any) -> type[Client]:
    defaults = {"read": lambda self, key: 1, "write": lambda self, key, value: "OK", "__module__": __name__}
    errors = {"definite_errors": (PermissionError,), "not_leader_errors": (IsADirectoryError,)}
    return type("Example", (Client,), {**errors, **defaults, **members})


def call(kind: type[Client], method: str, *arguments: Any, timeout_s: float = 30, **keywords: Any) -> Any:
    async def main() -> Any:
        node = Node("n1", "127.0.0.1", 0, "", None)  # type: ignore[arg-type]
        with closing(kind.as_system().connect(RealWorld(1), node, timeout_s=timeout_s, session="s")) as session:
            return await getattr(session, method)(*arguments, **keywords)

    return asyncio.run(main())


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    ("method", "raised", "outcome"),
    [
        ("write", PermissionError, Definite),
        ("write", ConnectionError, Indefinite),
        ("write", TimeoutError, Indefinite),
        ("write", SystemExit, Indefinite),
        ("write", asyncio.CancelledError, Indefinite),
        ("write", Refused, Refused),
        ("write", NotLeader, NotLeader),
        ("write", IsADirectoryError, NotLeader),
        ("connect", IsADirectoryError, NotLeader),
        ("write", NameError, NameError),
        ("connect", ConnectionError, Definite),
        ("connect", Indefinite, Definite),
        ("connect", NameError, NameError),
    ],
)
def test_exceptions_are_classified(method: str, raised: Any, outcome: Any, is_async: bool) -> None:
    def fail(*arguments: Any) -> None:
        raise raised

    async def fail_async(*arguments: Any) -> None:
        fail()

    with pytest.raises(outcome):
        call(client(**{method: fail_async if is_async else fail}), *WRITE)


def test_a_stuck_blocking_call_times_out_and_is_interrupted_by_close() -> None:
    closed = threading.Event()
    with pytest.raises(Indefinite, match="timeout"):
        call(client(write=lambda *_: closed.wait(), close=lambda _: closed.set()), *WRITE, timeout_s=0.5)
    assert closed.wait(30)


@pytest.mark.parametrize("found_by", ["attribute", "name"])
def test_a_library_with_native_code_is_closed_only_after_its_call_returns(found_by: str) -> None:
    entered, release, closed, threads = threading.Event(), threading.Event(), threading.Event(), []
    pool = {"idle": [numpy.zeros(1)]}

    def wait(*arguments: Any) -> None:
        threads.append(threading.current_thread())
        entered.set()
        release.wait()

    def write(self: Any, key: str, value: int) -> None:
        self.pool = pool
        wait()

    def write_by_name(self: Any, key: str, value: int) -> None:
        numpy.fromfunction(wait, [1])

    def close(self: Any) -> None:
        threads.append(threading.current_thread())
        closed.set()

    async def main() -> None:
        node = Node("n1", "127.0.0.1", 0, "", None)  # type: ignore[arg-type]
        system = client(write=write_by_name if found_by == "name" else write, close=close).as_system()
        session = system.connect(RealWorld(1), node, timeout_s=30, session="s")
        pending = asyncio.create_task(session.call(*WRITE))
        await asyncio.to_thread(entered.wait, 30)
        session.close()
        release.set()
        await pending

    asyncio.run(main())
    assert closed.wait(30)
    assert threads[0] is threads[1]


def test_a_coroutine_that_blocks_its_loop_times_out() -> None:
    release = threading.Event()

    async def write(*arguments: Any) -> None:
        release.wait()

    with pytest.raises(Indefinite, match="timeout"):
        call(client(write=write), *WRITE, timeout_s=0.5)
    release.set()


def test_a_write_is_not_sent_after_its_connection_attempt_timed_out() -> None:
    release, closed, sent = threading.Event(), threading.Event(), threading.Event()
    slow = client(connect=lambda _: release.wait(), write=lambda *_: sent.set(), close=lambda _: closed.set())
    with pytest.raises(Definite):
        call(slow, *WRITE, timeout_s=0.5)
    release.set()
    assert closed.wait(30)
    assert not sent.is_set()


def test_the_event_loop_keeps_running_between_calls() -> None:
    thread, fired = ClientThread(), threading.Event()

    async def schedule() -> None:
        asyncio.get_running_loop().call_later(0.05, fired.set)

    thread.submit(schedule).result(30)
    assert fired.wait(30)
    assert thread.submit(lambda: asyncio.sleep(0, 7)).result(30).value == 7
    thread.stop()


def test_results_are_converted() -> None:
    assert call(client(), *WRITE) == Response()
    assert call(client(), *READ, mode="stale", min_index=3) == Response(value=1)
    assert call(client(read=lambda self, key, mode: mode), *READ, mode="stale").value == "stale"
    assert call(client(cas=lambda *_: True), *CAS).matched
    with pytest.raises(Refused):
        call(client(cas=lambda *_: False), *CAS)


def test_read_together_defaults_to_a_transaction() -> None:
    def transact(self: Any, steps: Any) -> Any:
        return [[f, key, {"a": 1}.get(key)] for f, key, _ in steps if f == "r"]

    assert call(client(transact=transact), "read_together", ["a", "b"], mode="stale").value == [1, None]
    own = client(transact=transact, read_together=lambda self, keys: [2, 3])
    assert call(own, "read_together", ["a", "b"], mode="stale").value == [2, 3]


@pytest.mark.parametrize(("workloads", "passed"), [(("append",), [True, True]), (("append", "rw-register"), [False])])
def test_doctor_tries_the_transactions_that_the_workloads_use(workloads: Any, passed: list[bool]) -> None:
    stored: dict[str, list[int]] = {}

    def transact(self: Any, steps: Any) -> Any:
        stored.update((key, [*stored.get(key, []), value]) for f, key, value in steps if f == "append")
        return [[f, key, value or stored.get(key)] for f, key, value in steps]

    async def main() -> list[Any]:
        system = client(read=None, write=None, transact=transact, workloads=workloads).as_system()
        node = Node("n1", "127.0.0.1", 0, "", None)  # type: ignore[arg-type]
        return [check async for check in check_operations(RealWorld(1), system, node)]

    assert [check.ok for check in asyncio.run(main())] == passed


@pytest.mark.parametrize(("operation", "result"), [(READ, b"1"), (READ, "1"), (READ, object()), (CAS, None)])
def test_a_bad_result_is_blamed_on_the_client(operation: Any, result: Any) -> None:
    with pytest.raises(BadResult, match=r"test_session\.py:\d+ returned"):
        call(client(**{operation[0]: lambda *_: result}), *operation)


@pytest.mark.parametrize(
    ("members", "message"),
    [
        ({"read": None, "write": None}, "has no operations"),
        ({"write": None}, "also needs write"),
        ({"write": lambda self, key: 1}, r"must take \(self, key, value\)"),
        ({"read_modes": ("linearizable", "stale")}, r"must take \(self, key, mode\)"),
        ({"read_modes": "stale"}, "read_modes must be a tuple"),
        ({"client_ports": 80}, "client_ports must be a tuple"),
    ],
)
def test_invalid_classes_are_refused(members: dict[str, Any], message: str) -> None:
    with pytest.raises(BadInput, match=message):
        client(**members).as_system()


@pytest.mark.parametrize(
    ("members", "workloads", "mode"),
    [
        ({}, ("register",), None),
        ({"read_modes": ("sequential",)}, ("register", "follower-reads"), "sequential"),
        ({"set_add": lambda *_: 1, "set_read": lambda *_: []}, ("register", "set"), None),
        ({"read": None, "write": None, "generate": lambda _: 1}, ("unique-ids",), None),
    ],
)
def test_defaults_follow_from_the_client(members: dict[str, Any], workloads: Any, mode: str | None) -> None:
    name = register_system(client(**members))
    system = plugins.load("system", name)
    assert (default_workloads(system), default_read_mode(system)) == (workloads, mode)


def test_the_node_that_a_call_is_redirected_to_is_recorded():
    routes = {(name, 80): ("127.0.0.1", port) for name, port in [("n1", 1), ("n2", 2), ("n3", 3)]}
    nodes = [Node(name, *address, "", None, routes=routes) for (name, _), address in routes.items()]
    kind = client(write=lambda self, key, value: [self.resolve(name, 80) for name in value])

    async def main():
        user = client_factory(kind.as_system(), nodes, timeout_s=30)(RealWorld(1), 0)
        calls = [Invocation(f="write", key="k", value=names) for names in (["n2"], [], ["n1"], ["n2", "n3"])]
        completions = [await user.invoke(each) for each in calls]
        await user.close()
        return [(each.node, each.served_by) for each in completions]

    assert asyncio.run(main()) == [("n1", "n2"), ("n1", None), ("n1", None), ("n1", None)]


def test_a_request_to_a_service_without_clients_is_attributed_to_it_even_if_it_fails():
    routes = {("relay", 80): ("127.0.0.1", 1), ("10.0.0.2", 90): ("127.0.0.1", 2), ("sink", 90): ("127.0.0.1", 2)}
    relay, sink = (Node(name, "127.0.0.1", 1, "", None, routes=routes) for name in ("relay", "sink"))

    def read(self, key):
        self.resolve("sink", 90)
        if key == "missing":
            raise OSError("404")

    async def main():
        system = client(read=read).as_system()
        system.use_nodes([relay, sink])
        user = client_factory(system, [relay], timeout_s=30)(RealWorld(1), 0)
        reads = [Invocation(f="read", key=key, read="linearizable") for key in ("k", "missing")]
        completions = [await user.invoke(each) for each in (*reads, Invocation(f="write", key="k", value=1))]
        await user.close()
        return [each.served_by for each in completions]

    assert asyncio.run(main()) == ["sink", "sink", None]


def test_each_call_has_the_whole_timeout_although_calls_share_a_timer() -> None:
    release = threading.Event()

    async def main() -> None:
        node = Node("n1", "127.0.0.1", 0, "", None)  # type: ignore[arg-type]
        session = (
            client(write=lambda *_: release.wait()).as_system().connect(RealWorld(1), node, timeout_s=0.4, session="")
        )
        await session.call(*READ)
        await asyncio.sleep(0.2)
        began_s = asyncio.get_running_loop().time()
        with pytest.raises(Indefinite, match="timeout"):
            await session.call(*WRITE)
        assert asyncio.get_running_loop().time() - began_s >= 0.4

    asyncio.run(main())
    release.set()


@pytest.mark.parametrize("wrap", [lambda value: value, lambda value: Response(value=value, log_index=7)])
@pytest.mark.parametrize(
    ("method", "arguments", "result", "reason"),
    [
        ("cas", (1, 2), False, "mismatch"),
        ("cas", (1, 2), 0, "mismatch"),
        ("acquire", (), False, "held"),
        ("release", (3,), False, "not-held"),
        ("renew_for", (3, 1.0), False, "not-held"),
        ("claim", (3,), False, "condition-failed"),
    ],
)
def test_a_false_result_is_a_refusal(wrap: Any, method: str, arguments: Any, result: Any, reason: str) -> None:
    others = dict.fromkeys(("acquire", "acquire_for", "release", "claim", "owners"), lambda *_, **__: 1)
    with pytest.raises(Refused, match=f"^{reason}$"):
        call(client(**others | {method: lambda *_: wrap(result)}), method, "k", *arguments)


@pytest.mark.parametrize(
    "response", [Response(log_index=7), Response(value=True), Response(value=1), Response(value=5, matched=False)]
)
def test_the_other_responses_of_a_cas_keep_their_meaning(response: Response) -> None:
    assert call(client(cas=lambda *_: response), *CAS) == response


def test_set_contains_must_return_a_truth_value() -> None:
    def contains(result: Any) -> Any:
        methods = {"set_add": lambda *_: None, "set_read": lambda *_: [], "set_contains": lambda *_: result}
        return call(client(**methods), "set_contains", "k", 1, mode="stale").value

    assert (contains(0), contains(Response(value=1))) == (False, True)
    with pytest.raises(BadResult, match="True or False"):
        contains(None)
