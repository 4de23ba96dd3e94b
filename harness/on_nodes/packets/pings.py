"""Measures a link's impairments by sending trains of pings from its source.

Echo replies are exempt from packet faults, so only the forward direction is measured. Trains are sent until every
expected effect has been observed or the time is up.
"""

from __future__ import annotations

import os
import select
import socket
import struct
from collections.abc import Mapping, Sequence
from time import monotonic
from typing import Any, Final

from raftstorm.harness.on_nodes.link_impairment import Impairment

TRAIN_LENGTH: Final = 20
SPACING_S: Final = 0.0005
PAUSE_S: Final = 0.02
"""The gap between two trains."""
SMALL_BYTES: Final = 56
LARGE_BYTES: Final = 1400
"""The ping size for measuring bandwidth."""
LARGE_TRAIN_LENGTH: Final = 6
OVERTAKEN_BY: Final = 3
"""Without reordering, a ping counts as lost once this many later ones have replies."""
REPLY_TIMEOUT_S: Final = 0.25
"""How long to wait for replies, on top of the injected delay."""
SILENT_THRESHOLD: Final = 12
"""The number of unanswered pings after which a link counts as silent."""
HEALTHY_THRESHOLD: Final = 8
"""The number of consecutive in-order replies after which a link counts as healthy."""
_REQUEST, _REPLY = 8, 0
_HEADER: Final = struct.Struct(">BBHHH")


class Train:
    """A series of pings sent to one peer, and their replies."""

    def __init__(self, impairment: Impairment, link: Impairment | None = None) -> None:
        """Creates a ping series that tests for the given impairment.

        `link` is the link's total impairment, if other faults add to it."""
        self.impairment = impairment
        self.link = impairment if link is None else link
        self._sent: list[float] = []
        self._replies: dict[int, list[float]] = {}
        self._order: list[int] = []
        """Sequence numbers, in the order of their first replies."""

    @property
    def large(self) -> bool:
        return bool(self.impairment.bytes_per_s)

    @property
    def length(self) -> int:
        """The number of pings in one burst."""
        if self.impairment == Impairment():
            return HEALTHY_THRESHOLD
        return LARGE_TRAIN_LENGTH if self.large else TRAIN_LENGTH

    def send(self, now_s: float) -> int:
        """Records a ping and returns its sequence number."""
        self._sent.append(now_s)
        return len(self._sent) - 1

    def record_reply(self, number: int, now_s: float) -> None:
        if number >= len(self._sent):
            return
        if number not in self._replies:
            self._order.append(number)
        self._replies.setdefault(number, []).append(now_s)

    @property
    def duplicates(self) -> int:
        return sum(len(times) > 1 for times in self._replies.values())

    @property
    def overtaken(self) -> int:
        """The number of replies that arrived out of order."""
        highest, count = -1, 0
        for number in self._order:
            count += number < highest
            highest = max(highest, number)
        return count

    @property
    def timeout_s(self) -> float:
        return REPLY_TIMEOUT_S + self.max_delay_s + self.link.slow_s

    @property
    def max_delay_s(self) -> float:
        """The longest expected delay of a ping that is not reordered."""
        return self.link.delay_s + self.link.jitter_s + (1.0 if self.link.bytes_per_s else 0.0)

    def lost(self, now_s: float) -> int:
        unanswered = [number for number in range(len(self._sent)) if number not in self._replies]
        return sum(
            now_s - self._sent[number] > self.timeout_s or (not self.link.slow and self._passed(number))
            for number in unanswered
        )

    def _passed(self, number: int) -> bool:
        return sum(later > number for later in self._order[-OVERTAKEN_BY:]) == OVERTAKEN_BY

    @property
    def round_trips_s(self) -> list[float]:
        return [times[0] - self._sent[number] for number, times in self._replies.items()]

    @property
    def bytes_per_s(self) -> float | None:
        """The bandwidth, estimated from bursts of large pings."""
        arrivals = sorted(times[0] for times in self._replies.values())
        if not self.large or len(arrivals) < LARGE_TRAIN_LENGTH:
            return None
        spent_s = arrivals[LARGE_TRAIN_LENGTH - 1] - arrivals[0]
        return (LARGE_TRAIN_LENGTH - 1) * (LARGE_BYTES + 28) / max(spent_s, 1e-6)

    def shows(self, now_s: float) -> bool:
        """Returns True once all expected effects have been observed."""
        expected, trips = self.impairment, self.round_trips_s
        if expected == Impairment():
            return self.clean
        if expected.clogged:
            return not trips and bool(self._sent) and now_s - self._sent[0] > REPLY_TIMEOUT_S
        return (
            (not (expected.loss or expected.corrupt) or self.lost(now_s) > 0)
            and (not expected.duplicate or self.duplicates > 0)
            and (not expected.slow or self.overtaken > 0)
            and (not expected.delay_s or bool(trips))
            and (not expected.jitter_s or (bool(trips) and max(trips) - min(trips) >= expected.jitter_s / 2))
            and (not expected.bytes_per_s or self.bytes_per_s is not None)
        )

    def silent(self, now_s: float) -> bool:
        """Returns True if so many pings went unanswered that measuring is pointless."""
        return len(self._sent) >= SILENT_THRESHOLD and not self._replies and now_s - self._sent[0] > self.timeout_s

    def done(self, now_s: float) -> bool:
        return self.shows(now_s) or self.silent(now_s)

    @property
    def clean(self) -> bool:
        latest = list(range(len(self._sent) - HEALTHY_THRESHOLD, len(self._sent)))
        once = all(len(self._replies.get(number, ())) == 1 for number in latest)
        return len(self._sent) >= HEALTHY_THRESHOLD and once and self._order[-HEALTHY_THRESHOLD:] == latest

    def as_dict(self, now_s: float) -> dict[str, Any]:
        trips = self.round_trips_s
        report: dict[str, Any] = {
            "shown": self.shows(now_s),
            "sent": len(self._sent),
            "answered": len(self._replies),
            "lost": self.lost(now_s),
            "twice": self.duplicates,
            "overtaken": self.overtaken,
        }
        if trips:
            report["round_trip_ms"] = [
                round(1000 * each, 3) for each in (min(trips), sorted(trips)[len(trips) // 2], max(trips))
            ]
        if self.bytes_per_s is not None:
            report["bytes_per_s"] = round(self.bytes_per_s)
        return report


def measure(links: Mapping[str, Sequence[Mapping[str, Any]]], seconds: float) -> dict[str, dict[str, Any]]:
    """Measures links, given the expected and total impairment for each peer address. Raises OSError."""
    trains = {address: Train(*(Impairment(**fields) for fields in both)) for address, both in links.items()}
    icmp, ident = _open()
    with icmp:
        icmp.setblocking(False)
        _Pinger(icmp, ident, trains).run(monotonic() + seconds)
    now_s = monotonic()
    return {address: train.as_dict(now_s) for address, train in trains.items()}


def _open() -> tuple[socket.socket, int]:
    """Returns a ping socket and its ICMP id. A datagram socket is preferred, as it sees only its own replies."""
    try:
        icmp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM, socket.IPPROTO_ICMP)
    except PermissionError:
        return socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP), int.from_bytes(os.urandom(2))
    icmp.bind(("", 0))
    return icmp, icmp.getsockname()[1]


class _Pinger:
    def __init__(self, icmp: socket.socket, ident: int, trains: Mapping[str, Train]) -> None:
        self._socket = icmp
        self._trains = trains
        self._id = ident
        self._poll = select.poll()
        self._poll.register(icmp, select.POLLIN)

    def run(self, deadline_s: float) -> None:
        while pending := [address for address, train in self._trains.items() if not train.done(monotonic())]:
            if monotonic() > deadline_s:
                return
            for index in range(TRAIN_LENGTH):
                for address in pending:
                    if index < self._trains[address].length:
                        self._ping(address)
                self._listen(SPACING_S)
            self._listen(PAUSE_S)
            if any(self._waits(address) for address in pending):
                self._wait_for_replies(pending, deadline_s)

    def _waits(self, address: str) -> bool:
        """Returns True if the replies to this burst of pings must arrive before the next burst is sent."""
        link = self._trains[address].link
        return bool(link.bytes_per_s or link.delay_s or link.clogged)

    def _wait_for_replies(self, pending: list[str], deadline_s: float) -> None:
        max_wait_s = REPLY_TIMEOUT_S + max(self._trains[address].max_delay_s for address in pending)
        until_s = min(deadline_s, monotonic() + max_wait_s)
        while monotonic() < until_s and not all(self._trains[address].done(monotonic()) for address in pending):
            self._listen(PAUSE_S)

    def _ping(self, address: str) -> None:
        train = self._trains[address]
        number = train.send(monotonic())
        try:
            self._socket.sendto(
                echo_request(self._id, number, LARGE_BYTES if train.large else SMALL_BYTES), (address, 0)
            )
        except OSError:
            return  # no route, or no buffer: it counts as lost

    def _listen(self, seconds: float) -> None:
        until_s = monotonic() + seconds
        while (left_s := until_s - monotonic()) > 0 and self._poll.poll(left_s * 1000):
            packet, (address, *_) = self._socket.recvfrom(1 << 16)
            number = parse_reply(packet, self._id)
            if number is not None and address in self._trains:
                self._trains[address].record_reply(number, monotonic())


def echo_request(ident: int, number: int, size: int) -> bytes:
    data = bytes(size - _HEADER.size)
    bare = _HEADER.pack(_REQUEST, 0, 0, ident, number & 0xFFFF) + data
    return _HEADER.pack(_REQUEST, 0, checksum(bare), ident, number & 0xFFFF) + data


def parse_reply(packet: bytes, ident: int) -> int | None:
    """Returns the sequence number of an echo reply, or None if it is not ours. The IP header is optional."""
    start = (packet[0] & 0x0F) * 4 if packet[0] >> 4 == 4 else 0
    number: int
    kind, _, _, reply_id, number = _HEADER.unpack_from(packet, start)
    return number if kind == _REPLY and reply_id == ident else None


def checksum(data: bytes) -> int:
    total: int = sum(struct.unpack(f">{len(data) // 2}H", data))
    total = (total >> 16) + (total & 0xFFFF)
    return ~(total + (total >> 16)) & 0xFFFF
