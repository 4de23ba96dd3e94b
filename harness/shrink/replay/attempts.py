"""The journal of the attempts to show a failure again, which replays, reproducers, searches and nights share.

A failing run and every reproducer that was made from it have one journal. Each attempt records its build and its test.
So repeating a command until it passes confirms nothing, and a fix that one command has confirmed holds for the others.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from raftstorm.harness.backends.source_digest import digest_of
from raftstorm.harness.batch.journal import Journal
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.provenance.fingerprint import Fingerprint
from raftstorm.harness.shrink.replay.confirmation import Attempt, Baseline, Conclusion, answer, baselines_of
from raftstorm.results.analysis.fix_evidence import Fix
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.storage.journal_lines import LineFormat
from raftstorm.results.storage.migration.reproducers import baseline_to_digest
from raftstorm.results.storage.store import DEFAULT_ROOT, RunFolder

REPLAYS: Final = ".replays"
NO_TEST: Final = "none"
"""Takes the place of the test in a line that must not enter any rate."""
_BESIDE_RUNS: Final = ("explore", "nights")
"""The directories in results/ whose commands use the journals of results/runs."""


def journal_name(baselines: Sequence[Baseline]) -> str:
    """Takes the failures of one run, or that of one reproducer."""
    inherited = next((each.journal for each in baselines), "")
    return inherited or digest_of([baseline_to_digest(msgspec.to_builtins(each)) for each in baselines])


def journal_of(folder: RunFolder) -> str:
    return journal_name(baselines_of(folder.whole))


def append_attempts(name: str, attempts: Sequence[Attempt], results: Path) -> list[Attempt]:
    """Adds attempts to a journal, and returns its earlier ones. `results` has the runs, the searches or the nights."""
    runs = results.with_name(DEFAULT_ROOT.name) if results.name in _BESIDE_RUNS else results
    path = runs / REPLAYS / f"{name}.jsonl"
    earlier: list[Attempt] = []
    if not name.isalnum():  # it comes from a reproducer, which anybody may have written
        return earlier
    with suppress(CannotRun, BadInput, OSError):  # the answer then rests on this command's runs
        path.parent.mkdir(parents=True, exist_ok=True)
        with Journal(path, LineFormat[Attempt](Attempt)) as journal:
            earlier = list(journal.read())
            for attempt in attempts:
                journal.append(attempt)
    return earlier


def record_fix(name: str, fix: Fix, build: Fingerprint, results: Path) -> None:
    conclusion = Attempt(faults={}, fingerprint=replace(build, test=NO_TEST), sightings=[], fixes=(fix,))
    append_attempts(name, [conclusion], results)


def remember(attempts: Sequence[Attempt], baselines: Sequence[Baseline], results: Path) -> list[Attempt]:
    """Stores attempts and the fixes that they confirm, and returns the earlier ones at the same failures."""
    name = journal_name(baselines)
    earlier = append_attempts(name, attempts, results)
    for baseline in baselines if attempts else ():
        runs = [each for each in (*earlier, *attempts) if each.fingerprint.test == attempts[-1].fingerprint.test]
        # A run of the failing build can be what completes the evidence for the last build that was changed.
        runs.sort(key=lambda each: bool(each.fingerprint.changes_since(baseline.fingerprint)))
        for failure in (baseline, *_other_symptoms(baseline, runs)):
            result = answer(failure, runs[-1:], runs[:-1])
            if result.conclusion is Conclusion.GONE:
                record_fix(name, Fix(failure.sighting, result.before, result.after), runs[-1].fingerprint, results)
    return earlier


def _other_symptoms(baseline: Baseline, runs: Sequence[Attempt]) -> list[Baseline]:
    """Another command may know the failure by another of its workload's anomalies. Each needs a rate of its own."""
    own = baseline.sighting.failure
    seen = dict.fromkeys(each for run in runs if run.shows(baseline) for each in run.sightings)
    others = [each for each in seen if own.workload and each.failure.workload == own.workload and each.failure != own]
    return [replace(baseline, sighting=each, rate=Rate()) for each in others]
