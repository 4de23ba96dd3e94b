"""The list-append and rw-register checkers. Both take the same steps:

1. If a value is written twice, drop the steps that would leave a read's writer unclear (repeated_writes.py).
2. Infer the order of each key's versions, and find the anomalies that are not cycles. Build the dependency graph.
3. Search the graph for cycles, and compare all anomalies with the expected isolation level (`_decide`).
4. If none violates it, try to prove the level with the algorithms in exact/ (`prove`).

Without a violation, the result can fall short of a proof in two ways. The verdict is *unknown* if a check that normally
finishes did not, or if reads had to be dropped. It is valid but *unproven* if all of those checks passed, and only the
exact proof is missing.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, TypeAlias

import msgspec
import numpy as np

from raftstorm.checkers.checker import Budget, OutOfTime, Recording
from raftstorm.checkers.explaining import explained
from raftstorm.checkers.isolation_levels import (
    canonical_model,
    implies,
    not_ruled_out,
    partly_forbidden,
    ruled_out,
    strongest,
    weakest,
)
from raftstorm.checkers.transactions import list_edges, list_findings, register_edges, register_findings
from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.cycles import classify, find
from raftstorm.checkers.transactions.exact.counterexample import Counterexample
from raftstorm.checkers.transactions.exact.decide import SearchLimit, minimize, refute
from raftstorm.checkers.transactions.exact.problem import LEVELS, TooLarge, build_problem
from raftstorm.checkers.transactions.explain import EdgeExplainer, explain
from raftstorm.checkers.transactions.findings import AnomalyCount, ignored_conditions
from raftstorm.checkers.transactions.graph import Edges
from raftstorm.checkers.transactions.list_version_order import Lists
from raftstorm.checkers.transactions.register_version_order import Registers
from raftstorm.checkers.transactions.repeated_writes import reduce_repeats
from raftstorm.checkers.transactions.transaction_table import FAIL, INFO, OK, Table, tabulate
from raftstorm.checkers.verdict import NOT_PROVEN, Anomaly, Result, Verdict

Versions: TypeAlias = Lists | Registers


@dataclass(frozen=True)
class _Analysis:
    """What the reads of a history reveal, before any level is considered."""

    versions: Versions
    findings: Sequence[AnomalyCount]
    edges: Edges
    explain_edge: EdgeExplainer
    orders: Sequence[str]
    """The kinds of evidence from which the order of versions was inferred."""
    dropped_reads: str | None
    """Describes the reads that were left out because they do not identify their writer, if any."""
    reason_to_skip_proof: str | None = None


@dataclass(frozen=True)
class ListAppend:
    """Checks transactions of `["append", key, element]` and `["r", key, null]` steps.

    `expected` is the expected isolation level. Anomalies that it allows are reported in `details["beside"]`. With
    `find_strongest`, `details["held"]` lists the strongest levels that can be proven, which takes further checks.
    """

    expected: str = "strict-serializable"
    name: str = "list-append"
    find_strongest: bool = False

    def check(self, recording: Recording, budget: Budget) -> Result:
        """Checks the history. Raises ModelMismatch for unsupported operations and ValueError for an unknown level."""
        expected = canonical_model(self.expected)
        lists = Lists(tabulate(recording.history.operations, "append"))
        dropped_reads = None
        if lists.writers.repeated:
            table, dropped_reads = reduce_repeats(
                lists.table, lists=True, initial=None, dirty_reads=_allows_dirty_reads(expected)
            )
            lists = Lists(table)
        budget.spend()
        findings = [*list_findings.find(lists), *ignored_conditions(lists.table)]
        budget.spend()
        edges = Edges(lists.table.size)
        list_edges.add_edges(edges, lists)
        orders = ["every read shows the order of the elements before it"]
        analysis = _Analysis(lists, findings, edges, partial(list_edges.explain_edge, lists), orders, dropped_reads)
        return _result(self, expected, analysis, budget)


@dataclass(frozen=True)
class RwRegister:
    """Checks transactions of `["w", key, value]` and `["r", key, null]` steps, like ListAppend.

    Every key starts with `initial`. Setting `sequential_keys` or `linearizable_keys` to False disables inferring
    version order from process order or real time; a level that includes that order is then not proven.
    """

    expected: str = "strict-serializable"
    sequential_keys: bool | None = None
    linearizable_keys: bool | None = None
    name: str = "rw-register"
    find_strongest: bool = False
    initial: Any = None

    def check(self, recording: Recording, budget: Budget) -> Result:
        """Checks the history. Raises ModelMismatch for unsupported operations and ValueError for an unknown level."""
        expected = canonical_model(self.expected)
        registers = Registers(tabulate(recording.history.operations, "w"), self.initial)
        dropped_reads = None
        if registers.repeated:
            table, dropped_reads = reduce_repeats(
                registers.table, lists=False, initial=self.initial, dirty_reads=_allows_dirty_reads(expected)
            )
            registers = Registers(table, self.initial)
        budget.spend()
        result = _result(self, expected, self._analyze(registers, expected, dropped_reads, budget), budget)
        if hint := _initial_value_hint(registers):
            result.details["remark"] = hint
        return result

    def _analyze(self, registers: Registers, expected: str, dropped_reads: str | None, budget: Budget) -> _Analysis:
        findings = [*register_findings.find(registers), *([] if self.initial else ignored_conditions(registers.table))]
        budget.spend()
        by_process = self.sequential_keys is not False
        by_realtime = self.linearizable_keys is not False
        edges = Edges(registers.table.size)
        register_edges.add_edges(edges, registers, by_process=by_process, by_realtime=by_realtime)
        orders = ["initial state", "writes follow reads", "other reads of the transaction"]
        if by_process:
            orders.append("process order")
        if by_realtime:
            orders.append("real time")
        explain_edge = partial(register_edges.explain_edge, registers)
        lacks_order = _lacks_required_order(expected, by_process=by_process, by_realtime=by_realtime)
        unproven_reason = "sequential_keys or linearizable_keys is off" if lacks_order else None
        return _Analysis(registers, findings, edges, explain_edge, orders, dropped_reads, unproven_reason)


def _lacks_required_order(level: str, *, by_process: bool, by_realtime: bool) -> bool:
    """Returns True if a level includes real-time or process order, but versions are not ordered by it."""
    if implies(level, "strong-snapshot-isolation"):
        return not by_realtime
    return implies(level, "strong-session-read-atomic") and not by_process


def _allows_dirty_reads(level: str) -> bool:
    return not implies(level, "read-committed")


def _initial_value_hint(registers: Registers) -> str | None:
    """Suggests --initial if no read returns the initial value and all unwritten values are the same."""
    if registers.initial.any():
        return None
    reads_without_writer = registers.reads[registers.writer < 0].tolist()
    values = {fmt.value(registers.table.value_of(step)) for step in reads_without_writer}
    if len(values) != 1:
        return None
    [value] = values
    return f"{value} is read but never written. If every key starts with it, add --initial {shlex.quote(value)}."


class Proof(NamedTuple):
    """The result of trying to prove an isolation level. At most one field is set, and none if the level holds."""

    counterexample: Anomaly | None = None
    gap: str | None = None
    """Why the level is unproven, although every polynomial check passed. The verdict stays valid."""
    unfinished: str | None = None
    """Why a polynomial check did not finish, which makes the verdict unknown."""


@dataclass(frozen=True)
class _Decision:
    """Whether a history satisfies the expected level."""

    violations: list[Anomaly]
    allowed: list[Anomaly]
    """The anomalies that only stronger levels forbid."""
    counts: dict[str, int]
    """The number of anomalies of each kind."""
    possible: set[str]
    """The kinds of anomaly that were found, or whose search was cut short."""
    unknown_reasons: list[str]
    """Why the verdict is unknown, unless there are violations."""
    unproven_reason: str | None
    """Why a valid verdict is not a proof."""

    @property
    def verdict(self) -> Verdict:
        if self.violations:
            return Verdict.INVALID
        return Verdict.UNKNOWN if self.unknown_reasons else Verdict.VALID

    @property
    def is_unproven_pass(self) -> bool:
        return self.verdict is Verdict.VALID and self.unproven_reason is not None

    @property
    def is_proven_pass(self) -> bool:
        return self.verdict is Verdict.VALID and self.unproven_reason is None


def _decide(expected: str, analysis: _Analysis, budget: Budget) -> _Decision:
    """Searches the graph for cycles and, if it allows the expected level, tries to prove that level."""
    table = analysis.versions.table
    anomalies, counts, unfinished_kinds = _search_graph(analysis, budget)
    violations = [anomaly for anomaly in anomalies if expected in ruled_out([anomaly.kind])]
    allowed = [anomaly for anomaly in anomalies if expected not in ruled_out([anomaly.kind])]
    unknown_reasons = _undecided_reasons(expected, counts, unfinished_kinds)

    unproven_reason = None
    if not violations and not unknown_reasons:
        if analysis.reason_to_skip_proof:
            proof = Proof(gap=analysis.reason_to_skip_proof)
        else:
            proof = prove(expected, analysis.versions, {*counts, *unfinished_kinds}, budget)
        if proof.counterexample is not None:
            violations.append(proof.counterexample)
            counts[proof.counterexample.kind] = 1
        elif proof.unfinished:
            unknown_reasons.append(proof.unfinished)
        elif proof.gap:
            unproven_reason = proof.gap
        elif table.conditional:
            unproven_reason = f"the conditions of {table.conditional:,} committed transactions were not evaluated"
    if unproven_reason:
        budget.spend()  # raises if the time ran out, because the proof might then have found a violation
    if analysis.dropped_reads:
        unknown_reasons.append(analysis.dropped_reads)
    return _Decision(violations, allowed, counts, {*counts, *unfinished_kinds}, unknown_reasons, unproven_reason)


def _search_graph(analysis: _Analysis, budget: Budget) -> tuple[list[Anomaly], dict[str, int], Collection[str]]:
    """Returns examples of all anomalies, their numbers by kind, and the kinds whose search was cut short."""
    table = analysis.versions.table
    cycles = find(analysis.edges, table, analysis.versions.happened, budget)
    counts = {finding.kind: finding.count for finding in analysis.findings} | cycles.count
    anomalies = [anomaly for finding in analysis.findings for anomaly in finding.examples]
    for examples in cycles.examples.values():
        for cycle in examples:
            describe = partial(explain, cycle, table, analysis.explain_edge)
            anomalies.append(explained(describe, classify(cycle), (table.operations[txn] for txn in cycle.txns)))
    return anomalies, counts, cycles.incomplete


def _undecided_reasons(expected: str, found: Collection[str], incomplete: Collection[str]) -> list[str]:
    undecided = sorted(kind for kind in incomplete if expected in ruled_out([kind]))
    unfinished = [f"the search for {', '.join(undecided)} reached its limit"] if undecided else []
    return unfinished + [
        f"{kind} was found, and {expected} forbids only some such cycles, which are not distinguished"
        for kind in partly_forbidden(expected, found)
    ]


def _decided_by_graph(versions: Lists | Registers) -> list[str]:
    """Returns the isolation levels that an acyclic dependency graph proves by itself.

    These are the levels that ignore rw edges, and for lists also the others, because only unread list versions are
    unordered.
    """
    prefixes = ("", "strong-session-", "strong-")
    levels = [f"{prefix}read-committed" for prefix in prefixes]
    if isinstance(versions, Lists):
        return [*levels, "serializable", "strong-session-serializable", "strict-serializable"]
    return [*levels, *(f"{prefix}read-uncommitted" for prefix in prefixes)]


def prove(model: str, versions: Lists | Registers, anomalies: Collection[str], budget: Budget) -> Proof:
    """Proves or refutes an isolation level. Raises OutOfTime if the time limit is reached first.

    `anomalies` are the kinds that the dependency graph has or may have, none of which the level forbids.
    """
    excluded = ruled_out(anomalies)
    if any(implies(name, model) and name not in excluded for name in _decided_by_graph(versions)):
        return Proof()
    no_algorithm = Proof(gap=f"there is no exact algorithm for {model}, and no stronger level was proven")
    target = next(name for name in LEVELS if implies(name, model))  # the weakest sufficient level with an algorithm
    if target in excluded:
        return no_algorithm
    problem = build_problem(versions)
    try:
        txns = refute(problem, LEVELS[target], budget)
    except TooLarge:
        return Proof(unfinished=f"{problem.size:,} transactions are too many to decide {target}: check a shorter run")
    except SearchLimit:
        return Proof(gap="the search for a valid order reached its limit")
    if txns is None:
        return Proof()
    anomaly = explained(
        lambda: Counterexample(minimize(problem, target, txns, budget), versions.table).to_anomaly(),
        LEVELS[target].isolation.value + LEVELS[target].order,  # the anomaly that the level forbids
        (versions.table.operations[problem.rows[txn]] for txn in txns),
    )
    # A counterexample to the stronger target level need not refute the level that was asked for.
    return Proof(anomaly) if model in ruled_out([anomaly.kind]) else no_algorithm


def _result(checker: ListAppend | RwRegister, expected: str, analysis: _Analysis, budget: Budget) -> Result:
    decision = _decide(expected, analysis, budget)
    details = _details(expected, analysis, decision)
    if checker.find_strongest:
        details["held"] = _levels_that_hold(expected, analysis, decision, budget)
        details["held_proven"] = True
    if decision.is_unproven_pass:
        algorithm = f"{NOT_PROVEN}: {decision.unproven_reason}; checked against {expected}"
    else:
        algorithm = f"dependency graph and version orders, checked against {expected}"
    return Result(
        checker=checker.name,
        verdict=decision.verdict,
        anomalies=decision.violations,
        reason="; ".join(decision.unknown_reasons) if decision.verdict is Verdict.UNKNOWN else None,
        algorithm=algorithm + _summarize_anomalies(decision.counts),
        operations=analysis.versions.table.size,
        details=details,
    )


def _details(expected: str, analysis: _Analysis, decision: _Decision) -> dict[str, Any]:
    table = analysis.versions.table
    verb = "are" if expected.endswith("serializable") else "satisfy"
    return {
        "promised": expected,
        "promise": f"Transactions {verb} {expected}.",
        "proven": decision.verdict is Verdict.INVALID or decision.is_proven_pass,
        "anomalies": decision.counts,
        "ruled_out": sorted(ruled_out(decision.counts)),
        "weakest_ruled_out": sorted(weakest(ruled_out(decision.counts))),
        "strongest_not_ruled_out": sorted(not_ruled_out(decision.counts)),
        "beside": [msgspec.to_builtins(anomaly) for anomaly in decision.allowed],
        "orders_of_versions": list(analysis.orders),
        "transactions": _outcomes(table),
        "unknown_that_happened": int((analysis.versions.happened & (table.outcome == INFO)).sum()),
    }


def _levels_that_hold(expected: str, analysis: _Analysis, decision: _Decision, budget: Budget) -> list[str]:
    if analysis.dropped_reads or analysis.reason_to_skip_proof or analysis.versions.table.conditional:
        return []  # part of the history was not analyzed, so nothing can be proven
    proven = [expected] if decision.is_proven_pass else []
    return strongest_proven(analysis.versions, decision.possible, proven, budget)


def strongest_proven(
    versions: Lists | Registers, anomalies: Collection[str], proven: Collection[str], budget: Budget
) -> list[str]:
    """Returns the strongest levels that can be proven within the limits, given those that are `proven` already."""
    excluded = ruled_out(anomalies)
    held = {*proven, *_decided_by_graph(versions)} - excluded
    problem = None
    for name in reversed([*LEVELS]):
        is_decided = name in excluded or any(implies(level, name) for level in held)
        if budget.seconds_left() > 0 and not is_decided:
            problem = problem or build_problem(versions)
            with suppress(OutOfTime):
                if refute(problem, LEVELS[name], budget) is None:
                    held.add(name)
    return sorted(strongest(held))


def _outcomes(table: Table) -> dict[str, int]:
    counts = np.bincount(table.outcome, minlength=INFO + 1).tolist()
    return {"ok": counts[OK], "fail": counts[FAIL], "info": counts[INFO]}


def _summarize_anomalies(kinds: Collection[str]) -> str:
    """Summarizes the anomalies found and the weakest levels that they rule out."""
    models = weakest(ruled_out(kinds))
    return f" ({', '.join(kinds)} found, which rules out {', '.join(sorted(models))})" if models else ""
