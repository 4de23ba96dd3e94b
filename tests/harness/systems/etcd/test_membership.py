"""Membership changes against a model of an etcd cluster."""

from __future__ import annotations

from collections.abc import Coroutine, Sequence
from itertools import count
from typing import Any

import pytest

from raftstorm.harness.errors import ServerEnded
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.systems.etcd.key_operations import DELETE
from raftstorm.harness.systems.etcd.membership import (
    ADD,
    PROGRESS_TIMEOUT_S,
    PROMOTE,
    REMOVE,
    TRANSFER,
    EtcdMembership,
    peer_url,
)
from raftstorm.harness.systems.etcd.status import MEMBERS
from raftstorm.harness.world import World
from raftstorm.harness.world.virtual import VirtualWorld
from tests.harness.systems.etcd.fake import HOST, PORT, SILENCE, Error, FakeEtcd, Request, done

NAMES = ("n1", "n2", "n3")
BEHIND = Error("etcdserver: can only promote a learner member which is in sync with leader", 400)


class Members:
    """A model of an etcd cluster, and its `MemberLifecycle`.

    `failures` lists the errors for the next calls of each path.
    """

    def __init__(self) -> None:
        self.world = VirtualWorld()
        self.nodes = [Node(name, HOST, PORT + n, f"10.0.0.{n}:7000", None) for n, name in enumerate(NAMES)]  # type: ignore[arg-type]
        self.ids = {name: n for n, name in enumerate(NAMES, 1)}
        """The ids of the current members."""
        self.learner: str | None = None
        self.leader: str | None = "n1"
        self.runs = dict(self.ids)
        """The member id under which each node's server runs."""
        self.joined: list[tuple[str, list[str]]] = []
        self.requested_paths: list[str] = []
        self.failures: dict[str, list[Any]] = {}
        self.starts_s = 0.0
        self.joins_at_once = False
        """Whether something else starts a learner's server as soon as it is added."""
        self._new_ids = count(100)
        for node in self.nodes:
            FakeEtcd(self.world, self.respond, port=node.port)
        self.membership = EtcdMembership(self.world, self.nodes, self)

    def run(self, work: Coroutine[Any, Any, Evidence]) -> Evidence:
        return self.world.run(work)

    # etcd's API

    def respond(self, request: Request) -> Any:
        result, path = request.body, request.path
        self.requested_paths += [path] if path not in (DELETE, MEMBERS) else []
        if self.failures.get(path):
            return self.failures[path].pop(0)
        named = {member: name for name, member in self.ids.items()}
        if path == ADD:
            assert result["isLearner"]
            assert self.learner is None
            self.learner = next(node.name for node in self.nodes if [peer_url(node)] == result["peerURLs"])
            self.ids[self.learner] = next(self._new_ids)
            if self.joins_at_once:
                self.runs[self.learner] = self.ids[self.learner]
        elif path == REMOVE:
            self._remove(named[int(result["ID"])])
        elif path == PROMOTE:
            assert self.runs[named[int(result["ID"])]] == int(result["ID"])
            self.learner = None
        elif path == TRANSFER:
            self.leader = named[int(result["targetID"])]
        return done(1, members=[self._member(node) for node in self.nodes if node.name in self.ids])

    def _remove(self, name: str) -> None:
        voters = set(self.ids) - {self.learner}
        assert voters > {name} or name == self.learner, "at least one voter must remain"
        assert len(voters) > 2 or name != self.leader, "whoever stays may not know that it is alone"
        del self.ids[name]
        self.learner = None if name == self.learner else self.learner
        if name == self.leader:
            self.leader = min(self.ids)

    def _member(self, node: Node) -> dict[str, Any]:
        learns = {"isLearner": True} if node.name == self.learner else {}
        return {"ID": str(self.ids[node.name]), "peerURLs": [peer_url(node)], **learns}

    # MemberLifecycle

    async def renew(self, node: Node, members: Sequence[Node]) -> None:
        assert node.starting.locked(), "another fault could start the server while its data is deleted"
        assert node.name not in self.ids, "a member's server may have acknowledged entries, and must keep them"
        self.joined.append((node.name, [member.name for member in members]))
        self.runs[node.name] = 0

    async def start(self, node: Node) -> int:
        if self.failures.get("start"):
            raise self.failures["start"].pop(0)
        await self.world.sleep(self.starts_s)
        self.runs[node.name] = self.runs[node.name] or self.ids[node.name]
        return 71

    async def pid(self, node: Node) -> int | None:
        return 71 if self.runs[node.name] else None

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        role = "leader" if node.name == self.leader else "follower"
        runs = self.runs[node.name] != 0
        return Status(id=node.name, term=4, role=role, leader=None, commit=0, applied=0) if runs else None


def effective(evidence: Evidence) -> dict[str, Any]:
    assert evidence.effective, evidence.reason
    return evidence.details


@pytest.mark.parametrize("name", ["n1", "n3"])
def test_a_removed_node_rejoins_as_a_new_member(name: str) -> None:
    cluster = Members()
    others = [other for other in NAMES if other != name]
    assert effective(cluster.run(cluster.membership.remove("f1", [name]))) == {"members": others}
    assert list(cluster.ids) == others
    assert "should be n1, n2, n3, but" in str(cluster.run(cluster.membership.verify_healed()).reason)
    for _ in range(2):
        assert effective(cluster.run(cluster.membership.restore("f1"))) == {"members": list(NAMES)}
    assert cluster.ids[name] == 100
    assert cluster.joined == [(name, list(NAMES))]
    effective(cluster.run(cluster.membership.verify_healed()))


def test_one_by_one_until_one_is_left() -> None:
    """The leader goes last, after transferring leadership to the remaining member."""
    cluster = Members()
    effective(cluster.run(cluster.membership.remove("f1", ["n1", "n2"])))
    assert cluster.requested_paths == [REMOVE, TRANSFER, REMOVE]
    assert (cluster.leader, list(cluster.ids)) == ("n3", ["n3"])
    effective(cluster.run(cluster.membership.restore("f1")))
    assert cluster.joined == [("n1", ["n1", "n3"]), ("n2", list(NAMES))]


@pytest.mark.heavy
def test_the_last_voter_stays_until_another_is_promoted() -> None:
    cluster = Members()
    effective(cluster.run(cluster.membership.remove("f1", ["n3"])))
    cluster.failures[PROMOTE] = [BEHIND] * 999
    assert "learner-behind" in str(cluster.run(cluster.membership.restore("f1")).reason)
    assert cluster.learner == "n3"
    assert "learner-behind" in str(cluster.run(cluster.membership.remove("f2", ["n1", "n2"])).reason)
    del cluster.failures[PROMOTE]
    effective(cluster.run(cluster.membership.remove("f2", ["n1", "n2"])))
    assert (list(cluster.ids), cluster.leader) == (["n3"], "n3")


def test_overlapping_removals_must_both_end() -> None:
    cluster = Members()
    effective(cluster.run(cluster.membership.remove("f1", ["n2"])))
    effective(cluster.run(cluster.membership.remove("f2", ["n2", "n3"])))
    assert effective(cluster.run(cluster.membership.restore("f2"))) == {"members": ["n1", "n3"]}
    assert effective(cluster.run(cluster.membership.restore("f1"))) == {"members": list(NAMES)}
    assert cluster.run(cluster.membership.remove("f3", NAMES)).reason == "no member would be left"


def test_an_indeterminate_removal_is_completed() -> None:
    """Otherwise it could take effect unexpectedly later."""
    cluster = Members()
    cluster.failures[REMOVE] = [SILENCE] * 20
    assert "timeout" in str(cluster.run(cluster.membership.remove("f1", ["n2"])).reason)
    assert cluster.ids["n2"] == 2
    del cluster.failures[REMOVE]
    effective(cluster.run(cluster.membership.restore("f1")))
    assert cluster.ids["n2"] == 100


def test_a_refused_removal_changes_nothing() -> None:
    cluster = Members()
    cluster.failures[REMOVE] = [Error("raft proposal dropped")] * 999
    assert "proposal-dropped" in str(cluster.run(cluster.membership.remove("f1", ["n2"])).reason)
    effective(cluster.run(cluster.membership.restore("f1")))
    assert (cluster.ids["n2"], cluster.joined) == (2, [])


def test_a_newcomer_that_has_to_catch_up() -> None:
    cluster = Members()
    effective(cluster.run(cluster.membership.remove("f1", ["n2"])))
    cluster.failures[PROMOTE] = [BEHIND] * 3
    effective(cluster.run(cluster.membership.restore("f1")))
    assert (cluster.ids["n2"], cluster.joined) == (100, [("n2", list(NAMES))])


def test_a_learner_that_another_fault_started_keeps_its_data() -> None:
    cluster = Members()
    effective(cluster.run(cluster.membership.remove("f1", ["n2"])))
    cluster.joins_at_once = True
    effective(cluster.run(cluster.membership.restore("f1")))
    assert (cluster.ids["n2"], cluster.runs["n2"], len(cluster.joined)) == (100, 100, 1)


def test_slow_server_starts() -> None:
    """The timeout applies only without progress, since a start alone may take longer."""
    cluster = Members()
    effective(cluster.run(cluster.membership.remove("f1", ["n2"])))
    cluster.failures[PROMOTE], cluster.starts_s = [BEHIND] * 3, PROGRESS_TIMEOUT_S + 1
    effective(cluster.run(cluster.membership.restore("f1")))
    assert cluster.joined == [("n2", list(NAMES))]


@pytest.mark.heavy
def test_learners_that_keep_exiting_are_abandoned() -> None:
    cluster = Members()
    effective(cluster.run(cluster.membership.remove("f1", ["n2"])))
    cluster.failures["start"] = [ServerEnded("n2", "member count is unequal")] * 10_000
    assert "not yet" in str(cluster.run(cluster.membership.restore("f1")).reason)


def test_a_learner_that_exits_is_added_again() -> None:
    """It received a stale member list."""
    cluster = Members()
    effective(cluster.run(cluster.membership.remove("f1", ["n2"])))
    cluster.failures["start"] = [ServerEnded("n2", "member count is unequal")] * 2
    effective(cluster.run(cluster.membership.restore("f1")))
    assert (cluster.ids["n2"], cluster.joined) == (102, [("n2", list(NAMES))] * 3)


def test_leadership_transfer() -> None:
    cluster = Members()
    assert effective(cluster.run(cluster.membership.transfer("n3"))) == {"leader": "n3", "term": 4}
    assert cluster.run(cluster.membership.transfer("n3")).reason == "n3 is already the leader"
    effective(cluster.run(cluster.membership.remove("f1", ["n2"])))
    assert "n2 is not a member" in str(cluster.run(cluster.membership.transfer("n2")).reason)


def test_without_a_leader() -> None:
    cluster = Members()
    cluster.leader = None
    for trying in (
        cluster.membership.remove("f1", ["n2"]),
        cluster.membership.transfer("n2"),
        cluster.membership.verify_healed(),
    ):
        evidence = cluster.run(trying)
        assert not evidence.effective
        assert "there is no leader" in str(evidence.reason)
