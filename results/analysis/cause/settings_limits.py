"""Marks the anomalies that a limit of the servers' settings explains. They still make the run invalid."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.limits import Limit
from raftstorm.results.analysis.cause.verdict_json import with_failures
from raftstorm.results.analysis.failure_signature import KINDS_BY_HARM
from raftstorm.results.analysis.same_failure import SETTINGS_LIMIT
from raftstorm.results.analysis.triggers import circumstances_of
from raftstorm.results.storage.stored_verdict import StoredAnomaly, decode_verdict

_NO_LOSSES: Final = (*KINDS_BY_HARM["refused"], *KINDS_BY_HARM["duplicated"])
"""Neither lost writes nor weaker isolation can explain these."""


def with_limits(verdict: dict[str, Any], limits: Sequence[Limit]) -> dict[str, Any]:
    """Takes a verdict object whose anomalies have their circumstances."""
    if not limits or not verdict["anomalies"]:
        return verdict
    anomalies = []
    for anomaly, stored in zip(verdict["anomalies"], decode_verdict(verdict).anomalies, strict=True):
        found = [msgspec.to_builtins(limit) for limit in limits if _explains(limit, stored)]
        anomalies.append(anomaly | {"details": stored.details | {SETTINGS_LIMIT: found[0]}} if found else anomaly)
    return with_failures(verdict | {"anomalies": anomalies})


def _explains(limit: Limit, anomaly: StoredAnomaly) -> bool:
    has_fault = not limit.faults or not set(limit.faults).isdisjoint(circumstances_of(anomaly))
    has_text = limit.containing in f"{anomaly.text} {anomaly.details.get('log')}"
    return anomaly.promise in limit.promises and anomaly.kind not in _NO_LOSSES and has_fault and has_text
