"""Membership faults through the methods `members`, `remove_member` and `add_member` of a user's client.

    check that the node is a member -> remove it -> (stop it and delete its data) -> add it -> start it

One node is out at a time, so a joining server's static list of peers is still right. A step counts as done when a
majority of the other nodes respond and all of those agree, because a single node's list may be stale. A removal whose
outcome is unknown could take effect at any later time, so healing completes it first.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from itertools import cycle
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import EventType
from raftstorm.checkers.raft.member_changes import REQUESTS, Change, ChangeKind
from raftstorm.harness.errors import BadInput, PluginError
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.plugins.system import Definite, Indefinite, System
from raftstorm.harness.shell.process_faults import ShellProcesses
from raftstorm.harness.shell.server import kill_server, remove_data
from raftstorm.harness.systems.custom.operations import BadResult
from raftstorm.harness.systems.custom.session import ClientErrors, ClientSession
from raftstorm.harness.systems.custom.status import PROBE_TIMEOUT_S
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather

VARIANTS: Final = ("one", "leader")
"""The variants of the membership fault that remove a single node."""
STEP_TIMEOUT_S: Final = 10.0
POLL_INTERVAL_S: Final = 0.25


def changes_members(client: type[Any], *, compose: bool) -> bool:
    """Returns whether a client supports membership faults. Raises BadInput if it does so only in part."""
    if not (hasattr(client, "add_member") and hasattr(client, "remove_member")):
        return False
    if not hasattr(client, "members"):
        raise BadInput(f"{client.__name__} has add_member() and remove_member(), so it also needs members().")
    if client.join_environment and not client.rejoins_empty:
        raise BadInput(f"{client.__name__}.join_environment applies only with rejoins_empty = True.")
    if compose and client.rejoins_empty and not getattr(client, "data_directory", None):
        raise BadInput(f"{client.__name__} sets rejoins_empty, so it also needs data_directory, the path to empty.")
    return True


@dataclass
class _Removal:
    fault: str
    node: Node
    removed: bool = False
    emptied: bool = False
    requests: list[Change] = field(default_factory=list)

    def with_requests(self, evidence: Evidence) -> Evidence:
        evidence.details[REQUESTS] = msgspec.to_builtins(self.requests)
        return evidence


class ClientMembership:
    """A `Membership` that removes one node at a time."""

    exits_on_removal: Final = True
    """The server may exit, so no other fault can rely on it."""

    def __init__(self, world: World, nodes: Sequence[Node], system: System, errors: ClientErrors) -> None:
        self._world = world
        self._nodes = {node.name: node for node in nodes if node.layout.supporting_ports is None}
        self._system = system
        self._errors = errors
        self._processes = ShellProcesses(world, nodes, system)
        self._removal: _Removal | None = None
        self._last_error = ""
        has_learners = all(hasattr(errors.client, kind) for kind in ChangeKind)
        self.change_kinds = [*ChangeKind] if has_learners else [ChangeKind.REMOVE, ChangeKind.ADD]
        self.rejoins_empty: bool = errors.client.rejoins_empty

    async def remove(self, fault: str, names: Collection[str]) -> Evidence:
        name, *others = names
        if others or self._removal is not None:
            return Evidence.refused("only one node can be out of the cluster at a time")
        if name not in self._nodes:
            return Evidence.refused(f"{name} serves no clients, so it is not a member")
        removal = self._removal = _Removal(fault, self._nodes[name])
        # Otherwise a `members` that spells names differently would confirm every removal.
        if not (listed := await self._reach(removal, None, member=True)).effective:
            return Evidence.refused(str(listed.reason))
        evidence = await self._reach(removal, ChangeKind.REMOVE, member=False)
        removal.removed = evidence.effective
        return removal.with_requests(evidence)

    async def restore(self, fault: str) -> Evidence:
        if (removal := self._removal) is None or removal.fault != fault:
            return Evidence(effective=True)
        is_untouched = all(each.is_refused for each in removal.requests)
        evidence = Evidence(effective=True) if is_untouched else await self._rejoin(removal)
        if evidence.effective:
            self._removal = None
        return removal.with_requests(evidence)

    async def request(self, via: str, kind: ChangeKind, name: str, *, timeout_s: float) -> None:
        await self._call(via, kind.value, self._nodes[name], timeout_s=timeout_s)

    async def readmit(self, name: str) -> Evidence:
        return await self._rejoin(_Removal("", self._nodes[name]))

    async def transfer(self, to: str) -> Evidence:
        return Evidence.refused("a client cannot transfer the leadership")

    async def verify_healed(self) -> Evidence:
        """`restore` has already verified each node's return."""
        reason = None if self._removal is None else f"{self._removal.node.name} has not rejoined the cluster"
        return Evidence(effective=reason is None, reason=reason)

    async def _rejoin(self, removal: _Removal) -> Evidence:
        """Performs the remaining steps. It is called again after a failure."""
        if not removal.removed:
            if not (evidence := await self._reach(removal, ChangeKind.REMOVE, member=False)).effective:
                return evidence
            removal.removed = True
        if self.rejoins_empty and not removal.emptied:
            await self.empty(removal.node.name)
            removal.emptied = True
        if not (added := await self._reach(removal, ChangeKind.ADD, member=True)).effective:
            return added
        started = await self._processes.restart([removal.node.name])
        return Evidence(effective=started.effective, details=added.details | started.details, reason=started.reason)

    async def empty(self, name: str) -> None:
        node = self._nodes[name]
        async with node.starting:  # a kill that ends now must not start the server on half-deleted data
            await kill_server(node)
            if node.server is None:
                await remove_data(node)
                node.join_environment.update(self._errors.client.join_environment)
            else:
                await node.server.reset(self._errors.client.join_environment)

    async def _reach(self, removal: _Removal, method: ChangeKind | None, *, member: bool) -> Evidence:
        """Calls `method` on one node after another, until the nodes agree on whether the target is a member."""
        target, deadline_ns = removal.node.name, self._world.now() + STEP_TIMEOUT_S * 1e9
        others = [name for name in self._nodes if name != target]
        # The target comes last. It may be the leader, in a system where only the leader accepts changes.
        candidates, self._last_error = cycle([*others, *([] if member else [target])]), ""
        while True:
            lists = await gather(self._world, {name: self._members(name) for name in others}, name="members")
            known = {name: members for name, members in lists.items() if members is not None}
            if 2 * len(known) > len(others) and all((target in members) == member for members in known.values()):
                return Evidence(effective=True, details={"members": next(iter(known.values()))})
            if self._world.now() > deadline_ns:
                state = "a member" if member else "removed"
                reason = f"the nodes do not agree that {target} is {state}: members() returned {lists}"
                return Evidence(effective=False, reason=reason + self._last_error)
            via = next(candidates)
            members = await self._members(via) if via == target else lists[via]
            if method and members is not None and (target in members) != member:
                method = None if await self._request(removal, via, method) else method
            await self._world.sleep(POLL_INTERVAL_S)

    async def _request(self, removal: _Removal, via: str, kind: ChangeKind) -> bool:
        """Returns whether the change was acknowledged."""
        removal.requests.append(change := Change(kind, removal.node.name, via, EventType.OK))
        try:
            await self.request(via, kind, change.node, timeout_s=PROBE_TIMEOUT_S)
        except (Definite, Indefinite) as error:
            change.outcome = EventType.FAIL if isinstance(error, Definite) else EventType.INFO
        return change.is_ok

    async def _members(self, via: str) -> list[str] | None:
        try:
            members = await self._call(via, "members")
        except (Definite, Indefinite):
            return None
        if (
            not isinstance(members, Iterable)
            or isinstance(members, str)
            or not all(isinstance(m, str) for m in members)
        ):
            raise PluginError(f"{BadResult(self._errors.client.members, members, 'a list of node names')}.")
        return sorted(map(str, members))

    async def _call(self, via: str, method: str, *arguments: Any, timeout_s: float = PROBE_TIMEOUT_S) -> Any:
        """Raises Definite or Indefinite, or PluginError for a programming error."""
        try:
            with closing(ClientSession(self._errors, self._nodes[via], timeout_s=timeout_s, session="")) as session:
                return await session.call(method, *arguments)
        except (Definite, Indefinite) as error:
            if arguments or not self._last_error:  # a refused change explains more than an unreachable node
                self._last_error = f"; {method}() failed on {via}: {self._errors.describe(error.__cause__ or error)}"
            raise
        except Exception as error:
            raise PluginError(f"{method}() failed on {via}: {self._errors.describe(error)}.") from error
