"""Maps each read mode to the checkers for its guarantee.

A stale read returns the state after some prefix of the log, so it never shows a write without its causal predecessors.
It may miss the client's own writes or go back in time, after a restart or on another node. All nodes converge once
writes stop and faults are healed. An eventual read promises only that, and its writes need not be linearizable.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from raftstorm.checkers.catalog.read_modes import GUARANTEES
from raftstorm.checkers.checker import Budget, Checker, Recording
from raftstorm.checkers.consistency import ReadConsistency
from raftstorm.checkers.history import History
from raftstorm.checkers.linearizability import Linearizability
from raftstorm.checkers.operations.operation import about_request
from raftstorm.checkers.replica_agreement import settled_reads
from raftstorm.checkers.sequential import LinearizableByIndex, SequentialByIndex, SequentialByValue, StaleByIndex
from raftstorm.checkers.verdict import Result
from raftstorm.checkers.written_values import NoInventedValues

LINEARIZABLE: Final = "linearizable"
LEASE: Final = "lease"
SEQUENTIAL: Final = "sequential"
STALE: Final = "stale"
EVENTUAL: Final = "eventual"


def checkers_for_mode(mode: str, check_as: str | None = None) -> Sequence[Checker]:
    """Returns the checkers for a read mode, or for `check_as` if given."""
    guarantees = GUARANTEES if check_as is None else dict.fromkeys(GUARANTEES, GUARANTEES[check_as])
    mode = check_as or mode
    # The key None stands for reads that record no mode.
    read_consistency = ReadConsistency({**guarantees, None: GUARANTEES[mode]})
    if is_strong(mode):
        return (Linearizability(), LinearizableByIndex(), read_consistency)
    if mode == EVENTUAL:
        return (NoInventedValues(), read_consistency)
    writes = WithoutReads(Linearizability(name="linearizable-writes"))
    if mode == SEQUENTIAL:
        return (writes, SequentialByIndex(), SequentialByValue(), read_consistency)
    assert mode == STALE, f"{mode!r} is not a read mode"
    return (writes, NoInventedValues(), StaleByIndex(), read_consistency)


def is_strong(mode: str) -> bool:
    """Returns whether reads in this mode must be linearizable."""
    return mode in (LINEARIZABLE, LEASE)


def apply_read_override(checkers: Sequence[Checker], check_as: str | None) -> Sequence[Checker]:
    """Removes the `StrongReads` filters if all reads are to be checked as linearizable."""
    if check_as is None or not is_strong(check_as):
        return checkers
    return tuple(checker.checker if isinstance(checker, StrongReads) else checker for checker in checkers)


@dataclass(frozen=True)
class CheckerWrapper:
    """The base of checkers that change the history, and then run another checker under its name."""

    checker: Checker

    @property
    def name(self) -> str:
        return self.checker.name


class StrongReads(CheckerWrapper):
    """Hides the reads that do not claim to be linearizable, except those of a converged state."""

    def check(self, recording: Recording, budget: Budget) -> Result:
        events = recording.history.events
        reads = settled_reads(recording.history.operations) if any(event.final for event in events) else []
        settled = {event.index for read in reads for event in (read.invoke, read.completion) if event is not None}
        kept = [event for event in events if event.read is None or is_strong(event.read) or event.index in settled]
        return self.checker.check(replace(recording, history=replace(recording.history, events=kept)), budget)


class WithoutReads(CheckerWrapper):
    """Hides all reads. A failed compare-and-set stays, since it goes through the log."""

    def check(self, recording: Recording, budget: Budget) -> Result:
        return self.checker.check(replace(recording, history=without_reads(recording.history)), budget)


def without_reads(history: History) -> History:
    """Returns the history without its reads. Event indexes do not change."""
    return history.restricted(about_request(lambda op: op.f != "read"))


def final_readers(nodes: Sequence[str], mode: str) -> int:
    """Returns the number of nodes through which the final reads of the newest keys go, or 0 for "every process".

    Under a weak guarantee, what a process may read depends on what it has done before."""
    return len(nodes) if is_strong(mode) else 0
