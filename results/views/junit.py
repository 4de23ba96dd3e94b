"""Writes junit.xml, with one test case for each checker, and for each Raft scenario.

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

from raftstorm.checkers.raft.scenario_log import Ending, Play
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.same_failure import limit_of, titles
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.recorded_cluster import system_name
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder, write_atomically
from raftstorm.results.storage.stored_verdict import (
    NOT_APPLICABLE,
    CheckerResult,
    StoredAnomaly,
    StoredVerdict,
    decode_verdict,
)
from raftstorm.results.views.contained import contained, contained_value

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
    result = decode_verdict(verdict or _unchecked("The run was not checked."))
    write_atomically(folder.junit_path, junit(name, result))
    return folder.junit_path


def suite_name(folder: RunFolder) -> str:
    """Returns a suite name that is stable between runs: the run's explicit name, or else that of its system."""
    try:
        run = folder.info()
    except StoreError:
        run = RunInfo()
    return folder.name if run.options.get("name") else system_name(run) or "run"


def junit(name: str, verdict: StoredVerdict) -> bytes:
    """Returns the XML document for a suite called `name`."""
    results = verdict.checkers
    suite = ElementTree.Element("testsuite", name=clean(f"raftstorm {name}"), time=str(verdict.seconds))
    errors: list[str] = []
    causes: Mapping[str, str] = {}
    named: Mapping[str, str] = {}
    with contained("the properties", errors.append):
        _properties(suite, verdict)
    with contained("the causes", errors.append):
        causes = _causes_by_checker(verdict)
    with contained("the titles", errors.append):
        named = {verdict.anomalies[at].checker: title for at, title in sorted(titles(verdict).items())[::-1]}
    for result in results:
        _case(suite, name, result, causes, named.get(result.checker))
    for play in verdict.scenarios:
        _scenario_case(suite, name, play)
    counted = {"tests": "testcase", "failures": "*/failure", "errors": "*/error", "skipped": "*/skipped"}
    suite.attrib.update({attribute: str(len(suite.findall(path))) for attribute, path in counted.items()})
    if lines := [*verdict.tested, *(f"Warning: {gap.text}" for gap in verdict.warnings), *errors]:
        ElementTree.SubElement(suite, "system-out").text = clean("\n".join(lines))
    suites = ElementTree.Element("testsuites")
    suites.append(suite)
    ElementTree.indent(suites)
    text: bytes = ElementTree.tostring(suites, encoding="utf-8", xml_declaration=True)
    return text + b"\n"


def _unchecked(reason: str) -> dict[str, Any]:
    return {"checkers": [{"checker": "verdict", "verdict": Verdict.UNKNOWN, "reason": reason}]}


def _properties(suite: ElementTree.Element, verdict: StoredVerdict) -> None:
    optional = {
        "replay": verdict.run and replay_command(Path(verdict.run)),
        "interrupted": verdict.interrupted,
        "cause": verdict.causes and verdict.causes[0].text,
        "tested": " ".join(verdict.tested),
    }
    values = [
        *{"verdict": verdict.verdict or None, "seed": verdict.seed, "run": verdict.run}.items(),
        *((name, value) for name, value in optional.items() if value),
        *((f"gap.{gap.kind}", gap.text) for gap in verdict.gaps),
    ]
    properties = ElementTree.SubElement(suite, "properties")
    for name, value in values:
        ElementTree.SubElement(properties, "property", name=clean(name), value=clean(value))


def _causes_by_checker(verdict: StoredVerdict) -> dict[str, str]:
    """Maps each checker to the first known cause or circumstance among its anomalies."""
    found: dict[str, str] = {}
    for cause in verdict.causes:
        for position in cause.anomalies:
            if cause.is_known and position < len(verdict.anomalies):
                texts = ("".join(claim.text for claim in claims) for claims in cause.divide(cause.claims))
                lines = (f"{label}: {text}" for label, text in zip(("Cause", "Context"), texts, strict=True) if text)
                found.setdefault(verdict.anomalies[position].checker, "\n".join(lines))
    for anomaly in verdict.anomalies:
        if (limit := limit_of(anomaly)) and limit.text not in (text := found.get(anomaly.checker, "")):
            found[anomaly.checker] = f"{text}\nMay be by design: {limit.text}".lstrip()
    return found


def _case(
    suite: ElementTree.Element, name: str, result: CheckerResult, causes: Mapping[str, str], title: str | None
) -> None:
    attributes = {"classname": f"raftstorm.{name}", "name": result.checker, "time": result.seconds or 0}
    case = ElementTree.SubElement(suite, "testcase", {key: clean(value) for key, value in attributes.items()})
    if result.verdict == Verdict.INVALID:
        first = result.anomalies[0] if result.anomalies else StoredAnomaly("invalid", "invalid")
        lines = [causes[result.checker]] if result.checker in causes else []
        lines += map(_anomaly, result.anomalies[:MAX_ANOMALIES])
        if len(result.anomalies) > MAX_ANOMALIES:
            lines.append(f"... and {len(result.anomalies) - MAX_ANOMALIES} more")
        message = f"{title}: {first.text}" if title else first.text
        failure = ElementTree.SubElement(case, "failure", type=clean(first.kind), message=clean(message))
        failure.text = clean("\n".join(lines))
    elif result.verdict != Verdict.VALID:
        reason = clean(result.reason or "unknown, without a reason")
        ElementTree.SubElement(case, "error", type="unknown", message=reason).text = reason
    elif result.outcome == NOT_APPLICABLE:
        ElementTree.SubElement(case, "skipped", message="not applicable: there was nothing to check")


def _scenario_case(suite: ElementTree.Element, name: str, play: Play) -> None:
    """A scenario that was not reached does not make a run inconclusive, so it counts as skipped."""
    family, seconds = play.family or "scenarios", round((play.end - play.begin) / 1e9, 3)
    attributes = {"classname": f"raftstorm.{name}.{family}", "name": play.name, "time": seconds}
    case = ElementTree.SubElement(suite, "testcase", {key: clean(value) for key, value in attributes.items()})
    tags = {Ending.VIOLATED: "failure", Ending.SUSPECTED: "error"}
    if play.outcome is not Ending.PASSED:
        tag = "error" if play.has_error else tags.get(play.outcome, "skipped")
        ElementTree.SubElement(case, tag, message=clean(contained_value("this scenario", play.line, str)))


def _anomaly(anomaly: StoredAnomaly) -> str:
    events = f" (events {', '.join(map(str, anomaly.operations))})" if anomaly.operations else ""
    return f"{anomaly.kind}: {anomaly.text}{events}"


def clean(value: Any) -> str:
    """Replaces the characters that XML cannot represent."""
    return _NOT_XML.sub("\ufffd", str(value))
