"""Wherever the time limit strikes, an invalid history is never reported as valid."""

from __future__ import annotations

from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest

from raftstorm.checkers.checker import Budget, Checker, Recording
from raftstorm.checkers.history import History
from raftstorm.checkers.runner import run_checker
from raftstorm.checkers.transactions import ListAppend, RwRegister
from raftstorm.checkers.transactions.exact import decide, problem
from raftstorm.checkers.verdict import Verdict
from raftstorm.workloads import follower_reads, register
from tests.checkers.transactions.histories import history, parse
from tests.checkers.transactions.test_exact import NO_FORCED_ORDER, SKEW
from tests.workloads.runs import OPTIONS, Run
from tests.workloads.test_objects import WRONG, name

pytestmark = pytest.mark.heavy

MAX_POLLS = 60


def verdicts_under_limits(checker: Checker, recorded: History) -> list[Verdict]:
    """Lets the time run out at the first, second and each later look at the clock, until the result is invalid."""
    verdicts: list[Verdict] = []
    for polls in [*range(MAX_POLLS), 10**9]:
        clock = count()
        budget = Budget(seconds_left=lambda clock=clock, polls=polls: float(next(clock) < polls))
        result = run_checker(checker, Recording(recorded), budget, lambda: 0.0)
        assert "traceback" not in result.details, result.reason
        verdicts.append(result.verdict)
        if result.verdict is Verdict.INVALID or next(clock) <= polls:
            break
    return verdicts


@pytest.mark.parametrize("quick_search", [0, decide.STEPS_PER_NODE])
@pytest.mark.parametrize(
    ("text", "level"),
    [
        (SKEW, "serializable"),
        (SKEW, "repeatable-read"),
        (NO_FORCED_ORDER, "snapshot-isolation"),
        ("wx1 wa1; ra1 wx2 wb1; rb1 wc1; rc1 rx1", "causal"),
        ("wx1 wa1; ra1 wx2 wb1; rb1 wc1; rc1 rx1", "parallel-snapshot-isolation"),
        ("ax1 ay1; ry rx1", "read-atomic"),
        ("ax1 ay1; rx1 ry", "monotonic-atomic-view"),
    ],
)
def test_transactions(text: str, level: str, quick_search: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(problem, "CLOCK_INTERVAL", 10)
    monkeypatch.setattr(decide, "STEPS_PER_NODE", quick_search)
    *limited, last = verdicts_under_limits((RwRegister if "w" in text else ListAppend)(level), history(parse(text)))
    assert (set(limited), last) == ({Verdict.UNKNOWN}, Verdict.INVALID)


CASES = [
    *{workload.name: (workload, bug, None) for workload, bug, _ in WRONG}.values(),
    (register.WORKLOAD, "stale-reads", None),
    (register.WORKLOAD, "loses-writes", "stale"),
    (follower_reads.WORKLOAD, "ignores-index", None),
]


@pytest.mark.parametrize(("workload", "bug", "mode"), CASES, ids=name)
def test_workloads(workload, bug: str, mode: str | None, tmp_path: Path) -> None:
    options = replace(OPTIONS, read_mode=mode)
    run = Run(workload, tmp_path, bug=bug, options=options, seconds=1.2)
    failed = [checker for checker in workload.checkers(options) if run.results[checker.name].anomalies]
    assert failed
    for checker in failed:
        assert Verdict.VALID not in verdicts_under_limits(checker, run.history), checker.name
