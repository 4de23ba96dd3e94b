"""The user's own commands on nodes, for faults that only one system has: a failpoint, a setting, a compaction."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Sequence
from functools import partial
from typing import Final

from raftstorm.harness.node import Node
from raftstorm.harness.node.capabilities import Evidence
from raftstorm.harness.shell.server import node_pid
from raftstorm.harness.shell.shell import Details, Trouble, by_name, evidence, on_each, reason
from raftstorm.harness.system import System
from raftstorm.harness.world import World

MOST_PRINTED: Final = 1000
"""How many characters of each node's output are kept as evidence: the last ones."""
OVER: Final = 1
"""The exit code of a probe that finds the fault lifted, as `test` and `grep` return when something is not there. Any
other failure is no answer."""


class ShellCommands:
    """A `Shell`. It remembers what is in force until that has been proven to be over."""

    def __init__(self, world: World, nodes: Sequence[Node], system: System) -> None:
        self._world = world
        self._nodes = by_name(nodes)
        self._system = system
        self._probes: dict[str, tuple[tuple[str, ...], str]] = {}

    async def run(self, names: Collection[str], command: str, *, timeout_s: float = 10.0) -> Evidence:
        return await self._each(names, command, 0, timeout_s)

    async def in_force(self, fault: str, names: Collection[str], probe: str) -> Evidence:
        self._probes[fault] = (tuple(names), probe)
        return await self._each(names, probe, 0)

    async def lifted(self, fault: str, names: Collection[str], probe: str) -> Evidence:
        found = await self._each(names, probe, OVER)
        if found.effective:
            self._probes.pop(fault, None)
        return found

    async def verify_healed(self) -> Evidence:
        found = {fault: await self._each(names, probe, OVER) for fault, (names, probe) in self._probes.items()}
        troubles = [f"{fault}: {each.trouble}" for fault, each in found.items() if not each.effective]
        return evidence({fault: each.details for fault, each in found.items()}, troubles)

    async def _each(self, names: Collection[str], command: str, hoped: int, timeout_s: float = 10.0) -> Evidence:
        act = partial(self._run, command=command, hoped=hoped, timeout_s=timeout_s)
        return await on_each(self._world, {name: act(self._nodes[name]) for name in names}, name="shell")

    async def _run(self, node: Node, *, command: str, hoped: int, timeout_s: float) -> Details:
        line = shlex.join(["env", *_known(node, await node_pid(self._system, node)), "sh", "-c", command])
        finished = await node.control.run(line, timeout_s=timeout_s)
        if finished.exit_code != hoped:
            raise Trouble(f"{node.name}: `{command}`: {reason(finished) if finished.exit_code else 'it still holds'}")
        return {"exit_code": finished.exit_code, "printed": finished.stdout.strip()[-MOST_PRINTED:]}


def _known(node: Node, pid: int | None) -> list[str]:
    """What a command can find out about its node, as variables."""
    layout = node.layout
    known = {
        "NODE": node.name,
        "PID": "" if pid is None else pid,
        "CLIENT_PORT": layout.client_port,
        "PEER_PORT": layout.peer_port,
        "CONFIG": layout.config,
        "DATA": layout.data,
        "LOGS": layout.logs,
        "PYTHON": layout.python,
    }
    return [f"{name}={value}" for name, value in known.items()]
