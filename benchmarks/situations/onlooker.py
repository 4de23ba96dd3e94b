"""Sees everything in a simulated cluster, and counts what matters."""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from benchmarks.situations.around import Around, Look, LookBack, Told
from benchmarks.situations.clients import Clients
from benchmarks.situations.elections import Elections
from benchmarks.situations.leading import Leading
from benchmarks.situations.logs import Logs
from benchmarks.situations.members import Members
from raftstorm.harness.exploring.trial import DEFAULTS
from raftstorm.harness.run.config.loading import read_plan
from raftstorm.harness.simulation.cluster import CLIENT_PORT, ClientPort, SimulatedCluster
from raftstorm.harness.simulation.machine import Machine
from raftstorm.harness.simulation.simulate import simulate
from raftstorm.node_image.raft import Role


class Situations:
    """An Onlooker. `met`: how often each of RULES mattered."""

    def __init__(self) -> None:
        self.met: Counter[str] = Counter()
        self._messages: dict[int, Any] = {}
        self._told: dict[str, Told] = {}
        self._looks = defaultdict[type, list[Look]](list)
        self._looks_back = defaultdict[type, list[LookBack]](list)

    def attend(self, cluster: SimulatedCluster) -> None:
        self._around = around = Around(cluster)
        self._parts = [part(around) for part in (Elections, Logs, Leading, Members, Clients)]
        for one in self._parts:
            for kind, look in one.looks.items():
                self._looks[kind].append(look)
            for kind, look_back in one.looks_back.items():
                self._looks_back[kind].append(look_back)
        for name, machine in cluster.machines.items():
            cluster.ports[name] = port = OverheardPort(machine, self._asked)
            cluster.world.put(name, CLIENT_PORT, port)

    def sent(self, number: int, sender: str, to: str, message: Any) -> None:
        self._messages[number] = message
        raft = self._around.rafts[sender]
        self._meet(look_back(raft, message) for look_back in self._looks_back[type(message)])

    def lost(self, number: int, sender: str, to: str) -> None:
        pass

    def delivered(self, number: int, sender: str, to: str) -> None:
        """Looked at before its receiver acts on it."""
        machine = self._around.machines[to]
        if machine.node is None or machine.paused:
            return
        message, raft = self._messages[number], machine.node.raft
        self._meet(look(sender, machine, raft, message) for look in self._looks[type(message)])

    def happened(self, node: str, event: str, **facts: Any) -> None:
        machine = self._around.machines[node]
        if event == "start":
            raft = self._around.start(machine)
            self._told[node] = Told(raft.term, raft.role, raft.commit)
            self._meet(part.starts(machine, raft) for part in self._parts)
        elif event == "crash" and node in self._told:
            last = self._told.pop(node)
            self._meet(part.ends(self._around.rafts[node], last) for part in self._parts)
        elif event == "role":
            last, self._told[node] = self._told[node], Told(facts["term"], Role(facts["role"]), facts["commit"])
            self._meet(part.changes(self._around.rafts[node], last) for part in self._parts)

    def _asked(self, machine: Machine, request: Mapping[str, Any]) -> None:
        if machine.node is not None and not machine.paused:
            raft = machine.node.raft
            self._meet(part.is_asked(machine, raft, request) for part in self._parts)

    def _meet(self, told: Iterable[Iterable[str]]) -> None:
        for rules in told:
            for rule in rules:
                self.met[rule] += 1


class OverheardPort(ClientPort):
    """`hear` gets every request before the node does."""

    def __init__(self, machine: Machine, hear: Callable[[Machine, Mapping[str, Any]], None]) -> None:
        super().__init__(machine)
        self._hear = hear

    def requested(self, connection: int, line: bytes) -> None:
        self._hear(self._machine, json.loads(line))
        super().requested(connection, line)


def met(seed: int) -> Counter[str]:
    """In the run of `raftstorm explore` with this seed."""
    situations = Situations()
    simulate(read_plan({**DEFAULTS, "swarm": True, "seed": seed}), witness=situations)
    return situations.met
