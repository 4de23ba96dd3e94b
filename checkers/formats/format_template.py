"""Drafts a Python file for --format from what was understood of a CSV or JSON file."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final

from raftstorm.checkers.formats.csv_rows import find_header
from raftstorm.checkers.formats.field_map import ROLES, FieldMap, role_of
from raftstorm.checkers.formats.file_decoding import to_utf8

_OUTCOME_ROLES: Final = ("status", "success", "unknown", "error")


def format_template(data: bytes, entries: Mapping[str, Sequence[str]]) -> str:
    """Returns the draft, or "" unless the file is a plain list of flat operations.

    The status is left open, so the draft gives no verdict until the user has completed it."""
    mapping, text = FieldMap.parse(entries), to_utf8(data)[: 1 << 16].decode(errors="replace")
    layout = find_header(text, mapping)
    if re.match(r"\s*\[\s*\{", text):
        module, rows = "json", "json.load(file)"
    elif re.match(r"\{.*\}\s*\n\{", text):
        module, rows = "json", "map(json.loads, file)"
    elif layout is not None and not layout.skipped:
        module, rows = "csv", f"csv.DictReader(file, delimiter={layout.delimiter!r})"
    else:
        return ""
    if "start" not in mapping.fields or "end" not in mapping.fields or any("." in name for name in mapping.names):
        return ""
    blank = " or None" if module == "csv" else ""
    known = {role: name for role in ROLES if (name := mapping.fields.get(role)) and role not in _OUTCOME_ROLES}
    unclear = [name for name in dict.fromkeys(mapping.names) if name not in known.values()]
    lines = [
        f"import {module}",
        "def operations(file):",
        f"    for row in {rows}:",
        "        yield dict(",
        *(f"            {_keyword(role, name)}=row.get({name!r}){blank}," for role, name in known.items()),
        *(f"            # not used yet: row.get({name!r})" for name in unclear),
        '            status=...,  # "ok", "fail" (no effect) or "info" (unknown)',
        "        )",
    ]
    return "\n".join(lines)


def _keyword(role: str, name: str) -> str:
    """A time keeps its name, which may have its unit."""
    return (
        name
        if role in ("start", "end") and name.isidentifier() and role_of(name) == role and name != "return"
        else role
    )
