"""Formats verdicts, guarantees, operations and quantities as text."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import decimals_for, is_delete
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.storage.stored_verdict import (
    NOT_APPLICABLE,
    NOT_PROVEN,
    CheckerResult,
    StoredVerdict,
    decode_verdict,
)
from raftstorm.results.storage.untrusted_values import plain, shorten, show

_LINEARIZABLE: Final = "Every operation takes effect at one instant between its invocation and its response."
GUARANTEES: Final = {
    "list-append": "The transactions satisfy the isolation level (strict serializability by default).",
    "rw-register": "The transactions satisfy the isolation level (strict serializability by default).",
    "read-consistency": "Each read mode reaches the consistency level that it guarantees.",
    "linearizable": _LINEARIZABLE,
    "linearizable-writes": _LINEARIZABLE,
    "linearizable-by-index": "A read returns the state at its log index, which is at least any index reported earlier.",
    "stale-by-index": "A read returns the state at the log index that its node reports.",
    "sequential-by-index": "A read returns the state at the log index that its node reports, which never decreases.",
    "sequential-by-value": "All reads fit one order of the writes that preserves each client's program order.",
    "leader-safety": "A leader's log never shrinks, and contains everything committed before its term.",
    "election-safety": "There is at most one leader per term, terms never decrease, and a node votes once per term.",
    "state-machine-safety": "Nodes that have applied the same log index have applied the same entries.",
    "no-invented-values": "A read returns only values that were written.",
    "statistics": "Enough operations of each kind succeed for the result to be meaningful.",
    "faults": "Every requested kind of fault took effect.",
    "evidence": "All files that the run should have recorded are present.",
    "coverage": "The run reached every node, made progress, and read every acknowledged write back.",
    "raft-polls": "The nodes' status polls keep Raft's invariants.",
    "run": "The harness completed the run without errors.",
}
"""What the built-in checkers verify, by their exact names."""

SYMBOLS: Final = {
    Verdict.INVALID.value: "✗",
    Verdict.UNKNOWN.value: "?",
    NOT_PROVEN: "~",
    Verdict.VALID.value: "✓",
    NOT_APPLICABLE: "-",
}
"""The symbol of each outcome, from the most to the least severe."""


def guarantee(result: CheckerResult) -> str:
    """Describes what a checker verifies. A checker can supply its own text as details["promise"]."""
    built_in = GUARANTEES.get(result.checker.rpartition(": ")[2], "")
    return plain(result.details.get("promise", built_in) or "", 400)


def worst_first(results: Iterable[CheckerResult]) -> list[CheckerResult]:
    rank = {name: position for position, name in enumerate(SYMBOLS)}
    return sorted(results, key=lambda result: rank.get(result.outcome, rank[Verdict.UNKNOWN.value]))


def interrupted_text(interrupted: Any) -> str:
    """Returns "interrupted after 3.2 s of 30 s", or an empty string if the run was not interrupted."""
    return str(decode_verdict({"interrupted": interrupted}).interrupted or "")


def describe_verdict(verdict: StoredVerdict | None) -> tuple[str, str]:
    """Returns the verdict as a title and as a sentence."""
    if verdict is None:
        return "Not checked", "The run ended before its history was checked. This page shows what was recorded."
    results = [result for result in verdict.checkers if result.outcome != NOT_APPLICABLE]
    checkers = plural(len(results), "checker")
    suffix = f" The run was {verdict.interrupted}." if verdict.interrupted else ""
    match verdict.verdict:
        case Verdict.INVALID:
            failed = sum(result.verdict == Verdict.INVALID for result in results)
            return "Invalid", (f"{failed} of {checkers} failed." if failed else "A guarantee was violated.") + suffix
        case Verdict.UNKNOWN:
            return "Unknown", f"No anomaly was found, but the run is inconclusive.{suffix}"
        case Verdict.VALID if verdict.caveat:
            return f"Valid ({plain(verdict.caveat, 80)})", "A checker could not finish its search, as explained below."
        case Verdict.VALID:
            operations = plural(verdict.operations.total if verdict.operations else 0, "operation")
            faults = f" and {plural(verdict.effective_faults, 'fault')}" if verdict.effective_faults else ""
            return "Valid", f"{checkers} passed, over {operations}{faults}."
    return "Not checked", "verdict.json contains no recognized verdict."


def label(operation: Operation) -> str:
    """Formats an operation as its client saw it: "write 52", "read → 41", "cas 3→4 saw 7" or "read failed"."""
    text = "delete" if is_delete(operation) else f"{plain(operation.f, 20)} {value_text(operation)}".strip()
    if operation.outcome is EventType.FAIL:
        return f"{text} failed"
    return f"{text} ?" if operation.outcome is EventType.INFO else text


def value_text(operation: Operation, limit: int = 60) -> str:
    """Formats a write's argument, a read's result, or a compare-and-set as "expected→new"."""
    if operation.f == "cas" and isinstance(operation.value, list | tuple) and len(operation.value) == 2:
        expected, new = (show(part, limit) for part in operation.value)
        return f"{expected}→{new}{_actual(operation, limit)}"
    if operation.f == "read":
        return f"→ {show(operation.value, limit)}" if operation.outcome is EventType.OK else ""
    value = _last_value(operation)
    argument = operation.invoke.value
    differs = argument is not None and canonical(argument) != canonical(operation.value)  # 1 differs from true
    if differs and operation.f not in ("txn", "contains", "watch"):
        return f"{show(argument, limit)} → {show(value, limit)}"  # the response does not repeat the argument
    return _steps(value, limit) if operation.f == "txn" and _is_transaction(value) else show(value, limit)


def _is_transaction(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(step, list) and len(step) == 3 for step in value)


def _steps(value: Any, limit: int) -> str:
    """Formats a transaction as "append x 3, r y [1,2]"."""
    steps = (
        " ".join([plain(f, 20), plain(key, 20), *([] if argument is None else [show(argument)])])
        for f, key, argument in value
    )
    return shorten(", ".join(steps), limit)


def _actual(operation: Operation, limit: int) -> str:
    completion = operation.completion
    if operation.is_refusal:
        return " refused"
    if completion is None or completion.actual is msgspec.UNSET:
        return ""
    return f" saw {show(completion.actual, limit)}"


def _last_value(operation: Operation) -> Any:
    """Returns the most complete value of an operation: a transaction's from its completion, and a write's from its
    invocation.
    """
    completion = operation.completion
    done = completion is not None and completion.type is EventType.OK and completion.value is not None
    return completion.value if done and completion is not None else operation.value


def outcome_text(operation: Operation) -> str:
    if operation.completion is None:
        return "unknown: no completion was recorded"
    error = f" ({plain(operation.completion.error)})" if operation.completion.error else ""
    names = {EventType.OK: "ok", EventType.FAIL: "failed", EventType.INFO: "indeterminate"}
    return names.get(operation.outcome, "indeterminate") + error


def seconds_text(nanoseconds: int, decimals: int = 3) -> str:
    """Formats a time since the start of the run in seconds.

    Digits are truncated, because rounding could hide the order of two events.
    """
    scale = 10 ** (9 - decimals)
    seconds, rest = divmod(abs(nanoseconds) // scale, 10**decimals)
    return f"{'-' if nanoseconds < 0 else ''}{seconds}.{rest:0{decimals}d}"


def decimals_of(operations: Iterable[Operation]) -> int:
    """Returns the decimals of a second that tell the operations' invocations and responses apart."""
    return decimals_for(event.time for each in operations for event in (each.invoke, each.completion) if event)


def duration_text(nanoseconds: int) -> str:
    """Formats a duration as "340 µs", "12.3 ms" or "1.24 s"."""
    if nanoseconds >= 1_000_000_000:
        return f"{nanoseconds / 1e9:.3g} s" if nanoseconds < 100_000_000_000 else f"{nanoseconds / 1e9:.0f} s"
    if nanoseconds >= 1_000_000:
        return f"{nanoseconds / 1e6:.3g} ms"
    return f"{nanoseconds} ns" if 0 < nanoseconds < 1000 else f"{nanoseconds / 1e3:.3g} µs"
