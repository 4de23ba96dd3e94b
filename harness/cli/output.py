"""The output of commands, on any terminal."""

from __future__ import annotations

import sys
from typing import Any

import click

from raftstorm.results.text import for_terminal, to_json


def echo(text: str, *, err: bool = False) -> None:
    """Text for people. Control characters in names, values or output of nodes do not reach the terminal."""
    stream = sys.stderr if err else sys.stdout
    click.echo(for_terminal(text, getattr(stream, "encoding", None)), err=err)


def echo_json(value: Any) -> None:
    """The last line of stdout, for programs."""
    click.echo(to_json(value))
