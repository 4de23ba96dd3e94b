"""Nights track two bugs with the same signature separately if their schedules use different client forms."""

from random import Random
from xml.etree.ElementTree import fromstring

import pytest
from msgspec.structs import replace

from raftstorm.results.analysis.failure_signature import FailureGroup, ObservedFailure
from raftstorm.results.analysis.same_failure import flatten_groups
from raftstorm.results.nightly.comparison import compare_results
from raftstorm.results.nightly.journal_entry import Bisection, Revision
from raftstorm.results.nightly.junit import render_junit
from raftstorm.results.nightly.outputs import render_issues
from raftstorm.results.nightly.reader import NightlyResult
from tests.results.nightly.fake_results import STALE, commit, valid_entry, with_failures

FAILURE = replace(STALE, trigger="network or process fault")


def night(tmp_path, day, bugs, bisections=()):
    """`bugs` has the form that each kept, or "unreduced". Every run shows them all."""
    kept = [() if bug == "unreduced" else (bug,) for bug in bugs.split()]
    failures = flatten_groups(FailureGroup((ObservedFailure(FAILURE, "stale", kept_forms=each),)) for each in kept)
    tested = Revision(commit=commit(day), clean=True)
    runs = (replace(valid_entry(Random(day), day, tested, "cell", number), forms=()) for number in range(20))
    return NightlyResult(
        tmp_path / str(day), tuple(with_failures(run, failures) for run in runs), bisections=bisections
    )


def compare_last(tmp_path, nights):
    *earlier, tonight = (night(tmp_path, day, bugs) for day, bugs in enumerate(nights, start=1))
    return tonight, earlier, compare_results(tonight, earlier, [])


@pytest.mark.parametrize(
    ("nights", "listed", "absent"),
    [
        (["scan", "scan xadd"], ["NEW xadd", "KNOWN scan"], 0),
        (["unreduced", "scan"], ["KNOWN scan"], 0),
        (["scan xadd", "xadd"], ["KNOWN xadd"], 1),
        (["scan xadd", ""], [], 2),
        (["unreduced", "scan", ""], [], 1),
    ],
)
def test_each_bug_has_its_own_status(tmp_path, nights, listed, absent):
    *_, comparison = compare_last(tmp_path, nights)
    assert [" ".join((each.status, *each.group.kept_forms)) for each in comparison.failures] == listed
    assert len(comparison.absent) == absent


def test_their_issue_stays_open_until_both_are_gone(tmp_path):
    for last_night, state in (("xadd", "open"), ("", "gone")):
        files = render_issues(*compare_last(tmp_path, ["scan xadd", last_night]))
        assert [path.split("/")[1] for path in files] == [state]


@pytest.mark.parametrize(
    ("nights", "failing"),
    [
        (["scan"], {"": True}),
        (["scan xadd"], {"": True, " (with xadd)": True}),
        (["scan xadd", "xadd"], {"": False, " (with xadd)": True}),
        (["xadd", "scan xadd"], {"": True, " (with scan)": True}),
    ],
)
def test_each_bug_is_a_junit_test_of_its_own(tmp_path, nights, failing):
    cases = fromstring(render_junit(*compare_last(tmp_path, nights))).iter("testcase")
    of_bugs = [case for case in cases if FAILURE.kind in case.get("name")]
    endings = [(case.get("name").partition(FAILURE.kind)[2], case.find("failure") is not None) for case in of_bugs]
    assert sorted(endings) == sorted(failing.items())


def test_the_bisection_of_one_does_not_count_for_the_other(tmp_path):
    step = Bisection(failure=FAILURE, good=commit(0), bad=commit(1), candidates=1, subject="", seeds=1)
    tonight = night(tmp_path, 1, "scan xadd", (replace(step, kept_forms=("scan",)),))
    failures = compare_results(tonight, [], []).failures
    assert {each.group.kept_forms: each.bisection is not None for each in failures} == {
        ("scan",): True,
        ("xadd",): False,
    }
