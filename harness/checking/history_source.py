"""Locates and loads the inputs of `raftstorm check`: history files, other tools' result directories, model files."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from raftstorm.checkers.catalog.model_catalog import MAELSTROM_WORKLOADS, Model, UnknownModel, resolve_model
from raftstorm.checkers.formats import UnknownFormat
from raftstorm.checkers.formats.file_decoding import MAX_BYTES
from raftstorm.checkers.formats.layouts import Converter
from raftstorm.harness.errors import BadInput
from raftstorm.results.storage.file_bytes import TooLarge, read_limited, read_stream

if TYPE_CHECKING:
    from raftstorm.checkers.library import AnyModel

STORE_FILES: Final = ("history.edn", "history.edn.gz", "history.json", "history.txt", "jepsen.log")
"""The files of a Jepsen or Maelstrom store directory that hold the history, most complete first."""
ETCD_FILES: Final = "client-*/operations.json"
CLIENT_SUFFIXES: Final = (".jsonl", ".ndjson", ".csv", ".tsv", ".edn", ".json")


class Source(NamedTuple):
    name: str
    data: bytes | Mapping[str, bytes]
    """One file, or one per client by name."""
    workload: str | None = None
    """The Maelstrom workload, if the path has the form store/WORKLOAD/TIMESTAMP/history.edn."""


def history_files(path: Path) -> list[Path]:
    """Returns the files that hold the history at a path; none if it is missing or is an unrecognized directory."""
    if not path.is_dir():
        return [path] if path.exists() else []
    for directory in (path, path / "latest", path / "current"):
        for name in STORE_FILES:
            if (directory / name).is_file():
                return [directory / name]
    for name in ("test.jepsen", "test.fressian"):
        if (path / name).is_file():
            raise BadInput(
                f"{path} has only Jepsen's binary {name}, which raftstorm cannot read. Jepsen writes history.edn next "
                "to it when the test's operations are over: pass that file."
            )
    groups = (sorted(path.glob(pattern)) for pattern in (ETCD_FILES, *(f"*{each}" for each in CLIENT_SUFFIXES)))
    return next((files for files in groups if len(files) > 1 or (files and files[0].parent != path)), [])


def read_source(path: Path, more: Sequence[Path] = ()) -> Source:
    """Reads a file, a store directory, an etcd report, or one file per client. Raises OSError and BadInput."""
    files = [path, *more] if more else history_files(path) or [path / "history.jsonl" if path.is_dir() else path]
    contents = _read_all(path, files)
    if len(files) > 1 and not files[0].match(ETCD_FILES):
        name = f"{path} and {len(more)} more" if more else str(path / f"*{files[0].suffix}")
        return Source(name, {str(file) if more else file.name: data for file, data in contents.items()})
    name = str(files[0] if len(files) == 1 else path / ETCD_FILES)
    workload = files[0].resolve().parent.parent.name
    in_store = files[0].name in STORE_FILES and workload in MAELSTROM_WORKLOADS
    return Source(name, b"".join(contents.values()), workload if in_store else None)


def read_standard_input() -> Source:
    """Raises OSError."""
    return Source("standard input", read_stream(sys.stdin.buffer, MAX_BYTES, "Standard input"))


def _read_all(path: Path, files: Sequence[Path]) -> dict[Path, bytes]:
    """The files share one limit."""
    contents, left = {}, MAX_BYTES
    try:
        for file in dict.fromkeys(files):
            contents[file] = read_limited(file, left)
            left -= len(contents[file])
    except TooLarge:
        raise BadInput(f"{path} is larger than the limit of {MAX_BYTES >> 30} GiB.") from None
    return contents


def load_format(format: str | Path | Converter) -> str | Converter:
    """Returns the function `operations` if the format is the path of a Python file. Raises UnknownFormat."""
    if not isinstance(format, Path) and not (isinstance(format, str) and format.endswith(".py")):
        return format
    function: Converter | None = getattr(_execute(Path(format), "format", UnknownFormat), "operations", None)
    if not callable(function):
        raise UnknownFormat(f"{format} must define a function operations(file) that yields the file's operations.")
    return function


def load_model(model: AnyModel | Path) -> Model:
    """Resolves a model, executing it first if it is the path of a Python file. Raises UnknownModel."""
    if not isinstance(model, Path) and not (isinstance(model, str) and model.endswith(".py")):
        return resolve_model(model)
    module = _execute(Path(model), "model", UnknownModel)
    return resolve_model(getattr(module, "MODEL", module), str(Path(model)))


def _execute(path: Path, kind: str, error_type: type[ValueError]) -> Any:
    from raftstorm.checkers.catalog.custom_model import describe_exception
    from raftstorm.harness.plugins.system_loader import execute_file

    if not path.is_file():
        raise error_type(f"There is no {kind} file {path}.")
    sys.path.append(directory := str(path.resolve().parent))
    try:
        return execute_file(f"raftstorm_{kind}_{path.stem}", path)
    except (Exception, SystemExit) as error:
        raise error_type(f"Cannot load {path}: {describe_exception(error)}.") from error
    finally:
        sys.path.remove(directory)
