"""A simulation that another violation has ended is no evidence that a failure is gone."""

import pytest

from raftstorm.results.nightly.comparison import compare_results
from raftstorm.results.nightly.reader import read_result
from tests.results.nightly.fake_results import LOST, STALE, VOTE, write_nightly


@pytest.mark.parametrize(("tonight", "is_gone"), [({}, True), ({LOST: 1.0}, True), ({VOTE: 1.0}, False)])
def test_only_complete_simulations_confirm_a_fix(tmp_path, tonight, is_gone):
    """A lost write is found by checking the history of a whole run."""
    first = write_nightly(tmp_path, 1, {STALE: 0.5}, cells=["deep"])
    second = write_nightly(tmp_path, 2, tonight, cells=["deep"], sources=2)
    absent = compare_results(read_result(second), [read_result(first)], []).absent
    assert any(each.more == 0 for each in absent) == is_gone
