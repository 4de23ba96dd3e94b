"""The response to `look` on real nodes, which shows what they report when they are polled."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from tabulate import tabulate

from raftstorm.harness.plugins.system import Status
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.sanitize import printable
from raftstorm.results.storage.untrusted_values import shorten

_COLUMNS: Final = {
    "role": "role",
    "term": "term",
    "vote": "vote",
    "leader": "leader",
    "last": "log",
    "commit": "committed",
    "applied": "applied",
}
"""The headings of the fields."""


def node_fields(name: str, status: Status | None) -> dict[str, Any]:
    """Returns what a node has reported, under the names that `look` has in the simulator."""
    if status is None:
        return {"name": name, "role": None}
    fields = {
        "role": status.role,
        "term": status.term,
        "vote": status.vote,
        "leader": status.leader,
        "last": status.last_index,
        "last_term": status.last_term,
        "commit": status.commit,
        "applied": status.applied,
        "voters": status.voters,
        "learners": status.learners,
        "outgoing": status.outgoing,
    }
    return {"name": name} | {field: value for field, value in fields.items() if _is_reported(value)}


def _is_reported(value: Any) -> bool:
    """A number that a client has left out is a member of an enumeration."""
    return type(value) in (int, str, list, tuple)


def node_table(nodes: Sequence[Mapping[str, Any]]) -> str:
    fields = [field for field in _COLUMNS if field == "role" or any(field in node for node in nodes)]
    rows = [
        [node["name"], node["role"] or "no response", *(node.get(field, "") for field in fields[1:])] for node in nodes
    ]
    return _table(["", *(_COLUMNS[field] for field in fields)], rows)


def log_table(entries: Sequence[Mapping[str, Any]]) -> str:
    return _table(
        ["entry", "term", "value or checksum"], [[entry["index"], entry["term"], entry["text"]] for entry in entries]
    )


def entry_fields(index: int, term: int, content: Any) -> dict[str, Any]:
    return {"index": index, "term": term, "text": "" if content is None else shorten(mask(str(content)), 80)}


def _table(headings: Sequence[str], rows: Sequence[Sequence[Any]]) -> str:
    cells = [[printable(str(cell)) for cell in row] for row in (headings, *rows)]
    table: str = tabulate(cells, tablefmt="plain", disable_numparse=True)
    return "\n".join(line.rstrip() for line in table.splitlines())
