"""Looks up the runs and nightly results being served. No URL can reach a file outside their directories."""

from __future__ import annotations

import time
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftstorm.harness.search.search_store import ROOT
from raftstorm.results.index import Index
from raftstorm.results.index.update import NIGHTLY_RUN_DIRECTORIES
from raftstorm.results.nightly.reader import JOURNAL, PAIRS, SHRUNK, NightlyResult, read_result
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import LATEST, PARTS, RunFolder, is_run, list_runs
from raftstorm.socket_address import SOCKET_NAME

WRITE_TIMEOUT_S: Final = 15.0
"""A run in progress writes every second, so it is considered dead after this long."""
CHECK_TIMEOUT_S: Final = 600.0
"""While a run is being checked it writes nothing, but still has its control socket."""
REFRESH_INTERVAL_S: Final = 1.0
UPDATE_TIMEOUT_S: Final = 0.3
"""How long a page waits for an index update before it says that it is catching up."""
RECENT_S: Final = 10.0
"""Merely looking for changes may take longer. Until one is found, an index of this age counts as up to date."""


class NotFound(StoreError):
    """The requested run, result or failure does not exist."""


class RunStore:
    def __init__(self, runs: Path, nights: Path) -> None:
        self.runs = runs
        self.nights = nights
        self.searches = runs.parent / ROOT.name
        self._reader = ThreadPoolExecutor(1, thread_name_prefix="index")
        self._reading: Future[None] | None = None
        self._read_at = 0.0
        self._unread = 0
        self._nights: dict[Path, tuple[object, NightlyResult]] = {}

    def index(self) -> Index:
        """Raises StoreError."""
        return Index(self.runs, nightly=self.nights, searches=self.searches)

    def refresh(self) -> bool:
        """Updates the index in the background, and returns whether it is up to date after a short wait."""
        if self._reading is None or (self._reading.done() and time.monotonic() - self._read_at > REFRESH_INTERVAL_S):
            self._reading = self._reader.submit(self._update)
        wait([self._reading], UPDATE_TIMEOUT_S)
        return not self._unread and time.monotonic() - self._read_at < RECENT_S

    def _update(self) -> None:
        def count_unread(done: int, total: int) -> None:
            self._unread = total - done

        with self.index() as index:
            index.update(count_unread)
        self._read_at = time.monotonic()

    def run(self, name: str) -> RunFolder:
        if name == LATEST and (runs := list_runs(self.runs)):
            return runs[-1]
        return _run(self.runs, name)

    def part(self, whole: str, name: str) -> RunFolder:
        if (parts := _subdirectory(self.run(whole).path, PARTS)) is None:
            raise NotFound(f"The run {whole} has no parts.")
        return _run(parts, name)

    def locate(self, location: str) -> RunFolder:
        """Finds a run by NAME, LIST/parts/NAME, NIGHT/SUBDIRECTORY/NAME or /SEARCH/NAME. Raises NotFound."""
        nightly, _, rest = location.partition("/")
        if rest.startswith(f"{PARTS}/"):
            return self.part(nightly, rest.removeprefix(f"{PARTS}/"))
        if not nightly and "/" in rest:
            return self.search_run(*rest.split("/", 1))
        return self.nightly_run(nightly, *rest.split("/", 1)) if "/" in rest else self.run(location)

    def nightly_run(self, nightly: str, directory: str, name: str) -> RunFolder:
        """Finds a nightly run. Its copy in failures/ resolves to the original, so that they share comments.

        A CI artifact has only the copy."""
        folder = self.nightly_folder(nightly)
        if directory not in NIGHTLY_RUN_DIRECTORIES or (folder / directory).is_symlink():
            raise NotFound(f"The nightly result {nightly} has no runs in {directory!r}.")
        places = ("runs" if directory == "failures" else directory, "failures")
        found = (each for each in places if _subdirectory(folder, each) and _subdirectory(folder / each, name))
        return _run(folder / next(found, directory), name)

    def nightly_results(self) -> list[NightlyResult]:
        """Returns the readable nightly results, oldest first. Unchanged journals are cached."""
        read: dict[Path, tuple[object, NightlyResult]] = {}
        if self.nights.is_dir():
            for folder in sorted(self.nights.iterdir()):
                if folder.is_symlink():  # `latest` would count the newest result twice
                    continue
                with suppress(OSError, StoreError):
                    stamps = [_stamp(folder / name) for name in (JOURNAL, SHRUNK, PAIRS)]
                    known = self._nights.get(folder)
                    read[folder] = known if known and known[0] == stamps else (stamps, read_result(folder))
        self._nights = read
        return sorted((nightly for _, nightly in read.values() if nightly.runs), key=lambda nightly: nightly.began)

    def search_folder(self, name: str) -> Path:
        if (folder := _subdirectory(self.searches, name)) is None:
            raise NotFound(f"There is no search {name!r}.")
        return folder

    def search_run(self, search: str, name: str) -> RunFolder:
        if (runs := _subdirectory(self.search_folder(search), "runs")) is None:
            raise NotFound(f"The search {search} has no stored runs.")
        return _run(runs, name)

    def nightly_folder(self, name: str) -> Path:
        if (folder := _subdirectory(self.nights, name)) is None:
            raise NotFound(f"There is no nightly result {name!r}.")
        return folder


def page_of(location: str) -> str:
    """Returns the path of a run's page, given a location that `RunStore.locate` accepts."""
    if location.startswith("/"):
        return f"searches/{location[1:].replace('/', '/runs/', 1)}"
    _, _, rest = location.partition("/")
    is_of_night = bool(rest) and not rest.startswith(f"{PARTS}/")
    return f"{'nights' if is_of_night else 'runs'}/{location}"


def is_running(run: RunFolder) -> bool:
    """Returns whether the run is in progress, judging by file modification times.

    The control socket is not used: the run may be on another machine, and connecting would reset its idle timeout."""
    files = (run.history_path, run.status_path, run.path / "run.json")
    if (run.path / "verdict.json").exists():
        return False
    if any(is_running(part) for part in run.parts()):  # a list writes its own files only as it begins and ends
        return True
    written = 0.0
    for file in files:
        with suppress(OSError):
            written = max(written, file.stat().st_mtime)
    return time.time() - written < (CHECK_TIMEOUT_S if (run.path / SOCKET_NAME).exists() else WRITE_TIMEOUT_S)


def _stamp(file: Path) -> tuple[int, int] | None:
    try:
        status = file.stat()
    except FileNotFoundError:
        return None
    return status.st_mtime_ns, status.st_size


def _run(root: Path, name: str) -> RunFolder:
    folder = _subdirectory(root, name)
    if folder is None or not is_run(folder):
        raise NotFound(f"There is no run {name!r}.")
    return RunFolder(folder)


def _subdirectory(root: Path, name: str) -> Path | None:
    """Returns a direct subdirectory of `root`, or None. Symbolic links are not followed."""
    if not name or name[0] == "." or "/" in name or "\0" in name:
        return None
    path = root / name
    try:
        return path if path.is_dir() and not path.is_symlink() else None
    except OSError:  # a name that is too long
        return None


def read_file(folder: Path, name: str) -> bytes | None:
    """Reads a file from an untrusted directory. Returns None if it is missing or links outside."""
    path = folder / name
    try:
        inside = path.resolve().is_relative_to(folder.resolve())
        return path.read_bytes() if inside and path.is_file() else None
    except OSError:
        return None
