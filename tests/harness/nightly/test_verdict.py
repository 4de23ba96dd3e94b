"""What a night comes to, and whom it tells."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.nightly.matrix import Cell
from raftstorm.harness.nightly.notify import notify
from raftstorm.harness.nightly.plan import Shard, plan_runs
from raftstorm.harness.nightly.verdict import verdict_of, why_not_green
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.results.failure import Failure
from raftstorm.results.nightly.journal_entry import JournalEntry, ObservedFailure, Outcome, Revision

PLANNED = plan_runs(
    [Cell("canary", Experiment(), None, 2, canary=True), Cell("a", Experiment(), None, 4)], 1, Shard(), Path("runs")
)
STALE = ObservedFailure(Failure("raft", "register", "linearizability", "stale-read"), "process 5 read 79")
SILENT = "most runs of a say nothing"
NO_CANARY = "the canary was not found"


def ended(came: Outcome, cell: str = "a", failures: tuple[ObservedFailure, ...] = ()) -> JournalEntry:
    return JournalEntry(
        cell=cell,
        number=0,
        seed=1,
        place="sim",
        came=came,
        tested=Revision(),
        failures=failures,
        canary=cell == "canary",
    )


FOUND = ended(Outcome.INVALID, "canary", (STALE,))


@pytest.mark.parametrize(
    ("came", "verdict", "missing"),
    [
        ([FOUND, ended(Outcome.VALID)], Verdict.VALID, []),
        ([FOUND, ended(Outcome.VALID), ended(Outcome.HARNESS)], Verdict.VALID, []),
        ([FOUND, ended(Outcome.VALID), ended(Outcome.STARVED), ended(Outcome.UNKNOWN)], Verdict.UNKNOWN, [SILENT]),
        ([FOUND, ended(Outcome.VALID), ended(Outcome.INVALID, failures=(STALE,))], Verdict.INVALID, []),
        ([FOUND], Verdict.UNKNOWN, ["no run of a was made"]),
        ([ended(Outcome.VALID, "canary"), ended(Outcome.VALID)], Verdict.UNKNOWN, [NO_CANARY]),
    ],
)
def test_green_is_only_what_could_have_failed(came: list[JournalEntry], verdict: Verdict, missing: list[str]) -> None:
    assert verdict_of(PLANNED, came, []) is verdict
    assert [*why_not_green(PLANNED, came)] == missing


def test_a_failure_that_is_expected_is_no_reason_to_be_red() -> None:
    came = [FOUND, ended(Outcome.INVALID, failures=(STALE,))]
    assert verdict_of(PLANNED, came, ["stale read"]) is Verdict.VALID
    assert verdict_of(PLANNED, [*came, ended(Outcome.INVALID)], ["stale read"]) is Verdict.INVALID


def test_somebody_is_told(tmp_path: Path) -> None:
    assert notify(f"cat > {tmp_path}/told", "all is well") is None
    assert (tmp_path / "told").read_text() == "all is well"
    assert notify("echo no such address >&2; exit 7", "") == (
        "notify: 'echo no such address >&2; exit 7' ended with exit code 7: no such address"
    )
