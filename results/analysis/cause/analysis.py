"""Applies the root-cause rules to a run's anomalies and groups the anomalies by cause."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence, Set
from typing import Final

import msgspec

from raftstorm.checkers.history import Operation
from raftstorm.results.analysis.cause.circumstances import find_circumstance
from raftstorm.results.analysis.cause.commonality import summarize
from raftstorm.results.analysis.cause.direct_violations import (
    CRASH,
    PROPERTIES,
    from_node_checkers,
    from_simulator,
    is_about_indexes,
    is_final_check,
)
from raftstorm.results.analysis.cause.elections import Elections
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.incorrect_responses import (
    ANSWERED,
    APPLIED,
    acknowledged_before_commit,
    read_behind_client,
    read_index_ahead_of_state,
)
from raftstorm.results.analysis.cause.log_messages import unusual_lines
from raftstorm.results.analysis.cause.lost_entries import Losses
from raftstorm.results.analysis.cause.misapplied_commands import (
    aborted_but_applied,
    compared_too_early,
    conflicting_retry_responses,
    executed_twice,
    response_of_another_command,
)
from raftstorm.results.analysis.cause.stale_reads import HOLDS_ALL, deposed_leader, new_leader
from raftstorm.results.analysis.cause.unexplained import unknown
from raftstorm.results.storage.claims import Cause
from raftstorm.results.storage.stored_verdict import (
    StoredAnomaly,
)

Rule = Callable[[Operation, Evidence], Cause | None]

RULES: Final[Sequence[Rule]] = (
    acknowledged_before_commit,
    read_behind_client,
    deposed_leader,
    new_leader,
    read_index_ahead_of_state,
    executed_twice,
    conflicting_retry_responses,
    compared_too_early,
    response_of_another_command,
)
"""Each rule examines one operation of an anomaly. All are conclusive, so the first match wins."""


SPREADING: Final = frozenset({ANSWERED, APPLIED, HOLDS_ALL, *PROPERTIES.values()}) - {CRASH}
"""Violations that corrupt state, and can therefore explain any other anomaly. A correct cluster survives a crash."""
_ASIDES: Final = ("last-seen", "returned", "missed")
"""These facts come from reads that no counterexample needs."""
Found = dict[str, list[tuple[int, Cause]]]
"""Maps each invariant id to the positions and causes of the anomalies that it explains."""


def causes(records: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int] = frozenset()) -> list[Cause]:
    """Returns the root causes of a verdict's anomalies: simulator findings first, then other violated invariants by
    frequency, then failed final checks, circumstances and unknown causes. `stale` has the stale reads.
    """
    found, search = Found(), _Search(evidence)
    remaining: Sequence[int] = range(len(records))
    for explain in (from_simulator, search.why, from_node_checkers):
        remaining = _attribute_remaining(_explain_each(remaining, explain, records, found), records, found)
    # A crash explains why a cluster stalls, and a violated safety rule explains why a node crashes.
    ranks: dict[str, int] = {}
    for record in records:
        if (observed := from_simulator(record)) is not None:
            rank = 4 if is_final_check(record, evidence) else 2 if record.kind == "liveness" else 0
            ranks[observed.rule] = min(rank, ranks.get(observed.rule, rank))
    ranks |= {CRASH: 1} if ranks else {}
    ordered = sorted(found, key=lambda rule: (ranks.get(rule, 3), -len(found[rule])))
    return [*(_merge(found[rule], records) for rule in ordered), *_by_circumstance(remaining, records, evidence, stale)]


def _by_circumstance(
    positions: Sequence[int], records: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int]
) -> list[Cause]:
    """Groups the anomalies that violate no known invariant by their circumstance. Those without one come last."""
    explained, unexplained = [], []
    for position in positions:
        kind, operations = records[position].kind, evidence.operations_at(records[position].operations)
        own = evidence.about(operations)
        if evidence.nodes and (found := find_circumstance(kind, operations, own)) is not None:
            explained.append((position, found))
        else:
            unexplained.append((position, unknown(operations, own, kind)))
    rest = [_with_log(_merge(unexplained, records), records, evidence)] if unexplained else []
    return [*summarize(explained, records, evidence, stale), *rest]


def _with_log(cause: Cause, records: Sequence[StoredAnomaly], evidence: Evidence) -> Cause:
    """Adds what the nodes that served an unexplained anomaly logged around its operations."""
    operations = evidence.operations_at(records[cause.anomalies[0]].operations)
    nodes = [*dict.fromkeys(op.node for op in operations if op.node)]
    return msgspec.structs.replace(cause, log_lines=unusual_lines(nodes, [op.span_ns for op in operations], evidence))


def _explain_each(
    positions: Iterable[int],
    explain: Callable[[StoredAnomaly], Cause | None],
    records: Sequence[StoredAnomaly],
    found: Found,
) -> list[int]:
    """Adds the causes that `explain` finds to `found`, and returns the positions of the anomalies that remain
    unexplained.
    """
    remaining = []
    for position in positions:
        if (cause := explain(records[position])) is None:
            remaining.append(position)
        else:
            found.setdefault(cause.rule, []).append((position, cause))
    return remaining


def _attribute_remaining(remaining: Sequence[int], records: Sequence[StoredAnomaly], found: Found) -> Sequence[int]:
    """Attributes unexplained anomalies to a known cause that corrupts state or explains anomalies of the same kind.

    Returns those still unexplained.
    """
    for rule in sorted(found, key=lambda rule: -len(found[rule])):
        kinds = {records[position].kind for position, _ in found[rule]}
        same = {position for position in remaining if rule in SPREADING or records[position].kind in kinds}
        found[rule] += [(position, found[rule][0][1]) for position in sorted(same)]
        remaining = [position for position in remaining if position not in same]
    return remaining


class _Search:
    def __init__(self, evidence: Evidence) -> None:
        self._evidence = evidence
        self._node_violations = (Losses(evidence), Elections(evidence))
        """Node-level violations, to which all later client-visible anomalies are attributed."""

    def why(self, anomaly: StoredAnomaly) -> Cause | None:
        involved = self._evidence.operations_at(anomaly.operations)
        for detector in self._node_violations:
            if (cause := detector.explain(involved)) is not None:
                return cause
        candidates = (rule(op, self._evidence.about([op])) for rule in RULES for op in reversed(involved))
        return next(filter(None, candidates), None) or aborted_but_applied(anomaly.kind, involved)


def _merge(found: Sequence[tuple[int, Cause]], anomalies: Sequence[StoredAnomaly]) -> Cause:
    """Merges the causes of several anomalies, keeping the clearest sentence."""
    ordered = sorted(found, key=lambda each: _clearness(each[0], each[1], anomalies[each[0]]))
    return msgspec.structs.replace(ordered[0][1], anomalies=tuple(position for position, _ in ordered))


def _clearness(position: int, cause: Cause, anomaly: StoredAnomaly) -> tuple[int, bool, int, int]:
    """Returns a sort key that ranks anomalies by clarity: those with all cited operations first, then those about
    values rather than log indexes, then smaller ones.
    """
    operations = anomaly.operations
    cited = {claim.operation for claim in cause.claims if claim.fact not in _ASIDES} - {None}
    missing = len(cited - {*operations}) if cited else 1
    return missing, is_about_indexes(anomaly) or not operations, len(operations), position
