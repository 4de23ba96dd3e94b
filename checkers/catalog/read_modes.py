"""Separates weak reads from a history, so that each read mode is checked against its own guarantee.

Models require linearizability, which sequential and stale reads do not offer. Those are graded by checkers/consistency,
together with the writes to their keys. Only registers have such grades, so weak reads of other objects are rejected.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Any, Final

from raftstorm.checkers.consistency import Guarantees, Level, ReadConsistency
from raftstorm.checkers.events import NEMESIS, Event
from raftstorm.checkers.history import READS, History, HistoryError

GUARANTEES: Final[Guarantees] = {
    "linearizable": (Level.LINEARIZABLE,),
    "lease": (Level.LINEARIZABLE,),
    "sequential": (Level.SEQUENTIAL, Level.EVENTUAL),
    "stale": (Level.MONOTONIC_WRITES, Level.WRITES_FOLLOW_READS, Level.EVENTUAL),
    "eventual": (Level.EVENTUAL,),
}
"""The consistency levels that each read mode guarantees."""
GRADED_MODELS: Final = ("register", "cas-register")


@dataclass(frozen=True)
class ReadSplit:
    strong: History
    """Everything except the weak reads. The model checks this part."""
    weaker: History | None
    """The weak reads and the writes to their keys, or None if there are no weak reads."""


def split_by_read_mode(history: History, model: str) -> ReadSplit:
    """Splits a history into linearizable operations and weaker reads.

    Raises HistoryError for an unknown read mode, or if the model cannot check weaker reads.
    """
    for mode in history.read_modes:
        if mode not in GUARANTEES:
            line = _first_line(history, {mode})
            raise HistoryError(line, f"unknown read mode {mode!r}: choose from {', '.join(filter(None, GUARANTEES))}")
    weaker = {mode for mode in history.read_modes if Level.LINEARIZABLE not in GUARANTEES[mode]}
    if not weaker:
        return ReadSplit(history, None)
    if model not in GRADED_MODELS:
        raise HistoryError(
            _first_line(history, weaker),
            f"the {model} model cannot check {'/'.join(sorted(weaker))} reads; only {' and '.join(GRADED_MODELS)} can",
        )
    return _split(history, weaker)


def _split(history: History, weaker: Collection[str]) -> ReadSplit:
    """Splits the history by whole operations, because some recorders put the read mode only on the invocation."""
    reads = [operation for operation in history.operations if operation.invoke.read in weaker]
    keys = {read.key for read in reads}
    weak = {read.invoked for read in reads} | {read.completion.index for read in reads if read.completion is not None}

    # A refusal changes nothing and returns no value that a weak read could depend on. The strong part checks it.
    refusals = {index for op in history.irregular_operations if op.is_refusal for index in (op.invoked, op.returned)}

    def in_weak_part(event: Event) -> bool:
        if event.index in refusals:
            return False
        return event.index in weak or (event.f not in READS and (event.key in keys or event.process == NEMESIS))

    return ReadSplit(
        replace(history, events=[event for event in history.events if event.index not in weak]),
        replace(history, events=[event for event in history.events if in_weak_part(event)]),
    )


def weak_read_checker(initial: Any) -> ReadConsistency:
    """Creates the checker for weak reads of registers with this initial value."""
    return ReadConsistency(GUARANTEES, initial)


def _first_line(history: History, modes: Collection[str | None]) -> int:
    return next(history.line_of(event.index) for event in history.events if event.read in modes)
