"""What is new about a night, in comparison with earlier ones. It does not cry wolf: what may be chance is not called
news.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum

import msgspec

from raftstorm.results.failure import Failure
from raftstorm.results.nightly.expected_failures import is_expected
from raftstorm.results.nightly.fix_detection import distinct_runs, has_failure, measure_absence
from raftstorm.results.nightly.journal_entry import JournalEntry, Revision
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.nightly.regressions import Regression, confirmed_regressions
from raftstorm.results.nightly.versions import version_key, version_keys


class Status(StrEnum):
    """What a failure of tonight is, the most urgent first."""

    NEW = "NEW"
    """First seen, and the version is another."""
    BACK = "BACK"
    """It was gone, and the version is another than then."""
    FOUND = "FOUND"
    """Nobody had looked there before."""
    RARE = "RARE"
    """First seen, though nothing has changed as far as anybody knows."""
    KNOWN = "KNOWN"


class CurrentFailure(msgspec.Struct, frozen=True, kw_only=True):
    """A failure of tonight."""

    word: Status
    failure: Failure
    expected: bool
    """No reason to be red, and always KNOWN."""
    cells: tuple[str, ...]
    """Those in which it was seen tonight."""
    seen: int
    of: int
    """Valid and invalid runs of these cells tonight."""
    first_seen: str
    """ISO 8601 in UTC."""
    since: Revision
    """What was under test when it was first seen, or when it came back."""
    before: Revision | None
    """What was tested last before that, in the same cell, if it was another version."""
    commits: int | None = None
    """How many lead from there to `since`, where git tells."""
    text: str
    """The words of its first anomaly tonight."""
    runs: tuple[str, ...]
    """Folders of tonight's runs that show it, from that of the night."""
    command: str
    """What makes one of them again."""
    story: str | None = None
    """What is left of that one, if it was made small."""


class AbsentFailure(msgspec.Struct, frozen=True, kw_only=True):
    """A failure of earlier nights that was not seen tonight."""

    failure: Failure
    expected: bool
    last_seen: str
    seen: int
    of: int
    clean: int
    """Runs since."""
    more: int
    """Clean runs that it takes until chance is unlikely; 0: it is gone."""


@dataclass(frozen=True)
class Comparison:
    found: Sequence[CurrentFailure]
    """The most urgent first."""
    missing: Sequence[AbsentFailure]
    """Those that are gone since tonight first; earlier ones are no news."""
    slower: Sequence[Regression]


def compare_results(tonight: NightlyResult, earlier: Sequence[NightlyResult], expected: Sequence[str]) -> Comparison:
    """`earlier`: oldest first."""
    now, past = tonight.judged, distinct_runs(run for night in earlier for run in night.judged)
    both = distinct_runs([*past, *now])
    seen = _failures(now)
    found = [_found(failure, now, past, expected) for failure in seen]
    missing = [
        one
        for failure in _failures(past)
        if not any(map(failure.may_be, seen)) and (one := _missing(failure, now, past, both, expected)) is not None
    ]
    return Comparison(
        sorted(found, key=lambda one: (one.expected, [*Status].index(one.word), -one.seen / one.of, one.failure)),
        sorted(missing, key=lambda one: (one.more, one.failure)),
        confirmed_regressions(tonight, earlier),
    )


def _failures(runs: Iterable[JournalEntry]) -> list[Failure]:
    return [*dict.fromkeys(seen.failure for run in runs for seen in run.failures)]


def _found(
    failure: Failure, now: Sequence[JournalEntry], past: Sequence[JournalEntry], expected: Sequence[str]
) -> CurrentFailure:
    showing = [run for run in now if has_failure(run, failure)]
    kept = sorted((run for run in showing if run.run is not None), key=lambda run: run.story is None)
    cells = tuple(dict.fromkeys(run.cell for run in showing))
    word, first = _judged(failure, showing, now, past)
    known = is_expected(failure, expected)
    return CurrentFailure(
        word=Status.KNOWN if known else word,
        failure=failure,
        expected=known,
        cells=cells,
        seen=len(showing),
        of=sum(run.cell in cells for run in now),
        first_seen=first.ended,
        since=first.tested,
        before=_last_other(first, past),
        text=next(seen.text for seen in showing[0].failures if seen.failure.may_be(failure)),
        runs=tuple(run.run for run in kept if run.run is not None),
        command=(kept or showing)[0].command,
        story=(kept or showing)[0].story,
    )


def _judged(
    failure: Failure, showing: Sequence[JournalEntry], now: Sequence[JournalEntry], past: Sequence[JournalEntry]
) -> tuple[Status, JournalEntry]:
    """With the run since which it is there."""
    cells = {run.cell for run in showing}
    looked = [run for run in past if run.cell in cells]
    tested = version_keys(looked) - {None}
    changed = [run for run in showing if version_key(run.tested) not in tested | {None}]
    if earlier := [run for run in past if has_failure(run, failure)]:
        was = measure_absence(failure, _comparable(failure, now, past))
        return (Status.BACK, changed[0]) if was and was.is_gone and changed else (Status.KNOWN, earlier[0])
    if not looked:
        return Status.FOUND, showing[0]
    return (Status.NEW, changed[0]) if changed and tested else (Status.RARE, showing[0])


def _last_other(first: JournalEntry, past: Sequence[JournalEntry]) -> Revision | None:
    """What was tested in the same cell before, if it was another version."""
    same = [run for run in past if run.cell == first.cell and run.ended < first.ended]
    last = same[-1].tested if same else None
    return None if last is None or version_key(last) == version_key(first.tested) else last


def _missing(
    failure: Failure,
    now: Sequence[JournalEntry],
    past: Sequence[JournalEntry],
    both: Sequence[JournalEntry],
    expected: Sequence[str],
) -> AbsentFailure | None:
    """None where chance explains it, and where it was gone before."""
    before, since = (measure_absence(failure, _comparable(failure, now, runs)) for runs in (past, both))
    if since is None or (before is not None and before.is_gone):
        return None
    return AbsentFailure(
        failure=failure,
        expected=is_expected(failure, expected),
        last_seen=next(run.ended for run in reversed(past) if has_failure(run, failure)),
        seen=since.seen,
        of=since.of,
        clean=since.clean,
        more=max(0, since.enough - since.clean),
    )


def _comparable(failure: Failure, now: Iterable[JournalEntry], runs: Iterable[JournalEntry]) -> list[JournalEntry]:
    """Runs of the cells that there are now, of the failure's system: all of them and not only those cells where it came
    up, since it may be chance where it did."""
    cells = {run.cell for run in now}
    return [run for run in runs if run.cell in cells and run.tested.system == failure.system]
