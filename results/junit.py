"""junit.xml: the verdict for CI systems, with one test case for each checker.

CI systems identify a test by its own name and that of its class, and thus know what is new, fixed or flaky. So both
stay the same from run to run: whatever differs (name, seed, folder) is in the properties.

Invalid is a failure, with the anomalies as its text. Unknown is an error and not a skipped test: a run that proves
nothing must not look green.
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
from raftstorm.results.report.formatting import NOT_APPLICABLE, interrupted_words, outcome
from raftstorm.results.report.untrusted_values import mapping, mappings, plain
from raftstorm.results.store import RunFolder, write_atomically

MOST_ANOMALIES: Final = 50
_NOT_XML = re.compile("[^\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


def write_junit(run_folder: Path) -> Path:
    """Writes junit.xml beside verdict.json, from that file. A run that was not judged gets one test case that says
    so."""
    folder = RunFolder(Path(run_folder))
    try:
        verdict = folder.verdict()
    except StoreError as error:
        verdict = _unjudged(str(error))
    name = lasting_name(folder)
    write_atomically(folder.junit_path, junit(name, verdict or _unjudged("The run was not judged.")))
    return folder.junit_path


def lasting_name(folder: RunFolder) -> str:
    """The name that the user gave the run, otherwise that of its system."""
    try:
        options = mapping(folder.run().get("options"))
    except StoreError:
        options = {}
    return folder.name if options.get("name") else plain(options.get("system") or "run", 80)


def junit(name: str, verdict: Mapping[str, Any]) -> bytes:
    """The document. `name`: what the run shares with others like it."""
    results = verdict.get("checkers") or []
    bad = [result.get("verdict") for result in results]
    suite = ElementTree.Element(
        "testsuite",
        name=clean(f"raftstorm {name}"),
        tests=str(len(results)),
        failures=str(bad.count(Verdict.INVALID)),
        errors=str(sum(word not in (Verdict.INVALID, Verdict.VALID) for word in bad)),
        skipped=str(sum(outcome(result) == NOT_APPLICABLE for result in results)),
        time=clean(verdict.get("seconds", 0)),
    )
    _properties(suite, verdict)
    whys = _whys(verdict)
    for result in results:
        _case(suite, name, result, whys)
    suites = ElementTree.Element("testsuites")
    suites.append(suite)
    ElementTree.indent(suites)
    text: bytes = ElementTree.tostring(suites, encoding="utf-8", xml_declaration=True)
    return text + b"\n"


def _unjudged(reason: str) -> dict[str, Any]:
    return {"checkers": [{"checker": "verdict", "verdict": Verdict.UNKNOWN, "reason": reason}]}


def _properties(suite: ElementTree.Element, verdict: Mapping[str, Any]) -> None:
    properties = ElementTree.SubElement(suite, "properties")
    for name in ("verdict", "seed", "run"):
        ElementTree.SubElement(properties, "property", name=name, value=clean(verdict.get(name)))
    if early := interrupted_words(verdict.get("interrupted")):
        ElementTree.SubElement(properties, "property", name="interrupted", value=early)
    for cause in (stored(verdict) or ())[:1]:
        ElementTree.SubElement(properties, "property", name="cause", value=clean(cause.text))


def _whys(verdict: Mapping[str, Any]) -> dict[str, str]:
    """Checker -> the cause of the first of its anomalies that has one."""
    anomalies = mappings(verdict.get("anomalies"))
    found: dict[str, str] = {}
    for cause in stored(verdict) or ():
        for place in cause.anomalies:
            if cause.rule and place < len(anomalies):
                found.setdefault(clean(anomalies[place].get("checker")), clean(cause.text))
    return found


def _case(suite: ElementTree.Element, name: str, result: Mapping[str, Any], whys: Mapping[str, str]) -> None:
    checker = clean(result.get("checker", "checker"))
    seconds = clean(result.get("seconds") or 0)
    case = ElementTree.SubElement(suite, "testcase", classname=clean(f"raftstorm.{name}"), name=checker, time=seconds)
    anomalies = [anomaly for anomaly in result.get("anomalies") or [] if isinstance(anomaly, dict)]
    if result.get("verdict") == Verdict.INVALID:
        message = clean(anomalies[0].get("text")) if anomalies else "invalid"
        why = f"Why: {whys[checker]}\n" if checker in whys else ""
        ElementTree.SubElement(case, "failure", type=_kind(anomalies), message=message).text = why + _told(anomalies)
    elif result.get("verdict") != Verdict.VALID:
        reason = clean(result.get("reason") or "unknown, without a reason")
        ElementTree.SubElement(case, "error", type="unknown", message=reason).text = reason
    elif outcome(result) == NOT_APPLICABLE:
        ElementTree.SubElement(case, "skipped", message="not applicable: there was nothing to check")


def _kind(anomalies: list[dict[str, Any]]) -> str:
    return clean(anomalies[0].get("kind")) if anomalies else "invalid"


def _told(anomalies: list[dict[str, Any]]) -> str:
    lines = [_anomaly(anomaly) for anomaly in anomalies[:MOST_ANOMALIES]]
    if len(anomalies) > MOST_ANOMALIES:
        lines.append(f"... and {len(anomalies) - MOST_ANOMALIES} more")
    return "\n".join(lines)


def _anomaly(anomaly: Mapping[str, Any]) -> str:
    operations = anomaly.get("operations")
    events = f" (events {', '.join(map(str, operations))})" if isinstance(operations, list) and operations else ""
    return clean(f"{anomaly.get('kind')}: {anomaly.get('text')}{events}")


def clean(value: Any) -> str:
    """Text without the characters that XML cannot hold."""
    return _NOT_XML.sub("\ufffd", str(value))
