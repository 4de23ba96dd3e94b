"""Floods and calms: what clients do while nodes are cut off.

Under a steady load a node that was cut off is far behind when it returns, and whoever has missed a message has missed
entries too: nobody votes for it. So many situations need a moment in which hardly anything is written. It begins just
before a partition, so that all logs are equal. Where the leader is cut off it begins just after it, with many requests
at once: then the old leader's log ends with entries that no other has, and the others do not get far ahead.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from random import Random
from typing import Final, NamedTuple

from raftstorm.harness.nemesis.time_slots import Slot, Window

SHARE: Final = 0.6
"""Of the partitions that begin outside of a calm."""
FLOOD: Final = 10.0
FLOOD_S: Final = (0.05, 0.15)
CALM: Final = (0.0, 0.1)
"""Both in terms of the usual load."""
BEFORE_S: Final = 0.1
AFTER_S: Final = (0.3, 1.0)
"""How much longer than the partition a calm lasts,"""
MOST_S: Final = 2.5
"""and how long at most."""
APART_S: Final = 1.0
"""From the end of a calm to the next flood, at least."""


class Load(NamedTuple):
    at_s: float
    per_second: float


def calms(rng: Random, partitions: Iterable[Slot], usual: float, open_s: Window) -> Iterator[Load]:
    """`usual`: operations a second, and what there is again after each calm."""
    next_s = open_s.begin_s
    for cut in sorted(partitions, key=lambda cut: cut.begin_s):
        if cut.begin_s < next_s or rng.random() >= SHARE:
            continue
        ends_s = open_s.clamp(min(cut.end_s + rng.uniform(*AFTER_S), cut.begin_s + MOST_S))
        if cut.variant == "isolate-leader":
            yield Load(cut.begin_s, FLOOD * usual)
            yield Load(min(cut.begin_s + rng.uniform(*FLOOD_S), ends_s), rng.choice(CALM) * usual)
        else:
            yield Load(open_s.clamp(cut.begin_s - BEFORE_S), 0.0)
        yield Load(ends_s, usual)
        next_s = ends_s + APART_S
