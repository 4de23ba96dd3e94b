"""A checker made of a plain function that takes the operations of a history and returns or yields anomalies.

An anomaly is a sentence, a tuple of a sentence and the operations that show it, or an `Anomaly`. A failed `assert` is
one too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple

from raftstorm.checkers.catalog.custom_model import describe_exception
from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.coverage.stats import require_success
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

MAX_ANOMALIES: Final = 100


class CheckedOp(NamedTuple):
    """An operation as a check function sees it. The first six fields are those that a model's `step` sees."""

    f: str
    input: Any
    output: Any
    """None unless the operation succeeded."""
    key: str | None
    process: int
    unknown: bool
    ok: bool
    node: str | None
    start: float
    end: float
    """Seconds since the run began. An operation whose outcome is unknown never ends."""
    event: int
    """The index of the invocation in the history."""


def _to_op(op: Operation) -> CheckedOp:
    ok, unknown, last = op.outcome is EventType.OK, op.outcome is EventType.INFO, op.completion or op.invoke
    start, end = op.invoke.time / 1e9, float("inf") if unknown else last.time / 1e9
    output = last.value if ok else None
    return CheckedOp(op.f, op.invoke.value, output, op.key, op.process, unknown, ok, op.node, start, end, op.invoked)


@dataclass(frozen=True)
class FunctionChecker:
    name: str
    function: Callable[[list[CheckedOp]], Any]

    @classmethod
    def of(cls, function: Callable[[list[CheckedOp]], Any]) -> FunctionChecker:
        return cls(function.__name__.strip("_").replace("_", "-"), function)

    def check(self, recording: Recording, budget: Budget) -> Result:
        operations = [_to_op(op) for op in recording.history.operations]
        result = Result(checker=self.name, verdict=Verdict.VALID, operations=len(operations))
        function = self.function.func if isinstance(self.function, partial) else self.function
        result.details["promise"] = " ".join((function.__doc__ or "").partition("\n\n")[0].split())
        try:
            result.anomalies += islice(self._anomalies(operations), MAX_ANOMALIES)
        except (Exception, SystemExit) as error:
            result.verdict, result.reason = Verdict.UNKNOWN, f"the check raised {describe_exception(error)}"
        if result.anomalies:
            result.verdict, result.reason = Verdict.INVALID, None
        return require_success(result, recording.history)

    def _anomalies(self, operations: list[CheckedOp]) -> Iterator[Anomaly]:
        try:
            found = self.function(operations)
            if _is_anomaly(found):
                found = [found]
            if found is not None and not isinstance(found, Iterable):
                raise TypeError(f"it must return or yield anomalies, not {found!r:.60}")
            yield from map(self._to_anomaly, found or ())
        except AssertionError as error:
            if error.args and _is_anomaly(error.args[0]):
                yield self._to_anomaly(error.args[0])
            else:
                yield self._to_anomaly(describe_exception(error))

    def _to_anomaly(self, found: Any) -> Anomaly:
        if not _is_anomaly(found):
            raise TypeError(f"an anomaly must be a sentence or (sentence, operation, ...), not {found!r:.60}")
        if isinstance(found, Anomaly):
            return found
        text, operations = (found, ()) if isinstance(found, str) else (found[0], found[1:])
        keys = {op.key for op in operations}
        key = keys.pop() if len(keys) == 1 else None
        return Anomaly(kind=self.name, text=text, operations=sorted({op.event for op in operations}), key=key)


def _is_anomaly(found: Any) -> bool:
    if type(found) is tuple and found:
        return isinstance(found[0], str) and all(isinstance(op, CheckedOp) for op in found[1:])
    return isinstance(found, str | Anomaly)
