"""Classifying failures and regressions without false alarms."""

from __future__ import annotations

import dataclasses
import random
from collections.abc import Sequence
from pathlib import Path

import msgspec
import pytest

from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.analysis.rates import clean_runs_needed
from raftstorm.results.nightly.comparison import Comparison, compare_results
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.nightly.reader import JOURNAL, PAIRS, NightlyResult, read_result, read_results
from raftstorm.results.nightly.regressions import is_slower, suspected_regressions
from tests.results.nightly.fake_results import (
    LOST,
    STALE,
    TWICE,
    VOTE,
    commit,
    encode_entry,
    valid_entry,
    write_nightly,
)


def compare_last(folders: Sequence[Path], expected: Sequence[str] = ()) -> Comparison:
    return compare_results(read_result(folders[-1]), read_results(folders[:-1]), expected)


def labels(comparison: Comparison) -> list[str]:
    gone = [f"{'GONE?' if one.more else 'GONE'} {one.failure.kind}" for one in comparison.absent]
    return (
        [f"{one.status} {one.failure.kind}" for one in comparison.failures]
        + gone
        + [f"UNTESTED {one.failure.kind}" for one in comparison.untested]
        + [one.figure for one in comparison.regressions]
    )


def test_one_bug_added_and_one_fixed(tmp_path: Path) -> None:
    first = write_nightly(tmp_path, 1, {LOST: 0.05, VOTE: 0.3})
    second = write_nightly(tmp_path, 2, {STALE: 0.1, VOTE: 0.3}, sources=2)
    comparison = compare_last([first, second])
    assert labels(comparison) == ["NEW stale-read", "KNOWN safety", "GONE? lost-write"]
    stale, lost = comparison.failures[0], comparison.absent[0]
    assert stale.before is not None
    assert (stale.since.commit, stale.before.commit) == (commit(2), commit(1))
    assert 0 < stale.seen < stale.of <= 120
    assert (lost.of, lost.clean, lost.more) == (40, 40, clean_runs_needed(lost.seen, 40) - 40), (
        "only its own cell counts"
    )


@pytest.mark.heavy
def test_unchanged_version_reports_nothing_new(tmp_path: Path) -> None:
    """The failures are so rare that each night sees different ones."""
    rates = {LOST: 0.01, STALE: 0.03, VOTE: 0.003}
    nights = [write_nightly(tmp_path, day, rates) for day in range(1, 22)]
    for last in range(2, 22):
        assert {word.split()[0] for word in labels(compare_last(nights[:last]))} <= {"RARE", "KNOWN"}


def test_fixed_failure_returns(tmp_path: Path) -> None:
    nights = [write_nightly(tmp_path, 1, {STALE: 0.2})]
    nights += [write_nightly(tmp_path, day, sources=2) for day in (2, 3)]
    assert labels(compare_last(nights[:2])) == ["GONE stale-read"]
    assert labels(compare_last(nights)) == [], "reported only once"
    back = compare_last([*nights, write_nightly(tmp_path, 4, {STALE: 0.2}, sources=3)])
    assert labels(back) == ["BACK stale-read"]
    assert back.failures[0].since.commit == commit(3)


@pytest.mark.parametrize(
    ("earlier", "word"),
    [
        ({}, "RARE"),
        ({"sources": 2}, "NEW"),
        ({"cells": ["others"]}, "FOUND"),
        ({"runs": 0}, "FOUND"),
    ],
)
def test_first_occurrence(tmp_path: Path, earlier: dict[str, object], word: str) -> None:
    nights = [write_nightly(tmp_path, 1, **earlier), write_nightly(tmp_path, 2, {STALE: 1})]  # type: ignore[arg-type]
    assert labels(compare_last(nights)) == [f"{word} stale-read"]


def test_failure_of_a_removed_cell_is_not_gone(tmp_path: Path) -> None:
    nights = [
        write_nightly(tmp_path, 1, {STALE: 0.5}, cells=["old"]),
        write_nightly(tmp_path, 2, sources=2, cells=["new"]),
    ]
    assert labels(compare_last(nights)) == ["UNTESTED stale-read"]
    partial = dataclasses.replace(read_result(nights[1]), is_partial=True)
    assert labels(compare_results(partial, read_results(nights[:1]), ())) == [], "the cell was only not selected"
    assert labels(compare_last([*nights, write_nightly(tmp_path, 3, sources=2, cells=["new"])])) == []


USUAL, OTHER = {"read-mode": "stale"}, {"read-mode": "linearizable"}
SCRIPT = {"schedule": "faults.toml"}


@pytest.mark.parametrize(
    ("nights", "words"),
    [
        ([(1, USUAL), (2, USUAL)], ["GONE"]),
        ([(1, USUAL), (1, USUAL)], []),
        ([(None, USUAL), (None, USUAL)], []),
        ([(1, USUAL), (None, USUAL)], []),
        ([(1, USUAL), (1, OTHER)], ["UNTESTED"]),
        ([(1, USUAL), (2, OTHER)], ["UNTESTED"]),
        ([(None, USUAL), (None, OTHER)], ["UNTESTED"]),
        ([(1, USUAL), (1, OTHER), (2, OTHER)], ["UNTESTED"]),
        ([(1, USUAL), (1, OTHER), (1, USUAL)], []),
        ([(1, USUAL), (1, OTHER), (2, USUAL)], ["GONE"]),
        ([(1, USUAL), (2, USUAL), (2, OTHER)], []),
        ([(1, {"server": "old"}), (2, {"server": "new"})], ["GONE"]),
        ([(1, {"server": "old"}), (1, {"server": "renamed"})], []),
        ([(1, SCRIPT | {"schedule content": "a"}), (2, SCRIPT | {"schedule content": "b"})], ["UNTESTED"]),
        ([(1, SCRIPT | {"schedule content": None}), (2, SCRIPT | {"schedule content": "b"})], ["GONE"]),
    ],
)
def test_gone_needs_another_build_and_the_same_test(tmp_path: Path, nights: list, words: list[str]) -> None:
    """Each night is a commit, or None for an unknown build, and the cell's options. Only the first has the failure."""
    results = []
    for day, (build, options) in enumerate(nights, 1):
        result = read_result(write_nightly(tmp_path, day, {STALE: day == 1}, cells=["reads"], runs=8))
        tested = Revision(commit=build and commit(build))
        runs = tuple(msgspec.structs.replace(run, tested=tested, options=options) for run in result.runs)
        results.append(dataclasses.replace(result, runs=runs))
    assert labels(compare_results(results[-1], results[:-1], ())) == [f"{word} stale-read" for word in words]


def test_expected_failures_come_last(tmp_path: Path) -> None:
    comparison = compare_last([write_nightly(tmp_path, 1, {TWICE: 1, STALE: 0.1})], ["etcd: held twice"]).failures
    assert [(one.failure, one.expected) for one in comparison] == [(STALE, False), (TWICE, True)]


@pytest.mark.parametrize(("seen", "of", "clean"), [(2, 40, 91), (40, 40, 1)])
def test_clean_runs_needed(seen: int, of: int, clean: int) -> None:
    assert clean_runs_needed(seen, of) == clean


def pairs(rng: random.Random, times: float) -> list[tuple[float, float]]:
    """Model recovery times as an election timeout plus a random delay."""
    old, new = ([0.3 + rng.expovariate(5) for _ in range(8)] for _ in range(2))
    return list(zip(old, [one * times for one in new], strict=True))


@pytest.mark.heavy
def test_paired_test_has_few_false_alarms_and_detects_doubling() -> None:
    rng = random.Random(7)
    rates = [sum(is_slower(pairs(rng, times)) for _ in range(200)) / 200 for times in (1, 2)]
    assert rates[0] < 0.05
    assert rates[1] > 0.9
    assert not is_slower([(1, 3)] * 4), "too few"
    assert not is_slower([(1, 1.2)] * 8), "too little"
    assert is_slower([(300 + one, 200) for one in range(8)], more_is_better=True)


@pytest.mark.parametrize(("times", "slower"), [(1.0, []), (3.0, ["p99 ms", "first write after kill"])])
def test_regression_requires_confirming_pairs(tmp_path: Path, times: float, slower: list[str]) -> None:
    nights = [write_nightly(tmp_path, 1), write_nightly(tmp_path, 2, sources=2, slow=3)]
    assert compare_last(nights).regressions == [], "a suspicion alone is not reported"
    rng = random.Random(5)
    made = []
    for number in range(8):
        for sources, slow in ((1, 1.0), (2, times)):
            run = valid_entry(rng, 2, read_result(nights[sources - 1]).runs[0].tested, "reads/clock", number, slow)
            run = msgspec.structs.replace(run, seed=number, figures=run.figures | {"throughput": 200.0})
            made.append(encode_entry(run))
    (nights[1] / PAIRS).write_bytes(b"".join(made))
    assert [one.figure for one in compare_last(nights).regressions] == slower


@pytest.mark.parametrize(
    ("failure", "is_suspected"),
    [(STALE, True), (Failure("raft", "", "logs", "node-failed", "nodes-keep-running"), False)],
)
def test_a_crash_is_not_also_a_regression(tmp_path: Path, failure: Failure, is_suspected: bool) -> None:
    before = write_nightly(tmp_path, 1, cells=["deep"], runs=6)
    after = write_nightly(tmp_path, 2, {failure: 1}, sources=2, slow=10, cells=["deep"], runs=6)
    assert bool(suspected_regressions(read_result(after), [read_result(before)])) is is_suspected


@pytest.mark.parametrize(
    ("before", "now", "status"),
    [
        ("failover", "no fault", "NEW"),
        ("failover", "restart", "KNOWN"),
        ("no fault", "no fault", "KNOWN"),
        ("", "no fault", "KNOWN"),
    ],
)
def test_a_known_symptom_is_new_once_it_occurs_without_any_fault(
    tmp_path: Path, before: str, now: str, status: str
) -> None:
    def night(day: int, circumstance: str) -> NightlyResult:
        folder = write_nightly(tmp_path, day, {LOST: 1.0}, sources=day, runs=2)
        circumstances = ((LOST, circumstance),) if circumstance else ()
        runs = [msgspec.structs.replace(run, circumstances=circumstances) for run in read_result(folder).runs]
        (folder / JOURNAL).write_bytes(b"".join(map(encode_entry, runs)))
        return read_result(folder)

    assert labels(compare_results(night(2, now), [night(1, before)], ())) == [f"{status} lost-write"]
