"""Shrinking finds the forms that a failure needs, and a search keeps failures with other forms apart."""

import dataclasses
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftstorm.client import BadInput, Client, Forms
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.search.bugs import list_bugs, waiting_for_reduction
from raftstorm.harness.search.real.retrial import Retrial
from raftstorm.harness.search.real.strategy import avoided_by
from raftstorm.results.analysis.expected_patterns import matching_pattern, narrowest_pattern
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.analysis.fix_evidence import Needs, Witness, missing_evidence
from tests.harness.search.test_bugs import AFTER, finding, outcome, reduced
from tests.harness.shrink.real.test_search import RUN, Cluster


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
    sighting = reduction.schedule.sighting
    sighting = replace(sighting, failure=replace(sighting.failure, forms=tuple(needed)))
    schedule = replace(reduction.schedule, failure=replace(reduction.failure, forms=tuple(needed)), sighting=sighting)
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
    assert {"".join(bug.failure.forms): used(bug.occurrences) for bug in list_bugs(runs, reductions)} == bugs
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
    needs = Needs(ObservedFailure(needing("a", "a").schedule.failure), {})
    assert missing_evidence(needs, Witness({}, promises={}, forms=("b",))) == "the form a did not run"


@pytest.mark.parametrize(("excluded", "option"), [(["a"], ()), ([], ("-a",)), ([], ("b",))])
def test_the_reproducer_of_the_last_search_is_not_run_if_its_form_is_now_left_out(excluded, option):
    client = type("Own", (Client,), {"writes": Forms(["plain", "a", "b"]), "excluded_forms": excluded})
    plan = SimpleNamespace(system=SimpleNamespace(client=client), experiment=Experiment(forms=option))
    with pytest.raises(BadInput, match="leaves out the form a"):
        Retrial(SimpleNamespace(plan=plan), None, None, None)._retry(needing("a", "a").schedule, None)


def test_a_failure_of_forms_without_any_fault_is_reduced_first():
    runs = [
        outcome(0, [finding("lost", "kill")]),
        outcome(1, [finding("stale", "none", forms=("a",))]),
    ]
    assert [each.outcome.number for each in waiting_for_reduction(runs, [])] == [1, 0]
