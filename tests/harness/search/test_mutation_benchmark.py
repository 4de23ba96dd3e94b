"""The mutation benchmark: its operators, its sample, and how it classifies a mutant."""

from __future__ import annotations

import ast

import pytest

from benchmarks.mutation import search
from benchmarks.mutation.__main__ import summarize
from benchmarks.mutation.mutants import Mutant, draw_sample, find_mutants, mutate
from benchmarks.mutation.search import MutantResult, search_mutant
from raftstorm.harness.plugins.node.bundle import shipped_source

SOURCE = '''\
def advance(self, index):
    """Documentation."""
    assert index > 0
    last = len("é") - 1
    if index > last:
        self.commit = index
'''


def test_operators() -> None:
    original = SOURCE.splitlines()
    changed = [set(mutant.apply(SOURCE).splitlines()).difference(original) for mutant in mutate(SOURCE, "log.py")]
    assert [line.strip() for (line,) in changed] == [
        'last = len("é") - 0',
        "if (not (index > last)):",
        "if (index >= last):",
        "pass",
    ]


@pytest.mark.heavy
def test_sample_is_seeded_and_its_mutants_are_valid_code() -> None:
    root = shipped_source()
    sample = draw_sample(root, 1, 50)
    assert sample[:10] == draw_sample(root, 1, 10)
    assert len({mutant.name for mutant in sample}) == 50
    for mutant in sample:
        source = (root / mutant.file).read_text()
        assert ast.dump(ast.parse(mutant.apply(source))) != ast.dump(ast.parse(source))


def commit_mutant(replacement: str | None) -> Mutant:
    """Replaces the call that applies committed entries. None keeps it."""
    call = next(each for each in find_mutants(shipped_source()) if each.original.startswith("self.replica.commit("))
    return Mutant(call.file, call.function, call.line, call.column, "", call.original, replacement or call.original)


@pytest.mark.processes
@pytest.mark.parametrize(("replacement", "status"), [(None, "survived"), ("1 / 0", "found")])
def test_result(replacement: str | None, status: str) -> None:
    result = search_mutant(shipped_source(), commit_mutant(replacement), seeds=[])
    assert (result.status, result.runs) == (status, 0)


@pytest.mark.processes
def test_mutant_that_refuses_valid_settings_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search, "FAULT_FREE", {**search.FAULT_FREE, "node-settings": "max_inflight=1"})
    mutant = next(each for each in find_mutants(shipped_source()) if each.replacement == "(min(limits) <= 1)")
    result = search_mutant(shipped_source(), mutant, seeds=[])
    assert (result.status, result.rule) == ("found", "settings")


@pytest.mark.processes
def test_hang_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search, "RUN_CPU_LIMIT_S", 0.2)
    assert search_mutant(shipped_source(), commit_mutant("any(iter(int, 1))"), seeds=[]).status == "hang"


def test_only_labelled_survivors_are_left_out_of_the_score() -> None:
    mutants = [*mutate(SOURCE, "log.py")]
    outcomes = [("found", 0), ("found", 3), ("survived", 20), ("survived", 20)]
    results = [MutantResult(mutant, *outcome, 1.0) for mutant, outcome in zip(mutants, outcomes, strict=True)]
    text = summarize(results, {mutants[2].name: {"label": "equivalent"}})
    assert "Detected 2 of 3 behaviour-changing mutants, and 1 of the 2 that pass a run without faults." in text
