"""The code with which a standalone program connects and sends requests, as templates for `string.Template`."""

from __future__ import annotations

from pathlib import Path
from string import Template


def driver_source(name: str, /, **values: str | None) -> str:
    """Returns NAME.py.template in this directory, without its final newline. Each value becomes a Python literal."""
    text = Path(__file__).with_name(f"{name}.py.template").read_text("utf-8")
    literals = {field: repr(value) for field, value in values.items()}
    return Template(text.removesuffix("\n")).substitute(literals)
