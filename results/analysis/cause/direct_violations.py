"""Derives causes from anomalies that identify a violation directly: those of the simulator and of node checkers."""

from __future__ import annotations

import re
from typing import Final

from raftstorm.results.storage.claims import Cause, Claim, cause
from raftstorm.results.storage.stored_verdict import (
    StoredAnomaly,
)
from raftstorm.results.storage.untrusted_values import plain, whole

SIMULATION: Final = "simulation"
"""The name of the checker that reports the simulator's findings."""
CRASH: Final = "nodes-keep-running"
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
    "node-failed": CRASH,
    "disk-fault-ignored": "disk-faults-stop-the-node",
}
"""Maps the anomaly kinds of the trace, log and state checkers to invariant ids."""
_NUMBERS: Final = re.compile(r"n?\d+(\.\d+)?")
_AT: Final = re.compile(r"at (\d+\.\d+) s: ")
MAX_CHARACTERS: Final = 1200


def from_simulator(anomaly: StoredAnomaly) -> Cause | None:
    """Returns the cause for a simulator finding, which names its invariant."""
    text = plain(anomaly.text, MAX_CHARACTERS)
    rule = anomaly.details.get("rule")
    if not rule and anomaly.checker == SIMULATION:
        rule = first_words(text)
    return _create_cause(plain(rule, 80), text, anomaly) if rule else None


def is_final_check(anomaly: StoredAnomaly) -> bool:
    """Returns True for a finding of the simulator's final checks, which see only the late symptoms of a bug."""
    return anomaly.checker == SIMULATION and (anomaly.kind == "quiescence" or "during the final checks" in anomaly.text)


def from_node_checkers(anomaly: StoredAnomaly) -> Cause | None:
    """Returns the cause for an anomaly in a node's trace, log or state."""
    rule = PROPERTIES.get(anomaly.kind)
    return None if rule is None else _create_cause(rule, plain(anomaly.text, MAX_CHARACTERS), anomaly)


def first_words(text: str) -> str:
    """Derives a stable id from the text of a finding stored before findings had ids."""
    return _NUMBERS.sub("#", text.split(" s: ", 1)[-1].split(":", 1)[0])


def _create_cause(rule: str, text: str, anomaly: StoredAnomaly) -> Cause:
    details, timestamp = anomaly.details, _AT.match(text)
    time = None if timestamp is None else round(float(timestamp[1]) * 1e9)
    node = details.get("node")
    log_line = whole(details.get("line")) if anomaly.kind == "node-failed" else None
    claim = Claim(text=text, time=time, node=node if isinstance(node, str) else None, log_line=log_line)
    return cause(rule, [claim])
