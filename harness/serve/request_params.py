"""Parses query strings and forms: run filters, and the time range or operation that a comment is pinned to."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from typing import Final, NamedTuple
from urllib.parse import parse_qs, urlencode

from starlette.requests import Request

from raftstorm.results.index import Filters
from raftstorm.results.storage.comments import Comment
from raftstorm.results.storage.errors import StoreError

FILTERS: Final = ("text", "system", "workload", "backend", "verdict", "rule", "commit", "since", "until")
MAX_FORM_BYTES: Final = 256 * 1024
MARGIN_S: Final = 0.5
"""The margin shown around a comment that is pinned to a single instant."""
_TIME_RANGE: Final = re.compile(r"(\d+(?:\.\d+)?)(?:-(\d+(?:\.\d+)?))?")


def parse_filters(query: Mapping[str, str]) -> Filters:
    """Reads the filters from a query string, ignoring empty ones."""
    given = {name: value for name in FILTERS if (value := query.get(name, "").strip())}
    seed = query.get("seed", "").strip()
    return Filters(**given, seed=int(seed) if re.fullmatch(r"-?\d{1,18}", seed) else None)


def query_string(filters: Filters, **others: str | int) -> str:
    given = {name: getattr(filters, name) for name in (*FILTERS, "seed") if getattr(filters, name) not in (None, "")}
    return f"?{urlencode(given | others)}" if given or others else "?"


async def read_form(request: Request) -> dict[str, str]:
    """Returns the fields of a posted form. Raises StoreError if it is too large or malformed."""
    body = b""
    async for part in request.stream():
        body += part
        if len(body) > MAX_FORM_BYTES:
            raise StoreError(f"The form exceeds {MAX_FORM_BYTES // 1024} KiB.")
    try:
        fields = parse_qs(body.decode(), keep_blank_values=True, errors="strict", max_num_fields=20)
    except ValueError as error:
        raise StoreError("The form is not in UTF-8, or has too many fields.") from error
    return {name: values[-1] for name, values in fields.items()}


class Pin(NamedTuple):
    from_s: float | None = None
    to_s: float | None = None
    operation: int | None = None


def parse_pin(fields: Mapping[str, str]) -> Pin:
    """Parses a time ("61.7" or "61.70-61.82") and an operation index. Raises StoreError."""
    time, operation = (fields.get(name, "").strip() for name in ("t", "op"))
    time_range = _TIME_RANGE.fullmatch(time)
    if time and time_range is None:
        raise StoreError(f"{time!r} is not a valid time: enter seconds, such as 61.7 or 61.70-61.82.")
    if operation and not re.fullmatch(r"\d{1,15}", operation):
        raise StoreError(f"{operation!r} is not a valid operation: enter its number, such as 9947.")
    begin, end = time_range.groups() if time_range else (None, None)
    return Pin(
        None if begin is None else float(begin),
        None if end is None else float(end),
        int(operation) if operation else None,
    )


def pin_fragment(comment: Comment) -> str:
    """Returns the report's URL fragment for the time range and operation that a comment refers to, such as
    t=61.70-61.82&op=9947."""
    parts = []
    if comment.from_s is not None and math.isfinite(comment.from_s):
        begin, end = comment.from_s, comment.to_s
        if end is None:
            begin, end = max(0, begin - MARGIN_S), begin + MARGIN_S
        parts.append(f"t={begin:.9g}-{end:.9g}")
    if comment.operation is not None:
        parts.append(f"op={comment.operation}")
    return "&".join(parts)
