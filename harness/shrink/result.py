"""What the two shrinkers share: the directory of their result, and the error that says that there is none."""

from __future__ import annotations

from itertools import count
from pathlib import Path
from typing import NamedTuple

from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.storage.store import RunFolder, create


class OtherFailure(NamedTuple):
    """A failure that the shrinker's runs have shown beside the one that it looked for, or instead of it."""

    failure: ObservedFailure
    run: Path
    """A stored run that shows it."""
    rate: Rate
    may_be_same: bool
    """True if it may be the same bug as the failure that was looked for."""


class NotReproduced(Exception):
    """No smaller run has shown the failure. `instead` is what the repeats of its scenario have usually shown."""

    def __init__(self, source: RunFolder, why: str, caveat: str | None, instead: OtherFailure | None = None) -> None:
        self.details = f"{why}; {caveat}" if caveat else why
        super().__init__(f"{source.name} was not shrunk: {self.details}.")
        self.caveat = caveat
        self.instead = instead


def result_name(source: RunFolder, results: Path) -> str:
    """Returns the first free default name for the shrunk run."""
    names = (f"{source.name}-small" if number == 1 else f"{source.name}-small-{number}" for number in count(1))
    return next(name for name in names if not (results / name).exists())


def create_result(source: RunFolder, results: Path, name: str | None) -> RunFolder:
    """Creates the directory of the shrunk run. Raises StoreError."""
    return create(results, name or result_name(source, results))
