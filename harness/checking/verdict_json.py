"""Builds the content of verdict.json from the checkers' results and the history."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from raftstorm.checkers.coverage.fault_coverage import coverage
from raftstorm.checkers.coverage.gaps import CoverageNote, warnings_of
from raftstorm.checkers.coverage.stats import counts, latencies
from raftstorm.checkers.history import History
from raftstorm.checkers.promises import PromiseRecord, promise_of, verdict_of
from raftstorm.checkers.verdict import NOT_PROVEN, Gap, Result, Verdict, merge


def verdict_object(
    results: Sequence[Result],
    history: History,
    requested_faults: Sequence[str],
    findings: Sequence[CoverageNote] = (),
    promises: Sequence[PromiseRecord] = (),
) -> dict[str, Any]:
    """Returns verdict.json without its causes.

    Each of the `findings` is either a string that says what the run tested, or a `Gap` that says what it left untested.
    A gap makes the verdict unknown, unless it is marked as harmless. A stored run has `promises`, from which its
    verdict follows."""
    gaps = [*(finding for finding in findings if isinstance(finding, Gap)), *warnings_of(results)]
    if reason := " ".join(gap.text for gap in gaps if not gap.harmless):
        results = [*results, Result(checker="coverage", verdict=Verdict.UNKNOWN, reason=reason)]
    verdict = verdict_of(promises) if promises else merge(result.verdict for result in results)
    if verdict is Verdict.UNKNOWN and all(result.verdict is Verdict.VALID for result in results):
        results = [*results, Result(checker="coverage", verdict=verdict, reason="No promise was checked.")]
    unproven = verdict is Verdict.VALID and any(result.details.get("proven") is False for result in results)
    return {
        "verdict": verdict.value,
        **({"caveat": NOT_PROVEN} if unproven else {}),
        **({"promises": msgspec.to_builtins(promises)} if promises else {}),
        "tested": [finding for finding in findings if isinstance(finding, str)],
        "gaps": msgspec.to_builtins(gaps),
        "operations": counts(history),
        "anomalies": serialize_anomalies(results),
        "checkers": [msgspec.to_builtins(result) for result in results],
        "faults": coverage(history.nemesis, requested_faults),
        "latencies": latencies(history.operations),
        "history_cut": history.cut,
    }


def serialize_anomalies(results: Iterable[Result]) -> list[dict[str, Any]]:
    """Returns all anomalies as JSON objects, each with the names of its checker and its promise."""
    return [
        msgspec.to_builtins(anomaly) | {"checker": result.checker, "promise": promise_of(anomaly, result)}
        for result in results
        for anomaly in result.anomalies
    ]
