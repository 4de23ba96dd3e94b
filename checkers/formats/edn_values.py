"""Converts EDN values to JSON values.

    keywords, symbols, characters   their names, as strings
    lists, vectors, sets            arrays (a set's members in a deterministic order)
    maps                            objects; a key that is not a name becomes its JSON text: {0 10} is {"0": 10}
    :nil                            null (see export.py, which writes it)

Two keys of one map, or of one history, that would become the same are an error: merging them could hide a bug.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from raftstorm.checkers.formats.edn import HashedMap, Keyword
from raftstorm.checkers.history import HistoryError

NIL_KEYWORD: Final = Keyword("nil")
_PLAIN: Final = frozenset({type(None), bool, int, float, str})


def as_json(line: int, value: Any) -> Any:
    """Converts an EDN value to a JSON value. Raises HistoryError if it has no JSON equivalent."""
    kind = type(value)
    if kind in _PLAIN:
        return value
    if kind is list:
        return [as_json(line, each) for each in value]
    if isinstance(value, str):
        return None if kind is Keyword and value == NIL_KEYWORD else str(value)
    if isinstance(value, list | tuple):
        return [as_json(line, each) for each in value]
    if isinstance(value, dict | HashedMap):
        return _object(line, dict(value))
    assert isinstance(value, frozenset), f"{value!r} is not an EDN value"
    return sorted((as_json(line, each) for each in value), key=as_text)


def _object(line: int, value: dict[Any, Any]) -> dict[str, Any]:
    result = {name_of(line, name): as_json(line, member) for name, member in value.items()}
    if len(result) != len(value):
        raise HistoryError(line, "a map has two keys that become identical when converted to JSON")
    return result


def name_of(line: int, value: Any) -> str:
    """Converts a map key or register key to a string."""
    return str(value) if isinstance(value, str) else as_text(as_json(line, value))


def as_text(value: Any) -> str:
    return msgspec.json.encode(value, order="deterministic").decode()
