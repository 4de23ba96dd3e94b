"""Imports a system or another plug-in from its location: `FILE.py`, `FILE.py:NAME` or `module:NAME`."""

from __future__ import annotations

import os
import sys
from importlib import import_module
from importlib.machinery import SourceFileLoader
from importlib.util import module_from_spec, spec_from_file_location
from inspect import isfunction
from pathlib import Path
from types import ModuleType
from typing import Any, Final
from zlib import crc32

from raftstorm.harness.errors import BadInput
from raftstorm.results.storage.file_bytes import MIB, read_limited
from raftstorm.results.storage.masking import find_secrets, known_secrets

IN_MEMORY: Final = "<object>"
"""Stands for the module of a system that other processes cannot import."""
MAX_SOURCE_BYTES: Final = 16 * MIB
REQUIRED: Final = ("name", "connect", "status", "install", "start")


def is_location(name: str) -> bool:
    return name.endswith(".py") or ":" in name


def split(location: str) -> tuple[str, str]:
    """Splits a system location into its file or module and the name within it, which may be empty."""
    if location.endswith(".py") or ":" not in location:
        return location, ""
    source, _, name = location.rpartition(":")
    return source, name


def absolute(location: str, directory: str | Path = ".") -> str:
    """Resolves a file location against `directory`. Other system names are returned unchanged."""
    return os.path.abspath(Path(directory, location)) if split(location)[0].endswith(".py") else location


def module_name(location: str) -> str:
    """Returns the module's name. Files get a unique one, so that a user's redis.py does not shadow the library."""
    source = split(absolute(location))[0]
    return f"raftstorm_system_{crc32(os.fsencode(source)):08x}" if source.endswith(".py") else source


def import_object(location: str) -> Any:
    """Imports the object at a location. Raises BadInput, or whatever the user's module raises."""
    source, name = split(location)
    module = _import(source)
    if name or hasattr(module, "SYSTEM"):
        if not hasattr(module, name or "SYSTEM"):
            raise BadInput(f"{source} does not define {name}.")
        return getattr(module, name or "SYSTEM")
    classes = {
        value.__name__: value
        for value in vars(module).values()
        if isinstance(value, type) and value.__module__ == module.__name__ and _is_system(value)
    }
    if not classes:
        raise BadInput(f"{source} defines neither a subclass of raftstorm.client.Client nor SYSTEM.")
    if len(classes) > 1:
        raise BadInput(f"{source} defines {', '.join(classes)}: choose one with --system {source}:NAME.")
    return classes.popitem()[1]


def _import(source: str) -> ModuleType:
    if source == IN_MEMORY:
        raise BadInput("This system cannot be imported by another process: define it at the top level of a module.")
    path = Path(source).absolute()
    is_file = source.endswith(".py")
    if is_file and not path.is_file():
        raise BadInput(f"The system file {source} does not exist: `raftstorm init --compose FILE` writes a template.")
    directory = str(path.parent if is_file else Path.cwd())
    if directory not in sys.path:
        sys.path.append(directory)  # last, so that neighbouring files do not shadow installed libraries
    if not is_file:
        return import_module(source)
    return execute_file(module_name(source), path)


def execute_file(name: str, path: Path) -> ModuleType:
    """Runs a user's file as a module. It bypasses the bytecode cache, which can miss an edit within one second."""
    spec = spec_from_file_location(name, path, loader=SourceFileLoader(name, str(path)))
    assert spec is not None
    module = sys.modules[name] = module_from_spec(spec)  # dataclasses look their module up
    source = read_limited(path, MAX_SOURCE_BYTES)
    known_secrets().add_settings(find_secrets(source.decode(errors="replace"), is_code=True), public=str(path))
    exec(compile(source, path, "exec", dont_inherit=True), vars(module))
    return module


def to_plugin(location: str) -> tuple[str, Any]:
    """Imports a workload, a kind of fault, a checker or a check function, and tells which it is. Raises BadInput."""
    source, name = split(location)
    if not name:
        raise BadInput(f"Name the object to load from {source}, as in {source}:NAME.")
    if source.endswith(".py") and not Path(source).is_file():
        raise BadInput(f"The file {source} does not exist.")
    plugin = import_object(location)
    if hasattr(plugin, "as_workload"):
        return "workload", plugin.as_workload()
    for kind, method in (("workload", "generator"), ("fault", "plan"), ("checker", "check")):
        if hasattr(plugin, method):
            return kind, plugin() if isinstance(plugin, type) else plugin
    if isfunction(plugin):
        from raftstorm.checkers.catalog.custom_check import FunctionChecker  # most commands never need it

        return "checker", FunctionChecker.of(plugin)
    raise BadInput(f"{location} is not a workload, a kind of fault, a checker or a check function.")


def _is_system(candidate: object) -> bool:
    return hasattr(candidate, "as_system") or all(hasattr(candidate, member) for member in REQUIRED)


def to_system(candidate: Any, label: str) -> Any:
    """Turns a client class, system class or system object into a system object. Raises BadInput."""
    if hasattr(candidate, "as_system"):
        return candidate.as_system()
    system = candidate() if isinstance(candidate, type) and hasattr(candidate, "start") else candidate
    if missing := [member for member in REQUIRED if not hasattr(system, member)]:
        raise BadInput(f"{label} is neither a raftstorm.client.Client nor a system: it has no {', '.join(missing)}.")
    return system


def locate(system: object) -> str:
    """Returns the location from which another process can import this object, or else an in-memory placeholder."""
    module = sys.modules.get(getattr(system, "__module__", ""))
    if module is not None and (file := getattr(module, "__file__", None)):
        in_package = module.__package__ and module.__name__ != "__main__"
        for name, value in vars(module).items():
            if value is system:
                return f"{module.__name__ if in_package else os.path.abspath(file)}:{name}"
    return f"{IN_MEMORY}:{getattr(system, '__name__', type(system).__name__)}"
