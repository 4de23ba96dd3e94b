"""Each situation is detected in its scenario, and not when one ingredient is missing."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from typing import Any

import pytest

from benchmarks.situations.catalogue import SITUATIONS
from benchmarks.situations.observer import Situations
from raftstorm.checkers.raft_invariants import INVARIANTS
from raftstorm.harness.node.capabilities import Link
from raftstorm.harness.simulation.machine import Machine
from raftstorm.node_image.raft import Raft, Role
from raftstorm.node_image.raft.messages import TimeoutNow
from tests.harness.simulation.small import lead, make, pass_time, until

T = 0.3
"""The election timeout."""


class Scene:
    """Five nodes with a leader, which are at rest."""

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
        """Without `others`: from everybody."""
        everybody = [machine for machine in self.cluster.machines.values() if machine is not one]
        self.cluster.network.cut(self.links(one, others or everybody))

    def unite(self, one: Machine, *others: Machine) -> None:
        everybody = [machine for machine in self.cluster.machines.values() if machine is not one]
        self.cluster.network.mend(self.links(one, others or everybody))

    def stand(self, machine: Machine) -> None:
        """Lets it stand for election at once, and the others vote."""
        machine.hear(self.leader.name, TimeoutNow(raft(machine).term))


def raft(machine: Machine) -> Raft:
    assert machine.node is not None
    return machine.node.raft


Story = Callable[[bool], Situations]
STORIES: dict[str, Story] = {}


def story(*rules: str, **options: Any) -> Callable[[Callable[[Scene, bool], None]], None]:
    """The function is given whether the situation is to come about."""

    def declare(tell: Callable[[Scene, bool], None]) -> None:
        def play(matters: bool) -> Situations:
            scene = Scene(**options)
            tell(scene, matters)
            return scene.seen

        STORIES.update(dict.fromkeys(rules, play))

    return declare


# Terms and votes


@story("vote-stood")
def who_has_stood_in_vain_is_asked_late(scene: Scene, matters: bool) -> None:
    first, second, *_ = scene.others
    way = Link(first.name, second.name)
    scene.cluster.network.clog(way)
    scene.stand(first)
    scene.wait(0.02)
    if matters:
        scene.stand(second)
        scene.wait(0.02)
        assert raft(second).role is Role.FOLLOWER
    scene.cluster.network.unclog(way)
    scene.wait(0.02)


@story("old-leader")
def a_leader_returns_before_it_gives_up(scene: Scene, matters: bool) -> None:
    scene.part(scene.leader)
    if matters:
        after_the_lease(scene, 0.005)
    scene.unite(scene.leader)
    scene.wait(T / 2)


@story("split")
def two_stand_at_once(scene: Scene, matters: bool) -> None:
    first, second, _, away = scene.others
    scene.leader.kill()
    away.kill()
    scene.stand(first)
    if matters:
        scene.stand(second)
    scene.wait(10 * T)


@story("unknown-vote")
def a_new_voter_has_not_heard_of_it(scene: Scene, matters: bool) -> None:
    *old, new = scene.others
    scene.change(scene.leader, *old)
    scene.wait(T)
    scene.change(scene.leader, *old, new)
    until(scene.cluster, lambda: raft(scene.leader).configuration.is_joint)
    if matters:
        scene.part(scene.leader, new)
    scene.wait(0.02)
    scene.leader.kill()
    scene.wait(5 * T)


# The log


@story("other-commit", "answered-cut")
def a_leader_returns_with_entries_of_its_own(scene: Scene, matters: bool) -> None:
    scene.part(scene.leader)
    if matters:
        scene.write()
        scene.write()
    after_the_lease(scene, 0.005)
    scene.write(scene.others[0])
    scene.wait(0.1)
    scene.unite(scene.leader)
    scene.wait(T)


@story("snapshot-needed", snapshot_every_entries=4, trailing_entries=1)
def a_follower_returns(scene: Scene, matters: bool) -> None:
    away = scene.others[0]
    away.kill()
    for _ in range(20 if matters else 1):
        scene.write()
        scene.wait(0.02)
    away.start()
    scene.wait(2 * T)


# Leaders


@story("lease-drift")
def the_next_leader_comes_just_after_the_lease(scene: Scene, matters: bool) -> None:
    scene.part(scene.leader)
    after_the_lease(scene, 0.005 if matters else T / 4)


@story("lease-clock")
def a_wall_clock_is_set_back(scene: Scene, matters: bool) -> None:
    scene.part(scene.leader)
    if matters:
        scene.leader.wall_shift_s = -10
    after_the_lease(scene, 0.005)


def after_the_lease(scene: Scene, seconds: float) -> None:
    """Somebody else is elected so long after the end of the leader's."""
    leadership = raft(scene.leader)._leadership
    assert leadership is not None
    scene.wait(leadership.rounds._lease_until - scene.leader.clocks().monotonic + seconds)
    scene.stand(scene.others[0])
    scene.wait(0.02)
    assert raft(scene.others[0]).role is Role.LEADER


@story("no-quorum")
def a_leader_hears_from_too_few(scene: Scene, matters: bool) -> None:
    for machine in scene.others[: 3 if matters else 2]:
        machine.kill()
    scene.wait(3 * T)


@story("transfer-behind")
def the_next_leader_was_away(scene: Scene, matters: bool) -> None:
    to = scene.others[0]
    if matters:
        to.kill()
    scene.write()
    scene.wait(0.1)
    scene.ask(scene.leader, op="transfer", to=to.name)
    scene.wait(0.1)


@story("transfer-busy")
def a_command_comes_during_a_transfer(scene: Scene, matters: bool) -> None:
    if matters:
        scene.others[0].kill()
    scene.ask(scene.leader, op="transfer", to=scene.others[0].name)
    scene.wait(0.1)
    scene.write()
    scene.wait(0.1)


@story("transfer-vain")
def a_command_comes_after_a_transfer(scene: Scene, matters: bool) -> None:
    if matters:
        scene.others[0].kill()
    scene.ask(scene.leader, op="transfer", to=scene.others[0].name)
    scene.wait(2 * T)
    scene.write()
    scene.write(lead(scene.cluster))


@story("transfer-vote")
def the_next_leader_is_chosen(scene: Scene, matters: bool) -> None:
    if matters:
        scene.ask(scene.leader, op="transfer", to=scene.others[0].name)
    else:
        scene.leader.kill()
    scene.wait(5 * T)
    assert scene.cluster.leader not in (None, scene.leader)


# Members


@story("second-change")
def two_changes_are_asked_for(scene: Scene, matters: bool) -> None:
    scene.change(scene.leader, *scene.others[1:])
    if not matters:
        scene.wait(T)
    scene.change(scene.leader, *scene.others[2:])


@story("joint-first")
def a_leader_goes_before_the_joint_members_are_committed(scene: Scene, matters: bool) -> None:
    if matters:
        scene.part(scene.leader)
    scene.change(scene.leader, *scene.others[1:])
    scene.wait(T / 2)
    scene.leader.kill()


@story("joint-committed")
def only_the_new_members_have_an_entry(scene: Scene, matters: bool) -> None:
    first, *others = scene.others
    scene.part(scene.leader, *others)
    scene.change(scene.leader, first, *([] if matters else others[:2]))
    scene.wait(3 * T)
    assert raft(scene.leader).role is not Role.LEADER


@story("joint-elected")
def only_the_new_members_elect(scene: Scene, matters: bool) -> None:
    first, *others = scene.others
    scene.part(scene.leader, *others)
    scene.part(first, *others)
    scene.change(first, *([] if matters else others[:2]))
    scene.wait(0.02)
    assert raft(first).configuration.is_joint
    scene.leader.kill()
    scene.wait(5 * T)


@pytest.mark.parametrize("matters", [True, False])
@pytest.mark.parametrize("rule", ["learners", "removed"])
@pytest.mark.parametrize("leads", [True, False])
def test_non_voters_would_complete_a_majority(rule: str, leads: bool, matters: bool) -> None:
    """Of the three voters one is alone with the two others. It leads, or wants to."""
    scene = Scene()
    first, second, *strangers = scene.others
    scene.change(scene.leader, first, second, learners=strangers if rule == "learners" else ())
    scene.wait(T)
    assert scene.seen.met[rule] == 0
    if not matters:
        for machine in strangers:
            machine.kill()
    if leads:
        scene.part(scene.leader, first, second)
        scene.write()
    else:
        scene.part(first, second)
        scene.leader.kill()
    scene.wait(6 * T)
    assert (rule in scene.seen.met) == matters


@story("catch-up")
def a_new_voter_is_asked_for(scene: Scene, matters: bool) -> None:
    scene.change(scene.leader, *scene.others[1:])
    scene.wait(T)
    scene.change(scene.leader, *scene.others[0 if matters else 2 :])


@story("catch-up-vain")
def a_new_voter_is_away(scene: Scene, matters: bool) -> None:
    scene.change(scene.leader, *scene.others[1:])
    scene.wait(T)
    if matters:
        scene.others[0].kill()
    scene.change(scene.leader, *scene.others)
    scene.wait(15 * T)


@story("configuration-restart")
def a_node_restarts_after_a_change(scene: Scene, matters: bool) -> None:
    if matters:
        scene.change(scene.leader, *scene.others[1:])
    scene.wait(T)
    scene.others[1].kill()
    scene.others[1].start()


@story("configuration-named", snapshot_every_entries=12)
def a_snapshot_is_made_before_a_change(scene: Scene, matters: bool) -> None:
    for _ in range(20):
        scene.write()
    if matters:
        scene.change(scene.leader, *scene.others[1:])
    scene.wait(T)


@story("removed-leader")
def a_leader_removes_itself(scene: Scene, matters: bool) -> None:
    scene.change(*scene.others[:3], *([] if matters else [scene.leader]))
    scene.wait(3 * T)


@story("removed-needed")
def a_removal_is_not_committed(scene: Scene, matters: bool) -> None:
    first, second, *_ = scene.others
    scene.change(scene.leader, first, second)
    until(scene.cluster, lambda: len(raft(scene.leader).configuration.members) == 3)
    if matters:
        scene.part(scene.leader, first, second)
    scene.wait(0.02)
    scene.leader.kill()
    first.kill()
    scene.wait(10 * T)


# Clients


@story("retry-late")
def a_request_comes_again(scene: Scene, matters: bool) -> None:
    for _ in range(2):
        scene.write(session="s", seq=1)
        scene.wait(3 if matters else 1)
    assert scene.seen.met["retry"] == 1


@pytest.mark.parametrize("matters", [True, False])
@pytest.mark.parametrize("rule", STORIES)
def test_a_situation(rule: str, matters: bool) -> None:
    assert (rule in STORIES[rule](matters).met) == matters


def test_situations_refer_to_the_catalogue() -> None:
    assert STORIES.keys() <= SITUATIONS.keys()
    assert {invariant for invariant, _ in SITUATIONS.values()} <= INVARIANTS.keys()
