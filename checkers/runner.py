"""Runs checkers and turns their exceptions into unknown verdicts."""

from __future__ import annotations

import traceback
from collections.abc import Callable, Sequence

from raftstorm.checkers.checker import Budget, Checker, OutOfTime, Recording
from raftstorm.checkers.formatting.exception_text import describe_exception
from raftstorm.checkers.verdict import Result, Verdict


def run_checker(
    checker: Checker,
    recording: Recording,
    budget: Budget,
    clock: Callable[[], float],
    *,
    reraise: tuple[type[Exception], ...] = (),
) -> Result:
    """Runs one checker. If it raises anything other than `reraise`, the verdict is unknown, with the reason.

    `clock` returns seconds and is used for `Result.seconds`. A checker's attribute `judges` gives `Result.promises`.
    """
    began = clock()
    try:
        result = checker.check(recording, budget)
    except reraise:
        raise
    except OutOfTime:
        result = _unknown(checker, "the checker ran out of time")
    except MemoryError:
        result = _unknown(checker, "the checker ran out of memory")
        result.details["out_of_memory"] = True
    except Exception as error:
        package = type(checker).__module__.partition(".")[0]
        result = _unknown(checker, f"the checker itself failed: {describe_exception(error, [package])}")
        result.details["traceback"] = traceback.format_exc()
    result.seconds = round(clock() - began, 4)
    result.promises = getattr(checker, "judges", result.promises)
    return result


def _unknown(checker: Checker, reason: str) -> Result:
    return Result(checker=checker.name, verdict=Verdict.UNKNOWN, reason=reason)


def run_checkers(
    checkers: Sequence[Checker], recording: Recording, budget: Callable[[], Budget], clock: Callable[[], float]
) -> list[Result]:
    """Runs the checkers in order. Each gets a fresh budget, so a slow one cannot starve the others."""
    return [run_checker(checker, recording, budget(), clock) for checker in checkers]
