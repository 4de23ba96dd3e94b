"""Tracks which nodes have stopped serving, for the run that waits for them and for the checker that reports them.

A node is *silent* from its first failed request until it next responds. It responds if it serves a request, or rejects
one as a healthy node would: with `not-leader`, or with the error of a standby. A *standby* is a node that failed all
its requests even before the first fault.

Failed status polls also start a silence, which any response to a request ends. A successful poll does not outweigh
failed requests, because a stuck node may well answer polls.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from typing import Final

import msgspec

from raftstorm.checkers.cluster.fault_intervals import FaultInterval, fault_intervals
from raftstorm.checkers.events import FINAL_RESTART, NEMESIS, NOT_LEADER, Event, EventType
from raftstorm.checkers.fault_effects import CRASHES, Effect
from raftstorm.checkers.operations.operation import REJECTIONS

CLUSTER: Final = ""
"""Takes the place of a node's name for the cluster as a whole."""
NO_RECOVERY: Final = "no-recovery"
STUCK_NODE: Final = "stuck-node"
"""The kinds of anomaly for a silence of the cluster, and of one node, that outlasts the limit."""
_CLIENT_BUG: Final = "exception"


class RecoveryTerms(msgspec.Struct, frozen=True):
    """What a system promises about its recovery, as stored under `recovery` in run.json."""

    limit_s: float
    assisted: bool = False
    """True if the system may need what happens only after the main phase: a hook, or a restart after a planned exit."""
    durable: bool = True
    """False if a node may be unable to rejoin after a crash."""
    work_limit_s: float | None = None
    """How long accepted work may pause (progress.py). It is None if the final reads are linearizable."""


@dataclass
class Silence:
    """An unbroken series of failed requests or polls. The times are those at which the first and the last were sent."""

    since_ns: int
    until_ns: int
    errors: Counter[str] = field(default_factory=Counter)
    """The errors of the requests since the last fault. It is empty if only polls failed."""

    @property
    def length_s(self) -> float:
        return (self.until_ns - self.since_ns) / 1e9


class Silences:
    """The current silences of the nodes that clients connect to. It must `observe` every event of a run."""

    def __init__(self, nodes: Collection[str], *, durable: bool = True) -> None:
        self._nodes = nodes
        self._durable = durable
        self._nemesis: list[Event] = []
        self._first_fault_ns: float = float("inf")
        self._sent_ns: dict[int | str, int] = {}
        """When each process sent its open request."""
        self._responded_before_faults: set[str] = set()
        """The nodes that responded to a request that was sent before the first fault."""
        self._up_before_faults: set[str] = set()
        """The nodes whose last poll before the first fault succeeded."""
        self._errors_before_faults: dict[str, set[str]] = {}
        self._last_response_ns: dict[str, int] = {}
        self._failed_requests: dict[str, Silence] = {}
        self._failed_polls: dict[str, Silence] = {}

    def observe(self, event: Event) -> None:
        if event.process == NEMESIS:
            self._observe_nemesis(event)
        elif event.type is EventType.INVOKE:
            self._sent_ns[event.process] = event.time
        else:
            self._observe_completion(event, self._sent_ns.pop(event.process, event.time))

    def observe_poll(self, node: str, time_ns: int, is_up: bool) -> None:
        if is_up:
            self._failed_polls.pop(node, None)
        elif time_ns > self._last_response_ns.get(node, -1):
            silence = self._failed_polls.setdefault(node, Silence(time_ns, time_ns))
            silence.until_ns = max(silence.until_ns, time_ns)
        if time_ns < self._first_fault_ns and node in self._nodes:
            if is_up:
                self._up_before_faults.add(node)
            else:
                self._up_before_faults.discard(node)

    def restart(self, time_ns: int) -> None:
        """Restarts the timing of all silences, because a fault or a hook has just acted on the nodes."""
        for silences in (self._failed_requests, self._failed_polls):
            silences.update({node: Silence(time_ns, time_ns) for node in silences})

    def forget(self, node: str) -> None:
        self._failed_requests.pop(node, None)
        self._failed_polls.pop(node, None)

    def current(self) -> dict[str, Silence]:
        """Returns the silences of the `CLUSTER` and of the nodes that ought to serve. Call it only between faults."""
        # Polls count only if every node answered them at first: a standby may report no status although it is healthy.
        polls = self._failed_polls if self._up_before_faults.issuperset(self._nodes) else {}
        silences = {node: silence for node, silence in polls.items() if node in self._up_before_faults}
        for node, silence in self._failed_requests.items():
            if node in self._responded_before_faults:
                last_failed_poll_ns = silences[node].until_ns if node in silences else 0
                silences[node] = replace(silence, until_ns=max(silence.until_ns, last_failed_poll_ns))
        excused = self.excused() if silences else set()
        return {node: silence for node, silence in silences.items() if node not in excused}

    def excused(self) -> set[str]:
        """Returns the nodes that need not serve because they may have lost data, and `CLUSTER` if there are any."""
        harmful = {Effect.DAMAGES_FILES} if self._durable else {Effect.DAMAGES_FILES, *CRASHES}
        nodes: set[str] = set()
        for fault in fault_intervals(self._nemesis, FaultInterval):
            if fault.in_force and fault.effects & harmful:
                nodes.update(fault.names("targets"))
        if not self._durable and any(event.f == FINAL_RESTART for event in self._nemesis):
            nodes.update(self._nodes)
        return nodes | {CLUSTER} if nodes else nodes

    def _observe_nemesis(self, event: Event) -> None:
        self._nemesis.append(event)
        if event.fault is not None or event.f == FINAL_RESTART:
            self._first_fault_ns = min(self._first_fault_ns, event.time)
            self.restart(event.time)

    def _observe_completion(self, event: Event, sent_ns: int) -> None:
        code = (event.error or "").partition(":")[0]
        is_served = event.type is EventType.OK or code in REJECTIONS
        if code == _CLIENT_BUG or (event.f == "drain" and not is_served):  # a long queue may outlast any timeout
            return
        self._record(CLUSTER, is_served, event, sent_ns)
        if event.node is None or event.node not in self._nodes:
            return
        if event.served_by is not None:
            # The node redirected the request. That ends its series of failed requests, but only the node that served
            # the request counts as having responded.
            self._failed_requests.pop(event.node, None)
            self._record(event.served_by, True, event, sent_ns)
            return
        if not is_served and sent_ns < self._first_fault_ns:
            self._errors_before_faults.setdefault(event.node, set()).add(code)
        responds = is_served or code == NOT_LEADER or self._has_become_standby(event.node, code)
        self._record(event.node, responds, event, sent_ns)

    def _has_become_standby(self, node: str, code: str) -> bool:
        """Returns True if a node that used to respond now fails with the same error code as the original standbys."""
        standbys = self._errors_before_faults.keys() - self._responded_before_faults
        return node in self._responded_before_faults and any(
            code in self._errors_before_faults[standby] for standby in standbys
        )

    def _record(self, node: str, responds: bool, event: Event, sent_ns: int) -> None:
        """Ends, starts or extends a node's silence, given the completion of a request."""
        if responds:
            self.forget(node)
            self._last_response_ns[node] = event.time
            if sent_ns < self._first_fault_ns:
                self._responded_before_faults.add(node)
            return
        silence = self._failed_requests.setdefault(node, Silence(event.time, event.time))
        # A request that was sent before the silence began does not extend it: the node may have served others since.
        if sent_ns >= silence.since_ns:
            silence.until_ns = max(silence.until_ns, sent_ns)
            silence.errors[event.error or "no response"] += 1
