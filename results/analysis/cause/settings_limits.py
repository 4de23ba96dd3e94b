"""Marks the anomalies that a limit of the servers' settings may explain. They still make the run invalid.

Excusing a real bug is worse than a missing mark. So the anomaly must be the limit's kind of harm, the server that lost
the data must have had the limit both before the faults and at the end, and the limit's fault must have hit that server.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import takewhile
from typing import Any, Final

import msgspec

from raftstorm.checkers.cluster.fault_intervals import FORCED
from raftstorm.checkers.cluster.node_timelines import LEADER, REPLICA, UNAVAILABLE
from raftstorm.checkers.cold_data import COLD_DATA
from raftstorm.checkers.history import Operation
from raftstorm.checkers.isolation_levels import IMPLIES, ruled_out
from raftstorm.checkers.limits import Limit, SettingsReading, with_nodes
from raftstorm.checkers.promises import DURABILITY
from raftstorm.results.analysis.cause.disruptions import POLL_NS, final_server, serving_leader, victims
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.preceding_faults import TERMS
from raftstorm.results.analysis.cause.related_faults import Related
from raftstorm.results.analysis.cause.verdict_json import with_failures
from raftstorm.results.analysis.failure_signature import KINDS_BY_HARM, LOST
from raftstorm.results.analysis.same_failure import SETTINGS_LIMIT
from raftstorm.results.analysis.triggers import FAILOVER, FAULT, circumstances_of, harshest_class
from raftstorm.results.storage.stored_verdict import StoredAnomaly, decode_verdict
from raftstorm.results.storage.untrusted_values import listing

_INVENTED: Final = ("invented-value", "garbage-read", "unexpected")
_NO_LOSSES: Final = (*KINDS_BY_HARM["refused"], *KINDS_BY_HARM["duplicated"], *_INVENTED, "G1a", "G1b", "internal")
"""Neither lost writes nor weaker isolation can explain these."""


def with_limits(
    verdict: dict[str, Any], readings: Sequence[SettingsReading], related: Sequence[Related], evidence: Evidence
) -> dict[str, Any]:
    """Takes a verdict object whose anomalies have their circumstances, and the intervals of those anomalies."""
    if not (limits := with_nodes(readings)) or not verdict["anomalies"]:
        return verdict
    anomalies = []
    for anomaly, stored, interval in zip(verdict["anomalies"], decode_verdict(verdict).anomalies, related, strict=True):
        operations = evidence.operations_at(stored.operations)
        case = _Case(stored, operations, interval, evidence.about(operations), readings)
        found = [msgspec.to_builtins(named) for limit, named in limits.items() if case.is_explained_by(limit)]
        anomalies.append(anomaly | {"details": stored.details | {SETTINGS_LIMIT: found[0]}} if found else anomaly)
    return with_failures(verdict | {"anomalies": anomalies})


@dataclass
class _Case:
    anomaly: StoredAnomaly
    operations: Sequence[Operation]
    interval: Related
    evidence: Evidence
    readings: Sequence[SettingsReading]

    def __post_init__(self) -> None:
        wrong = max(self.operations, key=lambda op: op.done_ns, default=None)
        self._node = final_server(wrong, self.evidence) if wrong else next(iter(self.interval.nodes), None)
        leader = serving_leader(self._node or "", self.interval.end_ns, self.evidence)
        self._leader = leader.node if leader else self._node
        self._is_from_former_leader = wrong is not None and self._was_replaced(wrong.node or "", wrong.done_ns)
        self._servers = {each.node for each in self.readings if not each.is_final}
        self._proxies = {each.name for each in self.evidence.info.topology if each.proxy}

    def _was_replaced(self, node: str, time_ns: int) -> bool:
        """Returns True if the node had not stepped down although another had taken over. It then only lags behind."""
        timeline = self.evidence.timelines.get(node)
        for other in self.evidence.leaderships:
            if timeline and other.node != node and other.begin - POLL_NS <= time_ns <= other.end + POLL_NS:
                states = [each for each in timeline.states if each.time <= time_ns and each.role != UNAVAILABLE]
                leading = [*takewhile(lambda state: state.role == LEADER, reversed(states))]
                if leading and leading[-1].time < other.begin:
                    return True
        return False

    def is_explained_by(self, limit: Limit) -> bool:
        if not _is_harm_of(limit, self.anomaly) or (limit.faults and self._is_from_former_leader):
            return False
        having = self._servers - {each.node for each in self.readings if limit not in each.limits}
        if FAILOVER in limit.faults and self._was_lost_in_failover(limit, having):
            return True
        holders = [nodes for nodes in self._holders(limit) if nodes <= having]
        return any(not limit.faults or self._was_hit(nodes, limit) for nodes in holders)

    def _holders(self, limit: Limit) -> list[set[str]]:
        """Returns the server that went wrong, and the leader that it copies. A set of several means "one of these"."""
        node = self._node
        if node is None or node in self._proxies:
            leaders = {poll["node"] for poll in self.evidence.statuses if LEADER in listing(poll.get(REPLICA))}
            return [leaders or self._servers]
        return [{node}] if limit.containing else [{node}, {self._leader or node}]

    def _was_hit(self, nodes: set[str], limit: Limit) -> bool:
        """A crash loses only what was there before it, and for good. A proxy shows settings, but stores nothing."""
        for fault in self.interval.faults:
            terms = {FAULT, fault.kind, *(TERMS[effect] for effect in fault.effects & TERMS.keys())}
            hit = nodes.intersection(victims(fault)) - self._proxies if fault.effective else set()
            if limit.survives_shutdown:
                hit = {node for node in hit if fault.evidence_on(node).get(FORCED) is not False}
            is_loss = fault.until_ns >= self.interval.begin_ns and "returned_ns" not in self.anomaly.details
            if hit and {*terms, harshest_class(terms)} & {*limit.faults} and (is_loss or limit.containing):
                return True
        return False

    def _was_lost_in_failover(self, limit: Limit, having: set[str]) -> bool:
        """A failover loses only what the old leader had, and what the new one has never shown."""
        leaderships = self.evidence.leaderships
        others = [each for each in leaderships if each.node != self._leader and each.begin <= self.interval.end_ns]
        if not others or FAILOVER not in circumstances_of(self.anomaly):
            return False
        old = max(others, key=lambda each: each.end)
        replaced_ns = next((each.begin for each in leaderships if each.begin > old.begin), 0)
        if self.interval.begin_ns > max(old.end, replaced_ns) + POLL_NS:
            return False
        # Some servers show how they replicate only while they lead, and have a follower.
        own = [each for each in self.readings if each.node in self.evidence.timelines]
        with_follower = {each.is_final for each in own if each.role not in (LEADER, UNAVAILABLE, None)}
        of_leaders = [limit in each.limits for each in own if each.role == LEADER and each.is_final in with_follower]
        return old.node in having or (bool(of_leaders) and all(of_leaders))


def _is_harm_of(limit: Limit, anomaly: StoredAnomaly) -> bool:
    # Cold data has reached the replicas before the faults, so only a crash can lose it.
    promise = DURABILITY if anomaly.promise == COLD_DATA and FAILOVER not in limit.faults else anomaly.promise
    if promise not in limit.promises or anomaly.kind in _NO_LOSSES:
        return False
    if limit.level and (anomaly.kind in KINDS_BY_HARM[LOST] or _is_forbidden(anomaly.kind, limit.level)):
        return False
    if limit.faults and set(limit.faults).isdisjoint(circumstances_of(anomaly)):
        return False
    return limit.containing in f"{anomaly.text} {anomaly.details.get('log')}"


def _is_forbidden(kind: str, level: str) -> bool:
    return kind in IMPLIES and level in ruled_out([kind])
