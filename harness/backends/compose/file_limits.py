"""Refuses compose files that would exhaust Compose's time or memory, before Compose reads them.

YAML aliases, and files that include each other, can both grow exponentially with the size of the text. So the limits
apply to what a file expands to, together with the files that it names in `extends` and `include`.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import yaml

from raftstorm.harness.errors import BadInput

MAX_FILE_BYTES: Final = 1 << 20
MAX_VALUES: Final = 1_000_000
"""Without aliases, a file of the largest size has fewer."""
MAX_CHARACTERS: Final = 16 << 20
MAX_DEPTH: Final = 100
MAX_FILES: Final = 1_000
"""A file counts each time that it is included."""


class _Size(NamedTuple):
    values: int = 0
    characters: int = 0

    def plus(self, other: _Size) -> _Size:
        return _Size(self.values + other.values, self.characters + other.characters)

    def minus(self, other: _Size) -> _Size:
        return _Size(self.values - other.values, self.characters - other.characters)


def check_limits(path: Path, interpolate: Callable[[str], str]) -> None:
    """Raises BadInput. `interpolate` replaces the variables in the name of a file."""
    if not path.is_file():
        raise BadInput(f"The compose file {path} {'is not a regular file' if path.exists() else 'does not exist'}.")
    total, files = _Size(), 0
    pending: list[tuple[Path, frozenset[Path]]] = [(path, frozenset())]  # each with the files that lead to it
    while pending:
        file, ancestors = pending.pop()
        if not os.path.exists(file) or file.resolve() in ancestors:  # Compose explains the error
            continue
        files += 1
        if files > MAX_FILES:
            raise BadInput(f"The compose file {path} extends or includes files more than {MAX_FILES:,} times.")
        data = _read(file)
        total = _add_expanded_size(total, data, file)
        content = _load(data)
        for name in _env_files(content):
            _check_env_file(file.parent / interpolate(name))
        lineage = ancestors | {file.resolve()}
        pending += [(file.parent / interpolate(name), lineage) for name in _compose_files(content)]
    _check_env_file(path.with_name(".env"))


def _read(file: Path) -> bytes:
    if not file.is_file():  # Compose reads it after us, so it cannot be a pipe
        raise BadInput(f"The compose file {file} is not a regular file.")
    if file.stat().st_size > MAX_FILE_BYTES:
        raise BadInput(f"The compose file {file} exceeds {MAX_FILE_BYTES >> 20} MiB.")
    try:
        return file.read_bytes()
    except OSError as error:
        raise BadInput(f"The compose file {file} cannot be read: {error.strerror}.") from error


def _check_env_file(file: Path) -> None:
    """A named pipe is allowed, because password managers provide variables that way."""
    if os.path.isfile(file) and file.stat().st_size > MAX_FILE_BYTES:
        raise BadInput(f"The environment file {file} exceeds {MAX_FILE_BYTES >> 20} MiB.")
    if os.path.exists(file) and file.is_char_device() and not file.samefile(os.devnull):
        raise BadInput(f"The environment file {file} is a device, and may exceed {MAX_FILE_BYTES >> 20} MiB.")


def _add_expanded_size(total: _Size, data: bytes, file: Path) -> _Size:
    """Adds what Compose would get by expanding the file's aliases. Raises BadInput once that exceeds a limit."""
    size_by_anchor: dict[str | None, _Size] = {}
    open_collections: list[tuple[str | None, _Size]] = []  # the anchor of each, and the total before it
    with suppress(yaml.YAMLError):  # Compose explains the error
        for event in yaml.parse(data, yaml.SafeLoader):
            if isinstance(event, yaml.CollectionStartEvent):
                open_collections.append((event.anchor, total))
                total = total.plus(_Size(values=1))
            elif isinstance(event, yaml.CollectionEndEvent):
                anchor, total_before = open_collections.pop()
                size_by_anchor[anchor] = total.minus(total_before)
            elif isinstance(event, yaml.AliasEvent):
                total = total.plus(size_by_anchor.get(event.anchor, _Size(values=1)))
            elif isinstance(event, yaml.ScalarEvent):
                size_by_anchor[event.anchor] = _Size(1, len(event.value))
                total = total.plus(size_by_anchor[event.anchor])
            _require_within_limits(total, len(open_collections), file)
    return total


def _require_within_limits(size: _Size, depth: int, file: Path) -> None:
    if depth > MAX_DEPTH:  # the parser's time is quadratic in the depth
        raise BadInput(f"The compose file {file} is nested more than {MAX_DEPTH} deep.")
    if size.values > MAX_VALUES:
        raise BadInput(f"The YAML aliases in {file} expand to more than {MAX_VALUES:,} values: nest fewer of them.")
    if size.characters > MAX_CHARACTERS:
        raise BadInput(f"The YAML aliases in {file} expand to more than {MAX_CHARACTERS >> 20} MiB of text.")


class _Loader(yaml.SafeLoader):
    """Like Compose, it accepts tags such as !override, and anchors that are defined again."""

    def compose_node(self, parent: yaml.Node | None, index: Any) -> yaml.Node:
        event = self.peek_event()  # type: ignore[no-untyped-call]
        if not isinstance(event, yaml.AliasEvent):
            self.anchors.pop(event.anchor, None)
        return super().compose_node(parent, index)

    def construct_untagged(self, node: yaml.Node) -> Any:
        if isinstance(node, yaml.MappingNode):
            return self.construct_mapping(node, deep=True)
        return self.construct_sequence(node, deep=True) if isinstance(node, yaml.SequenceNode) else node.value


_Loader.add_constructor(None, _Loader.construct_untagged)


def _load(data: bytes) -> list[Mapping[str, Any]]:
    """Returns the file's documents, or none if Compose will reject it."""
    with suppress(yaml.YAMLError, ValueError, RecursionError):
        return [document for document in yaml.load_all(data, _Loader) if isinstance(document, dict)]
    return []


def _compose_files(documents: list[Mapping[str, Any]]) -> Iterator[str]:
    for document in documents:
        yield from _paths(document.get("include"), "path")
    bases = [service.get("extends") for service in _services(documents)]
    yield from dict.fromkeys(_paths(bases, "file", bare=False))


def _env_files(documents: list[Mapping[str, Any]]) -> set[str]:
    names = {name for service in _services(documents) for name in _paths(service.get("env_file"), "path")}
    return names.union(*(_paths(document.get("include"), "env_file", bare=False) for document in documents))


def _services(documents: list[Mapping[str, Any]]) -> Iterator[Mapping[str, Any]]:
    for document in documents:
        services = document.get("services", document)  # the first version of the format has no such section
        if isinstance(services, dict):
            yield from (service for service in services.values() if isinstance(service, dict))


def _paths(value: Any, key: str, *, bare: bool = True) -> Iterator[str]:
    """Yields the paths in a setting: one entry or a list. An entry has them under `key`, or with `bare` may be one."""
    for entry in value if isinstance(value, list) else [value]:
        if isinstance(entry, dict):
            yield from _paths(entry.get(key), key)
        elif isinstance(entry, str) and bare:
            yield entry
