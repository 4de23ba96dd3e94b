"""Changes the bundled node's membership through the leader's client protocol."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import closing
from typing import Any, Final

from raftstorm.checkers.cluster.leadership import claimed_terms, leader_of
from raftstorm.checkers.raft.member_changes import RESULTS, ChangeKind, Standing
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.plugins.system import Definite, Indefinite, Status
from raftstorm.harness.systems.raft.client import RaftSession
from raftstorm.harness.world import World

REQUEST_TIMEOUT_S: Final = 1.0
"""The timeout of one request. A change takes a few round trips, and returning nodes must catch up first."""
CHANGE_TIMEOUT_S: Final = 4.0
POLL_INTERVAL_S: Final = 0.1


class RaftMembership:
    """Changes the bundled node's membership for membership faults.

    The desired members are the nodes that no active fault has removed."""

    exits_on_removal: Final = False
    change_kinds: Final = tuple(ChangeKind)

    def __init__(self, world: World, nodes: Sequence[Node]) -> None:
        self._world = world
        self._nodes = nodes
        self._removed: dict[str, tuple[str, ...]] = {}

    async def remove(self, fault: str, names: Collection[str]) -> Evidence:
        self._removed[fault] = tuple(names)
        if not self.desired_members():
            return Evidence.refused("no member would be left")
        return await self._reconcile()

    async def restore(self, fault: str) -> Evidence:
        self._removed.pop(fault, None)
        return await self._reconcile() if self.desired_members() else Evidence(effective=True)

    async def request(self, via: str, kind: ChangeKind, name: str, *, timeout_s: float) -> None:
        """The protocol takes a whole configuration, so this edits the one that the node uses."""
        node = next(node for node in self._nodes if node.name == via)
        with closing(RaftSession(self._world, node, timeout_s=timeout_s, session="")) as client:
            status, target = await client.status(), {}
            for field, standing in (("voters", Standing.VOTER), ("learners", Standing.LEARNER)):
                target[field] = [each for each in status.get(field, ()) if each != name]
                if standing is RESULTS[kind][0]:
                    target[field].append(name)
            await client.request({"op": "reconfigure", **target})

    async def readmit(self, name: str) -> Evidence:
        return await self._reconcile()

    async def transfer(self, to: str) -> Evidence:
        deadline_ns = self._world.now() + int(CHANGE_TIMEOUT_S * 1e9)
        errors: dict[str, str] = {}
        while self._world.now() < deadline_ns:
            for node in await self._leaders():
                response, error = await self._request(node, {"op": "transfer", "to": to})
                if response is not None and response.get("leader") == to:
                    return Evidence(effective=True, details={"leader": to, "term": response.get("term")})
                errors[node.name] = error or f"{response}"
            await self._world.sleep(POLL_INTERVAL_S)
        reason = f"leadership was not transferred to {to}{_describe_errors(errors)}"
        return Evidence(effective=False, details=errors, reason=reason)

    async def verify_healed(self) -> Evidence:
        everyone = [node.name for node in self._nodes]
        members = await self._members()
        problems = [] if members == everyone else [_describe_mismatch(members, everyone)]
        return Evidence(effective=not problems, details={"members": members}, reason="; ".join(problems) or None)

    async def settle(self, gone: Collection[str], lost: Collection[str]) -> Evidence:
        """Waits until all surviving nodes know that the removal of `gone` is committed, so none counts their votes."""
        deadline_ns = self._world.now() + int(CHANGE_TIMEOUT_S * 1e9)
        committed: int | None = None
        while True:
            statuses = await self.statuses()
            leader = self.leader(statuses)
            if committed is None and leader is not None and _excludes(leader, gone):
                committed = int(leader["commit"])
            confirmed = {
                name
                for name, status in statuses.items()
                if committed is not None and int(status["commit"]) >= committed and _excludes(status, gone)
            }
            unconfirmed = [node.name for node in self._nodes if node.name not in lost and node.name not in confirmed]
            if not unconfirmed:
                return Evidence(effective=True, details={"members": self.desired_members()})
            if self._world.now() >= deadline_ns:
                reason = f"{', '.join(unconfirmed)} may still count {', '.join(sorted(gone))} as members"
                return Evidence(effective=False, reason=reason)
            await self._world.sleep(POLL_INTERVAL_S)

    def desired_members(self) -> list[str]:
        removed = {name for names in self._removed.values() for name in names}
        return [node.name for node in self._nodes if node.name not in removed]

    async def _reconcile(self) -> Evidence:
        """Requests the desired members until they are in effect, despite lost responses and concurrent changes."""
        deadline_ns = self._world.now() + int(CHANGE_TIMEOUT_S * 1e9)
        errors: dict[str, str] = {}
        while True:
            desired = self.desired_members()
            members = await self._members()
            if members == desired:
                return Evidence(effective=True, details={"members": members})
            if self._world.now() >= deadline_ns:
                reason = f"{_describe_mismatch(members, desired)} after the timeout{_describe_errors(errors)}"
                return Evidence(effective=False, details={"members": members, "errors": errors}, reason=reason)
            for node in await self._leaders():
                response, error = await self._request(node, {"op": "reconfigure", "voters": desired})
                if response is not None:
                    break
                errors[node.name] = error
            await self._world.sleep(POLL_INTERVAL_S)

    async def _members(self) -> list[str] | None:
        """Returns the voters according to the newest leader, or None during a change."""
        newest = self.leader(await self.statuses())
        return None if newest is None or newest.get("outgoing") else list(newest.get("voters", ()))

    def leader(self, statuses: Mapping[str, Mapping[str, Any]]) -> Mapping[str, Any] | None:
        """Returns the status of the leader, unless a desired member has seen a later term."""
        newest = max((term_of(statuses[name]) for name in self.desired_members() if name in statuses), default=0)
        leader = leader_of(_roles(statuses), min_term=newest)
        return None if leader is None else statuses[leader]

    async def _leaders(self) -> list[Node]:
        claims = claimed_terms(_roles(await self.statuses()))
        return [node for node in self._nodes if node.name in claims]

    async def statuses(self) -> dict[str, Mapping[str, Any]]:
        tasks = {
            node.name: self._world.spawn(self._request(node, {"op": "status"}), name=f"members-{node.name}")
            for node in self._nodes
        }
        responses = {name: await task for name, task in tasks.items()}
        return {name: response for name, (response, _) in responses.items() if response is not None}

    async def _request(self, node: Node, request: Mapping[str, Any]) -> tuple[Mapping[str, Any] | None, str]:
        """Sends a request. Returns the response, or None and the error if it fails."""
        try:
            with closing(RaftSession(self._world, node, timeout_s=REQUEST_TIMEOUT_S, session="")) as client:
                return await client.request(request), ""
        except (Definite, Indefinite) as error:
            return None, str(error)


def _describe_mismatch(members: Sequence[str] | None, desired: Sequence[str]) -> str:
    actual = "no leader confirms that" if members is None else f"they are {', '.join(members)}"
    return f"the members should be {', '.join(desired)}, but {actual}"


def _describe_errors(errors: Mapping[str, str]) -> str:
    return "".join(f"; the request to {node} failed with {error!r}" for node, error in errors.items())


def _roles(statuses: Mapping[str, Mapping[str, Any]]) -> dict[str, Status]:
    return {name: Status(id=name, role=str(each.get("role")), term=term_of(each)) for name, each in statuses.items()}


def term_of(status: Mapping[str, Any]) -> int:
    return int(status.get("term", 0))


def _excludes(status: Mapping[str, Any], gone: Collection[str]) -> bool:
    """Returns whether the node has a committed, stable configuration that excludes `gone`."""
    named = {*status.get("voters", ()), *status.get("outgoing", ()), *status.get("learners", ())}
    return status.get("changing") is False and not status.get("learners") and not named & set(gone)
