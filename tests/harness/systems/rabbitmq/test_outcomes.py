"""Classification of RabbitMQ's responses, errors and timeouts."""

from __future__ import annotations

import sys
from typing import Any

import pytest

from raftstorm.harness.plugins.install_advice import install_command
from raftstorm.harness.plugins.system import Definite, Indefinite
from raftstorm.harness.world.virtual import VirtualWorld
from tests.command import command

pytest.importorskip("pamqp")

from pamqp.commands import Basic, Channel, Connection, Queue
from pamqp.header import ContentHeader

from tests.harness.systems.rabbitmq.fake import CLOSE, SILENCE, Call, FakeRabbit, count, element, run_calls

PUT: Call = lambda session: session.enqueue("q", 5)  # noqa: E731
TAKE: Call = lambda session: session.dequeue("q")  # noqa: E731
DRAIN: Call = lambda session: session.drain("q")  # noqa: E731

ACK, EMPTY = [Basic.Ack(1)], [Basic.GetEmpty()]


@pytest.mark.parametrize(
    ("response", "outcome"),
    [
        (ACK, 5),
        (
            [Basic.Return(312, "NO_ROUTE", "", "q"), ContentHeader(body_size=0), Basic.Ack(1)],
            (Definite, "no-such-queue"),
        ),
        ([Basic.Nack(1)], (Definite, "no-leader")),
        ([Channel.Close(404, "NOT_FOUND", 0, 0)], (Indefinite, "not-found")),
        ([Connection.Close(320, "shutdown", 0, 0)], (Indefinite, "connection-forced")),
        ([Connection.Close(541, "INTERNAL_ERROR", 0, 0)], (Indefinite, "internal-error")),
        ([Basic.GetEmpty()], (Indefinite, "malformed-answer")),
        (SILENCE, (Indefinite, "timeout")),
        (CLOSE, (Indefinite, "connection-broken")),
    ],
)
def test_enqueue_outcomes(response: Any, outcome: Any) -> None:
    world = VirtualWorld()
    rabbit = FakeRabbit(world, [response])
    assert run_calls(world, PUT) == [outcome]
    declare, publish, _, body = rabbit.received
    assert declare.arguments == {"x-queue-type": "quorum", "x-quorum-initial-group-size": 3}
    assert (publish.routing_key, publish.mandatory, body.value) == ("q", True, b"5")


@pytest.mark.parametrize("response", [SILENCE, CLOSE, [Connection.Close(541, "INTERNAL_ERROR", 0, 0)]])
def test_failures_during_queue_declaration_are_definite(response: Any) -> None:
    world = VirtualWorld()
    FakeRabbit(world, [], declared=response)
    [(kind, _)] = run_calls(world, PUT)
    assert kind is Definite


def test_without_a_server_nothing_has_been_sent() -> None:
    assert run_calls(VirtualWorld(), PUT, TAKE) == [(Definite, "connection-refused")] * 2


def test_received_messages_are_acknowledged() -> None:
    world = VirtualWorld()
    rabbit = FakeRabbit(world, [element(1, 7), EMPTY])
    assert run_calls(world, TAKE, TAKE) == [7, None]
    assert [frame.delivery_tag for frame in rabbit.received if isinstance(frame, Basic.Ack)] == [1]


@pytest.mark.parametrize("response", [SILENCE, CLOSE, [*element(1, 7)[:2], Channel.Close(404, "NOT_FOUND", 0, 0)]])
def test_a_failed_dequeue_is_definite(response: Any) -> None:
    world = VirtualWorld()
    rabbit = FakeRabbit(world, [response, element(1, 7)])
    (kind, _), value = run_calls(world, TAKE, TAKE)
    assert (kind, value, rabbit.connected) == (Definite, 7, 2)


def test_drain_waits_for_unacknowledged_messages() -> None:
    """First the queue's leader is unreachable, then another consumer holds a message that is requeued."""
    world = VirtualWorld()
    looks = [EMPTY, count(0, 0), EMPTY, count(0, 3), element(3, 8), EMPTY, count(0, 3)]
    rabbit = FakeRabbit(world, [ACK, element(1, 7), element(2, None), *looks])
    assert run_calls(world, DRAIN) == [[7, 8]]
    assert isinstance(rabbit.received[-1], Basic.Ack)
    assert (rabbit.received[-1].delivery_tag, rabbit.received[-1].multiple) == (3, True)
    assert sum(isinstance(frame, Queue.Declare) for frame in rabbit.received) == 4


def test_a_drain_that_does_not_end_takes_nothing() -> None:
    world = VirtualWorld()
    rabbit = FakeRabbit(world, [ACK, element(1, None), *[EMPTY, count(0, 2)] * 100])
    assert run_calls(world, DRAIN) == [(Definite, "timeout")]
    assert not any(isinstance(frame, Basic.Ack) for frame in rabbit.received)


def test_without_the_extra(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setitem(sys.modules, "pamqp", None)
    for name in [name for name in sys.modules if name.startswith("raftstorm.harness.systems.rabbitmq")]:
        monkeypatch.delitem(sys.modules, name)
    assert command("run", "--system", "rabbitmq") == 3
    assert capsys.readouterr().err == (
        f"raftstorm: --system rabbitmq needs pamqp, which is not installed: `{install_command('pamqp')}`.\n"
    )
