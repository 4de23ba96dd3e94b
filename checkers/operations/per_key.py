"""Splits a history by key, and combines the results of checking each key.

Linearizability is compositional (Herlihy and Wing, "Linearizability: A Correctness Condition for Concurrent Objects",
1990, section 3.1): a history is linearizable exactly if each object's part of it is.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import Table
from raftstorm.checkers.verdict import Anomaly, Result, Verdict, merge


class KeyOutcome(Protocol):
    """The result for one key, either valid or invalid."""

    @property
    def verdict(self) -> Verdict: ...

    @property
    def algorithm(self) -> str: ...

    @property
    def why(self) -> str:
        """The reason this algorithm was chosen."""

    @property
    def operations(self) -> int:
        """The number of operations checked."""

    @property
    def witness(self) -> Sequence[int] | None:
        """For a valid key, the invocation indexes in linearization order."""

    @property
    def anomalies(self) -> Sequence[Anomaly]: ...


@dataclass(frozen=True)
class KeyResult:
    """The verdict for one key, with a witness if it is valid and an anomaly if not.

    A drain occurs in `witness` once per dequeue, with the last occurrence standing for all remaining ones.
    """

    verdict: Verdict
    algorithm: str
    why: str
    operations: int
    witness: Sequence[int] | None = None
    anomalies: Sequence[Anomaly] = ()


class Certified(Result, kw_only=True, dict=True):
    """A result that includes a linearization of each valid key for tests to verify.

    The linearizations are neither stored nor pickled.
    """

    @property
    def valid_keys(self) -> Mapping[str | None, KeyOutcome]:
        found: Mapping[str | None, KeyOutcome] = self.__dict__.get("_valid", {})
        return found

    @property
    def witnesses(self) -> Mapping[str | None, Sequence[int]]:
        """Maps each valid key to its invocation indexes in linearization order."""
        return {
            key: witness for key, key_result in self.valid_keys.items() if (witness := key_result.witness) is not None
        }


def by_key(operations: Sequence[Operation]) -> Mapping[str | None, Sequence[Operation]]:
    """Groups operations by key, keeping their order."""
    if isinstance(operations, Table):
        return operations.by_key()
    keys: dict[str | None, list[Operation]] = {}
    for operation in operations:
        keys.setdefault(operation.key, []).append(operation)
    return keys


def check_each_key(
    check: Callable[..., KeyResult], keys: Mapping[str | None, Sequence[Operation]], initial: Any, budget: Budget
) -> dict[str | None, KeyResult | None]:
    """Runs `check(operations, initial, budget)` for each key with `budget.map`. None marks a key that timed out.

    The tasks can be pickled if `check` and `budget.seconds_left` can.
    """
    task = partial(_unless_timeout, check, initial, budget.seconds_left)
    return dict(zip(keys, budget.map(task, [*map(tuple, keys.values())]), strict=True))


def _unless_timeout(
    check: Callable[..., KeyResult], initial: Any, seconds_left: Callable[[], float], operations: Sequence[Operation]
) -> KeyResult | None:
    try:
        return check(operations, initial, Budget(seconds_left=seconds_left))
    except OutOfTime:
        return None


def merge_key_results(name: str, key_results: Mapping[str | None, KeyOutcome | None]) -> Certified:
    """Combines the results of all keys. None marks a key that timed out."""
    timed_out = [key for key, key_result in key_results.items() if key_result is None]
    decided = {key: key_result for key, key_result in key_results.items() if key_result is not None}
    verdicts = [key_result.verdict for key_result in decided.values()]
    verdict = merge([*verdicts, *([Verdict.UNKNOWN] if timed_out else [])])
    result = Certified(
        checker=name,
        verdict=verdict,
        anomalies=[_with_key(anomaly, key) for key, key_result in decided.items() for anomaly in key_result.anomalies],
        reason=_timeout_reason(timed_out, len(key_results)) if verdict is Verdict.UNKNOWN else None,
        algorithm=_algorithms(decided) or None,
        operations=sum(key_result.operations for key_result in decided.values()),
        details={"keys": _rows(key_results)},
    )
    result.__dict__["_valid"] = {
        key: key_result for key, key_result in decided.items() if key_result.verdict is Verdict.VALID
    }
    return result


def _with_key(anomaly: Anomaly, key: str | None) -> Anomaly:
    anomaly.key = key
    return anomaly


def _timeout_reason(timed_out: Sequence[str | None], keys: int) -> str:
    names = ", ".join(map(str, timed_out[:5])) + (", ..." if len(timed_out) > 5 else "")
    return f"time ran out before {len(timed_out)} of {keys} keys could be decided ({names})"


def _algorithms(decided: dict[str | None, KeyOutcome]) -> str:
    """Summarizes which algorithm checked how many keys, as '<algorithm>: <keys> (<reason>); ...'."""
    count = Counter(key_result.algorithm for key_result in decided.values())
    why = {key_result.algorithm: key_result.why for key_result in reversed(decided.values())}
    return "; ".join(f"{name}: {n} key{'' if n == 1 else 's'} ({why[name]})" for name, n in count.items())


def _rows(key_results: Mapping[str | None, KeyOutcome | None]) -> dict[str, dict[str, Any]]:
    """Returns the details by key. There may be millions of valid keys, so equal rows are shared."""
    rows, shared = {}, {}
    for key, key_result in key_results.items():
        if key_result is None or key_result.verdict is not Verdict.VALID:
            rows[str(key)] = _row(key_result)
            continue
        kind = key_result.algorithm, key_result.operations
        if kind not in shared:
            shared[kind] = _row(key_result)
        rows[str(key)] = shared[kind]
    return rows


def _row(key_result: KeyOutcome | None) -> dict[str, Any]:
    if key_result is None:
        return {"verdict": Verdict.UNKNOWN.value}
    return {"verdict": key_result.verdict.value, "operations": key_result.operations, "algorithm": key_result.algorithm}
