"""Matches failures against the `expected` patterns of a nightly configuration, such as "etcd: lock held twice"."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from raftstorm.results.analysis.expected_patterns import matching_pattern
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup


def is_expected(failure: Failure, expected: Iterable[str]) -> bool:
    """Returns True if one of the patterns names the failure, or covered it in its run.

    Only the run can match a text, since a summary keeps one message for all failures of a name."""
    return any(
        pattern and pattern in (failure.pattern, matching_pattern(failure, "", [pattern])) for pattern in expected
    )


def expected_groups(groups: Sequence[FailureGroup], expected: Iterable[str]) -> set[FailureGroup]:
    """Returns the failures that match the expected-failure patterns.

    A pattern matches a failure's secondary symptoms only if it matches no failure by name. Expecting stale reads
    therefore does not hide a second bug that loses writes and also causes a stale read.
    """
    covered: set[FailureGroup] = set()
    for pattern in expected:
        named = {group for group in groups if is_expected(group.primary, [pattern])}
        covered |= named or {group for group in groups if any(is_expected(each, [pattern]) for each in group.symptoms)}
    return covered
