"""Describes a violation that an exact algorithm found: a cycle, or else reads that no order of the writes satisfies.

Each transaction has `width` nodes in the graph (precedence.py), such as its start and its commit, which INTERNAL edges
join. The other edges are dependencies: wr (a write, then a read of it), rw (a read, then the write that replaced the
value), ww, process order and real time. An edge may have been inferred from a path, whose two ends are its `premise`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from raftstorm.checkers.counterexample import join_limited
from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.exact.decide import Violation
from raftstorm.checkers.transactions.exact.precedence import INTERNAL, Edge
from raftstorm.checkers.transactions.exact.problem import INITIAL, LEVELS, Isolation, Read
from raftstorm.checkers.transactions.findings import nodes
from raftstorm.checkers.transactions.transaction_table import Table
from raftstorm.checkers.verdict import Anomaly

MAX_LISTED: Final = 16
"""The maximum number of transactions, reads or supporting inferences in a text."""


class Counterexample:
    def __init__(self, violation: Violation, table: Table) -> None:
        self._violation, self._table = violation, table
        self._problem, self._graph = violation.problem, violation.graph
        self._has_lists = self._problem.append_order is not None
        cycle = [edge for edge in violation.cycle or () if edge.type != INTERNAL]
        first = min(range(len(cycle)), key=lambda index: cycle[index].source, default=0)
        self._cycle = cycle[first:] + cycle[:first]
        """The edges between transactions, rotated to start at the earliest. It is empty if there is no cycle."""
        self._cycle_txns = dict.fromkeys(self._txn_of(edge.source) for edge in self._cycle)
        other_txns = [txn for txn in range(self._problem.size) if txn not in self._cycle_txns]
        self._names = {txn: f"T{number}" for number, txn in enumerate([*self._cycle_txns, *other_txns], 1)}

    def to_anomaly(self) -> Anomaly:
        operations = [self._table.operations[self._problem.rows[txn]] for txn in self._names]
        drawn_nodes, proof = nodes(operations), self._graph.proof(self._cycle)
        details: dict[str, Any] = {"nodes": drawn_nodes, "minimal": self._violation.minimal}
        if self._cycle:
            edges, size = [self._edge_details(edge) for edge in self._cycle], len(self._cycle_txns)
            details |= {"nodes": drawn_nodes[:size], "edges": edges, "shown_by": drawn_nodes[size:]}
            text = f"{'; '.join(edge['text'] for edge in edges)}: T1 would come before itself"
            # The proof starts with the cycle's own edges. The rest are those from which they were inferred.
            if inferences := [self._justify(edge) for edge in proof[len(edges) :] if edge.premise]:
                text += f". This uses: {join_limited(inferences, MAX_LISTED)}"
        else:
            text = self._describe_without_cycle()
        keys = {edge.key for edge in self._cycle if edge.key is not None}
        more = f"; and {len(operations) - MAX_LISTED} more" if len(operations) > MAX_LISTED else ""
        return Anomaly(
            kind=self._kind(proof),
            text=f"{text}. {fmt.legend(operations[:MAX_LISTED])}{more}",
            operations=sorted(operation.invoked for operation in operations),
            key=self._key_name(keys.pop()) if len(keys) == 1 else None,
            details={"brief": text, **details},
        )

    def _kind(self, proof: Sequence[Edge]) -> str:
        """Returns an anomaly name that applies under every version order, so that no level is ruled out wrongly."""
        level = LEVELS[self._violation.model]
        suffix = level.order  # such as "-realtime"
        if level.isolation is Isolation.SNAPSHOT and self._needs_one_rw_edge_at_most(proof):
            return "G-single" + suffix
        return level.isolation.value + suffix  # the value is the anomaly that the level forbids

    def _needs_one_rw_edge_at_most(self, proof: Sequence[Edge]) -> bool:
        """Returns True if there is a cycle, and neither it nor any inference behind it uses several rw edges."""
        for edge in proof:
            allowed = 1 if edge.read is None else 0  # an inference from a read stands for an rw edge itself
            if _count_rw(self._graph.premises(edge)) > allowed:
                return False
        return bool(self._cycle) and _count_rw(self._cycle) <= 1

    def _describe_without_cycle(self) -> str:
        keys = [key for key, writers in self._problem.writers.items() if len(writers) > 1]
        reads = [self._describe_read(read) for read in self._problem.reads if read.key in self._problem.writers]
        return (
            f"every order of the writes to {', '.join(map(self._key_name, keys[:MAX_LISTED])) or 'these keys'} creates "
            f"a cycle that {self._violation.model} forbids, given these reads: {join_limited(reads, MAX_LISTED)}"
        )

    def _edge_details(self, edge: Edge) -> dict[str, Any]:
        source, target = (self._names[txn] for txn in self._ends(edge))
        key = None if edge.key is None else self._key_name(edge.key)
        return {"from": source, "to": target, "type": edge.type, "key": key, "text": self._justify(edge)}

    def _justify(self, edge: Edge) -> str:
        """Describes an ordering edge and, if it was inferred, the path from which it follows."""
        statement = self._describe_edge(edge)
        if edge.premise is None:
            return statement
        path = ", and ".join(self._describe_edge(each) for each in self._graph.premises(edge) if each.type != INTERNAL)
        first, last = (self._names[self._txn_of(node)] for node in edge.premise)
        if edge.read is None:
            return f"{statement} (writers of one key cannot overlap, and {first} began before {last} committed: {path})"
        if edge.type == "rw":
            return f"{statement} ({first} wrote the value that was read, and precedes {last}: {path})"
        return f"{statement} ({self._describe_read(edge.read)}, and comes after {first}: {path})"

    def _describe_edge(self, edge: Edge) -> str:
        source, target = self._ends(edge)
        first, second = self._names[source], self._names[target]
        if edge.type == "process":
            return f"process {self._problem.process[source]} completed {first} before it began {second}"
        if edge.key is None:  # a real-time edge
            return f"{first} had returned before {second} was invoked"
        if edge.type == "wr":
            return f"{self._describe_write(source, edge.key)}, which {second} read"
        if edge.type == "rw":
            assert edge.read is not None
            return f"{self._describe_read(edge.read)} before {self._describe_write(target, edge.key)}"
        evidence = f" ({self._describe_read(edge.read)})" if edge.read and not edge.premise else ""
        return f"{self._describe_write(source, edge.key)} before {self._describe_write(target, edge.key)}{evidence}"

    def _describe_read(self, read: Read) -> str:
        value = self._table.value_of(read.step)
        if self._has_lists:
            result = fmt.read_result(value or [])
        elif read.writer == INITIAL:
            result = f"{fmt.value(value)} (its initial state)"
        else:
            result = fmt.value(value)
        return f"{self._names[read.txn]} read {self._key_name(read.key)} as {result}"

    def _describe_write(self, txn: int, key: int) -> str:
        table, row = self._table, self._problem.rows[txn]
        steps = range(table.first[row], table.first[row + 1])
        last_write = next(step for step in steps if table.final[step] and table.key[step] == key)
        value = fmt.value(table.value_of(last_write))
        name = self._key_name(key)
        action = f"appended {value} to {name}" if self._has_lists else f"set {name} to {value}"
        return f"{self._names[txn]} {action}"

    def _key_name(self, key: int) -> str:
        return fmt.name(self._table.keys[key])

    def _ends(self, edge: Edge) -> tuple[int, int]:
        """Returns the transactions that an edge connects."""
        return self._txn_of(edge.source), self._txn_of(edge.target)

    def _txn_of(self, node: int) -> int:
        return node // self._graph.width


def _count_rw(path: Iterable[Edge]) -> int:
    return sum(1 for edge in path if edge.type == "rw")
