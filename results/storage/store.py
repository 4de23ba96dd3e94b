"""The run store: one directory per run, with everything needed to review or replay it.

    run.json       options, seed, versions, nodes and phases; `format` is the version of the whole directory
    schedule.toml  the fault schedule, if the run had one or drew episodes (docs/reference/schedules.md)
    history.jsonl  every event, appended as it happened (docs/internals/history-format.md)
    status.jsonl   the monitor's polls of each node: term, role, leader, indexes, clock offset
    messages.jsonl messages between the nodes, if they were recorded (docs/internals/trace-format.md)
    failing-steps.json   the nodes' states and the code that ran at a simulated violation (failing_steps.py)
    nodes/NAME/    each node's logs and trace.jsonl; after a failure also stacks.log and data/
    verdict.json   the checkers' results: the object that --json prints
    report.html    the report; junit.xml is for CI systems, and harness.log lists harness errors

A list of scenarios that took several clusters is one result too. It has no history or nodes of its own, but:

    parts/N/       the run of each cluster
    reproducers/   a run with a reproducer for each of its failures

A directory is readable at any moment: the history is appended line by line, and all other files are replaced
atomically. A killed run therefore only lacks verdict.json, and can still be checked. A simulation writes its history
at the end, and until then saves its position in run.json, from which it can be repeated.
"""

from __future__ import annotations

import fcntl
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from raftstorm.checkers.json_lines import JsonLines
from raftstorm.checkers.servers.assertions import Output
from raftstorm.results.storage.comments import remove_unless_commented
from raftstorm.results.storage.errors import StoreError, TooNew
from raftstorm.results.storage.file_bytes import MIB, FileBytes, read_limited
from raftstorm.results.storage.format_versions import unsupported_format
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.migration.runs import FORMAT, OtherFiles, Writer, migrate_run
from raftstorm.results.storage.migration.verdicts import migrate_verdict
from raftstorm.results.storage.sanitize import to_json

if TYPE_CHECKING:
    from raftstorm.checkers.events import Event
    from raftstorm.checkers.history import History
    from raftstorm.results.storage.run_info import RunInfo
    from raftstorm.results.storage.stored_verdict import StoredVerdict

SCHEDULE: Final = "schedule.toml"
DEFAULT_ROOT: Final = Path("results/runs")
MAX_FILE_BYTES: Final = 1024 * MIB
"""The limit for the files of a run that are parsed whole, such as run.json."""
LATEST: Final = "latest"
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,79}")
BUG_REPORT: Final = "bug-report.md"
SOURCES: Final = "sources.json"
"""The code and settings of a shrinker's attempt, until its bug report is written."""
PRIVATE_PART: Final = "<!-- The rest quotes your files. Look for passwords in it before you send this report. -->"
STACKS: Final = "stacks.log"
DATA: Final = "data"
PARTS: Final = "parts"
REPRODUCERS: Final = "reproducers"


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

    @property
    def is_list(self) -> bool:
        return (self.path / PARTS).is_dir()

    @property
    def whole(self) -> RunFolder:
        """The list of which this run is a part, or else this run."""
        is_part = self.path.parent.name == PARTS and is_run(self.path.parent.parent)
        return RunFolder(self.path.parent.parent) if is_part else self

    def parts(self) -> list[RunFolder]:
        """Returns the runs of a list's clusters, in the order in which they began."""
        paths = [path for path in self.path.glob(f"{PARTS}/*") if not path.is_symlink() and is_run(path)]
        return [RunFolder(path) for path in sorted(paths, key=lambda path: (len(path.name), path.name))]

    def require_one_history(self) -> None:
        if parts := self.parts():
            raise StoreError(f"{self.name} has a history for each of its clusters: name one, such as {parts[0].path}.")

    def node_folder(self, node: str) -> Path:
        return self.path / "nodes" / node

    def run(self) -> dict[str, Any]:
        """Reads run.json. Raises StoreError, or TooNew if the format is unsupported."""
        run = _read_object(self.path / "run.json")
        if message := unsupported_format(f"The run {self.name}", run.get("format"), FORMAT, run.get("version")):
            raise TooNew(message)
        return migrate_run(run, OtherFiles(self._verdict_or_empty, self._events_or_empty, self._log_or_empty))

    def _writer(self) -> Writer:
        """If run.json cannot be read, the other files are taken as they are."""
        try:
            return Writer.of(_read_object(self.path / "run.json"))
        except StoreError:
            return Writer(FORMAT)

    def _verdict_or_empty(self) -> dict[str, Any]:
        try:
            return self.verdict() or {}
        except StoreError:
            return {}

    def _events_or_empty(self) -> Sequence[Event]:
        from raftstorm.checkers.history import HistoryError  # most commands do not need it

        try:
            return self.history().events
        except (StoreError, HistoryError):
            return ()

    def _log_or_empty(self, node: str) -> str:
        return "" if "/" in node else self.text_of(f"nodes/{node}/node.log")

    def info(self) -> RunInfo:
        """Reads run.json as a typed record. Raises what `run` raises."""
        from raftstorm.results.storage.run_info import decode_run  # some commands do not need it

        return decode_run(self.run())

    def verdict(self) -> dict[str, Any] | None:
        """Reads verdict.json, or returns None if the run was not checked. Raises StoreError."""
        path = self.path / "verdict.json"
        if not path.exists():
            return None
        verdict = _read_object(path)
        return verdict if self._writer().is_current else migrate_verdict(verdict)

    def stored_verdict(self) -> StoredVerdict:
        """Reads verdict.json as a typed record, which is empty if the run was not checked. Raises StoreError."""

        from raftstorm.results.storage.stored_verdict import decode_verdict  # some commands do not need it

        return decode_verdict(self.verdict())

    def history(self) -> History:
        """Reads the run's history. Raises StoreError if it is missing, and HistoryError if it is malformed."""
        from raftstorm.checkers.history import decode_stored  # most commands need neither
        from raftstorm.results.storage.migration.events import migrate_history

        self.require_one_history()
        try:
            return migrate_history(decode_stored(FileBytes(self.history_path)), self._writer())
        except OSError as error:
            raise StoreError(f"{self.history_path} cannot be read: {error.strerror}.") from error

    def statuses(self) -> list[dict[str, Any]]:
        from raftstorm.results.storage.migration.events import migrate_polls  # most commands do not need it

        return migrate_polls([*_with_shared_values(_records(self.status_path))], self._writer())

    def traces(self) -> dict[str, list[dict[str, Any]]]:
        """Returns each node's trace records in the order written, without incomplete lines."""
        return {node: [*_with_shared_values(records)] for node, records in self.trace_streams().items()}

    def trace_streams(self) -> dict[str, Sequence[dict[str, Any]]]:
        """Like `traces`, but each pass reads the file again, and keeps no record in memory. Raises OSError."""
        return {file.parent.name: _records(file) for file in sorted(self.path.glob("nodes/*/trace.jsonl"))}

    def logs(self) -> dict[str, str]:
        """Maps each node to the text of its server log."""
        files = sorted(filter(Path.is_file, self.path.glob("nodes/*/node.log")))  # a device would have no end
        return {file.parent.name: file.read_text("utf-8", "replace") for file in files}

    def assertions(self) -> list[Output]:
        """Returns what the servers wrote through an Antithesis SDK, earliest starts first."""
        files = [(file, file.stem.rpartition("-")[2]) for file in self.path.glob("nodes/*/assertions-*.jsonl")]
        ordered = sorted((int(start), file) for file, start in files if start.isdecimal() and file.is_file())
        return [Output(file.parent.name, start, file.read_text("utf-8", "replace")) for start, file in ordered]

    def text_of(self, name: str) -> str:
        """Returns the text of an optional file. Someone else may have made the run, so a link is not followed."""
        path = self.path / name
        with suppress(OSError):
            if path.is_file() and not path.is_symlink():
                return path.read_text("utf-8", "replace")
        return ""

    def public_bug_report(self) -> str:
        """Returns the part of the bug report that may be uploaded without anyone reading it."""
        return self.text_of(BUG_REPORT).partition(f"\n{PRIVATE_PART}\n")[0]

    def save_run(self, run: Mapping[str, Any]) -> None:
        self._save("run.json", {"format": FORMAT, **run})

    def save_verdict(self, verdict: Mapping[str, Any]) -> None:
        self._save("verdict.json", verdict)

    @contextmanager
    def mark_in_progress(self) -> Iterator[None]:
        """Locks the directory while its run executes. The kernel releases the lock even if the process is killed."""
        with ExitStack() as stack:
            with suppress(OSError):  # some network file systems cannot lock directories
                stack.enter_context(_locked(self.path, fcntl.LOCK_EX))
            yield

    def is_in_progress(self) -> bool:
        try:
            with _locked(self.path, fcntl.LOCK_SH | fcntl.LOCK_NB):
                return False
        except OSError as error:
            return isinstance(error, BlockingIOError)

    def is_unfinished_simulation(self) -> bool:
        """Returns True for a simulation that is running or was killed. It stores its history only when it ends."""
        simulation = None if self.history_path.exists() else self.info().simulation
        return simulation is not None and simulation.stood_ns is not None

    def discard_if_empty(self) -> None:
        """Deletes the run directory if nothing was recorded, so that the run's name can be reused."""
        if not self.history_path.exists() and not any((self.path / "nodes").iterdir()):
            self.discard()

    def discard(self) -> None:
        """Deletes the run directory, unless it has comments."""
        remove_unless_commented(self.path)
        latest = self.path.parent / LATEST
        if latest.is_symlink() and os.readlink(latest) == self.name and not self.path.exists():
            latest.unlink()

    def schedule(self) -> str:
        """Reads schedule.toml. Raises StoreError if there is none."""
        path = self.path / SCHEDULE
        try:
            return read_limited(path, MAX_FILE_BYTES).decode()
        except (OSError, UnicodeDecodeError) as error:
            raise StoreError(f"{path} cannot be read: {error}.") from error

    def save_schedule(self, text: str) -> None:
        write_atomically(self.path / SCHEDULE, text.encode())

    def _save(self, name: str, content: Mapping[str, Any]) -> None:
        write_atomically(self.path / name, msgspec.json.format(to_json(content), indent=1) + b"\n")


@contextmanager
def _locked(directory: Path, operation: int) -> Iterator[None]:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, operation)
        yield
    finally:
        os.close(descriptor)


def write_atomically(path: Path, data: bytes) -> None:
    """Replaces a file so that readers never see partial content. Raises StoreError.

    A symbolic link is followed, and a pipe or device is written to directly. Secrets are masked.
    """
    path, data = path.resolve(), mask(data)
    temporary = path.with_name(f".{path.name}.{os.getpid()}.part")
    try:
        if path.exists() and not path.is_file() and not path.is_dir():
            path.write_bytes(data)
            return
        temporary.write_bytes(data)
        temporary.replace(path)
    except OSError as error:
        with suppress(OSError):
            temporary.unlink(missing_ok=True)
        raise StoreError(f"{path} cannot be written: {error.strerror}.") from error


def make_folder(path: Path) -> None:
    """Creates a directory and its parents. Raises StoreError."""
    try:
        path.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise StoreError(f"{path} cannot be created: {error.strerror}.") from error


def create(root: Path, name: str) -> RunFolder:
    """Creates the directory of a new run. Raises StoreError if the name is taken or `root` is not writable."""
    if not _NAME.fullmatch(name) or name == LATEST:
        raise StoreError(
            f"{name!r} is not a valid run name: use letters, digits, dots, dashes and underscores, but not {LATEST!r}."
        )
    path = root / name
    try:
        if root.exists() and not root.is_dir():
            raise StoreError(f"The results directory {root} cannot be written: it is a file.")
        root.mkdir(parents=True, exist_ok=True)
        path.mkdir()
    except FileExistsError as error:
        raise StoreError(f"A run named {name!r} already exists in {root}: choose another --name.") from error
    except OSError as error:
        raise StoreError(f"The results directory {root} cannot be written: {error.strerror}.") from error
    try:
        (path / "nodes").mkdir()
    except OSError as error:
        path.rmdir()
        raise StoreError(f"The results directory {root} cannot be written: {error.strerror}.") from error
    point_latest(root, name)
    return RunFolder(path)


def point_latest(root: Path, name: str) -> None:
    """Updates the `latest` convenience link, unless the user has put something else under that name."""
    latest, temporary = root / LATEST, root / f".{LATEST}.{os.getpid()}"
    if os.path.lexists(latest) and not _is_ours(latest):
        return
    with suppress(OSError):  # the file system may not support links
        temporary.symlink_to(name)
        temporary.replace(latest)


def _is_ours(latest: Path) -> bool:
    """Returns True for a link to a sibling directory, as `point_latest` creates."""
    return latest.is_symlink() and _NAME.fullmatch(os.readlink(latest)) is not None


def find(root: Path, run: str) -> RunFolder:
    """Finds a run by its path or name. Raises StoreError or TooNew."""
    for path in (Path(run), root / run):
        if is_run(path):
            return _readable(path)
    runs = list_runs(root)
    if run == LATEST and runs:
        return _readable(runs[-1].path)
    if run and os.path.isdir(run):
        raise StoreError(f"{run} is not a run directory: it contains neither run.json nor history.jsonl.")
    known = f"the newest there is {runs[-1].name!r}; `raftstorm runs` lists them" if runs else "there are no runs yet"
    here = "" if run == LATEST or os.path.exists(run) else ", and no such file or directory"
    raise StoreError(f"No run named {run!r} in {root}{here}: {known}.")


def _readable(path: Path) -> RunFolder:
    """Validates the run's format version up front, because some commands never read run.json.

    Other errors are raised on use.
    """
    folder = RunFolder(path.resolve())
    try:
        folder.run()
    except TooNew:
        raise
    except StoreError:
        pass
    return folder


def list_runs(root: Path) -> Sequence[RunFolder]:
    """Returns the runs in `root`, oldest first."""
    if not root.is_dir():
        return []
    folders = [path for path in root.iterdir() if path.is_dir() and not path.is_symlink()]
    return [RunFolder(path) for path in sorted(filter(is_run, folders), key=created_ns)]


def is_run(path: Path) -> bool:
    return any(os.path.isfile(path / file) for file in ("run.json", "history.jsonl"))


def created_ns(path: Path) -> int:
    """Returns when a run directory was created."""
    for candidate in (path / "nodes", path):  # copies and CI artefacts may lack empty folders
        with suppress(OSError):  # the run may be deleted concurrently
            return candidate.stat().st_ctime_ns
    return 0


def _read_object(path: Path) -> dict[str, Any]:
    try:
        return msgspec.json.decode(read_limited(path, MAX_FILE_BYTES), type=dict[str, Any])
    except OSError as error:
        raise StoreError(f"{path} cannot be read: {error.strerror}.") from error
    except msgspec.MsgspecError as error:
        raise StoreError(f"{path} is malformed: {error}.") from error


def _records(path: Path) -> JsonLines:
    return JsonLines(FileBytes(path) if path.is_file() else b"")


def _with_shared_values(records: Iterable[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    """A value that repeats that of the previous line is shared with it. Most do, so callers must not change them."""
    previous: dict[str, Any] = {}
    for record in records:
        for name, value in record.items():
            if (earlier := previous.get(name)) == value and type(earlier) is type(value):
                record[name] = earlier
        previous = record
        yield record
