"""A client that changes membership and transfers leadership, and verifies the responses."""

from __future__ import annotations

import random
from typing import Any, Final

from raftstorm.harness.simulation.safety import Violation
from raftstorm.node_image.raft.configurations import decode_configuration
from raftstorm.node_image.raft.types import Configuration, EntryKind
from tests.node_image.sim.cluster import Cluster

RETRY_S: Final = 0.3


class Operator:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.rng = random.Random(cluster.rng.random())
        self.changes = 0
        """The number of successful changes."""
        self.transfers = 0
        self.all_vote = False
        """True once `let_all_vote` has succeeded."""

    def change(self) -> None:
        """Requests a random configuration from the current leader."""
        names = self.rng.sample(self.cluster.names, len(self.cluster.names))
        voters = self.rng.randint(1, len(names))
        learners = self.rng.randint(voters, len(names))
        self._reconfigure(names[:voters], names[voters:learners])

    def transfer(self) -> None:
        to = self.rng.choice(self.cluster.names)
        leader = self.cluster.leader
        if leader is not None:
            self.cluster.send(
                leader.name, {"id": 0, "op": "transfer", "to": to}, lambda response: self._transferred(to, response)
            )

    def let_all_vote(self) -> None:
        """Retries until every node is a voter, which an earlier leader's unfinished change must not prevent."""
        leader = self.cluster.leader
        raft = leader.node.raft if leader is not None and leader.node is not None else None
        target = Configuration(frozenset(self.cluster.names))
        if raft is not None and raft.configuration == target and not raft.is_changing:
            self.all_vote = True
            return
        self._reconfigure(self.cluster.names, [])
        self.cluster.scheduler.after(RETRY_S, self.let_all_vote)

    def _reconfigure(self, voters: list[str], learners: list[str]) -> None:
        leader = self.cluster.leader
        if leader is not None:
            request = {"id": 0, "op": "reconfigure", "voters": voters, "learners": learners}
            target = Configuration(frozenset(voters), frozenset(), frozenset(learners))
            self.cluster.send(leader.name, request, lambda response: self._changed(target, response))

    def _changed(self, target: Configuration, response: dict[str, Any]) -> None:
        """Checks that a successful change is committed at the reported index."""
        if not response["ok"]:
            return
        committed, index = self.cluster.safety.committed, response["index"]
        entry = committed[index - 1].entry if index <= len(committed) else None
        if entry is None or entry.kind is not EntryKind.CONFIGURATION or decode_configuration(entry.data) != target:
            raise Violation(f"a change to {target} returned {response}, but {entry} is committed there")
        self.changes += 1

    def _transferred(self, to: str, response: dict[str, Any]) -> None:
        if response["ok"] and response["leader"] != to:
            raise Violation(f"a transfer to {to} returned {response}")
        self.transfers += response["ok"]
