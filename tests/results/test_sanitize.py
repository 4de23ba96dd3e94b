"""Untrusted text is escaped for terminals, files and streams."""

from __future__ import annotations

import json

import pytest

from raftstorm.results.storage.sanitize import for_terminal, to_json


@pytest.mark.parametrize(
    ("text", "encoding", "shown"),
    [
        ("two\nlines, ✓ and ü", None, "two\nlines, ✓ and ü"),
        ("✓ ü", "ascii", "\\u2713 \\xfc"),
        ("✓ ü", "latin-1", "\\u2713 ü"),
        ("\x1b[31mred\x1b]0;title\x07", None, "\\u001b[31mred\\u001b]0;title\\u0007"),
        ("\u202egnp.exe\u061c", None, "\\u202egnp.exe\\u061c"),
        ("bad\udcff", "utf-8", "bad\\udcff"),
    ],
)
def test_terminal_output_is_escaped(text: str, encoding: str | None, shown: str) -> None:
    assert for_terminal(text, encoding) == shown


def test_json_escapes_undecodable_file_names() -> None:
    assert json.loads(to_json({"run": ["bad\udcff", 1]})) == {"run": ["bad\\udcff", 1]}
    assert to_json({"run": "ü"}) == '{"run":"ü"}'.encode()
