"""Checks a history whose timestamps leave the order of its events in doubt. `check_both_orders` has two steps.

1. If timestamps go backwards, either they or the line order are wrong: clients may flush their logs late, or their
   clocks may differ. Unless the user picks one order, both are checked, and a verdict is given only if they agree.
2. Within each order, several clients may have a *handover* at one instant: each ends an operation and starts its next.
   No sequence of events expresses exactly that (interleaving.py), so two approximations are checked:

   - A *strict* history keeps all handovers, and so orders some concurrent operations. Only a pass is conclusive.
   - A *relaxed* history keeps those of one client per instant. Only an anomaly is conclusive. The readers return this
     one. It splits the other clients into several processes, which `History.split_clients` maps back to them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import msgspec

from raftstorm.checkers.events import NEMESIS, Event
from raftstorm.checkers.history import History, HistoryError, Operation, as_lazy_events
from raftstorm.checkers.operations.interleaving import Handover, Interval, Policy, interleave, keep_all, keep_one_client
from raftstorm.checkers.verdict import Anomaly, Result, Verdict, merge

ORDERS: Final = ("lines", "time")
MAX_SUSPECTS: Final = 4
"""How many clients' own orders are tried, one at a time, to prove an anomaly."""
Check = Callable[[History], list[Result]]


TIEBREAKS: Final[Sequence[Callable[[Handover], int]]] = (
    lambda handover: handover.ended,  # the true order if operations were logged when they ended
    lambda handover: handover.started,
    lambda handover: -handover.process,
)
"""The ways to order the handovers of different clients at one instant. Each gives a strict history."""


def verdict_of(results: Sequence[Result]) -> Verdict:
    return merge(result.verdict for result in results)


def withhold(results: Sequence[Result], reason: str) -> list[Result]:
    """Makes the verdict unknown, because the file may not mean what was checked."""
    return [msgspec.structs.replace(each, verdict=Verdict.UNKNOWN, reason=reason, anomalies=[]) for each in results]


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


def _check_with_handovers(relaxed: History, check: Check) -> list[Result]:
    """Returns the first conclusive result of: one strict history, the relaxed one, and the other strict ones."""
    if not relaxed.split_clients:  # no handover was left out, so the history is exact
        return check(relaxed)
    strict_results, strict = _check_strict(relaxed, TIEBREAKS[0], check)
    if verdict_of(strict_results) is not Verdict.INVALID:
        return strict_results
    relaxed_results = check(relaxed)
    if verdict_of(relaxed_results) is not Verdict.VALID:
        return relaxed_results
    for tiebreak in TIEBREAKS[1:]:
        strict_results, strict = _check_strict(relaxed, tiebreak, check)
        if verdict_of(strict_results) is not Verdict.INVALID:
            return strict_results

    # Every strict history is invalid, and the relaxed one is valid. Another relaxed one may still show the anomaly.
    blamed = [strict.events[at] for anomaly in _anomalies(strict_results) for at in anomaly.operations]
    clients = {op.process for op in relaxed.operations} - relaxed.split_clients.keys()
    field = relaxed.mapping.get("process", ["process"])[0]
    if len(clients) == 1:  # its handovers were left out because the file does not prove that it is one client
        remedy = f"pass --map process={field} if one client ran them"
    elif proof := _prove_anomaly(relaxed, blamed, check):
        return proof
    else:
        remedy = "record finer timestamps"
    line = strict.line_of(blamed[-1].index) if blamed else 1
    reason = f"the verdict depends on the order of operations with equal timestamps, near line {line}"
    return withhold(relaxed_results, f"{reason}: {remedy}, or pass --map ignore={field} to treat them as concurrent")


def _check_strict(relaxed: History, tiebreak: Callable[[Handover], int], check: Check) -> tuple[list[Result], History]:
    strict, _ = _reorder(relaxed, _times(relaxed), partial(keep_all, tiebreak=tiebreak))
    return check(strict), strict


def _prove_anomaly(history: History, blamed: Sequence[Event], check: Check) -> list[Result]:
    """Keeps the handovers of each client of the `blamed` events in turn. Returns the first invalid results, if any."""
    suspects = [*dict.fromkeys(event.process for event in reversed(blamed))]
    for process in suspects[:MAX_SUSPECTS]:
        candidate, old_indexes = _reorder(history, _times(history), partial(keep_one_client, favored=process))
        results = check(candidate)
        if verdict_of(results) is Verdict.INVALID:
            for anomaly in _anomalies(results):  # they must refer to the events of `history`, not of the candidate
                anomaly.operations = [old_indexes[at] for at in anomaly.operations]
            return results
    return []


def _anomalies(results: Sequence[Result]) -> list[Anomaly]:
    return [anomaly for result in results for anomaly in result.anomalies]


def _times(history: History) -> list[int]:
    return [event.time for event in history.events]


def sort_by_time(history: History) -> History:
    """Returns the history in timestamp order. The events of one process keep their order whatever their timestamps."""
    times = [*history.conflicting_times] or _times(history)
    latest: defaultdict[int | str, int] = defaultdict(int)
    for event in history.events:
        latest[event.process] = times[event.index] = max(latest[event.process], times[event.index])
    relaxed, _ = _reorder(history, times, keep_one_client)
    return relaxed


def _reorder(history: History, times: Sequence[int], policy: Policy) -> tuple[History, list[int]]:
    """Orders the events by `times`, with the handovers that `policy` keeps. Also returns their old indexes."""
    operations = list(history.operations)
    if not history.conflicting_times:  # the lines give the order of a client's operations that have no duration
        operations.sort(key=lambda op: history.line_of(op.invoked), reverse=history.mapping.get("ties") == ["reversed"])
    timeline = interleave([_interval(history, op, times) for op in operations], policy)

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


# What the readers do before any check


def note_backward_times(history: History, times: Sequence[int] | None = None) -> History:
    """Sets `History.conflicting_times` if client timestamps go backwards. `times` defaults to the events' own."""
    if times is None:
        lazy = as_lazy_events(history.events)
        if lazy is not None and (lazy.columns.time[1:] >= lazy.columns.time[:-1]).all():
            return history
        times = _times(history)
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
