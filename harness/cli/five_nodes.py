"""Extends a compose file with three alike services to five, which some Raft scenarios need.

Services are alike if they differ only in numbers that rise in equal steps, as in kv1, kv2 and kv3, or in ports.
A list of all three within one value, such as "kv1:7000,kv2:7000,kv3:7000", is continued too. Without such a
list, or with any other difference, there is no file, since a wrong one would form a wrong cluster.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

import yaml

ADDED: Final = (3, 4)
"""The positions of the new services, from 0."""
_NUMBER: Final = re.compile(r"(\d+)")
_ITEM: Final = r"[^\s,;\"']*"


class _NotAlike(Exception):
    """The services differ in a way that cannot be continued."""


def with_five_nodes(text: str, nodes: Sequence[str]) -> str | None:
    """Returns the text of a compose file with two more services, or None unless these three are alike."""
    try:
        content = yaml.safe_load(text) or {}
    except yaml.YAMLError:  # Compose has tags of its own
        return None
    services = content.get("services") or {}
    if len(nodes) != 3 or not all(node in services for node in nodes):
        return None
    names = sorted(nodes, key=lambda name: (len(name), name))
    try:
        new_names = [_continue_text(names, position) for position in ADDED]
        originals = [_with_longer_lists(services[name], names) for name in names]
        added = [_continue(originals, position) for position in ADDED]
    except _NotAlike:
        return None
    lists_peers = originals != [services[name] for name in names]  # or else a file that we cannot extend does
    if not lists_peers or any(name in services for name in new_names) or "extends" in added[0]:
        return None

    extended = {name: value for name, value in content.items() if not name.startswith("x-")}
    extended["services"] = services | dict(zip([*names, *new_names], [*originals, *added], strict=True))
    if volumes := content.get("volumes"):
        extended["volumes"] = volumes | _new_volumes(volumes, [originals[0], *added])
    return yaml.safe_dump(extended, sort_keys=False, width=120)


def _new_volumes(declared: Mapping[str, Any], services: Sequence[Mapping[str, Any]]) -> dict[str, None]:
    """Returns the named volumes that the later services have where the first has a declared one."""
    first, *later = ([_source(mount) for mount in service.get("volumes", ())] for service in services)
    pairs = (pair for sources in later for pair in zip(first, sources, strict=True))
    return {new: None for old, new in pairs if old in declared and new not in declared}


def _source(mount: str | Mapping[str, Any]) -> str:
    return mount.partition(":")[0] if isinstance(mount, str) else str(mount.get("source"))


def _continue(values: Sequence[Any], position: int) -> Any:
    """Returns the value at a later position of the series that these three begin."""
    first = values[0]
    if all(value == first for value in values):
        return first
    if any(type(value) is not type(first) for value in values):
        raise _NotAlike
    if isinstance(first, dict) and all(value.keys() == first.keys() for value in values):
        return {key: _continue([value[key] for value in values], position) for key in first}
    if isinstance(first, list) and all(len(value) == len(first) for value in values):
        return [_continue(items, position) for items in zip(*values, strict=True)]
    if isinstance(first, str):
        return _continue_text(values, position)
    if type(first) is int:
        return _continue_numbers(values, position)
    raise _NotAlike


def _continue_text(texts: Sequence[str], position: int) -> str:
    split = [_NUMBER.split(text) for text in texts]
    if any(parts[::2] != split[0][::2] for parts in split):
        raise _NotAlike
    result = []
    for parts in zip(*split, strict=True):
        if len(set(parts)) == 1:
            result.append(parts[0])
        else:
            number = _continue_numbers([int(part) for part in parts], position)
            result.append(str(number).zfill(len(parts[0])))
    return "".join(result)


def _continue_numbers(numbers: Sequence[int], position: int) -> int:
    step = numbers[1] - numbers[0]
    if step <= 0 or numbers[2] - numbers[1] != step:
        raise _NotAlike
    return numbers[0] + position * step


def _with_longer_lists(value: Any, names: Sequence[str]) -> Any:
    """Continues each list of the three nodes. A service that names its peers in any other way is not alike."""
    if isinstance(value, str):
        return _with_longer_list(value, names)
    if isinstance(value, dict):
        _refuse_scattered_list([str(each) for each in value.values() if not isinstance(each, dict | list)], names)
        return {key: _with_longer_lists(each, names) for key, each in value.items()}
    if isinstance(value, list):
        _refuse_scattered_list([str(each) for each in value], names)
        return [_with_longer_lists(each, names) for each in value]
    return value


def _named_in(text: str, names: Sequence[str]) -> set[str]:
    return {name for name in names if re.search(rf"(?<![A-Za-z0-9]){re.escape(name)}(?!\d)", text)}


def _refuse_scattered_list(texts: Sequence[str], names: Sequence[str]) -> None:
    named = [_named_in(text, names) for text in texts]
    if len({name for each in named if len(each) == 1 for name in each}) == len(names):
        raise _NotAlike


def _with_longer_list(text: str, names: Sequence[str]) -> str:
    if len(_named_in(text, names)) < len(names):
        return text
    first, second, third = (rf"({_ITEM}{re.escape(name)}(?!\d){_ITEM})" for name in names)
    longer, count = re.subn(rf"{first}(\s*[,;\s]\s*){second}\2{third}", _continue_list, text)
    if not count:
        raise _NotAlike
    return longer


def _continue_list(match: re.Match[str]) -> str:
    first, separator, second, third = match.groups()
    # The first item may begin with the name of its option, as in "--peers=kv1".
    starts = [0, *(sign.end() for sign in re.finditer(r"[=/]", first))]
    for start in starts:
        try:
            added = [_continue_text([first[start:], second, third], position) for position in ADDED]
        except _NotAlike:
            continue
        return separator.join([match[0], *added])
    raise _NotAlike
