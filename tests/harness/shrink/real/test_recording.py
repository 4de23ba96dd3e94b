"""What the shrinker reads from a failing run, and which faults it suspects."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from raftstorm.checkers.events import Event, EventType
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.schedule import Condition
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.schedules import Script, ScriptedFault
from raftstorm.harness.schedules.timeline import TimedCommand
from raftstorm.harness.shrink.real import recorded_faults, recording
from raftstorm.harness.shrink.real.episodes import split_episodes
from raftstorm.harness.shrink.real.recorded_faults import RecordedFault
from raftstorm.harness.shrink.real.recording import Recording

NS = 10**9


def fault(at_s=1, until_s=2, note="", **exact):
    scripted = ScriptedFault(at_s, until_s, "any", exact=exact, note=note)
    return RecordedFault(scripted, scripted, scripted)


def nemesis(time_s, name, value=None, effects=()):
    fields = {"process": "nemesis", "type": EventType.INVOKE, "f": "any", "effects": tuple(effects)}
    return Event(index=0, time=round(time_s * NS), fault=name, value=value, **fields)


@pytest.mark.parametrize(("node", "kept"), [("absent", {1, 4}), ("any", {4})])
def test_a_trigger_on_an_absent_node_needs_the_outage_that_was_active_when_it_began(node, kept):
    faults = [fault(0, 4), fault(4, 9), fault(6, 7), fault(4, 9, steps=[{}]), fault(5, 8, steps=[{"node": node}])]
    assert Recording(faults=faults, length_s=10).with_prerequisites([4]) == kept


def labelled(count, **fields):
    return tuple(
        ScriptedFault(at_s, at_s + 0.2, "any", begin_when=Condition(), **{"episode": f"e{at_s}", **fields})
        for at_s in range(count)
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
    faults = [fault(10 * number, 10 * number + 1, f"f{number + 1} exact") for number in range(3)]
    run = Recording(faults=faults, length_s=40, episodes=split_episodes(Script(labelled(4))), **fields)
    assert run.suspect_episodes() == order


def test_an_episode_takes_until_the_next_begins_but_not_much_longer_than_the_others():
    background = ScriptedFault(-1, 9, "clock", "strobe-all")
    events = [nemesis(time_s, f"f{number}") for number, time_s in enumerate((0, 1, 4, 4.1, 6), start=1)]
    history = SimpleNamespace(nemesis=[*events, nemesis(5, "f2")])
    episodes = recording._played_episodes(Script((background, *labelled(4))), history, 60 * NS)
    assert [(each.kind, each.took_s) for each in episodes] == [
        ("e0", 3),
        ("e1", 1),
        ("e2", 1.9),
        ("e3", 3.8),
        ("clock strobe-all throughout", 1),
    ]


@pytest.mark.parametrize(
    ("script", "effects", "count"),
    [
        (Script(labelled(1)), (), 1),
        (Script(labelled(4, episode="")), (), 4),
        (Script(labelled(3, episode="")), (), 0),
        (Script(tuple(replace(each, begin_when=None) for each in labelled(4))), (), 0),
        (Script(labelled(4), operations=(Invocation(f="read"),)), (), 0),
        (Script(labelled(4), timed_commands=(TimedCommand(1, Load(0)),)), (), 0),
        (Script(labelled(4), timed_commands=(TimedCommand(1, Load(0)), TimedCommand(1.5, Load(9)))), (), 4),
        (Script(labelled(4)), ("changes-version",), 0),
    ],
)
def test_only_a_dense_schedule_whose_episodes_can_be_repeated_is_shrunk_by_episodes(script, effects, count):
    history = SimpleNamespace(nemesis=[nemesis(0, "f1", effects=effects)])
    assert len(recording._played_episodes(script, history, 9 * NS)) == count


def test_a_related_action_stands_for_its_trigger():
    faults = [fault(number, number + 1, f"f{number} exact") for number in (1, 2, 3)]
    assert Recording(faults=faults, length_s=9, related_ids=["f1-1"]).suspects() == [0, 2, 1]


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
    assert (
        recorded_faults._with_tiers(ScriptedFault(1, 2, "any", exact=exact), {"etcd": ["e1", "e2"]}).exact == collapsed
    )
