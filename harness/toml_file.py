"""Reads hand-written TOML files, and reports errors with their line numbers."""

from __future__ import annotations

import re
import sys
import tomllib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from pathlib import Path
from typing import Any, Final

from raftstorm.checkers.formatting.text_encoding import NotText, decode_text
from raftstorm.harness.errors import BadInput
from raftstorm.results.storage.file_bytes import TooLarge, read_limited

MB: Final = 1_000_000
MAX_MB: Final = 1
"""The default size limit of a file."""
MAX_KEY_PARTS: Final = 16
"""The limit on the parts of a dotted key. The parser's memory use is quadratic in their number."""
_PART: Final = r"""(?:[\w-]++|"(?:[^"\\\n]|\\.)*+"|'[^'\n]*+')"""
_TOKEN: Final = re.compile(
    rf"""(?P<deep>(?:{_PART}[ \t]*+\.[ \t]*+){{{MAX_KEY_PARTS}}})
       | \"\"\"(?:[^\\]|\\.)*?\"\"\" | '''.*?''' | {_PART} | \#[^\n]*+""",
    re.VERBOSE | re.DOTALL,
)


def check_names(table: Mapping[str, Any], allowed: Iterable[str], what: str) -> None:
    """Raises BadInput for an unknown key in a table. The message has no full stop, so callers can embed it."""
    known = list(allowed)
    for name in table:
        if name not in known:
            nearest = get_close_matches(name, known, n=1)
            hint = f"did you mean {nearest[0]!r}?" if nearest else f"there are: {', '.join(known)}"
            raise BadInput(f"{what} has no {name!r}: {hint}")


@dataclass(frozen=True)
class TomlFile:
    """A parsed file. Error messages start with `what`, such as "The schedule", and `path`."""

    what: str
    path: str
    text: str
    content: dict[str, Any]

    def tables(self, name: str) -> list[dict[str, Any]]:
        """Returns the [[name]] tables. Raises BadInput if the key has another type."""
        value = self.content.get(name, [])
        if not isinstance(value, list) or not all(isinstance(item, dict) for item in value):
            raise BadInput(f"{self} is invalid: write [[{name}]], with two brackets, above each {name}.")
        return value

    def table_locations(self, name: str) -> list[str]:
        """Describes the position of each [[name]] table for error messages.

        The TOML parser does not report lines, so headers are counted instead. Lines are omitted if that count is off,
        as with inline tables.
        """
        header = re.compile(rf"^[ \t]*\[\[[ \t]*{re.escape(name)}[ \t]*\]\]", re.MULTILINE)
        lines = [self.text.count("\n", 0, match.start()) + 1 for match in header.finditer(self.text)]
        count = len(self.tables(name))
        known: Sequence[int | None] = lines if len(lines) == count else [None] * count
        return [
            f"[[{name}]] {number}" + (f" (line {line})" if line else "") for number, line in enumerate(known, start=1)
        ]

    def line_suffix(self, header: str, number: int, keys: Sequence[str]) -> str:
        """Returns " (line N)" for the first of `keys` in the `number`-th table with this header.

        An empty header means the top level. Falls back to the table's own line, or to "" if the table is not found.
        """
        headers = [match.start() for match in re.finditer(r"^[ \t]*\[.*$", self.text, re.MULTILINE)] + [len(self.text)]
        matching = [at for at in headers[:-1] if self.text[at:].lstrip(" \t").startswith(header)] if header else [0]
        if number >= len(matching):
            return ""
        begin, end = matching[number], next(at for at in headers if at > matching[number] or not header)
        found = [self.text.find(word, begin, end) for word in keys]
        return f" (line {self.text.count(chr(10), 0, next((at for at in found if at >= 0), begin)) + 1})"

    def error(self, location: str, reason: str) -> BadInput:
        """Builds the error for one location in the file."""
        return BadInput(f"{self} is invalid at {location}: {reason[0].lower()}{with_final_period(reason[1:])}")

    def __str__(self) -> str:
        return f"{self.what} {self.path}"


def read_toml(what: str, path: str, max_mb: int = MAX_MB) -> TomlFile:
    """Reads and parses a file. `what` describes it in errors, as in "The schedule". Raises BadInput."""
    try:
        text = _normalize_newlines(decode_text(read_limited(Path(path), max_mb * MB)))
        if deep := next((match for match in _TOKEN.finditer(text) if match["deep"]), None):
            line = text.count("\n", 0, deep.start()) + 1
            raise BadInput(f"{what} {path} has a key of more than {MAX_KEY_PARTS} parts at line {line}.")
        return TomlFile(what, path, text, tomllib.loads(text))
    except TooLarge as error:
        raise BadInput(f"{what} {path} is longer than {max_mb} MB.") from error
    except OSError as error:
        raise BadInput(f"{what} {path} cannot be read: {error.strerror}.") from error
    except NotText as error:
        raise BadInput(f"{what} {path} cannot be read at line {error.line}: {error.reason}.") from error
    except RecursionError:
        raise BadInput(f"{what} {path} is nested too deeply.") from None
    except tomllib.TOMLDecodeError as error:
        raise BadInput(f"{what} {path} is not TOML: {_add_hint(str(error))}.") from error
    except ValueError as error:  # exceeds Python's limit on integer digits
        raise BadInput(
            f"{what} {path} contains an integer with more than {sys.get_int_max_str_digits()} digits."
        ) from error


def _normalize_newlines(text: str) -> str:
    """Converts line endings to newlines.

    Some programs end lines with only a carriage return, which TOML does not allow."""
    return text if "\n" in text else text.replace("\r", "\n")


_HINTS: Final = {
    "Invalid value": 'text needs straight quotes, as in "sim"',
    "Cannot overwrite a value": "it was given before",
}
"""Likely causes, keyed by the start of the parser's message."""


def _add_hint(sentence: str) -> str:
    return next((f"{sentence}: {hint}" for begin, hint in _HINTS.items() if sentence.startswith(begin)), sentence)


def with_final_period(sentence: str) -> str:
    """Adds a full stop unless the sentence already ends with punctuation."""
    return sentence if sentence.endswith((".", "?")) else f"{sentence}."
