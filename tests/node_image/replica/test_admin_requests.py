"""Membership changes and leadership transfers as clients see them, on whole nodes with simulated time."""

from __future__ import annotations

import random
from collections import deque
from typing import Any

import pytest

from raftstorm.node_image.driver import wire
from raftstorm.node_image.driver.config import NodeConfig
from raftstorm.node_image.driver.effects import Clocks, Effect, Replace, Reply, Send, Sync, Write
from raftstorm.node_image.driver.node import Node
from raftstorm.node_image.raft import Role

T = 0.5
NAMES = ("n1", "n2", "n3", "n4")


class Cluster:
    """Four nodes, of which n1 leads and n4 is not a member."""

    def __init__(self) -> None:
        self.now = 0.0
        self.away: set[str] = set()
        self.replies: list[dict[str, Any]] = []
        self._inputs: deque[tuple[str, Any]] = deque()
        self.nodes: dict[str, Node] = {}
        for name in NAMES:
            config = NodeConfig(node=name, peers=frozenset(NAMES), voters=frozenset(NAMES[:3]))
            self.nodes[name] = Node(config, {}, random.Random(name), self.clocks)
            self.perform(name, self.nodes[name].start(self.clocks))
        self.settle()
        self.now = 3 * T
        self.perform("n1", self.nodes["n1"].tick(self.clocks))
        self.settle()
        assert self.nodes["n1"].raft.role is Role.LEADER

    @property
    def clocks(self) -> Clocks:
        return Clocks(self.now, 0.0)

    def perform(self, name: str, effects: list[Effect]) -> None:
        for effect in effects:
            match effect:
                case Sync(_, token) | Replace(_, _, token):
                    self._inputs.append((name, lambda node, token=token: node.synced(token, self.clocks)))
                case Send(peer, message):
                    self._send(name, peer, wire.decode(wire.encode(message)))
                case Reply(_, response):
                    self.replies.append(response)
                case Write():
                    pass

    def _send(self, sender: str, to: str, message: Any) -> None:
        if not {sender, to} & self.away:
            self._inputs.append((to, lambda node: node.peer_message(sender, message, self.clocks)))

    def settle(self) -> None:
        while self._inputs:
            name, feed = self._inputs.popleft()
            self.perform(name, feed(self.nodes[name]))

    def wait(self, seconds: float) -> None:
        end = self.now + seconds
        while (due := min(node.deadline() for node in self.nodes.values())) <= end:
            self.now = max(self.now, due)
            for name, node in self.nodes.items():
                self.perform(name, node.tick(self.clocks))
            self.settle()
        self.now = end

    def send(self, name: str, connection: int = 1, **request: Any) -> list[dict[str, Any]]:
        """Sends a request and returns the responses so far."""
        self.replies.clear()
        self.perform(name, self.nodes[name].client_line(connection, {"id": 7, **request}, self.clocks))
        self.settle()
        return self.replies

    def status(self, name: str) -> dict[str, Any]:
        [status] = self.send(name, op="status")
        return {field: status[field] for field in ("voters", "outgoing", "learners")}


def refused(error: str, *, definite: bool, leader: str | None = "n1") -> dict[str, Any]:
    return {"id": 7, "ok": False, "error": error, "definite": definite, "leader": leader}


def without_detail(responses: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [{name: value for name, value in response.items() if name != "detail"} for response in responses]


def test_change_responds_when_committed() -> None:
    cluster = Cluster()
    cluster.away = {"n3", "n4"}
    assert cluster.send("n1", op="reconfigure", voters=["n1", "n2", "n4"], learners=["n3"]) == []
    assert cluster.status("n1") == {"voters": ["n1", "n2", "n3"], "outgoing": [], "learners": ["n4"]}
    cluster.replies.clear()
    cluster.away = set()
    cluster.wait(T)
    [response] = cluster.replies
    index = cluster.nodes["n1"].raft.last_index
    assert response == {"id": 7, "ok": True, "index": index, "voters": ["n1", "n2", "n4"], "learners": ["n3"]}
    for name in NAMES:
        assert cluster.status(name) == {"voters": ["n1", "n2", "n4"], "outgoing": [], "learners": ["n3"]}


def test_commands_continue_during_a_change() -> None:
    cluster = Cluster()
    cluster.away = {"n4"}
    cluster.send("n1", op="reconfigure", voters=list(NAMES))
    [response] = cluster.send("n2", op="write", key="k", value=1)
    assert response["ok"]


def test_leader_that_removes_itself_responds_and_hands_over() -> None:
    cluster = Cluster()
    [response] = cluster.send("n1", op="reconfigure", voters=["n2", "n3"])
    assert (response["ok"], response["voters"]) == (True, ["n2", "n3"])
    assert cluster.nodes["n2"].raft.role is Role.LEADER
    assert cluster.nodes["n1"].raft.role is Role.FOLLOWER


@pytest.mark.parametrize(
    "request_",
    [
        {"op": "reconfigure"},
        {"op": "reconfigure", "voters": []},
        {"op": "reconfigure", "voters": "n1"},
        {"op": "reconfigure", "voters": ["n1", 2]},
        {"op": "reconfigure", "voters": ["n1", "n9"]},
        {"op": "reconfigure", "voters": ["n1"], "learners": ["n1"]},
        {"op": "reconfigure", "voters": ["n1"], "learners": "n2"},
        {"op": "transfer"},
        {"op": "transfer", "to": 3},
        {"op": "transfer", "to": "n1"},
        {"op": "transfer", "to": "n4"},
        {"op": "transfer", "to": "n9"},
    ],
)
def test_invalid_requests(request_: dict[str, Any]) -> None:
    assert without_detail(Cluster().send("n1", **request_)) == [refused("bad-request", definite=True, leader=None)]


@pytest.mark.parametrize("request_", [{"op": "reconfigure", "voters": ["n1"]}, {"op": "transfer", "to": "n3"}])
def test_only_the_leader_accepts_administration(request_: dict[str, Any]) -> None:
    cluster = Cluster()
    assert cluster.send("n2", **request_) == [refused("not-leader", definite=True)]
    assert cluster.send("n4", **request_) == [refused("no-leader", definite=True, leader=None)]


def test_one_change_at_a_time() -> None:
    cluster = Cluster()
    cluster.away = {"n4"}
    cluster.send("n1", op="reconfigure", voters=list(NAMES))
    assert cluster.send("n1", op="reconfigure", voters=["n1"]) == [refused("change-under-way", definite=True)]


def test_new_voters_that_do_not_catch_up() -> None:
    cluster = Cluster()
    cluster.away = {"n4"}
    cluster.send("n1", op="reconfigure", voters=list(NAMES))
    cluster.wait(12 * T)
    assert without_detail(cluster.replies) == [refused("not-caught-up", definite=False)]


def test_deposed_leader_reports_an_unknown_outcome() -> None:
    cluster = Cluster()
    cluster.away = {"n4"}
    cluster.send("n1", op="reconfigure", voters=list(NAMES))
    cluster.away = {"n1"}
    cluster.wait(5 * T)
    assert cluster.replies == [refused("leader-changed", definite=False, leader=None)]


def test_transfer_responds_when_the_target_leads() -> None:
    cluster = Cluster()
    assert cluster.send("n1", op="transfer", to="n3") == [{"id": 7, "ok": True, "leader": "n3", "term": 2}]
    [response] = cluster.send("n1", op="write", key="k", value=1)
    assert response["ok"]


def test_transfer_to_an_unreachable_node_is_abandoned() -> None:
    """Commands are rejected during the transfer and accepted again afterwards."""
    cluster = Cluster()
    cluster.away = {"n3"}
    cluster.send("n1", op="write", key="k", value=0)
    assert cluster.send("n1", op="transfer", to="n3") == []
    assert cluster.send("n1", op="write", key="k", value=1) == [refused("transferring", definite=True)]
    assert cluster.send("n2", op="write", key="k", value=1) == [refused("transferring", definite=True)]
    assert cluster.send("n1", op="reconfigure", voters=["n1"]) == [refused("transferring", definite=True)]
    [response] = cluster.send("n1", op="read", key="k")
    assert response["value"] == 0
    cluster.replies.clear()
    cluster.wait(1.2 * T)
    assert without_detail(cluster.replies) == [refused("not-transferred", definite=False)]
    [response] = cluster.send("n1", op="write", key="k", value=1)
    assert response["ok"]


def test_expiry_is_deferred_until_after_a_transfer() -> None:
    cluster = Cluster()
    cluster.send("n1", op="write", key="k", value=1, ttl_ms=100)
    cluster.away = {"n3"}
    cluster.send("n1", op="write", key="other", value=1)
    cluster.send("n1", op="transfer", to="n3")
    cluster.wait(2 * T)
    cluster.wait(2.0)
    [response] = cluster.send("n1", op="read", key="k")
    assert response["value"] is None


def test_disconnected_client_gets_no_response() -> None:
    cluster = Cluster()
    cluster.away = {"n3"}
    cluster.send("n1", op="write", key="k", value=0)
    cluster.send("n1", connection=5, op="transfer", to="n3")
    cluster.nodes["n1"].client_closed(5)
    cluster.wait(2 * T)
    assert cluster.replies == []


def test_restart_recovers_the_configuration() -> None:
    """One change is in the snapshot, and another is in the log after it."""
    config = NodeConfig(node="n1", peers=frozenset({"n1", "n2"}), voters=frozenset({"n1"}), snapshot_every_entries=4)
    files: dict[str, bytes] = {}
    clocks = Clocks(0.0, 0.0)

    def run(node: Node, effects: list[Effect]) -> None:
        for effect in effects:
            match effect:
                case Write(file, data):
                    files[file] = files.get(file, b"") + data
                case Replace(file, data, token):
                    files[file] = data
                    run(node, node.synced(token, clocks))
                case Sync(_, token):
                    run(node, node.synced(token, clocks))

    def reconfigure(node: Node, learners: list[str]) -> None:
        request = {"id": 1, "op": "reconfigure", "voters": ["n1"], "learners": learners}
        run(node, node.client_line(1, request, clocks))

    node = Node(config, files, random.Random(1), clocks)
    run(node, node.start(clocks))
    clocks = Clocks(2.0, 0.0)
    run(node, node.tick(clocks))
    reconfigure(node, ["n2"])
    for value in range(3):
        run(node, node.client_line(1, {"id": 1, "op": "write", "key": "k", "value": value}, clocks))
    assert "snapshot" in files
    learners = Node(config, dict(files), random.Random(1), clocks).raft.configuration.learners
    assert learners == {"n2"}
    reconfigure(node, [])
    assert Node(config, dict(files), random.Random(1), clocks).raft.configuration.learners == frozenset()
