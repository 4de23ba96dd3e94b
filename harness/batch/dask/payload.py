"""Packs a task and its input files for a Dask worker, and the resulting run directory for the client.

A worker uses its own paths. They are rewritten on return, so a stored run looks as if the client had executed it.
"""

from __future__ import annotations

import io
import os
import tarfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from secrets import token_hex
from threading import Lock
from typing import Any, Final, Generic
from zipfile import ZIP_DEFLATED, ZipFile

import msgspec

from raftstorm.harness.backends.docker.image.context import copy_context
from raftstorm.harness.batch.executors import R, T
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.options.experiment import Experiment, run_command
from raftstorm.harness.plugins import system_loader
from raftstorm.harness.plugins.node.bundle import pack, python_files
from raftstorm.harness.provenance.run_description import identify_system
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import DATA, LATEST, RunFolder
from raftstorm.results.views.junit import write_junit
from raftstorm.results.views.report import render

MB: Final = 1_000_000
MAX_MB: Final = 500
"""The size limit for a compose project and for a returned run directory, which both machines hold in memory."""
REGENERATED: Final = ("report.html", "junit.xml")
"""The client writes these files again, because they are large or contain the worker's paths."""
INPUT_OPTIONS: Final = ("node_source", "schedule")
WORKER_OPTIONS: Final = ("node-source", "schedule", "results", "name", "compose", "system", "plugin")
"""Options that have different values on the worker."""
_UNPACK_LOCK: Final = Lock()


@dataclass(frozen=True)
class Request(Generic[T]):
    task: T
    fingerprint: str
    inputs: Mapping[str, bytes]
    """The packed content of each of the `INPUT_OPTIONS` that is set, and of the "compose" project."""
    id: str = field(default_factory=lambda: token_hex(8))

    def unpack(self, folder: Path, cache: Path) -> T:
        """Unpacks the input files into `folder` and returns the task with its paths rewritten to point there."""
        # Each attempt has a new name: nodes started by a killed worker may still be shutting down.
        options: dict[str, Any] = {"results": str(folder), "name": f"{self.task.experiment.name}-{token_hex(2)}"}
        if (schedule := self.inputs.get("schedule")) is not None:
            (folder / "schedule.toml").write_bytes(schedule)
            options["schedule"] = str(folder / "schedule.toml")
        if (source := self.inputs.get("node_source")) is not None:
            path = cache / f"node-{sha256(source).hexdigest()[:16]}"  # shared by tasks, so that it is imported once
            with _UNPACK_LOCK, tarfile.open(fileobj=io.BytesIO(source)) as archive:
                if not path.exists():
                    _extract(archive, path)
            options["node_source"] = str(path)
        if (project := self.inputs.get("compose")) is not None:
            options |= _unpack_project(project, cache / f"project-{sha256(project).hexdigest()[:16]}")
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
        return _pack_node(Path(path)) if Path(path).is_dir() else Path(path).read_bytes()
    except OSError as error:
        raise CannotRun(f"{path} cannot be sent to the workers: {error.strerror}.") from error


def _pack_node(source: Path) -> bytes:
    """Includes a team's Dockerfile, and the files that it may copy."""
    context = copy_context(source)
    if context is None:
        return pack(python_files(source))
    names = [name for name in context.files if (source / name).is_file()]
    files = python_files(source) | {name: (source / name).read_bytes() for name in names}
    return pack(files, executable=context.executables)


def _extract(archive: tarfile.TarFile, root: Path) -> None:
    archive.extraction_filter = getattr(tarfile, "tar_filter", None)  # Debian 12's Python has no filters
    archive.extractall(root)


def pack_project(experiment: Experiment, inputs: Sequence[Path]) -> bytes:
    """Archives a compose project and its client. Paths stay absolute, so that references between the files hold.

    Files of the machine itself, such as a mounted /etc/localtime, are left out. Raises CannotRun."""
    compose = Path(str(experiment.compose)).absolute()
    locations = [system_loader.absolute(each) for each in (experiment.system, *experiment.plugin)]
    clients = [Path(file) for file, _ in map(system_loader.split, locations) if file.endswith(".py")]
    roots = [path for path in inputs if path.absolute().parts[:2] == compose.resolve().parts[:2]]
    files = {file for root in roots for file in _project_files(root.absolute())}
    files |= {file for client in clients for file in client.parent.glob("*.py")}
    buffer = io.BytesIO()
    try:
        if sum(file.lstat().st_size for file in files) > MAX_MB * MB:
            raise CannotRun(f"The files of {experiment.compose} exceed {MAX_MB} MB, which is too much for a worker.")
        headers = {"raftstorm.paths": msgspec.json.encode([str(compose.resolve()), *locations]).decode()}
        with tarfile.open(fileobj=buffer, mode="w", pax_headers=headers) as archive:
            for file in sorted(files):
                archive.add(file, recursive=False)
    except OSError as error:
        raise CannotRun(f"{error.filename} cannot be sent to the workers: {error.strerror}.") from error
    return buffer.getvalue()


def _project_files(path: Path) -> Iterator[Path]:
    """Yields a path and everything below it, except git's data, virtual environments and raftstorm's results."""
    is_results = any(os.path.exists(path / LATEST / name) for name in ("run.json", "plan.json"))
    if os.path.lexists(path) and path.name != ".git" and not is_results and not os.path.exists(path / "pyvenv.cfg"):
        yield path
        if path.is_dir() and not path.is_symlink():
            for child in path.iterdir():
                yield from _project_files(child)


def _unpack_project(data: bytes, root: Path) -> dict[str, Any]:
    """Returns the options that refer to the unpacked files. Tasks share them, so that images are built once."""
    with _UNPACK_LOCK, tarfile.open(fileobj=io.BytesIO(data)) as archive:
        if not root.exists():
            _extract(archive, root)
        paths = msgspec.json.decode(archive.pax_headers["raftstorm.paths"], type=list[str])
    compose, system, *plugin = (f"{root}{path}" if path.startswith("/") else path for path in paths)
    return {"compose": compose, "system": system, "plugin": tuple(plugin)}


def pack_run(experiment: Experiment) -> bytes | None:
    """Archives the run directory that a task left behind. Returns None if there is none or it exceeds `MAX_MB`."""
    root = _run_directory(experiment)
    paths = [path for path in root.rglob("*") if path.is_file() and path.name not in REGENERATED]
    paths = [path for path in paths if path.relative_to(root).parts[0:3:2] != ("nodes", DATA)]
    if not paths or sum(path.stat().st_size for path in paths) > MAX_MB * MB:
        return None
    return _zip((path.relative_to(root).as_posix(), path.read_bytes()) for path in paths)


def unpack_run(experiment: Experiment, archive: bytes, inputs: Sequence[Path] = ()) -> None:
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
        name: value
        for name, value in msgspec.to_builtins(identify_system(experiment, inputs=inputs)).items()
        if value is not None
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
