"""Supports registers whose values are [version value], as in Jepsen's etcd tests.

A write is invoked with [nil v] and returns [version v]; compare-and-sets and reads are analogous. A history has this
form if some response replaces the nil with a number, which cannot happen to a plain value. A history that is ambiguous,
or fits only partly, is rejected.

The values are checked as usual. Versions increase with every write, so they are also checked like log indexes
(checkers/sequential/by_index.py). A read of [nil nil] is ignored, as in Jepsen's model.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import READS, Operation
from raftstorm.checkers.linearizability.actions import NotARegister
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import REGISTER_UPDATES, Table
from raftstorm.checkers.verdict import Anomaly

_KINDS: Final = {"index-behind": "old-version", "shared-index": "shared-version", "impossible-index": "wrong-value"}


def without_versions(operations: Sequence[Operation]) -> Sequence[Operation] | None:
    """Moves versions from the values to the log indexes, or returns None if the history has no versions.

    Raises NotARegister if the history is ambiguous or fits only partly.
    """
    first = _first_informative(operations)
    if first is None or not _has_nil_version(first.invoke.value):
        return None
    if isinstance(operations, Table) and _clearly_unversioned(operations):
        return None
    happened = [op for op in operations if op.outcome is not EventType.FAIL]
    if not any(_has_nil_version(op.invoke.value) and _reports_version(op) for op in happened):
        _reject_ambiguous(happened)
        return None
    misfit = next((op for op in happened if not _fits(op)), None)
    if misfit is not None:
        raise NotARegister(misfit.invoked, f"{misfit.f} of {misfit.value!r} is not [version value], as others are")
    return [_move_version(op) for op in happened if op.f not in READS or op.value != [None, None]]


def _first_informative(operations: Sequence[Operation]) -> Operation | None:
    """Returns the first write or compare-and-set that did not fail; if there is none, the first read."""
    if isinstance(operations, Table):
        import numpy as np  # already loaded for a Table

        from raftstorm.checkers.operations.operation_columns import FAIL, Operations

        assert isinstance(operations, Operations)
        rows = np.flatnonzero(operations.with_f(*REGISTER_UPDATES) & (operations.outcome != FAIL))
        first = operations[int(rows[0])] if len(rows) else None
    else:
        first = next((op for op in operations if op.f in REGISTER_UPDATES and op.outcome is not EventType.FAIL), None)
    return first or next(iter(operations), None)


def _clearly_unversioned(operations: Table) -> bool:
    """Rules out versions in a long history without creating its Operation objects, where that is possible."""
    import numpy as np  # already loaded for a Table

    from raftstorm.checkers.operations.operation_columns import OK, Operations

    assert isinstance(operations, Operations)
    completed = operations.outcome == OK
    request = np.flatnonzero(completed & operations.has_null_first_argument())
    versioned = any(_begins_with_number(value) for value in operations.values(request))
    return not versioned and bool((completed & ~operations.with_f(*READS)).any())


def _reject_ambiguous(happened: Sequence[Operation]) -> None:
    """Rejects a history without acknowledged writes, in which a read of [1 3] may or may not include a version."""
    versioned = next((op for op in happened if op.f in READS and _reports_version(op)), None)
    changes = [op for op in happened if op.f not in READS]
    if versioned is not None and all(op.outcome is EventType.INFO and _has_nil_version(op.value) for op in changes):
        raise NotARegister(
            versioned.invoked, f"whether {versioned.value!r} is [version value] is ambiguous: no write was acknowledged"
        )


def _is_pair(value: Any) -> bool:
    return isinstance(value, list | tuple) and len(value) == 2


def _has_nil_version(value: Any) -> bool:
    return _is_pair(value) and value[0] is None


def _reports_version(op: Operation) -> bool:
    return op.outcome is EventType.OK and _begins_with_number(op.value)


def _begins_with_number(value: Any) -> bool:
    return _is_pair(value) and type(value[0]) is int


def _fits(op: Operation) -> bool:
    request = op.invoke.value
    if op.f in READS:
        completed = op.outcome is not EventType.OK or _reports_version(op) or _has_nil_version(op.value)
        return completed and (request is None or _has_nil_version(request))
    if not _has_nil_version(request) or (op.f == "cas" and not _is_pair(request[1])):
        return False
    return _is_pair(op.value) and canonical(op.value[1]) == canonical(request[1])


def _move_version(op: Operation) -> Operation:
    version, value = op.value if _is_pair(op.value) else (None, None)
    completion = op.completion
    if completion is not None:
        changes: dict[str, Any] = {"value": value, "log_index": version}
        if completion.actual is not msgspec.UNSET and _is_pair(completion.actual):
            changes |= {"actual": completion.actual[1]}
        completion = msgspec.structs.replace(completion, **changes)
    return msgspec.structs.replace(op, value=value, invoke=_strip_version(op.invoke), completion=completion)


def _strip_version(event: Event) -> Event:
    return msgspec.structs.replace(event, value=event.value[1] if _is_pair(event.value) else event.value)


def find_version_anomaly(operations: Sequence[Operation], initial: Any) -> Anomaly | None:
    """Returns the first version anomaly of one key, if any."""
    from raftstorm.checkers.sequential.by_index import find_index_anomalies  # imports numpy; rarely needed

    found = find_index_anomalies(operations, replay=initial is None)
    if not found:
        return None
    first = min(found, key=lambda anomaly: max(anomaly.operations))
    first.kind = _KINDS.get(first.kind, first.kind)
    first.text = first.text.replace("log index", "version")
    first.details["by_version"] = True
    return first
