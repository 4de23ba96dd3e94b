"""Aiming a trigger at the crash point that a cause blames."""

from types import SimpleNamespace

from raftstorm.checkers.faults.crash_points import read_crash_point
from raftstorm.harness.run.real.crash_points import Occurrences
from raftstorm.harness.shrink.real.pinning import pinned_steps


def occurrences(node, point, count, times_ns):
    return Occurrences(node, point, count, times_ns, read_crash_point(point))


STEP = {"on": "disk sync", "node": "absent", "do": "power", "for": 0.05, "other_than": ["sync wal"]}
BLAMED = "sync db; unsynced: new data of snap, truncation of wal"
SEEN = [
    occurrences("n1", "sync wal; unsynced: truncation of wal", 90, (140, 150)),
    occurrences("n1", "rename snap; unsynced: new data of snap", 2, (90, 170)),
    occurrences("n2", "rename snap; unsynced: new data of snap", 1, (175,)),
    occurrences("n1", BLAMED, 1, (195,)),
]


def pinned(blamed):
    events = [SimpleNamespace(fault="f1", time=0, evidence=None)]
    for action, time, point in (("f1-1", 100, "sync meta"), ("f1-2", 200, BLAMED)):
        evidence = (None, {"n1": {"point": point}}, None)
        events += [SimpleNamespace(fault=action, time=time + at, evidence=each) for at, each in enumerate(evidence)]
    return pinned_steps("f1", [STEP] * 2, frozenset(blamed), SimpleNamespace(nemesis=events), SEEN)


def test_the_rarest_unsynced_thing_and_the_calls_since_the_last_action_describe_the_moment():
    aim = {"on": "disk", "points": ["unsynced: new data of snap"], "skip": 1}
    first, *others = pinned(["f1-2"])
    assert first == {"node": "absent", "do": "power", "for": 0.05, **aim}
    assert others


def test_a_point_with_nothing_unsynced_is_taken_as_it_is():
    assert pinned(["f1-1"])[0]["points"] == ["sync meta"]


def test_a_trigger_that_is_not_blamed_stays_as_it_was():
    assert pinned(["f2"]) == []
