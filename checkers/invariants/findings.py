"""Collects the violations that an invariant checker finds.

A broken system may fail a hundred thousand times, so only the first few findings of each kind are described.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from raftstorm.checkers.history import Operation
from raftstorm.checkers.linearizability.operation_text import value
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

MAX_DESCRIBED: Final = 5
"""How many findings of one kind are described."""
MAX_LISTED: Final = 20
"""The maximum number of operations listed for one finding."""


def completed_ns(op: Operation) -> int:
    """Returns the completion time of an operation that has a completion."""
    assert op.completion is not None
    return op.completion.time


def times(count: int) -> str:
    return {1: "once", 2: "twice"}.get(count, f"{count:,} times")


def listing(values: Sequence[Any], most: int = 5) -> str:
    """Formats values as '1, 2, 3 and 40 more'."""
    text = ", ".join(value(one) for one in values[:most])
    return text if len(values) <= most else f"{text} and {len(values) - most:,} more"


Description = tuple[str, Iterable[Operation]]
"""The text of a finding and the operations involved."""


class Findings:
    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self._anomalies: list[Anomaly] = []

    def __bool__(self) -> bool:
        return bool(self.counts)

    def add(self, kind: str, describe: Callable[[], Description], *, key: str | None = None, **details: Any) -> None:
        """Records a finding. `describe` is called only for the first few findings of each kind."""
        self.counts[kind] += 1
        if self.counts[kind] <= MAX_DESCRIBED:
            text, operations = describe()
            indexes = sorted({op.invoked for op in operations})
            self._anomalies.append(Anomaly(kind=kind, text=text, operations=indexes, key=key, details=details))

    def result(
        self, name: str, guarantee: str, *, operations: int, unknown: str | None = None, **details: Any
    ) -> Result:
        """Builds the result: invalid if there are findings, else unknown if a reason is given, else valid."""
        verdict = Verdict.INVALID if self else Verdict.UNKNOWN if unknown else Verdict.VALID
        return Result(
            checker=name,
            verdict=verdict,
            anomalies=self._anomalies,
            reason=unknown if verdict is Verdict.UNKNOWN else None,
            operations=operations,
            details={"promise": guarantee, "findings": dict(self.counts), **details},
        )
