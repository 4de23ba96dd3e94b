"""Turns operations with start and end times into one sequence of invocations and completions.

Equal times prove no precedence between clients, so at each instant the starts come before the ends. The exception is a
*handover*: a client ends one operation and starts its next at the same instant, and these two keep their order.

Suppose that at one instant, client A hands over from a1 to a2, and client B from b1 to b2. No sequence is exact:

    strict    end a1, start a2, end b1, start b2    keeps both handovers, but claims that a1 preceded b2
    relaxed   start b2, end a1, start a2, end b1    keeps only A's handover, so that b1 and b2 seem concurrent

`interleave` finds the handovers, lets a policy choose which to keep, sorts the starts and ends, and numbers the
processes. A process has only one operation open, so in the relaxed sequence B is *split*: b2 gets a *spare* number.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import count
from math import inf
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.history import History

RENUMBERED: Final = "Some operations of one process touch or overlap in time; they count as separate processes."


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


class Timeline(NamedTuple):
    endpoints: Iterable[Endpoint]
    """They can be iterated only once."""
    clients: dict[int, int]
    """Spare process number -> its client. A client is split if its operations overlap, or a handover is left out."""
    complete: bool
    """True if every handover is kept."""

    def annotate(self, history: History) -> History:
        """Records the spare numbers in a history. It gets `split_clients` only if a handover was left out."""
        history = history.annotated(clients=self.clients, split_clients={} if self.complete else self.clients)
        return history.with_remark(RENUMBERED if self.clients else "")


Policy = Callable[[Sequence[Handover]], list[Handover]]
"""Returns the handovers to keep, in the order in which those of one instant take place."""


def keep_all(handovers: Sequence[Handover], tiebreak: Callable[[Handover], int]) -> list[Handover]:
    """The strict policy. It sorts by the tiebreak, but never reorders the handovers of one client at one instant."""
    previous_rank: dict[tuple[int, int], int] = {}
    ranks = {}
    for handover in handovers:
        group = (handover.time, handover.process)
        rank = tiebreak(handover)
        ranks[handover] = previous_rank[group] = max(rank, previous_rank.get(group, rank))
    return sorted(handovers, key=ranks.__getitem__)


def keep_one_client(handovers: Sequence[Handover], favored: int | str | None = None) -> list[Handover]:
    """The relaxed policy. At each instant it keeps the `favored` client, or else the first one with a handover."""
    chosen: dict[int, int] = {}
    for handover in handovers:
        if handover.time not in chosen or handover.process == favored:
            chosen[handover.time] = handover.process
    return [handover for handover in handovers if chosen[handover.time] == handover.process]


def keep_none(handovers: Sequence[Handover]) -> list[Handover]:
    """The policy for a file in which one process may stand for several clients."""
    return []


def interleave(intervals: Sequence[Interval], policy: Policy = keep_one_client) -> Timeline:
    handovers = _handovers(intervals)
    kept_handovers = policy(handovers)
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
