"""A cell's own `expected` failure: it must occur in that cell, and excuses nothing in any other.

The journal keeps it apart from the other failures, so it is never compared with earlier results, bisected or shrunk.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

import msgspec

from raftstorm.results.analysis.expected_patterns import matching_pattern
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup
from raftstorm.results.analysis.same_failure import flatten_groups
from raftstorm.results.nightly.journal_entry import CellRun


class Expectation(msgspec.Struct, frozen=True):
    pattern: str
    tolerated: tuple[str, ...] = ()
    """Patterns for side effects of the same bug, which may occur but do not count as reproducing it."""


class Reproduction(msgspec.Struct, frozen=True, kw_only=True):
    """Whether a cell showed its expected failure, as stored in night.json."""

    cell: str
    pattern: str
    runs: int
    seconds: float
    """Like `runs`, this counts up to and including the first run that showed the failure."""
    failure: Failure | None = None
    """None if it did not occur."""
    text: str = ""
    run: str | None = None
    command: str = ""


def separate_expected(entry: CellRun, expectation: Expectation | None) -> CellRun:
    """Moves the failures that the run's cell expects or tolerates out of `failures`."""
    if expectation is None or not entry.has_verdict:
        return entry
    groups = entry.groups
    expected = expected_groups(groups, [expectation.pattern])
    tolerated = expected_groups(groups, expectation.tolerated) - expected
    return msgspec.structs.replace(
        entry,
        failures=flatten_groups(group for group in groups if group not in expected | tolerated),
        expected=flatten_groups(group for group in groups if group in expected),
        tolerated=flatten_groups(group for group in groups if group in tolerated),
    )


def find_reproduction(cell: str, pattern: str, runs: Sequence[CellRun]) -> Reproduction:
    ordered = sorted(runs, key=lambda run: run.number)
    first = next((run for run in ordered if run.expected), None)
    needed = ordered if first is None else ordered[: ordered.index(first) + 1]
    cost = Reproduction(cell=cell, pattern=pattern, runs=len(needed), seconds=round(sum(r.seconds for r in needed), 3))
    if first is None:
        return cost
    observed = first.expected[0]
    return msgspec.structs.replace(
        cost, failure=observed.failure, text=observed.text, run=first.run, command=first.command
    )


# Matches failures against the `expected` patterns of a nightly configuration, such as "etcd: lock held twice".


def is_expected(failure: Failure, expected: Iterable[str]) -> bool:
    """Returns True if one of the patterns names the failure, or covered it in its run.

    Only the run can match a text, since a summary keeps one message for all failures of a name."""
    return any(
        pattern and pattern in (failure.pattern, matching_pattern(failure, "", [pattern])) for pattern in expected
    )


def expected_groups(groups: Sequence[FailureGroup], expected: Collection[str]) -> set[FailureGroup]:
    """Returns the failures that match the expected-failure patterns.

    A pattern matches a failure's secondary symptoms only if it matches no failure by name. Expecting stale reads
    therefore does not hide a second bug that loses writes and also causes a stale read.
    """
    covered: set[FailureGroup] = set()
    for pattern in expected:
        named = {group for group in groups if is_expected(group.primary, [pattern])}
        covered |= named or {group for group in groups if any(is_expected(each, [pattern]) for each in group.symptoms)}
    return {group for group in covered if not _is_partly_expected(group, expected)}


def _is_partly_expected(group: FailureGroup, expected: Collection[str]) -> bool:
    """One symptom can have several names, as in two workloads, and a pattern covers only the one that it gives.

    Another checker of the same workload has only seen the same anomaly again."""
    primary = group.primary
    alike = [each for each in group.symptoms if each.key == primary.key]
    names = [each for each in alike if each.workload != primary.workload or each.checker == primary.checker]
    return len({is_expected(each, expected) for each in names}) > 1
