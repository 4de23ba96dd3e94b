"""The forms and the requests of the operations in an anomaly.

history.jsonl has them for every operation, but a history in memory does not, since they would multiply its size. They
are read from the file for the few operations that show an anomaly, and stored in its details.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from raftstorm.checkers.cluster.responses import is_write
from raftstorm.checkers.coverage.gaps import list_names
from raftstorm.checkers.events import EventType, EventWithRequests
from raftstorm.checkers.history import Operation
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing, mappings, number, plain

if TYPE_CHECKING:
    from raftstorm.results.model.run_model import RunModel

FORMS: Final = "forms"
"""The detail of an anomaly that lists the forms of its operations, except the plain ones."""
REQUESTS: Final = "requests"
MAX_LISTED: Final = 200


def read_completions(history: Path, operations: Collection[Operation]) -> dict[int, EventWithRequests]:
    """Returns the completions of these operations with their requests, by the index of their invocations."""
    wanted = {op.completion.index: op.invoked for op in operations if op.completion}
    with suppress(OSError, msgspec.MsgspecError), history.open("rb") as file:
        lines = zip(range(max(wanted, default=-1) + 1), filter(bytes.strip, file), strict=False)
        return {wanted[at]: msgspec.json.decode(line, type=EventWithRequests) for at, line in lines if at in wanted}
    return {}


def with_requests(
    verdict: dict[str, Any], history: Path, operations: Sequence[Sequence[Operation]], plain_forms: Collection[str]
) -> dict[str, Any]:
    """Adds the details FORMS and REQUESTS to a verdict's anomalies. `operations` has those of each anomaly."""
    completions = read_completions(history, [op for own in operations for op in own])
    anomalies = []
    for anomaly, own in zip(verdict["anomalies"], operations, strict=True):
        events = [completions[op.invoked] for op in own if op.invoked in completions]
        details = dict(anomaly.get("details", {}))
        if forms := {name for event in events for name in event.forms}:
            details[FORMS] = sorted(forms.difference(plain_forms))
        if requests := [row for event in events for row in _rows(event)]:
            details[REQUESTS] = sorted(requests, key=lambda row: row["time"])
        anomalies.append(anomaly | {"details": details})
    return verdict | {"anomalies": anomalies}


def with_update(operations: Sequence[Operation], run: RunModel) -> Sequence[Operation]:
    """Reads alone can contradict each other, but a reader also needs the request that wrote what they differ in."""
    if not operations or operations[0].key is None or any(map(is_write, operations)):
        return operations
    first, *others = sorted(operations, key=lambda op: op.invoked)
    updates = [op for op in run.on_key(first.key) if is_write(op) and op.outcome is not EventType.FAIL]
    updates = [op for op in updates if op.invoked < first.returned]
    later = listing(others[-1].value) if others else []
    values = [first.value, *(element for element in listing(first.value) if element not in later)]
    return [*([op for op in updates if op.invoke.value in values] or updates)[-1:], *operations]


def _rows(event: EventWithRequests) -> Iterator[dict[str, Any]]:
    for request in event.requests:
        yield {"process": event.process, "node": event.served_by or event.node, **msgspec.to_builtins(request)}


def forms_of(anomaly: StoredAnomaly) -> tuple[str, ...]:
    return tuple(plain(name, 60) for name in listing(anomaly.details.get(FORMS)))


def forms_by_use(anomalies: Iterable[Sequence[str]]) -> list[str]:
    """Takes the forms of each anomaly, and returns them with the most frequent first."""
    return [name for name, _ in Counter(name for forms in anomalies for name in forms).most_common()]


def with_forms_text(names: Sequence[str]) -> str:
    """Returns a suffix such as " with form upsert", which a pattern of `--expected` accepts too."""
    return f" with form{'s' if len(names) > 1 else ''} {plain('+'.join(names), 400)}" if names else ""


def describe_forms(names: Sequence[str]) -> str:
    """Returns words such as "the forms upsert, scan"."""
    return f"the form{'s' if len(names) > 1 else ''} {list_names([plain(name, 60) for name in names])}"


def request_lines(anomaly: StoredAnomaly, limit: int = MAX_LISTED) -> list[str]:
    """Returns a line for each request of an anomaly, in the order in which they were sent."""
    rows, lines = mappings(anomaly.details.get(REQUESTS)), []
    for row in rows[:limit]:
        sender = f"{(number(row.get('time')) or 0) / 1e9:7.3f} s, process {row.get('process')} to {row.get('node')}"
        response = f"  -> {row['response']}" if "response" in row else ""
        lines.append(plain(f"{sender}:  {row.get('text')}{response}", 2500))
    return [*lines, f"and {len(rows) - limit} more"] if len(rows) > limit else lines
