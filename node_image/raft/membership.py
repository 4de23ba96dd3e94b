"""The leader's side of membership changes by joint consensus (paper, section 6; dissertation 4.3).

    C_old  --(new voters join as learners, and catch up: 4.2.1)-->  C_old + learners
           --(entry C_old,new: decisions need a majority of both)-->  C_old,new
           --(when that is committed: entry C_new)-->  C_new
           --(when that is committed)--> done; a leader that is not in it steps down (4.2.2)

A change that only adds or removes learners takes one entry, since it affects no majority. Changes happen one at a time,
and not before the leader has committed an entry of its term: until then it cannot know whether the last configuration
in its log will survive. A new leader that finds C_old,new or an uncommitted configuration in its log completes that
change.

`begin` accepts or rejects a change, `enter_joint` and `leave_joint` compute the next configuration, and `advance`
appends it.
"""

from __future__ import annotations

from .configurations import encode_configuration
from .learner_promotion import CatchUp
from .ready import Notice
from .replication import Replication
from .state import State
from .types import Configuration, Entry, EntryKind


class ChangeRefused(Exception):
    """A membership change or leadership transfer was refused, and nothing was proposed.

    The message is the error code for the client.
    """


def enter_joint(current: Configuration, target: Configuration) -> Configuration:
    """Returns the joint configuration (C_old,new), or the new configuration directly if the voters do not change."""
    if target.voters == current.voters:
        return target
    return Configuration(target.voters, current.voters, target.learners)


def leave_joint(joint: Configuration) -> Configuration:
    """Returns the new configuration (C_new) that ends joint consensus."""
    return Configuration(joint.voters, frozenset(), joint.learners)


class Membership:
    """Drives the membership changes of one leader's term."""

    __slots__ = ("_catch_up", "_replication", "_state", "_target", "in_progress")

    def __init__(self, state: State, replication: Replication) -> None:
        self._state = state
        self._replication = replication
        self._target: Configuration | None = None
        """The requested configuration, while its new voters are catching up."""
        self._catch_up: CatchUp | None = None
        self.in_progress = True
        """True until `advance` finds the latest configuration committed and final. It stays true for a leader that is
        not a voter in that configuration, until the leader steps down."""

    @property
    def removes_leader(self) -> bool:
        """True once a configuration that removes this leader is committed and delivered, so that the leader must step
        down (Raft dissertation, 4.2.2).
        """
        state = self._state
        return not state.is_voter and state.configurations.index <= state.log.delivered

    def begin(self, target: Configuration, *, has_committed_in_its_term: bool) -> None:
        """Starts a change to the target configuration. Raises ChangeRefused if a change cannot start now."""
        if not has_committed_in_its_term:
            raise ChangeRefused("not-ready")
        if self.in_progress:
            raise ChangeRefused("change-under-way")
        self.in_progress = True
        current = self._state.configuration
        incoming = target.voters - current.voters
        if not incoming:
            self._append(enter_joint(current, target))
            return
        self._target = target
        if not incoming <= current.learners:
            self._append(Configuration(current.voters, frozenset(), current.learners | incoming))
        self._catch_up = CatchUp(self._state, self._replication, incoming)

    def advance(self) -> None:
        """Takes the next step of a membership change, once the previous step is committed and the new voters have
        caught up.
        """
        state = self._state
        if state.configurations.index > state.log.committed:
            return
        if state.configuration.is_joint:
            self._append(leave_joint(state.configuration))
        elif self._target is None:
            self.in_progress = not state.is_voter
        elif self._catch_up is not None and self._catch_up.is_done():
            target, self._target, self._catch_up = self._target, None, None
            self._append(enter_joint(state.configuration, target))

    def heartbeat_interval_passed(self) -> None:
        """Stops replicating to removed nodes, and abandons a change whose new voters fail to catch up."""
        if self._state.configurations.index <= self._state.log.committed:
            self._replication.forget_removed()
        if self._catch_up is not None and self._catch_up.has_failed():
            self._target = self._catch_up = None
            self._state.outbox.notices.append(Notice.CHANGE_ABANDONED)

    def _append(self, configuration: Configuration) -> None:
        """Appends a configuration, which takes effect immediately."""
        state = self._state
        data = encode_configuration(configuration)
        entry = Entry(state.term, state.log.last_index + 1, EntryKind.CONFIGURATION, data)
        state.log.append([entry])
        state.configuration_appended(entry)
        self._replication.configuration_changed()
