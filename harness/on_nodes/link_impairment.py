"""Link impairments such as loss and delay, shared by real and simulated networks."""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from dataclasses import dataclass, fields
from math import prod
from typing import Any, Final


@dataclass(frozen=True, kw_only=True)
class Impairment:
    """The effects on a link, as probabilities, seconds and bytes per second. Zero disables an effect."""

    loss: float = 0.0
    duplicate: float = 0.0
    corrupt: float = 0.0
    """The probability of a bit flip, which the receiver's checksum detects."""
    slow: float = 0.0
    """The probability that a packet is delayed by up to `slow_s`, and so reordered."""
    slow_s: float = 0.0
    delay_s: float = 0.0
    """The latency added to every packet."""
    jitter_s: float = 0.0
    """The maximum deviation from `delay_s`. Jitter alone does not reorder packets."""
    bytes_per_s: float = 0.0
    """The link's bandwidth."""
    clogged: bool = False
    """Packets wait until the fault ends."""
    connection: int = 0
    """Holds one TCP connection until the fault ends: 1 is the first that sends data, 2 the second, and so on."""
    port: int = 0
    """Only connections with this port at either end count for `connection`."""
    min_bytes: int = 0
    """A connection counts once it sends this much at a time, which heartbeats do not."""
    after_bytes: int = 0
    """This much of what counts passes first. Then each connection that counts is held, so no retry gets through."""

    @property
    def hold(self) -> tuple[int, int, int, int]:
        """The fields that select the connection to hold."""
        return self.connection, self.port, self.min_bytes, self.after_bytes

    def as_dict(self) -> dict[str, Any]:
        """Returns the fields that differ from their defaults."""
        return {name: value for name in FIELD_NAMES if (value := getattr(self, name))}


FIELD_NAMES: Final = tuple(field.name for field in fields(Impairment))
NO_IMPAIRMENT: Final = Impairment()
FIRST_PROBE_PORT: Final = 61440
"""The start of the port range for reachability probes, which packet faults never affect."""


class ConnectionSelector:
    """Picks the connection that an impairment holds, from the traffic in one direction of a link."""

    def __init__(self, impairment: Impairment = NO_IMPAIRMENT) -> None:
        self.impairment = impairment
        self._counted: list[Hashable] = []
        self._passed_bytes = 0

    def observe(self, connection: Hashable, size: int, ports: tuple[int, ...] = ()) -> None:
        wanted = self.impairment
        has_selected = len(self._counted) == wanted.connection and not wanted.after_bytes
        if has_selected or connection in self._counted:
            return
        if size < max(1, wanted.min_bytes) or wanted.port not in (0, *ports):
            return
        if self._passed_bytes < wanted.after_bytes:
            self._passed_bytes += size
        else:
            self._counted.append(connection)

    def holds(self, connection: Hashable) -> bool:
        return self.impairment.connection > 0 and connection in self._counted[self.impairment.connection - 1 :]

    def following(self, impairment: Impairment) -> ConnectionSelector:
        """Returns the selector for a link's new impairment. It keeps its connection if other effects change."""
        return self if impairment.hold == self.impairment.hold else ConnectionSelector(impairment)


def combine(impairments: Iterable[Impairment]) -> Impairment:
    """Combines impairments: probabilities are independent, delays add up, and the lowest bandwidth wins.

    A link holds one connection at a time, that of the first impairment which selects one."""
    listed = list(impairments)
    if not listed:
        return NO_IMPAIRMENT
    if len(listed) == 1:
        return listed[0]
    bandwidths = [one.bytes_per_s for one in listed if one.bytes_per_s]
    holding = next((one for one in listed if one.connection), NO_IMPAIRMENT)
    return Impairment(
        connection=holding.connection,
        port=holding.port,
        min_bytes=holding.min_bytes,
        after_bytes=holding.after_bytes,
        loss=_any_of(one.loss for one in listed),
        duplicate=_any_of(one.duplicate for one in listed),
        corrupt=_any_of(one.corrupt for one in listed),
        slow=_any_of(one.slow for one in listed),
        slow_s=max(one.slow_s for one in listed),
        delay_s=sum(one.delay_s for one in listed),
        jitter_s=sum(one.jitter_s for one in listed),
        bytes_per_s=min(bandwidths, default=0.0),
        clogged=any(one.clogged for one in listed),
    )


def _any_of(probabilities: Iterable[float]) -> float:
    return 1.0 - prod(1.0 - probability for probability in probabilities)
