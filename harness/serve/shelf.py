"""The folders that are served. What is in an address never leads out of them."""

from __future__ import annotations

import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from raftstorm.results.errors import StoreError
from raftstorm.results.index import Index
from raftstorm.results.nightly.reader import JOURNAL, PAIRS, SHRUNK, NightlyResult, read_result
from raftstorm.results.store import LATEST, RunFolder, is_run, list_runs

FRESH_S: Final = 1.0
PATIENCE_S: Final = 0.3
"""Whoever types does not wait longer for runs that have just come."""
ROOMS: Final = ("runs", "small", "failures")
"""Of a night: where folders of runs are."""


class Missing(StoreError):
    """There is nothing at that address."""


class Shelf:
    def __init__(self, runs: Path, nights: Path) -> None:
        self.runs = runs
        self.nights = nights
        self._reader = ThreadPoolExecutor(1, thread_name_prefix="index")
        self._reading: Future[None] | None = None
        self._read_at = 0.0
        self._nights: dict[Path, tuple[object, NightlyResult]] = {}

    @contextmanager
    def index(self) -> Iterator[Index]:
        """As the folders are now, or were a moment ago. Raises StoreError."""
        self._look_again()
        with Index(self.runs) as index:
            yield index

    def _look_again(self) -> None:
        if self._reading is None or (self._reading.done() and time.monotonic() - self._read_at > FRESH_S):
            self._reading = self._reader.submit(self._update)
        wait([self._reading], PATIENCE_S)

    def _update(self) -> None:
        with Index(self.runs) as index:
            index.update()
        self._read_at = time.monotonic()

    def run(self, name: str) -> RunFolder:
        """Raises Missing."""
        if name == LATEST and (runs := list_runs(self.runs)):
            return runs[-1]
        return _run(self.runs, name)

    def asked(self, place: str) -> RunFolder:
        """By its name, or by NIGHT/ROOM/NAME, as forms and addresses have it. Raises Missing."""
        night, _, rest = place.partition("/")
        return self.run_of_night(night, *rest.split("/", 1)) if "/" in rest else self.run(place)

    def run_of_night(self, night: str, room: str, name: str) -> RunFolder:
        """Raises Missing. A night's artefact has copies of its runs: what is said is kept with the run itself."""
        folder = self.night(night)
        if room not in ROOMS:
            raise Missing(f"The night {night} keeps no runs in {room!r}.")
        return _run(folder / (ROOMS[0] if _within(folder / ROOMS[0], name) else room), name)

    def all_nights(self) -> list[NightlyResult]:
        """Those that can be read, oldest first. Journals that have not changed are not read again."""
        read: dict[Path, tuple[object, NightlyResult]] = {}
        for folder in sorted(self.nights.iterdir()) if self.nights.is_dir() else []:
            with suppress(OSError, StoreError):
                stamps = [_stamp(folder / name) for name in (JOURNAL, SHRUNK, PAIRS)]
                known = self._nights.get(folder)
                read[folder] = known if known and known[0] == stamps else (stamps, read_result(folder))
        self._nights = read
        return sorted((night for _, night in read.values() if night.runs), key=lambda night: night.began)

    def night(self, name: str) -> Path:
        """Raises Missing."""
        if (folder := _within(self.nights, name)) is None:
            raise Missing(f"There is no night {name!r}.")
        return folder


def _stamp(file: Path) -> tuple[int, int] | None:
    try:
        status = file.stat()
    except FileNotFoundError:
        return None
    return status.st_mtime_ns, status.st_size


def _run(root: Path, name: str) -> RunFolder:
    folder = _within(root, name)
    if folder is None or not is_run(folder):
        raise Missing(f"There is no run {name!r}.")
    return RunFolder(folder)


def _within(root: Path, name: str) -> Path | None:
    """A folder that lies there itself: no link, and nothing above or below."""
    if not name or name[0] == "." or "/" in name or "\0" in name:
        return None
    path = root / name
    try:
        return path if path.is_dir() and not path.is_symlink() else None
    except OSError:  # a name that is too long
        return None


def content(folder: Path, name: str) -> bytes | None:
    """Of a file in a run's folder, which may come from anywhere: a link out of it is not followed."""
    path = folder / name
    try:
        inside = path.resolve().is_relative_to(folder.resolve())
        return path.read_bytes() if inside and path.is_file() else None
    except OSError:
        return None
