"""Collects the violations that an invariant checker finds.

A broken system may fail a hundred thousand times, so only the first few findings of each kind are described.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers import isolation_levels as levels
from raftstorm.checkers.explaining import explained
from raftstorm.checkers.formatting.operation_text import value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

MAX_DESCRIBED: Final = 5
"""How many findings of one kind are described."""
MAX_LISTED: Final = 20
"""The maximum number of operations listed for one finding."""
COMMON_LEVELS: Final = (
    *("read-uncommitted", "read-committed", "snapshot-isolation", "serializable"),
    *("strong-snapshot-isolation", "strict-serializable"),
)
"""The isolation levels that invariants help to tell apart."""


def times(count: int) -> str:
    return {1: "once", 2: "twice"}.get(count, f"{count:,} times")


def as_scalar(element: Any) -> Any:
    """Returns a canonical value in a form that JSON can hold: a scalar as it is, and anything else as text."""
    return element if isinstance(element, int | float | str | None) else str(element)


def listing(values: Sequence[Any], most: int = 5) -> str:
    """Formats values as '1, 2, 3 and 40 more'."""
    text = ", ".join(value(one) for one in values[:most])
    return text if len(values) <= most else f"{text} and {len(values) - most:,} more"


Description = tuple[str, Iterable[Operation]]
"""The text of a finding and the operations involved."""


def _anomaly(kind: str, text: str, operations: Iterable[Operation]) -> Anomaly:
    return Anomaly(kind=kind, text=text, operations=sorted({op.invoked for op in operations}))


class Findings:
    """The findings of one checker.

    With an `expected` isolation level, only those that it forbids are violations. `anomalies` maps a kind of finding to
    the mildest anomaly that explains it; every level forbids the other kinds. `unchecked` kinds were not looked for.
    """

    def __init__(
        self, expected: str | None = None, anomalies: Mapping[str, str] | None = None, unchecked: Collection[str] = ()
    ) -> None:
        self.counts: Counter[str] = Counter()
        self._by_promise: Counter[tuple[str, str]] = Counter()
        self._anomalies: list[Anomaly] = []
        self._expected = expected and levels.canonical_model(expected)
        self._explanations, self._unchecked = anomalies or {}, unchecked
        self.allowed = [
            kind for kind in self._explanations if expected and self._expected not in self._ruled_out([kind])
        ]
        """The kinds of finding that the expected level permits."""

    def __bool__(self) -> bool:
        """Returns True if there is a violation."""
        return any(kind not in self.allowed for kind in self.counts)

    def add(
        self,
        kind: str,
        describe: Callable[[], Description],
        *,
        key: str | None = None,
        promise: str = "",
        **details: Any,
    ) -> None:
        """Records a finding. `describe` is called only for the first few findings of each kind and promise."""
        self.counts[kind] += 1
        self._by_promise[kind, promise] += 1
        if self._by_promise[kind, promise] <= MAX_DESCRIBED:
            anomaly = explained(lambda: _anomaly(kind, *describe()), kind)
            self._anomalies.append(msgspec.structs.replace(anomaly, key=key, details=details, promise=promise))

    def report(self, kind: str, text: str, *operations: Operation, key: str | None = None, **details: Any) -> None:
        """Records a finding whose description is cheap enough to build every time."""
        self.add(kind, lambda: (text, operations), key=key, **details)

    def result(
        self, name: str, guarantee: str, *, operations: int, unknown: str | None = None, **details: Any
    ) -> Result:
        """Builds the result: invalid if there are violations, else unknown if a reason is given, else valid."""
        verdict = Verdict.UNKNOWN if unknown else Verdict.VALID
        if self:
            verdict = Verdict.INVALID
        result = Result(
            checker=name,
            verdict=verdict,
            anomalies=[anomaly for anomaly in self._anomalies if anomaly.kind not in self.allowed],
            reason=unknown if verdict is Verdict.UNKNOWN else None,
            operations=operations,
            details={"promise": guarantee, "findings": dict(self.counts), **details},
        )
        if self._expected:
            self._add_levels(result)
        return result

    def _add_levels(self, result: Result) -> None:
        tolerated = f", which allows {', '.join(self.allowed)}" if self.allowed else ""
        result.algorithm = f"invariants, checked against {self._expected}{tolerated}"
        not_refuted = set(COMMON_LEVELS) - self._ruled_out([*self.counts, *self._unchecked])
        result.details |= {
            "promised": self._expected,
            "held": sorted(levels.strongest(not_refuted)) if result.operations else [],
            "held_proven": False,
            "not_required": self.allowed,
            "beside": [msgspec.to_builtins(anomaly) for anomaly in self._anomalies if anomaly.kind in self.allowed],
        }

    def _ruled_out(self, kinds: Iterable[str]) -> set[str]:
        """Returns the levels that these findings refute. "garbage-read" is an anomaly that every level forbids."""
        return levels.ruled_out(self._explanations.get(kind, "garbage-read") for kind in kinds)
