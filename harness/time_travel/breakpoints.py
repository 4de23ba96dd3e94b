"""The conditions of `run until`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.harness.simulation.in_flight import InFlightMessages
from raftstorm.harness.simulation.inspection import describe_entry
from raftstorm.harness.simulation.interactive_client import InteractiveClient
from raftstorm.harness.simulation.simulate import Simulation

Condition = Callable[[], str | None]
"""Evaluated before each event. Returns a description once the condition holds."""


class Observer:
    """The view of the simulation that breakpoints use."""

    def __init__(self, simulation: Simulation, network: InFlightMessages, client: InteractiveClient) -> None:
        self.cluster = simulation.cluster
        self.outcome = simulation.outcome
        self.network = network
        self.client = client
        self.last_response: Event | None = None
        self.election: Mapping[str, Any] = {}
        """The latest `leader` event."""
        simulation.recorder.subscribe(self._observe)

    def record_election(self, event: Mapping[str, Any]) -> None:
        if event["event"] == "leader":
            self.election = event

    def _observe(self, event: Event) -> None:
        if event.process != NEMESIS and event.type is EventType.OK:
            self.last_response = event

    @property
    def leader(self) -> tuple[str, int] | None:
        """The leader with the highest term, and that term."""
        machine = self.cluster.leader
        return None if machine is None or machine.node is None else (machine.name, machine.node.raft.term)

    @property
    def committed(self) -> tuple[int, int, str]:
        """The highest index that a node knows to be committed, its term, and the node."""
        rafts = [machine.node.raft for machine in self.cluster.running if machine.node is not None]
        return max(((raft.commit, raft.term_at(raft.commit) or 0, raft.id) for raft in rafts), default=(0, 0, ""))


def leader_changes(observer: Observer) -> Condition:
    before = observer.leader

    def check() -> str | None:
        now = observer.leader
        return None if now is None or now == before else f"{now[0]} leads term {now[1]}"

    return check


def response_arrives(observer: Observer) -> Condition:
    """Creates a breakpoint for the response to the user's pending request or, if there is none, to any client's
    request."""
    if observer.client.waiting:
        waiting = observer.client.waiting
        return lambda: observer.client.last_response if observer.client.waiting < waiting else None
    before = observer.last_response

    def check() -> str | None:
        now = observer.last_response
        return None if now is None or now is before else f"{now.node} responded to {describe_operation(now)}"

    return check


def describe_operation(event: Event) -> str:
    """Describes an operation, for example "process 3: write r1 = 5"."""
    what = " ".join(filter(None, [event.f, event.key]))
    return f"process {event.process}: {what}" + ("" if event.value is None else f" = {event.value}")


def entry_commits(observer: Observer) -> Condition:
    before, *_ = observer.committed

    def check() -> str | None:
        index, term, node = observer.committed
        if index <= before:
            return None
        return f"{node} has committed entry {index}: {describe_entry(observer.cluster, index, term)}"

    return check


def message_arrives(observer: Observer) -> Condition:
    """Creates a breakpoint for the next message that reaches a node, or response that reaches the user."""
    before, answered = observer.network.arrived, observer.client.last_response

    def check() -> str | None:
        if observer.client.last_response is not answered:
            return observer.client.last_response
        now = observer.network.arrived
        return None if now is None or now is before else f"{now.sender} -> {now.to}: {now.words}"

    return check


def violation_occurs(observer: Observer) -> Condition:
    before = len(observer.outcome.findings)

    def check() -> str | None:
        new = observer.outcome.findings[before:]
        return new[0].text if new else None

    return check


CONDITIONS: Final[Mapping[str, Callable[[Observer], Condition]]] = {
    "leader changes": leader_changes,
    "response": response_arrives,
    "commit": entry_commits,
    "message": message_arrives,
    "violation": violation_occurs,
}
CONDITION_ABBREVIATIONS: Final = {"leader": "leader changes"}
