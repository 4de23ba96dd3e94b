"""The leader's view of one follower's log, and flow control for that follower.

    PROBE      the match point is unknown: one message at a time
    REPLICATE  the match point is known: messages are pipelined, up to a limit on messages and bytes
    SNAPSHOT   the follower's next entry has been compacted: snapshot chunks, one at a time

    PROBE -> REPLICATE            an append was accepted
    REPLICATE -> PROBE            an append was rejected, because an earlier one was lost
    PROBE, REPLICATE -> SNAPSHOT  the entry before the next one is no longer in the log
    SNAPSHOT -> REPLICATE         the follower has the snapshot, or its log reaches the leader's first entry

A lost message is detected when the next append is rejected, or else by the heartbeat timer: the leader retransmits to a
follower that responds to heartbeats but has acknowledged nothing since the last one.
"""

from __future__ import annotations

from collections import deque
from enum import Enum

from .types import Snapshot


class Flow(Enum):
    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class Progress:
    """The replication progress of one follower.

    Its log is durable and matches the leader's up to index `match`, which is always below `next`.
    """

    __slots__ = (
        "commit_sent",
        "flow",
        "inflight",
        "inflight_bytes",
        "made_progress",
        "match",
        "next",
        "offset",
        "probing",
        "snapshot",
        "stalled",
    )

    def __init__(self, next_index: int) -> None:
        self.match = 0
        self.next = next_index
        self.flow = Flow.PROBE
        self.probing = False
        """In PROBE, true while a message is in flight."""
        self.inflight: deque[tuple[int, int]] = deque()
        """In REPLICATE, the last index and size of each unacknowledged message."""
        self.inflight_bytes = 0
        self.snapshot: Snapshot | None = None
        """In SNAPSHOT, the snapshot being sent, even if the leader has a newer one."""
        self.offset = 0
        """In SNAPSHOT, the number of bytes that the follower has. The next chunk is in flight."""
        self.commit_sent = 0
        self.made_progress = False
        self.stalled = False

    def can_send(self, max_inflight: int, max_bytes: int) -> bool:
        if self.flow is Flow.REPLICATE:
            return len(self.inflight) < max_inflight and self.inflight_bytes < max_bytes
        return self.flow is Flow.PROBE and not self.probing

    def sent(self, last: int, size: int) -> None:
        """Records an append of `size` bytes that ends at index `last`."""
        if self.flow is Flow.PROBE:
            self.probing = True
        else:
            self.next = last + 1
            self.inflight.append((last, size))
            self.inflight_bytes += size

    def accepted(self, match: int, log_offset: int) -> None:
        self.made_progress = True
        if match > self.match:
            self.match = match
            self.next = max(self.next, match + 1)
        inflight = self.inflight
        while inflight and inflight[0][0] <= match:
            self.inflight_bytes -= inflight.popleft()[1]
        if self.flow is Flow.PROBE or (self.flow is Flow.SNAPSHOT and self._snapshot_is_done(log_offset)):
            self._replicate()

    def _snapshot_is_done(self, log_offset: int) -> bool:
        """Returns True if the snapshot has arrived or is no longer needed. If the log was compacted further in the
        meantime, another snapshot follows."""
        assert self.snapshot is not None
        return self.match >= min(self.snapshot.index, log_offset)

    def rejected(self, previous_index: int, agreed: int) -> bool:
        """Handles a rejected append, given that the logs match at most up to index `agreed`.

        Returns False if the rejection is outdated.
        """
        if self.flow is Flow.SNAPSHOT or not self.match < previous_index < self.next:
            return False
        if self.flow is Flow.PROBE and previous_index != self.next - 1:
            return False
        self.made_progress = True
        self.probe_from(max(min(previous_index, agreed + 1), self.match + 1))
        return True

    def probe_from(self, next_index: int) -> None:
        self.flow = Flow.PROBE
        self.next = next_index
        self.probing = False
        self._forget_inflight()

    def _replicate(self) -> None:
        self.flow = Flow.REPLICATE
        self.next = self.match + 1
        self.snapshot = None
        self._forget_inflight()

    def install(self, snapshot: Snapshot) -> None:
        self.flow = Flow.SNAPSHOT
        self.snapshot = snapshot
        self.offset = 0
        self._forget_inflight()

    def _forget_inflight(self) -> None:
        self.inflight.clear()
        self.inflight_bytes = 0

    def heartbeat_interval_passed(self) -> None:
        self.stalled = not self.made_progress and self._awaits_response
        self.made_progress = False

    @property
    def _awaits_response(self) -> bool:
        if self.flow is Flow.REPLICATE:
            return self.next > self.match + 1
        return self.flow is Flow.SNAPSHOT or self.probing
