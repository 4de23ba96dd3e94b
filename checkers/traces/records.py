"""Types and iteration for node trace records."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

Traces = Mapping[str, Sequence[Mapping[str, Any]]]
START: Final = "start"
"""The event of a process's first line."""


def records(traces: Traces) -> Iterator[tuple[str, Mapping[str, Any]]]:
    for node, trace in traces.items():
        for record in trace:
            yield node, record
