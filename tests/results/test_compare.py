"""Comparing two runs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.run_info import RunInfo, decode_run
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.compare import ComparedRun, Section, compare, load_compared_run
from raftstorm.results.views.compare.rows import Tone, metric_row
from raftstorm.results.views.compare.sections import align_faults
from tests.command import command
from tests.results.fake_runs import make, write_hostile


@pytest.mark.parametrize(
    ("values", "more_is_better", "expected"),
    [
        ((100.0, 112.0), False, ("100 ms", "112 ms", "+12 %", Tone.SAME)),
        ((100.0, 125.0), False, ("100 ms", "125 ms", "+25 %", Tone.WORSE)),
        ((100.0, 340.0), False, ("100 ms", "340 ms", "× 3.4", Tone.WORSE)),
        ((100.0, 340.0), True, ("100 ms", "340 ms", "× 3.4", Tone.BETTER)),
        ((0.3812, 0.2), False, ("0.381 ms", "0.2 ms", "-48 %", Tone.BETTER)),
        ((12345.6, 12345.7), False, ("12,300 ms", "12,300 ms", "", Tone.SAME)),
        ((None, 3.0), False, ("–", "3 ms", "", Tone.SAME)),
        ((0.0, 3.0), False, ("0 ms", "3 ms", "", Tone.SAME)),
    ],
)
def test_metric_changes(
    values: tuple[float | None, float | None], more_is_better: bool, expected: tuple[str, ...]
) -> None:
    row = metric_row("p50", values, "ms", more_is_better=more_is_better)
    assert (row.one, row.other, row.change, row.tone) == expected


@pytest.mark.parametrize(
    ("values", "text"), [((100, 19), "81 % lower (better)"), ((100, 112), "12 % higher"), ((1, 3.4), "× 3.4 (worse)")]
)
def test_changes_are_spelled_out(values: tuple[float, float], text: str) -> None:
    assert metric_row("p50", values, "ms").change_text == text


def test_faults_are_aligned_by_kind_and_order() -> None:
    def faults(kinds: str) -> list[Fault]:
        return [Fault(f"{kind}{number}", kind) for number, kind in enumerate(kinds)]

    pairs = [(one and one.id, other and other.id) for one, other in align_faults(faults("kpkc"), faults("pkkcx"))]
    assert pairs == [("k0", None), ("p1", "p0"), ("k2", "k1"), (None, "k2"), ("c3", "c3"), (None, "x4")]


def side(verdict: Mapping[str, Any], **run: Any) -> ComparedRun:
    return ComparedRun("a", decode_run(run), decode_verdict(verdict), [])


def rows(parts: Sequence[Section], title: str) -> list[tuple[str, str, str]]:
    return [(row.what, row.one, row.other) for part in parts if part.title == title for row in part.rows]


def test_identical_values_are_omitted() -> None:
    found = {"checker": "lock: exclusion", "kind": "held-twice", "text": "p3 and p7"}
    good = side({"verdict": "valid"}, seed=1, options={"nodes": 5, "bug": None}, tested={"commit": "a"}, python="3.11")
    bad = side(
        {"verdict": "invalid", "anomalies": [found], "cause": {"rule": "r", "text": "n1 forgot", "claims": []}},
        seed=1,
        options={"nodes": 5, "bug": "forgets"},
        tested={"commit": "b"},
        python="3.11",
    )
    parts = compare(good, bad)
    assert [part.title for part in parts] == ["verdict", "options", "versions"]
    assert rows(parts, "verdict") == [
        ("verdict", "valid", "invalid"),
        ("why", "–", "n1 forgot"),
        ("held twice, lock", "–", "p3 and p7"),
    ]
    assert rows(parts, "options") == [("bug", "–", "forgets")]
    assert rows(parts, "versions") == [("commit", "a", "b")]


def test_malformed_runs_can_be_compared(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Includes a run that has only just started."""
    make(tmp_path / "whole", operations=300, seconds=20, stale=True)
    write_hostile(tmp_path / "hostile")
    (tmp_path / "begun").mkdir()
    (tmp_path / "begun" / "run.json").write_text('{"seed": 3}')
    sides = [load_compared_run(RunFolder(tmp_path / name)) for name in ("whole", "hostile", "begun")]
    for one in sides:
        for other in sides:
            assert compare(one, other)[0].title == "verdict"
    whole = rows(compare(sides[0], sides[0]), "fault by fault")
    assert len(whole) == 7
    assert whole[2][1].startswith("7.0–8.9 s, n3")
    assert command("compare", "whole", "hostile", "--results", str(tmp_path)) == 0
    output = capsys.readouterr().out
    assert "\x1b" not in output
    assert "\u202e" not in output
    assert "\nkill  " in output
    assert command("compare", "whole", "nobody", "--results", str(tmp_path)) == 3


def test_the_costs_of_simulations_are_compared_for_each_successful_operation():
    def simulation(messages, ok):
        verdict = {"operations": {"total": 500, "ok": ok}, "costs": {"messages": messages, "bytes": 9000, "syncs": 0}}
        return ComparedRun("run", RunInfo(), decode_verdict(verdict), [])

    [costs] = [each for each in compare(simulation(1000, 100), simulation(1500, 300)) if each.title == "per operation"]
    assert [(row.what, row.one, row.other) for row in costs.rows] == [("messages", "10", "5"), ("bytes", "90", "30")]
