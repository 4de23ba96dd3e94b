"""What a night comes to, as a whole: green only where it could have found something, and looked everywhere."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.results.nightly.expected_failures import is_expected
from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome


def verdict_of(planned: Sequence[PlannedRun], ended: Sequence[JournalEntry], expected: Sequence[str]) -> Verdict:
    """`expected`: failures that are no reason to be red, as people write them."""
    if any(one.came is Outcome.INVALID and not one.canary and not _is_known(one, expected) for one in ended):
        return Verdict.INVALID
    return Verdict.UNKNOWN if any(why_not_green(planned, ended)) else Verdict.VALID


def _is_known(ended: JournalEntry, expected: Sequence[str]) -> bool:
    return bool(ended.failures) and all(is_expected(seen.failure, expected) for seen in ended.failures)


def why_not_green(planned: Sequence[PlannedRun], ended: Sequence[JournalEntry]) -> Iterator[str]:
    """What is missing, beside what failed: sentences without a full stop."""
    if any(run.canary for run in planned) and not any(one.canary and one.came is Outcome.INVALID for one in ended):
        yield "the canary was not found"
    yield from silent_cells(planned, ended)


def silent_cells(planned: Sequence[PlannedRun], ended: Sequence[JournalEntry]) -> Iterator[str]:
    """Those of which the night can say nothing."""
    for cell in dict.fromkeys(run.cell for run in planned if not run.canary):
        came = Counter(one.came for one in ended if one.cell == cell)
        if not came:
            yield f"no run of {cell} was made"
        elif 2 * (came[Outcome.VALID] + came[Outcome.INVALID]) < came.total():
            yield f"most runs of {cell} say nothing"
