"""Converts the verdict.json of a run directory of format 0 or 1.

`raftstorm check` replaces that file, but not run.json. So a verdict of today may lie in such a directory, and must
pass through unchanged.
"""

from __future__ import annotations

import re
from typing import Any, Final

from raftstorm.results.storage.migration.promise_names import violated_promise
from raftstorm.results.storage.untrusted_values import listing, mapping, mappings

_NUMBERS: Final = re.compile(r"n?\d+(\.\d+)?")
_STATED_TIME: Final = re.compile(r"at (\d{1,9}\.\d+) s: ")
_CYCLE_LISTING: Final = ". T1 (process "


def rule_from_text(text: str) -> str:
    """Derives a stable id for a violation that the first simulator stored without one."""
    return _NUMBERS.sub("#", text.split(" s: ", 1)[-1].split(":", 1)[0])


def migrate_verdict(verdict: dict[str, Any]) -> dict[str, Any]:
    converted = dict(verdict)
    anomalies = verdict.get("anomalies") or _anomalies_of_checkers(verdict)
    if anomalies and isinstance(anomalies, list):
        converted["anomalies"] = [_anomaly(each) if isinstance(each, dict) else each for each in anomalies]
    if "cause" in verdict:
        converted["cause"] = _cause(verdict["cause"])
    if "other_causes" in verdict:
        converted["other_causes"] = [_cause(cause) for cause in listing(verdict["other_causes"])]
    return converted


def _anomalies_of_checkers(verdict: dict[str, Any]) -> list[dict[str, Any]]:
    """The first release listed anomalies only under each checker."""
    return [
        anomaly | {"checker": result.get("checker", "checker")}
        for result in mappings(verdict.get("checkers"))
        for anomaly in mappings(result.get("anomalies"))
    ]


def _anomaly(anomaly: dict[str, Any]) -> dict[str, Any]:
    """Fills in the fields that were once only a part of the text, or were implied by the checker's name."""
    text = str(anomaly.get("text", ""))
    checker = str(anomaly.get("checker", ""))
    details = dict(mapping(anomaly.get("details")))
    stated_time = _STATED_TIME.match(text)
    if stated_time and "at_ns" not in details:
        details["at_ns"] = round(float(stated_time[1]) * 1e9)
    if checker == "simulation" and not details.get("rule"):
        details["rule"] = rule_from_text(text)
    if _CYCLE_LISTING in text and not details.get("brief"):
        details["brief"] = text.partition(_CYCLE_LISTING)[0]
    promise = violated_promise(checker, str(anomaly.get("kind", "")), details)
    return {"promise": promise} | anomaly | {"details": details}


def _cause(cause: Any) -> Any:
    """Of a cause's account, only the log lines were stored at first."""
    if not isinstance(cause, dict) or cause.get("account") or not cause.get("log_lines"):
        return cause
    return cause | {"account": cause["log_lines"]}
