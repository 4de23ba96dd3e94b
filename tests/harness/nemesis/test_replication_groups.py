"""The targets of faults when more than one node leads."""

from dataclasses import replace
from random import Random

import pytest

from raftstorm.harness.nemesis.fault_arguments import links, node_list
from raftstorm.harness.nemesis.targets import choose_leader, choose_nodes, spares_quorum, without_leader
from raftstorm.harness.plugins.fault import ClusterView, Group, NoTarget
from raftstorm.harness.steering.parser import SHORTCUTS

NODES = ("n1", "n2", "n3", "n4", "n5", "n6")
GROUPS = {"a": Group(NODES[:3], ("n2",)), "b": Group(NODES[3:], ("n6",), in_use=True)}
SHARDED = ClusterView(NODES, "n2", groups=GROUPS, key_groups={"x": "b"})
SPLIT_BRAIN = ClusterView(NODES[:3], "n1", leaders=("n1", "n2"))
UNDECLARED = replace(SPLIT_BRAIN, several_leaders=True)


@pytest.mark.parametrize(
    ("view", "word", "node"),
    [
        (SHARDED, "leader@a", "n2"),
        (SHARDED, "follower-2@a", "n3"),
        (SHARDED, "leader@key:x", "n6"),
        (SHARDED.in_group("b"), "follower-1", "n4"),
        (SPLIT_BRAIN, "follower-1", "n3"),
        (UNDECLARED, "follower-1", "n3"),
    ],
)
def test_a_role_names_a_node_of_its_group_and_a_follower_never_comes_after_a_leader(view, word, node):
    assert node_list([word], "nodes", view) == (node,)


@pytest.mark.parametrize(
    ("view", "word", "reason"),
    [
        (SHARDED, "follower-3@a", "there is no follower-3 in the group a"),
        (SHARDED, "leader@key:y", "the group of the key 'y' is unknown"),
        (replace(SHARDED, busy=frozenset({"n2"})), "leader@a", "there is no known leader"),
        (UNDECLARED, "follower-2", "there is no follower-2"),
        (UNDECLARED, "leader@a", r"status\(\) reports no groups"),
    ],
)
def test_a_role_without_a_node_has_no_target(view, word, reason):
    with pytest.raises(NoTarget, match=reason):
        node_list([word], "nodes", view)


@pytest.mark.parametrize("target", ["leader", "followers", "minority", "majority"])
def test_random_targets_lie_in_the_group_that_is_in_use(target):
    chosen = {node for rng in map(Random, range(20)) for node in choose_nodes(target, choose_leader(SHARDED, rng), rng)}
    assert chosen <= set(GROUPS["b"].members)


def test_each_of_several_leaders_is_chosen():
    assert {choose_leader(UNDECLARED, Random(seed)).leader for seed in range(20)} == {"n1", "n2"}


def test_each_group_has_its_own_quorum():
    assert spares_quorum({"n1", "n4"}, SHARDED)
    assert not spares_quorum({"n1", "n2"}, SHARDED)


def test_delaying_a_groups_leader_delays_all_its_links():
    _, details = SHORTCUTS["delay"](["leader@a", "1s"], ClusterView(NODES))
    others = set(NODES) - {"n2"}
    assert links(details, SHARDED) == {link for other in others for link in (("n2", other), (other, "n2"))}


def test_variants_of_a_system_without_a_leader():
    variants = ["isolate-leader", "leader@db", "jump-back-deposed", "halves"]
    assert list(map(without_leader, variants)) == ["isolate-one", "one@db", "jump-back-one", "halves"]
