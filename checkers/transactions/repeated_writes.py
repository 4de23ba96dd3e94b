"""Handles histories in which a value is written to a key twice, so that a read of it does not identify its writer.

A *version* is a key with a value. Its *sources* are the steps that write it, and the initial state if that has it.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any, Final, TypeAlias

import numpy as np

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.transaction_table import FAIL, Table

_INITIAL_STATE: Final = -1
_SourcesByVersion: TypeAlias = dict[tuple[int, Hashable], list[int]]


def reduce_repeats(table: Table, *, lists: bool, initial: Any, dirty_reads: bool) -> tuple[Table, str | None]:
    """Returns a table in which every read identifies its writer, and a description of the dropped reads, if any.

    - An aborted write is dropped if another transaction may have committed the same value. Unless the level allows
      `dirty_reads`, only that transaction can be the source of a read, so nothing is lost.
    - A read is dropped if it returns a value that still has several possible sources. What remains satisfies every
      level that the whole history does, so its anomalies are real. Their absence proves nothing."""
    unreadable_steps = set() if dirty_reads else set(np.flatnonzero(table.outcome[table.txn] == FAIL).tolist())
    keep = np.ones(len(table.steps), bool)
    ambiguous: _SourcesByVersion = {}
    for version, sources in _repeated_versions(table, lists=lists, initial=initial).items():
        readable = [step for step in sources if step not in unreadable_steps]
        keep[[step for step in sources if step in unreadable_steps]] = False
        if not readable:
            keep[sources[0]] = True  # so that a read of this version shows as an aborted read
        elif len(readable) > 1:
            ambiguous[version] = readable

    sources_by_read = _reads_of(ambiguous, table, lists=lists)
    keep[list(sources_by_read)] = False
    description = _describe_dropped_reads(table, sources_by_read) if sources_by_read else None
    return table.select(keep), description


def _repeated_versions(table: Table, *, lists: bool, initial: Any) -> _SourcesByVersion:
    sources: _SourcesByVersion = {}
    if not lists:
        sources = {(key, canonical(initial)): [_INITIAL_STATE] for key in range(len(table.keys))}
    keys = table.key.tolist()
    for step in table.write_steps.tolist():
        sources.setdefault((keys[step], canonical(table.value_of(step))), []).append(step)
    return {version: steps for version, steps in sources.items() if len(steps) > 1}


def _reads_of(versions: _SourcesByVersion, table: Table, *, lists: bool) -> dict[int, list[int]]:
    """Maps each read step that returned one of the versions to that version's sources."""
    if not versions:
        return {}
    keys = table.key.tolist()
    sources_by_read = {}
    for step in table.ok_reads.tolist():
        result = table.value_of(step)
        values_read = (result or ()) if lists else [result]
        for value in values_read:
            if sources := versions.get((keys[step], canonical(value))):
                sources_by_read[step] = sources
                break
    return sources_by_read


def _describe_dropped_reads(table: Table, sources_by_read: dict[int, list[int]]) -> str:
    first, second = sources_by_read[min(sources_by_read)][:2]
    _, key, value = table.steps[second]
    event_of_step = table.invoked[table.txn]
    if first == _INITIAL_STATE:
        how = f"is both the initial value and written (event {event_of_step[second]})"
    else:
        how = f"is written twice (events {event_of_step[first]} and {event_of_step[second]})"
    return (
        f"{fmt.value(value)} of key {fmt.name(key)} {how}, so reads cannot identify the writer; "
        f"{plural(len(sources_by_read), 'read')} of such values could not be checked, and the rest has no anomaly"
    )
