"""Contradictions that tell of nodes themselves: what the simulator saw, and what checkers found in their traces, logs
and states."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from raftstorm.results.cause.claims import Cause, Claim, cause
from raftstorm.results.report.values import mapping, plain, whole

SIMULATION: Final = "simulation"
"""The checker that tells what the simulator saw."""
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
    "node-failed": "nodes-keep-running",
}
"""Kinds of anomaly of checkers/traces/, checkers/logs.py and harness/run/driver/final_states.py -> the rule that is
broken."""
_NUMBERS: Final = re.compile(r"n?\d+(\.\d+)?")
_AT: Final = re.compile(r"at (\d+\.\d+) s: ")
MOST_CHARACTERS: Final = 1200


def by_simulator(anomaly: Mapping[str, Any]) -> Cause | None:
    """It looks at every step of the nodes, and names the rule that one of them broke."""
    text = plain(anomaly.get("text") or "", MOST_CHARACTERS)
    rule = mapping(anomaly.get("details")).get("rule")
    if not rule and anomaly.get("checker") == SIMULATION:
        rule = first_words(text)
    return _told(plain(rule, 80), text, anomaly) if rule else None


def by_checkers(anomaly: Mapping[str, Any]) -> Cause | None:
    """What no node may do. Why it did is not known then, but that is more than what clients noticed."""
    rule = PROPERTIES.get(str(anomaly.get("kind")))
    return None if rule is None else _told(rule, plain(anomaly.get("text") or "", MOST_CHARACTERS), anomaly)


def first_words(text: str) -> str:
    """Version 0.1.0 did not name rules: what its simulator saw begins with one, behind the time."""
    return _NUMBERS.sub("#", text.split(" s: ", 1)[-1].split(":", 1)[0])


def _told(rule: str, text: str, anomaly: Mapping[str, Any]) -> Cause:
    details, seen = mapping(anomaly.get("details")), _AT.match(text)
    time = None if seen is None else round(float(seen[1]) * 1e9)
    node = details.get("node")
    log_line = whole(details.get("line")) if anomaly.get("kind") == "node-failed" else None
    claim = Claim(text=text, time=time, node=node if isinstance(node, str) else None, log_line=log_line)
    return cause(rule, [claim])
