"""The files that `init` writes, as templates for `string.Template`: `${name}` is a value, and `$$` a dollar sign."""

from __future__ import annotations

from pathlib import Path
from string import Template


def render(file_name: str, /, **values: str) -> str:
    """Returns the text of FILE_NAME.template in this directory, with the values filled in."""
    path = Path(__file__).with_name(f"{file_name}.template")
    return Template(path.read_text("utf-8")).substitute(values)
