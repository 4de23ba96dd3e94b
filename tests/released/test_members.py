"""With JSON fields added or removed, a stored run keeps its verdict, or one sentence explains why it cannot.

A run in a newer format is refused with a message that names the version that wrote it.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.command import command
from tests.released.conftest import oldest_and_newest_by_default, releases_with

RESULTS = ("--results", "runs")
NEW = {"of a later version": [{"a": None}]}
MAPS_OF_DATA = ("options", "asked", "evidence", "value", "states", "withdrawn", "lease_s", "omitted_faults", "left_out")
OPTIONAL_HISTORY_FIELDS = ("node", "error", "log_index", "min_index", "session", "evidence")
"""History fields that the register checkers do not need."""
REQUIRED_FIELDS = {
    "run_seconds": "did not finish",
    "simulation": "the simulator's results",
    "options": "does not contain the options",
}
"""Fields of run.json that a valid verdict requires, and the message when each is missing."""


def change(path: Path, how: Callable[[Any], object]) -> None:
    """Applies `how` to every JSON object in a file."""
    lines = path.read_bytes().splitlines() if path.suffix == ".jsonl" else [path.read_bytes()]
    objects = [json.loads(line) for line in lines]
    for each in objects:
        how(each)
    path.write_text("".join(json.dumps(each) + "\n" for each in objects))


def tables(value: Any) -> Iterator[dict[str, Any]]:
    """Yields an object and its nested objects, except for options and for maps whose keys are data."""
    if isinstance(value, dict):
        yield value
        for name, inner in value.items():
            if name not in MAPS_OF_DATA:
                yield from tables(inner)
    elif isinstance(value, list):
        for inner in value:
            yield from tables(inner)


def add(value: Any) -> None:
    for table in [*tables(value)]:
        table.update(NEW)


def check(capsys: pytest.CaptureFixture[str], name: str = "valid") -> tuple[int, str]:
    """Returns the exit code and output of `check`."""
    capsys.readouterr()
    code = command("check", name, *RESULTS, "--json")
    output = "".join(capsys.readouterr())
    assert "bug in raftstorm" not in output
    assert "itself failed" not in output
    return code, output


@pytest.mark.heavy
@pytest.mark.parametrize(("name", "code"), [("valid", 0), ("invalid", 1), ("local", 0)])
@oldest_and_newest_by_default
def test_unknown_members_change_no_verdict(
    stored: Path, name: str, code: int, capsys: pytest.CaptureFixture[str]
) -> None:
    files = [path for path in (stored / "runs" / name).rglob("*") if path.suffix in (".json", ".jsonl")]
    assert len(files) >= 7
    for path in files:
        change(path, add)
    assert command("runs", *RESULTS, "--json") == 0
    rows = {row["run"]: row["verdict"] for row in json.loads(capsys.readouterr().out)}
    assert rows[name] == ("invalid" if code else "valid")
    assert check(capsys, name)[0] == code
    for subcommand in ("report", "schedule", "export"):
        assert command(subcommand, name, *RESULTS) == 0


@pytest.mark.heavy
@releases_with("runs/valid", costly=True)
def test_a_run_json_with_fewer_members(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = stored / "runs" / "valid" / "run.json"
    original = path.read_text()
    for member in json.loads(original):
        change(path, lambda run, member=member: run.pop(member))
        code, output = check(capsys)
        assert (code, REQUIRED_FIELDS.get(member, "") in output) == (2 if member in REQUIRED_FIELDS else 0, True), (
            member
        )
        path.write_text(original)


@pytest.mark.heavy
@oldest_and_newest_by_default
def test_a_simulation_with_fewer_members(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = stored / "runs" / "invalid" / "run.json"
    original = path.read_text()
    for member in json.loads(original)["simulation"]:
        change(path, lambda run, member=member: run["simulation"].pop(member))
        assert check(capsys, "invalid")[0] == (3 if member == "findings" else 1), member
        path.write_text(original)


@pytest.mark.heavy
def test_a_history_with_fewer_members(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for name, code in (("valid", 0), ("invalid", 1)):
        change(
            stored / "runs" / name / "history.jsonl",
            lambda event: [event.pop(member, None) for member in OPTIONAL_HISTORY_FIELDS],
        )
        # The recorded file sizes would mark the shorter history as truncated.
        change(stored / "runs" / name / "run.json", lambda run: run.pop("evidence", None))
        assert check(capsys, name)[0] == code


def test_an_unknown_option_names_the_version_that_wrote_it(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = stored / "runs" / "valid" / "run.json"
    change(path, lambda run: (run.update(version="7.8.9"), run["options"].update(moonlight=True)))
    code, output = check(capsys)
    assert (code, output.count("\n")) == (3, 1)
    assert "raftstorm 7.8.9" in output
    assert "moonlight" in output


def content(folder: Path) -> dict[Path, bytes]:
    """Reads all files except the index, which is only a cache."""
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file() and ".index" not in path.parts}


@pytest.mark.heavy
def test_a_run_of_a_newer_format(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    change(stored / "runs" / "valid" / "run.json", lambda run: run.update(format=1_000, version="7.8.9"))
    before = content(stored)
    for subcommand in ("check", "report", "schedule", "export", "shrink"):
        assert command(subcommand, "valid", *RESULTS) == 3
        out, err = capsys.readouterr()
        assert (out, err.count("\n")) == ("", 1)
        assert "valid was written by raftstorm 7.8.9" in err
    assert command("runs", *RESULTS) == 0
    (row,) = [line for line in capsys.readouterr().out.splitlines() if line.startswith("valid ")]
    assert "raftstorm 7.8.9" in row
    assert content(stored) == before


def test_a_schedule_of_a_newer_format(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The format line is found even below the user's own comments."""
    assert command("schedule", "valid", *RESULTS, "--out", "now.toml") == 0
    now = Path("now.toml").read_text()
    assert "format 1, written by raftstorm" in now
    later = now.replace("format 1, written by raftstorm ", "format 2, written by raftstorm 7.8.9, not ")
    Path("later.toml").write_text("# Mine.\n\n" + later + "\n[[moon]]\n")
    assert command("run", "--cluster", "sim", "--schedule", "later.toml") == 3
    err = capsys.readouterr().err
    assert err.count("\n") == 1
    assert "The schedule later.toml was written by raftstorm 7.8.9" in err
