"""Each situation is detected in its scenario, and not when one ingredient is missing."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from typing import Any

import pytest

from benchmarks.situations.catalogue import SITUATIONS
from benchmarks.situations.observer import Situations
from raftstorm.checkers.raft.catalog import INVARIANTS
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.simulation.machine import Machine
from raftstorm.node_image.raft import Raft, Role
from raftstorm.node_image.raft.messages import TimeoutNow
from tests.harness.simulation.clusters import lead, make, pass_time, until

T = 0.3
"""The election timeout."""


class Scenario:
    """An idle five-node cluster with a leader."""

    def __init__(self, **options: Any) -> None:
        self.seen = Situations()
        self.cluster = make(5, election_timeout_s=T, heartbeat_interval_s=T / 5, observer=self.seen, **options)
        self.seen.attach(self.cluster)
        self.cluster.start()
        until(self.cluster, lambda: self.cluster.leader is not None)
        self.wait(T)
        self.leader = lead(self.cluster)
        self.others = [machine for machine in self.cluster.running if machine is not self.leader]
        self.number = 0

    def wait(self, seconds: float) -> None:
        pass_time(self.cluster, seconds)

    def ask(self, machine: Machine, **request: Any) -> None:
        self.number += 1
        line = json.dumps({"id": self.number, **request}).encode()
        self.cluster.ports[machine.name].requested(1, line)

    def write(self, machine: Machine | None = None, **request: Any) -> None:
        self.ask(machine or self.leader, op="write", key="k", value=self.number, **request)

    def change(self, *voters: Machine, learners: Iterable[Machine] = ()) -> None:
        names = {"voters": [one.name for one in voters], "learners": [one.name for one in learners]}
        self.ask(self.leader, op="reconfigure", **names)

    def links(self, one: Machine, others: Iterable[Machine]) -> list[Link]:
        return [link for other in others for link in (Link(one.name, other.name), Link(other.name, one.name))]

    def part(self, one: Machine, *others: Machine) -> None:
        """Partitions the nodes from `others`, by default from all."""
        everybody = [machine for machine in self.cluster.machines.values() if machine is not one]
        self.cluster.network.cut(self.links(one, others or everybody))

    def reconnect(self, one: Machine, *others: Machine) -> None:
        everybody = [machine for machine in self.cluster.machines.values() if machine is not one]
        self.cluster.network.reconnect(self.links(one, others or everybody))

    def campaign(self, machine: Machine) -> None:
        """Makes the node campaign at once, and lets the others vote."""
        machine.receive(self.leader.name, TimeoutNow(raft(machine).term), self.cluster.world.now())


def raft(machine: Machine) -> Raft:
    assert machine.node is not None
    return machine.node.raft


Story = Callable[[bool], Situations]
CASES: dict[str, Story] = {}


def case(*rules: str, **options: Any) -> Callable[[Callable[[Scenario, bool], None]], None]:
    """Registers a scenario, whose argument says whether the situation should occur."""

    def declare(build: Callable[[Scenario, bool], None]) -> None:
        def play(matters: bool) -> Situations:
            scenario = Scenario(**options)
            build(scenario, matters)
            return scenario.seen

        CASES.update(dict.fromkeys(rules, play))

    return declare


# Terms and votes


@case("vote-stood")
def a_losing_candidate_gets_a_late_vote_request(scenario: Scenario, matters: bool) -> None:
    first, second, *_ = scenario.others
    way = Link(first.name, second.name)
    scenario.cluster.network.clog(way)
    scenario.campaign(first)
    scenario.wait(0.02)
    if matters:
        scenario.campaign(second)
        scenario.wait(0.02)
        assert raft(second).role is Role.FOLLOWER
    scenario.cluster.network.unclog(way)
    scenario.wait(0.02)


@case("old-leader")
def a_leader_returns_before_it_gives_up(scenario: Scenario, matters: bool) -> None:
    scenario.part(scenario.leader)
    if matters:
        after_the_lease(scenario, 0.005)
    scenario.reconnect(scenario.leader)
    scenario.wait(T / 2)


@case("split")
def two_nodes_campaign_at_once(scenario: Scenario, matters: bool) -> None:
    first, second, _, away = scenario.others
    scenario.leader.kill()
    away.kill()
    scenario.campaign(first)
    if matters:
        scenario.campaign(second)
    scenario.wait(10 * T)


@case("unknown-vote")
def a_new_voter_has_not_heard_of_it(scenario: Scenario, matters: bool) -> None:
    *old, new = scenario.others
    scenario.change(scenario.leader, *old)
    scenario.wait(T)
    scenario.change(scenario.leader, *old, new)
    until(scenario.cluster, lambda: raft(scenario.leader).configuration.is_joint)
    if matters:
        scenario.part(scenario.leader, new)
    scenario.wait(0.02)
    scenario.leader.kill()
    scenario.wait(5 * T)


# The log


@case("other-commit", "answered-cut")
def a_leader_returns_with_entries_of_its_own(scenario: Scenario, matters: bool) -> None:
    scenario.part(scenario.leader)
    if matters:
        scenario.write()
        scenario.write()
    after_the_lease(scenario, 0.005)
    scenario.write(scenario.others[0])
    scenario.wait(0.1)
    scenario.reconnect(scenario.leader)
    scenario.wait(T)


@case("snapshot-needed", snapshot_every_entries=4, trailing_entries=1)
def a_follower_returns(scenario: Scenario, matters: bool) -> None:
    away = scenario.others[0]
    away.kill()
    for _ in range(20 if matters else 1):
        scenario.write()
        scenario.wait(0.02)
    away.start()
    scenario.wait(2 * T)


# Leaders


@case("lease-drift")
def the_next_leader_comes_just_after_the_lease(scenario: Scenario, matters: bool) -> None:
    scenario.part(scenario.leader)
    after_the_lease(scenario, 0.005 if matters else T / 4)


@case("lease-clock")
def a_wall_clock_is_set_back(scenario: Scenario, matters: bool) -> None:
    scenario.part(scenario.leader)
    if matters:
        scenario.leader.wall_shift_s = -10
    after_the_lease(scenario, 0.005)


def after_the_lease(scenario: Scenario, seconds: float) -> None:
    """Elects another leader this long after the lease has ended."""
    leadership = raft(scenario.leader)._leadership
    assert leadership is not None
    scenario.wait(leadership.rounds._lease_until - scenario.leader.clocks().monotonic + seconds)
    scenario.campaign(scenario.others[0])
    scenario.wait(0.02)
    assert raft(scenario.others[0]).role is Role.LEADER


@case("no-quorum")
def a_leader_hears_from_too_few(scenario: Scenario, matters: bool) -> None:
    for machine in scenario.others[: 3 if matters else 2]:
        machine.kill()
    scenario.wait(3 * T)


@case("transfer-behind")
def the_next_leader_was_away(scenario: Scenario, matters: bool) -> None:
    to = scenario.others[0]
    if matters:
        to.kill()
    scenario.write()
    scenario.wait(0.1)
    scenario.ask(scenario.leader, op="transfer", to=to.name)
    scenario.wait(0.1)


@case("transfer-busy")
def a_command_arrives_during_a_transfer(scenario: Scenario, matters: bool) -> None:
    if matters:
        scenario.others[0].kill()
    scenario.ask(scenario.leader, op="transfer", to=scenario.others[0].name)
    scenario.wait(0.1)
    scenario.write()
    scenario.wait(0.1)


@case("transfer-vain")
def a_command_arrives_after_a_transfer(scenario: Scenario, matters: bool) -> None:
    if matters:
        scenario.others[0].kill()
    scenario.ask(scenario.leader, op="transfer", to=scenario.others[0].name)
    scenario.wait(2 * T)
    scenario.write()
    scenario.write(lead(scenario.cluster))


@case("transfer-vote")
def the_next_leader_is_chosen(scenario: Scenario, matters: bool) -> None:
    if matters:
        scenario.ask(scenario.leader, op="transfer", to=scenario.others[0].name)
    else:
        scenario.leader.kill()
    scenario.wait(5 * T)
    assert scenario.cluster.leader not in (None, scenario.leader)


# Members


@case("second-change")
def two_changes_are_requested(scenario: Scenario, matters: bool) -> None:
    scenario.change(scenario.leader, *scenario.others[1:])
    if not matters:
        scenario.wait(T)
    scenario.change(scenario.leader, *scenario.others[2:])


@case("joint-first")
def a_leader_fails_before_the_joint_configuration_commits(scenario: Scenario, matters: bool) -> None:
    if matters:
        scenario.part(scenario.leader)
    scenario.change(scenario.leader, *scenario.others[1:])
    scenario.wait(T / 2)
    scenario.leader.kill()


@case("joint-committed")
def only_the_new_members_have_an_entry(scenario: Scenario, matters: bool) -> None:
    first, *others = scenario.others
    scenario.part(scenario.leader, *others)
    scenario.change(scenario.leader, first, *([] if matters else others[:2]))
    scenario.wait(3 * T)
    assert raft(scenario.leader).role is not Role.LEADER


@case("joint-elected")
def only_the_new_members_elect(scenario: Scenario, matters: bool) -> None:
    first, *others = scenario.others
    scenario.part(scenario.leader, *others)
    scenario.part(first, *others)
    scenario.change(first, *([] if matters else others[:2]))
    scenario.wait(0.02)
    assert raft(first).configuration.is_joint
    scenario.leader.kill()
    scenario.wait(5 * T)


@pytest.mark.heavy
@pytest.mark.parametrize("matters", [True, False])
@pytest.mark.parametrize("rule", ["learners", "removed"])
@pytest.mark.parametrize("leads", [True, False])
def test_non_voters_would_complete_a_majority(rule: str, leads: bool, matters: bool) -> None:
    """Partitions one of three voters together with the two non-voters."""
    scenario = Scenario()
    first, second, *strangers = scenario.others
    scenario.change(scenario.leader, first, second, learners=strangers if rule == "learners" else ())
    scenario.wait(T)
    assert scenario.seen.counts[rule] == 0
    if not matters:
        for machine in strangers:
            machine.kill()
    if leads:
        scenario.part(scenario.leader, first, second)
        scenario.write()
    else:
        scenario.part(first, second)
        scenario.leader.kill()
    scenario.wait(6 * T)
    assert (rule in scenario.seen.counts) == matters


@case("catch-up")
def a_new_voter_is_requested(scenario: Scenario, matters: bool) -> None:
    scenario.change(scenario.leader, *scenario.others[1:])
    scenario.wait(T)
    scenario.change(scenario.leader, *scenario.others[0 if matters else 2 :])


@case("catch-up-vain")
def a_new_voter_is_away(scenario: Scenario, matters: bool) -> None:
    scenario.change(scenario.leader, *scenario.others[1:])
    scenario.wait(T)
    if matters:
        scenario.others[0].kill()
    scenario.change(scenario.leader, *scenario.others)
    scenario.wait(15 * T)


@case("configuration-restart")
def a_node_restarts_after_a_change(scenario: Scenario, matters: bool) -> None:
    if matters:
        scenario.change(scenario.leader, *scenario.others[1:])
    scenario.wait(T)
    scenario.others[1].kill()
    scenario.others[1].start()


@case("configuration-named", snapshot_every_entries=12)
def a_snapshot_is_made_before_a_change(scenario: Scenario, matters: bool) -> None:
    for _ in range(20):
        scenario.write()
    if matters:
        scenario.change(scenario.leader, *scenario.others[1:])
    scenario.wait(T)


@case("removed-leader")
def a_leader_removes_itself(scenario: Scenario, matters: bool) -> None:
    scenario.change(*scenario.others[:3], *([] if matters else [scenario.leader]))
    scenario.wait(3 * T)


@case("removed-needed")
def a_removal_is_not_committed(scenario: Scenario, matters: bool) -> None:
    first, second, *_ = scenario.others
    scenario.change(scenario.leader, first, second)
    until(scenario.cluster, lambda: len(raft(scenario.leader).configuration.members) == 3)
    if matters:
        scenario.part(scenario.leader, first, second)
    scenario.wait(0.02)
    scenario.leader.kill()
    first.kill()
    scenario.wait(10 * T)


# Clients


@case("retry-late")
def a_request_is_retried(scenario: Scenario, matters: bool) -> None:
    for _ in range(2):
        scenario.write(session="s", seq=1)
        scenario.wait(3 if matters else 1)
    assert scenario.seen.counts["retry"] == 1


@pytest.mark.heavy
@pytest.mark.parametrize("matters", [True, False])
@pytest.mark.parametrize("rule", CASES)
def test_a_situation(rule: str, matters: bool) -> None:
    assert (rule in CASES[rule](matters).counts) == matters


def test_situations_refer_to_the_catalogue() -> None:
    assert CASES.keys() <= SITUATIONS.keys()
    assert {invariant for invariant, _ in SITUATIONS.values()} <= INVARIANTS.keys()
