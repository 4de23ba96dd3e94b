"""Marks the anomalies of verdict.json that `--expected` covers, and their consequences.

Each anomaly is matched on its own, so that a known crash does not cover a different one in the same run. The run stays
invalid: searches and nightly runs decide what a marked anomaly means for their result.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Set
from typing import Any

import msgspec

from raftstorm.checkers.events import EventType
from raftstorm.checkers.servers.server_exits import QUOTED_LINES
from raftstorm.results.analysis.cause.consequences import may_cause, restates
from raftstorm.results.analysis.cause.direct_violations import CRASH, NODE_FAILED, ROUNDING_NS, from_simulator
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.verdict_json import find_causes, with_failures
from raftstorm.results.analysis.expected_patterns import matching_pattern, named_forms
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.analysis.likeness import (
    is_same,
)
from raftstorm.results.analysis.same_failure import failure_groups, signatures
from raftstorm.results.analysis.sent_requests import forms_of
from raftstorm.results.analysis.triggers import circumstances_of
from raftstorm.results.storage.claims import Cause
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.stored_verdict import StoredAnomaly, StoredVerdict, decode_verdict
from raftstorm.results.storage.untrusted_values import listing


def with_expected(verdict: dict[str, Any], patterns: Sequence[str], system: str, evidence: Evidence) -> dict[str, Any]:
    """Returns a verdict object with causes, in which each covered anomaly has its pattern under `expected`.

    The causes of unexpected anomalies come first."""
    if not patterns or not verdict["anomalies"]:
        return verdict
    stored = decode_verdict(verdict)
    covered = _covered(stored, patterns, system, evidence)
    anomalies = [
        anomaly | {"expected": covered[position]} if position in covered else anomaly
        for position, anomaly in enumerate(verdict["anomalies"])
    ]
    parts = [part for cause in stored.causes for part in _split(cause, covered.keys(), stored, evidence)]
    parts.sort(key=lambda cause: all(position in covered for position in cause.anomalies))  # the expected ones last
    causes = msgspec.to_builtins(parts)
    return with_failures(
        verdict | {"anomalies": anomalies, "cause": causes[0] if causes else None, "other_causes": causes[1:]}
    )


def _split(cause: Cause, covered: Set[int], verdict: StoredVerdict, evidence: Evidence) -> Iterator[Cause]:
    """Explains the expected and unexpected anomalies of a cause separately, since its text describes only one."""
    expected = [position for position in cause.anomalies if position in covered]
    unexpected = [position for position in cause.anomalies if position not in covered]
    if not expected or not unexpected:
        yield cause
        return
    for part in (unexpected, expected):
        anomalies = [verdict.anomalies[position] for position in part]
        subset = StoredVerdict(verdict.verdict, anomalies=anomalies, checkers=verdict.checkers)
        for found in find_causes(subset, evidence):  # its positions refer to the subset
            yield msgspec.structs.replace(found, anomalies=tuple(part[position] for position in found.anomalies))


def _covered(verdict: StoredVerdict, patterns: Sequence[str], system: str, evidence: Evidence) -> dict[int, str]:
    """Maps the position of each covered anomaly to its pattern. The first of the four rules that applies wins."""
    run = RunInfo(options={"system": system})  # all that a signature needs of run.json
    failures = signatures(run, verdict)
    groups = failure_groups(run, verdict)

    # 1. A pattern matches a bug's primary symptom. Expecting stale reads must not hide lost writes that also cause one.
    matched: dict[int, str] = {}
    for group in groups:
        for position in _positions_of([group.primary], failures):
            anomaly = verdict.anomalies[position]
            if pattern := matching_pattern(group.primary, _message(anomaly), patterns, circumstances_of(anomaly)):
                matched[position] = pattern
    covered = dict(matched)

    # 2. It is another symptom of a bug whose primary anomalies all match. Of several such bugs, the last counts.
    for group in reversed(groups):
        primaries = _positions_of([group.primary], failures)
        if all(position in matched for position in primaries):
            for position in _positions_of(group.symptoms, failures):
                covered.setdefault(position, matched[primaries[0]])

    # 3. It may be a consequence of an anomaly that matches.
    times = {position: anomaly_time_ns(verdict.anomalies[position], evidence) for position in failures}
    for known, pattern in matched.items():
        for position, failure in failures.items():
            if _may_follow(failures[known], times[known], failure, times[position]):
                covered.setdefault(position, pattern)
    return _covered_by_forms(verdict, failures, patterns) | covered


def _covered_by_forms(verdict: StoredVerdict, failures: dict[int, Failure], patterns: Sequence[str]) -> dict[int, str]:
    """Rule 4: a pattern that names forms covers its anomalies, and the others with those forms on the same keys."""
    covered: dict[int, str] = {}
    of_key: dict[object, str] = {}
    for position, failure in failures.items():
        anomaly = verdict.anomalies[position]
        own = [pattern for pattern in patterns if named_forms(pattern, forms_of(anomaly))]
        if pattern := matching_pattern(failure, _message(anomaly), own, circumstances_of(anomaly), forms_of(anomaly)):
            covered[position] = of_key[anomaly.key] = pattern
    for position, anomaly in enumerate(verdict.anomalies):
        required = named_forms(pattern := of_key.get(anomaly.key, ""), forms_of(anomaly))
        if anomaly.key is not None and required and {*required} <= {*forms_of(anomaly)}:
            covered.setdefault(position, pattern)
    return covered


def anomaly_time_ns(anomaly: StoredAnomaly, evidence: Evidence) -> int | None:
    """Returns the time by which an anomaly had happened, if that is known."""
    if (finding := from_simulator(anomaly)) is not None:
        return finding.claims[0].time
    operations = evidence.operations_at(anomaly.operations)
    return max((op.done_ns if op.outcome is EventType.OK else op.invoke.time for op in operations), default=None)


def _positions_of(symptoms: Sequence[Failure], failures: dict[int, Failure]) -> list[int]:
    return [position for position, failure in failures.items() if failure in symptoms]


def _message(anomaly: StoredAnomaly) -> str:
    """Returns the text in which a pattern's `containing` searches.

    For a server's exit, it adds the last lines of the log, of which the anomaly's text may quote only a part."""
    stripped = (str(line).strip() for line in listing(anomaly.details.get("log")))
    lines = [line for line in stripped if line][-QUOTED_LINES:]
    if not lines:
        return anomaly.text
    return f"{anomaly.text} Its log ends with: {' / '.join(lines)}"


def _may_follow(known: Failure, known_ns: int | None, other: Failure, other_ns: int | None) -> bool:
    """Returns True if the other failure may be a consequence of the known one. A time of None is unknown."""
    if is_same(other, known):  # then only the pattern decides, whose `containing` may exclude `other` on purpose
        return False
    if other_ns is None and (other.rule == CRASH or other.kind == NODE_FAILED):
        return False  # the crash may have come first
    is_later = other_ns is None or other_ns + ROUNDING_NS >= (known_ns or 0)
    return restates(known, other) or (is_later and may_cause(known, other))
