"""A node: Raft, its storage and its replica, connected by the rule "persist before send".

Inputs are method calls that take the clocks and return effects. Every input is followed by `settle`, which processes
Raft's Readys until none is left:

    Ready.messages            sent at once, so a leader replicates while it writes to disk (dissertation 10.2.1)
    snapshot, committed       applied at once, since a quorum already has them on disk
    hard state, entries       passed to group commit
    messages_after_sync       sent once this Ready and all earlier ones are durable

The node does not participate until its first sync completes: recovered data may exist only in the page cache (see
`storage.recovery`), but Raft treats it as durable. Messages that arrive in the meantime are dropped.
"""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import Any, Final

from ..raft import Entry, Raft, Ready, Snapshot
from ..raft.messages import Message
from ..replica import Replica
from ..replica.messages import ForwardAnswers, ForwardReads, ForwardWrites, ReplicaMessage
from ..replica.responses import error_response
from ..storage import SNAPSHOT_FILE, Corrupt, Storage, recover
from .config import NodeConfig
from .effects import Clocks, Effect, Reply, Send
from .group_commit import GroupCommit
from .tracer import CHECKPOINT_ENTRIES, Tracer

_NEVER: Final = float("inf")
_REPLICA_MESSAGES: Final = (ForwardWrites, ForwardReads, ForwardAnswers)


class Node:
    """A sans-IO node that starts from `files`, its data directory. Raises `storage.Corrupt` if they are damaged.

    Pass `more=True` when another input follows immediately. The effects are then deferred, so that requests that arrive
    together share one sync and one message to each peer.
    """

    def __init__(self, config: NodeConfig, files: Mapping[str, bytes], rng: random.Random, clocks: Clocks) -> None:
        recovered = recover(files)
        self.config = config
        self.raft = Raft(
            config.raft,
            rng,
            hard_state=recovered.hard_state,
            snapshot=recovered.snapshot,
            entries=recovered.entries,
            now=clocks.monotonic,
        )
        self.replica = Replica(config.node, self.raft, config.replica, incarnation=rng.getrandbits(31))
        self._tracer = Tracer(self.raft, self.replica)
        if recovered.snapshot is not None:
            self._restore_recovered(recovered.snapshot, clocks.monotonic)
            self._tracer.has_snapshot(recovered.snapshot)
        self._snapshot_index = recovered.snapshot.index if recovered.snapshot else 0
        self._snapshot_due_bytes = config.snapshot_every_bytes
        """The value of `stored_bytes` at which the next snapshot is due."""
        storage = Storage(recovered, segment_bytes=config.segment_bytes)
        self._log = GroupCommit(storage)
        self._started = False
        self._effects: list[Effect] = [*recovered.effects]

    def _restore_recovered(self, snapshot: Snapshot, now: float) -> None:
        try:
            self.replica.restore(snapshot, now)
        except ValueError as error:
            raise Corrupt(SNAPSHOT_FILE, 0, str(error)) from error

    @property
    def started(self) -> bool:
        """True once the recovered data is durable and the node participates in the cluster."""
        return self._started

    # Inputs

    def start(self, clocks: Clocks) -> list[Effect]:
        """Starts the node. Call this once, before any other input."""
        self._effects.append(self._tracer.record("start", clocks.monotonic))
        self._effects += self._log.start()
        return self._take_effects()

    def client_line(
        self, connection: int, request: dict[str, Any], clocks: Clocks, *, more: bool = False
    ) -> list[Effect]:
        """Handles a client request. Connection numbers must never be reused."""
        if not self._started:
            response = error_response("unavailable", definite=True, detail="the node is starting")
            return [Reply(connection, {"id": request.get("id"), **response})]
        self.replica.request(connection, request, clocks)
        return [] if more else self.settle(clocks)

    def client_closed(self, connection: int) -> list[Effect]:
        self.replica.closed(connection)
        return []

    def peer_message(
        self, sender: str, message: Message | ReplicaMessage, clocks: Clocks, *, more: bool = False
    ) -> list[Effect]:
        if not self._started:
            return []
        if isinstance(message, _REPLICA_MESSAGES):
            self.replica.peer(sender, message, clocks)
        else:
            self.raft.receive(sender, message, clocks.monotonic, clocks.wall)
        return [] if more else self.settle(clocks)

    def tick(self, clocks: Clocks) -> list[Effect]:
        """Fires expired timers. Call this at `deadline()`; calling it earlier is harmless."""
        if not self._started:
            return []
        self.raft.tick(clocks.monotonic, clocks.wall)
        self.replica.tick(clocks.monotonic)
        return self.settle(clocks)

    def synced(self, token: int, clocks: Clocks) -> list[Effect]:
        """Handles a completed Sync or Replace. The token must come from this process, not an earlier one."""
        removals, snapshot = self._log.synced(token)
        self._effects += removals
        if snapshot is not None:
            self.raft.compact(snapshot)
        self._started = True
        return self.settle(clocks)

    def stop(self, clocks: Clocks) -> list[Effect]:
        """Returns the final trace record. No other cleanup is needed, since a node may be killed at any time."""
        return [self._tracer.record("stop", clocks.monotonic)]

    def deadline(self) -> float:
        """Returns the monotonic time by which `tick` must be called."""
        if not self._started:
            return _NEVER
        return min(self.raft.deadline(), self.replica.deadline(), self._log.deadline(), self._tracer.deadline())

    def backlog(self) -> dict[str, int]:
        """Counts the work that the node has queued. All counters are zero in a healthy, idle cluster."""
        return {**self.raft.backlog(), **self.replica.backlog(), "unwritten batches": self._log.backlog}

    # Ready processing

    def settle(self, clocks: Clocks) -> list[Effect]:
        """Processes all of Raft's pending `Ready` batches and returns the resulting effects."""
        now = clocks.monotonic
        progress = True
        while progress:
            progress = self._process_ready(now)
            self._effects += self._log.flush(now)
            for ready in self._log.take_durable():
                progress = True
                for peer, message in ready.messages_after_sync:
                    self._effects.append(Send(peer, message))
                self.raft.persisted(ready.number)
        self._snapshot_when_due()
        self._effects += self._tracer.due(now)
        return self._take_effects()

    def _take_effects(self) -> list[Effect]:
        effects, self._effects = self._effects, []
        return effects + self.replica.take_effects()

    def _process_ready(self, now: float) -> bool:
        ready = self.raft.ready()
        if ready is None:
            return False
        if ready.changed:
            self._effects.append(self._tracer.record("role", now))
            self.replica.leadership_changed()
        for peer, message in ready.messages:
            self._effects.append(Send(peer, message))
        self._apply(ready, now)
        self._log.submit(ready)
        return True

    def _apply(self, ready: Ready, now: float) -> None:
        if ready.snapshot is not None:
            self.replica.restore(ready.snapshot, now)
            self._record_snapshot(ready.snapshot)
        for _, run in groupby(ready.committed, key=_checkpoint):
            self._commit(list(run), now)
        self.replica.reads(ready.reads)
        if ready.notices:
            self.replica.noticed(ready.notices)

    def _commit(self, entries: Sequence[Entry], now: float) -> None:
        self.replica.commit(entries, now)
        self.raft.applied(entries[-1].index)
        if entries[-1].index % CHECKPOINT_ENTRIES == 0:
            self._effects.append(self._tracer.record("apply", now))

    def _record_snapshot(self, snapshot: Snapshot) -> None:
        self._tracer.has_snapshot(snapshot)
        self._snapshot_index = snapshot.index
        self._snapshot_due_bytes = self._log.stored_bytes + self.config.snapshot_every_bytes

    def _snapshot_when_due(self) -> None:
        since = self.replica.applied - self._snapshot_index
        if since < self.config.snapshot_every_entries and self._log.stored_bytes < self._snapshot_due_bytes:
            return
        if self._log.busy_with_snapshot:
            return
        index = self.replica.snapshot_index
        if not self.raft.knows_configuration_at(index):  # the entry that adds this node is yet to be applied
            return
        term = self.raft.term_at(index)
        assert term is not None, "the last applied entry is still in memory"
        snapshot = Snapshot(index, term, self.raft.configuration_at(index), self.replica.snapshot_data())
        self._record_snapshot(snapshot)
        self._effects += self._log.save(snapshot)


def _checkpoint(entry: Entry) -> int:
    """Groups entries into batches that end at multiples of CHECKPOINT_ENTRIES."""
    return -(-entry.index // CHECKPOINT_ENTRIES)
