"""Runs user-defined faults on nodes: shell commands, and methods of the system's client."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Any, Final

import msgspec

from raftstorm.checkers.faults.outcomes import Done, Obstacle
from raftstorm.harness import plugins
from raftstorm.harness.errors import ControlError
from raftstorm.harness.plugins.forms import Unsupported
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.plugins.system import Definite, Indefinite, System
from raftstorm.harness.shell.execution import Details, FaultError, by_name, evidence, on_each, reason
from raftstorm.harness.shell.server import node_pid, with_own_output
from raftstorm.harness.world import World

MAX_OUTPUT_CHARS: Final = 1000
"""The number of trailing output characters kept as evidence per node."""
INACTIVE_EXIT_CODE: Final = 1
"""The exit code with which a probe reports a healed fault. Any other failure is inconclusive."""

MAX_EVIDENCE_CHARS: Final = 1000
POLL_S: Final = 0.05
REFUSED_EXIT_S: Final = 1.0
"""How long to wait for a server to exit although the method claims to have had no effect."""


class ShellCommands:
    """Runs user-defined fault commands on nodes, and tracks each fault until its healing is verified."""

    def __init__(self, world: World, nodes: Sequence[Node], system: System) -> None:
        self._world = world
        self._nodes = by_name(nodes)
        self._system = system
        self._probes: dict[str, tuple[tuple[str, ...], str]] = {}

    async def run(self, names: Collection[str], command: str, *, timeout_s: float = 10.0) -> Evidence:
        return await self._each(names, command, 0, timeout_s)

    async def call_method(
        self,
        names: Collection[str],
        method: str,
        arguments: Mapping[str, Any],
        *,
        timeout_s: float,
        stops: bool = False,
    ) -> Evidence:
        call = partial(stop_with_method if stops else call_method, self._world, self._system, timeout_s=timeout_s)
        calls = {name: call(self._nodes[name], method, arguments) for name in names}
        return await on_each(self._world, calls, name=method)

    async def verify_active(self, fault: str, names: Collection[str], probe: str) -> Evidence:
        self._probes[fault] = (tuple(names), probe)
        return await self._each(names, probe, 0)

    async def verify_inactive(self, fault: str, names: Collection[str], probe: str) -> Evidence:
        result = await self._each(names, probe, INACTIVE_EXIT_CODE)
        if result.effective:
            self._probes.pop(fault, None)
        return result

    async def verify_healed(self) -> Evidence:
        result = {
            fault: await self._each(names, probe, INACTIVE_EXIT_CODE) for fault, (names, probe) in self._probes.items()
        }
        errors = [f"{fault}: {each.reason}" for fault, each in result.items() if not each.effective]
        return evidence({fault: each.details for fault, each in result.items()}, errors)

    async def _each(
        self, names: Collection[str], command: str, expected_code: int, timeout_s: float = 10.0
    ) -> Evidence:
        action = partial(self._run, command=command, expected_code=expected_code, timeout_s=timeout_s)
        return await on_each(self._world, {name: action(self._nodes[name]) for name in names}, name="shell")

    async def _run(self, node: Node, *, command: str, expected_code: int, timeout_s: float) -> Details:
        line = shlex.join(["env", *_environment(node, await node_pid(self._system, node)), "sh", "-c", command])
        result = await node.control.run(with_own_output(line), timeout_s=timeout_s)
        if result.exit_code != expected_code:
            raise FaultError(
                f"{node.name}: `{command}`: {reason(result) if result.exit_code else 'the fault is still active'}"
            )
        return {"exit_code": result.exit_code, "printed": result.stdout.strip()[-MAX_OUTPUT_CHARS:]}


def _environment(node: Node, pid: int | None) -> list[str]:
    """Returns the environment variables that describe a node to a command."""
    layout = node.layout
    variables = {
        "NODE": node.name,
        "PID": "" if pid is None else pid,
        "CLIENT_PORT": layout.client_port,
        "PEER_PORT": layout.peer_port,
        "CONFIG": layout.config,
        "DATA": layout.data,
        "LOGS": layout.logs,
        "PYTHON": layout.python,
    }
    return [f"{name}={value}" for name, value in variables.items()]


# Calls a fault method of a system's client on one node, and turns its outcome into evidence.


async def call_method(
    world: World, system: System, node: Node, method: str, arguments: Mapping[str, Any], *, timeout_s: float
) -> Details:
    """Raises FaultError if the method had no effect, and ControlError if that is unknown."""
    label = f"{node.name}: {method}()"
    try:
        with closing(system.connect(world, node, timeout_s=timeout_s, session=method)) as session:
            if hasattr(session, "call_hook"):  # a user's client, which runs on a thread of its own
                result = await session.call_hook(method, timeout_s, **arguments)
            else:
                result = await getattr(session, method)(**arguments)
    except Unsupported as error:
        raise FaultError(f"{label}: {error}", Done.NOTHING, Obstacle.UNSUPPORTED) from error
    except Definite as error:
        raise FaultError(f"{label}: {_describe(error)}", Done.NOTHING) from error
    except Exception as error:
        raise ControlError(f"{label}: {_describe(error)}") from error
    if result is False:
        raise FaultError(f"{label} returned False", Done.NOTHING)
    return {"returned": _recordable(result)}


async def stop_with_method(
    world: World, system: System, node: Node, method: str, arguments: Mapping[str, Any], *, timeout_s: float
) -> Details:
    """Like `call_method`, but the server's exit is the evidence, since it often precedes the response."""
    if await node_pid(system, node) is None:
        raise FaultError(f"{node.name}: the server is not running", Done.NOTHING)
    failure: Exception = ControlError(f"{node.name}: the server was still running {timeout_s:g} s after {method}()")
    details, wait_s = {}, timeout_s
    try:
        details = await call_method(world, system, node, method, arguments, timeout_s=timeout_s)
    except ControlError as error:
        failure = error
    except FaultError as error:  # a library that retries is refused by the server that it has just stopped
        failure, wait_s = error, REFUSED_EXIT_S
    with suppress(TimeoutError):
        async with world.timeout(wait_s):
            while await node_pid(system, node) is not None:
                await world.sleep(POLL_S)
            return {**details, "exited": True}
    raise failure


def _describe(error: Exception) -> str:
    """Describes the library's own exception, if this one only classifies it."""
    if not isinstance(error, Definite | Indefinite):
        return plugins.describe(error)
    return str(error) if error.__cause__ is None else plugins.describe(error.__cause__)


def _recordable(result: object) -> Any:
    """Returns a result as JSON values. Libraries return types of their own, which are recorded as text."""
    try:
        encoded = msgspec.json.encode(result, enc_hook=str)
    except (TypeError, ValueError, OverflowError, RecursionError):
        return repr(result)[:MAX_EVIDENCE_CHARS]
    if len(encoded) > MAX_EVIDENCE_CHARS:
        return str(result)[:MAX_EVIDENCE_CHARS]
    return msgspec.json.decode(encoded)
