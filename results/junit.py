"""Writes junit.xml, with one test case for each checker.

CI systems identify a test by its name and class name, to detect new, fixed and flaky tests. Both therefore stay the
same between runs, and whatever varies goes into the properties.

An invalid result is a failure. An unknown result is an error rather than a skip, so that an inconclusive run is not
green.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final
from xml.etree import ElementTree

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.cause.verdict_json import stored
from raftstorm.results.errors import StoreError
from raftstorm.results.replay_command import replay_command
from raftstorm.results.report.formatting import NOT_APPLICABLE, interrupted_text, outcome
from raftstorm.results.report.untrusted_values import mapping, mappings, plain
from raftstorm.results.store import RunFolder, write_atomically

MAX_ANOMALIES: Final = 50
_NOT_XML = re.compile("[^\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


def write_junit(run_folder: Path) -> Path:
    """Converts a run's verdict.json to junit.xml. An unchecked run gets a single test case with an error."""
    folder = RunFolder(Path(run_folder))
    try:
        verdict = folder.verdict()
    except StoreError as error:
        verdict = _unchecked(str(error))
    name = suite_name(folder)
    write_atomically(folder.junit_path, junit(name, verdict or _unchecked("The run was not checked.")))
    return folder.junit_path


def suite_name(folder: RunFolder) -> str:
    """Returns a suite name that is stable between runs: the run's explicit name, or else that of its system."""
    try:
        options = mapping(folder.run().get("options"))
    except StoreError:
        options = {}
    return folder.name if options.get("name") else plain(options.get("system") or "run", 80)


def junit(name: str, verdict: Mapping[str, Any]) -> bytes:
    """Returns the XML document for a suite called `name`."""
    results = verdict.get("checkers") or []
    verdicts = [result.get("verdict") for result in results]
    suite = ElementTree.Element(
        "testsuite",
        name=clean(f"raftstorm {name}"),
        tests=str(len(results)),
        failures=str(verdicts.count(Verdict.INVALID)),
        errors=str(sum(word not in (Verdict.INVALID, Verdict.VALID) for word in verdicts)),
        skipped=str(sum(outcome(result) == NOT_APPLICABLE for result in results)),
        time=clean(verdict.get("seconds", 0)),
    )
    _properties(suite, verdict)
    causes = _causes_by_checker(verdict)
    for result in results:
        _case(suite, name, result, causes)
    suites = ElementTree.Element("testsuites")
    suites.append(suite)
    ElementTree.indent(suites)
    text: bytes = ElementTree.tostring(suites, encoding="utf-8", xml_declaration=True)
    return text + b"\n"


def _unchecked(reason: str) -> dict[str, Any]:
    return {"checkers": [{"checker": "verdict", "verdict": Verdict.UNKNOWN, "reason": reason}]}


def _properties(suite: ElementTree.Element, verdict: Mapping[str, Any]) -> None:
    properties = ElementTree.SubElement(suite, "properties")
    for name in ("verdict", "seed", "run"):
        ElementTree.SubElement(properties, "property", name=name, value=clean(verdict.get(name)))
    if verdict.get("run"):
        command = replay_command(Path(str(verdict["run"])))
        ElementTree.SubElement(properties, "property", name="replay", value=clean(command))
    if early := interrupted_text(verdict.get("interrupted")):
        ElementTree.SubElement(properties, "property", name="interrupted", value=early)
    for cause in (stored(verdict) or ())[:1]:
        ElementTree.SubElement(properties, "property", name="cause", value=clean(cause.text))


def _causes_by_checker(verdict: Mapping[str, Any]) -> dict[str, str]:
    """Maps each checker to the first known cause among its anomalies."""
    anomalies = mappings(verdict.get("anomalies"))
    found: dict[str, str] = {}
    for cause in stored(verdict) or ():
        for position in cause.anomalies:
            if cause.rule and position < len(anomalies):
                found.setdefault(clean(anomalies[position].get("checker")), clean(cause.text))
    return found


def _case(suite: ElementTree.Element, name: str, result: Mapping[str, Any], causes: Mapping[str, str]) -> None:
    checker = clean(result.get("checker", "checker"))
    seconds = clean(result.get("seconds") or 0)
    case = ElementTree.SubElement(suite, "testcase", classname=clean(f"raftstorm.{name}"), name=checker, time=seconds)
    anomalies = [anomaly for anomaly in result.get("anomalies") or [] if isinstance(anomaly, dict)]
    if result.get("verdict") == Verdict.INVALID:
        message = clean(anomalies[0].get("text")) if anomalies else "invalid"
        cause_line = f"Cause: {causes[checker]}\n" if checker in causes else ""
        ElementTree.SubElement(case, "failure", type=_kind(anomalies), message=message).text = (
            cause_line + _failure_text(anomalies)
        )
    elif result.get("verdict") != Verdict.VALID:
        reason = clean(result.get("reason") or "unknown, without a reason")
        ElementTree.SubElement(case, "error", type="unknown", message=reason).text = reason
    elif outcome(result) == NOT_APPLICABLE:
        ElementTree.SubElement(case, "skipped", message="not applicable: there was nothing to check")


def _kind(anomalies: list[dict[str, Any]]) -> str:
    return clean(anomalies[0].get("kind")) if anomalies else "invalid"


def _failure_text(anomalies: list[dict[str, Any]]) -> str:
    lines = [_anomaly(anomaly) for anomaly in anomalies[:MAX_ANOMALIES]]
    if len(anomalies) > MAX_ANOMALIES:
        lines.append(f"... and {len(anomalies) - MAX_ANOMALIES} more")
    return "\n".join(lines)


def _anomaly(anomaly: Mapping[str, Any]) -> str:
    operations = anomaly.get("operations")
    events = f" (events {', '.join(map(str, operations))})" if isinstance(operations, list) and operations else ""
    return clean(f"{anomaly.get('kind')}: {anomaly.get('text')}{events}")


def clean(value: Any) -> str:
    """Replaces the characters that XML cannot represent."""
    return _NOT_XML.sub("\ufffd", str(value))
