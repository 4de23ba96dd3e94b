"""Recorded faults wait for writes only where the recorded cluster served some."""

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.harness.schedules import from_timetable
from raftstorm.harness.schedules.observed_conditions import time_limit_for, with_observed_conditions
from tests.spans import span


def test_a_fault_waits_for_the_writes_that_were_served_since_the_last_change():
    rows = [(time_s, {"process": "nemesis", "type": EventType.OK, "f": "kill"}) for time_s in (2, 3, 4, 9)]
    rows = [(time_s, fields | {"effects": ["stops-process"]}) for time_s, fields in rows]
    # The write at 1.8 s is acknowledged during the first fault, and a read is no sign of a quorum.
    for f, sent_s, done_s in (
        ("write", 1, 1.1),
        ("write", 1.8, 2.5),
        ("read", 3.2, 3.3),
        ("write", 6, 7),
        ("write", 7.5, 8),
    ):
        rows.append((sent_s, {"process": 0, "type": EventType.INVOKE, "f": f, "key": "r0"}))
        rows.append((done_s, {"process": 0, "type": EventType.OK, "f": f, "key": "r0"}))
    rows.sort(key=lambda row: row[0])
    history = History([Event(index=i, time=round(s * 1e9), value=1, **fields) for i, (s, fields) in enumerate(rows)])
    script = with_observed_conditions(from_timetable((span(2, 3, "kill"), span(4, 9, "kill"))), history, 0)
    waits = [each and each.writes for fault in script.spans for each in (fault.begin_when, fault.end_when)]
    assert waits == [1, None, None, 2]
    assert time_limit_for(script, 10) == 40
