"""Calls functions in the agents of nodes, and collects the evidence of faults."""

from __future__ import annotations

import shlex
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from typing import Any, Final, ParamSpec, TypeVar, get_type_hints

import msgspec

from raftstorm.checkers.cluster.fault_intervals import LAPSED, TOOK_EFFECT
from raftstorm.checkers.faults.outcomes import Done, Obstacle
from raftstorm.harness.errors import ControlError
from raftstorm.harness.plugins.node import CommandResult, Node
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.plugins.system import System
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather

P = ParamSpec("P")
R = TypeVar("R")

TIMEOUT_S: Final = 30.0
"""A generous timeout for a call or a remote program."""

Details = dict[str, Any]
"""One node's observations, as JSON values by name."""


class FaultError(Exception):
    """A fault could not be injected, verified or healed. The message becomes part of the evidence."""

    def __init__(
        self, message: str, done: Done = Done.UNKNOWN, obstacle: Obstacle | None = None, details: Details | None = None
    ) -> None:
        super().__init__(message)
        self.done = done
        self.obstacle = obstacle
        self.details = {**(details or {}), "trouble": message}


async def call(node: Node, function: Callable[P, R], *arguments: P.args, **_: P.kwargs) -> R:
    """Calls a function of on_nodes/ in a node's agent. Its arguments are positional, and they and its result are JSON.

    Raises FaultError if the function does, and ControlError if the agent is unreachable."""
    return await call_within(TIMEOUT_S, node, function, *arguments, **_)


async def call_within(timeout_s: float, node: Node, function: Callable[P, R], *arguments: P.args, **_: P.kwargs) -> R:
    name = f"{function.__module__}:{function.__name__}"
    result = await node.control.call(node.layout.python, name, arguments, timeout_s=timeout_s)
    if result.error is not None:
        raise FaultError(f"{node.name}: {result.error}")
    value: R = msgspec.convert(result.value, _return_type(function))
    return value


@cache
def _return_type(function: Callable[..., Any]) -> Any:
    return get_type_hints(function)["return"]


@contextmanager
def required(action: str) -> Iterator[None]:
    """Turns the failure of a call into ControlError("Could not {action} on NODE: ..."), for what is no fault."""
    try:
        yield
    except FaultError as error:
        raise ControlError(f"Could not {action} on {error}") from error


async def run(node: Node, command: str, *, input: bytes = b"", timeout_s: float = 10.0) -> str:
    """Returns a shell command's stdout. Raises FaultError if it fails, and ControlError if the node is unreachable."""
    result = await node.control.run(command, input=input, timeout_s=timeout_s)
    if result.exit_code != 0:
        raise FaultError(f"{node.name}: {reason(result)}")
    return result.stdout


def reason(result: CommandResult) -> str:
    """Returns the last line of a failed command's output."""
    lines = (result.stderr or result.stdout).strip().splitlines()
    return lines[-1] if lines else f"exit code {result.exit_code}"


def evidence(details: Mapping[str, Any], errors: Iterable[str]) -> Evidence:
    """Builds evidence that is effective only if there are no errors."""
    messages = list(errors)
    return Evidence(effective=not messages, details=dict(details), reason="; ".join(messages) or None)


def took_effect(world: World, start_ns: int) -> Details:
    """Returns the evidence that dates a step which began at `start_ns` and has just ended."""
    return {TOOK_EFFECT: [start_ns, world.now()]}


async def on_each(
    world: World, actions: Mapping[str, Awaitable[Details]], *, name: str, does: Done = Done.PLANNED
) -> Evidence:
    """Runs an action on each node concurrently. `does` is what an action has done if it succeeds.

    If any action fails, the evidence is marked ineffective but still has every node's details."""
    results = await gather(world, {node: _details_or_error(action) for node, action in actions.items()}, name=name)
    errors = {node: result for node, result in results.items() if isinstance(result, FaultError)}
    result = evidence(results | {node: error.details for node, error in errors.items()}, map(str, errors.values()))
    result.lapsed = "; ".join(each.pop(LAPSED) for each in result.details.values() if LAPSED in each) or None
    if errors:  # a caller that rejects a success for its own reasons leaves open what was done
        result.done = {node: errors[node].done if node in errors else does for node in results}
        result.obstacles = {node: error.obstacle for node, error in errors.items() if error.obstacle}
    return result


class NodeCapability:
    """The base of capabilities that act on each node separately."""

    def __init__(self, world: World, nodes: Iterable[Node], system: System) -> None:
        self._world = world
        self._nodes = by_name(nodes)
        self._system = system

    async def _each(
        self, names: Iterable[str], action: Callable[[Node], Awaitable[Details]], name: str, does: Done = Done.PLANNED
    ) -> Evidence:
        return await on_each(self._world, {node: action(self._nodes[node]) for node in names}, name=name, does=does)


async def _details_or_error(action: Awaitable[Details]) -> Details | FaultError:
    try:
        return await action
    except FaultError as error:
        return error


def by_name(nodes: Iterable[Node]) -> dict[str, Node]:
    return {node.name: node for node in nodes}


def atomic_write_command(path: str, size_bytes: int, *, mode: int = 0o644) -> str:
    """Returns a command that replaces a file with its stdin. It checks the size, as a disconnect looks like EOF."""
    target = shlex.quote(path)
    scratch = f"{target}.$$"
    return (
        f"cat > {scratch} && [ $(wc -c < {scratch}) -eq {size_bytes} ] && chmod {mode:o} {scratch} "
        f"&& mv -f {scratch} {target}"
    )
