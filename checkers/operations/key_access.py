"""Tells which keys an operation writes, and of which it reads the whole state."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import Event
from raftstorm.checkers.operations.operation import READS, REMOVALS, is_declared_read
from raftstorm.checkers.operations.transaction_conditions import CONDITIONS

Key = str | None

FULL_READS: Final = (*READS, "drain", "catch-up")
NOT_WRITES: Final = frozenset(
    {*FULL_READS, *REMOVALS, "contains", "watch", "acquire", "release", "renew", "use", "generate"}
    | {"abandon-delivery", "commit-offset", "fetch-offset"}
)
READ_STEPS: Final = ("r", "read")


def written_keys(completion: Event) -> Sequence[Key]:
    """Returns the key of each write that a successful operation made."""
    if completion.f == "txn":
        return [str(step[1]) for step in _steps(completion.value) if step[0] not in (*READ_STEPS, *CONDITIONS)]
    only_reads = completion.f in NOT_WRITES or is_declared_read(completion.f, completion.read)
    is_refused = completion.value is False and completion.f in ("cas", "add", "remove")
    return () if only_reads or is_refused or completion.actual is not msgspec.UNSET else (completion.key,)


def read_keys(event: Event) -> Sequence[Key]:
    """Returns the keys whose whole state an invocation asks for."""
    if event.f != "txn":
        return (event.key,) if event.f in FULL_READS or is_own_full_read(event) else ()
    keys: list[Key] = []
    overwritten = set()  # a transaction that reads its own write learns nothing about earlier ones
    for kind, key, *_ in _steps(event.value):
        if kind in ("w", "write"):
            overwritten.add(str(key))
        elif kind in READ_STEPS and str(key) not in overwritten:
            keys.append(str(key))
    return keys


def is_own_full_read(invoke: Event) -> bool:
    return invoke.value is None and invoke.f not in NOT_WRITES and is_declared_read(invoke.f, invoke.read)


def _steps(value: Any) -> Iterable[Sequence[Any]]:
    steps = value if isinstance(value, list | tuple) else ()
    return (step for step in steps if isinstance(step, list | tuple) and len(step) > 1)
