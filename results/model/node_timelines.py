"""Reconstructs each node's Raft state over time, from its trace or else from polled statuses.

A node never regains the leadership of a term. If it led a term at two samples, it also led in between.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import accumulate
from typing import Any, Final, NamedTuple

from raftstorm.results.storage.untrusted_values import mapping, whole

LEADER: Final = "leader"
UNAVAILABLE: Final = "unavailable"
"""The role that a poll records if the client's status request failed."""


class TraceState(NamedTuple):
    """A node's state in one trace record or status poll."""

    time: int
    """Nanoseconds since the run began."""
    line: int | None
    """The line number in the trace, starting at 1."""
    node: str
    event: str
    pid: Any
    term: int
    role: str
    leader: str | None
    """The leader that the node knew of, possibly itself."""
    vote: str | None
    commit: int
    applied: int
    last_index: int
    last_term: int | None = None
    durable: int | None = None
    """The last index that the node considered durable. The oldest traces lack this and `last_term`."""
    voters: frozenset[str] | None = None
    """The voters, or None during a membership change or if they were not recorded."""
    hash: str | None = None
    """The running hash of all entries up to `applied`."""
    unconfirmed: int | None = None
    """How many linearizable reads this process has answered without any confirmation."""


class Leadership(NamedTuple):
    """A period during which a node considered itself leader of a term."""

    node: str
    term: int
    begin: int
    end: int
    """The time when it stepped down or was last seen leading."""
    elected: TraceState


@dataclass(frozen=True)
class NodeTimeline:
    """The recorded states of one node across restarts, in time order and never empty."""

    node: str
    states: Sequence[TraceState]

    @cached_property
    def _times(self) -> list[int]:
        return [state.time for state in self.states]

    def at(self, time: int) -> TraceState | None:
        """Returns the last state recorded at or before a time."""
        position = bisect_right(self._times, time)
        return self.states[position - 1] if position else None

    def after(self, time: int) -> TraceState | None:
        """Returns the next state after a time, unless the node restarted in between."""
        position = bisect_right(self._times, time)
        same = 0 < position < len(self.states) and self.states[position].pid == self.states[position - 1].pid
        return self.states[position] if same else None

    @cached_property
    def _most_committed(self) -> Sequence[TraceState]:
        return [*accumulate(self.states, _more_committed)]

    def committed_by(self, time: int) -> TraceState | None:
        """Returns the first state that has the highest commit index reached by the given time."""
        position = bisect_right(self._times, time)
        return self._most_committed[position - 1] if position else None

    def within(self, begin: int, end: int) -> Sequence[TraceState]:
        """Returns the node's states during a period. For a polled node, the first poll after the period is included."""
        first = max(0, bisect_right(self._times, begin) - 1)
        return self.states[first : bisect_right(self._times, end) + (not self.is_traced)]

    @property
    def is_traced(self) -> bool:
        """True if every change was recorded, rather than sampled."""
        return self.states[0].line is not None

    @cached_property
    def applied(self) -> int:
        """The highest index that the node ever applied."""
        return max(state.applied for state in self.states)

    @cached_property
    def leaderships(self) -> Sequence[Leadership]:
        return [*_leaderships(self.states, self.is_traced)]


def _more_committed(one: TraceState, other: TraceState) -> TraceState:
    return other if other.commit > one.commit else one


SLACK_NS: Final = 300_000_000_000
"""Traces begin before the run does, and go on after its last event."""


def timelines_from_traces(
    traces: Mapping[str, Sequence[Mapping[str, Any]]], base: int | None, end: int
) -> dict[str, NodeTimeline]:
    """Builds timelines from traces. `base` is the nodes' monotonic time at the start, or None if it is unknown."""
    if base is None:
        return {}
    found = {node: NodeTimeline(node, [*_parse_trace(node, trace, base)]) for node, trace in traces.items()}
    ends = [state.time for timeline in found.values() for state in (*timeline.states[:1], *timeline.states[-1:])]
    fits = all(-SLACK_NS <= time <= end + SLACK_NS for time in ends)
    return {node: timeline for node, timeline in found.items() if timeline.states} if fits else {}


def timelines_from_statuses(statuses: Iterable[Mapping[str, Any]]) -> dict[str, NodeTimeline]:
    """Builds timelines from the monitor's status polls."""
    found: dict[str, list[TraceState]] = {}
    for status in statuses:
        time, node = whole(status.get("time")), status.get("node")
        if time is not None and isinstance(node, str) and (state := _parse_state(node, None, time, status)) is not None:
            found.setdefault(node, []).append(state)
    return {node: NodeTimeline(node, sorted(states, key=lambda state: state.time)) for node, states in found.items()}


def _parse_trace(node: str, trace: Iterable[Mapping[str, Any]], base: int) -> Iterator[TraceState]:
    for line, record in enumerate(trace, 1):
        mono = whole(record.get("mono"))
        if mono is not None and (state := _parse_state(node, line, mono - base, record)) is not None:
            yield state


def _parse_state(node: str, line: int | None, time: int, record: Mapping[str, Any]) -> TraceState | None:
    term, role = whole(record.get("term")), record.get("role")
    if term is None or not isinstance(role, str):
        return None
    commit, applied, last_index = (whole(record.get(name)) or 0 for name in ("commit", "applied", "last_index"))
    settled = isinstance(record.get("voters"), list) and not record.get("outgoing")
    return TraceState(
        time=time,
        line=line,
        node=node,
        event=str(record.get("event")),
        pid=record.get("pid"),
        term=term,
        role=role,
        leader=node if role == LEADER else _name(record.get("leader")),
        vote=_name(record.get("vote")),
        commit=commit,
        applied=applied,
        last_index=last_index,
        last_term=whole(record.get("last_term")),
        durable=whole(record.get("durable_index")),
        voters=frozenset(filter(None, map(_name, record["voters"]))) if settled else None,
        hash=_name(record.get("hash")),
        unconfirmed=whole(mapping(record.get("reads")).get("nothing")),
    )


def _name(value: Any) -> str | None:
    return value if isinstance(value, str) else None


def _leaderships(states: Sequence[TraceState], is_traced: bool) -> Iterator[Leadership]:
    first: TraceState | None = None
    last: TraceState | None = None
    for state in states:
        if state.role == UNAVAILABLE:  # a leader that misses a poll has not been elected again
            continue
        if first is not None and last is not None:
            restarted = state.pid != first.pid or state.event == "start"
            if restarted or state.role != LEADER or state.term != first.term:
                yield Leadership(
                    first.node, first.term, first.time, state.time if is_traced and not restarted else last.time, first
                )
                first = None
        if first is None and state.role == LEADER:
            first = state
        last = state
    if first is not None and last is not None:
        yield Leadership(first.node, first.term, first.time, last.time, first)
