"""Whether a failure that is no longer seen is gone, or only did not come up."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from typing import Final, NamedTuple

from raftstorm.results.failure import Failure
from raftstorm.results.nightly.journal_entry import JournalEntry
from raftstorm.results.nightly.versions import version_key

RISK: Final = 0.05
"""Of calling a failure gone that is not."""
SIMULATED: Final = "sim"


class Absence(NamedTuple):
    seen: int
    of: int
    """Runs of versions that had the failure."""
    clean: int
    """Runs of other versions since."""
    enough: int
    """So many clean runs would make chance unlikely."""

    @property
    def is_gone(self) -> bool:
        return self.clean >= self.enough


def measure_absence(failure: Failure, runs: Sequence[JournalEntry]) -> Absence | None:
    """`runs`: those that could have shown it, in order, each once. None where it was never seen, and where nothing
    that had it has changed since: not to see it then is chance."""
    last = max((at for at, run in enumerate(runs) if has_failure(run, failure)), default=None)
    if last is None:
        return None
    guilty = {version_key(run.tested) for run in runs if has_failure(run, failure)} - {None}
    clean = sum(version_key(run.tested) not in guilty for run in runs[last + 1 :])
    seen, of = sum(has_failure(run, failure) for run in runs), len(runs) - clean
    return Absence(seen, of, clean, clean_runs_needed(seen, of)) if clean else None


def distinct_runs(runs: Iterable[JournalEntry]) -> list[JournalEntry]:
    """A simulated run that is made again from the same sources is the same run, and no further evidence."""
    kept: dict[Hashable, JournalEntry] = {}
    for number, run in enumerate(runs):
        tested = version_key(run.tested)
        is_same = run.place == SIMULATED and tested is not None
        kept.setdefault((run.cell, run.seed, tested, run.tested.raftstorm) if is_same else number, run)
    return [*kept.values()]


def has_failure(run: JournalEntry, failure: Failure) -> bool:
    return bool(run.failures) and any(seen.failure.may_be(failure) for seen in run.failures)


def clean_runs_needed(seen: int, of: int) -> int:
    """So many runs without a failure are unlikely if it still comes as often as before: in `seen` of `of` runs, which
    says of its rate what Jeffreys' prior makes of that."""
    from math import exp

    from scipy.special import betaln  # most nights do not need it

    hits, misses = seen + 0.5, of - seen + 0.5

    def chance(clean: int) -> float:
        return exp(betaln(hits, misses + clean) - betaln(hits, misses))

    most = 1
    while chance(most) >= RISK:
        most *= 2
    least = most // 2
    while most - least > 1:
        middle = (least + most) // 2
        least, most = (middle, most) if chance(middle) >= RISK else (least, middle)
    return most
