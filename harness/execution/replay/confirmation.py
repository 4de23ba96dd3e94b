"""Answers whether a failure on real nodes still occurs, is gone, or whether the runs have shown nothing.

"Gone" needs a changed system, runs whose faults took effect, and more of them than luck explains at the rate that the
same test had on the failing build. The run in which a failure was found is no part of that rate, because it was chosen
for failing. Earlier replays are remembered, so that repeating a command until it passes confirms nothing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.backends.source_digest import digest_of
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.execution.batch.journal import Journal
from raftstorm.harness.run.config.loading import REPRODUCES
from raftstorm.harness.run.fingerprint import Fingerprint, fingerprint_of
from raftstorm.results.analysis.same_failure import Sighting, sightings_by_failure, sightings_in
from raftstorm.results.nightly.fix_detection import RISK, clean_runs_needed
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import AnyVerdict, decode_verdict
from raftstorm.results.storage.untrusted_values import plain

REPLAYS: Final = ".replays"
MEASURED_RUNS: Final = 5
MIN_FAULT_SHARE: Final = 0.75
"""A run is evidence of a fix only if, of each kind, this share of the failing run's faults took effect."""
_Count = Annotated[int, msgspec.Meta(ge=0, le=1_000_000)]


class Tally(msgspec.Struct, frozen=True):
    failed: _Count = 0
    runs: _Count = 0

    def __post_init__(self) -> None:
        if self.failed > self.runs:
            raise ValueError("more runs failed than were made")

    def __str__(self) -> str:
        return f"{self.failed} of {plural(self.runs, 'run')}"


class Baseline(msgspec.Struct, frozen=True):
    """A failure, and the run that showed it. A reproducer has this as its table `reproduces`."""

    sighting: Sighting
    fingerprint: Fingerprint
    faults: dict[str, int]
    rate: Tally = Tally()
    best_of: Annotated[int, msgspec.Meta(ge=1, le=100)] = 1
    """The number of schedules that were measured. The best of several may have been lucky, so they share the risk."""


class Attempt(msgspec.Struct, frozen=True):
    """One run that tried to show the failures again."""

    fingerprint: Fingerprint
    sightings: list[Sighting]
    faults: dict[str, int]
    unknown: str = ""
    """Why it was not fully checked."""

    def shows(self, baseline: Baseline) -> bool:
        return any(map(baseline.sighting.recurs_as, self.sightings))

    def obstacle(self, baseline: Baseline) -> str:
        """Says why the absence of the failure from this run would mean nothing."""
        uncovered = (replace(each, failure=replace(each.failure, pattern="")) for each in self.sightings)
        if any(map(baseline.sighting.recurs_as, uncovered)):
            return "--expected covers a failure that is indistinguishable from it"
        if alike := next(filter(baseline.sighting.is_indistinguishable_from, self.sightings), None):
            return f"a failure occurred that is indistinguishable from it ({alike.title})"
        for kind, count in baseline.faults.items():
            if (effective := self.faults.get(kind, 0)) < MIN_FAULT_SHARE * count:
                return f"only {effective} of {plural(count, f'{plain(kind, 60)} fault')} took effect"
        return self.unknown and f"a run was inconclusive ({self.unknown})"


class Conclusion(StrEnum):
    FAILS = "still-fails"
    GONE = "gone"
    NOTHING = "nothing-shown"


class Answer(msgspec.Struct):
    """What the runs say about one failure. `before` counts those of the failing build, and `after` this one's."""

    conclusion: Conclusion
    changes: list[str]
    before: Tally
    after: Tally
    reason: str = ""
    runs_needed: int = 0

    @property
    def lacks_rate(self) -> bool:
        """True if runs of the failing build are what is missing."""
        has_passed = bool(self.changes and self.after.runs and not self.after.failed)
        return has_passed and not self.before.failed and self.before.runs < MEASURED_RUNS

    def describe(self, title: str) -> str:
        change = f"a change of {' and '.join(self.changes)}"
        if self.conclusion is Conclusion.NOTHING:
            return f"Nothing was shown: {title}\n  It did not recur, but {self.reason}."
        if self.conclusion is Conclusion.GONE:
            doubt = self.reason and f" But {self.reason}."
            return f"Gone: {title}\n  It occurred in {self.before} before {change}, and in {self.after} since.{doubt}"
        if self.changes:
            return f"Still fails: {title}\n  It has occurred in {self.after} since {change}."
        return f"Reproduced: {title}\n  It has occurred in {self.before} so far."


def effective_faults(verdict: AnyVerdict) -> dict[str, int]:
    return {row.kind: row.effective for row in decode_verdict(verdict).faults or () if row.effective}


def stored_baseline(content: Mapping[str, Any], name: str) -> Baseline | None:
    """Reads what a reproducer, or the run.json of a shrunk run, was made for. Raises BadInput."""
    try:
        return msgspec.convert(content[REPRODUCES], Baseline) if REPRODUCES in content else None
    except msgspec.ValidationError as error:
        raise BadInput(f"`{REPRODUCES}` in {name} is invalid ({error}): remove it, or shrink again.") from error


def baselines_of(run: Mapping[str, Any], verdict: AnyVerdict) -> list[Baseline]:
    """Returns the failure for which a run was shrunk, or else each of its failures with each class of trigger."""
    if stored := stored_baseline(run, "run.json"):
        return [stored]
    return [Baseline(each, fingerprint_of(run), effective_faults(verdict)) for each in distinct_failures([verdict])]


def distinct_failures(verdicts: Sequence[AnyVerdict], known: Sequence[Sighting] = ()) -> list[Sighting]:
    """Returns a clear example of each failure of some runs that is none of the `known` ones."""
    found = list(known)
    for sightings in (each for verdict in verdicts for each in sightings_by_failure(verdict)):
        for sighting in sightings:
            if sighting.failure == sightings[0].failure and not any(each.recurs_as(sighting) for each in found):
                found.append(sighting)
    return found[len(known) :]


def attempt_of(verdict: Mapping[str, Any]) -> Attempt:
    run = {} if verdict.get("not_kept") else RunFolder(Path(verdict["run"])).run()
    unknown = [
        each.get("reason") or each["checker"] for each in verdict["checkers"] if each["verdict"] == Verdict.UNKNOWN
    ]
    if verdict.get("interrupted"):
        unknown.append("it was interrupted")
    reason = plain(unknown[0], 200).rstrip(".") if unknown else ""
    return Attempt(fingerprint_of(run), list(sightings_in(verdict)), effective_faults(verdict), reason)


def remember(attempts: Sequence[Attempt], baselines: Sequence[Baseline], results: Path) -> list[Attempt]:
    """Stores attempts beside the runs, and returns the earlier ones at the same failures."""
    earlier = []
    with suppress(CannotRun, BadInput, OSError):  # the answer then rests on this command's runs
        (results / REPLAYS).mkdir(exist_ok=True)
        with Journal[Attempt](results / REPLAYS / f"{digest_of(baselines)}.jsonl", Attempt) as journal:
            earlier = list(journal.read())
            for attempt in attempts:
                journal.append(attempt)
    return earlier


def answer(baseline: Baseline, attempts: Sequence[Attempt], earlier: Sequence[Attempt] = ()) -> Answer:
    """Judges the `attempts` of one command, together with the earlier ones that had the same test."""
    now = attempts[-1].fingerprint
    changes = now.changes_since(baseline.fingerprint)

    def tally(system: Fingerprint, start: Tally) -> Tally:
        same_test = [each for each in (*earlier, *attempts) if each.fingerprint.test == now.test]
        runs = [each for each in same_test if not each.fingerprint.changes_since(system)]
        if changes and system.sources:  # a run with uncommitted changes may have been of either build
            runs = [each for each in runs if each.fingerprint.sources]
        shown = [each.shows(baseline) for each in runs if each.shows(baseline) or not each.obstacle(baseline)]
        return Tally(start.failed + sum(shown), start.runs + len(shown))

    before = tally(baseline.fingerprint, baseline.rate if now.test == baseline.fingerprint.test else Tally())
    after = tally(now, Tally())
    if any(each.shows(baseline) for each in attempts) or (changes and after.failed):
        return Answer(Conclusion.FAILS, changes, before, after)
    if changes:  # an incomplete fix may have made the failure rarer, so that more passes can be luck
        before = _lowest(before, [tally(build, Tally()) for build in _other_failing_builds(baseline, earlier)])
    obstacle = next(filter(None, (each.obstacle(baseline) for each in attempts)), "")
    reason, runs_needed = _doubt(bool(changes), before, after, obstacle, RISK / baseline.best_of)
    if after.runs and not changes and baseline.fingerprint.sources and not now.sources:
        reason, runs_needed = "uncommitted changes are not recognized: commit yours", 0
    if reason:
        return Answer(Conclusion.NOTHING, changes, before, after, reason, runs_needed)
    return Answer(Conclusion.GONE, changes, before, after, _look_alike(baseline, now, [*attempts, *earlier]))


def _other_failing_builds(baseline: Baseline, attempts: Sequence[Attempt]) -> list[Fingerprint]:
    failing = dict.fromkeys(each.fingerprint for each in attempts if each.shows(baseline))
    return [build for build in failing if build.changes_since(baseline.fingerprint)]


def _lowest(rate: Tally, others: Sequence[Tally]) -> Tally:
    return min([rate, *(each for each in others if each.failed)], key=lambda each: each.failed / max(1, each.runs))


def _look_alike(baseline: Baseline, build: Fingerprint, attempts: Sequence[Attempt]) -> str:
    seen = (sighting for each in attempts if each.fingerprint == build for sighting in each.sightings)
    alike = next(filter(baseline.sighting.may_pass_for, seen), None)
    return f"the same bug may now show as: {alike.title}" if alike else ""


def _doubt(has_changed: bool, before: Tally, after: Tally, obstacle: str, risk: float) -> tuple[str, int]:
    """Returns why a failure that did not recur cannot be called gone, and how many more runs would help."""
    if not after.runs:
        return obstacle, 0
    if not has_changed:
        reason = f"no change of the build or the settings was detected. It has occurred in {before} so far"
        return reason, max(0, MEASURED_RUNS - before.runs)
    if not before.runs:
        return f"this test's rate on the failing build is unknown: go back to that, and use --runs {MEASURED_RUNS}", 0
    if not before.failed:
        return f"on the failing build too it occurred in {before}: shrink the run to get a more reliable test", 0
    missing = clean_runs_needed(before.failed, before.runs, risk) - after.runs
    if missing <= 0:
        return "", 0
    luck = f"{plural(after.runs, 'run')} without it may be luck: it occurred in {before} before the change"
    return f"{luck}. Not every run counts, since {obstacle}" if obstacle else luck, missing
