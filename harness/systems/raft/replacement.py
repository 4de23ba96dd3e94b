"""Replaces a permanently lost bundled node with an empty one of the same name.

An empty node has forgotten its votes and acknowledgements, so no majority may depend on them.

`lose` kills the server and removes it from the membership. Its data is deleted only once every other node knows that
the removal is committed; a node with an older configuration could otherwise win with the empty node's vote.

`replace` starts an empty non-voter and transfers leadership until the term exceeds any in which the lost node took
part, so that its delayed acknowledgements are ignored. The new node then catches up as a learner and becomes a voter.
Systems that give replacements new ids need none of this (see Ongaro's dissertation, 4.1).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Protocol

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import IN_FORCE, Evidence, Processes
from raftstorm.harness.systems.raft.membership import CHANGE_TIMEOUT_S, POLL_INTERVAL_S, RaftMembership, term_of
from raftstorm.harness.world import World

UNSEEN_TERMS: Final = 1
"""The number of elections that may have started between the last status poll and the kill."""


class NodeWiper(Protocol):
    async def wipe(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Any]:
        """Deletes the node's data and makes it a non-voter. The result's `left` lists remaining files."""


@dataclass(frozen=True)
class _Loss:
    names: tuple[str, ...]
    term: int
    """The highest term in which a lost node can have taken part."""


class RaftReplacements:
    """Replaces bundled nodes that have lost their data. `membership` is shared with membership faults."""

    def __init__(
        self, world: World, nodes: Sequence[Node], system: NodeWiper, processes: Processes, membership: RaftMembership
    ) -> None:
        self._world = world
        self._nodes = nodes
        self._system = system
        self._processes = processes
        self._membership = membership
        self._lost: dict[str, _Loss] = {}
        self._unwiped: set[str] = set()
        """Lost nodes that may still have some of their data."""

    async def lose(self, fault: str, names: Collection[str]) -> Evidence:
        lost = {name for loss in self._lost.values() for name in loss.names} | set(names)
        if 2 * len(lost) >= len(self._nodes):
            return Evidence.refused(f"{', '.join(sorted(lost))} together are not a minority")
        term = await self._highest_term()
        start_ns = self._world.now()
        killed = await self._processes.kill(names)
        if not killed.effective:
            return killed
        after = {IN_FORCE: round((self._world.now() - start_ns) / 1e9, 3)}  # the nodes are unavailable from here on
        removed = await self._membership.remove(fault, names)
        if not removed.effective:
            return Evidence(effective=False, details=removed.details, reason=removed.reason)  # it did kill them
        settled = await self._membership.settle(names, lost)
        if not settled.effective:
            return settled
        self._lost[fault] = _Loss(tuple(names), max(term, await self._highest_term()) + UNSEEN_TERMS)
        self._unwiped |= set(names)
        wiped = await self._wipe(names)
        left = [f"{name} still has {found['left']}" for name, found in wiped.items() if found["left"]]
        details = {**after, "killed": killed.details, **settled.details, "wiped": wiped}
        return Evidence(effective=not left, details=details, reason="; ".join(left) or None)

    async def replace(self, fault: str, names: Collection[str], *, new_term: bool = True) -> Evidence:
        """Replaces the lost nodes with empty ones.

        `new_term` may be False only if no message of the lost nodes can still arrive."""
        await self._wipe(names)
        started = await self._processes.restart(names)
        if not started.effective:
            return started
        loss = self._lost.get(fault)
        if new_term and loss is not None and (error := await self._reach_term(loss.term + 1)):
            return Evidence(effective=False, details=started.details, reason=error)
        restored = await self._membership.restore(fault)
        if restored.effective:
            self._lost.pop(fault, None)
        return Evidence(
            effective=restored.effective, details={**started.details, **restored.details}, reason=restored.reason
        )

    async def _wipe(self, names: Collection[str]) -> dict[str, Mapping[str, Any]]:
        """Finishes deleting the nodes' data, since a node must not start from part of it. Raises ControlError."""
        wiped = {}
        for node in self._nodes:
            if node.name in names and node.name in self._unwiped:
                wiped[node.name] = await self._system.wipe(node, self._nodes)
                if not wiped[node.name]["left"]:
                    self._unwiped.discard(node.name)
        return wiped

    async def verify_healed(self) -> Evidence:
        lost = sorted({name for loss in self._lost.values() for name in loss.names})
        return Evidence(effective=not lost, details={"lost": lost}, reason=f"lost: {', '.join(lost)}" if lost else None)

    async def _reach_term(self, term: int) -> str:
        """Transfers leadership until the leader has at least this term. Returns an error message, or ""."""
        deadline_ns = self._world.now() + int(CHANGE_TIMEOUT_S * 1e9)
        while self._world.now() < deadline_ns:
            statuses = await self._membership.statuses()
            leader = self._membership.leader(statuses)
            if leader is not None and term_of(leader) >= term:
                return ""
            successors = [
                name for name in self._membership.desired_members() if name in statuses and statuses[name] is not leader
            ]
            if leader is not None and successors:
                await self._membership.transfer(max(successors, key=lambda name: int(statuses[name]["applied"])))
            await self._world.sleep(POLL_INTERVAL_S)
        return f"nobody leads in term {term} or a later one"

    async def _highest_term(self) -> int:
        return max(map(term_of, (await self._membership.statuses()).values()), default=0)
