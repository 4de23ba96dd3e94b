"""Proves or refutes the expected isolation level when the dependency graph has no anomaly that it forbids."""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.transactions.exact.counterexample import Counterexample
from raftstorm.checkers.transactions.exact.decide import minimize, refute
from raftstorm.checkers.transactions.exact.problem import LEVELS, build_problem
from raftstorm.checkers.transactions.isolation_levels import implies, ruled_out
from raftstorm.checkers.transactions.list_version_order import Lists
from raftstorm.checkers.transactions.register_version_order import Registers
from raftstorm.checkers.verdict import Anomaly


class Proof(NamedTuple):
    """The result of trying to prove an isolation level.

    The level holds if there is neither a counterexample nor a `gap` in the proof.
    """

    counterexample: Anomaly | None = None
    gap: str | None = None
    """Why the level was neither proven nor refuted."""


def prove(model: str, versions: Lists | Registers, anomalies: Collection[str], budget: Budget) -> Proof:
    """Proves or refutes an isolation level.

    `anomalies` are the kinds that the dependency graph has or may have, none of which the level forbids.
    """
    excluded = ruled_out(anomalies)
    if any(implies(name, model) and name not in excluded for name in _decided_by_graph(versions)):
        return Proof()
    no_algorithm = Proof(gap=f"there is no exact algorithm for {model}, and no stronger level was proven")
    target = next(name for name in LEVELS if implies(name, model))
    if target in excluded:
        return no_algorithm
    problem = build_problem(versions)
    try:
        txns = refute(problem, LEVELS[target], budget)
    except OutOfTime:
        return Proof(gap="the search for a valid order reached its limit")
    if txns is None:
        return Proof()
    anomaly = Counterexample(minimize(problem, target, txns, budget), versions.table).to_anomaly()
    return Proof(anomaly) if model in ruled_out([anomaly.kind]) else no_algorithm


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
