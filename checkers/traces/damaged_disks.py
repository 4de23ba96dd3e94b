"""Excludes nodes from durability checks if a fault deliberately modified their files."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.events import Event
from raftstorm.checkers.traces.records import Traces

_KEEP_DISKS: Final = frozenset(
    {"clock", "cpu", "kill", "membership", "memory", "packets", "partition", "pause", "power", "replace", "reset"}
    | {"restart", "trigger"}
)
"""Kinds of fault that change nothing that is on a disk. (A replaced machine shows in its trace.)"""
_FAILING: Final = frozenset({"slow", "full", "write-fails", "sync-fails", "read-fails"})
"""Disk faults that leave the stored data intact."""


def with_sound_disks(traces: Traces, nemesis: Sequence[Event]) -> Traces:
    """Returns the traces of the nodes whose files no fault modified. Plug-in faults are assumed to modify files."""
    changed: set[str] = set()
    for event in nemesis:
        value = event.value if isinstance(event.value, dict) else {}
        if event.fault is None or event.f in _KEEP_DISKS or value.get("shape") in _FAILING:
            continue
        if value.get("action") != "end":
            changed |= set(value.get("targets") or traces)
    return {node: trace for node, trace in traces.items() if node not in changed}
