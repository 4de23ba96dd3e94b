"""Keys inside values: Jepsen's module for independent keys wraps each value into a pair, [key value].

In a file such a pair may be tagged (`#jepsen.independent/tuple [k v]`), have its key beside it (export.py), or look
like any vector. In that case all events together decide. If they leave it open, the file is refused: overlooked keys
would turn many objects into one, and the history would seem invalid.

- An operation without an input, such as a read, is invoked with [key nil], or with nil if there are no keys.
- Without any such operation a compare-and-set decides, if all written values are vectors of two: without keys,
  [7 [1 2]] would expect 7, which nobody wrote, of an object that holds vectors. [[1 2] [3 4]] expects [1 2], if that
  was written.
- If all operations only write, keys could not change the verdict.

A completion is about the key with which it was invoked, whatever its own value is: one that failed or is unknown may
have any value. An operation that failed may have any form, since it did nothing.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import NEMESIS, Event
from raftstorm.checkers.formats.edn import KeyAndValue
from raftstorm.checkers.formats.maps import Line, in_order, shown
from raftstorm.checkers.formats.micro_operations import is_transaction
from raftstorm.checkers.history import HistoryError

INVOKED_WITH_NOTHING: Final = frozenset(
    ("read", "final-read", "get", "dequeue", "drain", "pop", "acquire", "release", "generate")
)
HOW_TO_SAY: Final = "pass --keyed or --no-keys to specify whether values are [key value]"


def with_keys(lines: Sequence[Line], keyed: bool | None = None) -> Sequence[Line]:
    """The lines with key and value separated, if they are pairs. `keyed` says whether they are; None: the events
    decide. Raises HistoryError if they leave it open, or if most are pairs and some are not."""
    if keyed is False:
        return lines
    if _keys_in_maps(lines, keyed):
        return [*map(_split_map, lines)]
    if keyed and (own := next((line for line in lines if line.key is not None), None)):
        raise HistoryError(own.line, "the event already has a 'key' field: omit --keyed")
    if keyed is None:
        if any(map(_is_said_to_be_pair, lines)):
            return [*_apart(in_order(lines), only_said=True)]
        if not are_keyed(lines):
            return lines
    return [*_apart(in_order(lines))]


def _keys_in_maps(lines: Sequence[Line], keyed: bool | None) -> bool:
    """Returns True if all arguments have the form {:key k, :value v}, and reads take one too."""
    read = bool(keyed)
    for line in lines:
        if line.type == "invoke" and line.process != NEMESIS:
            if line.key is not None or not _is_keyed_map(line.value):
                return False
            read = read or line.f in INVOKED_WITH_NOTHING
    return read


def _is_keyed_map(value: Any) -> bool:
    return isinstance(value, dict) and "key" in value and value.keys() <= {"key", "value"}


def _split_map(line: Line) -> Line:
    if line.process == NEMESIS or not _is_keyed_map(line.value):
        return line
    return msgspec.structs.replace(line, key=line.value["key"], value=line.value.get("value"))


def are_keyed(lines: Sequence[Line]) -> bool:
    """Decides by the events. Raises HistoryError if they leave it open."""
    invoked = [line for line in lines if line.type == "invoke" and line.process != NEMESIS]
    if not any(_is_pair(line.value) for line in invoked):
        return False
    if any(line.pair_key is False or line.key is not None for line in invoked):
        return False
    if any(map(speaks_for_keys, invoked)):
        return True
    if any(line.value is None for line in invoked):
        return False
    failed = _failed(lines)
    return _swaps_tell([line for line in invoked if id(line) not in failed])


def _swaps_tell(done: Sequence[Line]) -> bool:
    """For invocations that all have an input. Raises HistoryError if these leave it open too."""
    changes = [line for line in done if line.f not in INVOKED_WITH_NOTHING]
    if not all(_is_pair(line.value) for line in changes or done):
        return False
    swaps = [line for line in changes if line.f == "cas"]
    if not all(may_hold_key(line.value) for line in swaps):
        return False
    writes = [line for line in changes if line.f != "cas"]
    begins = {repr(line.value[0]) for line in swaps}
    are_keys = begins <= {repr(line.value[0]) for line in writes}
    are_values = begins <= {repr(line.value) for line in writes} | {repr(line.value[1]) for line in swaps}
    if len(changes) < len(done) or (swaps and are_keys == are_values):
        raise HistoryError(done[0].line, f"{shown(done[0].value)} is ambiguous: {HOW_TO_SAY}")
    return bool(swaps) and are_keys


def may_hold_key(swap: Any) -> bool:
    """For a compare-and-set's value: [key [old new]], or [old new] if the new value is a vector of two."""
    return _is_pair(swap) and _is_two(swap[1])


def speaks_for_keys(line: Line | Event) -> bool:
    """An invocation that no object without keys has."""
    value = line.value
    if not _is_pair(value):
        return False
    return (line.f in INVOKED_WITH_NOTHING and _is_nothing(value[1])) or is_transaction(value[1])


def _is_nothing(value: Any) -> bool:
    """Nil; or nils, if values have parts, as [version value]."""
    return value is None or (isinstance(value, list) and bool(value) and all(each is None for each in value))


def _failed(lines: Sequence[Line]) -> set[int]:
    """The identities of the invocations that failed."""
    found: set[int] = set()
    asked: dict[str, Line] = {}
    for line in in_order(lines):
        process = repr(line.process)
        if line.type == "invoke":
            asked[process] = line
        elif line.type == "fail" and process in asked:
            found.add(id(asked[process]))
    return found


def _apart(lines: Sequence[Line], *, only_said: bool = False) -> Iterator[Line]:
    """`only_said`: a value that is not marked as a pair has no key."""
    keys: dict[int | str, Any] = {}
    odd: dict[int | str, Line] = {}
    for line in lines:
        if line.process == NEMESIS:
            yield line
            continue
        process = line.process if type(line.process) is int else repr(line.process)
        paired = _is_said_to_be_pair(line) if only_said else _is_pair(line.value)
        if line.type == "invoke":
            keys.pop(process, None)
            if paired:
                keys[process] = line.value[0]
            elif not only_said:
                odd[process] = line
        elif process in odd and (asked := odd.pop(process)) and line.type != "fail":
            raise _no_pair(asked)
        yield _of(line, keys, process, paired, only_said=only_said)
    for line in odd.values():
        raise _no_pair(line)


def _of(line: Line, keys: dict[int | str, Any], process: int | str, paired: bool, *, only_said: bool) -> Line:
    """The line with its own key, or with that of its invocation if it has none."""
    if process not in keys and not (paired and line.type == "ok"):
        return line
    if paired and (line.type == "ok" or line.value[0] == keys[process]):
        return msgspec.structs.replace(line, key=line.value[0], value=line.value[1])
    if line.type == "ok" and line.value is not None:
        if only_said:
            return line
        raise _no_pair(line)
    return msgspec.structs.replace(line, key=keys[process], value=None)


def _no_pair(line: Line) -> HistoryError:
    return HistoryError(line.line, f"{shown(line.value)} is not a [key value] pair like the others: {HOW_TO_SAY}")


def _is_said_to_be_pair(line: Line) -> bool:
    if isinstance(line.value, KeyAndValue):
        return True
    told = line.pair_key
    return told is not None and told is not False and _is_pair(line.value) and bool(line.value[0] == told)


def _is_pair(value: Any) -> bool:
    """A key may be anything except nil: a value that begins with nil has a version that is not known yet."""
    return _is_two(value) and value[0] is not None


def _is_two(value: Any) -> bool:
    return isinstance(value, list) and len(value) == 2
