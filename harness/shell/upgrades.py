"""Switches nodes between two versions of their server: two executables, or the two images of a managed server."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from raftstorm.checkers.cluster.version_changes import NOT_LAUNCHED, VERSIONS
from raftstorm.harness.on_nodes import executables, files
from raftstorm.harness.on_nodes.executables import NAME_FILE
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence, Version
from raftstorm.harness.plugins.system import ReportsVersion, System, traits
from raftstorm.harness.shell.execution import Details, FaultError, NodeCapability, call, required
from raftstorm.harness.shell.process_faults import ShellProcesses
from raftstorm.harness.shell.server import PROGRAMS
from raftstorm.harness.world import World


def version_directory(node: Node, version: Version) -> str:
    """Returns the directory that holds a version's `NAME_FILE`, and its executable unless that is the installed one."""
    return f"{node.layout.code}/{PROGRAMS}/.{version}"


async def select_executable(node: Node, command: str, version: Version) -> None:
    """Links a version's executable into the directory that comes first on PATH. Raises ControlError."""
    with required("select the executable"):
        await call(node, executables.select, version_directory(node, version), command)


class ShellUpgrades(NodeCapability):
    def __init__(self, world: World, nodes: Sequence[Node], system: System, processes: ShellProcesses) -> None:
        super().__init__(world, [node for node in nodes if node.server is None or node.server.upgradable], system)
        self._processes = processes
        self._selected = dict.fromkeys(self._nodes, Version.OLD)
        self._switching: set[str] = set()
        self._programs: dict[str, str] = {}
        """The name of the executable or image that each node was last seen to have."""
        self._reported: dict[str, str] = {}
        """The version number that servers have reported for each of those names."""

    @property
    def versions(self) -> Mapping[str, Version]:
        return self._selected | dict.fromkeys(self._switching, Version.SWITCHING)

    async def switch(self, names: Collection[str], to: Version) -> Evidence:
        self._switching.update(names)
        await self._each([name for name in self._nodes if name not in self._programs], self._identify, "identify")
        before = self._labels()
        evidence = await self._processes.stop(names)
        if evidence.effective:
            selected = await self._each(names, lambda node: self._select(node, to), "switch")
            evidence = replace(selected, details=evidence.details)
        return replace(evidence, details={**evidence.details, VERSIONS: before})

    async def start(self, names: Collection[str]) -> Evidence:
        evidence = await self._processes.restart(names)
        if evidence.effective:
            self._switching.difference_update(names)
        # A server that runs another file is healthy, so the fault has ended. It only changed no version.
        started = names if evidence.effective else ()
        launch = await self._each(started, lambda node: self._check_launch(node, evidence.details[node.name]), "check")
        await self._each([name for name in names if not launch.details.get(name)], self._identify, "identify")
        unchanged = {} if launch.effective else {NOT_LAUNCHED: launch.reason}
        return replace(evidence, details={**evidence.details, **unchanged, VERSIONS: self._labels()})

    async def verify_healed(self) -> Evidence:
        """Verifies that no node was left between two versions."""
        stuck = ", ".join(sorted(self._switching))
        return Evidence(effective=not stuck, reason=f"{stuck} did not start after a version change" if stuck else None)

    async def _select(self, node: Node, version: Version) -> Details:
        if node.server is not None:
            await node.server.select(version)
        elif (program := traits(self._system).program) is not None:
            await select_executable(node, program.command, version)
        else:
            raise FaultError(f"{node.name}: the system declares no `program`")
        self._selected[node.name] = version
        return {}

    async def _check_launch(self, node: Node, restart: Details) -> Details:
        """Raises FaultError unless the restarted server runs the selected executable."""
        if node.server is not None or (program := traits(self._system).program) is None:
            return {}
        file = f"{PROGRAMS}/{program.command}"
        if not await call(node, executables.was_launched, f"{node.layout.code}/{file}", restart["pid"]):
            raise FaultError(
                f"{node.name} restarted without running the new file: start() must give start_server the command "
                f'"{program.command}", or give an interpreter the path "{file}"'
            )
        return {}

    async def _identify(self, node: Node) -> Details:
        if node.server is not None:
            program = await node.server.image_name()
        else:
            program = await call(node, files.read_text, f"{node.layout.code}/{PROGRAMS}/{NAME_FILE}")
        self._programs[node.name] = program
        system = self._system if node.layout.supporting_ports is None else None
        if isinstance(system, ReportsVersion) and (number := await system.version(self._world, node, timeout_s=1.0)):
            self._reported[program] = number
        return {}

    def _labels(self) -> dict[str, str]:
        return {
            name: f"{self._reported[program]} ({program})" if program in self._reported else program
            for name in self._nodes
            if (program := self._programs.get(name))
        }
