"""Finds what the times of a file with one row per operation leave open. Each `Option` consists of --map entries."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import chain, compress
from operator import eq
from typing import Any

from raftstorm.checkers.formats.map_hints import Columns
from raftstorm.checkers.formats.time_columns import row_times
from raftstorm.checkers.history import Choice, Option


def rounding_choices(columns: Columns) -> Iterator[Choice]:
    """Yields whether durations in whole units were rounded down. They certainly were if the times are finer."""
    exact = Option(("round=none",), "they are exact")
    rounded = Option(("round=down",), "they were cut to whole units", lenient=True)
    times = [*chain(*row_times(columns.table, columns.mapping))]
    widened = [*chain(*row_times(columns.table, columns.mapping.extended(rounded.entries)))]
    # The entry round=down lengthens each duration by one unit, so the first difference shows that unit.
    unit = next((abs(old - new) for old, new in zip(times, widened, strict=True) if old and new and old != new), 1)
    recorded = [time for time in times if time is not None]
    has_finer_times = any((time - recorded[0]) % unit for time in recorded)
    yield Choice("whether the durations were rounded", [rounded] if has_finer_times else [exact, rounded])


def tie_choices(columns: Columns) -> Iterator[Choice]:
    """Yields the order of a client's operations at one instant, if the file's lines may be newest first."""
    if _has_unsorted_client_with_ties(columns):
        reverse = Option(("ties=reversed",), "later ones come first")
        forward = Option(("ties=lines",), "they are in the order in which they ran")
        yield Choice("the order of a client's rows with equal times", [reverse, forward])


def _has_unsorted_client_with_ties(columns: Columns) -> bool:
    if "duration" not in columns.mapping.fields and sum(map(eq, columns.role("start"), columns.role("end"))) < 2:
        return False  # a shortcut for most files, which avoids converting the times
    starts, ends = row_times(columns.table, columns.mapping)
    rows = list(zip(columns.role("process"), starts, strict=True))
    instantaneous = Counter(compress(rows, map(eq, starts, ends)))
    clients_with_ties = {client for (client, _), count in instantaneous.items() if count > 1}
    previous_start: dict[Any, int] = {}
    for client, start in rows:
        if client in clients_with_ties and start is not None:
            if start < previous_start.get(client, 0):
                return True
            previous_start[client] = start
    return False
