"""Ordering operations by their timestamps.

Checkers use only the order of events. If a file's timestamps go backwards, either they or its line order are wrong:
clients may flush their logs late, or their clocks may differ. Unless the user picks one order, both are checked, and a
verdict is given only if they agree.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import count
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.history import History, HistoryError, as_lazy_events
from raftstorm.checkers.verdict import Result, Verdict, merge

ORDERS: Final = ("lines", "time")
RENUMBERED: Final = "Some operations of one process touch or overlap in time; they count as separate processes."


class Interval(NamedTuple):
    process: int | None
    start: int
    end: int | None
    """None if the operation never completed."""


class Endpoint(NamedTuple):
    """An invocation or completion. Endpoints sort in history order."""

    time: int
    rank: int
    interval: int
    is_end: bool
    process: int


def interleave(intervals: Sequence[Interval]) -> list[Endpoint]:
    """Returns the endpoints of closed intervals in history order.

    Equal timestamps prove no precedence between processes, so invocations sort before completions. A process that ends
    one operation and starts the next at the same instant keeps its own order. A single sequence can express that for
    only one process per instant; the others continue under a spare process number, as overlapping operations do."""
    spare = count(1 + max((each.process for each in intervals if each.process is not None), default=-1))
    ranks, last_rank = count(1), 2 * len(intervals) + 1
    endpoints: list[Endpoint] = []
    lanes: dict[int | None, dict[int, int]] = {}  # process -> its numbers -> position of their latest completion
    sequential_at: dict[int, int] = {}
    for at in sorted(range(len(intervals)), key=lambda at: (intervals[at].start, intervals[at].end or 0)):
        process, start, end = intervals[at]
        number, rank = None if process in lanes else process, 0
        own = lanes.setdefault(process, {})
        for lane, position in own.items():
            ended = endpoints[position].time
            if ended == start and process is not None and sequential_at.setdefault(start, lane) == lane:
                endpoints[position] = endpoints[position]._replace(rank=next(ranks))
                number, rank = lane, next(ranks)
                break
            if ended < start and number is None:
                number = lane
        number = next(spare) if number is None else number
        endpoints.append(Endpoint(start, rank, at, False, number))
        if end is None:
            own.pop(number, None)
        else:
            own[number] = len(endpoints)
            endpoints.append(Endpoint(end, last_rank, at, True, number))
    return sorted(endpoints)


def renumbering_remark(intervals: Sequence[Interval], endpoints: Sequence[Endpoint]) -> str:
    return RENUMBERED if any(intervals[each.interval].process not in (None, each.process) for each in endpoints) else ""


def note_backward_times(history: History, times: Sequence[int] | None = None) -> History:
    """Sets `History.conflicting_times` if client timestamps go backwards. `times` defaults to the events' own."""
    if times is None:
        lazy = as_lazy_events(history.events)
        if lazy is not None and (lazy.columns.time[1:] >= lazy.columns.time[:-1]).all():
            return history
        times = [event.time for event in history.events]
    return history if _first_backward_line(history, times) is None else replace(history, conflicting_times=times)


def _first_backward_line(history: History, times: Sequence[int]) -> int | None:
    latest = min(times, default=0)
    for event, time in zip(history.events, times, strict=True):
        if event.process != NEMESIS:
            if time < latest:
                return history.line_of(event.index)
            latest = time
    return None


def apply_order(history: History, order: str | None) -> History:
    """Reorders the history as the --order option requests. Raises HistoryError if it has no timestamps to sort by."""
    if order == "time":
        if not history.timed:
            raise HistoryError(1, "--order time needs a timestamp on every event")
        return sort_by_time(history)
    if order == "lines":
        return replace(history, conflicting_times=()) if history.conflicting_times else history
    if order is not None:
        raise ValueError(f"Unknown order {order!r}: use {' or '.join(ORDERS)}.")
    if not history.conflicting_times:
        return history
    line = _first_backward_line(history, history.conflicting_times)
    return history.with_remark(f"Timestamps go backwards, first on line {line}: both orders were checked (--order).")


def sort_by_time(history: History) -> History:
    """Returns the history in timestamp order. The events of one process keep their order whatever their timestamps."""
    times = [*history.conflicting_times] or [event.time for event in history.events]
    latest: defaultdict[int | str, int] = defaultdict(int)
    for event in history.events:
        latest[event.process] = times[event.index] = max(latest[event.process], times[event.index])
    operations = [*history.operations]
    intervals = [
        Interval(op.process, times[op.invoked], None if op.completion is None else times[op.completion.index])
        for op in operations
    ]
    endpoints = interleave(intervals)
    events = [*history.nemesis]
    for endpoint in endpoints:
        operation = operations[endpoint.interval]
        event = operation.completion if endpoint.is_end and operation.completion else operation.invoke
        events.append(msgspec.structs.replace(event, process=endpoint.process))
    events.sort(key=lambda event: times[event.index])
    return replace(
        history,
        events=[msgspec.structs.replace(event, index=at, time=times[event.index]) for at, event in enumerate(events)],
        lines=[history.line_of(event.index) for event in events],
        conflicting_times=(),
    ).with_remark(renumbering_remark(intervals, endpoints))


def check_both_orders(history: History, check: Callable[[History], list[Result]]) -> list[Result]:
    """Checks in line order, and also in time order if that differs. Raises HistoryError if the verdicts disagree."""
    results = check(history)
    by_lines = merge(result.verdict for result in results)
    if not history.conflicting_times or by_lines is Verdict.UNKNOWN:
        return results
    by_time = merge(result.verdict for result in check(sort_by_time(history)))
    if by_time is not by_lines:
        raise HistoryError(
            _first_backward_line(history, history.conflicting_times) or 1,
            f"timestamps go backwards here, and the history is {by_lines} in line order but {by_time} in time order: "
            "pass --order time if all clients shared one clock, or --order lines",
        )
    return results
