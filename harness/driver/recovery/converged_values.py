"""Applies the checkers' own tests of a final value to one key, so that a run waits for what they will demand."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.consistency.eventual import disagreement
from raftstorm.checkers.events import EventType
from raftstorm.checkers.invariants.convergence import ConvergentCounter, missing_element
from raftstorm.checkers.operations.canonical_json import canonical, comparable
from raftstorm.checkers.operations.operation import Operation
from raftstorm.checkers.sequential.steps import INITIAL, steps

MAX_SUMS: Final = 1 << 16
"""If a counter has more possible values than this, the wait compares it only with their bounds."""


def has_converged(updates: Sequence[Operation], reads: Sequence[Operation]) -> bool:
    """Returns whether these reads of one key would pass the checkers as its last ones.

    Nodes can agree and still all be behind, for example until a search index is refreshed."""
    if len({comparable(read.value) for read in reads}) != 1:
        return False
    read, adds = reads[0], [op for op in updates if op.f == "add"]
    if isinstance(read.value, list | tuple):
        return not missing_element(updates, read) and not _has_removed_element(updates, read)
    if adds and type(read.value) is int and all(type(add.value) is int for add in adds):
        return _is_possible_sum(adds, read)
    writes = [step for step in steps([*updates, read]) if step.writes is not None]
    return not any(disagreement(steps(reads), writes, INITIAL))


def _is_possible_sum(adds: Sequence[Operation], read: Operation) -> bool:
    certain = sum(add.value for add in adds if add.outcome is EventType.OK)
    uncertain = [add.value for add in adds if add.outcome is not EventType.OK]
    lowest, highest = (certain + sum(bound(amount, 0) for amount in uncertain) for bound in (min, max))
    if min(highest - lowest, 2 ** len(uncertain)) > MAX_SUMS:
        return bool(lowest <= read.value <= highest)
    return read.value in ConvergentCounter().possible_sums(adds, read, Budget())


def _has_removed_element(updates: Sequence[Operation], read: Operation) -> bool:
    present = {*map(canonical, read.value)}
    added = {canonical(op.value): op.returned for op in updates if op.f == "add" and canonical(op.value) in present}
    removals = (op for op in updates if op.f == "remove" and op.outcome is EventType.OK)
    return any(added.get(canonical(op.value), op.invoked) < op.invoked for op in removals)
