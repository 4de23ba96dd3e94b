"""Runs the commands of docs/guides/checking.md and compares their output with the page.

RAFTSTORM_WRITE_DOCS=1 .venv/bin/pytest tests/test_docs_checking.py     regenerates the page
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from raftstorm.checkers.formats import READERS
from raftstorm.checkers.library import MODELS
from raftstorm.harness.cli import main
from tests.paths import ROOT, manual_page

PAGE = manual_page("checking.md")
REFERENCE = manual_page("history-files.md")
BLOCK = re.compile(
    r"^```(?P<kind>\w+) (?P<what>file|exit|quiet)=(?P<name>\S+)\n(?P<text>.*?)^```$", re.MULTILINE | re.DOTALL
)
WRITE = "RAFTSTORM_WRITE_DOCS" in os.environ
MODEL_ROWS = re.compile(r"(?<=\|---\|---\|---\|---\|\n).*?(?=\n\n)", re.DOTALL)


def run_command(command: str, capsys: pytest.CaptureFixture[str]) -> tuple[int, str]:
    """Returns the command's exit code and standard output."""
    program, *arguments = shlex.split(command)
    if program == "python":
        environment = {**os.environ, "PYTHONPATH": str(ROOT)}
        process = subprocess.run(
            [sys.executable, *arguments], env=environment, capture_output=True, text=True, check=False
        )
        return process.returncode, process.stdout
    with pytest.raises(SystemExit) as exit_:
        main(arguments)
    return int(exit_.value.code or 0), capsys.readouterr().out


@pytest.mark.processes
def test_documented_output_is_current(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", "100")

    def replay_block(block: re.Match[str]) -> str:
        if block["what"] == "file":
            Path(block["name"]).write_text(block["text"])
            return block[0]
        command = block["text"].split("\n", 1)[0].removeprefix("$ ")
        code, out = run_command(command, capsys)
        assert code == int(block["name"]), command
        if block["what"] == "quiet":
            return block[0]
        out = "\n".join(line.rstrip() for line in out.rstrip().split("\n"))
        return f"```{block['kind']} exit={code}\n$ {command}\n{out}\n```"

    page = PAGE.read_text()
    regenerated = BLOCK.sub(replay_block, page)
    if WRITE:
        PAGE.write_text(regenerated)
    else:
        assert regenerated == page, "the output has changed; this file's docstring shows how to regenerate the page"


def test_all_models_are_documented() -> None:
    rows = MODEL_ROWS.search(REFERENCE.read_text())
    assert rows is not None
    cells = [row.strip("| ").split(" | ") for row in rows[0].split("\n")]
    documented = {name: functions for name, _, functions, _ in cells}
    assert documented == {name: ", ".join(model.functions) for name, model in MODELS.items()}


def test_all_formats_are_documented() -> None:
    assert all(f"| {name} |" in REFERENCE.read_text() for name in READERS)
