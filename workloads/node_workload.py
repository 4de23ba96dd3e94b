"""The base class of a workload for operations that a team has added to its copy of the bundled node.

It declares `operation` methods and a `model`, as a client class does. A client's methods may block, so they run on
threads. These are coroutines that only await `request`, which is why they also work in the simulator.
"""

from __future__ import annotations

import re
from dataclasses import replace
from functools import partial
from inspect import iscoroutinefunction
from typing import Any

from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.declarations import declared_operations, members
from raftstorm.harness.plugins.session import RawRequests
from raftstorm.harness.plugins.system import Definite, Indefinite, Response
from raftstorm.workloads.client import Call
from raftstorm.workloads.custom import declared_workload
from raftstorm.workloads.guarantees import LINEARIZABLE
from raftstorm.workloads.objects import KeyedWorkload


class NodeWorkload:
    """Tests new operations of your copy of the bundled node. Select a subclass with `--workload FILE.py:CLASS`.

    Give it a `model`, and `async` methods with `@operation` that call `request`. The workload is named after the class,
    such as `multi-cas` for `MultiCas`."""

    read_modes = (LINEARIZABLE,)

    def __init__(self, session: RawRequests, is_read_only: bool, min_index: int) -> None:
        self._session = session
        self._is_read_only = is_read_only
        self._min_index = min_index
        self._has_taken_effect = False
        self._index: int | None = None

    async def request(self, op: str, /, **fields: Any) -> dict[str, Any]:
        """Sends a request of the client protocol, and returns the response. An error response ends the operation.

        Updates get the client's session and sequence number. A `read` is linearizable unless it has a `mode`."""
        try:
            response = await self._send(op, fields)
        except Definite as error:
            if self._has_taken_effect:  # this request had no effect, but the operation as a whole did
                raise Indefinite(str(error)) from error
            raise
        self._index = response.get("index")
        return response

    async def _send(self, op: str, fields: dict[str, Any]) -> dict[str, Any]:
        if op == "read":
            return await self._session.query(fields, fields.pop("mode", LINEARIZABLE), self._min_index)
        if self._is_read_only:
            return await self._session.request({"op": op, **fields})
        response = await self._session.command({"op": op, **fields})
        self._has_taken_effect = True
        return response

    async def call(self, method: str, /, *arguments: Any, **keywords: Any) -> Response:
        result = await getattr(self, method)(*arguments, **keywords)
        return result if isinstance(result, Response) else Response(value=result, log_index=self._index)

    @classmethod
    def as_workload(cls) -> KeyedWorkload:
        """Returns the plug-in that the class declares. Raises BadInput."""
        _validate(cls)
        name = re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "-", cls.__name__).lower()
        workload = declared_workload(cls)
        call = partial(_call, cls, workload.call)
        return replace(workload, name=name, prefix=f"{name}-", needs=(RawRequests,), call=call)


async def _call(
    workload: type[NodeWorkload], call_method: Call, session: RawRequests, invocation: Invocation, min_index: int
) -> Response:
    """Performs an operation on a new instance, since operations overlap."""
    return await call_method(workload(session, invocation.read is not None, min_index), invocation, min_index)


def _validate(workload: type[NodeWorkload]) -> None:
    operations = declared_operations(workload)
    if not operations:
        raise BadInput(f"{workload.__name__} has no method with @operation.")
    for name in operations:
        if hasattr(NodeWorkload, name):
            raise BadInput(f"The operation {name}() has a name with a fixed meaning: rename it.")
        if not iscoroutinefunction(getattr(workload, name)):
            raise BadInput(f"The operation {name}() must be an `async def` that awaits self.request().")
    for name, member in members(workload).items():
        if name not in operations and hasattr(member, "contribute"):
            raise BadInput(f"{workload.__name__}.{name} would be ignored: a NodeWorkload has operations and a model.")
    if getattr(workload, "model", None) is None:
        raise BadInput(f"{workload.__name__} needs a `model`, or nothing would check its operations.")
