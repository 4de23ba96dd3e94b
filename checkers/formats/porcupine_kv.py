"""Reads the key-value histories of Porcupine's tests: EDN maps with :process, :type, :f, :key and :value."""

from __future__ import annotations

from typing import Final, Unpack

from raftstorm.checkers.formats.jepsen_edn import read_edn_events
from raftstorm.checkers.formats.normalize import ReadOptions
from raftstorm.checkers.history import History, HistoryError

FUNCTIONS: Final = ("get", "put", "append", "delete")


def read_porcupine_kv(data: bytes, **options: Unpack[ReadOptions]) -> History:
    history = read_edn_events(data, ("process", "type", "f"), **options)
    if (first := history.operations[0]).key is None:
        raise HistoryError(history.line_of(first.invoked), "the event has no 'key' field")
    return history
