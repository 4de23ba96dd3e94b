"""The time without writes that no fault excuses, against a count of single seconds."""

from itertools import groupby
from random import Random

from raftstorm.checkers.coverage.evidence import fault_free_outage
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History

NS = 10**9
SECONDS = 60


def history(works, faults):
    """A write is sent at each second, and is answered at once."""
    rows = []
    for second in range(SECONDS + 1):
        write = {"process": 0, "f": "write", "key": "k", "value": second}
        done = {"type": EventType.OK} if works[second] else {"type": EventType.FAIL, "error": "unavailable"}
        rows += [(second, write | {"type": EventType.INVOKE}), (second, write | done)]
    for number, period in enumerate(faults):
        for second, action in zip(period, ("begin", "end"), strict=True):
            fault = {"process": "nemesis", "f": "pause", "fault": f"f{number}", "value": {"action": action}}
            rows += [(second, fault | {"type": kind}) for kind in (EventType.INVOKE, EventType.OK)]
    rows.sort(key=lambda row: row[0])
    return History([Event(index=index, time=second * NS, **fields) for index, (second, fields) in enumerate(rows)])


def test_only_long_outages_without_a_fault_add_up():
    fatal = 0
    for rng in map(Random, range(150)):
        period = rng.choice([3, 8, 15, 25])
        works = [second % period < rng.choice([1, 1, 2, 9]) for second in range(SECONDS + 1)]
        faults = [(begin, begin + rng.randint(1, 20)) for begin in rng.sample(range(40), rng.randrange(4))]
        free = {second for second in range(SECONDS) if not any(begin <= second < end for begin, end in faults)}
        failing = [[*seconds] for ok, seconds in groupby(range(SECONDS), key=works.__getitem__) if not ok]
        outages = [len(free.intersection(seconds)) for seconds in failing if len(seconds) >= 5]
        is_fatal = max(outages, default=0) >= 10 and 3 * sum(outages) >= 2 * len(free)
        run = history(works, faults)
        found = fault_free_outage(run.operations, run.nemesis, (0, SECONDS * NS))
        assert found == ((sum(outages), len(free)) if is_fatal else None), (works, faults)
        fatal += is_fatal
    assert 10 < fatal < 140
