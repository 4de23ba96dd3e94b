"""Which states, events and actions are combined, and the family, name and steps of each combination."""

from dataclasses import replace

import pytest

from raftstorm.harness.episodes.context import Background
from raftstorm.harness.nemesis.commands import Heal, Inject, Load
from raftstorm.harness.nemesis.program import Sleep, Until
from raftstorm.harness.search.real.compositions import (
    ANY_WRITE,
    ImmediateFault,
    TriggeredFault,
    compositions,
)
from raftstorm.harness.search.real.items import AwaitedEvent
from raftstorm.harness.search.real.log_events import crash_point_in
from raftstorm.harness.search.real.situations import CATCH_UP, STEADY
from raftstorm.harness.search.real.states import HEALTHY, STATES, can_occur, replica_states, role_states
from tests.harness.search.real.contexts import TIMING, FixedRandom, application, cluster

BY_NAME = {state.name: state for state in STATES}
LEADING = BY_NAME["the leader"]
CATCHING_UP = BY_NAME["a replica as it catches up"]
RESTARTING = BY_NAME["a node as it restarts"]
BEHIND = BY_NAME["a node while a replica is behind"]
WORKER = HEALTHY._replace(watched="worker", role="worker", makes_calls=True)


def awaited(event, situation=STEADY, occurrences=5, **fields):
    return AwaitedEvent(event, crash_point_in(event), frozenset({situation}), occurrences, **fields)


LINE, ELECTED = awaited("log saved"), awaited("elected")
SYNC, WRITE = awaited("disk sync wal"), awaited("disk write wal")
AT_RISK = awaited("disk sync wal; unsynced: new data of snap")
REPLACING = awaited("disk sync vote; unsynced: truncation of vote", replaces_a_file=True)
RENAMED = awaited("disk sync .; unsynced: renaming tmp to db")


def strike(at, action="kill", victim="node", state=HEALTHY):
    return TriggeredFault(state, at, action, victim, "all nodes")


def at_once(action, victim, state=HEALTHY):
    return ImmediateFault(state, action, victim, "all nodes")


def trigger_steps(composition, context):
    return composition.episode(context).faults[0].exact["steps"]


@pytest.mark.parametrize(
    ("composition", "family"),
    [
        (at_once("kill", "leader"), "failover"),
        (at_once("kill", "all"), "crash"),
        (at_once("kill", "others"), "coincidence of two faults"),
        (at_once("kill", "leader", BEHIND), "coincidence of two faults"),
        (at_once("kill", "all", BEHIND), "coincidence of two faults"),
        (strike(ANY_WRITE, victim="leader"), "failover during a request"),
        (strike(ANY_WRITE, "eio"), "disk error during a request"),
        (strike(ELECTED), "change of role"),
        (strike(LINE), "log event"),
        (strike(LINE, state=BEHIND), "coincidence at a log event"),
        (strike(LINE, state=WORKER), "crash between the calls of worker"),
        (strike(LINE, "pause", state=WORKER), "log event"),
        (strike(LINE, victim="all", state=WORKER), "coincidence at a log event"),
        (strike(SYNC, state=WORKER), "crash point at other times"),
        (strike(SYNC, victim="all"), "coincidence at a crash point"),
        (strike(SYNC, "eio"), "disk error at a crash point"),
        (strike(SYNC, "eio", state=CATCHING_UP), "coincidence at a crash point"),
        (strike(awaited("disk sync snap", CATCH_UP), "eio", state=CATCHING_UP), "disk error at a crash point"),
        (strike(AT_RISK, "power"), "power failure with unsynced data"),
        (strike(RENAMED), "crash point at other times"),
    ],
)
def test_families(composition, family):
    assert composition.family == family


@pytest.mark.parametrize(
    ("composition", "name"),
    [
        (at_once("pause", "leader", CATCHING_UP), "pause the leader after a replica was away"),
        (strike(ELECTED, "compact"), "inject compact in a follower when it is elected"),
        (strike(ANY_WRITE, victim="leader"), "kill the leader when a follower stores a request"),
        (strike(AT_RISK, "power"), "power off a follower when it is about to sync wal (unsynced: new data of snap)"),
    ],
)
def test_names(composition, name):
    assert composition.name == name


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (strike(WRITE, "eio"), strike(SYNC, "eio")),
        (strike(SYNC), strike(WRITE)),
        (strike(RENAMED), strike(SYNC)),
        (strike(SYNC), strike(SYNC._replace(occurrences=1))),
        (strike(SYNC._replace(occurrences=2)), strike(SYNC)),
        (strike(AT_RISK), strike(AT_RISK._replace(occurrences=2))),
        (strike(LINE, state=WORKER), strike(LINE._replace(occurrences=2), state=WORKER)),
    ],
)
def test_which_strike_is_played_first(first, second):
    assert first.priority < second.priority


@pytest.mark.parametrize(
    ("action", "victim", "fault", "wait"),
    [
        ("isolate", "leader", Inject("partition", "isolate-leader"), [TIMING.failed_over]),
        ("isolate", "others", Inject("partition", exact={"groups": [["follower-1", "follower-2"]]}), [Sleep(2)]),
        ("kill", "others", Inject("kill", "followers"), []),
    ],
)
def test_an_immediate_strike_lasts_until_it_has_done_its_harm(action, victim, fault, wait):
    assert at_once(action, victim).episode(cluster()).steps == (fault, *wait, Heal(fault.id))


@pytest.mark.parametrize(
    ("composition", "order"),
    [
        (at_once("pause", "leader", CATCHING_UP), ["kill", "heal kill", "pause", "heal pause"]),
        (at_once("pause", "leader", BEHIND), ["kill", "pause", "heal kill", "heal pause"]),
        (strike(LINE, state=RESTARTING), ["kill", "trigger", "heal kill", "heal trigger"]),
        (strike(REPLACING, "power"), ["trigger", "heal trigger"] * 3),
        (strike(LINE, state=WORKER), ["trigger", "heal trigger"] * 3),
        (strike(ANY_WRITE, victim="leader"), ["trigger", "heal trigger"] * 3),
    ],
)
def test_the_order_of_faults_and_healings(composition, order):
    steps = [step for step in composition.episode(cluster()).steps if isinstance(step, Inject | Heal)]
    assert [step.kind if isinstance(step, Inject) else f"heal {step.id.split()[0]}" for step in steps] == order


@pytest.mark.parametrize(
    ("composition", "background", "rates"),
    [
        (at_once("kill", "all"), Background(30, is_idle=True), [0, 30]),
        (strike(LINE), Background(30, is_idle=True), [15, 30]),
        (strike(LINE), Background(30), [300, 30]),
        (strike(LINE), Background(15), []),
        (strike(LINE), Background(), []),
        (strike(LINE, state=RESTARTING), Background(30), []),
        (strike(ANY_WRITE, "eio"), Background(), [15, 300]),
        (strike(ANY_WRITE, "eio"), Background(15), []),
    ],
)
def test_the_load_around_a_strike(composition, background, rates):
    steps = composition.episode(cluster().with_background(background._replace(full_rate=300))).steps
    assert [step.per_second for step in steps if isinstance(step, Load)] == rates


@pytest.mark.parametrize(
    ("state", "timeout_s"),
    [(HEALTHY, 2.5), (BY_NAME["a replica as it catches up with restarted peers"], 2.5), (RESTARTING, 1)],
)
def test_the_wait_for_a_trigger_is_short_if_its_situation_is_over(state, timeout_s):
    assert Until(fired=True, timeout_s=timeout_s) in strike(LINE, state=state).episode(cluster()).steps


@pytest.mark.parametrize(
    ("action", "victim", "seconds"), [("kill", "node", 0.05), ("kill", "leader", 2), ("pause", "node", 2)]
)
def test_a_triggered_action_is_brief_unless_it_needs_an_election(action, victim, seconds):
    assert trigger_steps(strike(LINE, action, victim), cluster()) == [
        {"on": "log saved", "do": action, "for": seconds, "node": "follower", "target": victim}
    ]


@pytest.mark.parametrize(
    ("composition", "keys"),
    [
        (strike(LINE), {"after"}),
        (strike(SYNC), {"points"}),
        (strike(AT_RISK, "power"), {"points", "skip"}),
        (strike(REPLACING, "power"), {"points"}),
        (strike(ANY_WRITE, "eio"), {"skip"}),
        (strike(ANY_WRITE, victim="leader"), set()),
    ],
)
def test_which_triggers_may_be_delayed_or_skip_occurrences(composition, keys):
    first, *_ = trigger_steps(composition, replace(cluster(), rng=FixedRandom(0.25)))
    assert first.keys() & {"after", "points", "skip"} == keys


@pytest.mark.parametrize(("actions", "following"), [({"kill": "kill"}, [("kill", 0.05)]), ({}, [])])
def test_a_kill_follows_three_writes_after_a_disk_error_if_it_is_allowed(actions, following):
    _, *steps = trigger_steps(strike(SYNC, "eio"), cluster(actions=actions))
    assert [(step["do"], step["after"]) for step in steps] == following


def triggered(at, actions, followers=2):
    context = cluster(followers, actions={action: action for action in actions.split()})
    return [each for each in compositions(context, [at]) if isinstance(each, TriggeredFault)]


@pytest.mark.parametrize(
    ("at", "state", "actions", "expected"),
    [
        (LINE, HEALTHY, "terminate eio", ["terminate node", "terminate leader"]),
        (LINE, LEADING, "terminate", ["terminate node"]),
        (SYNC, HEALTHY, "terminate eio enospc", ["terminate leader", "eio node"]),
        (AT_RISK, HEALTHY, "kill power", ["power node"]),
        (RENAMED, LEADING, "kill power", ["kill node", "kill others", "kill all"]),
    ],
)
def test_only_worthwhile_strikes_are_composed(at, state, actions, expected):
    assert [f"{each.action} {each.victim}" for each in triggered(at, actions) if each.state is state] == expected


@pytest.mark.parametrize(("followers", "expected"), [(2, [("kill", "leader"), ("eio", "node")]), (0, [])])
def test_a_request_is_interrupted_only_as_a_follower_stores_it(followers, expected):
    found = triggered(WRITE, "kill eio", followers)
    assert [(each.action, each.victim) for each in found if each.awaited is ANY_WRITE] == expected


def test_immediate_strikes_occur_once_in_each_steady_state():
    assert [each.name for each in compositions(cluster(), []) if each.action == "terminate"] == [
        "shut down the leader",
        "shut down the leader after a replica was away",
        "shut down the leader while a replica is behind",
        "shut down the leader after a deposed leader was away",
    ]
    assert [each.name for each in compositions(application(), [])] == [
        "kill all nodes of api",
        "power off all nodes of api",
    ]


def test_only_the_roles_that_a_fault_may_target_are_struck():
    context = application(actions={"kill": "kill"}, can_target=lambda kind, role: role == "db")
    found = compositions(context, [LINE, awaited("log stopping", "kill")])
    assert {each.state.name for each in found if isinstance(each, TriggeredFault)} == {"db", "a node during kill"}


def test_the_states_of_the_replicas():
    assert [*replica_states(cluster(staged_kinds=["kill"]))] == [*STATES]
    assert [state.name for state in replica_states(application())] == ["a follower", "a node during kill"]
    missing_without_leader = BY_NAME.keys() - {state.name for state in replica_states(cluster(followers=0))}
    assert missing_without_leader == {"the leader", "a node during an election", "a deposed leader as it returns"}


@pytest.mark.parametrize(("followers", "front"), [(0, {"api": True, "api as it restarts": False}), (1, {})])
def test_the_states_of_the_roles_and_whether_they_make_calls(followers, front):
    supporting = {"worker": True, "worker as it restarts": False, "db": False, "db as it restarts": False}
    supporting["db as it catches up"] = False
    assert {state.name: state.makes_calls for state in role_states(application(followers))} == front | supporting


@pytest.mark.parametrize(
    ("at", "roles", "state", "followers", "expected"),
    [
        (LINE, [], RESTARTING, 1, False),
        (LINE, [], WORKER, 0, True),
        (ELECTED, [], WORKER, 0, False),
        (LINE, ["worker"], WORKER, 0, True),
        (LINE, ["db"], WORKER, 0, False),
        (LINE, ["api"], HEALTHY, 0, False),
        (LINE, ["api"], HEALTHY, 1, True),
        (LINE, ["db"], HEALTHY, 1, False),
        (LINE, ["db"], BEHIND, 0, True),
    ],
)
def test_a_moment_is_awaited_only_on_nodes_that_reach_it(at, roles, state, followers, expected):
    assert can_occur(at._replace(roles=frozenset(roles)), state, application(followers)) is expected


def test_a_healthy_replica_is_watched_in_a_cluster_without_a_leader():
    context = cluster(followers=0)
    assert [state.name for state in (HEALTHY, *role_states(context)) if can_occur(LINE, state, context)] == ["a node"]
