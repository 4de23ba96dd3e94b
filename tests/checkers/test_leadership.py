"""Who led each replication group, according to status polls."""

import pytest

from raftstorm.checkers.cluster.leadership import polled_groups
from tests.results.cause.story import MS, fault

PAUSE = fault("pause", 5000, 6000, targets=["n1"])


def poll(time, node, role=None, term=0, **more):
    return {"time": time * MS, "node": node, **({"role": role, "term": term} if role else {}), **more}


def group(*polls):
    return polled_groups([poll(0, "n1", "leader"), poll(0, "n2", "follower"), *polls], PAUSE)[""]


@pytest.mark.parametrize(
    ("polls", "leader"),
    [
        ([poll(6000, "n1", "leader", 1), poll(6000, "n2", "leader", 2)], "n2"),
        ([poll(6000, "n1", "leader"), poll(6000, "n2", "leader")], None),
        ([poll(6000, "n1", "leader"), poll(6000, "n2", "leader"), poll(6100, "n1")], "n2"),
        ([poll(6000, "n1", "leader"), poll(6100, "n1"), poll(6200, "n1", "leader")], "n1"),
        ([], None),
    ],
    ids=["highest term", "tie", "no response", "responds again", "too old"],
)
def test_the_leader_at_a_time(polls, leader):
    found = group(*polls).leader_at(6500 * MS)
    assert (found and found.node) == leader


def test_a_missed_poll_is_no_election_but_interrupts_the_role():
    found = group(
        poll(5100, "n1"), poll(6100, "n1", "leader"), poll(7000, "n1", "follower"), poll(7000, "n2", "leader")
    )
    assert [(each.node, each.begin) for each in found.elections] == [("n2", 7000 * MS)]
    periods = [(role, term, begin // MS, end // MS) for _, role, term, begin, end in found.timelines["n1"].periods()]
    assert periods == [("leader", None, 0, 5100), ("leader", None, 6100, 7000), ("follower", None, 7000, 7000)]


def test_nobody_is_the_leader_if_several_lead_without_a_fault():
    polls = [poll(time, node, "leader", term) for time in range(0, 8000, 500) for term, node in enumerate(["a", "b"])]
    found = polled_groups(polls, PAUSE)[""]
    assert (found.usual_leaders, found.leaderships, found.leader_at(4000 * MS)) == (["a", "b"], [], None)


def test_one_of_two_usual_leaders_may_miss_the_last_poll_before_a_fault():
    polls = [*(poll(time, "a", "leader") for time in (3400, 4900)), poll(3400, "b", "leader"), poll(4900, "b")]
    assert polled_groups(polls, PAUSE)[""].usual_leaders == ["a", "b"]


def test_each_declared_group_has_its_own_leader():
    roles = {"a": {"s1": "leader", "s2": "follower"}, "b": {"s1": "follower", "s2": "leader"}}
    polls = [
        poll(time, node, "leader", groups={name: {"role": role} for name, role in own.items()})
        for time in range(0, 8000, 500)
        for node, own in roles.items()
    ]
    found = polled_groups(polls, PAUSE)
    assert {name: each.leader_at(4000 * MS).node for name, each in found.items()} == {"s1": "a", "s2": "b"}
    assert not any(each.elections for each in found.values())


def test_one_round_of_polls_with_two_leaders_does_not_show_shards():
    found = group(poll(4900, "n1", "leader"), poll(4910, "n2", "leader"), poll(5400, "n1"), poll(5400, "n2", "leader"))
    assert found.usual_leaders == ["n2"]
