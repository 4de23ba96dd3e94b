"""The end of `raftstorm run --runs N`."""

import pytest

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.cli.run import count_verdicts
from tests.command import command_output
from tests.harness.systems.custom.fake_file import QUIET, SYSTEM, write_fake


@pytest.mark.virtual_time
def test_a_series_ends_with_the_number_of_valid_runs():
    write_fake()
    code, out, _ = command_output("run", *SYSTEM, *QUIET, "--concurrency=4", "--rate=100", "--runs=2")
    assert (code, out.splitlines()[-1]) == (0, "2 of 2 runs are valid.")


def test_each_other_verdict_is_counted():
    verdicts = [Verdict.UNKNOWN, Verdict.VALID, Verdict.INVALID, Verdict.INVALID]
    assert count_verdicts(verdicts) == "1 of 4 runs is valid, 2 are invalid, 1 is unknown."
