"""The manual's commands have the options that it shows, and its short programs run."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import click
import pytest

from raftstorm.harness.cli.app import cli
from tests.paths import ROOT, manual_page
from tests.released.archives import RELEASED

PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
FENCED = re.compile(r"^```([^\n]*)\n(.*?)^```", re.MULTILINE | re.DOTALL)
SHOWN = re.compile(r"^(?:\$ |.*&& )?raftstorm (.*?)(?:  .*)?$", re.MULTILINE)
"""A command in a block. Two spaces separate it from a remark."""
MENTIONED = re.compile(r"`raftstorm ([^`]*)`")
OPTION = re.compile(r"--[a-z][a-z-]*")

"""These still work, but the manual uses the current names."""

HISTORY = RELEASED / "version_0_1_0" / "runs" / "valid" / "history.jsonl"


def commands(page: Path) -> set[str]:
    text = page.read_text("utf-8")
    blocks = [
        re.sub(r"\\\n\s*", "", block) for kind, block in FENCED.findall(text) if kind.split()[:1] in ([], ["console"])
    ]
    return {*SHOWN.findall("\n".join(blocks)), *MENTIONED.findall(FENCED.sub("", text))}


def options(line: str) -> set[str]:
    """Returns the options of the command that the line calls. Raises UsageError for an unknown command."""
    command: click.Command | None = cli
    words = line.split()
    while isinstance(command, click.Group) and words and not words[0].startswith("-"):
        _, command, words = command.resolve_command(click.Context(command), words)
    assert command is not None
    if command.context_settings.get("ignore_unknown_options"):
        return {*OPTION.findall(line)}  # live commands, which tests/harness/live covers
    return {name for each in command.params for name in (*each.opts, *each.secondary_opts)} | {"--help"}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_commands_have_these_options(page: Path) -> None:
    shown = {line for line in commands(page) if not line.startswith("COMMAND")}
    assert {line: unknown for line in shown if (unknown := {*OPTION.findall(line)} - options(line))} == {}


def test_commands_are_found() -> None:
    """Commands are extracted from code blocks, inline code and continued lines."""
    shown = set.union(*map(commands, PAGES))
    assert len(shown) > 80
    assert {"explore --bug forget-vote", "do kill leader --for 5s"} <= shown
    assert any("--workload register,leases --concurrency 2n" in line for line in shown)


@pytest.mark.processes
def test_the_tutorials_sample_output_is_exact(tmp_path: Path) -> None:
    blocks = FENCED.findall(manual_page("exploring.md").read_text("utf-8"))
    [block] = [block for _, block in blocks if block.startswith("$ raftstorm run")]
    command, *shown = block.splitlines()
    words = [sys.executable, "-m", "raftstorm", *command.split()[2:]]
    process = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert process.returncode == 1
    assert process.stdout.splitlines()[: len(shown)] == shown


@pytest.mark.processes
@pytest.mark.parametrize(
    ("page", "before", "prints"),
    [
        ("running.md", "", r"results/runs/\S+-7 valid\n"),
        ("history-format.md", "", r"(\d+ (read|write|cas) r\d .* (ok|fail|info)\n){200}"),
        (
            "checkers.md",
            "from raftstorm.checkers.history import decode\nhistory = decode(open({!r}, 'rb').read())\n",
            "linearizable \\[",
        ),
    ],
)
def test_programs_run(page: str, before: str, prints: str, tmp_path: Path) -> None:
    [program] = [block for kind, block in FENCED.findall((manual_page(page)).read_text("utf-8")) if kind == "python"]
    latest = tmp_path / "results" / "runs" / "latest"
    latest.mkdir(parents=True)
    (latest / "history.jsonl").write_bytes(HISTORY.read_bytes())
    (tmp_path / "history.edn").write_text(
        "{:process 0, :type :invoke, :f :read}{:process 0, :type :ok, :f :read, :value nil}"
    )
    code = before.format(str(HISTORY)) + program.replace("seed=7", "seed=7, time_limit=2, nemesis='none'")
    process = subprocess.run([sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stderr
    assert re.match(prints, process.stdout)
