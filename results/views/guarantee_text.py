"""Says in plain words which guarantees the writes and the reads of a valid run have met."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.read_consistency import Mode, modes
from raftstorm.results.storage.stored_verdict import StoredVerdict
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views.availability_text import time_text

_WRITE_CHECKERS: Final = ("linearizable", "linearizable-writes")
_LEVELS: Final = {
    "linearizable": ("linearizable", "each saw the latest write"),
    "sequential": ("sequentially consistent", "never back in time"),
    "eventual": ("eventually consistent", "they agreed in the end"),
}


def guarantees(verdict: StoredVerdict, *, explains: bool = True) -> dict[str, str]:
    """Returns a text for "Writes" and one for "Reads", each only if a checker has shown it.

    If it `explains`, it adds what each guarantee means."""
    if verdict.verdict != Verdict.VALID or verdict.source:
        return {}
    used = [mode for mode in modes(verdict) if mode.reads != 0]
    are_met = all(mode.verdict == Verdict.VALID and mode.promised for mode in used)
    texts = {"Writes": _writes(verdict, explains), "Reads": _reads(used, explains) if are_met else ""}
    return {label: text for label, text in texts.items() if text}


def _writes(verdict: StoredVerdict, explains: bool) -> str:
    workloads, shown = set(), set()
    for result in verdict.checkers:
        workload, _, name = result.checker.rpartition(": ")
        workloads.add(workload)
        # A result is also valid if its anomalies were left out, because their promise was withdrawn.
        if name in _WRITE_CHECKERS and result.outcome == Verdict.VALID and not result.details.get("not_promised"):
            shown.add(workload)
    scope = f" in {plain(', '.join(sorted(shown)))}" if workloads - shown - {""} else ""
    meaning = " (they took effect in one order that fits real time)" if explains else ""
    return f"linearizable{scope}{meaning}" if shown else ""


def _reads(used: Sequence[Mode], explains: bool) -> str:
    """Reads with the same result are counted together, since the text does not name their workloads."""
    counts: Counter[tuple[str, str]] = Counter()
    for mode in used:  # a result with stale reads has their number, which is only of that workload
        counts[_result(mode, explains), mode.name if mode.stale and explains else ""] += mode.reads or 0
    return "; ".join(f"{count:,} {result}" if count else result for (result, _), count in counts.items())


def _result(mode: Mode, explains: bool) -> str:
    level, meaning = next(
        (_LEVELS[each] for each in _LEVELS if each in mode.promised), (mode.promised[0], "as promised")
    )
    if not explains:
        return level
    if mode.stronger_level:
        meaning += f"; also {mode.stronger_level} in this run"
    if mode.stale:
        meaning += f"; {mode.stale:,} stale, by up to {time_text(mode.milliseconds.get('max', 0))}"
    return f"{level} ({meaning})"
