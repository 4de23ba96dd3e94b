"""Canonical forms of JSON values, for hashing and comparing them.

Python's equality treats `True` as `1` and cannot hash lists or dicts. These forms follow JSON instead: `1` equals `1.0`
(as in RFC 8785), booleans are not numbers, and the order of an object's members is irrelevant.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from typing import Any


def canonical(value: Any) -> Hashable:
    """Returns a hashable form of a JSON value.

    Strings, integers and null are unchanged. Raises TypeError for non-JSON values.
    """
    kind = type(value)
    if kind is int or kind is str or value is None:
        return value  # type: ignore[no-any-return]
    if kind is bool:
        return ("boolean", "true" if value else "false")
    if kind is float:
        return int(value) if value.is_integer() else value
    if kind is list or kind is tuple:
        return ("array", *map(canonical, value))
    if kind is dict:
        return ("object", *sorted((name, canonical(member)) for name, member in value.items()))
    raise TypeError(f"{value!r} is not a JSON value")


def canonical_list(values: Sequence[Any]) -> list[Hashable]:
    """Returns the canonical form of each value, without a call for each in the usual case."""
    return list(values if {*map(type, values)} <= {int, str} else map(canonical, values))


def is_integer(value: object) -> bool:
    """Returns True for a JSON integer. Unlike `isinstance`, it rejects booleans."""
    return type(value) is int


def are_offset_records(value: object) -> bool:
    """Returns True for a list of [offset, message] pairs."""
    return isinstance(value, list) and all(
        isinstance(each, list | tuple) and len(each) == 2 and is_integer(each[0]) for each in value
    )


def has_log_steps(value: Any) -> bool:
    """Returns True for the micro-operations of Jepsen's Kafka test, [:send k v] and [:poll]."""
    return isinstance(value, list) and any(
        isinstance(step, list) and step[:1] in (["send"], ["poll"]) for step in value
    )


def from_canonical(form: Any) -> Any:
    """Converts a canonical form back to its JSON value."""
    match form:
        case ("boolean", name):
            return name == "true"
        case ("array", *elements):
            return [*map(from_canonical, elements)]
        case ("object", *members):
            return {name: from_canonical(member) for name, member in members}
    return form


def comparable(result: Any) -> Hashable:
    """Returns a form of a read's result in which the order of a listing does not matter."""
    if isinstance(result, list | tuple):
        return frozenset(Counter(map(canonical, result)).items())
    return canonical(result)
