"""Tracks the promise of failover: writes resume while any one node of a replicated role is away.

A follower that never catches up may answer every request and poll as a healthy one does. It shows only at the next
failover, which never happens. A `Loss` is a fault that stops, pauses or isolates one node, while no other fault
is active. A run uses this to decide how long to hold a fault, and the checker uses it on the stored history.

An outage lasts from one acknowledged write to the next. A request that has been waiting since its beginning proves
nothing about a new one, so only the time until the last failed or waiting write was *sent* counts as proven.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import permutations
from math import inf
from typing import Final

from raftstorm.checkers.cluster.fault_intervals import FaultInterval
from raftstorm.checkers.cluster.node_timelines import LEADER
from raftstorm.checkers.cluster.responses import TIMEOUTS, ResponseClass, WriteEvidence, classify, error_code, is_answer
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.effects import Effect, effects_of
from raftstorm.checkers.promises import FAILOVER, is_promised
from raftstorm.checkers.units import NS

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
    quiet_s: float
    """For how long no fault had been active before. It is infinite for the first fault."""
    since_ns: int
    until_ns: int
    """Writes are known to have failed between these two times."""
    end_ns: float = inf
    """When a write was acknowledged again, or the next event of a fault came."""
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
            f"no write succeeded for {(self.end_ns - self.since_ns) / NS:.0f} s while only {self.node} was away, "
            f"from the {self.fault.kind} fault {self.fault.onset()} (last error: {self.error})"
        )


class Tolerance:
    """`roles` has the role of every node, and `polled_roles` what each has last reported.

    `limit_s` is None if failover is not declared. The other nodes get `catch_up_s` after an earlier fault.
    `pending` is a view of the invocations in flight."""

    def __init__(
        self,
        nodes: Sequence[str],
        roles: Mapping[str, str],
        polled_roles: Mapping[str, str | None],
        pending: Collection[Event],
        limit_s: float | None,
        catch_up_s: float,
        withdrawn: Collection[str],
    ) -> None:
        self._nodes, self._roles, self._polled_roles, self._pending = nodes, roles, polled_roles, pending
        self.limit_s, self.catch_up_s, self._withdrawn = limit_s or inf, catch_up_s, withdrawn
        self.current: Loss | None = None
        self._ended: list[tuple[Loss, float]] = []
        """The long times without a write, each with the length that makes it an outage. Later responses prove it."""
        self._requests: dict[str | None, tuple[Event, float, list[str]]] = {}
        self._evidence = WriteEvidence()
        self._last_writer: str | None = None
        self._has_redirections = self._reports_leader = self._has_changed_members = self._had_fault = False

    @property
    def violations(self) -> list[Loss]:
        return [loss for loss in self.outages if loss.stopped_s >= self.limit_s and loss.quiet_s >= self.catch_up_s]

    @property
    def outages(self) -> list[Loss]:
        """The notable times without a write, other than those that ended within a declared limit."""
        return [loss for loss, notable_s in self._ended if loss.stopped_s >= notable_s]

    def is_promised_for(self, node: str) -> bool:
        return bool(self._peers(node)) and is_promised(self._withdrawn, FAILOVER, node)

    def nodes_away(self, fault: FaultInterval) -> list[str]:
        """Returns the nodes that a fault stops, pauses, or cuts off from all their peers."""
        if fault.effects & STOPPING:
            return fault.names("targets")
        cut = set(fault.names("cut"))
        links = {
            node: {f"{a}->{b}" for peer in self._peers(node) for a, b in permutations((node, peer))}
            for node in self._roles
        }
        return [node for node in links if links[node] and links[node] <= cut]

    def _end_outage(self, time_ns: int, notable_s: float) -> None:
        if (loss := self.current) is not None and time_ns - loss.since_ns >= notable_s * NS:
            self._ended.append((replace(loss, end_ns=time_ns, failed_ns=dict(loss.failed_ns)), notable_s))

    def observe_fault(self, event: Event, quiet_since_ns: int | None) -> None:
        """Takes each event that starts or ends a fault. `quiet_since_ns` is as it was before the event."""
        self._has_changed_members |= Effect.CHANGES_MEMBERSHIP in effects_of(event)
        self._end_outage(event.time, min(NOTABLE_S, self.limit_s))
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
        lost = sole_victims(fault).intersection(self.nodes_away(fault))  # a cut between two nodes isolates both
        node = next((each for each in (*leaders, *fault.names("targets")) if each in lost), None)
        if len(leaders) < 2 and node is not None and self.is_promised_for(node):
            self.current = Loss(fault, node, quiet_s, time_ns, time_ns)

    def observe_write(self, invoke: Event, response: Event) -> None:
        loss, server = self.current, response.served_by or response.node
        if response.error and classify(response) is ResponseClass.REDIRECTED:
            self._has_redirections = True
        if is_served := self._evidence.shows_service(invoke, response):
            self._last_writer = server
        if loss is not None and is_served:
            self._end_outage(response.time, NOTABLE_S if self.limit_s == inf else self.limit_s)
            loss.since_ns = loss.until_ns = response.time
            # An isolated leader may still acknowledge writes.
            loss.has_resumed |= server != loss.node and invoke.time >= loss.fault.onset().latest
        for each in (loss, self._ended[-1][0] if self._ended else None):
            if each is not None and each.since_ns <= invoke.time < each.end_ns:
                self._extend(each, invoke, response)

    def _extend(self, loss: Loss, invoke: Event, response: Event) -> None:
        """Unless the polls show that nobody leads, writes have stopped only if every other node has failed one."""
        is_leaderless = loss is self.current and self._reports_leader and self._leaders() in ([], [loss.node])
        has_failed = response.time < loss.end_ns and not is_answer(response)
        has_waited = min(response.time, loss.end_ns) - invoke.time >= MIN_TIMEOUT_NS
        if not has_waited and not (has_failed and (is_leaderless or error_code(response.error) not in TIMEOUTS)):
            return
        loss.failed_ns[response.node] = max(invoke.time, loss.failed_ns.get(response.node, 0))
        others = (loss.failed_ns.get(node, 0) for node in self._nodes if node != loss.node)
        until_ns = invoke.time if is_leaderless else min(others, default=0)
        loss.slowest_ns = max(loss.slowest_ns, *(response.time - each.time for each in (invoke, *self._pending)))
        if (
            until_ns - loss.until_ns > NOTABLE_S * NS + 3 * loss.slowest_ns
        ):  # nobody tried, so writes may have worked meanwhile
            loss.since_ns = until_ns
        loss.until_ns = max(loss.until_ns, until_ns)
        says_more = classify(response) is not ResponseClass.REDIRECTED or is_leaderless  # than a follower's redirection
        if (response.node != loss.node and says_more) or not loss.error:
            loss.error = (has_failed and response.error) or "no response"

    def _leaders(self) -> list[str]:
        leaders = [node for node, role in self._polled_roles.items() if role == LEADER]
        self._reports_leader |= bool(leaders)
        if self._has_redirections and self._last_writer and not self._reports_leader:
            return [self._last_writer]
        return leaders

    def _peers(self, node: str) -> list[str]:
        return [each for each, role in self._roles.items() if role == self._roles.get(node) and each != node]


def sole_victims(fault: FaultInterval) -> set[str]:
    """Returns each node of which one can say that the fault disturbs only it. A single link has two."""
    if links := [set(link.split("->")) for link in (*fault.names("cut"), *fault.names("links"))]:
        return set.intersection(*links)
    return set(targets) if len(targets := fault.names("targets")) == 1 else set()
