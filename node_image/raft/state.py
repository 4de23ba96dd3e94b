"""The state that all roles share: term, vote, log, known leader and outgoing messages."""

from __future__ import annotations

import random
from collections.abc import Sequence

from .config import RaftConfig
from .configurations import Configurations
from .durability import Durability
from .log import Log
from .messages import AppendAccepted, Message
from .ready import ConfirmedBy, Notice, ReadState
from .types import Configuration, Entry, EntryKind, HardState, NodeId, Role, Snapshot


class Outbox:
    """The pending contents of the next `Ready` batch, apart from log entries."""

    __slots__ = ("after_sync", "at_once", "notices", "reads", "snapshot")

    def __init__(self) -> None:
        self.at_once: list[tuple[NodeId, Message]] = []
        self.after_sync: list[tuple[NodeId, Message]] = []
        self.reads: list[ReadState] = []
        self.notices: list[Notice] = []
        self.snapshot: Snapshot | None = None

    def clear(self) -> None:
        self.at_once.clear()
        self.after_sync.clear()
        self.reads.clear()
        if self.notices:
            self.notices.clear()
        self.snapshot = None

    def accept(self, leader: NodeId, response: AppendAccepted) -> None:
        """Queues an append acknowledgement.

        A later acknowledgement implies earlier ones, so they are merged within a `Ready` batch.
        """
        if self.after_sync:
            to, earlier = self.after_sync[-1]
            if to == leader and type(earlier) is AppendAccepted and earlier.term == response.term:
                if response.match > earlier.match:
                    self.after_sync[-1] = (leader, response)
                return
        self.after_sync.append((leader, response))


class State:
    __slots__ = (
        "config",
        "configuration",
        "configurations",
        "durability",
        "election_due",
        "id",
        "is_voter",
        "leader",
        "log",
        "now",
        "outbox",
        "peers",
        "reads",
        "rng",
        "role",
        "snapshot",
        "term",
        "vote",
        "votes_withheld_until",
        "wall",
    )

    def __init__(
        self,
        config: RaftConfig,
        rng: random.Random,
        hard_state: HardState,
        snapshot: Snapshot | None,
        entries: Sequence[Entry],
        now: float,
    ) -> None:
        self.config = config
        self.id = config.node
        self.rng = rng
        self.role = Role.FOLLOWER
        self.leader: NodeId | None = None
        self.snapshot = snapshot
        offset, offset_term = (snapshot.index, snapshot.term) if snapshot is not None else (0, 0)
        self.log = Log(offset, offset_term, entries)
        self._reset_configurations(snapshot.configuration if snapshot is not None else config.configuration)
        for entry in entries:
            if entry.kind is EntryKind.CONFIGURATION:
                self.configuration_appended(entry)
        self._restore_hard_state(hard_state)
        self.durability = Durability(self.log.last_index)
        self.outbox = Outbox()
        self.reads: dict[ConfirmedBy, int] = {}
        """The number of reads that got an index, by how it was confirmed."""
        self.now = now
        """The time of the last input, which is never later than the messages that it causes."""
        self.wall = 0.0
        self.votes_withheld_until = now + config.election_timeout_s if hard_state.term else now
        """No votes are granted while a leader may hold a lease that this node confirmed (dissertation 4.2.3, 6.4.1). A
        restarted node must assume that it confirmed one."""
        self.election_due = now
        self.reset_election_timer()

    def _restore_hard_state(self, hard_state: HardState) -> None:
        """Restores the term and vote, which stay binding across restarts (Raft paper, figure 2: persistent state)."""
        self.term, self.vote = hard_state.term, hard_state.vote

    @property
    def hard_state(self) -> HardState:
        return HardState(self.term, self.vote)

    @property
    def may_campaign(self) -> bool:
        """True for a voter, and for a former voter whose removal is not known to be committed.

        The latter may be the only node whose log can win an election. It does not count its own vote (Raft
        dissertation, 4.2.2).
        """
        if self.is_voter:
            return True
        previous = self.configurations.previous
        return previous is not None and previous.has_voter(self.id) and self.configurations.index > self.log.committed

    def reset_election_timer(self) -> None:
        """Sets the timer to a random time in [T, 2T) from now (Raft paper, 5.2)."""
        self.election_due = self.now + self.config.election_timeout_s * (1 + self.rng.random())

    def heard_from_leader(self, leader: NodeId) -> None:
        self.leader = leader
        self.votes_withheld_until = self.now + self.config.election_timeout_s
        self.reset_election_timer()

    def enter_term(self, term: int, vote: NodeId | None) -> None:
        self.term = term
        self.vote_for(vote)

    def vote_for(self, vote: NodeId | None) -> None:
        self.vote = vote
        self.durability.hard_state_changed()

    def send(self, to: NodeId, message: Message) -> None:
        self.outbox.at_once.append((to, message))

    def send_when_durable(self, to: NodeId, message: Message) -> None:
        self.outbox.after_sync.append((to, message))

    def respond(self, to: NodeId, message: Message) -> None:
        """Sends a response that depends on the term and vote but not on the log, once they are durable."""
        if self.durability.hard_state_is_durable:
            self.outbox.at_once.append((to, message))
        else:
            self.outbox.after_sync.append((to, message))

    def count_reads(self, confirmed: ConfirmedBy, count: int) -> None:
        if count:
            self.reads[confirmed] = self.reads.get(confirmed, 0) + count

    # The active configuration. `peers` is sorted, because set order varies between processes and runs must be
    # deterministic.

    def configuration_appended(self, entry: Entry) -> None:
        if self.configurations.appended(entry):
            self._activate_latest()

    def configuration_truncated(self, index: int) -> None:
        """Reverts the configurations from `index` on, after the log was truncated there."""
        if self.configurations.truncate(index):
            self._activate_latest()

    def configuration_restored(self, configuration: Configuration) -> None:
        """Activates the configuration of a snapshot that has replaced the log."""
        self._reset_configurations(configuration)

    def _reset_configurations(self, configuration: Configuration) -> None:
        self.configurations = Configurations(self.log.offset, configuration)
        self._activate_latest()

    def _activate_latest(self) -> None:
        self._activate(self.configurations.active)

    def _activate(self, configuration: Configuration) -> None:
        self.configuration = configuration
        self.peers = tuple(sorted(configuration.members - {self.id}))
        self.is_voter = configuration.has_voter(self.id)
