"""Checks that the nodes of a system without linearizable reads agree in the end.

After healing, the harness reads each key through every node, in rounds, until the nodes agree or the time that the
system declares has passed. Those reads are marked `final`. Only the last one through each node counts, because the
earlier rounds show replicas that were still catching up. One node may have several replicas behind it, so a right
result is read several times, on new connections, and a wrong one is not read again once the time is up.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Any, Final

import msgspec

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.cluster.replica_values import ReplicaReads
from raftstorm.checkers.cluster.responses import READS_IN_A_ROW, is_write
from raftstorm.checkers.events import FINAL_RESTART, EventType
from raftstorm.checkers.formatting.operation_text import value
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.invariants.findings import Description, Findings, listing
from raftstorm.checkers.operations.canonical_json import canonical, comparable
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.operations.selection import position_of_index, select
from raftstorm.checkers.promises import CONVERGENCE
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "Once faults and writes have ended, all nodes return the same value for each key."


def is_final(op: Operation) -> bool:
    return op.invoke.final or (op.completion is not None and op.completion.final)


def settled_reads(operations: Iterable[Operation]) -> list[Operation]:
    """Returns the successful final reads that no later attempt through the same node has replaced."""
    last: dict[Hashable, Operation] = {}
    for op in select(operations, is_final):
        node = op.completion and op.completion.node
        last[op.invoked if node is None else (op.key, node)] = op  # a read without a node replaces no other
    return sorted((op for op in last.values() if op.outcome is EventType.OK), key=lambda op: op.invoked)


def convergence_time_s(history: History) -> float | None:
    """Returns the time from healing until all nodes were seen to agree, or None if they never were."""
    restart = next((event.index for event in history.nemesis if event.f == FINAL_RESTART), len(history.events))
    before = history.operations[: position_of_index(history.operations, restart)]
    final = select(before, is_final)
    first_final = next((op.invoked for op in final), restart)
    probes = select(before, lambda op: op.invoke.probe and is_write(op))
    probed = next((op.invoked for op in probes if op.invoked > first_final), restart)
    reads = settled_reads(op for op in final if op.invoked < probed)  # the probes' keys have a wait of their own
    nodes = {op.completion.node for op in final if op.completion}
    if not reads:
        return None
    for key_reads in by_key(reads).values():
        if len(key_reads) < len(nodes) or len(_by_result(key_reads)) > 1:  # a node did not answer, or they disagree
            return None
    return (max(read.done_ns for read in reads) - _healed_ns(history, reads[0])) / 1e9


@dataclass(frozen=True)
class ReplicaAgreement:
    name: str = "replica-agreement"
    judges = (CONVERGENCE,)
    limit_s: float | None = None
    """The time that the system has to converge. Results that alternate only before it make the verdict unknown."""

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings, reads = Findings(), settled_reads(recording.history.operations)
        for key, key_reads in by_key(reads).items():
            if len(groups := _by_result(key_reads)) > 1:
                text, involved = _describe(groups, _healed_ns(recording.history, key_reads[0]))
                findings.report("diverged", text, *involved, key=key)
        unknown = None if reads else "no final read succeeded"
        for other, last, waited_s in _alternations(recording.history, reads):
            text = (
                f"reads of {last.key} through {last.node} still alternated between results {waited_s:.1f} s after all "
                "faults and writes"
            )
            if self.limit_s is not None and waited_s >= self.limit_s:
                findings.report("diverged", text, other, last, key=last.key)
            unknown = unknown or text
        seconds = convergence_time_s(recording.history)
        return findings.result(self.name, GUARANTEE, operations=len(reads), unknown=unknown, converged_s=seconds)


def check_replica_reads(reads: ReplicaReads, history: History) -> Result:
    findings, operations = Findings(), by_key(history.operations) if reads.examples else {}
    for key, values in reads.examples.items():
        own = [op for op in operations.get(key, ()) if op.outcome is EventType.OK]
        updates = [op for op in own if is_write(op)]
        update = ([op for op in updates if not op.invoke.probe] or updates)[-1:]
        text = f"after {reads.waited_s:.1f} s without faults and writes, {_describe_results(values.groups())}"
        findings.report("diverged", text, *update, key=key)
    if reads.differing:
        findings.counts["diverged"] = reads.differing
    unknown = "; ".join(f"the data of {node} could not be read: {error}" for node, error in reads.errors.items())
    name = ReplicaAgreement.name
    result = findings.result(name, GUARANTEE, operations=reads.keys, unknown=unknown, limit_s=reads.limit_s)
    result.details["agreed"] = {key: sorted(values.by_node) for key, values in reads.agreed.items()}
    return msgspec.structs.replace(result, promises=ReplicaAgreement.judges)


def _alternations(history: History, settled: Sequence[Operation]) -> Iterator[tuple[Operation, Operation, float]]:
    """Finds the last results that may be luck, because reads through their node alternated with another result.

    Yields the latest read with the other result, the last read, and its seconds since all faults and writes."""
    operations = by_key(history.operations)
    for last in settled:
        own = operations[last.key]
        since_ns = max([_healed_ns(history, last), *(op.done_ns for op in own if is_write(op))])
        reads = (op for op in own if since_ns < op.invoke.time and op.invoked <= last.invoked)
        alike = [
            op
            for op in reads
            if (op.f, op.invoke.value, op.node, op.outcome) == (last.f, None, last.node, last.outcome)
        ]
        result = comparable(last.value)
        series = [len(list(same)) for _, same in groupby(comparable(op.value) == result for op in alike)]
        if len(series) > 2 and series[-1] < READS_IN_A_ROW:
            yield alike[-series[-1] - 1], last, (last.invoke.time - since_ns) / 1e9


def _by_result(reads: Sequence[Operation]) -> list[list[Operation]]:
    """Groups the reads of one key by their result, the largest group first."""
    groups: dict[Hashable, list[Operation]] = defaultdict(list)
    for read in reads:
        groups[comparable(read.value)].append(read)
    return sorted(groups.values(), key=len, reverse=True)


def _healed_ns(history: History, read: Operation) -> int:
    """Returns when the last fault before a final read ended."""
    return max((event.time for event in history.nemesis if event.index < read.invoked), default=read.invoke.time)


def _describe(groups: Sequence[Sequence[Operation]], healed_ns: int) -> Description:
    reads = [read for group in groups for read in group]
    results = _describe_results({_nodes(group): group[0].value for group in groups})
    waited_s = (min(read.invoke.time for read in reads) - healed_ns) / 1e9
    return f"{waited_s:.1f} s after all faults and writes had ended, {results}", reads


def _describe_results(results: Mapping[str, Any]) -> str:
    if not all(isinstance(result, list | tuple) for result in results.values()):
        return "; ".join(f"{nodes} returned {value(result)}" for nodes, result in results.items())
    elements = {canonical(element): element for result in results.values() for element in result}
    missing = {nodes: _missing(elements, result) for nodes, result in results.items()}
    return "; ".join(
        f"{nodes} lacked {listing(lacks)}" if lacks else f"{nodes} had every element"
        for nodes, lacks in missing.items()
    )


def _missing(elements: dict[Hashable, Any], result: Sequence[Any]) -> list[Any]:
    present = {*map(canonical, result)}
    return [element for name, element in elements.items() if name not in present]


def _nodes(reads: Sequence[Operation]) -> str:
    return " and ".join(sorted(str(read.completion and read.completion.node) for read in reads))
