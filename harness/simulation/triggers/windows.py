"""Tracks the windows of Raft's multi-step protocols, and counts the events that interrupt them.

A window is the time between two steps of a protocol on one node, such as between installing a snapshot and
acknowledging it. Entering one is an event that triggers can wait for. A search sums the counts over its runs, and
directs later triggers at the interruptions that it has seen least.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, NamedTuple

from raftstorm.checkers.units import NS
from raftstorm.harness.plugins.node.trigger_steps import (
    CRASH,
    LATE_MESSAGE,
    LEADER_CHANGE,
    MEMBERSHIP_CHANGE,
    MESSAGE_KINDS,
    REQUEST,
    TIMEOUT,
    focus_name,
)
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.interface import CANDIDATE, FOLLOWER, LEADER, Configuration, RaftState
from raftstorm.harness.simulation.triggers.events import CHANGED, REQUESTED, Listener, Occurrence, StateSample


class _Opening(NamedTuple):
    """What decides whether an event opens a window."""

    raft: RaftState
    cluster_size: int
    diverged: bool
    """Whether the node's log ended with overwritten entries when it last received a snapshot message."""


class _Window(NamedTuple):
    opens_on: str
    lasts: Callable[[RaftState, StateSample], bool]
    """Whether the window is still open, given the node's state now and when it opened."""
    opens_if: Callable[[_Opening], bool] = lambda opening: True
    closes_on: tuple[str, ...] = ()


def _members(configuration: Configuration) -> frozenset[str]:
    return configuration.voters | configuration.outgoing | configuration.learners


def _leaderless(raft: RaftState, opened: StateSample) -> bool:
    return raft.leader is None


def _still_leads(raft: RaftState, opened: StateSample) -> bool:
    return raft.role == LEADER and raft.term == opened.term


def _same_commit(raft: RaftState, opened: StateSample) -> bool:
    return raft.commit == opened.commit


def _same_configuration(raft: RaftState, opened: StateSample) -> bool:
    return raft.configuration == opened.configuration


def _always(raft: RaftState, opened: StateSample) -> bool:
    return True


_ACKNOWLEDGED: Final = ("send snapshot_response", "send append_response")
WINDOWS: Final[Mapping[str, _Window]] = {
    "candidacy": _Window(
        "campaign",
        lambda raft, opened: raft.role == CANDIDATE and raft.term == opened.term,
        lambda opening: opening.raft.role == CANDIDATE,
    ),
    "vote-cast": _Window(
        "send vote_response",
        lambda raft, opened: raft.leader is None and raft.term == opened.term and raft.role == FOLLOWER,
        lambda opening: opening.raft.vote not in (None, opening.raft.id),
    ),
    "new-leader": _Window("elected", _same_commit),
    "hand-over": _Window("send timeout_now", _still_leads),
    "recovery": _Window("start", _leaderless),
    "log-repair": _Window("overwrite", _always, closes_on=_ACKNOWLEDGED),
    "read-index": _Window(
        "send read_index",
        lambda raft, opened: raft.leader == opened.leader,
        closes_on=("receive read_index_response",),
    ),
    "compaction": _Window("save-snapshot", _always, closes_on=("compact", *_ACKNOWLEDGED)),
    "snapshot-transfer": _Window("receive snapshot", _same_commit),
    "snapshot-install": _Window("install", _always, closes_on=_ACKNOWLEDGED),
    "divergent-install": _Window("install", _always, lambda opening: opening.diverged, _ACKNOWLEDGED),
    "learner-catch-up": _Window(
        "configuration", _same_configuration, lambda opening: bool(opening.raft.configuration.learners)
    ),
    "joint-configuration": _Window(
        "configuration", _same_configuration, lambda opening: bool(opening.raft.configuration.outgoing)
    ),
    "uncommitted-configuration": _Window(
        "configuration",
        lambda raft, opened: _same_configuration(raft, opened) and raft.commit < opened.last_index,
        lambda opening: not opening.raft.configuration.outgoing,
    ),
    "member-removed": _Window(
        "configuration",
        lambda raft, opened: _still_leads(raft, opened) and _same_configuration(raft, opened),
        lambda opening: len(_members(opening.raft.configuration)) < opening.cluster_size,
    ),
}


class WindowTracker:
    """Watches a cluster until `stop` is called. It only observes, so it does not change a run.

    `counts` has the number of times that each WINDOW was entered, and of each WINDOW:INTERRUPTION."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.counts: Counter[str] = Counter()
        self._cluster, self._events = cluster, cluster.events
        self._open: dict[str, dict[str, StateSample]] = {name: {} for name in cluster.names}
        self._diverged: set[str] = set()
        self._members = frozenset(cluster.names)
        # Listeners run in this order: an event interrupts the windows that are open before it closes or opens any.
        self._listeners: list[tuple[str, Listener]] = [
            ("crash", self._on_crash),
            ("campaign", lambda occurrence: self._interrupt(occurrence.node, TIMEOUT)),
            (REQUESTED, lambda occurrence: self._interrupt(occurrence.node, REQUEST)),
            ("elected", self._on_elected),
            ("configuration", self._on_configuration),
            *((f"receive {kind}", self._on_message) for kind in MESSAGE_KINDS),
            ("receive snapshot", self._on_snapshot),
            (CHANGED, self._close_finished),
            *((event, partial(self._close, name)) for name, window in WINDOWS.items() for event in window.closes_on),
            *((window.opens_on, partial(self._enter, name)) for name, window in WINDOWS.items()),
        ]
        for event, listener in self._listeners:
            self._events.subscribe(event, listener)

    def stop(self) -> None:
        for event, listener in self._listeners:
            self._events.unsubscribe(event, listener)

    def _raft(self, name: str) -> RaftState:
        node = self._cluster.machines[name].node
        assert node is not None, "only a running node causes these events"
        return node.raft

    def _enter(self, name: str, occurrence: Occurrence) -> None:
        window, node, raft = WINDOWS[name], occurrence.node, self._raft(occurrence.node)
        if (opened := self._open[node].get(name)) is not None and window.lasts(raft, opened):
            return
        state = self._events.sample(raft)
        if window.opens_if(_Opening(raft, len(self._open), node in self._diverged)) and window.lasts(raft, state):
            self._open[node][name] = state
            self.counts[name] += 1
            if self._cluster.safety.violation is None:  # otherwise the run is over, and no further step may start
                self._events.emit(name, node)

    def _close(self, name: str, occurrence: Occurrence) -> None:
        self._open[occurrence.node].pop(name, None)

    def _close_finished(self, occurrence: Occurrence) -> None:
        if windows := self._open[occurrence.node]:
            raft = self._raft(occurrence.node)
            for name in [name for name, opened in windows.items() if not WINDOWS[name].lasts(raft, opened)]:
                del windows[name]

    def _interrupt(self, node: str, interruption: str) -> None:
        for window in self._open[node]:
            self.counts[focus_name(window, interruption)] += 1

    def _interrupt_others(self, node: str, interruption: str) -> None:
        for other in self._open.keys() - {node}:
            self._interrupt(other, interruption)

    def _on_crash(self, occurrence: Occurrence) -> None:
        self._interrupt(occurrence.node, CRASH)
        self._open[occurrence.node].clear()

    def _on_message(self, occurrence: Occurrence) -> None:
        node = occurrence.node
        if self._open[node]:
            age_s = (self._cluster.world.now() - occurrence.sent_at) / NS
            is_old = age_s > self._cluster.machines[node].config.election_timeout_s
            if is_old or 0 < occurrence.term < self._raft(node).term:
                self._interrupt(node, LATE_MESSAGE)

    def _on_elected(self, occurrence: Occurrence) -> None:
        self._interrupt_others(occurrence.node, LEADER_CHANGE)

    def _on_configuration(self, occurrence: Occurrence) -> None:
        """Counts a leader's first step of adding or removing a member. The later steps belong to the same change."""
        raft = self._raft(occurrence.node)
        members = raft.configuration.voters | raft.configuration.learners
        if raft.role == LEADER and members != self._members:
            self._members = members
            for node in self._open:
                self._interrupt(node, MEMBERSHIP_CHANGE)

    def _on_snapshot(self, occurrence: Occurrence) -> None:
        raft, committed = self._raft(occurrence.node), self._cluster.safety.committed
        self._diverged.discard(raft.id)
        if raft.commit < raft.last_index and committed:
            entry, last_term = committed[min(raft.last_index, len(committed)) - 1].entry, raft.term_at(raft.last_index)
            if last_term != entry.term and (entry.index == raft.last_index or (last_term or 0) < entry.term):
                self._diverged.add(raft.id)
