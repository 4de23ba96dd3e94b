"""The version of a schedule's format. It is in a comment, which every version accepts and which people may leave
out."""

from __future__ import annotations

import re
from importlib.metadata import version
from typing import Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.toml_file import TomlFile
from raftstorm.results.formats import why_unread

FORMAT: Final = 1
"""Of schedules (results/formats.py)."""
_SAID: Final = re.compile(
    r"(?:[ \t]*+(?:#[^\n]*+)?+\n)*?"  # blank lines and other comments
    r"# A schedule of format (?P<number>\d{1,9}), written by raftstorm (?P<writer>\S+)"
)


def format_comment() -> str:
    """The comment's text, without the `#`."""
    return f"A schedule of format {FORMAT}, written by raftstorm {version('raftstorm')}"


def check_format(file: TomlFile) -> None:
    """Raises BadInput for a schedule that only a newer version can read."""
    found = _SAID.match(file.text)
    if found and (why := why_unread(str(file), int(found["number"]), FORMAT, found["writer"])):
        raise BadInput(why)
