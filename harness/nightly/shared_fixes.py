"""Connects a night with the journals of its reproducers (shrink/replay/attempts.py).

A night judges from its own journals, since CI may keep nothing else. Where a reproducer's journal is at hand, the night
takes a confirmed fix from it, and adds its own replays and conclusions to it.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from raftstorm.harness.provenance.fingerprint import Fingerprint
from raftstorm.harness.shrink.replay.attempts import NO_TEST, append_attempts, record_fix
from raftstorm.harness.shrink.replay.confirmation import Attempt, confirmed_fix, of_build
from raftstorm.results.analysis.fix_evidence import Fix
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.nightly.comparison import absent_periods
from raftstorm.results.nightly.journal_entry import JournalEntry
from raftstorm.results.nightly.reader import NightlyResult


def with_shared_evidence(entry: JournalEntry, attempt: Attempt, night: Path) -> JournalEntry:
    """Records the replay of a short schedule, and adds to its entry a fix that was confirmed for the same build."""
    entry = replace(entry, fingerprint=msgspec.to_builtins(attempt.fingerprint))
    schedule = entry.schedule
    if schedule is None or schedule.needs is None:
        return entry
    # The run for which a schedule was kept was chosen for failing, so no replay of a night may enter a rate.
    attempt = replace(attempt, fingerprint=replace(attempt.fingerprint, test=NO_TEST))
    earlier = append_attempts(schedule.journal, [attempt], night.parent)
    return replace(entry, fix=confirmed_fix(schedule.needs, of_build([*earlier, attempt], attempt.fingerprint)))


def share_fixes(result: NightlyResult, earlier: Sequence[NightlyResult]) -> None:
    """Records the fixes that a night has confirmed, for the build that it tested last."""
    for period in absent_periods(result, earlier):
        schedule, evidence = period.schedule, period.evidence
        builds = [run.fingerprint for run in period.clean if run.fingerprint]
        if schedule and builds and not period.runs_missing and not evidence.is_confirmed:
            fix = Fix(schedule.sighting, evidence.before, Rate(0, evidence.clean))
            record_fix(schedule.journal, fix, msgspec.convert(builds[-1], Fingerprint), result.folder.parent)
