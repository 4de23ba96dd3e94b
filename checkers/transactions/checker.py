"""The list-append and rw-register checkers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TypeAlias

import msgspec
import numpy as np

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.transactions import (
    list_edges,
    list_findings,
    register_edges,
    register_findings,
)
from raftstorm.checkers.transactions.cycles import Cycles, find
from raftstorm.checkers.transactions.explain import EdgeExplainer, explain
from raftstorm.checkers.transactions.findings import Finding
from raftstorm.checkers.transactions.graph import Edges
from raftstorm.checkers.transactions.isolation_levels import (
    canonical_model,
    implies,
    not_ruled_out,
    partly_forbidden,
    ruled_out,
    weakest,
)
from raftstorm.checkers.transactions.isolation_proof import prove
from raftstorm.checkers.transactions.list_version_order import Lists
from raftstorm.checkers.transactions.register_version_order import Registers
from raftstorm.checkers.transactions.transaction_table import FAIL, INFO, OK, Table, Writers, tabulate
from raftstorm.checkers.verdict import NOT_PROVEN, Result, Verdict

Versions: TypeAlias = Lists | Registers


@dataclass(frozen=True)
class ListAppend:
    """Checks transactions of `["append", key, element]` and `["r", key, null]` steps.

    Elements must be unique per key. `expected` is the expected isolation level. Anomalies that it allows are reported
    in `details["beside"]`.
    """

    expected: str = "strict-serializable"
    name: str = "list-append"

    def check(self, recording: Recording, budget: Budget) -> Result:
        """Checks the history. Raises NotOfModel for unsupported operations and ValueError for an unknown level."""
        expected = canonical_model(self.expected)
        table = tabulate(recording.history.operations, "append")
        lists = Lists(table)
        if (reason := _written_twice(table, lists.writers, "appended")) is not None:
            return _unknown(self.name, table, expected, reason)
        budget.spend()
        findings = list_findings.find(lists)
        budget.spend()
        edges = Edges(table.size)
        list_edges.add_edges(edges, lists)
        cycles_found = find(edges, table, lists.happened, budget)
        orders = ["every read shows the order of the elements before it"]
        return _result(
            self.name, expected, lists, findings, cycles_found, partial(list_edges.explain_edge, lists), orders, budget
        )


@dataclass(frozen=True)
class RwRegister:
    """Checks transactions of `["w", key, value]` and `["r", key, null]` steps.

    Values must be unique per key and not null. Setting `sequential_keys` or `linearizable_keys` to False disables
    inferring version order from process order or real time; a level that includes that order is then not proven.
    """

    expected: str = "strict-serializable"
    sequential_keys: bool | None = None
    linearizable_keys: bool | None = None
    name: str = "rw-register"

    def check(self, recording: Recording, budget: Budget) -> Result:
        """Checks the history. Raises NotOfModel for unsupported operations and ValueError for an unknown level."""
        expected = canonical_model(self.expected)
        table = tabulate(recording.history.operations, "w")
        registers = Registers(table)
        reason = _written_twice(table, registers.writers, "written")
        if registers.null_written is not None:
            reason = "null is written, which cannot be distinguished from the initial state"
        if reason is not None:
            return _unknown(self.name, table, expected, reason)
        budget.spend()
        by_process, by_realtime = self.sequential_keys is not False, self.linearizable_keys is not False
        findings = register_findings.find(registers)
        budget.spend()
        edges = Edges(table.size)
        register_edges.add_edges(edges, registers, by_process=by_process, by_realtime=by_realtime)
        cycles_found = find(edges, table, registers.happened, budget)
        orders = ["initial state", "writes follow reads", "other reads of the transaction"]
        orders += ["process order"] * by_process + ["real time"] * by_realtime
        explain_edge = partial(register_edges.explain_edge, registers)
        ignores_order = (
            not by_realtime
            if implies(expected, "strong-snapshot-isolation")
            else (not by_process and implies(expected, "strong-session-read-atomic"))
        )
        gap = "sequential_keys or linearizable_keys is off" if ignores_order else None
        return _result(self.name, expected, registers, findings, cycles_found, explain_edge, orders, budget, gap)


def _written_twice(table: Table, writers: Writers, verb: str) -> str | None:
    if writers.twice is None:
        return None
    _, key, value = table.steps[writers.twice[0]]
    first, second = (table.operations[table.txn[step]].invoked for step in writers.twice)
    shown = msgspec.json.encode([key, value]).decode()[:100]
    return f"[key, value] {shown} is {verb} twice (events {first} and {second}), so reads cannot identify the writer"


def _unknown(name: str, table: Table, expected: str, reason: str) -> Result:
    return Result(
        checker=name,
        verdict=Verdict.UNKNOWN,
        reason=reason,
        operations=table.size,
        details={"promised": expected, "promise": _describe_guarantee(expected)},
    )


def _describe_guarantee(model: str) -> str:
    return f"Transactions are {model}." if model.endswith("serializable") else f"Transactions satisfy {model}."


def _result(
    name: str,
    expected: str,
    versions: Versions,
    findings: Sequence[Finding],
    cycles_found: Cycles,
    explain_edge: EdgeExplainer,
    orders: Sequence[str],
    budget: Budget,
    gap: str | None = None,
) -> Result:
    """Builds the result.

    If the dependency graph allows the isolation level, this also tries to prove the level, unless `gap` gives a reason
    not to.
    """
    counts = {found.kind: found.count for found in findings} | cycles_found.count
    anomalies = [anomaly for found in findings for anomaly in found.examples]
    anomalies += [
        explain(each, versions.table, explain_edge) for group in cycles_found.examples.values() for each in group
    ]
    violations = [anomaly for anomaly in anomalies if expected in ruled_out([anomaly.kind])]
    allowed = [anomaly for anomaly in anomalies if expected not in ruled_out([anomaly.kind])]
    undecided = sorted(kind for kind in cycles_found.incomplete if expected in ruled_out([kind]))
    reasons = [_search_limit_reason(undecided)] * bool(undecided) + [
        _undecided_reason(expected, each) for each in partly_forbidden(expected, counts)
    ]
    if not (violations or reasons or gap):
        counterexample, gap = prove(expected, versions, {*counts, *cycles_found.incomplete}, budget)
        if counterexample is not None:
            violations.append(counterexample)
            counts[counterexample.kind] = 1
    if gap is None and versions.table.conditional:
        gap = f"the conditions of {versions.table.conditional:,} committed transactions were not evaluated"
    verdict = Verdict.INVALID if violations else Verdict.UNKNOWN if reasons else Verdict.VALID
    unproven = verdict is Verdict.VALID and gap is not None
    method = f"{NOT_PROVEN}: {gap}; checked" if unproven else "dependency graph and version orders, checked"
    return Result(
        checker=name,
        verdict=verdict,
        anomalies=violations,
        reason="; ".join(reasons) if verdict is Verdict.UNKNOWN else None,
        algorithm=f"{method} against {expected}{_summarize_anomalies(counts)}",
        operations=versions.table.size,
        details={
            "promised": expected,
            "promise": _describe_guarantee(expected),
            "proven": verdict is not Verdict.UNKNOWN and not unproven,
            "anomalies": counts,
            "ruled_out": sorted(ruled_out(counts)),
            "weakest_ruled_out": sorted(weakest(ruled_out(counts))),
            "strongest_not_ruled_out": sorted(not_ruled_out(counts)),
            "orders_of_versions": list(orders),
            "transactions": _outcomes(versions.table),
            "unknown_that_happened": int((versions.happened & (versions.table.outcome == INFO)).sum()),
            "beside": [msgspec.to_builtins(anomaly) for anomaly in allowed],
        },
    )


def _outcomes(table: Table) -> dict[str, int]:
    counts = np.bincount(table.outcome, minlength=INFO + 1).tolist()
    return {"ok": counts[OK], "fail": counts[FAIL], "info": counts[INFO]}


def _summarize_anomalies(counts: Mapping[str, int]) -> str:
    """Summarizes the anomalies found and the weakest levels that they rule out."""
    models = weakest(ruled_out(counts))
    return f" ({', '.join(counts)} found, which rules out {', '.join(sorted(models))})" if models else ""


def _undecided_reason(expected: str, kind: str) -> str:
    return f"{kind} was found, and {expected} forbids only some such cycles, which are not distinguished"


def _search_limit_reason(kinds: Sequence[str]) -> str:
    return f"the search for {', '.join(kinds)} reached its limit"
