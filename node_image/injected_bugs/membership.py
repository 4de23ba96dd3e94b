"""Injected bugs in membership changes."""

from __future__ import annotations

from .. import bugs
from ..raft.follower import Follower
from ..raft.membership import Membership, leave_joint
from ..raft.messages import AppendEntries, Heartbeat
from ..raft.raft import Raft
from ..raft.replication import Replication
from ..raft.state import State
from ..raft.types import Configuration, HardState, NodeId
from .variants import inject


@inject(bugs.TWO_CHANGES_AT_ONCE, replaces=Membership)
class AllowsConcurrentChanges(Membership):
    def begin(self, target: Configuration, *, has_committed_in_its_term: bool) -> None:
        self.in_progress = False
        self._target = self._catch_up = None
        super().begin(target, has_committed_in_its_term=has_committed_in_its_term)


@inject(bugs.LEAVE_JOINT_EARLY, replaces=Membership)
class LeavesJointEarly(Membership):
    def advance(self) -> None:
        if self._state.configuration.is_joint:
            self._append(leave_joint(self._state.configuration))
        else:
            super().advance()


class _CountsNonVoters(Replication):
    """Counts additional nodes toward the commit quorum."""

    def _extra_voters(self) -> frozenset[NodeId]:
        raise NotImplementedError

    def advance_commit(self) -> None:
        state, actual = self._state, self._state.configuration
        state.configuration = Configuration(actual.voters | self._extra_voters(), actual.outgoing, actual.learners)
        super().advance_commit()
        state.configuration = actual


@inject(bugs.COUNT_REMOVED, replaces=Replication)
class CountsTheRemoved(_CountsNonVoters):
    def _extra_voters(self) -> frozenset[NodeId]:
        return frozenset(self.progress.keys() - self._state.configuration.members)

    def forget_removed(self) -> None:
        pass


@inject(bugs.COUNT_LEARNERS, replaces=Replication)
class CountsLearners(_CountsNonVoters):
    def _extra_voters(self) -> frozenset[NodeId]:
        return self._state.configuration.learners


# This bug changes how configurations are activated, and hooks both places that advance the commit index.


@inject(bugs.CONFIGURATION_WHEN_COMMITTED, replaces=State)
class UsesCommittedConfiguration(State):
    def _activate_latest(self) -> None:
        self._activate(self.configurations.at(self.log.committed))

    def activate_committed(self) -> bool:
        """Activates the latest committed configuration. Returns True if the active one changed."""
        before = self.configuration
        if before is self.configurations.at(self.log.committed):
            return False
        self._activate_latest()
        return self.configuration != before


@inject(bugs.CONFIGURATION_WHEN_COMMITTED, replaces=Replication)
class LeaderActivatesOnCommit(Replication):
    def advance_commit(self) -> None:
        super().advance_commit()
        assert isinstance(self._state, UsesCommittedConfiguration)
        if self._state.activate_committed():
            self.configuration_changed()


@inject(bugs.CONFIGURATION_WHEN_COMMITTED, replaces=Follower)
class FollowerActivatesOnCommit(Follower):
    def append_entries(self, leader: NodeId, message: AppendEntries) -> None:
        super().append_entries(leader, message)
        assert isinstance(self._state, UsesCommittedConfiguration)
        self._state.activate_committed()

    def heartbeat(self, leader: NodeId, message: Heartbeat) -> None:
        super().heartbeat(leader, message)
        assert isinstance(self._state, UsesCommittedConfiguration)
        self._state.activate_committed()


@inject(bugs.RESTART_WITH_OLD_MEMBERS, replaces=State)
class RestartsWithSnapshotMembers(State):
    def _restore_hard_state(self, hard_state: HardState) -> None:
        super()._restore_hard_state(hard_state)
        self._reset_configurations(self.config.configuration if self.snapshot is None else self.snapshot.configuration)


@inject(bugs.SNAPSHOT_WITH_NEWEST_MEMBERS, replaces=Raft)
class SnapshotsLatestMembers(Raft):
    def configuration_at(self, index: int) -> Configuration:
        return self.configuration


@inject(bugs.KEEP_MEMBERS_THROUGH_SNAPSHOT, replaces=State)
class KeepsMembersAfterSnapshot(State):
    def configuration_restored(self, configuration: Configuration) -> None:
        if self.configurations.index <= self.log.offset:
            super().configuration_restored(configuration)
