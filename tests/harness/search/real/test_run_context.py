"""What the episodes of a run know about its cluster, and which faults they may use."""

from dataclasses import replace
from random import Random
from types import SimpleNamespace

import pytest

from raftstorm.harness.episodes.context import Background, exact, single_fault
from raftstorm.harness.nemesis.client_network import FAULT as CLIENT_NETWORK
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.program import Episode, Sleep
from tests.harness.search.real.contexts import cluster
from tests.harness.search.real.test_roles import context_of


@pytest.mark.parametrize(("resizable", "followers"), [(True, ["follower-1", "follower-2"]), (False, ["follower-1"])])
def test_a_resizable_cluster_may_have_more_followers_than_were_measured(resizable, followers):
    context = cluster(followers=1, resizable=resizable)
    assert (context.followers, context.any_follower()) == (followers, "follower-1")


@pytest.mark.parametrize(
    ("background", "given", "rate", "writes_per_s"),
    [(Background(30, full_rate=300), 50, 30, 6), (Background(), 50, 50, 60), (Background(), 0, 1000, 60)],
)
def test_the_usual_rates_of_requests_and_writes(background, given, rate, writes_per_s):
    context = cluster(plan=SimpleNamespace(experiment=SimpleNamespace(rate=given))).with_background(background)
    assert (context.rate, context.timing.writes_per_s) == (rate, writes_per_s)


@pytest.mark.parametrize(("brief", "long", "seconds"), [(False, False, 2), (True, False, 1.5), (False, True, 4)])
def test_the_duration_of_a_single_fault_depends_on_its_variant(brief, long, seconds):
    variant = SimpleNamespace(brief=brief, long=long, min_duration_s=0, min_nodes=1, weight=1)
    context = cluster(kinds={"kill": SimpleNamespace(variants={"one": variant})})
    assert single_fault("kill", context) == [Inject("kill", "one"), Sleep(seconds)]


def test_the_clients_of_a_single_node_are_never_split():
    context = cluster(followers=0, kinds={"client-network": CLIENT_NETWORK})
    context = replace(context, replicas=["n1"], rng=Random(1))
    assert not any("split" in single_fault("client-network", context)[0].variant for _ in range(100))


@pytest.mark.parametrize(("variant", "is_allowed"), [("leader", False), ("one", True)])
def test_an_episode_with_an_avoided_label_is_not_allowed(variant, is_allowed):
    context = replace(cluster(), avoided=frozenset({"kill faults on the leader"}))
    assert context.allows(Episode("name", (Inject("kill", variant),))) is is_allowed


@pytest.mark.parametrize(
    ("details", "is_allowed"),
    [
        ({"links": [["worker", "db"]]}, True),
        ({"links": [["db", "worker"]]}, True),
        ({"links": [["api", "db"]]}, False),
        ({"groups": [["n1"]]}, False),
    ],
)
def test_a_pool_for_one_role_allows_only_the_links_of_that_role(details, is_allowed):
    assert context_of("partition@worker").allows(Episode("name", (exact("partition", **details),))) is is_allowed
