"""What a released version offered to scripts, programs, plug-ins and TOML files is still there, with the same defaults.

interface.json was written from that version's own commands, options, entry points and documented names.
"""

from __future__ import annotations

import json
import subprocess
import sys
from importlib.metadata import entry_points
from pathlib import Path
from typing import Any

import click
import msgspec
import pytest

from raftstorm.harness.cli.app import cli
from raftstorm.harness.run.config.experiment import Experiment

INTERFACES = {path.parent.name: json.loads(path.read_text()) for path in Path(__file__).parent.glob("*/interface.json")}
pytestmark = pytest.mark.parametrize("released", INTERFACES.values(), ids=INTERFACES)


def offered(command: click.Command, name: str) -> dict[str, set[str]]:
    """Command -> its options and arguments."""
    found = {name: {word for each in command.params for word in (*each.opts, *each.secondary_opts)}}
    for inner, each in getattr(command, "commands", {}).items():
        found |= offered(each, f"{name} {inner}")
    return found


def test_commands_and_their_options(released: dict[str, Any]) -> None:
    context = click.Context(cli)
    now: dict[str, set[str]] = {}
    for name in cli.list_commands(context):
        command = cli.get_command(context, name)
        assert command is not None
        now |= offered(command, name)
    gone = {name: [*missing] for name, were in released["commands"].items() if (missing := set(were) - now[name])}
    assert gone == {}


def test_options_of_an_experiment(released: dict[str, Any]) -> None:
    now = msgspec.json.decode(msgspec.json.encode(Experiment()))
    assert {name: now.get(name, "gone") for name in released["experiment"]} == released["experiment"]


def test_entry_points(released: dict[str, Any]) -> None:
    for group, names in released["entry_points"].items():
        assert set(names) <= {point.name for point in entry_points(group=group)}


def test_names_that_the_manual_used(released: dict[str, Any], tmp_path: Path) -> None:
    """Outside the checkout, as users import them."""
    program = "".join(f"from {module} import {', '.join(names)}\n" for module, names in released["python"].items())
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
