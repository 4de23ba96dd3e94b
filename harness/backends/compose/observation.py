"""Checks what was inferred from a compose file against the stack while it starts.

Three things are observed: which nodes exit with code 0, where the user's client works, and which services connect to
which. Only what `--services` and `client_ports` leave open is checked. The topology of a cluster never changes, so a
wrong guess raises WrongGuess with a `--services` that leaves nothing open, and the stack starts again.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from raftstorm.harness.backends.compose.container import ServiceContainer
from raftstorm.harness.backends.compose.ports import find_ports
from raftstorm.harness.backends.compose.project import Project
from raftstorm.harness.backends.compose.roles import needs, stem
from raftstorm.harness.backends.compose.software import repository
from raftstorm.harness.backends.compose.startup import Startup
from raftstorm.harness.backends.compose.topology import doubtful_nodes
from raftstorm.harness.backends.uncancellable_tasks import gather_all
from raftstorm.harness.errors import WrongGuess
from raftstorm.harness.plugins.backend import ClientProbe, ProbeResult
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.topology import Selector, Topology
from raftstorm.harness.shell.sockets import Sockets, read_sockets

POLL_INTERVAL_S: Final = 0.25
TIMEOUT_S: Final = 5.0
"""How long a guess may fail before other ports are tried, and again once the client works somewhere else."""
LONG_TIMEOUT_S: Final = 20.0
"""The same where a slow start is the more likely reason."""


@dataclass
class Observer:
    project: Project
    topology: Topology
    containers: Mapping[str, ServiceContainer]
    nodes: Mapping[str, Node]
    candidates: Mapping[str, Sequence[int]]
    """The published ports on which each node might serve clients, best first."""
    probe: ClientProbe

    def __post_init__(self) -> None:
        self._guess = {name: self.nodes[name].layout.client_port for name in self.topology.client_nodes}
        self._marked = any(node.connection_guessed for node in self.topology)
        self._doubtful = doubtful_nodes(self.project, self.topology)
        self._groups: dict[tuple[str, str], list[str]] = {}
        """The nodes by role and numbered name. One that works speaks for all, as followers may reject the client."""
        for node in self.topology:
            self._groups.setdefault((node.role, stem(node.name)), []).append(node.name)
        self._sockets = dict.fromkeys(self.nodes, Sockets())
        self._results: dict[tuple[str, int], ProbeResult] = {}
        self._exits: dict[str, int | None] = {}

    async def check(self, startup: Startup) -> None:
        """Returns if the guesses hold, or if the client works nowhere. Otherwise raises WrongGuess."""
        others = any(port != self._guess.get(name) for name, ports in self.candidates.items() for port in ports)
        serving = sum(names[0] in self._guess for names in self._groups.values())
        if not (others or self._doubtful or self.project.guessed or (self.candidates and serving > 1)):
            return
        await startup.wait_started()
        await self._watch(startup)
        jobs = [name for names in self._groups.values() if all(self._exits[n] == 0 for n in names) for name in names]
        findings = dict.fromkeys(self._doubtful.intersection(jobs), "a job, which exited with code 0")
        working = self._working()
        ports = self._choose_ports(working) or {n: port for n, port in self._guess.items() if n not in findings}
        if working and self.project.application is None:  # an application's services may talk only under load
            findings = await self._find_outsiders(ports) | findings
        joining = await self._find_members() if working else []
        # A server may log what it was sent on the wrong port as an error, which must not count against it.
        disturbed = any(port != self._guess.get(name) for name, port in self._results)
        if findings or joining or ports != self._guess or (working and disturbed):
            raise self._correction(ports, findings, joining)

    async def _watch(self, startup: Startup) -> None:
        """Probes until the guess works, the client has worked elsewhere for a while, or nothing will work."""
        began, working_s, starting_s = time.monotonic(), 0.0, 0.0
        while True:
            elapsed_s = time.monotonic() - began
            await self._inspect()
            if startup.done or elapsed_s > TIMEOUT_S:
                await self._try(elapsed_s > (TIMEOUT_S if self._marked or self._working() else LONG_TIMEOUT_S))
            working = self._working()
            working_s, starting_s = working_s if working else elapsed_s, starting_s if startup.done else elapsed_s
            failing = [names for names in self._groups.values() if self._fails(names)]
            if working and not await self._may_be_job(elapsed_s - working_s):
                timeout_s = TIMEOUT_S if all(map(self._seems_misjudged, failing)) else LONG_TIMEOUT_S
                restarts = 0 in self._exits.values() or await self._find_members()
                if (elapsed_s - working_s > timeout_s) if failing else (startup.done or restarts):
                    return
            broken = ProbeResult.BROKEN in (self._results.get(each) for each in self._guess.items())
            if not working and elapsed_s - starting_s > (2 * TIMEOUT_S if broken else 2 * LONG_TIMEOUT_S):
                return
            await asyncio.sleep(POLL_INTERVAL_S)

    async def _inspect(self) -> None:
        sockets = await gather_all([read_sockets(node) for node in self.nodes.values()])
        for name, now in zip(self.nodes, sockets, strict=True):
            self._sockets[name] = now._replace(dialed=now.dialed | self._sockets[name].dialed)
            may_end = name in self._doubtful and not self.project.services[name].restart_policy.on_success
            self._exits[name] = await self.containers[name].exit_code() if may_end else None

    async def _try(self, elsewhere: bool) -> None:
        """Runs the client against the guessed ports, and against the others of the groups that need one."""
        working, trials = self._working(), []
        for names in self._groups.values():
            searching = elsewhere and (self._fails(names) or not working)
            if working.keys().isdisjoint(names) or searching:
                for name in names:
                    ports = {self._guess.get(name), *(self.candidates.get(name, ()) if searching else ())}
                    trials += [(name, port) for port in self._sockets[name].listening if port in ports]
        trials = [trial for trial in trials if self._results.get(trial) is not ProbeResult.WORKS]
        results = await asyncio.gather(*(self.probe(self._at(*trial)) for trial in trials))
        self._results |= zip(trials, results, strict=True)

    def _at(self, name: str, port: int) -> Node:
        node = self.nodes[name]
        layout = replace(node.layout, client_port=port, supporting_ports=None)
        return replace(node, port=node.resolve(name, port)[1], layout=layout)

    def _working(self) -> dict[str, int]:
        """Returns the best port on which the client works, for each node that has one."""
        works = [trial for trial, result in self._results.items() if result is ProbeResult.WORKS]
        ranked = [(n, port) for n in self.nodes for port in (self._guess.get(n), *self.candidates.get(n, ()))]
        return {name: port for name, port in reversed(ranked) if port and (name, port) in works}

    def _fails(self, names: Sequence[str]) -> bool:
        """Returns True for a running group that should serve clients, but does not on the guessed ports."""
        results = [self._results.get((name, self._guess[name])) for name in names if name in self._guess]
        guess_works = ProbeResult.WORKS in (self._results.get(each) for each in self._guess.items())
        serves = ProbeResult.WORKS in results or (guess_works and ProbeResult.REJECTS in results)
        return bool(results) and not serves and any(self._exits[name] is None for name in names)

    def _seems_misjudged(self, names: Sequence[str]) -> bool:
        name = next(name for name in names if name in self._guess)
        listening, port = self._sockets[name].listening, self._guess[name]
        unrelated = port not in (*listening, *find_ports(self.project, name).listed)
        return bool(listening) and (self._marked or unrelated)

    async def _may_be_job(self, waited_s: float) -> bool:
        """Returns True while a node that listens on no port may yet start to, or finish."""
        quiet = [name for name in self._doubtful if self._exits[name] is None and not self._sockets[name].listening]
        quiet = [name for name in quiet if not self.project.services[name].restart_policy.on_success]
        return waited_s < LONG_TIMEOUT_S and not all([await self.containers[name].is_idle() for name in quiet])

    def _choose_ports(self, working: Mapping[str, int]) -> dict[str, int]:
        """Returns the nodes that clients should connect to, with their ports."""
        if not self.candidates:
            return {}
        ports, roles = dict[str, int](), self.project.roles
        guessed_roles = {roles[name] for name in working if name in self._guess}
        best = max((roles[name] for name in working), key=[*roles.values()].count, default="")
        for (role, _), names in self._groups.items():
            found = [working[name] for name in names if name in working]
            if names[0] in self._guess and not self._fails(names):
                ports |= {name: self._guess[name] for name in names if name in self._guess and self._exits[name] != 0}
            elif found and role in (guessed_roles or {best}):
                for name in names:
                    own = [port for port in self.candidates[name] if port in self._sockets[name].listening]
                    ports[name] = working.get(name) or (found[0] if found[0] in own or not own else own[0])
        return ports if working else {}

    async def _address(self, name: str) -> str:
        if name in self.nodes:
            return self.nodes[name].peer_address.rpartition(":")[0]
        networks = (await self.containers[name].inspect())["NetworkSettings"]["Networks"] or {}
        return str(next((network["IPAddress"] for network in networks.values()), ""))

    async def _find_outsiders(self, serving: Mapping[str, int]) -> dict[str, str]:
        """Returns the nodes that are not part of the cluster, with the reasons.

        One that listens may get traffic only under load, so it stays if it has siblings or another node names it."""
        services, reasons = self.project.services, {}
        for name in sorted(self._doubtful - set(serving)):
            own, address = self._sockets[name], await self._address(name)
            others = [other for other in self.nodes if other != name]
            named = any(name in needs(services[other], services) for other in others)
            if (own.listening and (named or len(self._groups[self.project.roles[name], stem(name)]) > 1)) or any(
                address in self._sockets[other].dialed for other in others
            ):
                continue
            if own.contacted.isdisjoint([await self._address(other) for other in others]):
                reasons[name] = "it exchanges no traffic with the cluster"
            elif own.listening and own.dialed and not any(self._same_image(name, other) for other in others):
                reasons[name] = "a tool, since no node connects to it"
        return reasons

    def _same_image(self, one: str, other: str) -> bool:
        return repository(self.project.services[one]) == repository(self.project.services[other])

    async def _find_members(self) -> list[str]:
        """Returns the services that were taken for outsiders, but to which nodes connect."""
        dialed = {address for sockets in self._sockets.values() for address in sockets.dialed}
        return [name for name in self.project.guessed if await self._address(name) in dialed]

    def _correction(self, ports: Mapping[str, int], outsiders: Mapping[str, str], joining: Sequence[str]) -> WrongGuess:
        roles = {name: role for name, role in self.project.roles.items() if name not in outsiders}
        selection, changes = [], [f"{name} gets no faults: {reason}" for name, reason in outsiders.items()]
        unsure = [node.name for node in self.topology if "role" in node.guessed]
        inferred = {node.name: node.client_ports[0] for node in self.topology if node.client_ports}
        for name, role in roles.items():
            # Nodes that were taken for one role are several if some were no members, or serve no clients.
            alike = [other for other, its_role in self.project.roles.items() if its_role == role]
            split = self.candidates and len({(other in ports, other in outsiders) for other in alike}) > 1
            given = self.project.selected.get(name, Selector(name)).role
            stated = given or (stem(name) if split else role if name in unsure else None)
            port = None if inferred.get(name) == ports.get(name) else ports.get(name)
            selection.append(Selector(name, stated, name in ports, port))
            if name in ports and ports[name] != self._guess.get(name):
                changes.append(f"the client works on {name}:{ports[name]}")
            elif name in self._guess and name not in ports:
                changes.append(f"the client does not work on {name}:{self._guess[name]}")
        changes += [f"{name} gets faults: nodes connect to it" for name in joining]
        entries = [*map(str, selection), *joining, *(f"-{name}" for name in self.project.excluded)]
        return WrongGuess(changes, entries, outsiders)
