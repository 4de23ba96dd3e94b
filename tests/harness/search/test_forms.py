"""Shrinking finds the forms that a failure needs, and a search keeps failures with other forms apart."""

import dataclasses
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftstorm.checkers.coverage.form_coverage import FormCoverage
from raftstorm.client import BadInput, Client, Forms
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.search.real.earlier_bugs import EarlierBugs
from raftstorm.harness.search.real.reduction_queue import waiting_for_reduction
from raftstorm.harness.search.real.strategy import avoided_by
from raftstorm.results.analysis.expected_patterns import matching_pattern, narrowest_pattern
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.bugs.baseline import Baseline, missing_evidence
from raftstorm.results.bugs.bug_list import ranked_bugs
from raftstorm.results.bugs.fingerprint import Fingerprint
from tests.harness.search.test_bugs import AFTER, finding, outcome, reduced
from tests.harness.shrink.real.test_search import RUN, Cluster
from tests.results.bugs.findings import attempt_with


@pytest.mark.parametrize(("used", "needed"), [("a", "a"), ("abc", "ac"), ("ab", ""), ("a", "ad"), ("", "e")])
def test_shrinking_keeps_exactly_the_needed_forms(used, needed):
    recording = dataclasses.replace(RUN, forms=tuple("abcde"), suspect_forms=tuple(used), forms_option=["-z"])
    shrunk = Cluster(lambda schedule: {*needed} <= {*schedule.forms}, recording, budget_s=10_000).shrinker.shrink()
    assert shrunk.needed_forms == tuple(needed)
    assert shrunk.schedule.options["forms"] == [*(needed or ["plain"]), "-z"]


def test_a_form_is_not_called_needed_without_a_run_that_lacks_it():
    recording = dataclasses.replace(RUN, forms=("a",), suspect_forms=("a",))
    assert Cluster(lambda schedule: 1, recording, budget_s=80).shrinker.shrink().needed_forms == ()


def test_a_failure_that_depends_only_on_chance_seldom_blames_a_form():
    recording = dataclasses.replace(RUN, forms=tuple("abcdefgh"), suspect_forms=tuple("abcdefgh"))
    results = [Cluster(lambda schedule: 0.5, recording, seed=seed).shrinker.shrink() for seed in range(20)]
    assert sum(bool(shrunk.needed_forms) for shrunk in results) <= 1


@pytest.mark.parametrize(("needed", "least", "most"), [("", 0, 2), ("a", 15, 20)])
def test_a_form_is_judged_by_the_schedule_whose_rate_was_measured(needed, least, most):
    def probability(schedule):
        """The failure is rare until its fault is repeated."""
        return ({*needed} <= {*schedule.forms}) * (1 - 0.85 ** sum(each.kind == "h" for each in schedule.script.faults))

    recording = dataclasses.replace(RUN, forms=("a",), suspect_forms=("a",))
    results = [Cluster(probability, recording, seed=seed, budget_s=20_000).shrinker.shrink() for seed in range(20)]
    assert least <= sum(bool(shrunk and shrunk.needed_forms) for shrunk in results) <= most


def needing(used, needed, after="kill"):
    reduction = reduced("gone", after)
    observation = reduction.schedule.observation
    observation = replace(observation, failure=replace(observation.failure, forms=tuple(needed)))
    schedule = replace(
        reduction.schedule, failure=replace(reduction.failure, forms=tuple(needed)), observation=observation
    )
    return replace(reduction, schedule=schedule, used_forms=tuple(used))


@pytest.mark.parametrize(
    ("reductions", "bugs", "waiting"),
    [
        ([], {"": "ab"}, "ab"),
        ([needing("a", "")], {"": "ab"}, ""),
        ([needing("a", "a")], {"a": "a", "": "b"}, "b"),
        ([needing("a", "a", "none")], {"a": "a", "": "b"}, "b"),
        ([needing("a", "a"), needing("b", "b")], {"a": "a", "b": "b"}, ""),
        ([needing("a", "c")], {"c": "", "": "ab"}, ""),
    ],
)
def test_failures_that_need_different_forms_are_different_bugs(reductions, bugs, waiting):
    def used(occurrences):
        return "".join(name for each in occurrences for name in each.forms)

    runs = [outcome(0, [[finding("gone", "kill", forms=(name,)) for name in "ab"]])]
    assert {"".join(bug.failure.forms): used(bug.occurrences) for bug in ranked_bugs(runs, reductions)} == bugs
    assert used(waiting_for_reduction(runs, reductions)) == waiting


@pytest.mark.parametrize(
    ("pattern", "matches"),
    [
        ("scan", True),
        ("with form scan", True),
        ("lost write with forms scan+merge containing r7", True),
        ("lost write with form scan after a restart", True),
        (narrowest_pattern(replace(finding("gone").failure, forms=("scan",)), "restart"), True),
        ("lost write after a failover with form scan", False),
        ("lost write with forms scan+gin", False),
        ("stale read with form scan", False),
        ("gin", False),
    ],
)
def test_a_pattern_can_name_forms(pattern, matches):
    assert bool(matching_pattern(finding("gone").failure, "r7", [pattern], AFTER["kill"], ["scan", "merge"])) == matches


def test_a_search_avoids_the_form_of_a_known_bug_and_not_its_workload():
    space = SimpleNamespace(plan=SimpleNamespace(experiment=Experiment()))
    assert avoided_by([], [needing("ab", "b")], space) == ["the form b"]


def test_a_run_without_the_needed_form_does_not_confirm_a_fix():
    needs = Baseline(ObservedFailure(needing("a", "a").schedule.failure), {})
    run = attempt_with(fingerprint=Fingerprint(), promises={"it": True}, form_coverage=FormCoverage(tested=["b"]))
    assert missing_evidence(needs, run) == "the form a did not run"


@pytest.mark.parametrize(("excluded", "option"), [(["a"], ()), ([], ("-a",)), ([], ("b",))])
def test_the_reproducer_of_the_last_search_is_not_run_if_its_form_is_now_left_out(excluded, option):
    client = type("Own", (Client,), {"writes": Forms(["plain", "a", "b"]), "excluded_forms": excluded})
    plan = SimpleNamespace(system=SimpleNamespace(client=client), experiment=Experiment(forms=option))
    with pytest.raises(BadInput, match="leaves out the form a"):
        EarlierBugs(SimpleNamespace(plan=plan), None, None, None)._retry(needing("a", "a").schedule, None)


def test_a_failure_of_forms_without_any_fault_is_reduced_first():
    runs = [
        outcome(0, [finding("lost", "kill")]),
        outcome(1, [finding("stale", "none", forms=("a",))]),
    ]
    assert [each.outcome.number for each in waiting_for_reduction(runs, [])] == [1, 0]
