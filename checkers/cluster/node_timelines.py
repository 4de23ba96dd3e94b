"""Reconstructs each node's Raft state over time, from its trace or else from polled statuses.

A node never regains the leadership of a term. If it led a term at two samples, it also led in between.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, lru_cache
from heapq import merge
from itertools import accumulate, chain
from operator import itemgetter
from sys import intern
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.json_lines import JsonLines

LEADER: Final = "leader"
REPLICA: Final = "replica"
"""If the servers behind a proxy are polled, this field of each poll has the node's own role and position, or nulls."""
SUPPORTING: Final = "supporting"
COLD_STANDBY: Final = "cold standby"
"""The role of a running server for which the client's `connect` raises `NotLeader`. It need not listen."""
UNAVAILABLE: Final = "unavailable"
"""The role that a poll records if the client's status request failed."""


def is_up(poll: Mapping[str, Any]) -> bool:
    """Returns True if a status poll found the node available."""
    return poll.get("role") not in (None, UNAVAILABLE)


class NodeState(msgspec.Struct, frozen=True, gc=False):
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
    """The oldest traces lack this."""
    voters: frozenset[str] | None = None
    """The voters, or None during a membership change or if they were not recorded."""
    hash: str | None = None
    """The running hash of all entries up to `applied`."""
    unconfirmed: int | None = None
    """How many linearizable reads this process has answered without any confirmation."""
    offset_ns: int | None = None
    """How far its wall clock was ahead of the harness's."""


class Leadership(NamedTuple):
    """A period during which a node considered itself leader of a term."""

    node: str
    term: int
    begin: int
    end: int
    """The time when it stepped down or was last seen leading."""
    elected: NodeState


class RolePeriod(NamedTuple):
    """A period in which a node responded, and held one role in one term."""

    node: str
    role: str
    term: int | None
    """None if the system reports no term."""
    begin_ns: int
    end_ns: int


@dataclass(frozen=True)
class NodeTimeline:
    """The recorded states of one node across restarts, in time order and never empty."""

    node: str
    states: Sequence[NodeState]
    silences: Sequence[int] = ()
    """The times of the polls that it did not answer."""

    @cached_property
    def _times(self) -> list[int]:
        return [state.time for state in self.states]

    def at(self, time: float) -> NodeState | None:
        """Returns the last state recorded at or before a time."""
        position = bisect_right(self._times, time)
        return self.states[position - 1] if position else None

    def is_silent(self, time: int) -> bool:
        """Returns True if the node did not answer its last poll at or before a time."""
        position, state = bisect_right(self.silences, time), self.at(time)
        return position > 0 and (state is None or state.time <= self.silences[position - 1])

    def after(self, time: int) -> NodeState | None:
        """Returns the next state after a time, unless the node restarted in between."""
        position = bisect_right(self._times, time)
        if 0 < position < len(self.states) and self.states[position].pid == self.states[position - 1].pid:
            return self.states[position]
        return None

    @cached_property
    def _most_committed(self) -> Sequence[NodeState]:
        return [*accumulate(self.states, _more_committed)]

    def committed_by(self, time: int) -> NodeState | None:
        """Returns the first state that has the highest commit index reached by the given time."""
        position = bisect_right(self._times, time)
        return self._most_committed[position - 1] if position else None

    def within(self, begin: int, end: int) -> Sequence[NodeState]:
        """Returns the node's states during a period. For a polled node, the first poll after the period is included."""
        first = max(0, bisect_right(self._times, begin) - 1)
        stop = bisect_right(self._times, end)
        return self.states[first : stop if self.is_traced else stop + 1]

    @cached_property
    def by_term(self) -> Mapping[int, Sequence[NodeState]]:
        found: dict[int, list[NodeState]] = {}
        for state in self.states:
            found.setdefault(state.term, []).append(state)
        return found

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

    def periods(self) -> Iterator[RolePeriod]:
        """Yields the node's roles over time. A restart ends a period at the record before it."""
        answered = zip(self._times, self.states, strict=True)
        unanswered = ((time, None) for time in self.silences)
        first: NodeState | None = None  # the first state of the current period
        previous_ns = 0
        for time, state in merge(answered, unanswered, key=itemgetter(0)):
            restarted = state is not None and state.event == "start"
            if first and (state is None or restarted or (state.role, state.term) != (first.role, first.term)):
                end_ns = previous_ns if restarted else time
                yield RolePeriod(self.node, first.role, first.term or None, first.time, end_ns)
                first = None
            first = first or state
            previous_ns = time
        if first:
            yield RolePeriod(self.node, first.role, first.term or None, first.time, previous_ns)


def _more_committed(one: NodeState, other: NodeState) -> NodeState:
    return other if other.commit > one.commit else one


SLACK_NS: Final = 300_000_000_000
"""How far a trace may extend before or after the run. One that extends further must have used another clock."""


def timelines_from_traces(
    traces: Mapping[str, Iterable[Mapping[str, Any]]], run: Mapping[str, Any], end: int
) -> dict[str, NodeTimeline]:
    """Builds timelines from traces. Returns none unless all traces use the monotonic clock that run.json records."""
    base, wall_base = _integer(run.get("mono_base_ns")), _integer(run.get("wall_base_ns"))
    if base is None:
        return {}
    timelines = {}
    for node, trace in traces.items():
        if states := _parse_trace(node, trace, base, wall_base):
            uses_run_clock = all(-SLACK_NS <= state.time <= end + SLACK_NS for state in (states[0], states[-1]))
            if not uses_run_clock:
                return {}
            timelines[node] = NodeTimeline(node, states)
    return timelines


def timelines_from_statuses(statuses: Iterable[Mapping[str, Any]]) -> dict[str, NodeTimeline]:
    """Builds timelines from the monitor's status polls."""
    answers: dict[str, list[NodeState]] = {}
    silences: dict[str, list[int]] = {}
    timed_polls = [poll for poll in statuses if _integer(poll.get("time")) is not None]
    for poll in sorted(timed_polls, key=itemgetter("time")):
        node = poll.get("node")
        if not isinstance(node, str):
            continue
        record = _convert(poll)
        state = _parse_state(node, line=None, time=poll["time"], record=record, offset_ns=record.offset_ns)
        if state is None:
            silences.setdefault(node, []).append(poll["time"])
        else:
            answers.setdefault(node, []).append(state)
    return {node: NodeTimeline(node, states, silences.get(node, ())) for node, states in answers.items()}


class _Reads(msgspec.Struct, gc=False):
    nothing: int | None = None


class _Record(msgspec.Struct, gc=False):
    """What a timeline takes from a trace record or a poll. None stands for a value of the wrong type too."""

    mono: int | None = None
    wall: int | None = None
    offset_ns: int | None = None
    event: Any = None
    pid: Any = None
    term: int | None = 0
    role: str | None = None
    leader: str | None = None
    vote: str | None = None
    commit: int | None = None
    applied: int | None = None
    last_index: int | None = None
    last_term: int | None = None
    voters: tuple[str, ...] | None = None
    outgoing: Any = None
    hash: str | None = None
    reads: _Reads | None = None


_decoder = msgspec.json.Decoder(_Record)


def _convert(record: Mapping[str, Any]) -> _Record:
    try:
        return msgspec.convert(record, _Record)
    except msgspec.ValidationError:
        return msgspec.convert({name: _if_well_typed(name, value) for name, value in record.items()}, _Record)


def _if_well_typed(name: str, value: Any) -> Any:
    try:
        msgspec.convert({name: value}, _Record)
    except msgspec.ValidationError:
        return None
    return value


def _parse_trace(node: str, trace: Iterable[Mapping[str, Any]], base: int, wall_base: int | None) -> list[NodeState]:
    if isinstance(trace, JsonLines):
        with suppress(msgspec.ValidationError):  # `_convert` tolerates a wrong type, but needs a dict of each line
            return trace.derived(_decode_trace, node, base, wall_base)  # the causes and the report both ask
    return [*_traced_states(node, map(_convert, trace), base, wall_base)]


def _decode_trace(trace: JsonLines, node: str, base: int, wall_base: int | None) -> list[NodeState]:
    records = chain.from_iterable(trace.decoded_chunks(_decoder))
    return [*_traced_states(node, records, base, wall_base)]


def _traced_states(node: str, records: Iterable[_Record], base: int, wall_base: int | None) -> Iterator[NodeState]:
    for line, record in enumerate(records, 1):
        if record.mono is None:
            continue
        time = record.mono - base
        offset_ns = None if record.wall is None or wall_base is None else record.wall - wall_base - time
        if (state := _parse_state(node, line, time, record, offset_ns)) is not None:
            yield state


def _parse_state(node: str, line: int | None, time: int, record: _Record, offset_ns: int | None) -> NodeState | None:
    if record.term is None or record.role is None:
        return None
    leader = node if record.role == LEADER else record.leader
    return NodeState(
        time=time,
        line=line,
        node=node,
        event=_shared(record.event),
        pid=record.pid,
        term=record.term,
        role=_shared(record.role),
        leader=leader and _shared(leader),
        vote=record.vote and _shared(record.vote),
        commit=record.commit or 0,
        applied=record.applied or 0,
        last_index=record.last_index or 0,
        last_term=record.last_term,
        voters=None if record.voters is None or record.outgoing else _shared_set(record.voters),
        hash=record.hash and _shared(record.hash),
        unconfirmed=None if record.reads is None else record.reads.nothing,
        offset_ns=offset_ns,
    )


def _shared(text: object) -> str:
    """A long trace repeats a few names, and the nodes have the same hashes."""
    return intern(str(text))


@lru_cache(maxsize=64)
def _shared_set(names: tuple[str, ...]) -> frozenset[str]:
    return frozenset(filter(None, names))


def _integer(value: Any) -> int | None:
    return int(value) if isinstance(value, int) and not isinstance(value, bool) else None  # a live poll has subclasses


def _leaderships(states: Sequence[NodeState], is_traced: bool) -> Iterator[Leadership]:
    elected: NodeState | None = None  # the first state of the current leadership
    last_seen_ns = 0
    for state in states:
        if state.role == UNAVAILABLE:  # a missed poll does not end a leadership
            continue
        if elected is not None:
            restarted = state.pid != elected.pid or state.event == "start"
            stepped_down = state.role != LEADER or state.term != elected.term
            if restarted or stepped_down:
                is_end_recorded = is_traced and not restarted
                end_ns = state.time if is_end_recorded else last_seen_ns
                yield Leadership(elected.node, elected.term, elected.time, end_ns, elected)
                elected = None
        if elected is None and state.role == LEADER:
            elected = state
        last_seen_ns = state.time
    if elected is not None:
        yield Leadership(elected.node, elected.term, elected.time, last_seen_ns, elected)
