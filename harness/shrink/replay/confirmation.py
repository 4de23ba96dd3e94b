"""Collects the evidence about a failure on real nodes from the attempts to show it again (attempts.py).

Its rate comes from runs of the same test on the failing build. The run that found it is not among them, because it was
chosen for failing.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from msgspec.structs import replace

from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.analysis.likeness import (
    Likeness,
    Repeats,
    is_same,
)
from raftstorm.results.analysis.rates import ENOUGH_FAILURES, Rate, reproducer_risk
from raftstorm.results.bugs.baseline import (
    Baseline,
    ended_at_other_rule,
    is_missed_by_chance,
    may_hide,
    missing_evidence,
)
from raftstorm.results.bugs.fingerprint import Fingerprint
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.fixes import Answer, Conclusion, Fix, FixEvidence, judge_fix

MEASURED_RUNS: Final = 5
MAX_CONTROL_RUNS: Final = 15
"""While its rate may be luck, the failing build runs as a control, up to this many times."""
MAX_RUNS: Final = 40
MAX_UNCOUNTED: Final = 3
"""A command gives up after this many runs in a row that do not count."""
MAX_UNLUCKY: Final = 12
"""The same, if their scenario was only missed by chance."""


def answer(baseline: Baseline, attempts: Sequence[FinishedRun], earlier: Sequence[FinishedRun] = ()) -> Answer:
    """Judges the `attempts` of one command, together with the earlier ones in the failure's journal.

    Only runs of the same test make a rate. Another test of the failure can show that it remains, or confirm a fix."""
    now, everything = attempts[-1].fingerprint, [*earlier, *attempts]
    changes = now.changes_since(baseline.fingerprint)

    def runs_of(build: Fingerprint) -> list[FinishedRun]:
        runs = of_build(everything, build, is_changed=bool(changes))
        return [each for each in runs if each.fingerprint.test == now.test]

    recorded = baseline.rate if now.test == baseline.fingerprint.test else Rate()
    before = recorded + _rate(baseline, runs_of(baseline.fingerprint))  # leaving runs out would raise the rate
    new = runs_of(now)
    other_tests = [each for each in of_build(everything, now) if changes and each.fingerprint.test != now.test]
    counted = [each for each in new if baseline.is_shown_by(each) or not missing_evidence(baseline, each)]
    after = _rate(baseline, [*counted, *filter(baseline.is_shown_by, other_tests)])
    hiding = [each for each in new if may_hide(baseline, each)]
    last_obstacle = missing_evidence(baseline, attempts[-1])
    evidence = FixEvidence(
        changes=changes,
        before=before,
        after=after,
        has_recurred=any(map(baseline.is_shown_by, attempts)) or bool(changes and after.failed),
        look_alike=_look_alike(baseline, new if changes else attempts),
        obstacle="" if after.runs else last_obstacle,
        risk=reproducer_risk(baseline.best_of),
        hiding=len(hiding),
        ended_by_other_bug=sum(ended_at_other_rule(baseline, each) for each in hiding),
    )
    if evidence.has_recurred:
        return replace(judge_fix(evidence), errors=_changed_errors(baseline.observation, new))
    if evidence.look_alike or not after.runs:
        return judge_fix(evidence)
    if not changes:
        return _without_change(evidence, is_uncommitted=bool(baseline.fingerprint.sources) and not now.sources)
    evidence = replace(evidence, confirmed=None if last_obstacle else confirmed_fix(baseline, other_tests))
    others = [_rate(baseline, runs_of(build)) for build in _other_failing_builds(baseline, earlier)]
    uncounted = next(filter(None, (missing_evidence(baseline, each) for each in new)), "")
    return _after_change(evidence, others, uncounted)


def _look_alike(baseline: Baseline, runs: Sequence[FinishedRun]) -> str:
    for seen in (observation for each in runs for observation in each.observations):
        if baseline.likeness(replace(seen, failure=replace(seen.failure, pattern=""))) is not Likeness.DIFFERENT:
            return seen.description
    return ""


def _without_change(evidence: FixEvidence, *, is_uncommitted: bool) -> Answer:
    if is_uncommitted:
        return judge_fix(replace(evidence, obstacle="uncommitted changes are not recognized: commit yours"))
    is_weak = _needs_measuring(evidence.before)
    return replace(judge_fix(evidence), runs_needed=max(int(is_weak), MEASURED_RUNS - evidence.before.runs))


def _after_change(evidence: FixEvidence, others: Sequence[Rate], uncounted: str) -> Answer:
    """`others` are the failure's rates after incomplete fixes, which may have made it rare.

    `uncounted` says why one of the runs does not count."""
    before = evidence.before
    needs_control = _needs_measuring(before)
    if before.is_measured:
        evidence = replace(evidence, before=_lowest(before, others))
    else:
        rate = f"too uncertain ({before})" if before.runs else "unknown"
        advice = "shrink the run to get a more reliable test"
        if needs_control:
            advice = f"go back to that, and use --runs {MEASURED_RUNS}"
        evidence = replace(evidence, obstacle=f"this test's rate on the failing build is {rate}: {advice}")
    result = judge_fix(evidence)
    if result.runs_needed and uncounted:
        result.reason += f". Not every run counts, since {uncounted}"
    result.needs_control = needs_control and not result.is_from_journal
    return result


def of_build(attempts: Sequence[FinishedRun], build: Fingerprint, *, is_changed: bool = True) -> list[FinishedRun]:
    runs = [each for each in attempts if not each.fingerprint.changes_since(build)]
    # A run with uncommitted changes may have been of either build.
    return [each for each in runs if each.fingerprint.sources] if is_changed and build.sources else runs


def confirmed_fix(baseline: Baseline, attempts: Sequence[FinishedRun]) -> Fix | None:
    """Returns the evidence with which some `attempts` at one build have confirmed a fix, unless one refutes it."""
    if any(map(baseline.may_be_shown_by, attempts)):
        return None
    fixes = (each.fix for each in reversed(attempts) if each.fix)
    return next((fix for fix in fixes if baseline.likeness(fix.observation) is Likeness.SAME), None)


def runs_wanted(baseline: Baseline, attempts: Sequence[FinishedRun], result: Answer, min_runs: int = 1) -> int:
    """Returns how many more runs of the new build may lead to an answer."""
    uncounted = list(takewhile(lambda each: missing_evidence(baseline, each), reversed(attempts)))
    unlucky = sum(is_missed_by_chance(baseline, each) for each in uncounted)
    is_hopeless = unlucky >= MAX_UNLUCKY or len(uncounted) - unlucky >= MAX_UNCOUNTED
    if result.conclusion is not Conclusion.NOTHING or is_hopeless:
        return 0
    if result.before.failed and not result.changes:  # it is expected to recur
        min_runs = max(min_runs, MEASURED_RUNS)
    return max(result.runs_needed, min_runs - len(attempts), int(not result.after.runs))


def _changed_errors(
    outage: ObservedFailure, runs: Sequence[FinishedRun]
) -> tuple[tuple[str, ...], tuple[str, ...]] | None:
    """Returns an outage's errors and those of its last recurrence, unless a recurrence shares one with it."""

    def masked(errors: Sequence[str]) -> set[str]:
        return {re.sub(r"\d+", "", error) for error in errors} or {""}

    later = [
        each.errors
        for run in runs
        for each in run.observations
        if is_same(outage, each, Repeats.TEST) and each.errors is not None
    ]
    if outage.errors is None or not later or any(masked(outage.errors) & masked(each) for each in later):
        return None
    return outage.errors, later[-1]


def _rate(baseline: Baseline, runs: Sequence[FinishedRun]) -> Rate:
    return Rate(sum(baseline.is_shown_by(each) for each in runs), len(runs))


def _other_failing_builds(baseline: Baseline, attempts: Sequence[FinishedRun]) -> list[Fingerprint]:
    failing = dict.fromkeys(each.fingerprint for each in attempts if baseline.is_shown_by(each))
    return [build for build in failing if build.changes_since(baseline.fingerprint)]


def _lowest(rate: Rate, others: Sequence[Rate]) -> Rate:
    return min([rate, *(each for each in others if each.failed)], key=lambda each: each.share)


def _needs_measuring(rate: Rate) -> bool:
    return rate.failed < ENOUGH_FAILURES and rate.runs < (MAX_CONTROL_RUNS if rate.failed else MEASURED_RUNS)
