"""Link impairments such as loss and delay, shared by real and simulated networks."""

from __future__ import annotations

from collections.abc import Iterable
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

    def as_dict(self) -> dict[str, Any]:
        """Returns the fields that differ from their defaults."""
        return {name: value for name in FIELD_NAMES if (value := getattr(self, name))}


FIELD_NAMES: Final = tuple(field.name for field in fields(Impairment))
NO_IMPAIRMENT: Final = Impairment()
FIRST_PROBE_PORT: Final = 61440
"""The start of the port range for reachability probes, which packet faults never affect."""


def combine(impairments: Iterable[Impairment]) -> Impairment:
    """Combines impairments: probabilities are independent, delays add up, and the lowest bandwidth wins."""
    listed = list(impairments)
    if not listed:
        return NO_IMPAIRMENT
    if len(listed) == 1:
        return listed[0]
    bandwidths = [one.bytes_per_s for one in listed if one.bytes_per_s]
    return Impairment(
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
