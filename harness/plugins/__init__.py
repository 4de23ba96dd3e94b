"""Finds workloads, systems, faults, checkers and backends, and attributes exceptions to them.

Installed packages register plug-ins in the entry point groups raftstorm.workloads, raftstorm.systems, raftstorm.faults,
raftstorm.checkers and raftstorm.backends. A system can also be named by its location: `FILE.py`, `FILE.py:NAME` or
`module:NAME`.

A run may have plug-ins of its own, which its system contributes or the user names by location. `select` makes them
available by name, like installed ones, until the next run is selected. Except for systems, `load` never imports a
location, so the names in a stored run are safe to look up.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from difflib import get_close_matches
from functools import cache
from traceback import walk_tb
from typing import TYPE_CHECKING, Any

from raftstorm.checkers.formatting.exception_text import describe_exception, package_of
from raftstorm.harness.errors import BadInput, RaftstormError
from raftstorm.harness.plugins import system_loader
from raftstorm.harness.plugins.install_advice import missing_library_advice

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

_packages: set[str] = set()
"""The top-level packages that plug-ins were loaded from."""
_systems: dict[str, Any] = {}
"""Systems that were loaded by location or passed as objects, by absolute location."""
_imported: dict[str, tuple[str, Any]] = {}
"""The kind and object of other plug-ins that were loaded by location, by absolute location."""
_selected: dict[tuple[str, str], Any] = {}
"""The selected run's own plug-ins, by kind and name."""


def _entry_points(kind: str) -> Iterable[EntryPoint]:
    return [point for point in _installed(tuple(sys.path)) if point.group == f"raftstorm.{kind}s"]


@cache
def _installed(path: tuple[str, ...]) -> list[EntryPoint]:
    """Scans all installed packages for our entry points. This is slow, so the result is cached per import path."""
    from importlib.metadata import entry_points  # importing it would double the start-up time of a short check

    points = entry_points()
    return [point for group in points.groups if group.startswith("raftstorm.") for point in points.select(group=group)]


def names(kind: str) -> list[str]:
    """Lists the available plug-ins of a kind: "workload", "system", "fault", "checker" or "backend"."""
    return sorted(installed(kind) | {name for of, name in _selected if of == kind})


def load(kind: str, name: str) -> Any:
    """Returns a plug-in. Raises BadInput if it does not exist or fails to import."""
    if (kind, name) in _selected:
        return _selected[kind, name]
    with _loading(f"{kind} {name}"):
        if kind == "system" and system_loader.is_location(name):
            return _load_system(name)
        for point in _entry_points(kind):
            if point.name == name:
                _remember(point.module)
                plugin = point.load()
                return plugin.as_system() if hasattr(plugin, "as_system") else plugin
    raise unknown(kind, name, names(kind))


@contextmanager
def _loading(what: str) -> Iterator[None]:
    try:
        yield
    except RaftstormError:
        raise
    except (Exception, SystemExit) as error:
        raise BadInput(f"The {what} could not be loaded: {describe(error)}.") from error


def contributions(system: object) -> list[tuple[str, Any]]:
    """Returns the workloads, checkers and kinds of fault that a system defines itself, each with its kind."""
    from raftstorm.harness.plugins.system import traits  # checking a history file does not need it

    return list(own()) if (own := traits(system).contributions) else []


def contributed(system: object, kind: str) -> list[Any]:
    return [plugin for of, plugin in contributions(system) if of == kind]


def select(system: object, locations: Sequence[str] = ()) -> None:
    """Replaces the previous run's own plug-ins with those of a system and at some locations. Raises BadInput."""
    own: dict[tuple[str, str], Any] = {}
    for kind, plugin in [*contributions(system), *map(import_plugin, locations)]:
        if own.setdefault((kind, plugin.name), plugin) is not plugin or plugin.name in installed(kind):
            raise BadInput(f"There already is a {kind} named {plugin.name!r}: rename yours.")
    _selected.clear()
    _selected.update(own)


def import_plugin(location: str) -> tuple[str, Any]:
    """Returns the kind of the workload, fault or checker at `FILE.py:NAME`, and the object. Raises BadInput."""
    key = location if location in _imported else system_loader.absolute(location)
    if key not in _imported:
        _remember(system_loader.module_name(location))
        with _loading(f"plug-in {location}"):
            _imported[key] = system_loader.to_plugin(location)
    return _imported[key]


def _load_system(location: str) -> Any:
    key = system_loader.absolute(location)
    if key not in _systems:
        _remember(system_loader.module_name(location))
        _systems[key] = system_loader.to_system(system_loader.import_object(location), location)
    return _systems[key]


def register_system(system: Any) -> str:
    """Returns the value of `--system` for a name, path, client class or system object. Raises BadInput."""
    if isinstance(system, str) or hasattr(system, "__fspath__"):
        return str(system)
    location = system_loader.locate(system)
    _systems[location] = system_loader.to_system(system, repr(system))
    _remember(getattr(system, "__module__", "raftstorm"))
    return location


def register_plugin(kind: str, plugin: Any) -> str:
    """Returns a location from which this process can select an object."""
    location = f"{system_loader.IN_MEMORY}:{kind} {plugin.name}"
    _imported[location] = kind, plugin
    return location


def installed(kind: str) -> set[str]:
    return {point.name for point in _entry_points(kind)}


def built_in(kind: str) -> set[str]:
    return {point.name for point in _entry_points(kind) if point.module.startswith("raftstorm.")}


def is_available(system: str) -> bool:
    """Returns whether a system or plug-in can be loaded without importing a file or module that the user has not named
    in this process."""
    return not system_loader.is_location(system) or system_loader.absolute(system) in {*_systems, *_imported}


def _remember(module: str) -> None:
    _packages.update({module.partition(".")[0]} - {"raftstorm"})


def describe(error: BaseException) -> str:
    """Describes an exception in one line, pointing at plug-in code if any was involved."""
    return describe_exception(error, _packages) + missing_library_advice(error)


def raised_by_plugin(error: BaseException) -> bool:
    return any(package_of(frame) in _packages for frame, _ in walk_tb(error.__traceback__))


def unknown(kind: str, name: str, known: list[str]) -> BadInput:
    """Builds the error for an unknown name, suggesting the closest known one."""
    nearest = get_close_matches(name, known, n=1)
    hint = f"did you mean {nearest[0]!r}?" if nearest else f"there are: {', '.join(known) or 'none'}."
    return BadInput(f"There is no {kind} named {name!r}: {hint}")
