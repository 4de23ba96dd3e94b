"""Builds the timeline's tracks for node roles, versions, clock offsets and run phases. Times are in microseconds."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final

from raftstorm.checkers.events import Event
from raftstorm.checkers.version_changes import initial_versions, version_changes
from raftstorm.results.model.leadership import Sample, by_node, spans
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.stored_verdict import (
    Phase,
    StoredVerdict,
    convert,
)
from raftstorm.results.storage.untrusted_values import listing, microseconds, plain

MAX_OFFSETS: Final = 4000
"""The limit on points in a node's clock curve."""
MIN_OFFSET_NS: Final = 1_000_000
"""The clock track is omitted if no offset reaches this value."""


def roles(samples: Iterable[Sample], nodes: Sequence[str]) -> list[list[Any]]:
    """Returns [node index, start, end, role, term] rows, omitting periods in which a node did not respond."""
    index_of = {name: number for number, name in enumerate(nodes)}
    return [
        [index_of[span.node], microseconds(span.begin_ns), microseconds(span.end_ns), span.role, _text(span.term)]
        for span in spans(samples)
        if span.role is not None
    ]


def versions(nemesis: Sequence[Event], end_ns: int) -> dict[str, list[list[Any]]]:
    """Maps each node to its [start, end, version] rows. It is empty unless the run changed a version."""
    changes, rows = version_changes(nemesis), {}
    for node, first in initial_versions(nemesis).items():
        steps = [(0, first), *((change.time, change.new) for change in changes if change.node == node)]
        rows[plain(node, 40)] = [
            [microseconds(begin_ns), microseconds(until_ns), plain(version, 120)]
            for (begin_ns, version), (until_ns, _) in pairwise([*steps, (end_ns, "")])
        ]
    return rows


def _text(term: int | None) -> str | None:
    return None if term is None else str(term)


def offsets(samples: Sequence[Sample]) -> dict[str, dict[str, list[float]]]:
    """Maps each node to its wall-clock offset in milliseconds over time, downsampled so as to keep the extremes."""
    points = {
        node: [(sample.time_ns, sample.offset_ns) for sample in series if sample.offset_ns is not None]
        for node, series in by_node(samples).items()
    }
    if not any(abs(offset_ns) >= MIN_OFFSET_NS for series in points.values() for _, offset_ns in series):
        return {}
    return {
        node: {
            "times": [microseconds(time_ns) for time_ns, _ in kept],
            "values": [round(offset_ns / 1e6, 3) for _, offset_ns in kept],
        }
        for node, series in points.items()
        if (kept := _downsample(series))
    }


def _downsample(points: list[tuple[int, int]]) -> list[tuple[int, int]]:
    bucket_size = 2 * len(points) // MAX_OFFSETS
    if bucket_size < 2:
        return points
    kept: set[tuple[int, int]] = {points[0], points[-1]}
    for first in range(0, len(points), bucket_size):
        part = points[first : first + bucket_size]
        kept |= {min(part, key=lambda point: point[1]), max(part, key=lambda point: point[1])}
    return sorted(kept)


def phases(verdict: StoredVerdict, run: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Returns the phases that have ended. An unchecked run has them only in run.json."""
    return [
        {"name": phase_label(plain(phase.name, 40)), "from": microseconds(phase.begin), "to": microseconds(phase.end)}
        for phase in verdict.phases or convert(listing(run.get("phases")), list[Phase])
        if phase.begin is not None and phase.end is not None
    ]
