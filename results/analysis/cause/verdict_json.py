"""Causes in verdict.json (docs/reference/causes.md): `cause`, and `other_causes` where there are several."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.cause.analysis import causes
from raftstorm.results.analysis.cause.evidence import Evidence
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
    return first | {name: value for name, value in verdict.items() if name not in first}


def find_causes(checked: AnyVerdict, evidence: Evidence) -> list[Cause]:
    """Returns the causes of an invalid verdict. An error in the analysis becomes an unknown cause."""
    verdict = decode_verdict(checked)
    if verdict.verdict != Verdict.INVALID:
        return []
    anomalies = verdict.anomalies
    try:
        return causes(anomalies, evidence)
    except Exception as error:
        what = f"not known: the analysis failed with {type(error).__name__}: {error}"
        return [msgspec.structs.replace(cause(UNKNOWN, [Claim(text=what)]), anomalies=tuple(range(len(anomalies))))]
