"""A stall of the machine neither accuses a correct server, nor lets a mistake pass."""

import json
from collections import Counter

import pytest

from tests.command import command_output
from tests.harness.scenarios.matrix import options
from tests.harness.scenarios.stalls import BOTH, HARNESS, SERVERS, Burst, Case, stalling
from tests.sampling import slow_after

pytestmark = [pytest.mark.usefixtures("textbook"), pytest.mark.heavy]


def run(burst, *arguments, mistake="none"):
    with stalling(burst):
        return json.loads(command_output("run", *options(3, [], [], mistake), "--seed=1", "--json", *arguments)[1])


@pytest.mark.parametrize("seed", slow_after(3, range(60)))
def test_no_burst_accuses_a_correct_server_or_hides_a_mistake(seed):
    case = Case.of(seed)
    assert [*case.problems(Counter())] == [], case


@pytest.mark.parametrize("who", [SERVERS, BOTH])
def test_a_burst_of_short_stalls_makes_a_missed_recovery_unknown(who):
    verdict = run(Burst(who, 3, 0.9, 0.001, 40), "--time-limit=4", "--rate=10", "--nemesis=kill")
    reasons = " ".join(each["reason"] or "" for each in verdict["checkers"])
    assert (verdict["verdict"], "but the machine was overloaded" in reasons) == ("unknown", True), reasons


@pytest.mark.parametrize("who", [SERVERS, BOTH])
def test_elections_that_follow_stalls_are_no_violation(who):
    verdict = run(Burst(who, 2, 0.65, 2, 100), "--scenario=leader-stays", "--runs=1")
    assert (verdict["verdict"], verdict["scenarios"][0].get("is_overloaded")) == ("unknown", True)


def test_a_leader_that_never_lasts_is_found_beside_a_stall():
    verdict = run(Burst(BOTH, 6, 0.65, 1, 1), "--scenario=leader-stays", "--runs=1", mistake="no-heartbeats")
    assert verdict["scenarios"][0]["broken"] == "leaders-stay"


@pytest.mark.parametrize("who", [HARNESS, BOTH])
def test_a_stall_does_not_become_the_time_of_an_election(who):
    verdict = run(Burst(who, 1, 5, 1, 1), "--scenario=figure-8", "--runs=1", mistake="commit-old-terms")
    assert verdict["scenarios"][0]["broken"] == "own-term-is-counted"


def test_a_node_that_stays_behind_is_found_once_the_stalls_are_over():
    verdict = run(Burst(BOTH, 8, 0.5, 0.5, 15), "--scenario=short-log-campaigns", "--runs=1", mistake="no-back-up")
    assert verdict["scenarios"][0]["outcome"] == "violated"
