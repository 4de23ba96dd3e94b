"""The files of a search, with which it can be stopped at any moment and continued later.

    explore.json   the subject of the search: the experiment and the first seed
    trials.jsonl   every trial with its outcome, one per line, appended as they end
    runs/          the findings, each a run folder

The trials are all that a search has done, so they are read again when it continues.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.results.formats import why_unread
from raftstorm.results.store import write_atomically

T = TypeVar("T")

ROOT: Final = Path("results/explore")
FORMAT: Final = 1
"""For searches and hunts (results/formats.py)."""


class SearchSettings(msgspec.Struct, kw_only=True, frozen=True):
    """`options`: of the experiment in every trial."""

    options: dict[str, Any]
    first_seed: int
    learns: bool = False
    """Whether some trials may be variations of others, with forks: only in searches of version 0.1.0."""
    version: str
    format: int = 0


class Lines:
    """A file of JSON lines that grows. An incomplete last line, left when its writer was killed, is overwritten."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def read(self, kind: type[T]) -> Iterator[T]:
        """Raises BadInput for a line that is not of this type."""
        decoder = msgspec.json.Decoder(kind)
        for number, line in enumerate(self._whole().splitlines(), start=1):
            try:
                yield decoder.decode(line)
            except msgspec.MsgspecError as error:
                raise BadInput(f"{self.path}, line {number} is not what raftstorm wrote: {error}.") from error

    def add(self, line: Any) -> None:
        """Raises CannotRun."""
        try:
            with self.path.open("ab") as file:
                file.write(msgspec.json.encode(line) + b"\n")
        except OSError as error:
            raise CannotRun(f"{self.path} cannot be written: {error.strerror}.") from error

    def mend(self) -> None:
        """Removes an incomplete last line."""
        if self.path.exists() and len(whole := self._whole()) < self.path.stat().st_size:
            write_atomically(self.path, whole)

    def _whole(self) -> bytes:
        """The size up to the end of the last complete line."""
        try:
            data = self.path.read_bytes() if self.path.exists() else b""
        except OSError as error:
            raise BadInput(f"{self.path} cannot be read: {error.strerror}.") from error
        return data[: data.rfind(b"\n") + 1]


class SearchStore:
    """`folder` exists and holds a search."""

    def __init__(self, folder: Path, search: SearchSettings) -> None:
        self.folder = folder
        self.search = search
        self._trials = Lines(folder / "trials.jsonl")
        self._trials.mend()

    @property
    def runs(self) -> Path:
        """Where the findings are."""
        return self.folder / "runs"

    def outcomes(self) -> Iterator[Outcome]:
        return self._trials.read(Outcome)

    def add(self, outcome: Outcome) -> None:
        self._trials.add(outcome)


def check_format(what: str, content: Mapping[str, Any]) -> None:
    """Raises BadInput for a format that only a newer version can read."""
    if why := why_unread(what, content.get("format"), FORMAT, content.get("version")):
        raise BadInput(why)


def create_search(folder: Path, search: SearchSettings) -> SearchStore:
    """Raises BadInput if there already is one, and CannotRun if it cannot be written."""
    try:
        folder.mkdir(parents=True)
    except FileExistsError as error:
        raise BadInput(f"{folder} exists: choose another --name, or continue it with --resume {folder}.") from error
    except OSError as error:
        raise CannotRun(f"{folder} cannot be created: {error.strerror}.") from error
    search = msgspec.structs.replace(search, format=FORMAT)
    write_atomically(folder / "explore.json", msgspec.json.format(msgspec.json.encode(search), indent=1) + b"\n")
    return SearchStore(folder, search)


def open_search(folder: Path) -> SearchStore:
    """Raises BadInput."""
    path = folder / "explore.json"
    try:
        content = msgspec.json.decode(path.read_bytes(), type=dict[str, Any])
        check_format(f"The search {folder}", content)
        return SearchStore(folder, msgspec.convert(content, SearchSettings))
    except OSError as error:
        raise BadInput(f"{folder} holds no search that could continue: {path} cannot be read.") from error
    except msgspec.MsgspecError as error:
        raise BadInput(f"{path} is not what raftstorm wrote: {error}.") from error
