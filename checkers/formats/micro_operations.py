"""Transactions as Jepsen, Elle and Knossos write them: lists of micro-operations, [:append k v], [:r k v], [:w k v]."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.formats.maps import Line
from raftstorm.checkers.formats.values import as_json, as_text

OF_ELLE: Final = ("append", "r", "w")
OF_KNOSSOS: Final = ("read", "write")
READING: Final = ("r", "read")
TRANSACTION: Final = "txn"


def is_transaction(value: Any, names: Sequence[str] = (*OF_ELLE, *OF_KNOSSOS)) -> bool:
    """Whether it can only be a transaction."""
    return isinstance(value, list | tuple) and bool(value) and all(_is_micro_operation(each, names) for each in value)


def _is_micro_operation(value: Any, names: Sequence[str]) -> bool:
    if not isinstance(value, list | tuple) or len(value) not in (2, 3) or not isinstance(value[0], str):
        return False
    return value[0] in names and (len(value) == 3 or value[0] in READING)


def whole(value: Sequence[Any]) -> list[Any]:
    """[:r k] is [:r k nil]."""
    return [[*each, None] if len(each) == 2 else each for each in value]


def with_transactions(lines: Sequence[Line]) -> Sequence[Line]:
    """If clients did transactions, each is a `txn`, whatever its own name is: tests that only write in some, and only
    read in others, name them accordingly. Keys beside them (independent.py) are moved into them: [:r k v] of key i is
    [:r [i k] v]."""
    first = next((line for line in lines if line.process != NEMESIS and line.value is not None), None)
    if first is None or not is_transaction(first.value):
        return lines
    invoked = (line for line in lines if line.type == "invoke" and line.process != NEMESIS and line.value)
    if not all(line.f == TRANSACTION or is_transaction(line.value) for line in invoked):
        return lines  # transactions are only one of several workloads
    return [line if line.process == NEMESIS else _transaction(line) for line in lines]


def _transaction(line: Line) -> Line:
    value = line.value
    if is_transaction(value):
        value = whole(value)
        if line.key is not None:
            value = [[name, _inside(line, key), seen] for name, key, seen in value]
    return msgspec.structs.replace(line, f=TRANSACTION, key=None, value=value)


def _inside(line: Line, key: Any) -> str:
    return as_text([as_json(line.line, each) for each in (line.key, key)])
