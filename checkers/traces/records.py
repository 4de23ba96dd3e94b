"""Types and iteration for node trace records. A record that was made from a status poll has more fields (polls.py)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

Record = Mapping[str, Any]
Traces = Mapping[str, Sequence[Record]]
START: Final = "start"
"""The event of a process's first line."""
POLLS: Final = "polls"
"""The detail of an anomaly that lists the records which contradict each other, if they were made from polls."""


def records(traces: Traces) -> Iterator[tuple[str, Record]]:
    for node, trace in traces.items():
        for record in trace:
            yield node, record


def cited(*contradicting: Record) -> dict[str, list[Record]]:
    """Returns the details by which an anomaly cites polls. A trace is a file of its own, and is not quoted."""
    return {POLLS: [*contradicting]} if all("polled" in record for record in contradicting) else {}
