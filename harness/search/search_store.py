"""The directory of a search, from which it can be resumed.

explore.json      the experiment options and the first seed
limits.json       what is left of --runs and --minutes
trials.jsonl      the outcome of every finished run
reductions.jsonl  every attempt to reduce a failure on real nodes; reduced/ has a failing run of each schedule
earlier.jsonl     the bugs of the last search of the same test
bugs.json         the list of bugs
report.html       the page of the search, and warnings.json for rendering it again
runs/             the failing runs, and on real nodes the inconclusive ones
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness.batch.journal import Journal, read_settings
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.options.loading import normalize
from raftstorm.harness.provenance.stored_code import Origin, sign
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.bugs.bug_list import Reduction
from raftstorm.results.bugs.finished_run import RUN_LINES, FinishedRun
from raftstorm.results.bugs.fixes import Fix
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.journal_lines import LineFormat
from raftstorm.results.storage.migration import searches
from raftstorm.results.storage.store import RunFolder, write_atomically

ROOT: Final = Path("results/explore")
SETTINGS_FILE: Final = "explore.json"
JOURNAL: Final = "trials.jsonl"


class SearchSettings(msgspec.Struct, kw_only=True, frozen=True):
    options: dict[str, Any]
    first_seed: int
    varied: tuple[str, ...] = ()
    """The options that the search chooses for each run."""
    real: bool = False
    """True for a search of real nodes."""
    signatures: dict[str, str] | None = None
    """Proof that this user has named the code in `options`, so that resuming may load it (stored_code.py)."""
    version: str
    format: int = searches.FORMAT


class EarlierBug(msgspec.Struct, frozen=True):
    search: str
    observations: list[ObservedFailure] = msgspec.field(name="sightings")
    """Its symptoms. The first names it."""
    passed: int
    """The number of runs of its reproducer that did not show it."""
    fix: Fix | None = None
    """Set if that failure is confirmed to be gone."""


class SearchStore:
    def __init__(self, folder: Path, settings: SearchSettings) -> None:
        self.folder = folder
        self.settings = settings
        self.journal = Journal(folder / JOURNAL, RUN_LINES)
        self.reductions = Journal(
            folder / "reductions.jsonl", LineFormat[Reduction](Reduction, searches.REDUCTION_STEPS)
        )
        self.earlier_bugs = Journal(folder / "earlier.jsonl", LineFormat[EarlierBug](EarlierBug))

    @property
    def origin(self) -> Origin:
        return Origin(self.settings.signatures)

    def run_name(self, outcome: FinishedRun) -> str:
        return f"runs/trial-{outcome.number}-seed-{outcome.seed}"

    def run_path(self, outcome: FinishedRun) -> Path:
        return self.folder / self.run_name(outcome)

    def kept_run(self, name: str) -> Path | None:
        """Returns the path of a run, if it still exists."""
        if ".." in name or Path(name).is_absolute():  # the name is from a stored file, and must not lead elsewhere
            return None
        path = self.folder / name
        return path if (path / "verdict.json").exists() else None


def create_search(
    folder: Path, settings: SearchSettings, outcomes: Sequence[FinishedRun] = (), reductions: Sequence[Reduction] = ()
) -> SearchStore:
    """The search begins with the `outcomes` and `reductions` of earlier ones, as if they were its own."""
    try:
        folder.mkdir(parents=True)
    except FileExistsError as error:
        raise BadInput(
            f"{folder} exists: choose another --name, or continue that search with --resume {folder}."
        ) from error
    except OSError as error:
        raise CannotRun(f"{folder} cannot be created: {error.strerror}.") from error
    signatures = sign(normalize(settings.options))
    settings = msgspec.structs.replace(settings, signatures=signatures)
    write_atomically(folder / SETTINGS_FILE, msgspec.json.format(msgspec.json.encode(settings), indent=1) + b"\n")
    store = SearchStore(folder, settings)
    if outcomes or reductions:
        with store.journal, store.reductions:
            for outcome in outcomes:
                store.journal.append(outcome)
            for reduction in reductions:
                store.reductions.append(reduction)
    return store


def list_searches(root: Path) -> list[Path]:
    """Returns the search directories in `root`, newest first."""
    files = [file for file in root.glob(f"*/{SETTINGS_FILE}") if file.is_file() and not file.parent.is_symlink()]
    return [file.parent for file in sorted(files, key=lambda file: file.stat().st_mtime, reverse=True)]


def open_search(folder: Path) -> SearchStore:
    if not (folder / SETTINGS_FILE).exists():
        raise BadInput(f"{folder} is not a search directory: it has no {SETTINGS_FILE}.")
    migrate = partial(searches.migrate_settings, options_of_runs=_options_of_runs(folder))
    return SearchStore(folder, read_settings(folder / SETTINGS_FILE, SearchSettings, searches.FORMAT, migrate))


def _options_of_runs(folder: Path) -> Iterator[dict[str, Any]]:
    for run in folder.glob("runs/*"):
        with suppress(StoreError):
            yield RunFolder(run).info().options
