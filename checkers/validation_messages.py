"""Rephrases msgspec's validation errors for users."""

from __future__ import annotations

import re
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
