"""The result directory of a nightly run, which holds everything needed to resume it.

plan.json      the seed, the shard and the start time of each session
night.toml     a copy of the configuration
journal.jsonl  one entry per finished run
runs/          the stored runs
"""

from __future__ import annotations

import secrets
import shlex
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from hashlib import sha256
from importlib.metadata import version
from itertools import pairwise
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.harness.batch.journal import Journal, read_settings
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.nightly.plan import Shard
from raftstorm.harness.provenance.stored_code import Origin, sign
from raftstorm.harness.run.naming import MAX_SEED
from raftstorm.harness.toml_file import read_toml
from raftstorm.results.nightly.journal_entry import CellRun
from raftstorm.results.nightly.reader import ENTRY_LINES, JOURNAL, NightlyResult, read_results
from raftstorm.results.storage.migration.nights import FORMAT
from raftstorm.results.storage.store import LATEST, point_latest, write_atomically

ROOT: Final = Path("results/nights")
PLAN: Final = "plan.json"
CONFIG_FILE: Final = "night.toml"
RUNS: Final = "runs"
MIN_FREE_MB: Final = 100
"""Enough space for the journal, a few failing runs, and the logs of concurrent runs."""


class Manifest(msgspec.Struct, kw_only=True, frozen=True):
    """The content of plan.json. `file` is the configuration, whose paths are relative to `folder`."""

    file: str
    folder: str
    seed: int
    shard: Shard
    version: str
    began: tuple[str, ...] = ()
    """The start time of each session, as ISO 8601 in UTC."""
    cells: tuple[str, ...] = ()
    """The prefixes given with --cell."""
    merged: tuple[str, ...] = ()
    """The directory names of the shards from which this result was merged."""
    signatures: dict[str, str] | None = None
    """Shows that this user started the night with its configuration: see stored_code.py."""
    format: int = FORMAT


class NightlyStore:
    """An open, locked result directory."""

    def __init__(self, folder: Path, manifest: Manifest, journal: Journal[CellRun]) -> None:
        self.folder = folder
        self.manifest = manifest
        self.runs = folder / RUNS
        self.entries = [*journal.read()]
        self._journal = journal

    def add(self, entry: CellRun) -> None:
        self._journal.append(entry)
        self.entries.append(entry)

    def earlier_results(self) -> list[NightlyResult]:
        """Returns the earlier nights of the same configuration, oldest first."""
        folders = result_folders(self.folder.parent, self.manifest.file)
        return read_results(path for path in folders if path < self.folder)

    def used_s(self) -> float:
        """Returns the time that earlier sessions used, each from its start until its last run finished."""
        finish_times = [datetime.fromisoformat(entry.ended) for entry in self.entries if entry.ended]
        return sum(
            (max((end for end in finish_times if start <= end < next_start), default=start) - start).total_seconds()
            for start, next_start in pairwise(map(datetime.fromisoformat, self.manifest.began))
        )


@contextmanager
def create_store(
    root: Path,
    file: str,
    text: str,
    seed: int | None,
    shard: Shard,
    cells: tuple[str, ...] = (),
    merged: tuple[str, ...] = (),
) -> Iterator[NightlyStore]:
    """Creates and opens a new result directory, and points `latest` at it. Raises CannotRun and StoreError."""
    seed = secrets.randbelow(MAX_SEED) if seed is None else seed
    suffix = "" if shard.of == 1 else f"-{shard.part}of{shard.of}"
    check_free_space(root)
    # A merge has the seed of its shards, so it may have to wait for a second of its own.
    while (folder := root / f"{datetime.now(UTC):%Y%m%dT%H%M%S}-{seed}{suffix}").exists():
        time.sleep(0.1)
    try:
        folder.mkdir(parents=True)
        write_atomically(folder / CONFIG_FILE, text.encode())
        point_latest(root, folder.name)
    except FileExistsError as error:
        raise CannotRun(f"The results directory {folder} already exists: try again in a second.") from error
    except OSError as error:
        raise CannotRun(f"The results directory {root} cannot be written: {error.strerror}.") from error
    manifest = Manifest(
        file=file, folder=str(Path(file).parent), seed=seed, shard=shard, version=version("raftstorm"), cells=cells
    )
    yield from _open_session(folder, msgspec.structs.replace(manifest, merged=merged))


@contextmanager
def resume_store(root: Path, file: str, shard: Shard) -> Iterator[NightlyStore]:
    """Opens the newest result directory of this configuration and shard. Raises BadInput and CannotRun.

    `file` may also be a result's own copy of its configuration, with which the user accepts what that names."""
    own_copy = Path(file).name == CONFIG_FILE and Path(file).with_name(PLAN).is_file()
    folders = [Path(file).parent] if own_copy else result_folders(root, file)
    folders = [folder for folder in folders if own_copy or read_manifest(folder).shard == shard]
    if not folders:
        which = file if shard.of == 1 else f"{file} (shard {shard})"
        raise BadInput(f"There is no nightly run of {which} in {root} to resume.")
    check_free_space(root)
    folder, manifest = folders[-1], read_manifest(folders[-1])
    origin = Origin(manifest.signatures)
    if not origin.vouches_for(CONFIG_FILE, _identity(folder, manifest)):
        stored = folder / CONFIG_FILE
        if len({read_toml("The nightly configuration", str(path)).text for path in (stored, file)}) > 1:
            named = shlex.join(["raftstorm", "nightly", str(stored), "--resume", "--results", str(root)])
            raise BadInput(
                f"{folder} was not made here, and its configuration differs from {file}, so it will only be used if "
                f"you name it. If you trust it, run: {named}"
            )
        manifest = msgspec.structs.replace(manifest, folder="." if own_copy else str(Path(file).parent))
    yield from _open_session(folder, manifest)


def _identity(folder: Path, manifest: Manifest) -> str:
    """Identifies what a night runs: its configuration, and the directory to which the paths in that lead."""
    text = read_toml("The nightly configuration", str(folder / CONFIG_FILE)).text
    return str(Path(manifest.folder, sha256(text.encode()).hexdigest()).absolute())


def _open_session(folder: Path, manifest: Manifest) -> Iterator[NightlyStore]:
    with Journal(folder / JOURNAL, ENTRY_LINES) as journal:
        manifest = msgspec.structs.replace(manifest, began=(*manifest.began, f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"))
        manifest = msgspec.structs.replace(manifest, signatures=sign({CONFIG_FILE: _identity(folder, manifest)}))
        manifest = msgspec.structs.replace(manifest, format=FORMAT)  # the journal gets lines of that format
        write_atomically(folder / PLAN, msgspec.json.format(msgspec.json.encode(manifest), indent=1) + b"\n")
        yield NightlyStore(folder, manifest, journal)


def check_free_space(root: Path) -> None:
    existing = next((path for path in (root, *root.absolute().parents) if path.exists()), root)
    free_mb = shutil.disk_usage(existing).free // 1_000_000
    if free_mb < MIN_FREE_MB:
        raise CannotRun(f"Only {free_mb} MB are free in {root}, and a nightly run needs at least {MIN_FREE_MB} MB.")


def result_folders(root: Path, file: str) -> list[Path]:
    """Lists the results of a configuration, oldest first. Only its file name is compared, since CI checkouts move."""
    folders = sorted(path.parent for path in root.glob(f"*/{PLAN}") if path.parent.name != LATEST)
    manifests = {folder: read_manifest(folder) for folder in reversed(folders)}
    results, counted = list[Path](), set[str]()
    for folder, manifest in sorted(manifests.items(), key=lambda item: not item[1].merged):
        # A merged result replaces its shards, and any earlier attempt to merge them.
        if Path(manifest.file).name == Path(file).name and counted.isdisjoint([folder.name, *manifest.merged]):
            results.append(folder)
        counted.update(manifest.merged)
    return sorted(results)


def read_manifest(folder: Path) -> Manifest:
    return read_settings(folder / PLAN, Manifest, FORMAT)
