"""Encodes a history as columns for the report's timeline.

An operation takes about 50 bytes, so a browser parses 100,000 of them in a fraction of a second. Repeated strings are
interned, with -1 for none. Invocation times and event indexes are delta-encoded, and times are in microseconds. Values
are sent as text, since JavaScript numbers cannot represent every integer.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import Any, Final

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.untrusted_values import LARGEST_INTEGER, microseconds, plain
from raftstorm.results.views.formatting import value_text

CHUNK: Final = 500
"""Operations are encoded in parts of this size, so that each pass over a part finds it in the CPU cache."""
NO_COMPLETION: Final = 3
OUTCOMES: Final = {EventType.OK: 0, EventType.FAIL: 1, EventType.INFO: 2}
OUTCOME_NAMES: Final = ("ok", "fail", "info", "open")


class StringTable:
    """Interns strings, numbering them from 0 in order of first occurrence."""

    def __init__(self) -> None:
        self.numbers: dict[str, int] = {}
        self._known: dict[str, int] = {}
        """Caches the numbers by unsanitized text, since a history repeats a few strings many times."""

    def number(self, text: str | None) -> int:
        if text is None:
            return -1
        if text not in self._known:
            self._known[text] = self.numbers.setdefault(plain(text), len(self.numbers))
        return self._known[text]

    def number_all(self, texts: Sequence[str | None]) -> list[int]:
        numbers = {text: self.number(text) for text in dict.fromkeys(texts)}
        return [*map(numbers.__getitem__, texts)]

    @property
    def listed(self) -> list[str]:
        return list(self.numbers)


def columns(operations: Sequence[Operation]) -> dict[str, Any]:
    """Encodes the operations as parallel lists in invocation order. `words` contains the string tables."""
    words = {name: StringTable() for name in ("f", "key", "node", "error", "read", "session")}
    found = _columns_of((), words)
    for start in range(0, len(operations), CHUNK):
        for name, values in _columns_of(operations[start : start + CHUNK], words).items():
            found[name] += values
    for name in ("index", "call"):
        found[name] = delta_encode(found[name])
    return {"count": len(operations), **found, "words": {name: numbered.listed for name, numbered in words.items()}}


def _columns_of(operations: Sequence[Operation], words: Mapping[str, StringTable]) -> dict[str, list[Any]]:
    completions = [op.completion for op in operations]
    called_us = _microseconds([op.invoke.time for op in operations])
    done_us = _microseconds([(op.completion or op.invoke).time for op in operations])
    spans = zip(completions, called_us, done_us, strict=True)
    return {
        "process": [operation.process for operation in operations],
        "index": [operation.invoked for operation in operations],
        "completed": [-1 if op.completion is None else op.completion.index - op.invoked for op in operations],
        "call": called_us,
        "took": [-1 if completion is None else max(0, done - called) for completion, called, done in spans],
        "outcome": [NO_COMPLETION if op.completion is None else OUTCOMES[op.outcome] for op in operations],
        "value": [*map(value_text, operations)],
        "log": _numbers([None if each is None else each.log_index for each in completions]),
        "min": _numbers([None if each is None else each.min_index for each in completions]),
        "f": words["f"].number_all([operation.f for operation in operations]),
        "key": words["key"].number_all([operation.key for operation in operations]),
        "node": words["node"].number_all([operation.node for operation in operations]),
        **{name: words[name].number_all(_field(operations, name)) for name in ("error", "read", "session")},
    }


def delta_encode(values: Sequence[int]) -> list[int]:
    """Replaces each value with its difference from the previous value."""
    return [value - before for before, value in pairwise([0, *values])]


def _microseconds(times_ns: Sequence[int]) -> list[int]:
    needs_clamping = max(map(abs, times_ns), default=0) > LARGEST_INTEGER
    return [*map(microseconds, times_ns)] if needs_clamping else [time_ns // 1000 for time_ns in times_ns]


def _numbers(indexes: Sequence[int | None]) -> list[int]:
    return [-1 if index is None else min(index, LARGEST_INTEGER) for index in indexes]


def _field(operations: Sequence[Operation], name: str) -> list[str | None]:
    """Returns a field of each completion, falling back to the invocation."""
    field = attrgetter(name)
    return [field(op.invoke) if (text := field(op.completion or op.invoke)) is None else text for op in operations]


def fault_rows(faults: Sequence[Fault], colours: Mapping[str, int], end_ns: int) -> list[dict[str, Any]]:
    """Returns the faults that were or may have been active, with times in microseconds."""
    return [
        {
            "id": fault.id,
            "label": fault.label,
            "kind": fault.kind,
            "name": fault.name,
            "brief": " ".join(part for part in (fault.label, fault.kind, fault.targets) if part),
            "colour": colours[fault.kind],
            "from": microseconds(fault.from_ns),
            "to": microseconds(fault.to_ns(end_ns)),
            "sure": [microseconds(moment) for moment in fault.certain_period(end_ns)],
            "lifted": fault.lifted,
            "indexes": [event.index for event in fault.events],
        }
        for fault in faults
        if fault.in_force
    ]
