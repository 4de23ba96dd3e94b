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
from raftstorm.harness.shrink.replay.baselines import baselines_of
from raftstorm.harness.shrink.replay.confirmation import answer, confirmed_fix, of_build
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.bugs.baseline import Baseline
from raftstorm.results.bugs.fingerprint import Fingerprint
from raftstorm.results.bugs.finished_run import RUN_LINES, FinishedRun, Outcome
from raftstorm.results.bugs.fixes import Conclusion, Fix
from raftstorm.results.bugs.short_schedule import ShortSchedule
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


def append_attempts(name: str, attempts: Sequence[FinishedRun], results: Path) -> list[FinishedRun]:
    """Adds attempts to a journal, and returns its earlier ones. `results` has the runs, the searches or the nights."""
    runs = results.with_name(DEFAULT_ROOT.name) if results.name in _BESIDE_RUNS else results
    path = runs / REPLAYS / f"{name}.jsonl"
    earlier: list[FinishedRun] = []
    if not name.isalnum():  # it comes from a reproducer, which anybody may have written
        return earlier
    with suppress(CannotRun, BadInput, OSError):  # the answer then rests on this command's runs
        path.parent.mkdir(parents=True, exist_ok=True)
        with Journal(path, RUN_LINES) as journal:
            earlier = list(journal.read())
            for attempt in attempts:
                journal.append(attempt)
    return earlier


def record_fix(name: str, fix: Fix, build: Fingerprint, results: Path) -> None:
    conclusion = FinishedRun(seed=0, outcome=Outcome.VALID, fingerprint=replace(build, test=NO_TEST), fix=fix)
    append_attempts(name, [conclusion], results)


def remember(attempts: Sequence[FinishedRun], baselines: Sequence[Baseline], results: Path) -> list[FinishedRun]:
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
                record_fix(name, Fix(failure.observation, result.before, result.after), runs[-1].fingerprint, results)
    return earlier


def _other_symptoms(baseline: Baseline, runs: Sequence[FinishedRun]) -> list[Baseline]:
    """Another command may know the failure by another of its workload's anomalies. Each needs a rate of its own."""
    own = baseline.observation.failure
    seen = dict.fromkeys(each for run in runs if baseline.is_shown_by(run) for each in run.observations)
    others = [each for each in seen if own.workload and each.failure.workload == own.workload and each.failure != own]
    return [replace(baseline, observation=each, rate=Rate()) for each in others]


def record_night_attempt(schedule: ShortSchedule, attempt: FinishedRun, nights: Path) -> Fix | None:
    """Stores a night's replay of a short schedule. Returns a fix that has been confirmed for the same build."""
    if schedule.needs is None:
        return None
    # The run for which a schedule was kept was chosen for failing, so no replay of a night may enter a rate.
    attempt = replace(attempt, fingerprint=replace(attempt.fingerprint, test=NO_TEST))
    earlier = append_attempts(schedule.journal, [attempt], nights)
    return confirmed_fix(schedule.needs, of_build([*earlier, attempt], attempt.fingerprint))
