"""Works out when a node's wall clock showed a given time.

The history does not say exactly how wrong a clock was: a jump happens somewhere between its request and its
confirmation, and the steps of a strobe or a drift are not recorded. A clock is therefore described by pieces, each with
the offsets that were possible in it. One reading can have several true times, for example after a jump back.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from itertools import pairwise
from statistics import median_low
from typing import Any, Final, NamedTuple

from raftstorm.checkers.cluster.period_index import PeriodIndex
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.units import NS
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.recorded_cluster import recorded_backend
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.untrusted_values import number, whole

SLACK_NS: Final = 900 * NS
"""Servers log for up to this long before the history begins and after it ends."""
COLLECTION_NS: Final = 10 * NS
"""Logs are collected at most this long after the last recorded phase."""
UNBOUNDED_NS: Final = 10**18
MAX_OFFSETS: Final = 16
"""More alternatives than this, from overlapping faults, are merged into one range."""
MAX_DRIFT_PIECES: Final = 60
_BUCKET_NS: Final = 10 * NS
_MAX_BUCKETS: Final = 1000

Range = tuple[int, int]
_CORRECT: Final[Range] = (0, 0)
_UNKNOWN: Final[Range] = (-UNBOUNDED_NS, UNBOUNDED_NS)


class _Alternative(NamedTuple):
    """From `begin` to `end`, the clock may have been ahead by `low` to `high`."""

    begin: int
    end: int
    low: int
    high: int


class Piece(NamedTuple):
    """From `begin` to `end`, the clock was ahead by an amount in one of the ranges `offsets`."""

    begin: int
    end: int
    offsets: Sequence[Range]


@dataclass(frozen=True)
class Clock:
    """One node's wall clock. Times are nanoseconds since the run began."""

    base_ns: int | None
    """The harness's wall clock when the run began, if that was recorded."""
    pieces: Sequence[Piece]
    simulated: bool = False
    skewed: bool = False
    """True if a fault changed the clock."""
    measured: bool = False
    """True if the clock differs from the harness's by an amount that the status polls measured."""
    foreign: bool = False
    """True if the clock differs from the harness's by an amount that nobody measured."""
    arrivals: Sequence[tuple[int, int | None]] = ()
    """When lines reached the backend, as (line number, time). An entry also covers the following lines. It has no time
    if their own timestamps agree with their arrival, and are at least as fine."""

    @cached_property
    def year(self) -> int:
        return datetime.fromtimestamp(min(max(self.base_ns or 0, 0) // NS, 2**33), UTC).year

    def true_times(self, reading: int, resolution: int) -> list[Range]:
        """Returns the periods in which the clock may have shown `reading`, in order. All times are run times in ns.

        A reading is the true time plus an offset from `low` to `high`, rounded down to its `resolution`."""
        found = []
        for begin, end, low, high in (*self._buckets.get(reading // _BUCKET_NS, ()), *self._buckets.get(None, ())):
            earliest, latest = max(begin, reading - high), min(end, reading + resolution - low)
            if earliest <= latest:
                found.append((earliest, latest))
        return sorted(found)

    @cached_property
    def _buckets(self) -> dict[int | None, list[_Alternative]]:
        """Indexes the possible offsets by the readings that they allow, so that `true_times` need not try them all.

        An offset that allows too many readings is under None, and is always tried."""
        buckets: dict[int | None, list[_Alternative]] = {}
        for begin, end, offsets in self.pieces:
            for low, high in offsets:
                # A timestamp in whole seconds may be up to one second earlier than the clock.
                keys = range((begin + low - NS) // _BUCKET_NS, (end + high) // _BUCKET_NS + 1)
                is_too_wide = keys.stop - keys.start > _MAX_BUCKETS
                for key in [None] if is_too_wide else keys:
                    buckets.setdefault(key, []).append(_Alternative(begin, end, low, high))
        return buckets


def node_clock(
    node: str | None,
    run: RunInfo,
    faults: Sequence[Fault],
    statuses: Sequence[Mapping[str, Any]],
    end_ns: int,
) -> Clock:
    """Returns the clock of a node or supporting service, or that of the harness if `node` is None."""
    backend, base_ns = recorded_backend(run), run.wall_base_ns
    whole_run = Piece(-SLACK_NS, end_ns + SLACK_NS, [_CORRECT])
    if node is None or backend.simulated:
        return Clock(base_ns, [whole_run], simulated=node is not None)
    skews = [fault for fault in faults if _may_have_skewed(fault, node)]
    if skews:
        # A reading from a clock that was ahead must not be mistaken for a time long after the logs were collected.
        ends = [phase.end or 0 for phase in run.phases]
        whole_run = whole_run._replace(end=max([end_ns, *ends]) + COLLECTION_NS)
    pieces = [whole_run]
    for fault in skews:
        pieces += _injected(fault, whole_run.end)

    # Even without a fault, the clock may run at another rate, or belong to another machine. Polls measure that.
    drifts = node in run.clock_rates
    differs = drifts or not backend.shares_clock
    polls = _polled_offsets(node, statuses, skews, end_ns) if differs else []
    if polls and drifts:
        pieces += _drifting(polls)
    elif polls:
        constant = median_low(offset for _, offset in polls)
        pieces.append(whole_run._replace(offsets=[(constant, constant)]))
    return Clock(base_ns, _sum(pieces), skewed=bool(skews), measured=bool(polls), foreign=differs and not polls)


def injected_offset(node: str, faults: Sequence[Fault], period: Range, end_ns: int) -> Range | None:
    """Returns the least and the greatest offset that faults may have given a node's clock during a period.

    It returns None if a fault does not say by how much it skews a clock."""
    begin_ns, until_ns = period
    pieces = [Piece(begin_ns, until_ns + 1, [_CORRECT])]
    for fault in faults:
        if _may_have_skewed(fault, node):
            pieces += _injected(fault, max(end_ns, until_ns + 1))
    during = [piece for piece in _sum(pieces) if piece.begin <= until_ns and begin_ns < piece.end]
    bounds = [bound for piece in during for offset in piece.offsets for bound in offset]
    return None if max(map(abs, bounds)) >= UNBOUNDED_NS / 2 else (min(bounds), max(bounds))


def _may_have_skewed(fault: Fault, node: str) -> bool:
    targets = fault.names("targets") or [node]  # a fault that names no targets may have hit any node
    return fault.in_force and Effect.SKEWS_CLOCK in fault.effects and node in targets


def _injected(fault: Fault, end_ns: int) -> Iterator[Piece]:
    """Yields the offsets that one fault added to a clock."""
    begin, end = fault.from_ns, fault.to_ns(end_ns)
    sure_begin, sure_end = fault.surely_ns(end_ns) if fault.effective else (end, end)
    # A drift is divided into pieces, because its possible offset grows over time.
    is_drift = _nanoseconds(fault.details.get("step_s"))
    piece_ns = max(NS, (end - begin) // MAX_DRIFT_PIECES) if is_drift else UNBOUNDED_NS
    edges = sorted({sure_begin, sure_end, end, *range(begin, end, piece_ns)})
    for since, until in pairwise(edges):
        offsets = _offsets_while_active(fault, elapsed_ns=until - begin)
        is_surely_active = sure_begin <= since and until <= sure_end
        yield Piece(since, until, offsets if is_surely_active else [_CORRECT, *offsets])


def _offsets_while_active(fault: Fault, elapsed_ns: int) -> list[Range]:
    offset, step, period = (_nanoseconds(fault.details.get(name)) for name in ("offset_s", "step_s", "period_s"))
    if step and period and period > 0:
        # A drift adds one step per period, or fewer on a busy machine. So only the first step is certain.
        most = step * (1 + elapsed_ns // period)
        return [(min(step, most), max(step, most))]
    if offset is None:
        return [_UNKNOWN]
    if period is not None:  # a strobe alternates with the correct time
        return [_CORRECT, (offset, offset)]
    return [(offset, offset)]


def _nanoseconds(seconds: Any) -> int | None:
    return None if (found := number(seconds)) is None or abs(found) > UNBOUNDED_NS / NS else round(found * NS)


def _polled_offsets(
    node: str, statuses: Sequence[Mapping[str, Any]], skews: Sequence[Fault], end_ns: int
) -> list[tuple[int, int]]:
    """Returns the times and offsets that were measured while no fault skewed the clock."""
    polls = ((whole(each.get("time")), whole(each.get("offset_ns"))) for each in statuses if each.get("node") == node)
    by_time = PeriodIndex(skews, lambda fault: (fault.from_ns, fault.to_ns(end_ns) + NS))
    return sorted(
        (time, offset)
        for time, offset in polls
        if time is not None and offset is not None
        if not any(by_time.overlapping(time, time))
    )


def _drifting(polls: Sequence[tuple[int, int]]) -> Iterator[Piece]:
    """Yields the offsets of a clock that runs at the wrong rate, and is correct whenever its server starts."""
    steps = [(-SLACK_NS, 0), *polls]
    for (begin, before), (end, after) in pairwise(steps):
        has_restarted = abs(after) < abs(before)
        bounds = (before, after, 0) if has_restarted else (before, after)
        yield Piece(begin, end, [(min(bounds), max(bounds))])
    time, last = polls[-1]  # after the last poll, allow anything from a restart to twice its offset
    yield Piece(time, time + SLACK_NS, [(min(0, 2 * last), max(0, 2 * last))])


def _sum(pieces: Sequence[Piece]) -> list[Piece]:
    """Returns consecutive pieces in which the offsets of overlapping ones are added up."""
    edges = sorted({time for piece in pieces for time in (piece.begin, piece.end)})
    totals: list[list[Range]] = [[_CORRECT] for _ in edges[1:]]  # the offsets between each two edges
    for piece in pieces:
        for position in range(bisect_left(edges, piece.begin), bisect_left(edges, piece.end)):
            sums = sorted({(low + a, high + b) for low, high in totals[position] for a, b in piece.offsets})
            if len(sums) > MAX_OFFSETS:  # one range that covers them all
                sums = [(min(low for low, _ in sums), max(high for _, high in sums))]
            totals[position] = sums
    return [Piece(begin, end, offsets) for (begin, end), offsets in zip(pairwise(edges), totals, strict=True)]
