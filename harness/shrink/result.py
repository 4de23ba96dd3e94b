"""What the two shrinkers share: the directory of their result, and the error that says that there is none."""

from __future__ import annotations

from itertools import count
from pathlib import Path

from raftstorm.results.storage.store import RunFolder, create


class NotReproduced(Exception):
    """No smaller run has shown the failure."""

    def __init__(self, source: RunFolder, why: str, caveat: str | None) -> None:
        self.details = f"{why}; {caveat}" if caveat else why
        super().__init__(f"{source.name} was not shrunk: {self.details}.")
        self.caveat = caveat


def create_result(source: RunFolder, results: Path, name: str | None) -> RunFolder:
    """Creates the directory of the shrunk run. Raises StoreError."""
    names = (f"{source.name}-small" if number == 1 else f"{source.name}-small-{number}" for number in count(1))
    return create(results, name or next(each for each in names if not (results / each).exists()))
