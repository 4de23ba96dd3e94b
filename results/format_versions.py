"""Formats of stored files have version numbers, so that a reader knows what it cannot read.

The number goes up if an older reader would misread the file. Additions do not change it, since readers ignore what they
do not know. A file without a number was written by raftstorm 0.1.0, and counts as 0.
"""

from __future__ import annotations

from typing import Any

from raftstorm.results.report.untrusted_values import plain

MOST_CHARACTERS = 40
"""Of a version: it comes from a file that anybody may have written."""


def why_unread(what: str, number: Any, newest: int, writer: Any) -> str | None:
    """A sentence about a file whose format is newer than `newest`; None if it can be read. `number` and `writer`: the
    format and the raftstorm version that the file names, None if it does not."""
    if number is None or (isinstance(number, int) and number <= newest):
        return None
    return f"{what} was written by {written_by(writer)} in a format that this version cannot read: upgrade raftstorm."


def written_by(version: Any) -> str:
    return "another version of raftstorm" if version is None else f"raftstorm {plain(version, MOST_CHARACTERS)}"
