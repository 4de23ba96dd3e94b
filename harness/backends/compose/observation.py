"""Checks what was guessed from a compose file against the stack while it starts.

1. Watch the nodes' sockets and exits, and *probe* their ports by running the user's client against them. The guessed
   ports come first. The other candidates are probed only if the client keeps failing.
2. Compare that with the guess. Clients may need other ports. A node may be an *outsider*, such as a job or a tool,
   which should get no faults. A supposed outsider may be a *missed node*, to which other nodes connect.
3. Correct the guess. A running cluster's topology never changes, so WrongGuess carries a `--services` that leaves
   nothing open, and the stack starts again.

Nodes on which the client fails may just be slow to start. They keep their clients for the whole start-up timeout.

Nodes are judged in *groups*, which share a role and a name apart from its number, since followers may reject a client.
Suppose that db1 and db2 were guessed to serve on port 7000, and listen on 7001 too. If the client works only on
db1:7001, and the node `load` exits with code 0, then the stack starts again with `--services db1:7001,db2:7001`.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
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
class _Observations:
    """What was guessed about the nodes, and what has been seen so far. Nodes are given by name."""

    guessed_ports: Mapping[str, int]
    """Only the nodes that are believed to serve clients have one."""
    candidate_ports: Mapping[str, Sequence[int]]
    sockets: dict[str, Sockets]
    exit_codes: dict[str, int] = field(default_factory=dict)
    probe_results: dict[tuple[str, int], ProbeResult] = field(default_factory=dict)
    """The latest result, by node and port."""

    def ranked_ports(self, name: str) -> list[int]:
        guessed = [self.guessed_ports[name]] if name in self.guessed_ports else []
        return [*guessed, *self.candidate_ports.get(name, ())]

    def works(self, name: str, port: int) -> bool:
        return self.probe_results.get((name, port)) is ProbeResult.WORKS

    def working_ports(self) -> dict[str, int]:
        """Returns the best port on which the client works, for each node that has one."""
        working = {name: [port for port in self.ranked_ports(name) if self.works(name, port)] for name in self.sockets}
        return {name: ports[0] for name, ports in working.items() if ports}

    def results_on_guessed_ports(self) -> dict[str, ProbeResult | None]:
        return {name: self.probe_results.get((name, port)) for name, port in self.guessed_ports.items()}

    def is_failing(self, group: Sequence[str]) -> bool:
        """Returns True for a running group that should serve clients, but does not on any of its guessed ports."""
        all_results = self.results_on_guessed_ports()
        group_results = [all_results[name] for name in group if name in all_results]
        if not group_results or ProbeResult.WORKS in group_results:
            return False
        if ProbeResult.REJECTS in group_results and ProbeResult.WORKS in all_results.values():
            return False  # these are followers, and the leader is in another group
        return any(name not in self.exit_codes for name in group)


@dataclass
class Observer:
    project: Project
    topology: Topology
    containers: Mapping[str, ServiceContainer]
    nodes: Mapping[str, Node]
    candidates: Mapping[str, Sequence[int]]
    """The published ports on which each node might serve clients, best first. Empty if the user has chosen."""
    probe: ClientProbe
    startup_timeout_s: float
    notify: Callable[[str], object]

    def __post_init__(self) -> None:
        self._may_choose_ports = bool(self.candidates)
        self._is_guess_weak = any(node.connection_guessed for node in self.topology)
        """True if the file leaves it uncertain which nodes or ports clients connect to."""
        self._possible_outsiders = doubtful_nodes(self.project, self.topology)
        self._possible_jobs = possible_jobs(self.project, self.topology)
        self._possible_missed_nodes = self.project.guessed
        self._guessed_ports = {name: self.nodes[name].layout.client_port for name in self.topology.client_nodes}
        groups: dict[tuple[str, str], list[str]] = {}
        for node in self.topology:
            groups.setdefault((node.role, stem(node.name)), []).append(node.name)
        self._groups = list(groups.values())
        no_sockets = dict.fromkeys(self.nodes, Sockets())
        self._observed = _Observations(self._guessed_ports, self.candidates, no_sockets)
        self._began, self._has_announced_wait = time.monotonic(), False

    async def check(self, startup: Startup) -> None:
        """Raises WrongGuess if the stack must start again."""
        if self._has_open_questions():
            await startup.wait_started()
            await self._watch(startup)
            await self._compare_with_guess()

    async def check_after_timeout(self) -> None:
        """Raises WrongGuess if a service or a hook has waited in vain, while the client works on other nodes."""
        if self._observed.working_ports() and any(map(self._observed.is_failing, self._groups)):
            await self._compare_with_guess()

    def _has_open_questions(self) -> bool:
        if self._possible_outsiders or self._possible_missed_nodes:
            return True
        if not self._may_choose_ports:
            return False
        has_other_ports = any(set(ports) - {self._guessed_ports.get(name)} for name, ports in self.candidates.items())
        serving_groups = [group for group in self._groups if group[0] in self._guessed_ports]
        return has_other_ports or len(serving_groups) > 1

    # Step 1: watch. Only this step changes `_observed`.

    async def _watch(self, startup: Startup) -> None:
        began = self._began = last_starting = last_not_working = time.monotonic()
        while True:
            now = time.monotonic()
            await self._read_sockets_and_exits()
            if startup.done or now - began > TIMEOUT_S:
                await self._probe_ports(elapsed_s=now - began)
            if not startup.done:
                last_starting = now
            if not self._observed.working_ports():
                last_not_working = now
            if await self._has_seen_enough(startup, up_s=now - last_starting, working_s=now - last_not_working):
                return
            await asyncio.sleep(POLL_INTERVAL_S)

    async def _read_sockets_and_exits(self) -> None:
        sockets = await gather_all([read_sockets(node) for node in self.nodes.values()])
        for name, current in zip(self.nodes, sockets, strict=True):
            self._observed.sockets[name] = current._replace(dialed=current.dialed | self._observed.sockets[name].dialed)
        codes = {name: await self.containers[name].exit_code() for name in self._possible_jobs}
        self._observed.exit_codes = {name: code for name, code in codes.items() if code is not None}

    async def _probe_ports(self, elapsed_s: float) -> None:
        targets = []
        for group in self._groups:
            for name, ports in self._ports_to_try(group, elapsed_s).items():
                open_ports = [port for port in self._observed.sockets[name].listening if port in ports]
                targets += [(name, port) for port in open_ports if not self._observed.works(name, port)]
        results = await asyncio.gather(*(self.probe(self._with_client_port(name, port)) for name, port in targets))
        self._observed.probe_results.update(zip(targets, results, strict=True))

    def _ports_to_try(self, group: Sequence[str], elapsed_s: float) -> dict[str, list[int]]:
        working_nodes = set(self._observed.working_ports())
        guess_timeout_s = TIMEOUT_S if self._is_guess_weak or working_nodes else LONG_TIMEOUT_S
        needs_other_port = self._observed.is_failing(group) or not working_nodes
        if needs_other_port and elapsed_s > guess_timeout_s:
            return {name: self._observed.ranked_ports(name) for name in group}
        if working_nodes.isdisjoint(group):
            return {name: [self._guessed_ports[name]] for name in group if name in self._guessed_ports}
        return {}

    def _with_client_port(self, name: str, port: int) -> Node:
        node = self.nodes[name]
        layout = replace(node.layout, client_port=port, supporting_ports=None)
        return replace(node, port=node.resolve(name, port)[1], layout=layout)

    async def _has_seen_enough(self, startup: Startup, *, up_s: float, working_s: float) -> bool:
        """Decides when to stop. Start-up ended `up_s` ago, and the client first worked somewhere `working_s` ago."""
        observed = self._observed
        if not observed.working_ports():
            client_has_bug = ProbeResult.BROKEN in observed.results_on_guessed_ports().values()
            return up_s > 2 * (TIMEOUT_S if client_has_bug else LONG_TIMEOUT_S)
        is_late = time.monotonic() - self._began > self.startup_timeout_s
        if not is_late and await self._is_any_starting():
            return False
        if failing_groups := [group for group in self._groups if observed.is_failing(group)]:
            if working_s <= max(map(self._timeout_of_failing_s, failing_groups)):
                return False
            return is_late or self._work_on_other_ports(failing_groups)
        if startup.done:
            return True
        # A finished job or a missed node means that the stack starts again, so its start-up need not end.
        return 0 in observed.exit_codes.values() or bool(await self._find_missed_nodes())

    def _work_on_other_ports(self, groups: Sequence[Sequence[str]]) -> bool:
        working = self._observed.working_ports()
        awaited = [name for group in groups if working.keys().isdisjoint(group) for name in group]
        if awaited and not self._has_announced_wait:
            self._has_announced_wait = True
            self.notify(f"waiting up to {self.startup_timeout_s:g} s for the client to work on {', '.join(awaited)}")
        return not awaited

    async def _is_any_starting(self) -> bool:
        """Returns True while a doubtful node is at work and listens on no port. It may yet listen, call or finish."""
        judged_by_traffic = () if self.project.application else self._possible_outsiders
        silent = {name for name in judged_by_traffic if not self._observed.sockets[name].dialed}
        if time.monotonic() - self._began > LONG_TIMEOUT_S:  # a tool such as cron stays so, but a server may be slow
            silent = {name for name in silent if any(self._same_image(name, each) for each in {*self.nodes} - silent)}
        running = (self._possible_jobs | silent) - self._observed.exit_codes.keys()
        not_listening = [name for name in running if not self._observed.sockets[name].listening]
        return not all([await self.containers[name].is_idle() for name in not_listening])

    def _timeout_of_failing_s(self, group: Sequence[str]) -> float:
        name = next(name for name in group if name in self._guessed_ports)
        listening = self._observed.sockets[name].listening
        # A proxy closes connections until its health check has found the primary.
        fails = self._observed.results_on_guessed_ports()[name] is ProbeResult.FAILS
        if not listening or (fails and self.nodes[name].proxy):
            return LONG_TIMEOUT_S
        is_port_plausible = self._guessed_ports[name] in (*listening, *find_ports(self.project, name).listed)
        return LONG_TIMEOUT_S if is_port_plausible and not self._is_guess_weak else TIMEOUT_S

    async def _find_missed_nodes(self) -> list[str]:
        """Returns the services that were taken for outsiders, but to which nodes connect."""
        dialed = {address for sockets in self._observed.sockets.values() for address in sockets.dialed}
        return [name for name in self._possible_missed_nodes if await self._address(name) in dialed]

    async def _address(self, name: str) -> str:
        if name in self.nodes:
            return self.nodes[name].peer_address.rpartition(":")[0]
        networks = (await self.containers[name].inspect())["NetworkSettings"]["Networks"] or {}
        return str(next((network["IPAddress"] for network in networks.values()), ""))

    # Step 2: compare.

    async def _compare_with_guess(self) -> None:
        finished = [group for group in self._groups if all(self._observed.exit_codes.get(name) == 0 for name in group)]
        jobs = {name: "a job, which exited with code 0" for group in finished for name in group}
        guess_without_jobs = {name: port for name, port in self._guessed_ports.items() if name not in jobs}
        if not self._observed.working_ports():  # then only the exits of jobs prove anything
            if jobs:
                raise self._correction(guess_without_jobs, outsiders=jobs, missed_nodes=[])
            return
        chosen_ports = self._choose_ports() if self._may_choose_ports else {}
        ports = chosen_ports or guess_without_jobs
        # Traffic proves nothing about an application, whose services may talk only under load.
        outsiders = jobs if self.project.application else await self._find_outsiders(ports) | jobs
        missed_nodes = await self._find_missed_nodes()
        # A server may log a probe of the wrong port as an error. After a new start, that cannot count against it.
        tried_other_ports = any(port != self._guessed_ports.get(name) for name, port in self._observed.probe_results)
        if outsiders or missed_nodes or ports != self._guessed_ports or tried_other_ports:
            raise self._correction(ports, outsiders, missed_nodes)

    def _choose_ports(self) -> dict[str, int]:
        """Returns the nodes that clients should connect to, with their ports."""
        working_ports = self._observed.working_ports()
        serving_roles = self._serving_roles(list(working_ports))
        ports: dict[str, int] = {}
        for group in self._groups:
            group_port = next((working_ports[name] for name in group if name in working_ports), None)
            if group[0] in self._guessed_ports and not self._observed.is_failing(group):  # the guess was right
                unfinished = [name for name in group if self._observed.exit_codes.get(name) != 0]
                ports |= {name: self._guessed_ports[name] for name in unfinished if name in self._guessed_ports}
            elif group_port and self.project.roles[group[0]] in serving_roles:  # another port works
                ports |= {name: working_ports.get(name) or self._follower_port(group_port, name) for name in group}
        return ports

    def _serving_roles(self, working_nodes: Sequence[str]) -> set[str]:
        """Returns the guessed roles on which the client works, or else the largest role on which it does."""
        roles = self.project.roles
        if confirmed_roles := {roles[name] for name in working_nodes if name in self._guessed_ports}:
            return confirmed_roles
        sizes = Counter(roles.values())
        working_roles = [roles[name] for name in working_nodes]
        return {max(reversed(working_roles), key=lambda role: sizes[role])}  # the later one wins a tie

    def _follower_port(self, port: int, name: str) -> int:
        """Chooses the port of a node on which the client fails, given the `port` that works elsewhere in its group."""
        listening = [each for each in self.candidates[name] if each in self._observed.sockets[name].listening]
        return listening[0] if listening and port not in listening else port

    async def _find_outsiders(self, serving: Mapping[str, int]) -> dict[str, str]:
        """Returns the nodes that are not part of the cluster, with the reasons."""
        reasons = {}
        for name in sorted(self._possible_outsiders - set(serving)):
            sockets, others = self._observed.sockets[name], [other for other in self.nodes if other != name]
            if await self._is_needed(name, others):
                continue
            if sockets.contacted.isdisjoint([await self._address(other) for other in others]):
                reasons[name] = "it exchanges no traffic with the cluster"
            elif sockets.listening and sockets.dialed and not any(self._same_image(name, other) for other in others):
                reasons[name] = "a tool, since no node connects to it"
        members = [name for name in self.nodes if name not in reasons]
        return {
            name: why for name, why in reasons.items() if not any(self._same_server(name, each) for each in members)
        }

    def _same_server(self, name: str, member: str) -> bool:
        own, ports = self._observed.sockets[name].listening, self._observed.sockets[member].listening
        is_replica = self.project.roles[name] == self.project.roles[member]
        return bool(ports) and (is_replica or (self._same_image(name, member) and bool(own & ports)))

    async def _is_needed(self, name: str, others: Sequence[str]) -> bool:
        """Returns True if another node has connected to this one, or may do so under load."""
        services, address = self.project.services, await self._address(name)
        if any(address in self._observed.sockets[other].dialed for other in others):
            return True
        is_named = any(name in needs(services[other], services) for other in others)
        has_siblings = [name] not in self._groups
        return bool(self._observed.sockets[name].listening) and (is_named or has_siblings)

    def _same_image(self, one: str, other: str) -> bool:
        return repository(self.project.services[one]) == repository(self.project.services[other])

    # Step 3: correct.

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
                address = f"{name}:{self._guessed_ports[name]}"
                changes.append(f"the client does not work on {address} after {self.startup_timeout_s:g} s")
        changes += [f"{name} gets faults: nodes connect to it" for name in missed_nodes]

        inferred_ports = {node.name: node.client_ports[0] for node in self.topology if node.client_ports}
        selectors = []
        for name in remaining_nodes:
            port = None if inferred_ports.get(name) == ports.get(name) else ports.get(name)  # stated only if necessary
            role = self._explicit_role(name, ports, outsiders)
            selectors.append(str(Selector(name, role, clients=name in ports, port=port)))
        exclusions = [f"-{name}" for name in self.project.excluded]
        return WrongGuess(changes, [*selectors, *missed_nodes, *exclusions], outsiders)

    def _explicit_role(self, name: str, ports: Mapping[str, int], outsiders: Mapping[str, str]) -> str | None:
        """Returns a node's role for `--services`, or None if it would be inferred correctly again."""
        if given := self.project.selected.get(name, Selector(name)).role:
            return given
        role = self.project.roles[name]
        alike = [other for other, its_role in self.project.roles.items() if its_role == role]
        behaviours = {(other in ports, other in outsiders) for other in alike}
        if self._may_choose_ports and len(behaviours) > 1:  # what was taken for one role is several
            return stem(name)
        is_guessed = any(node.name == name and "role" in node.guessed for node in self.topology)
        return role if is_guessed else None
