"""What is new about a night, and that it does not cry wolf."""

from __future__ import annotations

import random
from collections.abc import Sequence
from pathlib import Path

import msgspec
import pytest

from raftstorm.results.nightly.comparison import Comparison, compare_results
from raftstorm.results.nightly.fix_detection import clean_runs_needed
from raftstorm.results.nightly.journal_entry import encode_entry
from raftstorm.results.nightly.reader import PAIRS, read_result, read_results
from raftstorm.results.nightly.regressions import is_slower
from tests.results.nightly.fake_results import LOST, STALE, TWICE, VOTE, commit, ended, night


def told(folders: Sequence[Path], expected: Sequence[str] = ()) -> Comparison:
    """Of the last one."""
    return compare_results(read_result(folders[-1]), read_results(folders[:-1]), expected)


def words(found: Comparison) -> list[str]:
    gone = [f"{'GONE?' if one.more else 'GONE'} {one.failure.kind}" for one in found.missing]
    return [f"{one.word} {one.failure.kind}" for one in found.found] + gone + [one.figure for one in found.slower]


def test_a_bug_more_and_one_less(tmp_path: Path) -> None:
    first = night(tmp_path, 1, {LOST: 0.05, VOTE: 0.3})
    second = night(tmp_path, 2, {STALE: 0.1, VOTE: 0.3}, sources=2)
    found = told([first, second])
    assert words(found) == ["NEW stale-read", "KNOWN safety", "GONE? lost-write"]
    stale, lost = found.found[0], found.missing[0]
    assert stale.before is not None
    assert (stale.since.commit, stale.before.commit) == (commit(2), commit(1))
    assert 0 < stale.seen < stale.of <= 120
    assert (lost.of, lost.clean, lost.more) == (120, 120, clean_runs_needed(lost.seen, 120) - 120)


def test_nights_without_a_change_bring_no_news(tmp_path: Path) -> None:
    """With failures so rare that each night sees others."""
    rates = {LOST: 0.01, STALE: 0.03, VOTE: 0.003}
    nights = [night(tmp_path, day, rates) for day in range(1, 22)]
    for last in range(2, 22):
        assert {word.split()[0] for word in words(told(nights[:last]))} <= {"RARE", "KNOWN"}


def test_what_was_gone_and_comes_back(tmp_path: Path) -> None:
    nights = [night(tmp_path, 1, {STALE: 0.2})]
    nights += [night(tmp_path, day, sources=2) for day in (2, 3)]
    assert words(told(nights[:2])) == ["GONE stale-read"]
    assert words(told(nights)) == [], "told once"
    back = told([*nights, night(tmp_path, 4, {STALE: 0.2}, sources=3)])
    assert words(back) == ["BACK stale-read"]
    assert back.found[0].since.commit == commit(3)


@pytest.mark.parametrize(
    ("earlier", "word"),
    [
        ({}, "RARE"),
        ({"sources": 2}, "NEW"),
        ({"cells": ["others"]}, "FOUND"),
        ({"runs": 0}, "FOUND"),
    ],
)
def test_a_first_sighting(tmp_path: Path, earlier: dict[str, object], word: str) -> None:
    nights = [night(tmp_path, 1, **earlier), night(tmp_path, 2, {STALE: 1})]  # type: ignore[arg-type]
    assert words(told(nights)) == [f"{word} stale-read"]


def test_what_is_no_longer_looked_for_is_not_gone(tmp_path: Path) -> None:
    nights = [night(tmp_path, 1, {STALE: 0.5}, cells=["old"]), night(tmp_path, 2, sources=2, cells=["new"])]
    assert words(told(nights)) == []


def test_what_a_night_file_expects_comes_last(tmp_path: Path) -> None:
    found = told([night(tmp_path, 1, {TWICE: 1, STALE: 0.1})], ["etcd: held twice"]).found
    assert [(one.failure, one.expected) for one in found] == [(STALE, False), (TWICE, True)]


@pytest.mark.parametrize(("seen", "of", "clean"), [(2, 40, 91), (40, 40, 1)])
def test_how_many_clean_runs_make_chance_unlikely(seen: int, of: int, clean: int) -> None:
    assert clean_runs_needed(seen, of) == clean


def pairs(chance: random.Random, times: float) -> list[tuple[float, float]]:
    """Recovery: an election time-out, and then some luck."""
    old, new = ([0.3 + chance.expovariate(5) for _ in range(8)] for _ in range(2))
    return list(zip(old, [one * times for one in new], strict=True))


def test_pairs_cry_wolf_rarely_and_find_what_is_twice_as_slow() -> None:
    chance = random.Random(7)
    rates = [sum(is_slower(pairs(chance, times)) for _ in range(200)) / 200 for times in (1, 2)]
    assert rates[0] < 0.05
    assert rates[1] > 0.9
    assert not is_slower([(1, 3)] * 4), "too few"
    assert not is_slower([(1, 1.2)] * 8), "too little"
    assert is_slower([(300 + one, 200) for one in range(8)], more_is_better=True)


@pytest.mark.parametrize(("times", "slower"), [(1.0, []), (3.0, ["p99 ms", "first write after kill"])])
def test_slower_is_said_where_pairs_show_it(tmp_path: Path, times: float, slower: list[str]) -> None:
    nights = [night(tmp_path, 1), night(tmp_path, 2, sources=2, slow=3)]
    assert told(nights).slower == [], "a suspicion alone says nothing"
    chance = random.Random(5)
    made = []
    for number in range(8):
        for sources, slow in ((1, 1.0), (2, times)):
            run = ended(chance, 2, read_result(nights[sources - 1]).runs[0].tested, "reads/clock", number, slow)
            run = msgspec.structs.replace(run, seed=number, figures=run.figures | {"throughput": 200.0})
            made.append(encode_entry(run))
    (nights[1] / PAIRS).write_bytes(b"".join(made))
    assert [one.figure for one in told(nights).slower] == slower
