"""Adds conditions to recorded faults, so that a replay waits for the cluster wherever the recorded one was serving.

At fixed times, a slower replay reaches a fault before there is a leader to hit, or heals it before the failover.
"""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from dataclasses import replace
from typing import Final

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.operations.operation import is_read_only
from raftstorm.checkers.units import NS
from raftstorm.harness.nemesis.program import Span, Until
from raftstorm.harness.schedules.script import Script, from_timetable

ENOUGH_WRITES: Final = 20
TIMEOUT_S: Final = 15.0
MARGIN_NS: Final = 1000
"""A fault's own event must not count as the change before it, although its time was converted to seconds."""


def scripted_id(fault: str) -> str:
    """Returns the id that a schedule gave a fault. Its retries are f1.2, f1.3, ..., and its actions f1-1, f1-2, ..."""
    return re.split(r"[-. ]", fault)[0]


def with_observed_conditions(script: Script, history: History, begins_ns: int, played: Script | None = None) -> Script:
    """`script` holds the faults of `history`, whose main phase began at `begins_ns`.

    A fault that had conditions in the schedule that was `played` keeps those."""
    if script.operations:  # they were written for particular times
        return script
    changes_ns = [begins_ns, *(event.time for event in history.nemesis if event.effects and event.type is EventType.OK)]
    writes = [
        (operation.invoke.time, operation.completion.time)
        for operation in history.operations
        if operation.completion is not None
        and operation.completion.type is EventType.OK
        and not is_read_only(operation.invoke.f, operation.invoke.value, operation.invoke.read)
    ]

    def condition_at(time_s: float) -> Until | None:
        time_ns = begins_ns + round(time_s * NS)
        since_ns = changes_ns[max(0, bisect_left(changes_ns, time_ns - MARGIN_NS) - 1)]
        sent = writes[bisect_left(writes, (since_ns,)) : bisect_right(writes, (time_ns,))]
        served = sum(completed_ns <= time_ns for _, completed_ns in sent)
        return Until(writes=min(served, ENOUGH_WRITES), timeout_s=TIMEOUT_S) if served else None

    played_spans = played.numbered().spans if played else ()
    written = {span.fault.id: span for span in played_spans if span.has_conditions}

    def with_conditions(span: Span) -> Span:
        if span.fault.trigger_steps:  # a trigger has its own
            return span
        if own := written.get(scripted_id(span.fault.id)):
            return replace(span, begin_when=own.begin_when, end_when=own.end_when)
        return replace(span, begin_when=condition_at(span.at_s), end_when=condition_at(span.until_s))

    return from_timetable(map(with_conditions, script.spans), script.timetable.changes)


def time_limit_for(script: Script, length_s: float) -> float:
    """Returns a time limit that leaves room for the waits. A script with conditions ends the main phase by itself."""
    waits = sum(span.has_conditions for span in script.spans)
    return round(length_s + TIMEOUT_S * waits, 9)
