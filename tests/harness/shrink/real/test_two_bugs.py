"""Shrinks and confirms fixes on generated systems with two independent bugs. The system itself is the oracle."""

from collections import Counter
from dataclasses import replace
from random import Random
from typing import NamedTuple

import msgspec
import pytest

from raftstorm.harness.shrink.real.attempt import Target
from raftstorm.harness.shrink.real.recording import Recording
from raftstorm.harness.shrink.replay.confirmation import MAX_RUNS, answer, runs_wanted
from raftstorm.results.analysis.likeness import (
    Repeats,
    is_same,
)
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.bugs.baseline import Baseline
from raftstorm.results.bugs.fingerprint import Fingerprint
from raftstorm.results.bugs.fixes import Conclusion
from raftstorm.results.bugs.occurrences import occurrences_in
from tests.harness.search.test_bugs import finding, outcome, under
from tests.harness.shrink.real.test_search import RUN, VALID, Cluster, longest_s, needs, timeline
from tests.results.bugs.findings import attempt_with
from tests.results.test_same_failure import observation
from tests.spans import span

CLASSES = {"cut": "mild", "kill": "mild", "power": "power", "disk": "disk"}
HARMS = {"lost": "lost", "gone": "lost", "stale": "stale", "stuck": "outage", "crash": "one site", "panic": "another"}
OLD, NEW = Fingerprint(test="t", program="old"), Fingerprint(test="t", program="new")


class Bug(NamedTuple):
    symptom: str
    fault: str
    chance: float


def run(bugs, schedule, rng):
    hits = [
        bug for bug in bugs for each in schedule.script.faults if each.kind == bug.fault and rng.random() < bug.chance
    ]
    symptoms = dict.fromkeys(bug.symptom for bug in hits)
    findings = [under(name, *sorted({bug.fault for bug in hits if bug.symptom == name})) for name in symptoms]
    return outcome(0, findings) if hits else VALID


def reworded(attempt, target):
    """A crash gets another message, and a loss shows as a stale read, or the other way round."""
    failure = msgspec.structs.replace(target.failure, site="reworded") if target.failure.site else target.failure
    if target.harm in ("lost", "stale"):
        failure = finding("stale" if target.harm == "lost" else "lost").failure
    seen = [
        msgspec.structs.replace(each, failure=failure) if is_same(target, each, Repeats.TEST) else each
        for each in attempt.observations
    ]
    return msgspec.structs.replace(attempt, failures=tuple(seen))


def unchecked(attempt, target):
    """The worst case: the check is skipped in just those runs in which it would have failed."""
    seen = [each for each in attempt.observations if not is_same(target, each, Repeats.TEST)]
    return msgspec.structs.replace(attempt, failures=tuple(seen), promises={"it": seen == attempt.observations})


def confirm(baseline, attempt, control=None):
    """Makes the runs of one command."""
    attempts, controls = [], []
    while True:
        attempts.append(attempt())
        if control and answer(baseline, attempts, controls).needs_control:
            controls.append(control())
        result = answer(baseline, attempts, controls)
        if len(attempts) == MAX_RUNS or not (
            runs_wanted(baseline, attempts, result) or (control and result.needs_control)
        ):
            return result.conclusion


def conclusions(seed):
    rng = Random(seed)
    while True:
        mine, other = (Bug(rng.choice([*HARMS]), rng.choice([*CLASSES]), rng.choice([1, 0.7, 0.3])) for _ in "ab")
        if (HARMS[mine.symptom], CLASSES[mine.fault]) != (HARMS[other.symptom], CLASSES[other.fault]):
            break
    faults = [
        span(2 + 4 * at, 4 + 4 * at, kind, id=f"{kind}.{at}") for at, kind in enumerate(rng.sample([*CLASSES] * 2, 8))
    ]
    related = rng.sample([mine.fault, other.fault], 2)  # the likeliest fault may be that of the other bug
    recording = Recording(timeline=timeline(*faults), length_s=36, related_ids=related, needs_faults=True)
    target = observation(f"{mine.symptom}/{mine.fault}")
    cluster = Cluster(lambda each: run([mine, other], each, rng), recording, budget_s=900, target=Target(target))
    if shrunk := cluster.shrinker.shrink():
        assert mine.fault in shrunk.schedule.script.kinds
        baseline = Baseline(target, {}, ("it",), fingerprint=OLD, rate=shrunk.rate, best_of=shrunk.best_of)

        def attempt(build, *bugs):
            seen = [each.observation for each in occurrences_in([run(bugs, shrunk.schedule, rng)])]
            return attempt_with(*seen, fingerprint=build, promises={"it": True})

        yield "none", confirm(baseline, lambda: attempt(OLD, mine, other))
        yield "the other bug", confirm(baseline, lambda: attempt(NEW, mine))
        harms = {HARMS[mine.symptom], HARMS[other.symptom]}
        is_alike = harms in ({"lost", "stale"}, {"one site", "another"}) and CLASSES[mine.fault] == CLASSES[other.fault]
        yield "this bug, beside one like it" if is_alike else "this bug", confirm(baseline, lambda: attempt(NEW, other))
        yield "a message", confirm(baseline, lambda: reworded(attempt(NEW, mine, other), target))
        yield "a skipped check", confirm(baseline, lambda: unchecked(attempt(NEW, mine, other), target))
        weak, rare = msgspec.structs.replace(baseline, rate=Rate(1, 3)), mine._replace(chance=mine.chance / 20)
        yield "luck", confirm(weak, lambda: attempt(NEW, rare))
        yield "luck, with a control", confirm(weak, lambda: attempt(NEW, rare), lambda: attempt(OLD, rare))
        yield "this bug, with a control", confirm(weak, lambda: attempt(NEW), lambda: attempt(OLD, mine))


@pytest.mark.parametrize(
    "systems", [pytest.param(20, marks=pytest.mark.heavy), pytest.param(2000, marks=pytest.mark.slow)]
)
def test_a_reproducer_keeps_its_bug_and_only_its_fix_is_confirmed(systems):
    counts = Counter(each for seed in range(systems) for each in conclusions(seed))
    assert counts["none", Conclusion.GONE] == counts["this bug", Conclusion.FAILS] == 0
    print(*(f"{change}: {result} {count}" for (change, result), count in sorted(counts.items())), sep="\n")
    for change in ("the other bug", "a message", "a skipped check", "luck"):
        assert counts[change, Conclusion.GONE] <= systems / 20
    # One in twenty holds over all measurements, and these are only the lucky ones.
    assert counts["luck, with a control", Conclusion.GONE] <= systems / 10
    assert counts["this bug, with a control", Conclusion.GONE] >= 0.9 * systems
    assert counts["the other bug", Conclusion.FAILS] >= 0.9 * systems
    assert counts["this bug", Conclusion.GONE] >= 0.9 * sum(counts["this bug", each] for each in Conclusion) > 0


@pytest.mark.parametrize(
    "condition",
    [
        lambda each: each.options.get("call-timeout", 1) > 3,
        lambda each: each.options.get("rate", 100) > 150,
        lambda each: longest_s(each) < 2,
        lambda each: longest_s(each) > 5,
    ],
)
def test_the_related_fault_is_tried_alone_and_varied_before_others_are_added(condition):
    recording = replace(RUN, related_ids=["c"], variable={"call-timeout": 1, "rate": 100}, needs_faults=True)
    cluster = Cluster(lambda each: needs("c")(each) * condition(each), recording)
    assert cluster.shrinker.shrink().rate.failed == 5
    assert (longest_s(cluster.attempts[1][1]), cluster.attempts[1][1].varied) == (3, ())
    assert max(len(each.script.faults) for _, each, _ in cluster.attempts) == 1
