"""Causes in verdict.json (docs/reference/causes.md): `cause`, and `other_causes` where there are several."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.cause.claims import UNKNOWN, Cause, Claim, cause
from raftstorm.results.cause.evidence import Evidence
from raftstorm.results.cause.find import causes
from raftstorm.results.report.values import listing, mappings


def with_causes(verdict: Mapping[str, Any], evidence: Evidence) -> dict[str, Any]:
    """The object of verdict.json, which begins with the verdict and its cause. A run that is not invalid has none."""
    found = looked_for(verdict, evidence)
    told = [msgspec.to_builtins(each) for each in found]
    first = {"verdict": verdict.get("verdict"), "cause": told[0] if told else None, "other_causes": told[1:]}
    return first | {name: value for name, value in verdict.items() if name not in first}


def looked_for(verdict: Mapping[str, Any], evidence: Evidence) -> list[Cause]:
    """Whatever goes wrong while they are looked for: the verdict does not depend on them."""
    if verdict.get("verdict") != Verdict.INVALID:
        return []
    anomalies = mappings(verdict.get("anomalies"))
    try:
        return causes(anomalies, evidence)
    except Exception as error:
        what = f"not known: looking for it ended with {type(error).__name__}: {error}"
        return [msgspec.structs.replace(cause(UNKNOWN, [Claim(text=what)]), anomalies=tuple(range(len(anomalies))))]


def stored(verdict: Mapping[str, Any]) -> Sequence[Cause] | None:
    """None where the version that wrote it looked for none, and where they cannot be read."""
    if "cause" not in verdict:
        return None
    told = [verdict["cause"], *listing(verdict.get("other_causes"))]
    try:
        return msgspec.convert([each for each in told if each is not None], list[Cause])
    except msgspec.ValidationError:
        return None
