"""Message delivery between two simulated nodes, with and without faults."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftstorm.checkers.units import NS
from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.simulation.bundled import message_codec as codec
from raftstorm.harness.simulation.network import DELAY_S, NO_IMPAIRMENT, Network
from raftstorm.harness.world.virtual import VirtualWorld
from raftstorm.node_image.raft.messages import PreVoteResponse

THERE, BACK = Link("a", "b"), Link("b", "a")


class Pair:
    """Connects the nodes a and b, and records the numbers of delivered messages."""

    def __init__(self, seed: int = 1) -> None:
        self.world = VirtualWorld(seed)
        self.arrived: list[int] = []
        self.times: list[int] = []
        self.events: Counter[str] = Counter()
        self.network = Network(self.world, Random(seed), codec, self._deliver, self)

    def _deliver(self, sender: str, to: str, message: object, sent_at: int) -> None:
        assert isinstance(message, PreVoteResponse)
        self.arrived.append(message.term)
        self.times.append(self.world.now())

    def send(self, *numbers: int, link: Link = THERE) -> None:
        for number in numbers:
            self.network.send(*link, PreVoteResponse(number, True))

    def wait(self, seconds: float) -> None:
        self.world.run_until(self.world.now() + int(seconds * NS))

    def sent(self, number: int, sender: str, to: str, message: object) -> None:
        self.events["sent"] += 1

    def delivered(self, number: int, sender: str, to: str) -> None:
        self.events["delivered"] += 1

    def lost(self, number: int, sender: str, to: str) -> None:
        self.events["lost"] += 1

    def on_event(self, node: str, event: str, **facts: object) -> None:
        raise AssertionError("a network is no node")


@given(st.integers(), st.lists(st.floats(0, 0.003), max_size=20))
def test_messages_of_a_link_arrive_in_their_order_soon(seed: int, pauses: list[float]) -> None:
    pair = Pair(seed)
    sent = []
    for number, pause in enumerate(pauses):
        pair.send(number)
        sent.append(pair.world.now())
        pair.wait(pause)
    pair.wait(1)
    assert pair.arrived == list(range(len(pauses)))
    assert all(DELAY_S / 2 <= (at - began) / NS <= 1.5 * DELAY_S for began, at in zip(sent, pair.times, strict=True))


def test_cut_is_directed_and_drops_in_flight_messages() -> None:
    pair = Pair()
    pair.send(1)
    pair.network.cut([THERE])
    pair.send(2)
    pair.send(3, link=BACK)
    pair.wait(1)
    assert pair.arrived == [3]
    assert pair.network.dropped == {THERE: 2}
    assert not pair.network.is_open("a", "b")
    assert pair.network.is_open("b", "a")


def test_cuts_add_up() -> None:
    pair = Pair()
    pair.network.cut([THERE])
    pair.network.cut([THERE, BACK])
    pair.network.reconnect([THERE, BACK])
    pair.send(1)
    pair.send(2, link=BACK)
    pair.wait(1)
    assert pair.arrived == [2]
    pair.network.reconnect([THERE])
    pair.send(3)
    pair.wait(1)
    assert pair.arrived == [2, 3]


def test_clogged_link_delivers_later_in_order() -> None:
    pair = Pair()
    pair.send(1)
    pair.network.clog(THERE)
    pair.send(2, 3, 4)
    pair.wait(5)
    assert pair.arrived == [1]
    assert pair.network.impaired_links == [THERE]
    pair.network.unclog(THERE)
    pair.send(5)
    pair.wait(1)
    assert pair.arrived == [1, 2, 3, 4, 5]
    assert pair.network.impaired_links == []


def test_links_are_freed_in_another_order_than_they_were_clogged() -> None:
    pair = Pair()
    pair.network.clog(THERE)
    pair.send(1)
    pair.network.clog(BACK)
    pair.send(2, link=BACK)
    pair.network.unclog(BACK)
    pair.wait(1)
    pair.network.unclog(THERE)
    pair.wait(1)
    assert pair.arrived == [2, 1]


def test_two_clogs_of_one_link_hold_until_both_are_lifted() -> None:
    pair = Pair()
    pair.network.clog(THERE)
    pair.network.clog(THERE)
    pair.send(1)
    pair.network.unclog(THERE)
    pair.wait(1)
    assert pair.arrived == []
    pair.network.unclog(THERE)
    pair.wait(1)
    assert pair.arrived == [1]


@pytest.mark.parametrize(("loss", "least", "most"), [(1.0, 0, 0), (0.5, 400, 600), (0.0, 1000, 1000)])
def test_loss(loss: float, least: int, most: int) -> None:
    pair = Pair()
    pair.network.impair(THERE, Impairment(loss=loss))
    pair.send(*range(1000))
    pair.wait(10)
    assert least <= len(pair.arrived) <= most
    assert pair.arrived == sorted(pair.arrived)
    assert pair.events == Counter(sent=1000, delivered=len(pair.arrived), lost=1000 - len(pair.arrived))


def test_duplication_is_directed() -> None:
    pair = Pair()
    pair.network.impair(THERE, Impairment(duplicate=1.0))
    pair.send(1, 2)
    pair.send(3, link=BACK)
    pair.wait(1)
    assert Counter(pair.arrived) == {1: 2, 2: 2, 3: 1}


def test_slow_messages_are_overtaken() -> None:
    pair = Pair()
    pair.network.impair(THERE, Impairment(slow=0.3, slow_s=1.0))
    for number in range(200):
        pair.send(number)
        pair.wait(0.01)
    pair.wait(2)
    assert sorted(pair.arrived) == list(range(200))
    assert pair.arrived != sorted(pair.arrived)


def test_a_slow_link_delays_and_keeps_the_order() -> None:
    pair = Pair()
    pair.network.impair(THERE, Impairment(delay_s=0.199))
    pair.send(1, 2, 3)
    pair.wait(0.09)
    assert pair.arrived == []
    pair.network.impair(THERE, NO_IMPAIRMENT)
    pair.send(4)  # behind them, as over one connection
    pair.wait(0.3)
    assert pair.arrived == [1, 2, 3, 4]


def test_broadcast_delivers_separate_copies() -> None:
    world = VirtualWorld()
    arrived: list[tuple[str, object]] = []
    network = Network(world, Random(1), codec, lambda sender, to, message, sent_at: arrived.append((to, message)))
    message = PreVoteResponse(7, True)
    for to in ("b", "c"):
        network.send("a", to, message)
    world.run_until(NS)
    assert sorted(to for to, _ in arrived) == ["b", "c"]
    assert all(copy == message and copy is not message for _, copy in arrived)
