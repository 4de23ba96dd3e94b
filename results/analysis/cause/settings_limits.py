"""Marks the anomalies that a limit of the servers' settings may explain. They still make the run invalid."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.cold_data import COLD_DATA
from raftstorm.checkers.isolation_levels import IMPLIES, ruled_out
from raftstorm.checkers.limits import Limit
from raftstorm.checkers.promises import DURABILITY
from raftstorm.results.analysis.cause.related_faults import Related
from raftstorm.results.analysis.cause.verdict_json import with_failures
from raftstorm.results.analysis.failure_signature import KINDS_BY_HARM, LOST
from raftstorm.results.analysis.same_failure import SETTINGS_LIMIT
from raftstorm.results.analysis.triggers import FAILOVER, circumstances_of
from raftstorm.results.storage.stored_verdict import StoredAnomaly, decode_verdict

_INVENTED: Final = ("invented-value", "garbage-read", "unexpected")
_NO_LOSSES: Final = (*KINDS_BY_HARM["refused"], *KINDS_BY_HARM["duplicated"], *_INVENTED)
"""Neither lost writes nor weaker isolation can explain these."""


def with_limits(verdict: dict[str, Any], limits: Sequence[Limit], related: Sequence[Related]) -> dict[str, Any]:
    """Takes a verdict object whose anomalies have their circumstances, and the intervals of those anomalies."""
    if not limits or not verdict["anomalies"]:
        return verdict
    anomalies = []
    for anomaly, stored, interval in zip(verdict["anomalies"], decode_verdict(verdict).anomalies, related, strict=True):
        found = [msgspec.to_builtins(limit) for limit in limits if _explains(limit, stored, interval)]
        anomalies.append(anomaly | {"details": stored.details | {SETTINGS_LIMIT: found[0]}} if found else anomaly)
    return with_failures(verdict | {"anomalies": anomalies})


def _explains(limit: Limit, anomaly: StoredAnomaly, interval: Related) -> bool:
    # Cold data has reached the replicas before the faults, so only a crash can lose it.
    promise = DURABILITY if anomaly.promise == COLD_DATA and FAILOVER not in limit.faults else anomaly.promise
    if promise not in limit.promises or anomaly.kind in _NO_LOSSES:
        return False
    if limit.level and (anomaly.kind in KINDS_BY_HARM[LOST] or _is_forbidden(anomaly.kind, limit.level)):
        return False
    if limit.faults and set(limit.faults).isdisjoint(circumstances_of(anomaly)):
        return False
    if limit.containing:
        return limit.containing in f"{anomaly.text} {anomaly.details.get('log')}"
    # Two leaders can outlast the fault that made them. A crash loses only what was there before, and for good.
    has_ended_later = any(fault.until_ns >= interval.begin_ns for fault in interval.faults)
    return not limit.faults or FAILOVER in limit.faults or (has_ended_later and "returned_ns" not in anomaly.details)


def _is_forbidden(kind: str, level: str) -> bool:
    return kind in IMPLIES and level in ruled_out([kind])
