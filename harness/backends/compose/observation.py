"""Checks what was inferred from a compose file against the stack while it starts.

Three things are observed: which nodes exit with code 0, where the user's client works, and which services connect to
which. Only what `--services` and `client_ports` leave open is checked. The topology of a cluster never changes, so a
wrong guess raises WrongGuess with a `--services` that leaves nothing open, and the stack starts again.

To *probe* a port is to run the user's client against it. An *outsider* is a service that should get no faults, such as
a job or a tool. A node is *doubtful* if it may turn out to be one.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from raftstorm.harness.backends.compose.container import ServiceContainer
from raftstorm.harness.backends.compose.ports import find_ports
from raftstorm.harness.backends.compose.project import Project
from raftstorm.harness.backends.compose.roles import needs, stem
from raftstorm.harness.backends.compose.software import repository
from raftstorm.harness.backends.compose.startup import Startup
from raftstorm.harness.backends.compose.topology import doubtful_nodes, possible_jobs
from raftstorm.harness.backends.uncancellable_tasks import gather_all
from raftstorm.harness.errors import WrongGuess
from raftstorm.harness.plugins.backend import ClientProbe, ProbeResult
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.topology import Selector, Topology
from raftstorm.harness.shell.sockets import Sockets, read_sockets

POLL_INTERVAL_S: Final = 0.25
TIMEOUT_S: Final = 5.0
"""How long to wait for a failing port if the likely reason is a wrong guess."""
LONG_TIMEOUT_S: Final = 20.0
"""How long to wait for it if the likely reason is a slow start."""


@dataclass
class Observer:
    """Watches a starting stack. A *group* is the nodes of one role whose names differ only in a number."""

    project: Project
    topology: Topology
    containers: Mapping[str, ServiceContainer]
    nodes: Mapping[str, Node]
    candidates: Mapping[str, Sequence[int]]
    """The published ports on which each node might serve clients, best first. Empty if the user has chosen."""
    probe: ClientProbe

    def __post_init__(self) -> None:
        self._guessed_ports = {name: self.nodes[name].layout.client_port for name in self.topology.client_nodes}
        """The port that each node is believed to serve clients on."""
        self._is_guess_weak = any(node.connection_guessed for node in self.topology)
        """True if the file leaves it uncertain which nodes or ports clients connect to."""
        self._doubtful = doubtful_nodes(self.project, self.topology)
        self._possible_jobs = possible_jobs(self.project, self.topology)
        self._groups: dict[tuple[str, str], list[str]] = {}
        """The nodes of each group. It is enough that the client works on one, because followers may reject it."""
        for node in self.topology:
            self._groups.setdefault((node.role, stem(node.name)), []).append(node.name)
        self._sockets = dict.fromkeys(self.nodes, Sockets())
        self._results: dict[tuple[str, int], ProbeResult] = {}
        """The latest result of probing each node and port."""
        self._exit_codes: dict[str, int] = {}
        """The codes of the possible jobs that have exited."""

    async def check(self, startup: Startup) -> None:
        """Raises WrongGuess if the stack must start again."""
        if not self._has_open_questions():
            return
        await startup.wait_started()
        await self._watch(startup)
        jobs = dict.fromkeys(self._finished_jobs(), "a job, which exited with code 0")
        if self._working_ports():
            await self._compare_with_guess(jobs)
        elif jobs:  # if the client works nowhere, only the exits of jobs prove anything
            raise self._correction(self._guess_without(jobs), jobs, missed_nodes=[])

    def _has_open_questions(self) -> bool:
        if self._doubtful or self.project.guessed:
            return True
        has_other_ports = any(set(ports) - {self._guessed_ports.get(name)} for name, ports in self.candidates.items())
        serving_groups = [names for names in self._groups.values() if names[0] in self._guessed_ports]
        return has_other_ports or (bool(self.candidates) and len(serving_groups) > 1)

    def _ranked_ports(self, name: str) -> list[int]:
        guessed = [self._guessed_ports[name]] if name in self._guessed_ports else []
        return [*guessed, *self.candidates.get(name, ())]

    def _working_ports(self) -> dict[str, int]:
        """Returns the best port on which the client works, for each node that has one."""
        working: dict[str, int] = {}
        for name in self.nodes:
            for port in self._ranked_ports(name):
                if self._results.get((name, port)) is ProbeResult.WORKS:
                    working.setdefault(name, port)
        return working

    def _results_of_guess(self, names: Iterable[str]) -> list[ProbeResult | None]:
        return [self._results.get((name, self._guessed_ports[name])) for name in names if name in self._guessed_ports]

    def _is_failing(self, group: Sequence[str]) -> bool:
        """Returns True for a running group that should serve clients, but does not on the guessed ports."""
        results = self._results_of_guess(group)
        if not results or ProbeResult.WORKS in results:
            return False
        if ProbeResult.REJECTS in results and ProbeResult.WORKS in self._results_of_guess(self.nodes):
            return False  # these are followers, and the leader is in another group
        return any(name not in self._exit_codes for name in group)

    async def _watch(self, startup: Startup) -> None:
        """Probes until the guess works, the client has worked elsewhere for a while, or nothing will work."""
        began = last_seen_starting = last_seen_failing = time.monotonic()
        while True:
            now = time.monotonic()
            await self._inspect()
            if startup.done or now - began > TIMEOUT_S:
                await self._probe_ports(is_guess_overdue=now - began > self._guess_timeout_s())
            if not startup.done:
                last_seen_starting = now
            if self._working_ports():
                if await self._has_seen_enough(now - last_seen_failing, startup):
                    return
            else:
                last_seen_failing = now
                if now - last_seen_starting > self._give_up_timeout_s():
                    return
            await asyncio.sleep(POLL_INTERVAL_S)

    def _guess_timeout_s(self) -> float:
        """Returns how long to probe only the guessed ports."""
        return TIMEOUT_S if self._is_guess_weak or self._working_ports() else LONG_TIMEOUT_S

    def _give_up_timeout_s(self) -> float:
        """Returns how long to keep probing after startup while the client works nowhere."""
        return 2 * TIMEOUT_S if ProbeResult.BROKEN in self._results_of_guess(self.nodes) else 2 * LONG_TIMEOUT_S

    async def _has_seen_enough(self, working_s: float, startup: Startup) -> bool:
        """Returns whether to stop probing, now that the client has worked somewhere for `working_s`."""
        if working_s < LONG_TIMEOUT_S and await self._is_possible_job_busy():
            return False
        failing = [names for names in self._groups.values() if self._is_failing(names)]
        if failing:
            return working_s > (TIMEOUT_S if all(map(self._seems_misjudged, failing)) else LONG_TIMEOUT_S)
        # A finished job or a missed node means that the stack starts again, so its start-up need not end.
        has_finished_job = 0 in self._exit_codes.values()
        return startup.done or has_finished_job or bool(await self._find_missed_nodes())

    def _seems_misjudged(self, names: Sequence[str]) -> bool:
        """Returns True if a failing group is more likely to have another port than to be slow to start."""
        name = next(name for name in names if name in self._guessed_ports)
        listening, port = self._sockets[name].listening, self._guessed_ports[name]
        nothing_confirms_port = port not in (*listening, *find_ports(self.project, name).listed)
        return bool(listening) and (self._is_guess_weak or nothing_confirms_port)

    async def _is_possible_job_busy(self) -> bool:
        """Returns True while a possible job is at work and listens on no port. It may yet listen, or finish."""
        running = self._possible_jobs - self._exit_codes.keys()
        not_listening = [name for name in running if not self._sockets[name].listening]
        return not all([await self.containers[name].is_idle() for name in not_listening])

    async def _inspect(self) -> None:
        sockets = await gather_all([read_sockets(node) for node in self.nodes.values()])
        for name, current in zip(self.nodes, sockets, strict=True):
            self._sockets[name] = current._replace(dialed=current.dialed | self._sockets[name].dialed)
        codes = {name: await self.containers[name].exit_code() for name in self._possible_jobs}
        self._exit_codes = {name: code for name, code in codes.items() if code is not None}

    async def _probe_ports(self, *, is_guess_overdue: bool) -> None:
        targets = []
        for name, ports in self._ports_to_try(is_guess_overdue):
            open_ports = [port for port in self._sockets[name].listening if port in ports]
            targets += [(name, port) for port in open_ports if self._results.get((name, port)) is not ProbeResult.WORKS]
        results = await asyncio.gather(*(self.probe(self._with_client_port(name, port)) for name, port in targets))
        self._results.update(zip(targets, results, strict=True))

    def _ports_to_try(self, is_guess_overdue: bool) -> Iterator[tuple[str, list[int]]]:
        """Yields nodes with their ports: at first only the guessed one, and later all if the client keeps failing."""
        working_nodes = set(self._working_ports())
        for group in self._groups.values():
            needs_other_port = self._is_failing(group) or not working_nodes
            if is_guess_overdue and needs_other_port:
                yield from ((name, self._ranked_ports(name)) for name in group)
            elif working_nodes.isdisjoint(group):
                yield from ((name, [self._guessed_ports[name]]) for name in group if name in self._guessed_ports)

    def _with_client_port(self, name: str, port: int) -> Node:
        node = self.nodes[name]
        layout = replace(node.layout, client_port=port, supporting_ports=None)
        return replace(node, port=node.resolve(name, port)[1], layout=layout)

    def _finished_jobs(self) -> Iterator[str]:
        for group in self._groups.values():
            if all(self._exit_codes.get(name) == 0 for name in group):
                yield from group

    async def _compare_with_guess(self, jobs: Mapping[str, str]) -> None:
        ports = self._choose_ports() or self._guess_without(jobs)
        # Traffic proves nothing about an application, whose services may talk only under load.
        outsiders = {} if self.project.application else await self._find_outsiders(ports)
        outsiders |= jobs
        missed_nodes = await self._find_missed_nodes()
        # A server may log a probe of the wrong port as an error. After a new start, that cannot count against it.
        tried_other_ports = any(port != self._guessed_ports.get(name) for name, port in self._results)
        if outsiders or missed_nodes or ports != self._guessed_ports or tried_other_ports:
            raise self._correction(ports, outsiders, missed_nodes)

    def _guess_without(self, jobs: Mapping[str, str]) -> dict[str, int]:
        return {name: port for name, port in self._guessed_ports.items() if name not in jobs}

    def _choose_ports(self) -> dict[str, int]:
        """Returns the nodes that clients should connect to, with their ports, or none if there is no choice."""
        if not self.candidates:
            return {}
        working_ports = self._working_ports()
        ports: dict[str, int] = {}
        for (role, _), group in self._groups.items():
            group_ports = [working_ports[name] for name in group if name in working_ports]
            is_guess_confirmed = group[0] in self._guessed_ports and not self._is_failing(group)
            if is_guess_confirmed:
                unfinished = [name for name in group if self._exit_codes.get(name) != 0]
                ports |= {name: self._guessed_ports[name] for name in unfinished if name in self._guessed_ports}
            elif group_ports and role in self._serving_roles():
                ports |= {name: working_ports.get(name) or self._follower_port(group_ports[0], name) for name in group}
        return ports

    def _serving_roles(self) -> set[str]:
        """Returns the guessed roles on which the client works, or else the largest role on which it does."""
        roles = self.project.roles
        if confirmed_roles := {roles[name] for name in self._working_ports() if name in self._guessed_ports}:
            return confirmed_roles
        sizes = Counter(roles.values())
        working_roles = [roles[name] for name in self._working_ports()]
        return {max(reversed(working_roles), key=lambda role: sizes[role])}  # the later one wins a tie

    def _follower_port(self, port: int, name: str) -> int:
        """Chooses the port of a node on which the client fails, given the `port` that works elsewhere in its group."""
        listening = [each for each in self.candidates[name] if each in self._sockets[name].listening]
        return listening[0] if listening and port not in listening else port

    async def _address(self, name: str) -> str:
        if name in self.nodes:
            return self.nodes[name].peer_address.rpartition(":")[0]
        networks = (await self.containers[name].inspect())["NetworkSettings"]["Networks"] or {}
        return str(next((network["IPAddress"] for network in networks.values()), ""))

    async def _find_outsiders(self, serving: Mapping[str, int]) -> dict[str, str]:
        """Returns the nodes that are not part of the cluster, with the reasons."""
        reasons = {}
        for name in sorted(self._doubtful - set(serving)):
            sockets, others = self._sockets[name], [other for other in self.nodes if other != name]
            if await self._is_needed(name, others):
                continue
            if sockets.contacted.isdisjoint([await self._address(other) for other in others]):
                reasons[name] = "it exchanges no traffic with the cluster"
            elif sockets.listening and sockets.dialed and not any(self._same_image(name, other) for other in others):
                reasons[name] = "a tool, since no node connects to it"
        return reasons

    async def _is_needed(self, name: str, others: Sequence[str]) -> bool:
        """Returns True if another node has connected to this one, or may do so under load."""
        services, address = self.project.services, await self._address(name)
        if any(address in self._sockets[other].dialed for other in others):
            return True
        is_named = any(name in needs(services[other], services) for other in others)
        has_siblings = len(self._groups[self.project.roles[name], stem(name)]) > 1
        return bool(self._sockets[name].listening) and (is_named or has_siblings)

    def _same_image(self, one: str, other: str) -> bool:
        return repository(self.project.services[one]) == repository(self.project.services[other])

    async def _find_missed_nodes(self) -> list[str]:
        """Returns the services that were taken for outsiders, but to which nodes connect."""
        dialed = {address for sockets in self._sockets.values() for address in sockets.dialed}
        return [name for name in self.project.guessed if await self._address(name) in dialed]

    def _correction(
        self, ports: Mapping[str, int], outsiders: Mapping[str, str], missed_nodes: Sequence[str]
    ) -> WrongGuess:
        """Returns the error that starts the stack again, with what was observed as its `--services`."""
        remaining_nodes = [name for name in self.project.roles if name not in outsiders]
        changes = [f"{name} gets no faults: {reason}" for name, reason in outsiders.items()]
        for name in remaining_nodes:
            if name in ports and ports[name] != self._guessed_ports.get(name):
                changes.append(f"the client works on {name}:{ports[name]}")
            elif name in self._guessed_ports and name not in ports:
                changes.append(f"the client does not work on {name}:{self._guessed_ports[name]}")
        changes += [f"{name} gets faults: nodes connect to it" for name in missed_nodes]

        selectors = [str(self._selector(name, ports, outsiders)) for name in remaining_nodes]
        exclusions = [f"-{name}" for name in self.project.excluded]
        return WrongGuess(changes, [*selectors, *missed_nodes, *exclusions], outsiders)

    def _selector(self, name: str, ports: Mapping[str, int], outsiders: Mapping[str, str]) -> Selector:
        """Returns a node's entry for `--services`. It omits a port that would be inferred correctly again."""
        inferred_ports = {node.name: node.client_ports[0] for node in self.topology if node.client_ports}
        port = None if inferred_ports.get(name) == ports.get(name) else ports.get(name)
        return Selector(name, self._explicit_role(name, ports, outsiders), clients=name in ports, port=port)

    def _explicit_role(self, name: str, ports: Mapping[str, int], outsiders: Mapping[str, str]) -> str | None:
        """Returns a node's role for `--services`, or None if it would be inferred correctly again."""
        if given := self.project.selected.get(name, Selector(name)).role:
            return given
        role = self.project.roles[name]
        alike = [other for other, its_role in self.project.roles.items() if its_role == role]
        behaviours = {(other in ports, other in outsiders) for other in alike}
        if self.candidates and len(behaviours) > 1:  # what was taken for one role is several
            return stem(name)
        is_guessed = any(node.name == name and "role" in node.guessed for node in self.topology)
        return role if is_guessed else None
