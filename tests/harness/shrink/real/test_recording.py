"""What the shrinker reads from a failing run, and which faults it suspects."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from raftstorm.checkers.events import Event, EventType
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.program import Until
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.schedules import from_timetable
from raftstorm.harness.shrink.real import recorded_faults, recording
from raftstorm.harness.shrink.real.episodes import into_episodes
from raftstorm.harness.shrink.real.recording import Recording
from tests.harness.shrink.real.test_search import timeline
from tests.spans import span

NS = 10**9


def fault(at_s, until_s, id, **exact):
    return span(at_s, until_s, "any", exact=exact, id=id)


def nemesis(time_s, name, value=None, effects=()):
    fields = {"process": "nemesis", "type": EventType.INVOKE, "f": "any", "effects": tuple(effects)}
    return Event(index=0, time=round(time_s * NS), fault=name, value=value, **fields)


@pytest.mark.parametrize(("node", "kept"), [("absent", {"b", "e"}), ("any", {"e"})])
def test_a_trigger_on_an_absent_node_needs_the_outage_that_was_active_when_it_began(node, kept):
    faults = [
        fault(0, 4, "a"),
        fault(4, 9, "b"),
        fault(6, 7, "c"),
        fault(4, 9, "d", steps=[{}]),
        fault(5, 8, "e", steps=[{"node": node}]),
    ]
    assert Recording(timeline=timeline(*faults), length_s=10).with_prerequisites(["e"]) == kept


def labelled(count, **fields):
    return tuple(
        span(at_s, at_s + 0.2, "any", begin_when=Until(), **{"episode": f"e{at_s}", **fields}) for at_s in range(count)
    )


@pytest.mark.parametrize(
    ("fields", "order"),
    [
        ({"failed_s": 10.5}, [1, 0, 2, 3]),
        ({"failed_s": 19.9}, [1, 0, 2, 3]),
        ({"failed_s": 20.5}, [2, 1, 0, 3]),
        ({"failed_s": 20.5, "related_ids": ["f9", "f1-2", "f4.2"]}, [0, 3, 2, 1]),
    ],
)
def test_the_cited_episodes_are_suspected_first_and_those_after_the_failure_last(fields, order):
    faults = [fault(10 * number, 10 * number + 1, f"f{number + 1}") for number in range(3)]
    run = Recording(
        timeline=timeline(*faults), length_s=40, episodes=into_episodes(from_timetable(labelled(4))), **fields
    )
    assert run.suspect_parts(run.episodes) == [{f"f{position + 1}"} for position in order]


def test_an_episode_takes_until_the_next_begins_but_not_much_longer_than_the_others():
    background = span(0, 9, "clock", "strobe-all")
    events = [nemesis(time_s, f"f{number}") for number, time_s in enumerate((0, 1, 4, 4.1, 6), start=1)]
    history = SimpleNamespace(nemesis=[*events, nemesis(5, "f2")])
    episodes = recording._played_episodes(from_timetable((background, *labelled(4))), history, 60 * NS)
    assert [(each.name, each.took_s) for each in episodes.episodes] == [
        ("e0", 3),
        ("e1", 1),
        ("e2", 1.9),
        ("e3", 4.9),
    ]


@pytest.mark.parametrize(
    ("script", "effects", "count"),
    [
        (from_timetable(labelled(1)), (), 1),
        (from_timetable(labelled(4, episode="")), (), 4),
        (from_timetable(labelled(3, episode="")), (), 0),
        (from_timetable(tuple(replace(each, begin_when=None) for each in labelled(4))), (), 0),
        (from_timetable(labelled(4), operations=(Invocation(f="read"),)), (), 0),
        (from_timetable(labelled(4), changes=((1, Load(0)),)), (), 0),
        (from_timetable(labelled(4), changes=((1, Load(0)), (1.5, Load(9)))), (), 4),
        (from_timetable(labelled(4)), ("changes-version",), 0),
    ],
)
def test_only_a_dense_schedule_whose_episodes_can_be_repeated_is_shrunk_by_episodes(script, effects, count):
    history = SimpleNamespace(nemesis=[nemesis(0, "f1", effects=effects)])
    assert len(recording._played_episodes(script, history, 9 * NS).episodes) == count


def test_a_related_action_stands_for_its_trigger():
    faults = [fault(number, number + 1, f"f{number}") for number in (1, 2, 3)]
    suspects = Recording(timeline=timeline(*faults), length_s=9, related_ids=["f1-1"]).suspects()
    assert [each.id for each in suspects] == ["f1", "f3", "f2"]


def test_the_roles_under_the_last_leader_hold_while_there_is_none():
    polls = [{"time": time, "node": "n1", "role": role} for time, role in ((5, "leader"), (8, "follower"))]
    roles = recorded_faults._last_known(lambda time: {"n1": "leader"} if 5 <= time < 8 else {}, polls)
    assert [roles(time) for time in (1, 6, 9)] == [{}, {"n1": "leader"}, {"n1": "leader"}]


@pytest.mark.parametrize(
    ("roles", "tiers"), [("db db", {}), ("db etcd db", {"db": ["n0", "n2"], "etcd": ["n1"]})], ids=["one", "two"]
)
def test_a_cluster_of_one_role_has_no_tiers(roles, tiers):
    topology = [SimpleNamespace(name=f"n{number}", role=role) for number, role in enumerate(roles.split())]
    assert recorded_faults._tiers(SimpleNamespace(topology=topology)) == tiers


@pytest.mark.parametrize(
    ("exact", "collapsed"),
    [
        ({"nodes": ["leader", "e1", "e2"]}, {"nodes": ["leader", "etcd"]}),
        ({"links": [["e1", "e2", "leader"]]}, {"links": [["e1", "e2", "leader"]]}),
        (None, {}),
    ],
)
def test_a_role_replaces_its_nodes_only_where_they_are_targets(exact, collapsed):
    assert recorded_faults._with_tiers(span(1, 2, "any", exact=exact).fault, {"etcd": ["e1", "e2"]}).exact == collapsed
