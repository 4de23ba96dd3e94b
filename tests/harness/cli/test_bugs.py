"""Listing and describing deliberate bugs with `raftstorm bugs`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from raftstorm.harness.cli import main
from raftstorm.harness.cli.run import run
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.run.planning import build_experiment
from raftstorm.harness.systems.raft import SYSTEM

CUSTOM_BUGS = """
from dataclasses import dataclass

@dataclass
class Bug:
    description: str

BUGS = {"own": Bug("a mistake of its own")}
"""


def bugs_output(capsys: pytest.CaptureFixture[str], *arguments: str, code: int = 0) -> str:
    with pytest.raises(SystemExit) as exit_:
        main(["bugs", *arguments])
    assert int(exit_.value.code or 0) == code
    out, err = capsys.readouterr()
    return err if code else out


def bugs_json(capsys: pytest.CaptureFixture[str], *arguments: str) -> Any:
    return json.loads(bugs_output(capsys, *arguments, "--json").splitlines()[-1])


def test_all_bugs_are_listed_by_group(capsys: pytest.CaptureFixture[str]) -> None:
    listed = bugs_output(capsys)
    places = [listed.index(f"\n{name} ") for name in SYSTEM.bugs({})]
    assert places == sorted(places)
    assert f"{len(places)} bugs" in listed
    assert [bug["name"] for bug in bugs_json(capsys)] == list(SYSTEM.bugs({}))
    assert {bug["group"] for bug in bugs_json(capsys, "--group", "reads")} == {"reads"}


def test_a_bug_is_shown_with_a_command_that_finds_it(capsys: pytest.CaptureFixture[str]) -> None:
    text = bugs_output(capsys, "wall-clock-lease")
    assert "raftstorm run --bug wall-clock-lease --nemesis clock,partition --read-mode lease" in text
    assert "dissertation, section 6.4.1" in text
    assert bugs_output(capsys, "show", "wall-clock-lease") == text
    assert bugs_json(capsys, "wall-clock-lease")["group"] == "reads"
    assert "raftstorm run --cluster sim --bug cut-at-every-append" in bugs_output(capsys, "cut-at-every-append")


@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        (["wall-clock-leese"], "no bug named 'wall-clock-leese': did you mean 'wall-clock-lease'?"),
        (["--group", "red"], "no group named 'red': did you mean 'reads'?"),
        (["--system", "chubby"], "no system named 'chubby'"),
        (["--node-source", "nowhere"], "nowhere does not hold a node's sources"),
    ],
)
def test_bad_input(arguments: list[str], sentence: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert sentence in bugs_output(capsys, *arguments, code=3)


def test_the_bugs_of_a_changed_node(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "runtime").mkdir()
    (tmp_path / "runtime" / "__main__.py").touch()
    (tmp_path / "bugs.py").write_text(CUSTOM_BUGS)
    assert "a mistake of its own" in bugs_output(capsys, "--node-source", str(tmp_path))
    assert "raftstorm run --bug own" in bugs_output(capsys, "--node-source", str(tmp_path), "own")


def test_each_suggested_command_is_valid() -> None:
    for bug in SYSTEM.bugs({}).values():
        words = [word for name, value in bug.found_by.items() for word in (f"--{name}", value)]
        params = run.make_context("run", words).params
        options = {name: params[name.replace("-", "_")] for name in bug.found_by}
        assert isinstance(build_experiment({}, {**options, "bug": bug.name}), Experiment)
