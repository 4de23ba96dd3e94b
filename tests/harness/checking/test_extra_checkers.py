"""Tests `--checker` with the example from docs/guides/plug-ins.md."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.command import command
from tests.plugin import install_from

RUN = [
    "run",
    "--cluster",
    "sim",
    "--seed",
    "7",
    "--time-limit",
    "5",
    "--nemesis",
    "none",
    "--workload",
    "register",
    "--rate",
    "40",
]


@pytest.fixture
def quick_reads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """The example's module."""
    install_from("A checker", tmp_path / "site", monkeypatch)
    monkeypatch.chdir(tmp_path)
    from my_package import quick_reads  # type: ignore[import-not-found]

    yield quick_reads
    for name in ("my_package", "my_package.quick_reads"):
        sys.modules.pop(name)


def checker_results(capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    """Returns the results by checker name."""
    verdict = json.loads(capsys.readouterr().out.splitlines()[-1])
    return {result["checker"]: result for result in verdict["checkers"]}


@pytest.mark.heavy
def test_a_run_keeps_its_checker(quick_reads: Any, capsys: pytest.CaptureFixture[str]) -> None:
    assert command(*RUN, "--json", "--checker", "quick-reads") == 0
    found = checker_results(capsys)
    assert found["quick-reads"]["verdict"] == found["register: linearizable"]["verdict"] == "valid"
    assert found["quick-reads"]["operations"] > 0
    quick_reads.LIMIT_S = 0.0
    assert command("check", "latest", "--json") == 1
    assert len(checker_results(capsys)["quick-reads"]["anomalies"]) == found["quick-reads"]["operations"]


@pytest.mark.heavy
def test_a_checker_can_be_added_to_a_stored_run(quick_reads: Any, capsys: pytest.CaptureFixture[str]) -> None:
    assert command(*RUN, "--json") == 0
    assert "quick-reads" not in checker_results(capsys)
    quick_reads.LIMIT_S = 0.0
    assert command("check", "latest", "--json", "--checker", "quick-reads,quick-reads") == 1
    assert checker_results(capsys)["quick-reads"]["verdict"] == "invalid"


@pytest.mark.usefixtures("quick_reads")
@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        ([*RUN, "--checker", "quick-read"], "There is no checker named 'quick-read': did you mean 'quick-reads'?"),
        (["check", "history", "--checker", "quick-reads"], "--checker applies only to a stored run"),
    ],
)
def test_unusable_checkers_are_rejected(
    arguments: list[str], sentence: str, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("history").write_text("")
    assert command(*arguments) == 3
    assert sentence in capsys.readouterr().err
    assert not Path("results").exists()
