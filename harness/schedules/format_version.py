"""The format version of schedule files. It is stored in an optional comment, so that every release can parse it."""

from __future__ import annotations

import re
from importlib.metadata import version
from typing import Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.toml_file import TomlFile
from raftstorm.results.storage.format_versions import unsupported_format

FORMAT: Final = 1
_FORMAT_COMMENT: Final = re.compile(
    r"(?:[ \t]*+(?:#[^\n]*+)?+\n)*?"  # blank lines and other comments
    r"# A schedule of format (?P<number>\d{1,9}), written by raftstorm (?P<writer>\S+)"
)


def format_comment() -> str:
    """Returns the comment that records a schedule's format version, without the leading `#`."""
    return f"A schedule of format {FORMAT}, written by raftstorm {version('raftstorm')}"


def check_format(file: TomlFile) -> None:
    """Raises BadInput for a schedule that only a newer version can read."""
    found = _FORMAT_COMMENT.match(file.text)
    if found and (reason := unsupported_format(str(file), int(found["number"]), FORMAT, found["writer"])):
        raise BadInput(reason)
