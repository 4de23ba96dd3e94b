"""The link model and the packet scheduler."""

from __future__ import annotations

import socket
import struct
from random import Random
from typing import Any

import pytest

from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.on_nodes.packets.daemon import PacketScheduler
from raftstorm.harness.on_nodes.packets.link_model import MAX_BACKLOG_NS, NS, Delivery, LinkModel, flip_bit
from raftstorm.harness.on_nodes.packets.nfqueue import Packet

MS = NS // 1000
PEER, OTHER = "10.0.0.1", "10.0.0.2"


def link_model(**impairment: Any) -> LinkModel:
    created = LinkModel(Random(1))
    created.impairment = Impairment(**impairment)
    return created


def deliveries_of(
    created: LinkModel, count: int = 1000, *, size: int = 100, apart_ns: int = MS
) -> list[list[Delivery]]:
    return [created.deliveries(size, number * apart_ns) for number in range(count)]


def test_unimpaired_link_delivers_immediately() -> None:
    assert deliveries_of(link_model(), 3) == [[Delivery(0, False)], [Delivery(MS, False)], [Delivery(2 * MS, False)]]


@pytest.mark.parametrize(("name", "counted"), [("loss", "lost"), ("duplicate", "duplicated"), ("corrupt", "corrupted")])
def test_probabilities_and_counters(name: str, counted: str) -> None:
    created = link_model(**{name: 0.3})
    arrivals = deliveries_of(created)
    seen = {
        "loss": sum(not copies for copies in arrivals),
        "duplicate": sum(len(copies) == 2 for copies in arrivals),
        "corrupt": sum(copy.corrupt for copies in arrivals for copy in copies),
    }
    assert 250 < seen.pop(name) == created.counts.as_dict()[counted] < 350
    assert set(seen.values()) == {0}
    assert created.counts.seen == 1000


def test_delay_and_jitter_keep_the_order() -> None:
    due = [copy.due_ns or 0 for (copy,) in deliveries_of(link_model(delay_s=0.05, jitter_s=0.02))]
    took = [each - number * MS for number, each in enumerate(due)]
    assert due == sorted(due)
    assert min(took) >= 30 * MS
    assert 60 * MS < max(took) <= 70 * MS
    assert max(took) - min(took) > 15 * MS


def test_slow_packets_are_overtaken() -> None:
    created = link_model(slow=0.2, slow_s=0.1)
    due = [copy.due_ns or 0 for (copy,) in deliveries_of(created)]
    late = sum(each > number * MS for number, each in enumerate(due))
    assert due != sorted(due)
    assert 150 < late <= created.counts.slow < 250
    assert max(each - number * MS for number, each in enumerate(due)) <= 100 * MS


def test_bandwidth_limit_drops_the_excess() -> None:
    created = link_model(bytes_per_s=10_000.0)
    due = [copies[0].due_ns or 0 for copies in deliveries_of(created, size=100) if copies]
    assert due[:3] == [10 * MS, 20 * MS, 30 * MS]
    assert max(due) - 999 * MS <= MAX_BACKLOG_NS + 10 * MS
    assert created.counts.overflowed == 1000 - len(due) > 700
    assert created.deliveries(100, 5 * NS) == [Delivery(5 * NS + 10 * MS, False)], "it is free again"


def test_clogged_link_delivers_nothing() -> None:
    assert deliveries_of(link_model(clogged=True, delay_s=1.0), 2) == [[Delivery(None, False)], [Delivery(None, False)]]


def test_one_payload_bit_is_flipped() -> None:
    packet = bytes([0x45, *range(1, 60)])
    for seed in range(100):
        bad = flip_bit(packet, Random(seed))
        assert bad[:20] == packet[:20]
        assert len(bad) == len(packet)
        assert sum((a ^ b).bit_count() for a, b in zip(packet, bad, strict=True)) == 1
    assert flip_bit(packet[:20], Random(0)) == packet[:20]


class Kernel:
    """Records the verdict on each packet, and injected duplicates as "copy"."""

    def __init__(self) -> None:
        self.let_go: list[object] = []
        self.dropped: list[int] = []
        self.data: dict[int, bytes | None] = {}

    def accept(self, number: int, data: bytes | None = None) -> None:
        self.let_go.append(number)
        self.data[number] = data

    def drop(self, number: int) -> None:
        self.dropped.append(number)

    def inject(self, data: bytes) -> None:
        self.let_go.append("copy")


class Bench:
    def __init__(self, **ways: dict[str, Any]) -> None:
        self.kernel = Kernel()
        self.holder = PacketScheduler(self.kernel, self.kernel.inject)
        self.number = 0

    def impair(self, now_ns: int = 0, **ways: dict[str, Any]) -> dict[str, dict[str, int]]:
        addresses = {"peer": PEER, "other": OTHER}
        return self.holder.impair({addresses[name]: fields for name, fields in ways.items()}, now_ns)

    def receive(self, source: str = PEER, now_ns: int = 0) -> int:
        self.number += 1
        header = bytes([0x45]) + bytes(11) + bytes(map(int, source.split("."))) + bytes(4)
        self.holder.enqueue(Packet(self.number, header + b"payload"), now_ns)
        return self.number


def test_packets_are_released_when_due() -> None:
    bench = Bench()
    bench.impair(peer={"delay_s": 0.01})
    first, second = bench.receive(now_ns=0), bench.receive(now_ns=5 * MS)
    free = bench.receive(OTHER, 5 * MS)
    assert bench.kernel.let_go == [free]
    assert bench.holder.next_ns == 10 * MS
    bench.holder.release(10 * MS)
    assert bench.kernel.let_go == [free, first]
    bench.holder.release(20 * MS)
    assert bench.kernel.let_go == [free, first, second]
    assert bench.holder.next_ns is None


def test_loss_duplication_and_corruption() -> None:
    bench = Bench()
    bench.impair(peer={"loss": 1.0}, other={"duplicate": 1.0})
    assert (bench.receive(), bench.kernel.dropped, bench.kernel.let_go) == (1, [1], [])
    bench.receive(OTHER)
    assert sorted(map(str, bench.kernel.let_go)) == ["2", "copy"]
    bench.impair(peer={"corrupt": 1.0})
    bench.receive()
    assert b"payload" not in (bench.kernel.data[3] or b"payload")
    assert bench.kernel.data[2] is None, "as the kernel holds it"


def test_unclogging_preserves_order() -> None:
    bench = Bench()
    bench.impair(peer={"clogged": True}, other={"clogged": True})
    numbers = [bench.receive(), bench.receive(), bench.receive(OTHER)]
    assert bench.kernel.let_go == []
    bench.impair(NS, other={"clogged": True}, peer={"loss": 0.1})
    assert bench.kernel.let_go == numbers[:2]
    bench.impair(NS, peer={"loss": 0.1})
    assert bench.kernel.let_go == numbers


def test_healing_releases_only_that_peers_packets() -> None:
    bench = Bench()
    bench.impair(peer={"delay_s": 5.0}, other={"delay_s": 1.0})
    first, second = bench.receive(), bench.receive(OTHER)
    counts = bench.impair(MS, other={"delay_s": 1.0})
    assert bench.kernel.let_go == [first]
    assert (counts[PEER]["delayed"], counts[OTHER]["delayed"]) == (1, 1)
    bench.impair(2 * MS)
    assert bench.kernel.let_go == [first, second]


class Accepted(list):
    def accept(self, number, data=None):
        self.append(number)


def segment(port: int, size: int) -> bytes:
    header = bytes([0x45, *[0] * 8, socket.IPPROTO_TCP, 0, 0]) + socket.inet_aton(PEER) + socket.inet_aton(OTHER)
    return header + struct.pack("!HH8xB7x", port, 7000, 0x50) + bytes(size)


@pytest.mark.parametrize(
    ("hold", "held"),
    [
        ({"connection": 1}, [1, 4]),  # packet 0 has no data
        ({"connection": 2}, [2, 5]),
        ({"connection": 1, "min_bytes": 500}, [3, 6]),
        ({"connection": 1, "port": 2}, [2, 5]),
        ({"connection": 4}, []),
    ],
)
def test_one_connection_is_held_and_then_delivered_in_order(hold: dict[str, int], held: list[int]) -> None:
    accepted = Accepted()
    scheduler = PacketScheduler(accepted, None)
    scheduler.impair({PEER: hold}, 0)
    for number, (port, size) in enumerate([(3, 0), (1, 10), (2, 10), (3, 900), (1, 0), (2, 10), (3, 10)]):
        scheduler.enqueue(Packet(number, segment(port, size)), 0)
    passed = [number for number in range(7) if number not in held]
    scheduler.impair({PEER: hold | {"duplicate": 0.5}}, 0)  # another fault begins
    assert accepted == passed
    assert scheduler.impair({}, 0)[PEER]["held"] == len(held)
    assert accepted == passed + held
