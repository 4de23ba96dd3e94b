"""Observes a simulated cluster and counts the situations that the detectors recognize."""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from benchmarks.situations.clients import ClientDetector
from benchmarks.situations.detector import ClusterView, DeliveryHook, SendHook, StepState
from benchmarks.situations.elections import ElectionDetector
from benchmarks.situations.leadership import LeadershipDetector
from benchmarks.situations.logs import LogDetector
from benchmarks.situations.membership import MembershipDetector
from raftstorm.harness.batch.simulation_task import DEFAULTS
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.simulation.cluster import CLIENT_PORT, ClientPort, SimulatedCluster
from raftstorm.harness.simulation.machine import Machine
from raftstorm.harness.simulation.simulate import simulate
from raftstorm.node_image.raft import Role


class Situations:
    """A cluster observer. `counts` counts the occurrences of each situation."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self._messages: dict[int, Any] = {}
        self._last_states: dict[str, StepState] = {}
        self._delivery_hooks = defaultdict[type, list[DeliveryHook]](list)
        self._send_hooks = defaultdict[type, list[SendHook]](list)

    def attach(self, cluster: SimulatedCluster) -> None:
        self._view = view = ClusterView(cluster)
        self._detectors = [
            detector(view)
            for detector in (ElectionDetector, LogDetector, LeadershipDetector, MembershipDetector, ClientDetector)
        ]
        for one in self._detectors:
            for kind, on_delivery in one.delivery_hooks.items():
                self._delivery_hooks[kind].append(on_delivery)
            for kind, on_send in one.send_hooks.items():
                self._send_hooks[kind].append(on_send)
        for name, machine in cluster.machines.items():
            cluster.ports[name] = port = ObservedPort(machine, self._on_request)
            cluster.world.put(name, CLIENT_PORT, port)

    def sent(self, number: int, sender: str, to: str, message: Any) -> None:
        self._messages[number] = message
        raft = self._view.rafts[sender]
        self._count(on_send(raft, message) for on_send in self._send_hooks[type(message)])

    def lost(self, number: int, sender: str, to: str) -> None:
        pass

    def delivered(self, number: int, sender: str, to: str) -> None:
        """Runs the detectors before the recipient handles the message."""
        machine = self._view.machines[to]
        if machine.node is None or machine.paused:
            return
        message, raft = self._messages[number], machine.node.raft
        self._count(on_delivery(sender, machine, raft, message) for on_delivery in self._delivery_hooks[type(message)])

    def on_event(self, node: str, event: str, **fields: Any) -> None:
        machine = self._view.machines[node]
        if event == "start":
            raft = self._view.start(machine)
            self._last_states[node] = StepState(raft.term, raft.role, raft.commit)
            self._count(detector.on_start(machine, raft) for detector in self._detectors)
        elif event == "crash" and node in self._last_states:
            last = self._last_states.pop(node)
            self._count(detector.on_exit(self._view.rafts[node], last) for detector in self._detectors)
        elif event == "role":
            last, self._last_states[node] = (
                self._last_states[node],
                StepState(fields["term"], Role(fields["role"]), fields["commit"]),
            )
            self._count(detector.on_change(self._view.rafts[node], last) for detector in self._detectors)

    def _on_request(self, machine: Machine, request: Mapping[str, Any]) -> None:
        if machine.node is not None and not machine.paused:
            raft = machine.node.raft
            self._count(detector.on_request(machine, raft, request) for detector in self._detectors)

    def _count(self, detected: Iterable[Iterable[str]]) -> None:
        for rules in detected:
            for rule in rules:
                self.counts[rule] += 1


class ObservedPort(ClientPort):
    """`callback` gets every request before the node does."""

    def __init__(self, machine: Machine, callback: Callable[[Machine, Mapping[str, Any]], None]) -> None:
        super().__init__(machine)
        self._callback = callback

    def requested(self, connection: int, line: bytes) -> None:
        self._callback(self._machine, json.loads(line))
        super().requested(connection, line)


def count_situations(seed: int) -> Counter[str]:
    """Counts the situations in the full-size swarm run with this seed."""
    situations = Situations()
    simulate(read_plan({**DEFAULTS, "swarm": True, "seed": seed}), observer=situations)
    return situations.counts
