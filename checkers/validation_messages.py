"""Rephrases msgspec's validation errors for users."""

from __future__ import annotations

import re
from typing import Final

_WORDS: Final = {
    "int": "a whole number",
    "float": "a number",
    "str": "text in quotes",
    "bool": "true or false",
    "array": "a list",
    "object": "a table",
}
"""Everyday equivalents of msgspec's type names."""


def plainly(error: Exception) -> str:
    """Returns a readable form of a validation error, without a final period."""
    if missing := re.fullmatch(r"Object missing required field `(.+)`", str(error)):
        return f"it has no {missing[1]!r}"
    if invalid := re.fullmatch(r"Invalid enum value (.+) - at `\$\.(.+?)`", str(error)):
        return f"{invalid[2]!r} cannot be {invalid[1]}"
    wrong = re.fullmatch(r"Expected `(.+?)`, got `(.+?)` - at `\$\.(.+?)`", str(error))
    if wrong is None:
        return str(error)
    expected, got, name = wrong.groups()
    wanted = " or ".join(_WORDS.get(each, each) for each in expected.split(" | ") if each != "null")
    return f"{name.split('[')[0]!r} takes {wanted}, and was given {_WORDS.get(got, got)}"
