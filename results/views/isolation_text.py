"""Describes the isolation level that each transactional workload reached, for the summary and the report."""

from __future__ import annotations

from msgspec import Struct

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.storage.stored_verdict import StoredAnomaly, StoredVerdict, convert
from raftstorm.results.storage.untrusted_values import plain


class _Levels(Struct):
    """The members of a checker's details that concern isolation."""

    promised: str = ""
    held: list[str] | None = None
    held_proven: bool = False
    beside: list[StoredAnomaly] = []
    not_required: list[str] = []


def isolation_lines(verdict: StoredVerdict) -> list[str]:
    """Returns one line for each distinct result, with the names of the workloads that share it."""
    workloads: dict[str, list[str]] = {}
    inconclusive = {result.checker for result in verdict.checkers if result.verdict == Verdict.UNKNOWN}
    for result in verdict.checkers:
        if "held" in result.details:
            text = _describe(convert(result.details, _Levels))
            if result.verdict == Verdict.VALID and f"{result.checker.partition(': ')[0]}: statistics" in inconclusive:
                text = "too few transactions succeeded to establish a level"
            workloads.setdefault(text, []).append(result.checker.partition(": ")[0])
    return [plain(f"{', '.join(names)}: {text}", 600) for text, names in workloads.items()]


def _describe(levels: _Levels) -> str:
    strongest = f"{' and '.join(levels.held or ())} {'held' if levels.held_proven else 'not refuted'}"
    if levels.held == [levels.promised]:
        parts = [f"{strongest}, as expected"]
    elif levels.held and not levels.held_proven:
        parts = [f"{strongest}, the strongest that this workload can show", f"expected {levels.promised}"]
    else:
        parts = [f"{strongest} (strongest found)" if levels.held else "no level was established"]
        parts.append(f"expected {levels.promised}")
    found = dict.fromkeys(anomaly.kind for anomaly in levels.beside)
    if found:
        parts.append(f"found but allowed: {', '.join(found)}")
    if others := [kind for kind in levels.not_required if kind not in found]:
        parts.append(f"this level would also allow: {', '.join(others)}")
    return "; ".join(parts)
