"""Checks the format version of stored files.

The version increases only if an older reader would misread the file. New fields do not change it, since readers ignore
unknown ones. The package `migration` converts the lower versions.
"""

from __future__ import annotations

from typing import Any

from raftstorm.results.storage.untrusted_values import plain

MAX_CHARACTERS = 40
"""The limit on a displayed version string, which comes from an untrusted file."""


def unsupported_format(what: str, number: Any, newest: int, writer: Any) -> str | None:
    """Returns an error message if the file's format `number` is newer than `newest`, and otherwise None.

    `writer` is the raftstorm version that the file names, if any.
    """
    if number is None or (isinstance(number, int) and number <= newest):
        return None
    return f"{what} was written by {written_by(writer)} in a format that this version cannot read: upgrade raftstorm."


def written_by(version: Any) -> str:
    return "another version of raftstorm" if version is None else f"raftstorm {plain(version, MAX_CHARACTERS)}"
