"""Tracks whether a cluster still tolerates the loss of one node, as it did earlier in the run.

A follower that never catches up may answer every request and poll as a healthy one does. It shows only at the next
failover, which never happens. A `Loss` is a fault that stops, pauses or isolates one node, while no other fault
is active. Once a role has stored a write during the loss of its leader, that is the `precedent` for its later losses
of the same kind. A run uses this to decide how long to hold a fault, and the checker uses it on the stored history.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftstorm.checkers.cluster.fault_intervals import FaultInterval
from raftstorm.checkers.cluster.node_timelines import LEADER
from raftstorm.checkers.cluster.progress import NS
from raftstorm.checkers.cluster.responses import TIMEOUTS, ResponseClass, WriteEvidence, classify, error_code
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.fault_effects import Effect, effects_of

LEADER_VARIANTS: Final = ("leader", "isolate-leader")
"""The variants of faults that take only the leader away."""
STOPPING: Final = frozenset({Effect.STOPS_PROCESS, Effect.PAUSES_PROCESS})
MIN_SUSPICIOUS_S: Final = 3.0
SUSPICIOUS_IN_FAILOVERS: Final = 3
MIN_TIMEOUT_NS: Final = 2 * NS
"""A shorter timeout cannot tell a leader that is stuck from one that is slow."""


@dataclass
class Loss:
    fault: FaultInterval
    node: str
    was_leader: bool
    quiet_s: float
    """For how long no fault had been active before."""
    since_ns: int
    until_ns: int
    """Writes are known to have failed between these two times."""
    precedent: Loss | None = None
    error: str = ""
    failed_ns: dict[str | None, int] = field(default_factory=dict)
    """When the last write that failed was sent through each node."""

    @property
    def stopped_s(self) -> float:
        return (self.until_ns - self.since_ns) / NS

    @property
    def suspicious_s(self) -> float:
        """An outage of this length is far longer than that of the precedent."""
        return max(MIN_SUSPICIOUS_S, SUSPICIOUS_IN_FAILOVERS * (self.precedent or self).stopped_s)

    def describe(self) -> str:
        assert self.precedent is not None
        return (
            f"no write succeeded for {self.stopped_s:.0f} s while only {self.node} was away, from the "
            f"{self.fault.kind} fault {self.fault.onset()} (last error: {self.error}), although writes had resumed "
            f"without the leader {self.precedent.node} during the one {self.precedent.fault.onset()}"
        )


class Tolerance:
    """`roles` has the role of every node, and `polled_roles` what each has last reported."""

    def __init__(
        self, nodes: Sequence[str], roles: Mapping[str, str], polled_roles: Mapping[str, str | None], limit_s: float
    ) -> None:
        self._nodes, self._roles, self._polled_roles, self._limit_s = nodes, roles, polled_roles, limit_s
        self.current: Loss | None = None
        """The active loss, until a write succeeds."""
        self.failures: list[Loss] = []
        """The losses with a precedent during which no write has succeeded within the limit."""
        self._precedents: dict[object, Loss] = {}
        self._requests: dict[str | None, tuple[Event, float, list[str]]] = {}
        self._evidence = WriteEvidence()
        self._last_writer: str | None = None
        self._has_redirections = self._reports_leader = self._has_changed_members = False

    def observe_fault(self, event: Event, quiet_since_ns: int | None) -> None:
        """Takes each event that starts or ends a fault. `quiet_since_ns` is as it was before the event."""
        self._has_changed_members |= Effect.CHANGES_MEMBERSHIP in effects_of(event)
        request, self._requests, self.current = self._requests.get(event.fault), {}, None
        if event.fault is None or self._has_changed_members:
            return
        if event.type is EventType.INVOKE and quiet_since_ns is not None:
            self._requests[event.fault] = event, (event.time - quiet_since_ns) / NS, self._leaders()
        elif event.type is EventType.OK and request is not None:
            begin, quiet_s, leaders = request
            self._begin(FaultInterval(event.fault, event.f, begin, event), event.time, quiet_s, leaders)

    def _begin(self, fault: FaultInterval, time_ns: int, quiet_s: float, leaders: Sequence[str]) -> None:
        if len(leaders) > 1 or (node := self._lost_node(fault, leaders)) is None:
            return
        is_aimed_at_leader = str(fault.details.get("variant")).partition("@")[0] in LEADER_VARIANTS
        loss = Loss(fault, node, node in leaders or is_aimed_at_leader, quiet_s, time_ns, time_ns)
        if loss.was_leader or len(self._peers(node)) > 1:  # a leader may need its only follower by design
            self.current, loss.precedent = loss, self._precedents.get(self._kind_of(loss))
        if loss.precedent is not None:
            self.failures.append(loss)

    def observe_write(self, invoke: Event, response: Event) -> None:
        loss, server = self.current, response.served_by or response.node
        self._has_redirections |= classify(response) is ResponseClass.REDIRECTED
        if is_served := self._evidence.shows_service(invoke, response):
            self._last_writer = server
        if loss is None or invoke.time < loss.since_ns:
            return
        if is_served and server != loss.node:
            self.current = None
            if loss.precedent is not None and loss.stopped_s < self._limit_s:
                self.failures.pop()
            elif loss.was_leader and self._peers(loss.node):
                loss.until_ns = response.time
                self._precedents.setdefault(self._kind_of(loss), loss)
        elif is_served:  # an isolated leader still acknowledges writes
            loss.since_ns = loss.until_ns = response.time
        elif classify(response) in (ResponseClass.FAILED, ResponseClass.REDIRECTED):
            self._extend(loss, invoke, response)

    def _extend(self, loss: Loss, invoke: Event, response: Event) -> None:
        """Unless the polls show that nobody leads, writes have stopped only if every other node has failed one."""
        is_leaderless = self._reports_leader and self._leaders() in ([], [loss.node])
        is_short_timeout = error_code(response.error) in TIMEOUTS and response.time - invoke.time < MIN_TIMEOUT_NS
        if is_short_timeout and not is_leaderless:
            return
        loss.failed_ns[response.node] = invoke.time
        others = (loss.failed_ns.get(node, 0) for node in self._nodes if node != loss.node)
        until_ns = invoke.time if is_leaderless else min(others, default=0)
        if until_ns - loss.until_ns > self._limit_s * NS / 2:  # nobody tried, so writes may have worked meanwhile
            loss.since_ns = until_ns
        loss.until_ns = max(loss.until_ns, until_ns)
        if response.node != loss.node or not loss.error:
            loss.error = response.error or "no response"

    def _leaders(self) -> list[str]:
        leaders = [node for node, role in self._polled_roles.items() if role == LEADER]
        self._reports_leader |= bool(leaders)
        if self._has_redirections and self._last_writer and not self._reports_leader:
            return [self._last_writer]
        return leaders

    def _peers(self, node: str) -> list[str]:
        return [each for each, role in self._roles.items() if role == self._roles.get(node) and each != node]

    def _kind_of(self, loss: Loss) -> object:
        return self._roles.get(loss.node), loss.fault.kind, len(loss.fault.names("cut"))

    def _lost_node(self, fault: FaultInterval, leaders: Sequence[str]) -> str | None:
        targets, cut = fault.names("targets"), {tuple(link.split("->")) for link in fault.names("cut")}
        if fault.effects & STOPPING:
            return targets[0] if len(targets) == 1 else None
        for node in (*leaders, *targets):
            is_isolated = all({(node, peer), (peer, node)} <= cut for peer in self._peers(node))
            if cut and is_isolated and all(node in link for link in cut):
                return node
        return None
