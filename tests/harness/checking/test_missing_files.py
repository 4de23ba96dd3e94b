"""Missing evidence makes a run unknown, is named in the verdict, and does not hide anomalies."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftstorm.harness.checking.stored_run import check_run
from raftstorm.harness.errors import BadInput
from raftstorm.results.storage.store import RunFolder
from tests.command import command


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> Path:
    results = tmp_path_factory.mktemp("results")
    arguments = [
        "--cluster",
        "sim",
        "--nodes",
        "3",
        "--time-limit",
        "3",
        "--rate",
        "40",
        "--nemesis",
        "partition",
        "--seed",
        "7",
    ]
    assert command("run", *arguments, "--name", "base", "--results", str(results)) == 0
    return results / "base"


@pytest.fixture(params=["as it is written", "as one that noted no sizes"])
def folder(whole: Path, tmp_path: Path, request: pytest.FixtureRequest) -> RunFolder:
    """The run, and the same as versions wrote it that did not note how long its files are."""
    copy = RunFolder(Path(shutil.copytree(whole, tmp_path / "base")))
    if request.param != "as it is written":
        change(copy, lambda run: run.pop("evidence"))
    return copy


def change(folder: RunFolder, how: Callable[[dict[str, Any]], object]) -> None:
    run = folder.run()
    how(run)
    folder.save_run(run)


def cut(path: Path, share: float = 0.5, *, whole_lines: bool = True) -> None:
    data = path.read_bytes()[: int(path.stat().st_size * share)]
    path.write_bytes(data[: data.rfind(b"\n") + 1] if whole_lines else data)


def remove(path: Path) -> None:
    path.unlink()


def lose_lines(path: Path, at: int) -> None:
    lines = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"".join([*lines[:at], *lines[at + 99 :]]))


TRACE = "nodes/n2/trace.jsonl"


@pytest.mark.heavy
def test_a_complete_run_is_valid(folder: RunFolder) -> None:
    verdict = check_run(folder)
    assert verdict["verdict"] == "valid"
    assert "evidence" not in [result["checker"] for result in verdict["checkers"]]


@pytest.mark.heavy
@pytest.mark.parametrize("file", [TRACE, "history.jsonl"])
def test_the_last_newline_is_optional(folder: RunFolder, file: str) -> None:
    path = folder.path / file
    path.write_bytes(path.read_bytes().removesuffix(b"\n"))
    assert check_run(folder)["verdict"] == "valid"


def test_a_system_without_traces_is_complete(whole: Path, tmp_path: Path) -> None:
    folder = RunFolder(Path(shutil.copytree(whole, tmp_path / "base")))
    change(folder, lambda run: (run.pop("evidence"), run["options"].update(system="etcd")))
    for trace in folder.path.glob("nodes/*/trace.jsonl"):
        remove(trace)
    assert check_run(folder)["verdict"] == "valid"


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("file", "damage", "named"),
    [
        (TRACE, remove, "nodes/n2/trace.jsonl is missing"),
        (TRACE, lambda path: path.write_bytes(b""), "nodes/n2/trace.jsonl"),
        (TRACE, lambda path: cut(path, 0.1), "nodes/n2/trace.jsonl"),
        ("nodes/n3/node.log", remove, "nodes/n3/node.log is missing"),
        ("history.jsonl", cut, "history.jsonl"),
        ("history.jsonl", lambda path: cut(path, 0.999), "history.jsonl"),
        ("history.jsonl", lambda path: cut(path, whole_lines=False), "the last line of history.jsonl is cut off"),
        ("history.jsonl", remove, "history.jsonl is missing"),
        ("history.jsonl", lambda path: lose_lines(path, 9), "history.jsonl is damaged: line 10: "),
    ],
)
def test_missing_files_are_named(folder: RunFolder, file: str, damage: Callable[[Path], object], named: str) -> None:
    damage(folder.path / file)
    verdict = check_run(folder)
    (reason,) = [result["reason"] for result in verdict["checkers"] if result["checker"] == "evidence"]
    assert verdict["verdict"] == "unknown"
    assert named in reason


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("member", "named"),
    [
        ("simulation", "run.json does not contain the simulator's results"),
        ("run_seconds", "the run did not finish"),
    ],
)
def test_missing_metadata_is_named(folder: RunFolder, member: str, named: str) -> None:
    change(folder, lambda run: run.pop(member))
    verdict = check_run(folder)
    assert verdict["verdict"] == "unknown"
    assert named in [result["reason"] for result in verdict["checkers"] if result["checker"] == "evidence"]


@pytest.mark.heavy
def test_anomalies_are_reported_despite_missing_evidence(folder: RunFolder) -> None:
    for trace in folder.path.glob("nodes/*/trace.jsonl"):
        records = [json.loads(line) | {"role": "leader"} for line in trace.read_text().splitlines()]
        trace.write_text("".join(json.dumps(record) + "\n" for record in records))
    remove(folder.path / "nodes/n3/trace.jsonl")
    remove(folder.history_path)
    verdict = check_run(folder)
    assert verdict["verdict"] == "invalid"
    assert "two-leaders" in {anomaly["kind"] for anomaly in verdict["anomalies"]}


@pytest.mark.heavy
@pytest.mark.parametrize("damage", [remove, lambda path: lose_lines(path, 9)], ids=["lost", "damaged"])
def test_check_reports_on_the_remaining_evidence(
    damage: Callable[[Path], object], folder: RunFolder, capsys: pytest.CaptureFixture[str]
) -> None:
    damage(folder.history_path)
    assert command("check", str(folder.path), "--explain", "--out", str(folder.path / "page.html")) == 2
    assert "history.jsonl is" in capsys.readouterr().out


def test_a_run_that_never_began(tmp_path: Path) -> None:
    folder = RunFolder(tmp_path)
    folder.save_run({"phases": [], "trouble": "No engine answers."})
    with pytest.raises(BadInput, match=r"never started, so there is nothing to check: No engine answers\."):
        check_run(folder)


@pytest.mark.parametrize("run", [{"phases": 3}, {"nodes": ["n1"]}, {"run_seconds": "long"}, {"options": []}])
def test_a_foreign_run_json_is_rejected(tmp_path: Path, run: dict[str, Any]) -> None:
    folder = RunFolder(tmp_path)
    folder.save_run(run)
    folder.history_path.write_bytes(b"")
    with pytest.raises(BadInput, match=r"run\.json"):
        check_run(folder)
