"""Reads Elle's transaction histories, whose values are lists of [:append k v], [:w k v] and [:r k v].

Elle accepts histories with completions only. A transaction is then taken to start as soon as its process has completed
the previous one. If there are no processes either, all transactions start at the beginning, so only their values
constrain the order.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from typing import Any, Unpack

import msgspec

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.formats.edn_records import edn_records, transcode_large
from raftstorm.checkers.formats.micro_operations import ELLE_STEPS, TRANSACTION, expand_reads, is_transaction
from raftstorm.checkers.formats.normalize import ReadOptions, build_history
from raftstorm.checkers.formats.process_numbers import has_processes
from raftstorm.checkers.formats.records import Record, short_repr, sort_by_index
from raftstorm.checkers.history import History, HistoryError


def read_elle_edn(data: bytes, **options: Unpack[ReadOptions]) -> History:
    return elle_history(edn_records(data, transcode_large(data), ("type",)), **options)


def elle_history(records: Sequence[Record], **options: Unpack[ReadOptions]) -> History:
    if options.get("keyed"):
        raise HistoryError(1, "Elle transactions cannot be [key value] pairs: omit --keyed")
    options["keyed"] = False
    records = [*map(_transaction, sort_by_index(records))]
    if not any(record.type == "invoke" and record.process != NEMESIS for record in records):
        records = [*_with_invocations(records)]
    return build_history(records, **options)


def _transaction(record: Record) -> Record:
    if record.process == NEMESIS:
        return record if record.f is not None else msgspec.structs.replace(record, f=NEMESIS)
    value = record.value
    if value is not None:
        if value not in ([], ()) and not is_transaction(value, ELLE_STEPS):
            raise HistoryError(record.line, f"{short_repr(value)} is not a list of [:append k v], [:r k v] or [:w k v]")
        value = expand_reads(value)
    return msgspec.structs.replace(record, f=TRANSACTION, value=value)


def _with_invocations(completions: Sequence[Record]) -> Iterator[Record]:
    named = has_processes(completions)
    pending: dict[str, deque[Record]] = {}
    for at, record in enumerate(completions):
        if record.process != NEMESIS:
            record.process = record.process if named else at
            pending.setdefault(repr(record.process), deque()).append(record)
    start = min((each.time for each in completions if isinstance(each.time, int | float)), default=None)
    for queue in pending.values():
        yield _invocation(queue.popleft(), start)
    for record in completions:
        yield msgspec.structs.replace(record, index=None)
        if record.process != NEMESIS and (queue := pending[repr(record.process)]):
            yield _invocation(queue.popleft(), record.time)


def _invocation(completion: Record, time: Any) -> Record:
    value = completion.value
    request = None if value is None else [[*step[:2], None] if step[0] == "r" else step for step in value]
    return Record(completion.line, completion.process, "invoke", TRANSACTION, request, completion.key, time=time)
