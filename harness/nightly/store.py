"""The folder of a night: everything that it takes to go on after any end.

plan.json      when it began, its own seed, its shard, and how long each session had
night.toml     the night file as it was then
journal.jsonl  a line for each run that has ended (results/nightly/journal_entry.py), on the disk before the next one begins
runs/          folders of runs that are kept
"""

from __future__ import annotations

import errno
import fcntl
import os
import secrets
import shutil
from collections.abc import Sequence
from datetime import UTC, datetime
from importlib.metadata import version
from itertools import pairwise
from pathlib import Path
from typing import Final, Self

import msgspec

from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.nightly.plan import Shard
from raftstorm.harness.nightly.seeds import MOST
from raftstorm.results.errors import StoreError
from raftstorm.results.formats import why_unread
from raftstorm.results.nightly.journal_entry import JournalEntry, decode_entries, encode_entry
from raftstorm.results.nightly.reader import JOURNAL
from raftstorm.results.store import LATEST, point_latest, write_atomically

ROOT: Final = Path("results/nights")
FORMAT: Final = 1
PLAN: Final = "plan.json"
CONFIG_FILE: Final = "night.toml"
RUNS: Final = "runs"
MB: Final = 1_000_000
LEAST_MB: Final = 100
"""Free space: for the journal, a few findings, and the logs of nodes that go on beside each other."""


class Manifest(msgspec.Struct, kw_only=True, frozen=True):
    """`file`: the night file, `folder`: what paths in it are relative to."""

    file: str
    folder: str
    seed: int
    shard: Shard
    version: str
    began: tuple[str, ...]
    """Each session: ISO 8601 in UTC."""
    format: int = FORMAT


class NightlyStore:
    """Of one session. `ended`: the journal's lines so far."""

    def __init__(self, folder: Path, plan: Manifest) -> None:
        """Raises CannotRun where another session is at it, and where it cannot be written."""
        self.folder = folder
        self.plan = plan
        try:
            self._journal = (folder / JOURNAL).open("a+b", buffering=0)
            fcntl.flock(self._journal, fcntl.LOCK_EX | fcntl.LOCK_NB)
            self._journal.seek(0)
            content = self._journal.read()
            self._journal.truncate(content.rfind(b"\n") + 1)  # a line that was cut off never ended
        except BlockingIOError as error:
            self._journal.close()
            raise CannotRun(f"The night {folder} is going on already.") from error
        except OSError as error:
            raise CannotRun(f"{folder / JOURNAL} cannot be written: {error.strerror}.") from error
        try:
            self.ended: list[JournalEntry] = decode_entries(content)
        except msgspec.MsgspecError as error:
            raise BadInput(f"{folder / JOURNAL} is not what raftstorm wrote: {error}.") from error

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._journal.close()

    @property
    def runs(self) -> Path:
        return self.folder / RUNS

    def add(self, ended: JournalEntry) -> None:
        """It is on the disk when this returns. Raises CannotRun."""
        try:
            at, content = self._journal.seek(0, os.SEEK_END), encode_entry(ended)
            if self._journal.write(content) < len(content):
                self._journal.truncate(at)
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            os.fsync(self._journal.fileno())
        except OSError as error:
            raise CannotRun(f"{self.folder / JOURNAL} cannot be written: {error.strerror}.") from error
        self.ended.append(ended)

    def used_s(self) -> float:
        """What earlier sessions have worked: each until its last run ended."""
        begun = [datetime.fromisoformat(moment) for moment in self.plan.began]
        moments = [datetime.fromisoformat(one.ended) for one in self.ended if one.ended]
        used = 0.0
        for begin, end in pairwise(begun):
            worked = [moment for moment in moments if begin <= moment < end]
            used += (max(worked) - begin).total_seconds() if worked else 0.0
        return used


def create_store(root: Path, file: str, text: str, seed: int | None, shard: Shard) -> NightlyStore:
    """Of a new night. Raises CannotRun."""
    seed = secrets.randbelow(MOST) if seed is None else seed
    part = "" if shard.of == 1 else f"-{shard.part}of{shard.of}"
    check_free_space(root)
    folder = root / f"{datetime.now(UTC):%Y%m%dT%H%M%S}-{seed}{part}"
    plan = Manifest(
        file=file, folder=str(Path(file).parent), seed=seed, shard=shard, version=version("raftstorm"), began=(_now(),)
    )
    try:
        folder.mkdir(parents=True)
        write_atomically(folder / CONFIG_FILE, text.encode())
        _save(folder, plan)
        point_latest(root, folder.name)
    except FileExistsError as error:
        raise CannotRun(f"The night {folder} is there already: begin another one in a second.") from error
    except OSError as error:
        raise CannotRun(f"The results folder {root} cannot be written: {error.strerror}.") from error
    except StoreError as error:
        raise CannotRun(str(error)) from error
    return NightlyStore(folder, plan)


def check_free_space(root: Path) -> None:
    """Raises CannotRun where there is too little for a night."""
    there = next((path for path in (root, *root.absolute().parents) if path.exists()), root)
    free_mb = shutil.disk_usage(there).free // MB
    if free_mb < LEAST_MB:
        raise CannotRun(
            f"The results folder {root} is full: {free_mb} MB are free there, and a night takes {LEAST_MB} MB and more."
        )


def resume_store(root: Path, file: str, shard: Shard) -> NightlyStore:
    """The newest night of this file and shard. Raises BadInput where there is none, CannotRun."""
    for folder in reversed(result_folders(root, file)):
        plan = read_manifest(folder)
        if plan.shard == shard:
            check_free_space(root)
            plan = msgspec.structs.replace(plan, began=(*plan.began, _now()))
            book = NightlyStore(folder, plan)
            _save(folder, plan)
            return book
    of = "" if shard.of == 1 else f", shard {shard}"
    raise BadInput(f"There is no night of {file}{of} in {root} that could go on: leave --resume out.")


def result_folders(root: Path, file: str) -> Sequence[Path]:
    """Those of a night file of this name, oldest first: CI may have it in another folder every night."""
    folders = sorted(path.parent for path in root.glob(f"*/{PLAN}") if path.parent.name != LATEST)
    return [folder for folder in folders if Path(read_manifest(folder).file).name == Path(file).name]


def read_manifest(folder: Path) -> Manifest:
    """Raises BadInput."""
    path = folder / PLAN
    try:
        content = msgspec.json.decode(path.read_bytes(), type=dict)
        if why := why_unread(f"The night {folder}", content.get("format"), FORMAT, content.get("version")):
            raise BadInput(why)
        return msgspec.convert(content, Manifest)
    except OSError as error:
        raise BadInput(f"{path} cannot be read: {error.strerror}.") from error
    except msgspec.MsgspecError as error:
        raise BadInput(f"{path} is not what raftstorm wrote: {error}.") from error


def _save(folder: Path, plan: Manifest) -> None:
    write_atomically(folder / PLAN, msgspec.json.format(msgspec.json.encode(plan), indent=1) + b"\n")


def _now() -> str:
    return f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
