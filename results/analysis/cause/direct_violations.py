"""Derives causes from anomalies that identify a violation directly: those of the simulator and of node checkers."""

from __future__ import annotations

from collections.abc import Callable, Container
from typing import Final

from raftstorm.checkers.servers.node_logs import DECLARED
from raftstorm.results.model.run_model import RunModel
from raftstorm.results.storage.claims import CRASH as CRASH
from raftstorm.results.storage.claims import UNKNOWN, Cause, Claim, cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import plain, whole

SIMULATION: Final = "simulation"
"""The name of the checker that reports the simulator's findings."""
NODE_FAILED: Final = "node-failed"
CANNOT_RESTART: Final = "cannot-restart"
"""The circumstance of a crash that recurred at every start."""
PROBING: Final = "probing"
"""The phase of the simulator's final checks."""
ROUNDING_NS: Final = 1_000_000
"""The time of a finding may be known only to the millisecond."""
INDEX_CHECKERS: Final = ("sequential-by-index", "linearizable-by-index", "stale-by-index")
OLD_INDEX_KINDS: Final = ("index-behind", "index-went-back")
INDEX_KINDS: Final = (*OLD_INDEX_KINDS, "shared-index", "impossible-index")
PROPERTIES: Final = {
    "two-leaders": "one-leader-a-term",
    "voted-twice": "one-vote-a-term",
    "term-went-back": "terms-only-grow",
    "leader-cut-its-log": "leader-only-appends",
    "incomplete-leader": "leaders-are-complete",
    "lost-entries": "entries-are-kept",
    "revived-entries": "logs-match",
    "different-states": "committed-for-good",
    "different-snapshots": "the-log-decides",
    "different-members": "newest-configuration-counts",
    "members-differ": "same-log-same-state",
    NODE_FAILED: CRASH,
    "disk-fault-ignored": "disk-faults-stop-the-node",
}
"""Maps the anomaly kinds of the trace, log and state checkers to invariant ids."""
MAX_CHARACTERS: Final = 1200


def from_simulator(anomaly: StoredAnomaly) -> Cause | None:
    """Returns the cause for a simulator finding, which names its invariant."""
    text = plain(anomaly.text, MAX_CHARACTERS)
    rule = anomaly.details.get("rule")
    return _create_cause(plain(rule, 80), text, anomaly) if rule else None


def is_final_check(anomaly: StoredAnomaly, model: RunModel) -> bool:
    """Returns True for a finding of the simulator's final checks, which see only the late symptoms of a bug."""
    begins = [phase.begin for phase in model.info.phases if phase.name == PROBING]
    late = any((stated_time(anomaly) or 0) + ROUNDING_NS // 2 >= begin for begin in begins)
    return anomaly.checker == SIMULATION and (anomaly.kind == "quiescence" or late)


def is_about_indexes(anomaly: StoredAnomaly) -> bool:
    """Returns True for an anomaly in log indexes, which is harder to understand than one in values."""
    return anomaly.kind in INDEX_KINDS or anomaly.checker.rpartition(": ")[2] in INDEX_CHECKERS


def is_declared_failure(anomaly: StoredAnomaly) -> bool:
    """Returns True for a log line that matched `failure_log_patterns`. The server may well be running."""
    return anomaly.kind == NODE_FAILED and anomaly.details.get("pattern") == DECLARED


def crash_error(anomaly: StoredAnomaly, shorten: Callable[[str], str] = str) -> str:
    """Returns the error of a crash with its location, or "" if none was recognized."""
    error, location = (plain(anomaly.details.get(name) or "", MAX_CHARACTERS) for name in ("error", "location"))
    return f"{shorten(error)} (at {location})" if location else shorten(error)


def from_node_checkers(anomaly: StoredAnomaly, kinds: Container[str] = PROPERTIES) -> Cause | None:
    """Returns the cause for an anomaly in a node's trace, log or state, if it is of one of the `kinds`."""
    rule = UNKNOWN if is_declared_failure(anomaly) else PROPERTIES.get(anomaly.kind, UNKNOWN)
    return _create_cause(rule, plain(anomaly.text, MAX_CHARACTERS), anomaly) if anomaly.kind in kinds else None


def stated_time(anomaly: StoredAnomaly) -> int | None:
    """Returns the time of an anomaly that happened at one moment, such as a finding of the simulator."""
    return whole(anomaly.details.get("at_ns"))


def _create_cause(rule: str, text: str, anomaly: StoredAnomaly) -> Cause:
    details, time = anomaly.details, stated_time(anomaly)
    node = details.get("node")
    log_line = whole(details.get("line")) if anomaly.kind == NODE_FAILED else None
    claim = Claim(text=text, time=time, node=node if isinstance(node, str) else None, log_line=log_line)
    return cause(rule, [claim])
