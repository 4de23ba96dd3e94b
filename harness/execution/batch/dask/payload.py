"""Packs a task and its input files for a Dask worker, and the resulting run directory for the client.

A worker uses its own paths. They are rewritten on return, so a stored run looks as if the client had executed it.
"""

from __future__ import annotations

import io
from collections.abc import Iterable, Mapping
from copy import copy
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from secrets import token_hex
from threading import Lock
from typing import Final, Generic
from zipfile import ZIP_DEFLATED, ZipFile

import msgspec

from raftstorm.harness.errors import CannotRun
from raftstorm.harness.execution.batch.runner import R, T
from raftstorm.harness.plugins.node.bundle import python_files
from raftstorm.harness.run.config.experiment import Experiment, run_command
from raftstorm.harness.run.provenance import identify_system
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.views.junit import write_junit
from raftstorm.results.views.report import render

MB: Final = 1_000_000
MAX_MB: Final = 500
"""The size limit for a returned run directory, which both machines hold in memory."""
REGENERATED: Final = ("report.html", "junit.xml")
"""The client writes these files again, because they are large or contain the worker's paths."""
INPUT_OPTIONS: Final = ("node_source", "schedule")
WORKER_OPTIONS: Final = ("node-source", "schedule", "results", "name")
"""Options that have different values on the worker."""
_UNPACK_LOCK: Final = Lock()


@dataclass(frozen=True)
class Request(Generic[T]):
    task: T
    fingerprint: str
    inputs: Mapping[str, bytes]
    """The packed content of each of the `INPUT_OPTIONS` that is set."""

    def unpack(self, folder: Path, cache: Path) -> T:
        """Unpacks the input files into `folder` and returns the task with its paths rewritten to point there."""
        # Each attempt has a new name: nodes started by a killed worker may still be shutting down.
        options = {"results": str(folder), "name": f"{self.task.experiment.name}-{token_hex(2)}"}
        if (schedule := self.inputs.get("schedule")) is not None:
            (folder / "schedule.toml").write_bytes(schedule)
            options["schedule"] = str(folder / "schedule.toml")
        if (source := self.inputs.get("node_source")) is not None:
            path = cache / f"node-{sha256(source).hexdigest()[:16]}"  # shared by tasks, so that it is imported once
            with _UNPACK_LOCK:
                if not path.exists():
                    _unzip(source, path)
            options["node_source"] = str(path)
        task = copy(self.task)
        vars(task)["experiment"] = msgspec.structs.replace(task.experiment, **options)
        return task


@dataclass(frozen=True)
class Response(Generic[R]):
    result: R
    run_directory: bytes | None = None


def pack_input(path: str) -> bytes:
    """Returns the content of a file, or an archive of a source directory. Raises CannotRun."""
    try:
        return _zip(python_files(Path(path)).items()) if Path(path).is_dir() else Path(path).read_bytes()
    except OSError as error:
        raise CannotRun(f"{path} cannot be sent to the workers: {error.strerror}.") from error


def pack_run(experiment: Experiment) -> bytes | None:
    """Archives the run directory that a task left behind. Returns None if there is none or it exceeds `MAX_MB`."""
    root = _run_directory(experiment)
    paths = [path for path in root.rglob("*") if path.is_file() and path.name not in REGENERATED]
    if not paths or sum(path.stat().st_size for path in paths) > MAX_MB * MB:
        return None
    return _zip((path.relative_to(root).as_posix(), path.read_bytes()) for path in paths)


def unpack_run(experiment: Experiment, archive: bytes) -> None:
    """Extracts a run directory that a worker returned into the local results directory. Raises StoreError."""
    folder = RunFolder(_run_directory(experiment))
    try:
        _unzip(archive, folder.path)
    except OSError as error:
        raise StoreError(f"{folder.path} cannot be written: {error.strerror}.") from error
    metadata, original = folder.run(), msgspec.to_builtins(experiment)
    for options in (metadata["options"], metadata.get("simulation", {}).get("asked", {})):
        options |= {name: original[name] for name in WORKER_OPTIONS if name in options}
    # Only the client has the git repository, and only the worker could ask the server for its version.
    tested = metadata.get("tested", {})
    tested |= {
        name: value for name, value in msgspec.to_builtins(identify_system(experiment)).items() if value is not None
    }
    folder.save_run(metadata | {"name": folder.name, "command": run_command(experiment), "tested": tested})
    if verdict := folder.verdict():
        folder.save_verdict(verdict | {"run": str(folder.path)})
        write_junit(folder.path)
        render(folder.path)


def _run_directory(experiment: Experiment) -> Path:
    return Path(experiment.results) / str(experiment.name)


def _zip(files: Iterable[tuple[str, bytes]]) -> bytes:
    buffer = io.BytesIO()
    with ZipFile(buffer, "w", ZIP_DEFLATED) as archive:
        for path, content in files:
            archive.writestr(path, content)
    return buffer.getvalue()


def _unzip(data: bytes, folder: Path) -> None:
    with ZipFile(io.BytesIO(data)) as archive:
        archive.extractall(folder)  # never writes outside `folder`, whatever the archive's paths are
