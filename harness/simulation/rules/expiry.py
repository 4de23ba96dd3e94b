"""Times to live: what the log ends by itself has lasted for its time (docs/reference/client-protocol.md).

Whoever proposes the end has applied the entry that began it, so it counts from a moment after the first node did that.
"""

from __future__ import annotations

from typing import Final

from raftstorm.harness.simulation.interface import Report
from raftstorm.node_image.raft import Entry, EntryKind
from raftstorm.node_image.replica.command import Operation, decode

BEGIN: Final = frozenset({Operation.WRITE, Operation.ACQUIRE})
"""What may have a time to live, as its second argument (ms)."""
NS_IN_MS: Final = 1_000_000


class Expiry:
    """`fastest`: how many seconds the fastest clock counts in a true one."""

    def __init__(self, note: Report, fastest: float) -> None:
        self._note = note
        self._fastest = fastest
        self._begun: dict[int, tuple[int, int]] = {}
        """Index -> when its entry was first applied (ns), and its time to live (ms)."""

    def on_commit(self, entry: Entry, now: int) -> None:
        """The first node applies the entry now."""
        if entry.kind is not EntryKind.COMMAND:
            return
        try:
            command = decode(entry.data)
        except (ValueError, TypeError):  # somebody's own node may encode them in its own way
            return
        if command.operation in BEGIN and command.second is not None:
            self._begun[entry.index] = (now, command.second)
        elif command.operation == Operation.EXPIRE and command.value in self._begun:
            began, ttl_ms = self._begun[command.value]
            lasted_ms = (now - began) / NS_IN_MS
            if lasted_ms * self._fastest < ttl_ms:
                what = (
                    f"entry {entry.index} ends {command.key} {lasted_ms:.0f} ms after entry {command.value} had begun "
                    f"its time of {ttl_ms} ms"
                )
                self._note("times-to-live-last", what, index=entry.index, began=command.value, ttl_ms=ttl_ms)
