"""Runs checkers and turns their exceptions into unknown verdicts."""

from __future__ import annotations

import traceback
from collections.abc import Callable, Sequence

from raftstorm.checkers.checker import Budget, Checker, OutOfTime, Recording
from raftstorm.checkers.tracebacks import describe_exception
from raftstorm.checkers.verdict import Result, Verdict


def judge_one(
    checker: Checker,
    recording: Recording,
    budget: Budget,
    clock: Callable[[], float],
    *,
    let_through: tuple[type[Exception], ...] = (),
) -> Result:
    """Runs one checker. If it raises anything other than `let_through`, the verdict is unknown, with the reason.

    `clock` returns seconds and is used for `Result.seconds`.
    """
    began = clock()
    try:
        result = checker.check(recording, budget)
    except let_through:
        raise
    except OutOfTime:
        result = _unknown(checker, "it ran out of time before it could decide")
    except MemoryError:
        result = _unknown(checker, "it ran out of memory before it could decide")
    except Exception as error:
        package = type(checker).__module__.partition(".")[0]
        result = _unknown(checker, f"the checker itself failed: {describe_exception(error, [package])}")
        result.details["traceback"] = traceback.format_exc()
    result.seconds = round(clock() - began, 4)
    return result


def _unknown(checker: Checker, reason: str) -> Result:
    return Result(checker=checker.name, verdict=Verdict.UNKNOWN, reason=reason)


def judge(
    checkers: Sequence[Checker], recording: Recording, budget: Callable[[], Budget], clock: Callable[[], float]
) -> list[Result]:
    """Runs the checkers in order. Each gets a fresh budget, so a slow one cannot starve the others."""
    return [judge_one(checker, recording, budget(), clock) for checker in checkers]
