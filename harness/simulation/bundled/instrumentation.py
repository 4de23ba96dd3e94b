"""Makes the bundled node's Raft report its observations, using only its public methods.

Released nodes construct their own Raft and offer no hook, so the object is given a subclass after construction.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from raftstorm.harness.simulation.interface import Observations
from raftstorm.node_image import storage
from raftstorm.node_image.driver.node import Node
from raftstorm.node_image.raft import Entry, Raft, Ready, Snapshot

TAIL_ENTRIES: Final = 64
"""The number of entries that are verified after a restart. A crash damages only the end of a log."""


def instrumented(base: type[Raft], observations: Observations) -> type[Raft]:
    class InstrumentedRaft(base):  # type: ignore[valid-type, misc]
        __slots__ = ()

        def ready(self) -> Ready | None:
            ready = base.ready(self)
            if ready is not None:
                observations.on_ready(self, ready)
            return ready

        def persisted(self, number: int) -> None:
            observations.on_persisted(self, number)
            base.persisted(self, number)

        def compact(self, snapshot: Snapshot) -> None:
            observations.on_snapshot(self, snapshot)
            base.compact(self, snapshot)

        def read_index(self, context: int, now: float) -> None:
            observations.on_read(self, context)
            base.read_index(self, context, now)

        def propose(self, data: Sequence[bytes], now: float) -> list[tuple[int, int]]:
            positions = base.propose(self, data, now)
            observations.on_propose(positions)
            return positions

        def transfer_leadership(self, to: str, now: float) -> None:
            base.transfer_leadership(self, to, now)
            observations.on_transfer(self, now)

        def lease_read(self, now: float, wall: float = 0.0) -> int | None:
            index = base.lease_read(self, now, wall)
            if index is not None:
                observations.on_lease_read(self, index, now, wall)
            return index

    return InstrumentedRaft


def recovered_tail(node: Node, files: Mapping[str, bytes]) -> Sequence[Entry]:
    """Returns the last entries that a newly started node has recovered from `files`."""
    if hasattr(node.raft, "last_entries"):
        return node.raft.last_entries(TAIL_ENTRIES)
    # Copies of older releases do not expose their log, so their recovery is run a second time.
    from raftstorm.node_image.variants import variant

    return variant(storage.recover, node.config.bugs)(files).entries[-TAIL_ENTRIES:]
