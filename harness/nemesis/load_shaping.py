"""Varies the client load around partitions.

Under steady load, an isolated node falls so far behind that it can never win an election, which hides many bugs. So the
load drops to zero just before a partition, keeping all logs equal. If the leader is isolated, a burst of requests comes
first: its log then ends with entries that no other node has, while the others do not get far ahead.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from random import Random
from typing import Final, NamedTuple

from raftstorm.harness.nemesis.time_slots import Slot, Window

LULL_PROBABILITY: Final = 0.6
"""Applies to each partition that starts under the normal load."""
BURST_FACTOR: Final = 10.0
BURST_S: Final = (0.05, 0.15)
LULL_FACTORS: Final = (0.0, 0.1)
"""Multiples of the normal load, like `BURST_FACTOR`."""
LULL_LEAD_S: Final = 0.1
LULL_LAG_S: Final = (0.3, 1.0)
"""How long a lull continues after the partition heals."""
MAX_LULL_S: Final = 2.5
MIN_GAP_S: Final = 1.0
"""The minimum time between the end of a lull and the next shaped partition."""


class LoadChange(NamedTuple):
    at_s: float
    per_second: float


def load_changes(rng: Random, partitions: Iterable[Slot], normal_rate: float, window: Window) -> Iterator[LoadChange]:
    """Yields changes of the request rate: temporary reductions, each followed by a return to `normal_rate`."""
    next_s = window.begin_s
    for partition in sorted(partitions, key=lambda partition: partition.begin_s):
        if partition.begin_s < next_s or rng.random() >= LULL_PROBABILITY:
            continue
        ends_s = window.clamp(min(partition.end_s + rng.uniform(*LULL_LAG_S), partition.begin_s + MAX_LULL_S))
        if partition.variant == "isolate-leader":
            yield LoadChange(partition.begin_s, BURST_FACTOR * normal_rate)
            yield LoadChange(
                min(partition.begin_s + rng.uniform(*BURST_S), ends_s), rng.choice(LULL_FACTORS) * normal_rate
            )
        else:
            yield LoadChange(window.clamp(partition.begin_s - LULL_LEAD_S), 0.0)
        yield LoadChange(ends_s, normal_rate)
        next_s = ends_s + MIN_GAP_S
