"""Causes in verdict.json (docs/reference/causes.md): `cause`, and `other_causes` where there are several."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.cause.analysis import causes
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.failure_signature import failure_groups, signatures
from raftstorm.results.analysis.read_consistency import stale_reads
from raftstorm.results.storage.claims import UNKNOWN, Cause, Claim, cause
from raftstorm.results.storage.stored_verdict import (
    AnyVerdict,
    decode_verdict,
)


def with_causes(verdict: Mapping[str, Any], evidence: Evidence) -> dict[str, Any]:
    """Returns the verdict object with `cause` and `other_causes` inserted after `verdict`."""
    found = find_causes(verdict, evidence)
    serialized = [msgspec.to_builtins(each) for each in found]
    first = {
        "verdict": verdict.get("verdict"),
        "cause": serialized[0] if serialized else None,
        "other_causes": serialized[1:],
    }
    return with_failures(first | {name: value for name, value in verdict.items() if name not in first})


def with_failures(verdict: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the verdict object with `failures`: the stable id, the title and the anomalies of each."""
    stored = decode_verdict(verdict)
    symptoms = sorted(signatures({}, stored).items())
    failures = [
        {
            "id": group.primary.id,
            "title": group.title,
            "anomalies": [position for position, symptom in symptoms if symptom in group.symptoms],
        }
        for group in failure_groups({}, stored)
    ]
    return {**verdict, "failures": failures}


def find_causes(checked: AnyVerdict, evidence: Evidence) -> list[Cause]:
    """Returns the causes of an invalid verdict. An error in the analysis becomes an unknown cause."""
    verdict = decode_verdict(checked)
    if verdict.verdict != Verdict.INVALID:
        return []
    anomalies = verdict.anomalies
    try:
        return causes(anomalies, evidence, stale_reads(verdict, evidence))
    except Exception as error:
        what = f"not known: the analysis failed with {type(error).__name__}: {error}"
        return [msgspec.structs.replace(cause(UNKNOWN, [Claim(text=what)]), anomalies=tuple(range(len(anomalies))))]
