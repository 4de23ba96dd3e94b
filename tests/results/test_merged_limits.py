"""A night marks a failure as by design only if a limit explains it in every run."""

from itertools import permutations

import pytest

from raftstorm.checkers.limits import Limit
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, ObservedFailure
from raftstorm.results.analysis.same_failure import merge_groups


def group(*kinds, checker="register", limit=None):
    return FailureGroup(tuple(ObservedFailure(Failure("db", "register", checker, each), limit=limit) for each in kinds))


@pytest.mark.parametrize("bug", [group("stale-read"), group("stale-read", checker="sessions"), group("lost-write")])
def test_a_failure_by_design_does_not_absorb_one_that_is_not(bug):
    excused = group("stale-read", "lost-write", limit=Limit("With fsync off, a power failure may lose commits."))
    assert all(each.evidence[0].limit for each in merge_groups([excused, excused]))
    for groups in permutations([excused, bug]):
        assert not all(each.evidence[0].limit for each in merge_groups(groups))
