"""Errors raised for invalid histories and options, and their messages."""

from __future__ import annotations

import re
from collections.abc import Collection
from difflib import get_close_matches
from typing import Final

_TYPE_NAMES: Final = {
    "int": "an integer",
    "float": "a number",
    "str": "a string",
    "bool": "true or false",
    "array": "a list",
    "object": "a table",
}
"""Everyday equivalents of msgspec's type names."""


class HistoryError(ValueError):
    """The input is not a valid history. `line` is the 1-based line number, and `reason` fits on one line."""

    def __init__(self, line: int, reason: str) -> None:
        if not reason.isprintable():
            reason = "".join(each if each.isprintable() else repr(each)[1:-1] for each in reason)
        super().__init__(f"line {line}: {reason}")
        self.line = line
        self.reason = reason


class BadOption(ValueError):
    """An option does not apply to the chosen model or format."""


def suggest(name: str, choices: Collection[str]) -> str:
    """Returns a suggestion for an unknown name: the closest valid choice, or else the list of all choices."""
    closest = get_close_matches(name, choices, n=1)
    return f"did you mean {closest[0]!r}?" if closest else f"choose from {', '.join(choices)}."


def describe_validation_error(error: Exception) -> str:
    """Returns a readable form of a validation error, without a final period."""
    if missing := re.fullmatch(r"Object missing required field `(.+)`", str(error)):
        return f"the field {missing[1]!r} is missing"
    if invalid := re.fullmatch(r"Invalid enum value (.+) - at `\$\.(.+?)`", str(error)):
        return f"{invalid[2]!r} cannot be {invalid[1]}"
    wrong = re.fullmatch(r"Expected `(.+?)`, got `(.+?)` - at `\$\.(.+?)`", str(error))
    if wrong is None:
        return str(error)
    expected, got, name = wrong.groups()
    wanted = " or ".join(_TYPE_NAMES.get(each, each) for each in expected.split(" | ") if each != "null")
    given = "a decimal number" if got == "float" else _TYPE_NAMES.get(got, got)
    return f"{name.split('[')[0]!r} must be {wanted}, not {given}"
