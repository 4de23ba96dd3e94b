"""The normalization steps that all formats share, so that the same events always give the same history."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypedDict, Unpack

from raftstorm.checkers.formats.history_builder import HistoryBuilder
from raftstorm.checkers.formats.independent_keys import extract_keys
from raftstorm.checkers.formats.micro_operations import normalize_transactions
from raftstorm.checkers.formats.process_numbers import number_processes, with_processes
from raftstorm.checkers.formats.records import Record, sort_by_index
from raftstorm.checkers.history import History
from raftstorm.checkers.nil_reads import apply_nil_meaning


class ReadOptions(TypedDict, total=False):
    ignore_nil_reads: bool | None
    """True if a read of nil has no recorded result, False if nil is a value. None leaves it to the file."""
    keyed: bool | None
    """Whether values are [key value] pairs. None infers it from the events."""
    elle_conventions: bool
    """False prevents transactions from being read with Elle's conventions."""
    verbatim: bool
    """For custom models: do not look for keys or transactions inside values."""


def build_history(records: Sequence[Record], **options: Unpack[ReadOptions]) -> History:
    """Converts a file's records to a history. Raises HistoryError."""
    records = with_processes(sort_by_index(records))
    remark = number_processes(records)
    if options.get("verbatim"):
        records = extract_keys(records, bool(options.get("keyed")))
    else:
        records = normalize_transactions(extract_keys(records, options.get("keyed")))
    history = HistoryBuilder(verbatim=options.get("verbatim", False)).history(records).with_remark(remark)
    return apply_nil_meaning(history, options.get("ignore_nil_reads"))
