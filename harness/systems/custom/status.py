"""Polls a node's status through a user's client."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

import msgspec

from raftstorm.checkers.cluster.node_timelines import COLD_STANDBY
from raftstorm.harness.plugins.declarations import declared_operations
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import PROBE_KEY, READY, Definite, Indefinite, NotLeader, Status
from raftstorm.harness.systems.base_system import try_operation, unavailable
from raftstorm.harness.systems.custom.operations import BadResult
from raftstorm.harness.systems.custom.session import ClientErrors, ClientSession, Denied, NotConnected
from raftstorm.harness.world import World

PROBE_TIMEOUT_S: Final = 5.0
UNASSIGNED: Final = "unassigned"
"""The role of a node that belongs to no replication group."""
LEADER_ROLES: Final = ("leader", "master", "primary")
_ENUM_PREFIX: Final = re.compile(r"^(\w+(\.|::)|(raft_?)?state_?)(?=(leader|follower|(pre_?)?candidate|learner)$)")
"""Libraries print their roles as "StateLeader" or "Role.LEADER"."""


class StatusPoller:
    """Keeps one client per node, since many libraries take longer to connect than a single poll may last."""

    def __init__(self, world: World, node: Node, session: ClientSession, errors: ClientErrors) -> None:
        self._world = world
        self._node = node
        self._session = session
        self._errors = errors
        self._probing: asyncio.Task[Status | Exception | None] | None = None
        self._failure = "timeout"
        self.is_denied = False
        self._in_use = asyncio.Lock()
        """A client handles one call at a time."""
        world.spawn(self._close_with_the_loop(), name=f"status-client-{node.name}")

    async def poll(self, timeout_s: float) -> Status | None:
        """Waits for the probe in progress, or starts one. Raises the client's programming errors."""
        probing = self._probing = self._probing or asyncio.create_task(self._probe())
        await asyncio.wait([probing], timeout=timeout_s)
        result = None
        if probing.done():
            result = probing.result()
            if self._probing is probing:
                self._probing = None
        if isinstance(result, Exception):
            raise result
        return result or await unavailable(self._world, self._node, self._failure)

    async def locate(self, key: str, timeout_s: float) -> str | None:
        with suppress(Definite, Indefinite):
            group = await self.ask("group_of", timeout_s, key)
            return None if group is None else _group_name(self._errors.client.group_of, group)
        return None

    async def ask(self, method: str, timeout_s: float, *arguments: Any) -> Any:
        """Returns what a method of the client returns. Raises Definite or Indefinite if the call fails."""
        try:
            async with asyncio.timeout(timeout_s), self._in_use:
                return await self._session.call(method, *arguments)
        except TimeoutError:
            raise Indefinite("timeout") from None

    async def _probe(self) -> Status | Exception | None:
        has_status = hasattr(self._errors.client, "status")
        try:
            if has_status:
                async with self._in_use:
                    status = self._convert(await self._session.call("status"))
                    if self._node.proxy and status and status.role not in ("leader", READY):
                        self._session.close()
            else:
                await self._try_operation()
                status = Status(id=self._node.name, role=READY)
        except (Definite, Indefinite) as error:
            self._failure = self._errors.describe(error.__cause__) if error.__cause__ else str(error)
            self.is_denied = isinstance(error.__cause__ or error, Denied)
            if isinstance(error, NotLeader) and not self._session.is_connected:
                return Status(id=self._node.name, role=COLD_STANDBY, detail=self._failure)
            if isinstance(error, Definite) and not has_status and not isinstance(error, NotConnected):
                # Healthy followers of some systems reject every operation.
                return Status(id=self._node.name, role="rejecting", detail=self._failure)
            return None
        except Exception as error:
            return error
        self._failure = "timeout" if status else "status() returned None"
        return status

    async def _try_operation(self) -> None:
        client = self._errors.client
        mode = client.read_modes[0]
        for name, operation in declared_operations(client).items():
            if operation.reads_everything:
                await self._session.call(name, PROBE_KEY, **operation.keywords(None, mode))
                return
        await try_operation(self._session, mode)

    def _convert(self, result: object) -> Status | None:
        if result is None:
            return None
        if not isinstance(result, Mapping):
            status = self._convert_role(result)
            return (
                msgspec.structs.replace(status, groups=self._convert_groups(status.groups)) if status.groups else status
            )
        groups = self._convert_groups(result)
        roles = [status.role for status in groups.values()]
        summary = self._convert_role("leader" if "leader" in roles else next(iter(roles), UNASSIGNED))
        return msgspec.structs.replace(summary, groups=groups)

    def _convert_groups(self, groups: Mapping[Any, Any]) -> dict[str, Status]:
        status = self._errors.client.status
        return {_group_name(status, name): self._convert_role(role) for name, role in groups.items()}

    def _convert_role(self, result: object) -> Status:
        status = Status(role=result) if isinstance(result, str) else result
        if not isinstance(status, Status):
            expected = 'a role such as "leader", a Status, a dict of either by group, or None'
            raise BadResult(self._errors.client.status, result, expected)
        name, role = self._node.name, _ENUM_PREFIX.sub("", status.role.lower())
        if role in LEADER_ROLES:
            return msgspec.structs.replace(status, id=name, role="leader", leader=name)
        return msgspec.structs.replace(status, id=name, role=role)

    async def _close_with_the_loop(self) -> None:
        try:
            await self._world.future()
        finally:
            self._session.close()


def _group_name(method: Any, name: object) -> str:
    if not isinstance(name, str | int) or name == "":
        raise BadResult(method, name, "a string or an integer as the name of a group")
    return str(name)
