"""Ordering operations by their timestamps.

Checkers use only the order of events. If a file's timestamps go backwards, either they or its line order are wrong:
clients may flush their logs late, or their clocks may differ. Unless the user picks one order, both are checked, and a
verdict is given only if they agree.

Equal timestamps prove no precedence between clients, but a client that ends one operation and starts the next at the
same instant (a *handover*) keeps its own order. One sequence of events can express that for only one client per
instant. So there are two approximations:

- The *relaxed* history, which the readers return, leaves out the other clients' handovers. Such a client is split: its
  next operation gets a *spare* process number, and is concurrent with the previous one. An anomaly in the relaxed
  history is real, but a pass proves nothing.
- A *strict* history keeps all handovers, and so orders some operations that may have been concurrent. A pass is real,
  but an anomaly proves nothing.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from itertools import count
from math import inf
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.events import NEMESIS, Event
from raftstorm.checkers.history import History, HistoryError, Operation, as_lazy_events
from raftstorm.checkers.verdict import Anomaly, Result, Verdict, merge

ORDERS: Final = ("lines", "time")
RENUMBERED: Final = "Some operations of one process touch or overlap in time; they count as separate processes."
MAX_SUSPECTS: Final = 4
"""How many clients' own orders are tried, one at a time, to prove an anomaly."""
Check = Callable[[History], list[Result]]


class Interval(msgspec.Struct, gc=False):
    process: int | None
    start: int
    end: int | None
    """None if the operation never completed."""


Point = int
"""Point 2i is the start of interval i, and point 2i + 1 is its end."""
Endpoint = tuple[int, bool, int]
"""An invocation or completion: the position of its interval, whether it is the end, and its process number."""


class Handover(NamedTuple):
    """A client ends one operation and starts its next at the same time."""

    time: int
    process: int
    ended: int
    """The position of the interval that ends."""
    started: int
    """The position of the interval that starts."""


TIEBREAKS: Final[Sequence[Callable[[Handover], int]]] = (
    lambda handover: handover.ended,  # the true order if operations were logged when they ended
    lambda handover: handover.started,
    lambda handover: -handover.process,
)
"""The ways to order the handovers of different clients at one instant. Each gives a strict history."""


class Timeline(NamedTuple):
    endpoints: Iterable[Endpoint]
    """They can be iterated only once."""
    clients: dict[int, int]
    """Spare process number -> its client. A client is split if its operations overlap, or a handover is left out."""
    complete: bool
    """True if every handover is kept."""

    def annotate(self, history: History) -> History:
        """Returns the history with `clients`. Only a relaxed one also gets them as `split_clients`, which tells
        `check_both_orders` to join them again and to try the strict histories."""
        history = history.annotated(clients=self.clients, split_clients={} if self.complete else self.clients)
        return history.with_remark(RENUMBERED if self.clients else "")


def interleave(
    intervals: Sequence[Interval],
    *,
    own_order: bool = True,
    favored: int | None = None,
    tiebreak: Callable[[Handover], int] | None = None,
) -> Timeline:
    """Returns the endpoints of closed intervals in history order. Concurrent ones get different process numbers."""
    handovers = _handovers(intervals)
    if tiebreak is not None:  # a strict history
        kept_handovers = _sorted_handovers(handovers, tiebreak)
    elif own_order:  # a relaxed history
        kept_handovers = _one_client_per_instant(handovers, favored)
    else:  # a process may stand for several clients, so its handovers prove nothing
        kept_handovers = []
    points = _sorted_points(intervals, kept_handovers)
    numbers, clients = _number_processes(intervals, points)
    endpoints = ((point // 2, point % 2 == 1, numbers[point // 2]) for point in points)
    return Timeline(endpoints, clients, complete=len(kept_handovers) == len(handovers))


def _handovers(intervals: Sequence[Interval]) -> list[Handover]:
    """Finds the handovers. A process whose operations overlap is not one sequential client, and has none."""
    handovers = []
    overlapping_processes = set()
    latest_by_process: dict[int, int] = {}
    for position in _by_start_and_end(intervals):
        process, start = intervals[position].process, intervals[position].start
        if process is None:
            continue
        if process in latest_by_process:
            previous = latest_by_process[process]
            previous_end = intervals[previous].end
            if previous_end == start:
                handovers.append(Handover(start, process, ended=previous, started=position))
            elif previous_end is not None and previous_end > start:
                overlapping_processes.add(process)
        latest_by_process[process] = position
    return [handover for handover in handovers if handover.process not in overlapping_processes]


def _by_start_and_end(intervals: Sequence[Interval]) -> list[int]:
    keys = [(each.start, inf if each.end is None else each.end) for each in intervals]
    return sorted(range(len(intervals)), key=keys.__getitem__)


def _sorted_handovers(handovers: Sequence[Handover], tiebreak: Callable[[Handover], int]) -> list[Handover]:
    """Sorts handovers by the tiebreak, but never reorders the handovers of one client at one instant."""
    previous_rank: dict[tuple[int, int], int] = {}
    ranks = {}
    for handover in handovers:
        group = (handover.time, handover.process)
        rank = tiebreak(handover)
        ranks[handover] = previous_rank[group] = max(rank, previous_rank.get(group, rank))
    return sorted(handovers, key=ranks.__getitem__)


def _one_client_per_instant(handovers: Sequence[Handover], favored: int | None) -> list[Handover]:
    """At each instant, keeps the handovers of the `favored` client, or else those of the first client that has one."""
    chosen: dict[int, int] = {}
    for each in handovers:
        if each.time not in chosen or each.process == favored:
            chosen[each.time] = each.process
    return [each for each in handovers if chosen[each.time] == each.process]


def _sorted_points(intervals: Sequence[Interval], handovers: Sequence[Handover]) -> list[Point]:
    """Sorts the starts and ends by time. At one instant, starts precede ends, with the handovers between them."""
    handover_points = []
    for handover in handovers:
        handover_points += [2 * handover.ended + 1, 2 * handover.started]
    in_handover = set(handover_points)
    times: list[Any] = [time for interval in intervals for time in (interval.start, interval.end)]
    starts = [point for point in range(0, len(times), 2) if point not in in_handover]
    ends = [point for point in range(1, len(times), 2) if point not in in_handover and times[point] is not None]
    return sorted(starts + handover_points + ends, key=times.__getitem__)  # the sort is stable


def _number_processes(intervals: Sequence[Interval], points: Sequence[Point]) -> tuple[list[int], dict[int, int]]:
    """Gives each interval its own process number, or a spare one if that is busy.

    Returns the numbers, and the client that each spare number stands for."""
    processes = {interval.process for interval in intervals if interval.process is not None}
    # For each client, a stack of its process numbers that have no open operation.
    idle: dict[int | None, list[int]] = {process: [process] for process in processes}
    idle[None] = []  # intervals without a process get only spare numbers
    spare = count(1 + max(processes, default=-1))
    numbers = [0] * len(intervals)
    clients = {}
    for point in points:
        at, is_end = point // 2, point % 2
        process = intervals[at].process
        if is_end and numbers[at] == process:
            idle[process].append(numbers[at])  # the client's own number is reused first
        elif is_end:
            idle[process].insert(0, numbers[at])
        elif idle[process]:
            numbers[at] = idle[process].pop()
        else:
            numbers[at] = next(spare)
            if process is not None:
                clients[numbers[at]] = process
    return numbers, clients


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
    return _reorder(history, times)[0]


def _reorder(history: History, times: Sequence[int], **options: Any) -> tuple[History, list[int]]:
    """Orders the events by `times`, with the `options` of `interleave`. Also returns each event's previous index."""
    operations = list(history.operations)
    if not history.conflicting_times:  # the lines give the order of a client's operations that have no duration
        operations.sort(key=lambda op: history.line_of(op.invoked), reverse=history.mapping.get("ties") == ["reversed"])
    timeline = interleave([_interval(history, op, times) for op in operations], **options)

    process_by_index = {event.index: event.process for event in history.nemesis}
    for position, is_end, process in timeline.endpoints:
        op = operations[position]
        event = op.completion if is_end and op.completion else op.invoke
        process_by_index[event.index] = process
    old_indexes = sorted(process_by_index, key=times.__getitem__)
    old_events = list(history.events)
    events = [
        msgspec.structs.replace(old_events[old], index=new, time=times[old], process=process_by_index[old])
        for new, old in enumerate(old_indexes)
    ]
    reordered = replace(history, events=events, lines=[*map(history.line_of, old_indexes)], conflicting_times=())
    return timeline.annotate(reordered), old_indexes


def _interval(history: History, op: Operation, times: Sequence[int]) -> Interval:
    client = history.split_clients.get(op.process, op.process)  # joins the parts of a split client again
    end = None if op.completion is None else times[op.completion.index]
    return Interval(client, times[op.invoked], end)


def check_both_orders(history: History, check: Check) -> list[Result]:
    """Checks in line order, and also in time order if that differs. Raises HistoryError if the verdicts disagree."""
    results = _check_with_handovers(history, check)
    by_lines = verdict_of(results)
    if not history.conflicting_times or by_lines is Verdict.UNKNOWN:
        return results
    by_time = verdict_of(_check_with_handovers(sort_by_time(history), check))
    if by_time is not by_lines:
        raise HistoryError(
            _first_backward_line(history, history.conflicting_times) or 1,
            f"timestamps go backwards here, and the history is {by_lines} in line order but {by_time} in time order: "
            "pass --order time if all clients shared one clock, or --order lines if the lines are in real-time order",
        )
    return results


def _check_with_handovers(history: History, check: Check) -> list[Result]:
    """Looks for a conclusive result: a pass of a strict history, or an anomaly in the relaxed `history`."""
    if not history.split_clients:  # no handover was left out, so the history is exact
        return check(history)
    times = [event.time for event in history.events]
    strict, _ = _reorder(history, times, tiebreak=TIEBREAKS[0])
    strict_results = check(strict)
    if verdict_of(strict_results) is not Verdict.INVALID:
        return strict_results
    relaxed_results = check(history)
    if verdict_of(relaxed_results) is not Verdict.VALID:
        return relaxed_results
    for tiebreak in TIEBREAKS[1:]:
        strict, _ = _reorder(history, times, tiebreak=tiebreak)
        strict_results = check(strict)
        if verdict_of(strict_results) is not Verdict.INVALID:
            return strict_results

    # Every strict history is invalid, and the relaxed one is valid.
    blamed = [strict.events[at] for anomaly in _anomalies(strict_results) for at in anomaly.operations]
    clients = {op.process for op in history.operations} - history.split_clients.keys()
    field = history.mapping.get("process", ["process"])[0]
    if len(clients) == 1:  # its handovers were left out because the file does not prove that it is one client
        remedy = f"pass --map process={field} if one client ran them"
    elif proof := _prove_anomaly(history, times, blamed, check):
        return proof
    else:
        remedy = "record finer timestamps"
    line = strict.line_of(blamed[-1].index) if blamed else 1
    reason = f"the verdict depends on the order of operations with equal timestamps, near line {line}"
    return withhold(relaxed_results, f"{reason}: {remedy}, or pass --map ignore={field} to treat them as concurrent")


def _prove_anomaly(history: History, times: Sequence[int], blamed: Sequence[Event], check: Check) -> list[Result]:
    """Keeps the handovers of each client of the `blamed` events in turn. Returns the first invalid results, if any."""
    suspects = [*dict.fromkeys(event.process for event in reversed(blamed))]
    for process in suspects[:MAX_SUSPECTS]:
        candidate, old_indexes = _reorder(history, times, favored=process)
        results = check(candidate)
        if verdict_of(results) is Verdict.INVALID:
            for anomaly in _anomalies(results):  # they must refer to the events of `history`, not of the candidate
                anomaly.operations = [old_indexes[at] for at in anomaly.operations]
            return results
    return []


def _anomalies(results: Sequence[Result]) -> list[Anomaly]:
    return [anomaly for result in results for anomaly in result.anomalies]


def verdict_of(results: Sequence[Result]) -> Verdict:
    return merge(result.verdict for result in results)


def withhold(results: Sequence[Result], reason: str) -> list[Result]:
    """Makes the verdict unknown, because the file may not mean what was checked."""
    return [msgspec.structs.replace(each, verdict=Verdict.UNKNOWN, reason=reason, anomalies=[]) for each in results]
