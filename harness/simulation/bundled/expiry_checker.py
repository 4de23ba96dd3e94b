"""Checks that keys and locks do not expire before their time to live has passed.

The leader that proposes an expiry has applied the entry that set it, so its timer cannot have started before the first
node applied that entry.
"""

from __future__ import annotations

from typing import Final

from raftstorm.harness.simulation.interface import Report
from raftstorm.node_image.raft import Entry, EntryKind
from raftstorm.node_image.replica.command import Operation, decode

BEGIN: Final = frozenset({Operation.WRITE, Operation.ACQUIRE})
"""The operations whose second argument is a time to live in milliseconds."""
NS_IN_MS: Final = 1_000_000


class ExpiryChecker:
    """Checks that committed expiries are not premature, allowing for the rate of the `fastest` clock."""

    def __init__(self, note: Report, fastest: float) -> None:
        self._note = note
        self._fastest = fastest
        self._begun: dict[int, tuple[int, int]] = {}
        """Maps a log index to when its entry was first applied (ns) and its time to live (ms)."""

    def on_commit(self, entry: Entry, now: int) -> None:
        """Checks a newly committed entry. Called when the first node applies it."""
        if entry.kind is not EntryKind.COMMAND:
            return
        try:
            command = decode(entry.data)
        except (ValueError, TypeError):  # a modified node may use another encoding
            return
        if command.operation in BEGIN and command.second is not None:
            self._begun[entry.index] = (now, command.second)
        elif command.operation == Operation.EXPIRE and command.value in self._begun:
            began, ttl_ms = self._begun[command.value]
            lasted_ms = (now - began) / NS_IN_MS
            if lasted_ms * self._fastest < ttl_ms:
                what = (
                    f"entry {entry.index} expires {command.key} {lasted_ms:.0f} ms after entry {command.value} set "
                    f"a time to live of {ttl_ms} ms"
                )
                self._note("times-to-live-last", what, index=entry.index, began=command.value, ttl_ms=ttl_ms)
