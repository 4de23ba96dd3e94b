"""Tracks the promise of failover: writes resume while any one node of a replicated role is away.

A follower that never catches up may answer every request and poll as a healthy one does. It shows only at the next
failover, which never happens. A `Loss` is a fault that stops, pauses or isolates one node, while no other fault
is active. A run uses this to decide how long to hold a fault, and the checker uses it on the stored history.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from math import inf
from typing import Final

from raftstorm.checkers.cluster.fault_intervals import FaultInterval
from raftstorm.checkers.cluster.node_timelines import LEADER
from raftstorm.checkers.cluster.progress import NS
from raftstorm.checkers.cluster.responses import TIMEOUTS, ResponseClass, WriteEvidence, classify, error_code
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.fault_effects import Effect, effects_of
from raftstorm.checkers.promises import FAILOVER, is_promised

LEADER_VARIANTS: Final = ("leader", "isolate-leader")
"""The variants of faults that take only the leader away."""
STOPPING: Final = frozenset({Effect.STOPS_PROCESS, Effect.PAUSES_PROCESS})
NOTABLE_S: Final = 5.0
MIN_TIMEOUT_NS: Final = 2 * NS
"""A shorter timeout cannot tell a leader that is stuck from one that is slow."""


@dataclass
class Loss:
    fault: FaultInterval
    node: str
    was_leader: bool
    quiet_s: float
    """For how long no fault had been active before. It is infinite for the first fault."""
    since_ns: int
    until_ns: int
    """Writes are known to have failed between these two times."""
    has_resumed: bool = False
    slowest_ns: int = 0
    error: str = ""
    failed_ns: dict[str | None, int] = field(default_factory=dict)
    """When the last write that failed was sent through each node."""

    @property
    def stopped_s(self) -> float:
        return (self.until_ns - self.since_ns) / NS

    def describe(self) -> str:
        return (
            f"no write succeeded for {self.stopped_s:.0f} s while only {self.node} was away, from the "
            f"{self.fault.kind} fault {self.fault.onset()} (last error: {self.error})"
        )


class Tolerance:
    """`roles` has the role of every node, and `polled_roles` what each has last reported.

    `limit_s` is None if failover is not declared. The other nodes get `catch_up_s` after an earlier fault."""

    def __init__(
        self,
        nodes: Sequence[str],
        roles: Mapping[str, str],
        polled_roles: Mapping[str, str | None],
        limit_s: float | None,
        catch_up_s: float,
        withdrawn: Collection[str],
    ) -> None:
        self._nodes, self._roles, self._polled_roles = nodes, roles, polled_roles
        self.limit_s, self.catch_up_s, self._withdrawn = limit_s or inf, catch_up_s, withdrawn
        self.current: Loss | None = None
        self.outages: list[Loss] = []
        """The notable times without a write, other than those that ended within a declared limit."""
        self._tolerated: set[bool] = set()
        """The values of `was_leader` of the losses during which writes resumed."""
        self._requests: dict[str | None, tuple[Event, float, list[str]]] = {}
        self._evidence = WriteEvidence()
        self._last_writer: str | None = None
        self._has_redirections = self._reports_leader = self._has_changed_members = self._had_fault = False

    @property
    def violations(self) -> list[Loss]:
        return [loss for loss in self.outages if loss.stopped_s >= self.limit_s and loss.quiet_s >= self.catch_up_s]

    @property
    def why_unchecked(self) -> str:
        if self.outages:
            return f"writes stopped without {self.outages[0].node}, but that was no proof"
        if self._has_changed_members and not self._tolerated:
            return "the membership changed"
        return "" if self._tolerated else "no fault took just one node away for long enough, without other faults"

    @property
    def has_spared_leader(self) -> bool:
        return self._reports_leader and True not in self._tolerated

    def observe_fault(self, event: Event, quiet_since_ns: int | None) -> None:
        """Takes each event that starts or ends a fault. `quiet_since_ns` is as it was before the event."""
        self._has_changed_members |= Effect.CHANGES_MEMBERSHIP in effects_of(event)
        if self.current is not None and self.current.stopped_s >= min(NOTABLE_S, self.limit_s):
            self.outages.append(self.current)
        had_fault, self._had_fault = self._had_fault, True
        request, self._requests, self.current = self._requests.get(event.fault), {}, None
        if event.fault is None or self._has_changed_members:
            return
        if event.type is EventType.INVOKE and quiet_since_ns is not None:
            self._requests[event.fault] = (
                event,
                (event.time - quiet_since_ns) / NS if had_fault else inf,
                self._leaders(),
            )
        elif event.type is EventType.OK and request is not None:
            begin, quiet_s, leaders = request
            self._begin(FaultInterval(event.fault, event.f, begin, event), event.time, quiet_s, leaders)

    def _begin(self, fault: FaultInterval, time_ns: int, quiet_s: float, leaders: Sequence[str]) -> None:
        if len(leaders) > 1 or (node := self._lost_node(fault, leaders)) is None:
            return
        is_aimed_at_leader = str(fault.details.get("variant")).partition("@")[0] in LEADER_VARIANTS
        if self._peers(node) and is_promised(self._withdrawn, FAILOVER, node):
            self.current = Loss(fault, node, node in leaders or is_aimed_at_leader, quiet_s, time_ns, time_ns)

    def observe_write(self, invoke: Event, response: Event) -> None:
        loss, server = self.current, response.served_by or response.node
        self._has_redirections |= classify(response) is ResponseClass.REDIRECTED
        if is_served := self._evidence.shows_service(invoke, response):
            self._last_writer = server
        if loss is None or invoke.time < loss.since_ns:
            return
        if is_served:
            if loss.stopped_s >= (NOTABLE_S if self.limit_s == inf else self.limit_s):
                self.outages.append(replace(loss))
            loss.since_ns = loss.until_ns = response.time
            if server != loss.node:  # an isolated leader may still acknowledge writes
                loss.has_resumed = True
                self._tolerated.add(loss.was_leader)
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
        loss.slowest_ns = max(loss.slowest_ns, response.time - invoke.time)
        if (
            until_ns - loss.until_ns > NOTABLE_S * NS + 3 * loss.slowest_ns
        ):  # nobody tried, so writes may have worked meanwhile
            loss.since_ns = until_ns
        loss.until_ns = max(loss.until_ns, until_ns)
        says_more = classify(response) is ResponseClass.FAILED or is_leaderless  # than a follower's redirection
        if (response.node != loss.node and says_more) or not loss.error:
            loss.error = response.error or "no response"

    def _leaders(self) -> list[str]:
        leaders = [node for node, role in self._polled_roles.items() if role == LEADER]
        self._reports_leader |= bool(leaders)
        if self._has_redirections and self._last_writer and not self._reports_leader:
            return [self._last_writer]
        return leaders

    def _peers(self, node: str) -> list[str]:
        return [each for each, role in self._roles.items() if role == self._roles.get(node) and each != node]

    def _lost_node(self, fault: FaultInterval, leaders: Sequence[str]) -> str | None:
        targets, cut = fault.names("targets"), {tuple(link.split("->")) for link in fault.names("cut")}
        if fault.effects & STOPPING:
            return targets[0] if len(targets) == 1 else None
        for node in (*leaders, *targets):
            is_isolated = all({(node, peer), (peer, node)} <= cut for peer in self._peers(node))
            if cut and is_isolated and all(node in link for link in cut):
                return node
        return None
