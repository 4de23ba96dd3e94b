"""Answers whether a failure on real nodes still occurs, is gone, or whether the runs have shown nothing.

"Gone" needs a changed system, runs that did what the failure needs, and more of them than luck explains at the rate
of the same test on the failing build. The run that found a failure is no part of that rate, because it was chosen
for failing. `answer` decides for every command, from the journal that they all share (attempts.py).
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from enum import StrEnum
from itertools import takewhile
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec
from msgspec.structs import asdict, replace

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.polled_invariants import NAME as RAFT_POLLS
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.loading import REPRODUCES
from raftstorm.harness.provenance.fingerprint import Fingerprint, fingerprint_of
from raftstorm.harness.provenance.stored_code import IMAGES_SIGNATURE, trusted_images
from raftstorm.harness.trials.witnesses import needs_of, witness_of
from raftstorm.results.analysis.failure_signature import Harm, ObservedFailure, harm_of
from raftstorm.results.analysis.fix_evidence import Fix, Needs, Witness, is_missed_by_chance, missing_evidence
from raftstorm.results.analysis.likeness import (
    Likeness,
    Repeats,
    is_same,
)
from raftstorm.results.analysis.list_verdict import failing_parts
from raftstorm.results.analysis.rates import ENOUGH_FAILURES, Rate
from raftstorm.results.analysis.same_failure import sightings_by_failure, sightings_in
from raftstorm.results.storage.format_versions import unsupported_format
from raftstorm.results.storage.migration.reproducers import FORMAT, migrate_baseline
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import StoredVerdict, decode_verdict
from raftstorm.results.storage.untrusted_values import plain

MEASURED_RUNS: Final = 5
MAX_CONTROL_RUNS: Final = 15
"""While its rate may be luck, the failing build runs as a control, up to this many times."""
MAX_RUNS: Final = 40
MAX_UNCOUNTED: Final = 3
"""A command gives up after this many runs in a row that do not count."""
MAX_UNLUCKY: Final = 12
"""The same, if their scenario was only missed by chance."""


class Baseline(Needs, frozen=True, kw_only=True):
    """A failure, and the run that showed it. A reproducer has this as its table `reproduces`."""

    fingerprint: Fingerprint
    rate: Rate = Rate()
    best_of: Annotated[int, msgspec.Meta(ge=1, le=100)] = 1
    """The number of schedules that were measured. The best of several may have been lucky, so they share the risk."""
    build: dict[str, Any] = msgspec.field(default_factory=dict)
    """What `trusted_images` needs of run.json."""
    journal: str = ""
    """The name of the journal that it shares with the run from which it was made."""
    format: int = FORMAT


class Attempt(Witness, frozen=True, kw_only=True):
    """One run that tried to show the failures again."""

    fingerprint: Fingerprint
    sightings: list[ObservedFailure]
    fixes: tuple[Fix, ...] = ()
    """In a line that records a conclusion instead of a run: the failures that are gone from its build."""

    def shows(self, baseline: Baseline) -> bool:
        return Likeness.SAME in map(baseline.likeness, self.sightings)

    def obstacle(self, baseline: Baseline) -> str:
        return missing_evidence(baseline, self)

    def is_unlucky(self, baseline: Baseline) -> bool:
        return not self.sightings and is_missed_by_chance(baseline, self)

    def may_hide(self, baseline: Baseline) -> bool:
        """Returns True if the run does not count for a reason that the bug itself may have caused."""
        if self.is_unlucky(baseline):
            return False
        return self.promises is not None and bool(missing_evidence(replace(baseline, faults={}), self))

    def ended_at_other_rule(self, baseline: Baseline) -> bool:
        """Returns True if the bug violates one of Raft's invariants, and the run has violated a safety rule."""
        rules = (each.failure for each in self.sightings if each.failure.checker == RAFT_POLLS)
        return baseline.sighting.failure.checker == RAFT_POLLS and Harm.WRONG_DATA in map(harm_of, rules)


class Conclusion(StrEnum):
    FAILS = "still-fails"
    GONE = "gone"
    NOTHING = "nothing-shown"


class Answer(msgspec.Struct):
    """What the runs say about one failure. `before` counts those of the failing build, and `after` this one's."""

    conclusion: Conclusion
    changes: list[str]
    before: Rate
    after: Rate
    reason: str = ""
    runs_needed: int = 0
    needs_control: bool = False
    """True if more runs of the failing build would help."""
    errors: tuple[tuple[str, ...], tuple[str, ...]] | None = None
    """The repeated errors of an outage before and after a change, if they differ."""
    is_from_journal: bool = False
    """True if another test of the same failure has confirmed the fix, and the rates are of that."""

    def describe(self, title: str) -> str:
        change = f"a change of {' and '.join(self.changes)}"
        if self.conclusion is Conclusion.NOTHING:
            return f"Nothing was shown: {title}\n  It did not recur, but {self.reason}."
        if self.conclusion is Conclusion.GONE:
            source = " An earlier command has confirmed that." if self.is_from_journal else ""
            return f"Gone: {title}\n  It occurred in {self.before} before {change}, and in {self.after} since.{source}"
        if self.after.failed and not (self.changes or self.before.runs):  # only variants of a simulation have run
            return f"Still fails: {title}\n  It has occurred in {self.after} with other timing."
        if self.changes:
            text = f"Still fails: {title}\n  It has occurred in {self.after} since {change}."
            old, new = (plain("; ".join(each), 600) or "no repeated error" for each in self.errors or ((), ()))
            other = f"\n  Its errors have changed, so this may be another bug.\n    Before: {old}\n    Now: {new}"
            return text + other if self.errors else text
        text = f"Reproduced: {title}\n  It has occurred in {self.before} so far."
        if self.before.is_measured:
            return text
        more = (ENOUGH_FAILURES - self.before.failed) * self.before.runs // max(1, self.before.failed)
        return f"{text} Confirming a fix needs a rate, so repeat this with --runs {more} before you change anything."


def verdict_with(answers: Sequence[Answer], of_runs: Verdict) -> Verdict:
    """Returns the verdict of a command that asked whether failures are gone. Valid runs alone do not show that."""
    conclusions = {each.conclusion for each in answers}
    if of_runs is Verdict.INVALID or Conclusion.FAILS in conclusions:
        return Verdict.INVALID
    return Verdict.UNKNOWN if Conclusion.NOTHING in conclusions else of_runs


def stored_baseline(content: Mapping[str, Any], name: str) -> Baseline | None:
    """Reads what a reproducer, or the run.json of a shrunk run, was made for. Raises BadInput."""
    if REPRODUCES not in content:
        return None
    try:
        table = msgspec.convert(content[REPRODUCES], dict[str, Any])
        if reason := unsupported_format(name, table.get("format"), FORMAT, writer=None):
            raise BadInput(reason)
        return msgspec.convert(migrate_baseline(table), Baseline)
    except msgspec.ValidationError as error:
        raise BadInput(f"`{REPRODUCES}` in {name} is invalid ({error}): remove it, or shrink again.") from error


def baselines_of(folder: RunFolder) -> list[Baseline]:
    """Returns the failure for which a run was shrunk, or else each of its failures with each class of trigger."""
    if folder.is_list:
        return _baselines_of_list(folder)
    if stored := stored_baseline(run := folder.run(), "run.json"):
        return [replace(stored, build=run)]
    return [baseline_of(each, folder) for each in distinct_failures([folder.stored_verdict()])]


def _baselines_of_list(folder: RunFolder) -> list[Baseline]:
    baselines: list[Baseline] = []
    for part in failing_parts(folder):
        new = distinct_failures([part.stored_verdict()], [each.sighting for each in baselines])
        baselines += [baseline_of(each, part) for each in new]
    return baselines


def baseline_of(sighting: ObservedFailure, folder: RunFolder) -> Baseline:
    run, verdict = folder.info(), folder.stored_verdict()
    images = {name: {"id": image} for name, image in trusted_images(run).items()}
    return Baseline(
        **asdict(needs_of(sighting, verdict, witness_of(verdict, folder))),
        fingerprint=fingerprint_of(run),
        build=images and {"images": images, "tested": {IMAGES_SIGNATURE: run.tested[IMAGES_SIGNATURE]}},
    )


def distinct_failures(
    verdicts: Sequence[StoredVerdict], known: Sequence[ObservedFailure] = ()
) -> list[ObservedFailure]:
    """Returns a clear example of each failure of some runs that is none of the `known` ones."""
    found = list(known)
    for verdict in verdicts:
        repeats = Repeats.SCENARIO if verdict.scenarios else Repeats.TEST
        for sightings in sightings_by_failure(verdict):
            for sighting in (each for each in sightings if each.failure == sightings[0].failure):
                # Its run may name a known failure after another of its symptoms.
                symptoms = [each for each in sightings if each.classes == sighting.classes]
                is_known = any(is_same(each, symptom, repeats) for each in known for symptom in symptoms)
                if not is_known and not any(is_same(each, sighting, repeats) for each in found):
                    found.append(sighting)
    return found[len(known) :]


def attempt_of(verdict: Mapping[str, Any]) -> Attempt:
    folder = None if verdict.get("not_kept") else RunFolder(Path(verdict["run"]))
    fingerprint = fingerprint_of(folder.info() if folder else RunInfo())
    result = decode_verdict(verdict)
    return Attempt(**asdict(witness_of(result, folder)), fingerprint=fingerprint, sightings=[*sightings_in(result)])


def answer(baseline: Baseline, attempts: Sequence[Attempt], earlier: Sequence[Attempt] = ()) -> Answer:
    """Judges the `attempts` of one command, together with the earlier ones in the failure's journal.

    Only runs of the same test make a rate. Another test of the failure can show that it remains, or confirm a fix."""
    now, everything = attempts[-1].fingerprint, [*earlier, *attempts]
    changes = now.changes_since(baseline.fingerprint)

    def runs_of(system: Fingerprint) -> list[Attempt]:
        return [
            each for each in of_build(everything, system, is_changed=bool(changes)) if each.fingerprint.test == now.test
        ]

    recorded = baseline.rate if now.test == baseline.fingerprint.test else Rate()
    before = recorded + _rate(baseline, runs_of(baseline.fingerprint))  # leaving runs out would raise the rate
    new, of_new_build = runs_of(now), of_build(everything, now, is_changed=bool(changes))
    other_tests = [each for each in of_new_build if changes and each.fingerprint.test != now.test]
    counted = [each for each in new if each.shows(baseline) or not each.obstacle(baseline)]
    after = _rate(baseline, counted + [each for each in other_tests if each.shows(baseline)])
    if any(each.shows(baseline) for each in attempts) or (changes and after.failed):
        return Answer(Conclusion.FAILS, changes, before, after, errors=_changed_errors(baseline.sighting, new))
    result = Answer(Conclusion.NOTHING, changes, before, after)
    if alike := _look_alike(baseline, new if changes else attempts):
        return replace(result, reason=alike)
    if not after.runs:
        return replace(result, reason=attempts[-1].obstacle(baseline))
    if not changes:
        return _without_change(result, is_uncommitted=bool(baseline.fingerprint.sources) and not now.sources)
    others = [_rate(baseline, runs_of(build)) for build in _other_failing_builds(baseline, earlier)]
    result = _after_change(result, baseline, new, others)
    fix = None if attempts[-1].obstacle(baseline) else confirmed_fix(baseline, other_tests)
    if fix and result.conclusion is Conclusion.NOTHING:
        return Answer(Conclusion.GONE, changes, fix.before, fix.after, is_from_journal=True)
    return result


def of_build(attempts: Sequence[Attempt], build: Fingerprint, *, is_changed: bool = True) -> list[Attempt]:
    runs = [each for each in attempts if not each.fingerprint.changes_since(build)]
    # A run with uncommitted changes may have been of either build.
    return [each for each in runs if each.fingerprint.sources] if is_changed and build.sources else runs


def confirmed_fix(needs: Needs, attempts: Sequence[Attempt]) -> Fix | None:
    """Returns the evidence with which some `attempts` at one build have confirmed a fix, unless one refutes it."""
    if any(needs.likeness(seen) is not Likeness.DIFFERENT for each in attempts for seen in each.sightings):
        return None
    fixes = (fix for each in reversed(attempts) for fix in each.fixes)
    return next((fix for fix in fixes if needs.likeness(fix.sighting) is Likeness.SAME), None)


def runs_wanted(baseline: Baseline, attempts: Sequence[Attempt], result: Answer, min_runs: int = 1) -> int:
    """Returns how many more runs of the new build may lead to an answer."""
    uncounted = list(takewhile(lambda each: each.obstacle(baseline), reversed(attempts)))
    unlucky = sum(each.is_unlucky(baseline) for each in uncounted)
    is_hopeless = unlucky >= MAX_UNLUCKY or len(uncounted) - unlucky >= MAX_UNCOUNTED
    if result.conclusion is not Conclusion.NOTHING or is_hopeless:
        return 0
    if result.before.failed and not result.changes:  # it is expected to recur
        min_runs = max(min_runs, MEASURED_RUNS)
    return max(result.runs_needed, min_runs - len(attempts), int(not result.after.runs))


def _changed_errors(outage: ObservedFailure, runs: Sequence[Attempt]) -> tuple[tuple[str, ...], tuple[str, ...]] | None:
    """Returns an outage's errors and those of its last recurrence, unless a recurrence shares one with it."""

    def masked(errors: Sequence[str]) -> set[str]:
        return {re.sub(r"\d+", "", error) for error in errors} or {""}

    later = [
        each.errors
        for run in runs
        for each in run.sightings
        if is_same(outage, each, Repeats.TEST) and each.errors is not None
    ]
    if outage.errors is None or not later or any(masked(outage.errors) & masked(each) for each in later):
        return None
    return outage.errors, later[-1]


def _rate(baseline: Baseline, runs: Sequence[Attempt]) -> Rate:
    return Rate(sum(each.shows(baseline) for each in runs), len(runs))


def _other_failing_builds(baseline: Baseline, attempts: Sequence[Attempt]) -> list[Fingerprint]:
    failing = dict.fromkeys(each.fingerprint for each in attempts if each.shows(baseline))
    return [build for build in failing if build.changes_since(baseline.fingerprint)]


def _lowest(rate: Rate, others: Sequence[Rate]) -> Rate:
    return min([rate, *(each for each in others if each.failed)], key=lambda each: each.share)


def _look_alike(baseline: Baseline, runs: Sequence[Attempt]) -> str:
    for seen in (sighting for each in runs for sighting in each.sightings):
        if baseline.likeness(replace(seen, failure=replace(seen.failure, pattern=""))) is not Likeness.DIFFERENT:
            return f"the same bug may now show as: {seen.description}"
    return ""


def _without_change(result: Answer, *, is_uncommitted: bool) -> Answer:
    if is_uncommitted:
        return replace(result, reason="uncommitted changes are not recognized: commit yours")
    reason = f"no change of the build or the settings was detected. It has occurred in {result.before} so far"
    is_weak = _needs_measuring(result.before)
    return replace(result, reason=reason, runs_needed=max(int(is_weak), MEASURED_RUNS - result.before.runs))


def _needs_measuring(rate: Rate) -> bool:
    return rate.failed < ENOUGH_FAILURES and rate.runs < (MAX_CONTROL_RUNS if rate.failed else MEASURED_RUNS)


def _after_change(result: Answer, baseline: Baseline, runs: Sequence[Attempt], others: Sequence[Rate]) -> Answer:
    """Judges `runs` without the failure. `others` are its rates after incomplete fixes, which may have made it rare."""
    before, passes = result.before, result.after.runs
    result = replace(result, needs_control=_needs_measuring(before))
    if not before.is_measured:
        rate = f"too uncertain ({before})" if before.runs else "unknown"
        advice = "shrink the run to get a more reliable test"
        if result.needs_control:
            advice = f"go back to that, and use --runs {MEASURED_RUNS}"
        return replace(result, reason=f"this test's rate on the failing build is {rate}: {advice}")
    before = result.before = _lowest(before, others)
    needed = before.passes_needed(baseline.best_of)
    # The bug itself may be what keeps a run from being checked, so passes must outweigh each such run.
    # A second bug may end so many that this would never happen. Its runs are reported, and need only be outnumbered.
    hiding = [each for each in runs if each.may_hide(baseline)]
    reported = sum(each.ended_at_other_rule(baseline) for each in hiding)
    needed = max(needed + max(2, needed // 2) * (len(hiding) - reported + bool(reported)), reported + 1)
    if passes >= needed:
        return replace(result, conclusion=Conclusion.GONE)
    luck = f"{plural(passes, 'run')} without it may be luck: it occurred in {before} before the change"
    obstacle = next(filter(None, (each.obstacle(baseline) for each in runs)), "")
    reason = f"{luck}. Not every run counts, since {obstacle}" if obstacle else luck
    return replace(result, reason=reason, runs_needed=needed - passes)
