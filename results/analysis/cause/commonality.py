"""Groups anomalies by their circumstance, and says what those of one group have in common."""

from __future__ import annotations

from collections.abc import Sequence, Set

import msgspec

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.results.analysis.cause.circumstances import DEPOSED_LEADER, LAGGING_NODE, TWO_LEADERS, Circumstance
from raftstorm.results.analysis.cause.direct_violations import is_about_indexes
from raftstorm.results.analysis.cause.disruptions import NEAR_NS
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_time
from raftstorm.results.analysis.cause.log_messages import unusual_lines
from raftstorm.results.analysis.cause.missed_writes import lost_additions
from raftstorm.results.storage.claims import UNKNOWN, Cause, Claim, cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly

Explained = Sequence[tuple[int, Circumstance]]
"""Positions of anomalies, each with its circumstance."""


def summarize(
    explained: Explained, records: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int]
) -> list[Cause]:
    """Returns one cause for each circumstance: losses first, mere lag last, and otherwise by frequency.

    `stale` has the event indexes of the stale reads."""
    failovers = [{*found.nodes} for _, found in explained if found.id == DEPOSED_LEADER]
    groups: dict[str, list[tuple[int, Circumstance]]] = {}
    for position, found in explained:
        # A deposed leader that goes on serving is also one of two leaders.
        name = DEPOSED_LEADER if found.id == TWO_LEADERS and {*found.nodes} in failovers else found.id
        groups.setdefault(name, []).append((position, found))

    def order(name: str) -> tuple[bool, bool, int]:
        return not any(found.is_loss for _, found in groups[name]), name == LAGGING_NODE, -len(groups[name])

    return [_describe(name, groups[name], records, evidence, stale) for name in sorted(groups, key=order)]


def _describe(
    name: str, group: Explained, records: Sequence[StoredAnomaly], evidence: Evidence, stale: Set[int]
) -> Cause:
    """Describes the clearest of the anomalies at the given positions, followed by what the others share with it."""
    ordered = sorted(group, key=lambda each: _clearness(each[1], records[each[0]]))
    clearest = ordered[0][1]
    example = clearest.subject
    # Checkers report only a few counterexamples, so the counts come from the whole history.
    if clearest.is_loss:
        shared = _shared(example, lost_additions(example, evidence), "lost-writes", "lost writes", "were acknowledged")
    else:
        own = [read for read in evidence.operations_at(stale) if read.node == example.node]
        shared = _shared(example, own, "stale-reads", f"stale reads on {example.node}", "completed")
    # The read that reveals a loss may come much later, and an election much earlier.
    moments = [example.span_ns]
    cited = {claim.fault for claim in clearest.claims if claim.fault}
    moments += [(fault.from_ns, fault.to_ns(evidence.end_ns)) for fault in evidence.faults if fault.id in cited]
    return msgspec.structs.replace(
        cause(UNKNOWN, [*clearest.claims, *shared]),
        anomalies=tuple(position for position, _ in ordered),
        circumstance=name,
        log_lines=unusual_lines(clearest.nodes, moments, evidence),
    )


def _clearness(found: Circumstance, anomaly: StoredAnomaly) -> tuple[bool | int, ...]:
    """Prefers proven losses, values to log indexes, and small anomalies that contain the operation described."""
    return (
        not found.is_loss,
        is_about_indexes(anomaly),
        found.subject.outcome is not EventType.OK or found.subject.invoked not in anomaly.operations,
        found.subject.node not in found.nodes[:1],
        len(anomaly.operations),
    )


def _shared(example: Operation, operations: Sequence[Operation], fact: str, noun: str, verb: str) -> list[Claim]:
    """Returns a claim about the operations that completed in one burst with the example, if it is one of them."""
    bursts: list[list[Operation]] = []
    for operation in sorted(operations, key=lambda each: each.done_ns):
        if not bursts or operation.done_ns - bursts[-1][-1].done_ns > NEAR_NS:
            bursts.append([])
        bursts[-1].append(operation)
    burst = next((each for each in bursts if example in each), [])
    if len(burst) < 2:
        return []
    begin, end = burst[0].done_ns, burst[-1].done_ns
    count = f"All {len(burst):,}" if len(bursts) == 1 else f"{len(burst):,} of {len(operations):,}"
    node = example.node if len({op.node for op in burst}) == 1 else None
    where = f" on {node}" if node and fact == "lost-writes" else ""
    first, last = format_time(begin), format_time(end)
    when = f"at {first}" if first == last else f"between {first} and {last}"
    text = f". {count} {noun} {verb}{where} {when}"
    return [Claim(text=text, fact=fact, count=len(burst), node=node, time=begin, until=end)]
