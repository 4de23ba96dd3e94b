"""The rules about configurations and their majorities, on polls that are written out."""

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.raft.polled_invariants import PolledInvariants
from raftstorm.checkers.raft.scenario_log import Ending, Play, ScenarioLog

TICK_NS = 400_000_000


def change(kind, node, outcome="ok"):
    value = {"kind": kind, "node": node, "via": "a"}
    return [("invoke", value, None), (outcome, value, {"requests": [value | {"outcome": outcome}]})]


def poll(role, index, voters, *, end=None, term=2, learners="", outgoing=""):
    members = {"voters": [*voters], "learners": [*learners], "outgoing": [*outgoing]}
    return {"role": role, "term": term, "commit": index, "last_index": end or index, "members": members}


def check(changes, **traces):
    """All changes come before the first poll."""
    events = [
        Event(index=at, time=at + 1, process=NEMESIS, type=EventType(kind), f="member-change", value=value, evidence=it)
        for at, (kind, value, it) in enumerate(changes)
    ]
    lines = [
        {"node": node, "sent": at * TICK_NS, "time": at * TICK_NS + 1, "raft": {"": each}}
        for node, trace in traces.items()
        for at, each in enumerate(trace, 1)
    ]
    recording = Recording(History(events), statuses=sorted(lines, key=lambda line: line["time"]))
    scenarios = ScenarioLog([Play("any", Ending.PASSED)], dict.fromkeys(traces, 0))
    return PolledInvariants(scenarios=scenarios).check(recording, Budget())


def broken(changes, **traces):
    return [anomaly.details["rule"] for anomaly in check(changes, **traces).anomalies]


def steady(role, voters, *, later=6, polls=5, **more):
    return [poll(role, 5, voters), *[poll(role, later, voters, **more)] * polls]


REMOVED = change("remove_member", "c")


@pytest.mark.parametrize(
    ("changes", "follower", "rules"),
    [
        (REMOVED, steady("follower", "ab"), []),
        (REMOVED, steady("follower", "abc"), ["members-agree"]),
        (REMOVED, steady("follower", "abc", later=5), []),  # it has applied no later entry
        (REMOVED, steady("follower", "abc", polls=2), []),  # it may publish the change late
        (REMOVED, steady("follower", "abc", end=7), []),  # it may have a newer change
        (REMOVED[:1], steady("follower", "abc"), []),  # the change is in progress
    ],
)
def test_members_agree_after_a_later_entry(changes, follower, rules):
    assert broken(changes, a=steady("leader", "ab"), b=follower) == rules


def test_a_removed_node_need_not_agree():
    assert broken(REMOVED, a=steady("leader", "ab"), c=steady("follower", "abc")) == []


@pytest.mark.parametrize(
    ("changes", "rules"),
    [
        (REMOVED, ["changes-are-kept"]),
        (REMOVED + change("add_member", "c", "fail"), ["changes-are-kept"]),
        (REMOVED + change("add_member", "c"), []),
        (REMOVED + change("add_member", "c", "info"), []),
        (change("add_member", "c", "info") + REMOVED, []),
        (change("remove_member", "c", "info"), []),
    ],
)
def test_the_configuration_follows_from_the_changes(changes, rules):
    assert broken(changes, a=steady("leader", "abc"), b=steady("follower", "abc")) == rules


@pytest.mark.parametrize(
    ("members", "rules"),
    [
        ({"voters": "abc"}, []),
        ({"voters": "ab", "learners": "c"}, ["committed-by-a-quorum"]),
        ({"voters": "ac", "outgoing": "ab"}, ["committed-by-a-quorum"]),
        ({"voters": "bc"}, ["committed-by-a-quorum"]),
        ({"voters": "ac"}, []),
    ],
)
def test_a_commit_needs_a_majority_of_the_own_voters_of_the_leader(members, rules):
    def trace(role, *indexes):
        return [poll(role, index, **members) for index in indexes]

    traces = {"a": trace("leader", 5, 5, 6, 6), "b": trace("follower", 5, 5, 5, 5), "c": trace("follower", 5, 5, 6, 6)}
    assert broken(change("add_member", "c", "info"), **traces) == rules


def test_a_commit_beside_a_change_may_be_of_either_configuration():
    leader = [poll("leader", 5, "abc"), poll("leader", 5, "ab"), *[poll("leader", 6, "ab")] * 2]
    assert broken(REMOVED, a=leader, b=[poll("follower", 5, "abc")] * 4) == []


@pytest.mark.parametrize(("before", "rules"), [("ab", ["elected-by-a-quorum"]), ("abc", [])])
def test_an_election_needs_a_majority_of_the_voters_with_which_it_began(before, rules):
    winner = [poll("candidate", 5, before, term=3), *[poll("leader", 5, "ab", term=3)] * 2]
    assert (
        broken(REMOVED, a=winner, b=[poll("follower", 5, "ab")] * 3, c=[poll("follower", 5, "ab", term=3)] * 3) == rules
    )


@pytest.mark.parametrize(("later", "rules"), [(6, []), (7, ["committed-by-a-quorum"])])
def test_a_new_leader_may_inherit_a_commit_of_other_voters(later, rules):
    before = [*[poll("follower", 5, "ab", end=7)] * 2, poll("follower", 6, "ab", end=7)]
    leader = [*before, poll("candidate", 6, "ab", end=7, term=3), poll("leader", later, "ab", end=8, term=3)]
    assert broken(REMOVED, a=leader, b=[poll("follower", 5, "abc", term=3)] * 8) == rules


def test_an_entry_of_its_own_term_is_not_inherited():
    before, leading = [poll("follower", 5, "ab")] * 3, poll("leader", 6, "ab", term=3) | {"last_term": 3}
    traces = {"a": [*before, *[leading] * 4], "b": [*before, *[poll("follower", 5, "ab", term=3)] * 5]}
    assert broken(REMOVED, **traces) == ["committed-by-a-quorum"]


def test_only_a_run_with_a_change_lists_the_rules():
    bare = [{"role": role, "term": 2, "commit": 5} for role in ("leader", "follower")]
    without, with_change = (check(changes, a=bare[:1], b=bare[1:]).details for changes in ([], REMOVED))
    assert "members-agree" not in without["unchecked"]
    assert (with_change["unchecked"]["members-agree"], "voters" in with_change["missing"]) == ("needs voters", True)


def without(field, trace):
    return [{name: value for name, value in each.items() if name != field} for each in trace]


@pytest.mark.parametrize(("applied", "rules"), [(3, []), (6, ["members-agree"])])
def test_a_follower_may_apply_a_change_long_after_its_commit(applied, rules):
    slow = [each | {"applied": min(applied, each["commit"])} for each in steady("follower", "abc")]
    assert broken(REMOVED, a=steady("leader", "ab"), b=slow) == rules


def test_a_leader_may_apply_a_change_long_after_its_commit():
    slow = [each | {"applied": 3} for each in steady("leader", "abc")]
    assert broken(REMOVED, a=slow, b=steady("follower", "abc", polls=1)) == []


@pytest.mark.parametrize(("later", "rules"), [(6, []), (9, ["members-agree"])])
def test_without_last_index_a_node_may_be_cut_off_with_a_change_that_the_system_made(later, rules):
    cut_off = [*steady("follower", "abd", polls=1), poll("follower", 6, "abcd"), *[poll("follower", later, "abcd")] * 5]
    leader = [*steady("follower", "abd", polls=2), *(poll("leader", at, "abd", term=3) for at in (6, 9, 9, 9, 9))]
    traces = {"a": without("last_index", leader), "b": without("last_index", cut_off)}
    assert broken(change("add_member", "c", "info"), **traces) == rules


@pytest.mark.parametrize(("voters", "rules"), [("abx", []), ("ab", ["changes-are-kept"])])
def test_a_node_that_has_not_started_may_be_listed_under_an_id(voters, rules):
    traces = {"a": steady("leader", voters), "b": steady("follower", voters)}
    assert broken(change("add_member", "c"), **traces) == rules


@pytest.mark.parametrize(("voters", "rules"), [("abc", []), ("abcde", ["committed-by-a-quorum"])])
def test_a_system_may_remove_dead_members_during_any_scenario(voters, rules):
    """The follower is the first to show the commit, and has not applied the removals yet."""
    leader = [poll("leader", 5, "abcde"), poll("leader", 5, voters, end=8), *[poll("leader", 8, voters)] * 3]
    follower = [poll("follower", 5, "abcde"), poll("follower", 8, "abcde"), *[poll("follower", 8, voters)] * 3]
    behind = dict.fromkeys("cde", [poll("follower", 5, "abcde")] * 5)
    assert broken([], a=leader, b=follower, **behind) == rules


@pytest.mark.parametrize(("last_term", "is_incomplete"), [(3, False), (2, True)])
def test_a_follower_may_get_a_later_commit_under_an_earlier_term(last_term, is_incomplete):
    """hashicorp/raft's replication of a former term can outlive its leader's next election."""
    leader = [poll("leader", 5, "ab", term=3), poll("leader", 6, "ab", term=3)]
    follower = [poll("follower", 5, "ab"), poll("follower", 6, "ab") | {"last_term": last_term}]
    assert ("leaders-are-complete" in broken([], a=leader, b=follower)) is is_incomplete


@pytest.mark.parametrize(("earlier_polls", "is_incomplete"), [(0, False), (2, True)])
def test_a_follower_without_last_term_counts_only_against_later_polls_of_a_leader(earlier_polls, is_incomplete):
    leader = [*[poll("follower", 5, "ab")] * earlier_polls, poll("leader", 5, "ab", term=3)]
    follower = [poll("follower", 5, "ab"), poll("follower", 6, "ab")]
    assert ("leaders-are-complete" in broken([], a=leader, b=follower)) is is_incomplete


def test_a_later_term_in_its_own_log_does_not_excuse_an_incomplete_leader():
    leader = [poll("leader", 5, "ab", term=3) | {"last_term": 4}] * 2
    assert "leaders-are-complete" in broken([], a=[poll("leader", 9, "ab")] * 2, b=leader)
