"""A clock fault counts only if a server has run with the wrong clock."""

import pytest

from raftstorm.checkers.coverage.fault_coverage import coverage
from raftstorm.checkers.events import NEMESIS, Event, EventType

UNSEEN = {"set_s": 0.0, "unseen": True}
SEEN = {"set_s": 0.0, "read_after_pause_s": -30.0}


@pytest.mark.parametrize(("at_end", "effective"), [([SEEN], 1), ([UNSEEN], 0), ([UNSEEN, SEEN], 1)])
def test_a_fault_during_a_pause_needs_a_later_reading(at_end, effective):
    by_node = {f"n{number}": evidence for number, evidence in enumerate(at_end, start=1)}
    events = []
    for action, evidence in (("begin", {node: {"set_s": -30.0} for node in by_node}), ("end", by_node)):
        common = {"process": NEMESIS, "f": "clock", "fault": "f1", "value": {"action": action, "targets": [*by_node]}}
        events.append(Event(index=len(events), time=len(events), type=EventType.INVOKE, **common))
        events.append(Event(index=len(events), time=len(events), type=EventType.OK, evidence=evidence, **common))
    [row] = coverage(events, ["clock"])
    assert row["effective"] == effective
