"""Sends the requests that a user types in a live run on real nodes (`ask`)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import closing
from typing import Any, Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.session import RawRequests, supports
from raftstorm.harness.plugins.system import Registers, Response
from raftstorm.harness.simulation.interactive_client import SESSION, UserClient
from raftstorm.harness.world import World

TIMEOUT_S: Final = 5.0
_REGISTER_REQUESTS: Final = {"read": {"key"}, "write": {"key", "value"}, "cas": {"key", "expected", "new"}}
_OPTIONS: Final = {"op", "mode", "min_index", "timeout_s"}


class RealClient(UserClient):
    """The bundled node takes every request of its protocol. Other systems take those on registers."""

    def __init__(self, world: World, plan: Plan, nodes: Sequence[Node]) -> None:
        super().__init__(plan.workloads)
        self._world = world
        self._system = plan.system
        self._nodes = {node.name: node for node in nodes}
        self._numbers_commands = supports(plan.system, RawRequests)

    async def ask(self, node: str, words: Sequence[str]) -> str:
        """Returns a line for the request and one for its response. Raises BadInput."""
        request = self._parse(words)
        self._check_supported(request)
        sent = self._prepare(node, request)
        return f"{sent}\n{await self._exchange(node, request)}"

    def _check_supported(self, request: Mapping[str, Any]) -> None:
        name, modes = self._system.name, self._system.read_modes
        if request["op"] == "reconfigure":  # the checks would miss the nodes that it removes
            raise BadInput("On real nodes, change the members with a fault: `help membership` lists them.")
        if request["op"] == "read" and request["mode"] not in modes:
            raise BadInput(f"{name} has no {request['mode']} reads: add --mode with {' or '.join(modes)}.")
        if self._numbers_commands:
            return
        if not supports(self._system, Registers):
            raise BadInput(f"`ask` needs a system with read, write and cas, which {name} lacks.")
        if request.keys() - _OPTIONS != _REGISTER_REQUESTS.get(request["op"]):
            raise BadInput(f"{name} takes `read KEY`, `write KEY VALUE` and `cas KEY EXPECTED NEW`.")

    async def _request(self, node: str, request: Mapping[str, Any]) -> Mapping[str, Any]:
        connected = self._system.connect(self._world, self._nodes[node], timeout_s=TIMEOUT_S, session=SESSION)
        with closing(connected) as session:
            if isinstance(session, RawRequests):
                return await session.request(request)
            assert isinstance(session, Registers)
            return await _register_request(session, request)


async def _register_request(session: Registers, request: Mapping[str, Any]) -> dict[str, Any]:
    key = request["key"]
    response: Response
    if request["op"] == "read":
        response = await session.read(key, mode=request["mode"], min_index=request["min_index"])
        fields = {"value": response.value}
    elif request["op"] == "write":
        response = await session.write(key, request["value"])
        fields = {}
    else:
        response = await session.cas(key, request["expected"], request["new"])
        fields = {"matched": response.matched}
    if response.log_index is not None:
        fields["index"] = response.log_index
    return fields
