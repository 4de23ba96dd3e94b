"""What a node was at any time of the run: from its trace (docs/reference/trace-format.md), or from what the monitor
heard from it (status.jsonl) where a system writes none.

Nobody who has lost the leadership of a term gets it back. So if a node said before and after some moment that it led a
term, it did at that moment too, however seldom it was asked.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import accumulate
from typing import Any, Final, NamedTuple

from raftstorm.results.report.values import mapping, whole

LEADER: Final = "leader"


class Moment(NamedTuple):
    """A line of a trace, or an answer to the monitor."""

    time: int
    """Nanoseconds since the run began."""
    line: int | None
    """Of the trace, from 1."""
    node: str
    event: str
    pid: Any
    term: int
    role: str
    leader: str | None
    """As far as the node knew; the node itself if it led."""
    vote: str | None
    commit: int
    applied: int
    last_index: int
    last_term: int | None = None
    durable: int | None = None
    """The log was on the disk up to there, as far as the node knew. Version 0.1.0 told neither this nor the last
    entry's term."""
    voters: frozenset[str] | None = None
    """None while they change, and where the trace does not tell."""
    hash: str | None = None
    """Of all entries up to `applied`."""
    unconfirmed: int | None = None
    """How many linearizable reads this process has answered without any confirmation."""


class Reign(NamedTuple):
    """A node took itself for the leader of a term."""

    node: str
    term: int
    begin: int
    end: int
    """When it no longer did, or its last sign of life as such."""
    elected: Moment


@dataclass(frozen=True)
class Life:
    """Of one node, over all its processes."""

    node: str
    moments: Sequence[Moment]
    """In order, at least one."""

    @cached_property
    def _times(self) -> list[int]:
        return [moment.time for moment in self.moments]

    def at(self, time: int) -> Moment | None:
        """The last that it wrote by then."""
        place = bisect_right(self._times, time)
        return self.moments[place - 1] if place else None

    def after(self, time: int) -> Moment | None:
        """The first that it wrote later, if that was the same process."""
        place = bisect_right(self._times, time)
        same = 0 < place < len(self.moments) and self.moments[place].pid == self.moments[place - 1].pid
        return self.moments[place] if same else None

    @cached_property
    def _most_committed(self) -> Sequence[Moment]:
        return [*accumulate(self.moments, _more_committed)]

    def committed_by(self, time: int) -> Moment | None:
        """When it first knew the highest index that it knew to be committed by then."""
        place = bisect_right(self._times, time)
        return self._most_committed[place - 1] if place else None

    def within(self, begin: int, end: int) -> Sequence[Moment]:
        """What held when the time began, and all that was written in it. Of a node that was only asked now and then,
        also its next answer: what changed in between shows there."""
        first = max(0, bisect_right(self._times, begin) - 1)
        return self.moments[first : bisect_right(self._times, end) + (not self.is_traced)]

    @property
    def is_traced(self) -> bool:
        """Whether each change was written down when it happened."""
        return self.moments[0].line is not None

    @cached_property
    def applied(self) -> int:
        """The most that it ever had applied."""
        return max(moment.applied for moment in self.moments)

    @cached_property
    def reigns(self) -> Sequence[Reign]:
        return [*_reigns(self.moments, self.is_traced)]


def _more_committed(one: Moment, other: Moment) -> Moment:
    return other if other.commit > one.commit else one


SLACK_NS: Final = 300_000_000_000
"""Traces begin before the run does, and go on after its last event."""


def lives(traces: Mapping[str, Sequence[Mapping[str, Any]]], base: int | None, end: int) -> dict[str, Life]:
    """`base`: what the nodes' monotonic clock showed when the run began. None if their clock is not the harness's:
    nothing says then what was at the same time."""
    if base is None:
        return {}
    found = {node: Life(node, [*_moments(node, trace, base)]) for node, trace in traces.items()}
    ends = [moment.time for life in found.values() for moment in (*life.moments[:1], *life.moments[-1:])]
    fits = all(-SLACK_NS <= time <= end + SLACK_NS for time in ends)
    return {node: life for node, life in found.items() if life.moments} if fits else {}


def heard(statuses: Iterable[Mapping[str, Any]]) -> dict[str, Life]:
    """From the monitor's polls."""
    found: dict[str, list[Moment]] = {}
    for status in statuses:
        time, node = whole(status.get("time")), status.get("node")
        if time is not None and isinstance(node, str) and (moment := _moment(node, None, time, status)) is not None:
            found.setdefault(node, []).append(moment)
    return {node: Life(node, sorted(moments, key=lambda moment: moment.time)) for node, moments in found.items()}


def _moments(node: str, trace: Iterable[Mapping[str, Any]], base: int) -> Iterator[Moment]:
    for line, record in enumerate(trace, 1):
        mono = whole(record.get("mono"))
        if mono is not None and (moment := _moment(node, line, mono - base, record)) is not None:
            yield moment


def _moment(node: str, line: int | None, time: int, record: Mapping[str, Any]) -> Moment | None:
    term, role = whole(record.get("term")), record.get("role")
    if term is None or not isinstance(role, str):
        return None
    commit, applied, last_index = (whole(record.get(name)) or 0 for name in ("commit", "applied", "last_index"))
    settled = isinstance(record.get("voters"), list) and not record.get("outgoing")
    return Moment(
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


def _reigns(moments: Sequence[Moment], is_traced: bool) -> Iterator[Reign]:
    first: Moment | None = None
    last: Moment | None = None
    for moment in moments:
        if first is not None and last is not None:
            restarted = moment.pid != first.pid or moment.event == "start"
            if restarted or moment.role != LEADER or moment.term != first.term:
                yield Reign(
                    first.node, first.term, first.time, moment.time if is_traced and not restarted else last.time, first
                )
                first = None
        if first is None and moment.role == LEADER:
            first = moment
        last = moment
    if first is not None and last is not None:
        yield Reign(first.node, first.term, first.time, last.time, first)
