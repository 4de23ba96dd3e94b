"""Tests `raftstorm --help` and the suggestions for mistyped commands."""

from __future__ import annotations

import subprocess
import sys

import click
import pytest

from raftstorm.harness.cli.app import COMMANDS, cli
from tests.command import command

ONLY_FOR_WORK = ("numpy", "msgspec", "tabulate", "jinja2", "importlib.metadata", "raftstorm.harness.cli.run", "asyncio")


def loaded_by(*arguments: str) -> set[str]:
    """The modules that a command loads."""
    program = (
        "import sys; from raftstorm.harness.cli import main\ntry: main()\nfinally: print(*sys.modules, file=sys.stderr)"
    )
    done = subprocess.run([sys.executable, "-c", program, *arguments], capture_output=True, text=True, check=False)
    return set(done.stderr.splitlines()[-1].split())


@pytest.mark.processes
def test_help_imports_no_command() -> None:
    assert not loaded_by("--help").intersection(ONLY_FOR_WORK)


@pytest.mark.parametrize("name", COMMANDS)
def test_every_command_is_there_and_listed(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    found = cli.get_command(click.Context(cli), name)
    assert found is not None
    assert found.name == name
    assert command("--help") == 0
    assert f"\n  {name} " in capsys.readouterr().out


@pytest.mark.parametrize(
    ("arguments", "hint"),
    [
        (["rnu"], "No such command 'rnu': did you mean 'run'?"),
        (["chekc", "latest"], "No such command 'chekc': did you mean 'check'?"),
        (["xyzzy"], "No such command 'xyzzy': there are: bugs, check, clean, "),
        (["run", "--nodse", "3"], "--nodes"),
    ],
)
def test_the_nearest_name_is_suggested(arguments: list[str], hint: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert command(*arguments) == 3
    assert hint in capsys.readouterr().err
