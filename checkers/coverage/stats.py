"""Counts operations and latencies, and checks that enough operations succeeded.

A run in which no compare-and-set succeeded has not tested compare-and-set, so its verdict is unknown.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.cluster.responses import is_served
from raftstorm.checkers.events import NOT_LEADER, EventType
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.operations.operation import Table
from raftstorm.checkers.operations.selection import select, tally
from raftstorm.checkers.verdict import Result, Verdict

COMPLETIONS = (EventType.OK, EventType.FAIL, EventType.INFO)


def _why_none_succeeded(operations: Iterable[Operation]) -> str:
    """Quotes an error if every operation had one, since a longer run would then not help. A follower's says least."""
    errors = Counter(op.completion.error for op in operations if op.completion)
    if not (errors and all(errors)):
        return ""
    telling = max(errors, key=lambda error: (not str(error).startswith(NOT_LEADER), errors[error]))
    return f", with errors such as {telling!s:.120}"


@dataclass(frozen=True)
class Statistics:
    """Counts operations, and requires at least `minimum[f]` successful operations of each type `f`."""

    minimum: Mapping[str, int] = field(default_factory=dict)
    name: str = "statistics"

    def check(self, recording: Recording, budget: Budget) -> Result:
        operations = recording.history.operations
        counts = count(operations)
        shortfalls = [
            f"too few successful {f} operations ({counts.get(f, {}).get('ok', 0)} of the {least} needed)"
            + _why_none_succeeded(op for op in operations if op.f == f)
            for f, least in self.minimum.items()
            if counts.get(f, {}).get("ok", 0) < least
        ]
        return Result(
            checker=self.name,
            verdict=Verdict.UNKNOWN if shortfalls else Verdict.VALID,
            reason="; ".join(shortfalls) or None,
            operations=len(operations),
            details={"by_f": counts, "errors": errors(operations), "minimum": dict(self.minimum)},
        )


def waive_minimums(results: Iterable[Result], history: History, scripted: int) -> None:
    """A script of requests needs no minimum of successes, but the server must have answered all its operations."""
    for result in (each for each in results if scripted and {"by_f", "minimum"} <= each.details.keys()):
        missing = scripted - sum(map(is_served, history.operations[:scripted]))
        result.verdict, result.details["minimum"] = Verdict.UNKNOWN if missing else Verdict.VALID, {}
        result.reason = f"{missing} of the script's operations neither succeeded nor were refused" if missing else None


def require_success(result: Result, history: History) -> Result:
    """Makes the result unknown if operations were attempted, none succeeded, and no anomaly was found."""
    if result.verdict is not Verdict.INVALID and history.operations and not counts(history)["ok"]:
        result.verdict = Verdict.UNKNOWN
        result.reason = "no operation is known to have succeeded, so there is nothing to check"
    return result


def counts(history: History) -> dict[str, int]:
    """Counts operations by outcome. Those that never completed count as info."""
    operations = history.operations
    by_outcome = tally(operations, attrgetter("outcome"))
    return {"total": len(operations), **{outcome.value: by_outcome[outcome] for outcome in COMPLETIONS}}


def count(operations: Iterable[Operation]) -> dict[str, dict[str, int]]:
    """Counts operations by name and outcome."""
    found = tally(operations, attrgetter("f", "outcome"))
    return {f: {outcome.value: found[f, outcome] for outcome in COMPLETIONS} for f in sorted({f for f, _ in found})}


def errors(operations: Iterable[Operation], limit: int = 20) -> dict[str, int]:
    """Counts the most frequent error codes."""
    reasons = tally(select(operations, lambda op: op.outcome is not EventType.OK), _reason)
    return dict(reasons.most_common(limit))


def _reason(operation: Operation) -> str:
    completion = operation.completion
    if completion is None:
        return "info: no completion"
    return f"{completion.type.value}: {(completion.error or 'no reason given').split(':')[0]}"


def quantiles(values_ns: Any) -> dict[str, Any]:
    """Returns the count, and p50, p95, p99 and the maximum in milliseconds (nearest rank)."""
    ordered = values_ns.copy()
    ordered.sort()

    def at(rank: int) -> float:
        return round(int(ordered[min(len(ordered) - 1, rank)]) / 1e6, 3)

    ranks = {"p50_ms": 0.50, "p95_ms": 0.95, "p99_ms": 0.99, "max_ms": 1.0}
    return {"count": len(ordered), **{name: at(int(share * len(ordered))) for name, share in ranks.items()}}


def latencies(operations: Iterable[Operation]) -> list[dict[str, Any]]:
    """Returns the latency quantiles of successful operations, by name and read mode."""
    durations = operations.durations_ns() if isinstance(operations, Table) else _durations_ns(operations)
    return [
        {"f": f, "read": read, **quantiles(values)}
        for (f, read), values in sorted(durations.items(), key=lambda item: (item[0][0], item[0][1] or ""))
    ]


def _durations_ns(operations: Iterable[Operation]) -> Mapping[tuple[str, str | None], list[int]]:
    durations: dict[tuple[str, str | None], list[int]] = {}
    for operation in operations:
        if operation.outcome is EventType.OK and operation.completion is not None:
            key = (operation.f, operation.invoke.read)
            durations.setdefault(key, []).append(operation.completion.time - operation.invoke.time)
    return durations
