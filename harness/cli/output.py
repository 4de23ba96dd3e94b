"""Prints command output safely on any terminal."""

from __future__ import annotations

import sys
from typing import Any

import click

from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.sanitize import for_terminal, to_json


def echo(text: str, *, err: bool = False) -> None:
    """Prints text, escaping any control characters that came from names, values or node output."""
    stream = sys.stderr if err else sys.stdout
    click.echo(for_terminal(text, getattr(stream, "encoding", None)), err=err)


def echo_json(value: Any) -> None:
    """Prints a value as one line of JSON on stdout."""
    click.echo(mask(to_json(value)))
