"""A simulation that another violation has ended is no evidence that a failure is gone."""

from xml.etree.ElementTree import fromstring

import pytest

from raftstorm.results.nightly.comparison import compare_results
from raftstorm.results.nightly.junit import render_junit
from raftstorm.results.nightly.reader import read_result
from raftstorm.results.nightly.text_summary import render_text
from tests.results.nightly.fake_results import LOST, STALE, VOTE, write_nightly


@pytest.mark.parametrize(("tonight", "is_gone"), [({}, True), ({LOST: 1.0}, True), ({VOTE: 1.0}, False)])
def test_only_complete_simulations_confirm_a_fix(tmp_path, tonight, is_gone):
    """A lost write is found by checking the history of a whole run."""
    first = write_nightly(tmp_path, 1, {STALE: 0.5}, cells=["deep"])
    second = write_nightly(tmp_path, 2, tonight, cells=["deep"], sources=2)
    absent = compare_results(read_result(second), [read_result(first)], []).absent
    assert any(each.more == 0 for each in absent) == is_gone


@pytest.mark.parametrize("sources", [1, 2])
@pytest.mark.parametrize(("tonight", "is_checked"), [({}, True), ({LOST: 1.0}, True), ({VOTE: 1.0}, False)])
def test_a_failure_passes_only_if_a_simulation_could_have_shown_it(tmp_path, tonight, is_checked, sources):
    first = read_result(write_nightly(tmp_path, 1, {STALE: 0.5}, cells=["deep"]))
    second = read_result(write_nightly(tmp_path, 2, tonight, cells=["deep"], sources=sources))
    comparison = compare_results(second, [first], [])
    cases = fromstring(render_junit(second, [first], comparison)).iter("testcase")
    [case] = [each for each in cases if STALE.kind in each.get("name")]
    reasons = [each.get("message").partition(":")[0] for each in case]
    assert reasons == ([] if is_checked else ["not checked"])
    assert ("1 earlier failure not checked" in render_text(second, comparison)) != is_checked
    assert ("UNCHECKED" in render_text(second, comparison)) != is_checked
