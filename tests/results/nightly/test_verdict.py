"""A nightly run passes only if it checked every cell and could have failed."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.failure_signature import Failure, ObservedFailure
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.comparison import nightly_verdict
from raftstorm.results.nightly.journal_entry import BUILD, CellRun, Revision
from raftstorm.results.nightly.reader import NightlyResult

STALE = ObservedFailure(Failure("raft", "register", "linearizability", "stale-read"), "process 5 read 79")


def entry(outcome: Outcome, *failures: ObservedFailure) -> CellRun:
    return CellRun(
        cell="a", number=0, seed=1, backend="sim", simulated=True, outcome=outcome, tested=Revision(), failures=failures
    )


PASSED, FAILED = entry(Outcome.VALID), entry(Outcome.INVALID, STALE)
NO_POWER = replace(entry(Outcome.UNKNOWN), faults=("kill",), missing_faults=("power",))
NO_KILL = replace(entry(Outcome.STARVED), faults=("power",), missing_faults=("kill",))
INCONCLUSIVE = "too many runs of cell a were inconclusive"
THIN = "too few of the planned runs of cell a were executed"


def result(*runs: CellRun, canary: tuple[CellRun, ...] = (FAILED,), unstarted: int = 0) -> NightlyResult:
    return NightlyResult(Path(), runs, canary, planned_cells=("a",), canary_planned=True, unstarted={"a": unstarted})


@pytest.mark.parametrize(
    ("nightly", "verdict", "gaps"),
    [
        (result(PASSED), Verdict.VALID, []),
        (result(PASSED, entry(Outcome.HARNESS)), Verdict.UNKNOWN, [INCONCLUSIVE]),
        (result(*[PASSED] * 3, entry(Outcome.HARNESS)), Verdict.UNKNOWN, [INCONCLUSIVE]),
        (result(*[PASSED] * 7, entry(Outcome.HARNESS)), Verdict.VALID, []),
        (result(PASSED, unstarted=1), Verdict.UNKNOWN, [THIN]),
        (result(*[PASSED] * 3, unstarted=5), Verdict.UNKNOWN, [THIN]),
        (result(PASSED, PASSED, unstarted=1), Verdict.VALID, []),
        (result(*[PASSED] * 4, unstarted=1000), Verdict.VALID, []),
        (
            result(PASSED, entry(Outcome.STARVED), entry(Outcome.UNKNOWN)),
            Verdict.UNKNOWN,
            [INCONCLUSIVE],
        ),
        (result(NO_POWER, NO_KILL), Verdict.VALID, []),
        (result(NO_POWER, NO_POWER), Verdict.UNKNOWN, [INCONCLUSIVE]),
        (result(PASSED, FAILED), Verdict.INVALID, []),
        (result(), Verdict.UNKNOWN, ["cell a did not run"]),
        (result(PASSED, canary=(PASSED,)), Verdict.UNKNOWN, ["the canary was not found"]),
        (result(PASSED, canary=()), Verdict.UNKNOWN, ["the canary was not found"]),
        (NightlyResult(Path(), ()), Verdict.UNKNOWN, ["no runs were executed"]),
    ],
)
def test_verdict(nightly: NightlyResult, verdict: Verdict, gaps: list[str]) -> None:
    assert (nightly_verdict(nightly, []), nightly.coverage_gaps()) == (verdict, gaps)


def test_expected_failure_passes() -> None:
    assert nightly_verdict(result(FAILED), ["stale read"]) is Verdict.VALID
    assert nightly_verdict(result(FAILED, entry(Outcome.INVALID)), ["stale read"]) is Verdict.INVALID


def test_broken_source_never_passes() -> None:
    broken = entry(Outcome.INVALID, ObservedFailure(Failure("raft", "", BUILD, "broken-node-source"), ""))
    assert nightly_verdict(result(broken), ["raft"]) is Verdict.UNKNOWN


def test_what_real_runs_have_not_checked_is_not_said_of_simulations() -> None:
    simulated = replace(PASSED, tested=Revision(system="raft"))
    real = replace(simulated, simulated=False, promises={"durability": False})
    assert result(real).coverage_note() == "No run of raft checked these promises: durability."
    note = "No run of raft on real nodes checked these promises: durability."
    assert result(simulated, real).coverage_note() == note
