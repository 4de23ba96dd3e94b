"""The meaning of a successful read that returns nil.

In history.jsonl, null is a value: the object is empty. In Knossos, it means that the result was not recorded. Most
formats do not say which they mean, and guessing either hides lost writes or reports false ones. Such a history is first
checked with nil as a value. If that fails only because of its nil reads, the verdict is unknown.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import compress
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import PENDING, READS, History, Operation
from raftstorm.checkers.linearizability.explain import is_self_contained
from raftstorm.checkers.operations.timestamp_order import verdict_of
from raftstorm.checkers.verdict import Result, Verdict

NOT_RECORDED: Final = "read-of-nil: the result was not recorded"


def apply_nil_meaning(history: History, ignore_nil: bool | None) -> History:
    """Applies the --nil-reads option to a history. If the option is None, nil reads are marked as ambiguous."""
    if ignore_nil is None:
        return history.annotated(ambiguous_nil=True)
    return _without(history, _nil_reads(history)) if ignore_nil else history


def check_both_meanings(history: History, initial: Any, check: Callable[[History], list[Result]]) -> list[Result]:
    """Checks a history whose nil reads may be ambiguous. `initial` is a register's initial value, otherwise None."""
    results = check(history)
    if not history.ambiguous_nil or verdict_of(results) is not Verdict.INVALID:
        return results
    reads = _nil_reads(history)
    if not reads:
        return results
    if initial is not None and (early := _before_first_write(history, reads)):
        results = check(history.with_events(msgspec.structs.replace(event, value=initial) for event in early))
        if verdict_of(results) is not Verdict.INVALID:
            results[0].details["remark"] = "Reads of nil before a key's first write count as reads of --initial."
            return results
    blamed = _blamed(results, reads)
    if blamed is None and all(is_self_contained(each) for result in results for each in result.anomalies):
        return results  # they hold whatever those reads mean
    read = blamed or reads[0]
    lenient = check(replace(_without(history, reads), ambiguous_nil=False))
    if verdict_of(lenient) is not Verdict.INVALID:
        lenient[0].verdict = Verdict.UNKNOWN
        lenient[0].reason = (
            f"line {history.line_of(read.returned)} reads nil: pass --nil-reads value if that means empty (the history "
            "is then invalid), or --nil-reads nothing if the result was not recorded"
        )
    return lenient


def _blamed(results: Sequence[Result], reads: Sequence[Operation]) -> Operation | None:
    """Returns the first of the reads that is part of a counterexample."""
    blamed = {index for result in results for anomaly in result.anomalies for index in anomaly.operations}
    return next((read for read in reads if read.invoked in blamed), None)


def _nil_reads(history: History) -> list[Operation]:
    return [
        op
        for op in (history.operations if "txn" in history.functions else history.irregular_operations)
        if op.outcome is EventType.OK and _has_nil_read(op)
    ]


def _has_nil_read(op: Operation) -> bool:
    if op.f == "txn":
        return isinstance(op.value, list) and any(map(_is_nil_step, op.value))
    return op.f in READS and op.value is None


def _is_nil_step(step: Any) -> bool:
    return isinstance(step, list | tuple) and len(step) == 3 and step[0] in ("read", "r") and step[2] is None


def _without(history: History, reads: Sequence[Operation]) -> History:
    """Marks the reads as indeterminate, and removes nil reads from transactions."""
    return history.with_events(event for op in reads for event in _without_nil(op))


def _without_nil(op: Operation) -> Iterator[Event]:
    assert op.completion is not None
    if op.f in READS:
        yield msgspec.structs.replace(op.completion, type=EventType.INFO, error=NOT_RECORDED)
        return
    kept = [not _is_nil_step(step) for step in op.value]
    for event in (op.invoke, op.completion):
        if isinstance(event.value, list) and len(event.value) == len(kept):
            yield msgspec.structs.replace(event, value=[*compress(event.value, kept)])


def _before_first_write(history: History, reads: Sequence[Operation]) -> list[Event]:
    """Returns the completions of the reads that may have happened before their register was first written."""
    created: dict[str | None, int] = {}
    for op in history.operations:
        if op.f not in READS and op.outcome is EventType.OK and op.matched:
            created[op.key] = min(op.returned, created.get(op.key, PENDING))
    return [
        op.completion for op in reads if op.completion and op.f in READS and op.invoked < created.get(op.key, PENDING)
    ]
