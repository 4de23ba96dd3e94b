"""failures/ of a night: folders of failing runs, few and small enough to be kept by a CI system.

Of each failure one run comes first, then its report, then further runs, as long as there is room. What a run leaves out
is still in its own folder, and `raftstorm report RUN` writes its report again.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, zip_longest
from pathlib import Path
from typing import Final

from raftstorm.results.errors import StoreError
from raftstorm.results.nightly.comparison import CurrentFailure

FOLDER: Final = "failures"
MAX_BYTES: Final = 19_000_000
"""With the other files of a night it stays below 20 MB."""
REPORT: Final = "report.html"
LARGE: Final = (REPORT, "messages.jsonl")
"""What can be made anew, or seldom helps."""


def collect_artifacts(night: Path, found: Sequence[CurrentFailure]) -> dict[str, str]:
    """Fills the folder anew; without failures there is none. Returns where each run in it is, by the run's own folder;
    both from that of the night. Raises StoreError."""
    target = night / FOLDER
    room = MAX_BYTES
    kept = {}
    try:
        shutil.rmtree(target, ignore_errors=True)
        firsts = [*dict.fromkeys(one.runs[0] for one in found if one.runs)]  # one may show several
        for run, large in chain(
            ((run, False) for run in firsts), ((run, True) for run in firsts), ((run, False) for run in _in_turn(found))
        ):
            files = [*_files(night / run, large)]
            size = sum(file.stat().st_size for file in files)
            if not files or size > room or (run in kept) != large:
                continue
            room -= size
            kept[run] = f"{FOLDER}/{Path(run).name}"
            for file in files:
                _link(file, night / kept[run] / file.relative_to(night / run))
    except OSError as error:
        raise StoreError(f"{target} cannot be written: {error.strerror}.") from error
    return kept


def _in_turn(found: Iterable[CurrentFailure]) -> Iterator[str]:
    """The second run of each failure, then the third, and so on."""
    for runs in zip_longest(*(one.runs[1:] for one in found)):
        yield from dict.fromkeys(run for run in runs if run is not None)


def _files(run: Path, large: bool) -> Iterator[Path]:
    """`large`: the report alone; else everything but what is large."""
    if ".." in run.parts:  # a journal may come from anywhere
        return
    for folder, _, names in os.walk(run):
        for name in sorted(names):
            path = Path(folder, name)
            if path.is_file() and not path.is_symlink() and (name == REPORT if large else name not in LARGE):
                yield path


def _link(file: Path, to: Path) -> None:
    to.parent.mkdir(parents=True, exist_ok=True)
    try:
        os.link(file, to)
    except OSError:  # some file systems have no links
        shutil.copy2(file, to)
