"""The store: one folder for each run, with everything that a reviewer needs.

    run.json       the whole experiment: options, seed, versions, nodes, phases; `format` is that of the whole folder
    schedule.toml  the timeline of a run that was given one (docs/guides/schedules.md)
    history.jsonl  every event, appended as it happened (docs/reference/history-format.md)
    status.jsonl   what the monitor saw of each node: term, role, leader, indexes, clock offset
    messages.jsonl messages between the nodes, if somebody recorded them (docs/reference/messages-format.md)
    nodes/NAME/    each node's logs and trace.jsonl
    verdict.json   the checkers' results: the object that --json prints
    report.html    the same for people; junit.xml for CI systems; harness.log for harness troubles

A folder is readable at any moment: the history is appended line by line, and everything else is written beside its
place and renamed into it. So a run that was killed is a run folder without verdict.json, and can still be judged.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from raftstorm.results.errors import StoreError, TooNew
from raftstorm.results.format_versions import why_unread
from raftstorm.results.sanitize import to_json

if TYPE_CHECKING:
    from raftstorm.checkers.history import History

DEFAULT_ROOT: Final = Path("results/runs")
LATEST: Final = "latest"
FORMAT: Final = 1
"""For run folders (formats.py)."""
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,79}")


@dataclass(frozen=True)
class RunFolder:
    """The paths and contents of one run."""

    path: Path

    @property
    def name(self) -> str:
        return self.path.name

    @property
    def history_path(self) -> Path:
        return self.path / "history.jsonl"

    @property
    def status_path(self) -> Path:
        return self.path / "status.jsonl"

    @property
    def messages_path(self) -> Path:
        return self.path / "messages.jsonl"

    @property
    def report_path(self) -> Path:
        return self.path / "report.html"

    @property
    def junit_path(self) -> Path:
        return self.path / "junit.xml"

    @property
    def log_path(self) -> Path:
        return self.path / "harness.log"

    def node_folder(self, node: str) -> Path:
        return self.path / "nodes" / node

    def run(self) -> dict[str, Any]:
        """run.json. Raises StoreError, and TooNew if this version cannot read the folder."""
        run = _read_object(self.path / "run.json")
        if why := why_unread(f"The run {self.name}", run.get("format"), FORMAT, run.get("version")):
            raise TooNew(why)
        return run

    def verdict(self) -> dict[str, Any] | None:
        """verdict.json, or None for a run that was not judged. Raises StoreError."""
        path = self.path / "verdict.json"
        return _read_object(path) if path.exists() else None

    def history(self) -> History:
        """Raises StoreError if there is none, and HistoryError if it is not a history."""
        try:
            data = self.history_path.read_bytes()
        except OSError as error:
            raise StoreError(f"{self.history_path} cannot be read: {error.strerror}.") from error
        from raftstorm.checkers.history import decode  # which needs numpy: most commands read no history

        return decode(data)

    def statuses(self) -> list[dict[str, Any]]:
        return list(_read_lines(self.status_path))

    def traces(self) -> dict[str, list[dict[str, Any]]]:
        """Each node's trace records in the order written, without incomplete lines."""
        files = sorted(self.path.glob("nodes/*/trace.jsonl"))
        return {file.parent.name: list(_read_lines(file)) for file in files}

    def logs(self) -> dict[str, str]:
        """What each node's server logged."""
        files = sorted(self.path.glob("nodes/*/node.log"))
        return {file.parent.name: file.read_text("utf-8", "replace") for file in files}

    def save_run(self, run: Mapping[str, Any]) -> None:
        self._save("run.json", {"format": FORMAT, **run})

    def save_verdict(self, verdict: Mapping[str, Any]) -> None:
        self._save("verdict.json", verdict)

    def discard_if_empty(self) -> None:
        """Removes the folder of a run that ended before anything was recorded, so that its name is free again."""
        if not self.history_path.exists() and not any((self.path / "nodes").iterdir()):
            self.discard()

    def discard(self) -> None:
        """Removes the folder."""
        shutil.rmtree(self.path, ignore_errors=True)
        latest = self.path.parent / LATEST
        if latest.is_symlink() and os.readlink(latest) == self.name:
            latest.unlink()

    def schedule(self) -> str:
        """The run's schedule. Raises StoreError if it has none."""
        path = self.path / "schedule.toml"
        try:
            return path.read_text("utf-8")
        except (OSError, UnicodeDecodeError) as error:
            raise StoreError(f"{path} cannot be read: {error}.") from error

    def save_schedule(self, text: str) -> None:
        write_atomically(self.path / "schedule.toml", text.encode())

    def _save(self, name: str, content: Mapping[str, Any]) -> None:
        write_atomically(self.path / name, msgspec.json.format(to_json(content), indent=1) + b"\n")


def write_atomically(path: Path, data: bytes) -> None:
    """Readers see the old content or the new, never a part. Raises StoreError.

    A link remains a link: the file that it names is written. Something that is not a regular file (a pipe, a device) is
    written to."""
    path = path.resolve()
    beside = path.with_name(f".{path.name}.{os.getpid()}.part")
    try:
        if path.exists() and not path.is_file() and not path.is_dir():
            path.write_bytes(data)
            return
        beside.write_bytes(data)
        beside.replace(path)
    except OSError as error:
        with suppress(OSError):
            beside.unlink(missing_ok=True)
        raise StoreError(f"{path} cannot be written: {error.strerror}.") from error


def make_folder(path: Path) -> None:
    """With those above it. Raises StoreError."""
    try:
        path.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise StoreError(f"{path} cannot be created: {error.strerror}.") from error


def create(root: Path, name: str) -> RunFolder:
    """Creates a new run's folder. Raises StoreError if the name is taken or the place cannot be written."""
    if not _NAME.fullmatch(name) or name == LATEST:
        raise StoreError(
            f"{name!r} cannot be a run's name: use letters, digits, dots, dashes and underscores, but not {LATEST!r}."
        )
    path = root / name
    try:
        if root.exists() and not root.is_dir():
            raise StoreError(f"The results folder {root} cannot be written: it is a file.")
        root.mkdir(parents=True, exist_ok=True)
        path.mkdir()
    except FileExistsError as error:
        raise StoreError(f"A run named {name!r} is already in {root}: choose another --name.") from error
    except OSError as error:
        raise StoreError(f"The results folder {root} cannot be written: {error.strerror}.") from error
    try:
        (path / "nodes").mkdir()
    except OSError as error:
        path.rmdir()
        raise StoreError(f"The results folder {root} cannot be written: {error.strerror}.") from error
    point_latest(root, name)
    return RunFolder(path)


def point_latest(root: Path, name: str) -> None:
    """A link for people. Anything else with that name belongs to somebody else, and stays; `find` does not need the
    link."""
    latest, beside = root / LATEST, root / f".{LATEST}.{os.getpid()}"
    if os.path.lexists(latest) and not _is_ours(latest):
        return
    with suppress(OSError):  # the file system may not support links
        beside.symlink_to(name)
        beside.replace(latest)


def _is_ours(latest: Path) -> bool:
    """Whether the link is ours: then it names a run beside it."""
    return latest.is_symlink() and _NAME.fullmatch(os.readlink(latest)) is not None


def find(root: Path, run: str) -> RunFolder:
    """A run by its folder or its name. Raises TooNew, and StoreError with the names that exist."""
    for path in (Path(run), root / run):
        if is_run(path):
            return _readable(path)
    runs = list_runs(root)
    if run == LATEST and runs:
        return _readable(runs[-1].path)
    if Path(run).is_dir():
        raise StoreError(f"{run} is not a run folder: it holds neither run.json nor history.jsonl.")
    known = f"the newest there is {runs[-1].name!r}" if runs else "there is none yet"
    here = "" if run == LATEST or Path(run).exists() else ", and no file or folder of that name here"
    raise StoreError(f"No run named {run!r} in {root}{here}: {known}; `raftstorm runs` lists them.")


def _readable(path: Path) -> RunFolder:
    """Raises TooNew here, since some commands read only other files of the folder. Other damage to run.json is reported
    by those who need the file."""
    folder = RunFolder(path.resolve())
    try:
        folder.run()
    except TooNew:
        raise
    except StoreError:
        pass
    return folder


def list_runs(root: Path) -> Sequence[RunFolder]:
    """Oldest first, by creation time."""
    if not root.is_dir():
        return []
    folders = [path for path in root.iterdir() if path.is_dir() and not path.is_symlink()]
    return [RunFolder(path) for path in sorted(filter(is_run, folders), key=made_ns)]


def is_run(path: Path) -> bool:
    """Whether a folder is a run's."""
    return any((path / file).is_file() for file in ("run.json", "history.jsonl"))


def made_ns(path: Path) -> int:
    """When a run's folder was made."""
    for place in (path / "nodes", path):  # copies and CI artefacts may lack empty folders
        with suppress(OSError):  # and somebody may be removing one
            return place.stat().st_ctime_ns
    return 0


def _read_object(path: Path) -> dict[str, Any]:
    try:
        return msgspec.json.decode(path.read_bytes(), type=dict[str, Any])
    except OSError as error:
        raise StoreError(f"{path} cannot be read: {error.strerror}.") from error
    except msgspec.MsgspecError as error:
        raise StoreError(f"{path} is not what raftstorm wrote: {error}.") from error


def _read_lines(path: Path) -> Iterator[dict[str, Any]]:
    if not path.exists():
        return
    decoder = msgspec.json.Decoder(dict[str, Any])
    with path.open("rb") as file:
        for line in file:
            try:
                yield decoder.decode(line)
            except msgspec.MsgspecError:
                continue  # cut off when its writer was killed
