"""Locates and loads the inputs of `raftstorm check`: history files, other tools' result directories, model files."""

from __future__ import annotations

import sys
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from raftstorm.checkers.formats.file_decoding import MAX_BYTES
from raftstorm.checkers.model_catalog import MAELSTROM_WORKLOADS, Model, UnknownModel, resolve_model
from raftstorm.harness.errors import BadInput

if TYPE_CHECKING:
    from raftstorm.checkers.library import AnyModel

STORE_FILES: Final = ("history.edn", "history.edn.gz", "history.json", "history.txt", "jepsen.log")
"""The files of a Jepsen or Maelstrom store directory that hold the history, most complete first."""


class Source(NamedTuple):
    name: str
    data: bytes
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
    return sorted(path.glob("client-*/operations.json"))


def read_source(path: Path) -> Source:
    """Reads a file, a store directory or an etcd report. Raises OSError, and BadInput if it is too large."""
    files = history_files(path) or [path / "history.jsonl" if path.is_dir() else path]
    if sum(file.stat().st_size for file in files) > MAX_BYTES:
        raise BadInput(f"{path} is larger than the limit of {MAX_BYTES >> 30} GiB.")
    name = files[0] if len(files) == 1 else path / "client-*" / "operations.json"
    workload = files[0].resolve().parent.parent.name
    in_store = files[0].name in STORE_FILES and workload in MAELSTROM_WORKLOADS
    return Source(str(name), b"".join(file.read_bytes() for file in files), workload if in_store else None)


def load_model(model: AnyModel | Path) -> Model:
    """Resolves a model, executing it first if it is the path of a Python file. Raises UnknownModel."""
    if not isinstance(model, Path) and not (isinstance(model, str) and model.endswith(".py")):
        return resolve_model(model)
    from raftstorm.checkers.custom_model import describe_exception

    path = Path(model)
    if not path.is_file():
        raise UnknownModel(f"There is no model file {path}.")
    module: Any = ModuleType(f"raftstorm_model_{path.stem}")
    module.__file__ = str(path)
    sys.modules[module.__name__] = module  # dataclasses look their module up
    sys.path.append(directory := str(path.resolve().parent))
    try:
        exec(compile(path.read_bytes(), path, "exec", dont_inherit=True), vars(module))
    except (Exception, SystemExit) as error:
        raise UnknownModel(f"Cannot load {path}: {describe_exception(error)}.") from error
    finally:
        sys.path.remove(directory)
    return resolve_model(getattr(module, "MODEL", module), str(path))
