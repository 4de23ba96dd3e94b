"""Expires values and locks that have a time to live (TTL).

Nodes would diverge if each applied TTLs by its own clock, so a lease ends only through an EXPIRE entry that names the
key and the index that started the lease. All nodes then expire it at the same log position, and a renewed lease
survives. The leader proposes the entry once the TTL has elapsed on its monotonic clock. With a correct clock a lease
never ends early, but it may end late while there is no leader.

Every node times a lease from when it applied the entry or loaded the snapshot, but only the leader proposes. A proposal
can be lost, so it is repeated until the lease is gone.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from heapq import heappop, heappush
from math import inf
from typing import Final

from .command import Command, Operation, encode
from .kv_state import Lease

RETRY_S: Final = 1.0
"""The delay before repeating an EXPIRE proposal that has not been applied."""
MAX_BATCH: Final = 1000


class Timers:
    """The expiry timers of leases.

    Renewals and releases are handled only when the original timer fires, so frequent writes to a key do not grow the
    heap.
    """

    def __init__(self) -> None:
        self._ends: dict[str, tuple[float, int]] = {}
        """The expiry time and starting index of each key's latest lease."""
        self._heap: list[tuple[float, str]] = []
        """For every key in `_ends`, an item that is due at or before its expiry time."""

    @property
    def deadline(self) -> float:
        """The monotonic time at which to call `due`, or infinity if there are no leases."""
        return self._heap[0][0] if self._heap else inf

    def begin(self, keys: Iterable[str], leases: Mapping[str, Lease], now: float) -> None:
        """Starts timers for newly leased keys, some of which may already have been released."""
        for key in keys:
            if key in leases:
                self._start_timer(key, leases[key], now)
        if len(self._heap) > 2 * len(leases) + MAX_BATCH:
            self._drop_ended(leases)

    def _drop_ended(self, leases: Mapping[str, Lease]) -> None:
        """Drops the timers of leases that have ended.

        Followers never call `due`, so their timers would otherwise accumulate.
        """
        self._ends = {key: timer for key, timer in self._ends.items() if key in leases}
        self._heap = sorted((end, key) for key, (end, _) in self._ends.items())

    def restart(self, leases: Mapping[str, Lease], now: float) -> None:
        """Restarts all timers after a snapshot has replaced the state."""
        self._ends.clear()
        self._heap.clear()
        self.begin(leases, leases, now)

    def due(self, leases: Mapping[str, Lease], now: float) -> list[bytes]:
        """Returns EXPIRE commands for the leases that have run out."""
        commands: list[bytes] = []
        while self._heap and self._heap[0][0] <= now and len(commands) < MAX_BATCH:
            _, key = heappop(self._heap)
            end, index = self._ends.pop(key, (inf, 0))
            if key not in leases or leases[key].log_index != index:
                continue
            if end <= now:
                commands.append(encode(Command(Operation.EXPIRE, "", 0, -1, key, index)))
                end = now + RETRY_S
            self._schedule(key, end, index)
        return commands

    def _start_timer(self, key: str, lease: Lease, now: float) -> None:
        end = now + lease.ttl_ms / 1000
        earlier, _ = self._ends.get(key, (inf, 0))
        self._ends[key] = (end, lease.log_index)
        if end < earlier:
            heappush(self._heap, (end, key))

    def _schedule(self, key: str, end: float, index: int) -> None:
        self._ends[key] = (end, index)
        heappush(self._heap, (end, key))
