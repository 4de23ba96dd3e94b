"""Reading nights: their journals, and the pairs that were made on a suspicion."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.results.errors import StoreError
from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome, decode_entries, run_id

JOURNAL: Final = "journal.jsonl"
PAIRS: Final = "pairs.jsonl"
"""Lines like the journal's, of an old and a new commit in turn: two with the same cell and seed are a pair."""
SHRUNK: Final = "small.jsonl"
"""Lines that stand in the place of the journal's, of runs that were made small."""


@dataclass(frozen=True)
class NightlyResult:
    folder: Path
    runs: tuple[JournalEntry, ...]
    """Without the canary's, in the order in which they ended. Of one that was tried again, the last try; of one that
    was made small, what is left."""
    canary: tuple[JournalEntry, ...] = ()
    pairs: tuple[JournalEntry, ...] = ()

    @property
    def judged(self) -> list[JournalEntry]:
        """Those that could have shown a failure."""
        return [run for run in self.runs if run.came in (Outcome.VALID, Outcome.INVALID)]

    @property
    def began(self) -> str:
        return min((run.ended for run in (*self.runs, *self.canary)), default="")


def read_result(folder: Path) -> NightlyResult:
    """Raises StoreError."""
    small, pairs = (_read(folder / name) if (folder / name).exists() else [] for name in (SHRUNK, PAIRS))
    ended = _last_tries([*_read(folder / JOURNAL), *small])
    return NightlyResult(
        folder,
        tuple(run for run in ended if not run.canary),
        tuple(run for run in ended if run.canary),
        tuple(pairs),
    )


def read_results(folders: Iterable[Path]) -> list[NightlyResult]:
    """Oldest first. One that cannot be read, or in which nothing was run, tells nothing."""
    nights = []
    for folder in folders:
        with suppress(StoreError):
            nights.append(read_result(folder))
    return sorted((night for night in nights if night.runs), key=lambda night: night.began)


def _last_tries(ended: Sequence[JournalEntry]) -> list[JournalEntry]:
    return [*{run_id(one): one for one in ended}.values()]


def _read(path: Path) -> list[JournalEntry]:
    try:
        return decode_entries(path.read_bytes())
    except OSError as error:
        raise StoreError(f"{path} cannot be read: {error.strerror}.") from error
    except msgspec.MsgspecError as error:
        raise StoreError(f"{path} is not what raftstorm wrote: {error}.") from error
