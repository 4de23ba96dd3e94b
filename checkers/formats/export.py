"""Exports a history as EDN for Knossos and Elle: one vector with one map per line.

Their models differ from ours, so some things are translated to keep their meaning:

- With several keys, values become [key value] pairs. :independent/key repeats the key so that our reader need not
  guess; it is false on a compare-and-set that only looks like a pair.
- Knossos assumes that a successful cas matched. One that did not is written as a read of the value that it saw, with
  the original in :cas. If it saw the expected value, it reads :saw-what-it-expected, which nothing writes.
- Knossos ignores reads of nil, so null in a register is written as :nil. Elle's transactions keep nil.
- Elle has no conditions, so those steps are omitted.
- Nemesis events are :info, as in Jepsen.
- A read's mode is in :read, which only our reader uses.
- Types and operation names are keywords; other strings stay strings.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.formats.edn import MAX_DEPTH, Keyword
from raftstorm.checkers.history import History, HistoryError
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.transaction_conditions import without_conditions

REGISTER: Final = frozenset(("read", "write", "cas", "get", "put"))
NIL_KEYWORD: Final = Keyword("nil")
IMPOSSIBLE: Final = Keyword("saw-what-it-expected")
_NAME_CHARACTERS: Final = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.")


def jepsen_edn(history: History, *, key: str | None = None) -> Iterator[bytes]:
    """Yields the file in pieces, optionally for one key only. Raises HistoryError for a value with no EDN form."""
    mismatched = {op.invoked for op in history.operations if op.f == "cas" and _mismatched(op.completion)}
    keys = {operation.key for operation in history.operations}
    if key is not None and key not in keys:
        raise HistoryError(1, f"the history has no operations on key {key!r}")
    keyed = key is None and len(keys) > 1
    separator = b"["
    for event in history.events:
        if key is None or event.process == NEMESIS or event.key == key:
            yield separator + _line(history, event, keyed, event.index in mismatched)
            separator = b"\n "
    yield b"]\n" if separator != b"[" else b"[]\n"


def _mismatched(completion: Event | None) -> bool:
    return completion is not None and completion.actual is not msgspec.UNSET


def _line(history: History, event: Event, keyed: bool, mismatched: bool) -> bytes:
    fields = _fields(event, keyed, mismatched)
    if not history.timed:
        del fields["time"]
    elif history.conflicting_times:
        fields["time"] = history.conflicting_times[event.index]
    if history.ambiguous_nil:
        fields["value"] = _with_bare_nil(fields["value"])
    try:
        return edn({Keyword(name): value for name, value in fields.items()}).encode()
    except (UnicodeEncodeError, TypeError) as error:
        raise HistoryError(history.line_of(event.index), f"a value cannot be represented in EDN: {error}") from None


def _with_bare_nil(value: Any) -> Any:
    """Writes null as plain nil rather than :nil, so that nil reads stay as ambiguous as in the original file."""
    if isinstance(value, list):
        return [*map(_with_bare_nil, value)]
    return None if value is NIL_KEYWORD else value


def _fields(event: Event, keyed: bool, mismatched: bool) -> dict[str, Any]:
    nemesis = event.process == NEMESIS
    if mismatched or _mismatched(event):  # the invocation or the completion of a cas that did not match
        f, value = "read", _observed_value(event)
    else:
        f, value = event.f, _value(event)
    fields: dict[str, Any] = {
        "process": Keyword(NEMESIS) if nemesis else event.process,
        "type": Keyword(EventType.INFO if nemesis else event.type),
        "f": _name(f),
        "value": value,
        "time": event.time,
        "index": event.index,
    }
    if keyed and event.key is not None:
        fields |= {"value": [event.key, value], "independent/key": event.key}
    elif f == "cas" and isinstance(value, list) and isinstance(value[-1], list) and not nemesis:
        fields["independent/key"] = False
    if event.read is not None:
        fields["read"] = _name(event.read)
    if event.final:
        fields["final?"] = True
    if event.log_index is not None and f in ("send", "poll", "assign"):
        fields["offset"] = event.log_index
    if f != event.f:
        fields["cas"] = event.value
    for name in ("error", "node", "evidence"):
        if (found := getattr(event, name)) is not None:
            fields[name] = found
    return fields


def _observed_value(event: Event) -> Any:
    """Returns the value of the read that replaces a cas which did not match."""
    if event.type is EventType.INVOKE:
        return None
    saw_expected = (
        isinstance(event.value, list | tuple) and event.value and canonical(event.value[0]) == canonical(event.actual)
    )
    return IMPOSSIBLE if saw_expected else _explicit_nil(event.actual)


def _value(event: Event) -> Any:
    if event.f == "txn" and isinstance(event.value, list | tuple):
        return [_micro_operation(each, event.type) for each in without_conditions(event.value)]
    if event.f not in REGISTER or event.process == NEMESIS:
        return event.value
    if event.f in ("read", "get"):
        return _explicit_nil(event.value) if event.type is EventType.OK else event.value
    if event.f == "cas" and isinstance(event.value, list | tuple):
        return [_explicit_nil(each) for each in event.value]
    return event.value if event.type is EventType.FAIL else _explicit_nil(event.value)


def _explicit_nil(value: Any) -> Any:
    return NIL_KEYWORD if value is None else value


def _micro_operation(value: Any, type_: EventType) -> Any:
    if not isinstance(value, list | tuple) or not value or not isinstance(value[0], str):
        return value
    name, rest = value[0], list(value[1:])
    if len(value) == 3 and (name == "write" or (name == "read" and type_ is EventType.OK)):
        rest = [rest[0], _explicit_nil(rest[1])]
    return [_name(name), *rest]


def _name(text: str) -> str:
    """Returns the text as a keyword if it is a valid one."""
    return Keyword(text) if text and text[0].isalpha() and _NAME_CHARACTERS.issuperset(text) else text


def edn(value: Any, depth: int = 0) -> str:
    """Formats a JSON value, which may contain keywords, as EDN. Raises TypeError for other values."""
    if depth > MAX_DEPTH:
        raise TypeError(f"brackets are nested more than {MAX_DEPTH} deep")
    if value is None or isinstance(value, bool):
        return {None: "nil", True: "true", False: "false"}[value]
    if isinstance(value, Keyword):
        return f":{value}"
    if isinstance(value, str):
        return _string(value)
    if isinstance(value, int | float):
        return repr(value) if isinstance(value, float) or -(2**63) <= value < 2**63 else f"{value}N"
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{edn(name, depth + 1)} {edn(each, depth + 1)}" for name, each in value.items()) + "}"
    if isinstance(value, Sequence):
        return "[" + " ".join(edn(each, depth + 1) for each in value) + "]"
    raise TypeError(f"{value!r} is not a JSON value")


_ESCAPES: Final = {"\\": "\\\\", '"': '\\"', "\n": "\\n", "\r": "\\r", "\t": "\\t", "\b": "\\b", "\f": "\\f"}


def _string(text: str) -> str:
    return '"' + "".join(_ESCAPES.get(each, each if each >= " " else f"\\u{ord(each):04x}") for each in text) + '"'
