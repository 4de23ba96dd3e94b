"""Says what the clients saw of an anomaly on registers, in order of time and in one sentence.

A checker's own text is a proof, which often runs backwards from the wrong read or around a cycle. A headline tells the
same operations as they happened: "process 7 wrote 17 on n1 at 1.200 s, and then read 16 on n2 at 1.210 s".
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting import operation_text as fmt
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import Operation
from raftstorm.results.analysis.cause.direct_violations import is_about_indexes
from raftstorm.results.model.run_model import RunModel
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import listing

SEEN: Final = "seen"
"""The key of an anomaly's details for that sentence."""
LAST_CORRECT: Final = "last_correct"
"""The key of an anomaly's details for the last read that showed a lost value."""
MAX_CLAUSES: Final = 5

_ORDER_KINDS: Final = frozenset(
    {
        *("stale-read", "stale-cas", "lost-write", "not-linearizable", "not-sequential", "not-causal"),
        *("not-read-your-writes", "not-monotonic-reads", "not-monotonic-writes", "not-writes-follow-reads"),
    }
)
"""The anomalies that lie in the order of their operations alone. The text of any other already says what was seen."""
_REGISTER_OPERATIONS: Final = frozenset({"read", "get", "write", "put", "cas"})


def what_clients_saw(anomaly: StoredAnomaly, model: RunModel) -> str:
    """Returns the sentence, or "" if the anomaly's own text is the better headline."""
    if anomaly.kind not in _ORDER_KINDS or is_about_indexes(anomaly):
        return ""
    mentioned = [*listing(anomaly.details.get("also_told_of")), anomaly.details.get(LAST_CORRECT)]
    indexes = {index for index in (*anomaly.operations, *mentioned) if isinstance(index, int)}
    operations = sorted(model.operations_at(sorted(indexes)), key=_position)
    if len(operations) < 2 or any(each.f not in _REGISTER_OPERATIONS for each in operations):
        return ""
    earlier, told = operations[:-MAX_CLAUSES], operations[-MAX_CLAUSES:]
    opening = f"after {plural(len(earlier), 'earlier operation')}, " if earlier else ""
    return opening + _sentence(told, names_keys=any(each.key != anomaly.key for each in told))


def _position(operation: Operation) -> int:
    """Orders operations by the time that `_clause` gives for them."""
    return operation.returned if operation.outcome is EventType.OK else operation.invoked


def _time_ns(operation: Operation) -> int:
    return operation.done_ns if operation.outcome is EventType.OK else operation.invoke.time


def _sentence(operations: Sequence[Operation], *, names_keys: bool) -> str:
    decimals = fmt.decimals_for(map(_time_ns, operations))
    clauses = [f"process {operations[0].process} {_clause(operations[0], names_keys, decimals)}"]
    for position, operation in enumerate(operations[1:], 1):
        previous = operations[position - 1]
        words = ["and"] if operation is operations[-1] else []
        words.append("then" if _position(previous) < operation.invoked else "meanwhile")
        if operation.process != previous.process:
            words.append(f"process {operation.process}")
        clauses.append(" ".join([*words, _clause(operation, names_keys, decimals)]))
    return ", ".join(clauses)


def _clause(operation: Operation, names_key: bool, decimals: int) -> str:
    effect = fmt.keyed_effect(operation) if names_key else fmt.verb_phrase(operation)
    node = f" on {operation.node}" if operation.node else ""
    time = fmt.seconds(_time_ns(operation), decimals)
    if operation.outcome is EventType.OK:
        return f"{effect}{node} at {time}"
    return f"perhaps {effect}{node} (sent at {time}, indeterminate)"
