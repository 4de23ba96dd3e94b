"""Transactions as Jepsen, Elle and Knossos write them: lists of micro-operations, [:append k v], [:r k v], [:w k v]."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.formats.edn_values import as_json, as_text
from raftstorm.checkers.formats.records import Record

ELLE_STEPS: Final = ("append", "r", "w")
KNOSSOS_STEPS: Final = ("read", "write")
READ_STEPS: Final = ("r", "read")
TRANSACTION: Final = "txn"


def is_transaction(value: Any, names: Sequence[str] = (*ELLE_STEPS, *KNOSSOS_STEPS)) -> bool:
    """Returns True for a non-empty list of micro-operations."""
    return isinstance(value, list | tuple) and bool(value) and all(_is_micro_operation(each, names) for each in value)


def _is_micro_operation(value: Any, names: Sequence[str]) -> bool:
    if not isinstance(value, list | tuple) or len(value) not in (2, 3) or not isinstance(value[0], str):
        return False
    return value[0] in names and (len(value) == 3 or value[0] in READ_STEPS)


def expand_reads(value: Sequence[Any]) -> list[Any]:
    """Expands [:r k] to [:r k nil]."""
    return [[*each, None] if len(each) == 2 else each for each in value]


def normalize_transactions(records: Sequence[Record]) -> Sequence[Record]:
    """Renames all transactions to `txn`, since some tests call them `read` or `write`.

    An independent key i moves into the steps: [:r k v] becomes [:r [i k] v].
    """
    first = next((record for record in records if record.process != NEMESIS and record.value is not None), None)
    if first is None or not is_transaction(first.value):
        return records
    invoked = (record for record in records if record.type == "invoke" and record.process != NEMESIS and record.value)
    if not all(record.f == TRANSACTION or is_transaction(record.value) for record in invoked):
        return records  # transactions are only one of several workloads
    return [record if record.process == NEMESIS else _transaction(record) for record in records]


def _transaction(record: Record) -> Record:
    value = record.value
    if is_transaction(value):
        value = expand_reads(value)
        if record.key is not None:
            value = [[name, _qualified_key(record, key), seen] for name, key, seen in value]
    return msgspec.structs.replace(record, f=TRANSACTION, key=None, value=value)


def _qualified_key(record: Record, key: Any) -> str:
    return as_text([as_json(record.line, each) for each in (record.key, key)])
