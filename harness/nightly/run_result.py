"""From a run that has ended to its line in the journal."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.results.availability import CHECKER as AVAILABILITY
from raftstorm.results.failure import failures
from raftstorm.results.figures import figures
from raftstorm.results.nightly.journal_entry import JournalEntry, ObservedFailure, Outcome, Revision

STARVED_MS: Final = 100.0
"""A machine on which a process that slept wakes so much later (p99) is no place to measure times, and nodes that wait
for a heartbeat are not at fault."""
MOST_CHARACTERS: Final = 1200


class RunResult(NamedTuple):
    ended: JournalEntry
    lag_ms: float = 0.0
    """How late a process woke that did nothing else while the run went on (p99)."""


def verdict_entry(
    run: PlannedRun, verdict: Mapping[str, Any], tested: Revision, *, lag_ms: float = 0.0, trouble: str = ""
) -> JournalEntry:
    """`verdict`: the object of verdict.json. `trouble`: what broke in raftstorm."""
    came = _came(verdict, lag_ms, trouble)
    found = failures({"options": {"system": tested.system}}, verdict)
    return msgspec.structs.replace(
        error_entry(run, trouble, tested),
        came=came,
        failures=tuple(ObservedFailure(failure, text) for failure, text in found),
        reason=_reason(
            run, None if came in (Outcome.VALID, Outcome.INVALID) else trouble or _why(verdict), lag_ms, came
        ),
        figures={} if lag_ms > STARVED_MS else figures(verdict),
    )


def error_entry(run: PlannedRun, why: str, tested: Revision) -> JournalEntry:
    """A run that has no verdict."""
    return JournalEntry(
        cell=run.cell,
        number=run.number,
        seed=run.seed,
        place=run.experiment.cluster,
        came=Outcome.HARNESS,
        tested=tested,
        reason=_reason(run, why),
        canary=run.canary,
        tries=run.tries,
        command=run.command,
        ended=f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}",
    )


def _came(verdict: Mapping[str, Any], lag_ms: float, trouble: str) -> Outcome:
    said = Verdict(verdict["verdict"])
    late = lag_ms > STARVED_MS
    if said is Verdict.INVALID:
        only_times = all(anomaly.get("checker") == AVAILABILITY for anomaly in verdict["anomalies"])
        return Outcome.STARVED if late and only_times else Outcome.INVALID
    if said is Verdict.UNKNOWN:
        return Outcome.STARVED if late else Outcome.HARNESS if trouble else Outcome.UNKNOWN
    return Outcome.VALID


def _why(verdict: Mapping[str, Any]) -> str:
    reasons = [f"{one['checker']}: {one['reason']}" for one in verdict["checkers"] if one.get("reason")]
    return "; ".join(reasons)


def _reason(run: PlannedRun, why: str | None, lag_ms: float = 0.0, came: Outcome | None = None) -> str | None:
    """With what made this another try: nothing of it is hidden."""
    late = f"processes woke {lag_ms:.0f} ms late" if came is Outcome.STARVED else ""
    before = f"tried before: {run.before}" if run.before else ""
    return "; ".join(filter(None, (late, why, before)))[:MOST_CHARACTERS] or None
