"""The one definition of the same failure."""

import pytest
from msgspec.structs import replace

from raftstorm.harness.nightly.journal_entries import verdict_entry
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.run.finished_run import finished_run
from raftstorm.harness.search.real.reduction_queue import waiting_for_reduction
from raftstorm.harness.shrink.replay.baselines import baseline_in
from raftstorm.results.analysis.cause.direct_violations import CRASH, NODE_FAILED
from raftstorm.results.analysis.failure_signature import FailureGroup, ObservedFailure
from raftstorm.results.analysis.likeness import (
    Likeness,
    Repeats,
    compare,
    is_same,
)
from raftstorm.results.analysis.same_failure import observations_by_failure
from raftstorm.results.analysis.triggers import classes_in
from raftstorm.results.bugs.baseline import Baseline
from raftstorm.results.bugs.occurrences import occurrences_in
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.headings import by_heading
from tests.harness.search.test_bugs import AFTER, SYMPTOMS, finding, outcome, reduced, runs


def observation(text):
    name, after, *returned = text.split("/")
    return ObservedFailure(finding(name).failure, classes=classes_in(AFTER.get(after, ())), returned=bool(returned))


def verdict_of(*texts):
    anomalies = [
        SYMPTOMS[name] | {"text": name, "details": {"after": [*AFTER[after]]}}
        for name, after in (text.split("/") for text in texts)
    ]
    return {"verdict": "invalid" if texts else "valid", "anomalies": anomalies, "checkers": []}


@pytest.mark.parametrize(
    ("original", "later", "is_same"),
    [
        ("lost/power", "gone/power", True),
        ("lost/power", "lost/mixed", True),
        ("lost/mixed", "lost/kill", True),
        ("lost/cut", "lost/kill", True),
        ("lost/unrecorded", "lost/disk", True),
        ("stale/cut", "element/cut/returned", True),
        ("high/cut", "low/cut", True),
        ("crash/kill", "crash/cut", True),
        ("lost/power", "lost/cut", False),
        ("lost/power", "lost/none", False),
        ("lost/mixed", "lost/disk", False),
        ("gone/power", "stale/power", False),
        ("element/cut", "element/cut/returned", False),
        ("lost/cut", "vague/cut", False),
        ("vague/cut", "lost/cut", False),
        ("crash/cut", "panic/cut", False),
        ("stuck/cut", "crash/cut", False),
    ],
)
def test_the_harm_and_the_class_decide(original, later, is_same):
    assert (compare(observation(original), observation(later), Repeats.TEST) is Likeness.SAME) is is_same


def test_an_expected_failure_does_not_stand_in_for_another():
    lost = observation("lost/cut")
    expected = replace(lost, failure=replace(lost.failure, pattern="lost"))
    assert (is_same(lost, expected, Repeats.TEST), is_same(expected, lost, Repeats.TEST)) == (False, True)


def test_an_example_with_one_class_is_clearer():
    assert observations_by_failure(decode_verdict(verdict_of("lost/mixed", "lost/power"))) == [
        [observation("lost/power"), observation("lost/mixed")]
    ]


def test_lost_data_is_reduced_first_and_leads_its_heading():
    queue = waiting_for_reduction(runs("high/cut vague/power", "high/cut stale/cut", "lost/cut"), [])
    assert [each.listed.text for each in queue[:2]] == ["lost", "stale"]
    counter, lost = reduced("high", "cut"), reduced("lost", "cut")
    [heading] = by_heading([counter, lost], lambda each: each.schedule.group)
    assert (heading.example, heading.further) == (lost, [counter])
    folded = replace(outcome(0, []), failures=(finding("vague", "cut", group=1), finding("lost", "cut", group=1)))
    assert [each.failure.kind for each in occurrences_in([folded])] == ["lost"]


@pytest.mark.parametrize(
    ("shown", "recurs"), [("lost/power", True), ("gone/power", True), ("lost/cut", False), ("stale/power", False)]
)
def test_a_night_replays_a_schedule_for_its_own_failure(shown, recurs, tmp_path):
    schedule = reduced("lost", "power", stale=1.0).schedule.of_system("raft")
    schedule = replace(schedule, needs=Baseline(schedule.observation, {}, ("set",)))
    entry = replay_entry(schedule, verdict_of(shown) | {"promises": [{"name": "set", "outcome": "held"}]}, tmp_path)
    assert (entry.shows(schedule.group), len(entry.groups)) == (recurs, 1)
    assert entry.could_show(schedule.group) == (shown != "stale/power")


def replay_entry(schedule, verdict, path):
    run = PlannedRun("c", 0, Experiment(seed=1, results=str(path / "night/runs")), schedule=schedule)
    folder = RunFolder(path)
    folder.save_run({"options": {}})
    return verdict_entry(run, decode_verdict(verdict), folder)


def test_a_heading_begins_with_the_entry_that_has_a_reproducer():
    def group_of(name):
        return FailureGroup((ObservedFailure(replace(finding(name).failure, trigger="power failure"), ""),))

    assert by_heading(["lost", "vague"], group_of, has_reproducer=lambda name: name == "vague")[0].example == "vague"


@pytest.mark.parametrize(("rule", "harm"), [(CRASH, "Crash"), ("", "Failure logged")])
def test_a_heading_does_not_call_a_logged_failure_a_crash(rule, harm):
    failure = replace(finding("lost").failure, kind=NODE_FAILED, rule=rule, trigger="power failure")
    [heading] = by_heading([FailureGroup((ObservedFailure(failure, ""),))], lambda group: group)
    assert heading.title == f"{harm} after a power failure"


@pytest.mark.parametrize(
    ("checker", "kind", "promise"),
    [
        ("recovery", "no-recovery", "failover"),
        ("recovery", "no-recovery", "recovery"),
        ("progress", "stalled", "replication"),
    ],
)
def test_a_replay_counts_towards_a_fix_only_if_it_checked_the_violated_promise(checker, kind, promise, tmp_path):
    failed = {"verdict": "invalid", "anomalies": [{"checker": checker, "kind": kind, "text": "x", "promise": promise}]}
    [[target]] = observations_by_failure(decode_verdict(failed))
    schedule = ShortSchedule(failure=target.failure, observation=target, text="", options={}, size="", failed=5, runs=5)
    schedule = replace(
        schedule.of_system("raft"),
        needs=baseline_in(target, decode_verdict(failed), finished_run(decode_verdict(failed)), RunInfo()),
    )
    names = ("failover", "recovery", "replication")
    for unchecked in names:
        records = [{"name": name, "outcome": "not checked" if name == unchecked else "held"} for name in names]
        entry = replay_entry(schedule, verdict_of() | {"promises": records}, tmp_path)
        assert entry.could_show(schedule.group) == (unchecked != promise)
