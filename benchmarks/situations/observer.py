"""Observes a simulated cluster and counts the situations that the detectors recognize."""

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
    """A cluster observer. `met` counts the occurrences of each situation."""

    def __init__(self) -> None:
        self.met: Counter[str] = Counter()
        self._messages: dict[int, Any] = {}
        self._last_states: dict[str, Told] = {}
        self._delivery_hooks = defaultdict[type, list[Look]](list)
        self._send_hooks = defaultdict[type, list[LookBack]](list)

    def attach(self, cluster: SimulatedCluster) -> None:
        self._view = view = Around(cluster)
        self._detectors = [detector(view) for detector in (Elections, Logs, Leading, Members, Clients)]
        for one in self._detectors:
            for kind, look in one.looks.items():
                self._delivery_hooks[kind].append(look)
            for kind, look_back in one.looks_back.items():
                self._send_hooks[kind].append(look_back)
        for name, machine in cluster.machines.items():
            cluster.ports[name] = port = OverheardPort(machine, self._on_request)
            cluster.world.put(name, CLIENT_PORT, port)

    def sent(self, number: int, sender: str, to: str, message: Any) -> None:
        self._messages[number] = message
        raft = self._view.rafts[sender]
        self._count(look_back(raft, message) for look_back in self._send_hooks[type(message)])

    def lost(self, number: int, sender: str, to: str) -> None:
        pass

    def delivered(self, number: int, sender: str, to: str) -> None:
        """Runs the detectors before the recipient handles the message."""
        machine = self._view.machines[to]
        if machine.node is None or machine.paused:
            return
        message, raft = self._messages[number], machine.node.raft
        self._count(look(sender, machine, raft, message) for look in self._delivery_hooks[type(message)])

    def on_event(self, node: str, event: str, **facts: Any) -> None:
        machine = self._view.machines[node]
        if event == "start":
            raft = self._view.start(machine)
            self._last_states[node] = Told(raft.term, raft.role, raft.commit)
            self._count(detector.starts(machine, raft) for detector in self._detectors)
        elif event == "crash" and node in self._last_states:
            last = self._last_states.pop(node)
            self._count(detector.ends(self._view.rafts[node], last) for detector in self._detectors)
        elif event == "role":
            last, self._last_states[node] = (
                self._last_states[node],
                Told(facts["term"], Role(facts["role"]), facts["commit"]),
            )
            self._count(detector.changes(self._view.rafts[node], last) for detector in self._detectors)

    def _on_request(self, machine: Machine, request: Mapping[str, Any]) -> None:
        if machine.node is not None and not machine.paused:
            raft = machine.node.raft
            self._count(detector.is_asked(machine, raft, request) for detector in self._detectors)

    def _count(self, detected: Iterable[Iterable[str]]) -> None:
        for rules in detected:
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
    """Counts the situations in the `raftstorm explore` run with this seed."""
    situations = Situations()
    simulate(read_plan({**DEFAULTS, "swarm": True, "seed": seed}), observer=situations)
    return situations.met
