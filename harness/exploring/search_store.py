"""The directory of a search, from which it can be resumed.

explore.json      the experiment options and the first seed
trials.jsonl      the outcome of every finished trial
reductions.jsonl  every attempt to reduce a failure on real nodes; reduced/ has a failing run of each schedule
earlier.jsonl     the bugs of the last search of the same test
bugs.json         the list of bugs
report.html       the page of the search, and warnings.json for rendering it again
runs/             the failing runs, and on real nodes the inconclusive ones
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.execution.batch.journal import Journal, read_settings
from raftstorm.harness.exploring.bugs import Reduction
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.run.config.loading import normalize
from raftstorm.harness.run.stored_code import Origin, sign
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder, write_atomically

ROOT: Final = Path("results/explore")
SETTINGS_FILE: Final = "explore.json"
FORMAT: Final = 2
"""The format version of searches and hunts. Since 2, the options differ between runs."""
REAL_FORMAT: Final = 3
"""The version for a search of real nodes. An earlier release must refuse that, and not resume it as a simulation."""


class SearchSettings(msgspec.Struct, kw_only=True, frozen=True):
    options: dict[str, Any]
    first_seed: int
    varied: tuple[str, ...] = ()
    """The options that the search chooses for each run."""
    real: bool = False
    """True for a search of real nodes."""
    max_jobs: int | None = None
    """The most clusters that the search may choose to run on one machine. A nightly run sets it."""
    learns: bool = False
    """Only true in searches stored by the first release, whose trials could be forks of other trials."""
    signatures: dict[str, str] | None = None
    """Proof that this user has named the code in `options`, so that resuming may load it (run/stored_code.py)."""
    version: str
    format: int = 0


class EarlierBug(msgspec.Struct, frozen=True):
    search: str
    sightings: list[ObservedFailure]
    """Its symptoms. The first names it."""
    passed: int
    """The number of runs of its reproducer that did not show it."""


class SearchStore:
    def __init__(self, folder: Path, settings: SearchSettings) -> None:
        self.folder = folder
        self.settings = settings
        self.journal = Journal[Outcome](folder / "trials.jsonl", Outcome)
        self.reductions = Journal[Reduction](folder / "reductions.jsonl", Reduction)
        self.earlier_bugs = Journal[EarlierBug](folder / "earlier.jsonl", EarlierBug)

    @property
    def origin(self) -> Origin:
        return Origin(self.settings.signatures)

    def run_name(self, outcome: Outcome) -> str:
        return f"runs/trial-{outcome.number}-seed-{outcome.seed}"

    def run_path(self, outcome: Outcome) -> Path:
        return self.folder / self.run_name(outcome)

    def kept_run(self, name: str) -> Path | None:
        """Returns the path of a run, if it still exists."""
        if ".." in name or Path(name).is_absolute():  # the name is from a stored file, and must not lead elsewhere
            return None
        path = self.folder / name
        return path if (path / "verdict.json").exists() else None


def create_search(folder: Path, settings: SearchSettings) -> SearchStore:
    try:
        folder.mkdir(parents=True)
    except FileExistsError as error:
        raise BadInput(
            f"{folder} exists: choose another --name, or continue that search with --resume {folder}."
        ) from error
    except OSError as error:
        raise CannotRun(f"{folder} cannot be created: {error.strerror}.") from error
    signatures = sign(normalize(settings.options))
    format_version = REAL_FORMAT if settings.real else FORMAT
    settings = msgspec.structs.replace(settings, format=format_version, signatures=signatures)
    write_atomically(folder / SETTINGS_FILE, msgspec.json.format(msgspec.json.encode(settings), indent=1) + b"\n")
    return SearchStore(folder, settings)


def list_searches(root: Path) -> list[Path]:
    """Returns the search directories in `root`, newest first."""
    files = [file for file in root.glob(f"*/{SETTINGS_FILE}") if file.is_file() and not file.parent.is_symlink()]
    return [file.parent for file in sorted(files, key=lambda file: file.stat().st_mtime, reverse=True)]


def open_search(folder: Path) -> SearchStore:
    if not (folder / SETTINGS_FILE).exists():
        raise BadInput(f"{folder} is not a search directory: it has no {SETTINGS_FILE}.")
    settings = read_settings(folder / SETTINGS_FILE, SearchSettings, REAL_FORMAT)
    if settings.real:
        for run in folder.glob("runs/*"):
            with suppress(StoreError):
                if settings.version == "0.10.0" and RunFolder(run).info().options.get("failover-timeout") == 0:
                    settings.options["failover-timeout"] = 0
    return SearchStore(folder, settings)
