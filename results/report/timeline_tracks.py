"""What the timeline shows beside operations and faults: roles of the nodes, offsets of their clocks, phases of the run.
Times are whole microseconds of run time.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raftstorm.results.report.leadership import Sample, by_node, spans
from raftstorm.results.report.untrusted_values import mappings, microseconds, plain, whole

MOST_OFFSETS: Final = 4000
"""Points of a node's clock curve."""
LEAST_OFFSET_NS: Final = 1_000_000
"""Clocks that are never further apart have no curve: there is nothing to see."""


def roles(samples: Iterable[Sample], nodes: Sequence[str]) -> list[list[Any]]:
    """Node's number, from, to, role and term, by node and time. Nothing for the time when a node did not answer."""
    place = {name: number for number, name in enumerate(nodes)}
    return [
        [place[span.node], microseconds(span.begin_ns), microseconds(span.end_ns), span.role, _text(span.term)]
        for span in spans(samples)
        if span.role is not None
    ]


def _text(term: int | None) -> str | None:
    return None if term is None else str(term)


def offsets(samples: Sequence[Sample]) -> dict[str, dict[str, list[float]]]:
    """Node -> its wall clock minus the harness's, in milliseconds. If there are very many samples, the turning points
    remain: the minimum and maximum of each interval."""
    points = {
        node: [(sample.time_ns, sample.offset_ns) for sample in own if sample.offset_ns is not None]
        for node, own in by_node(samples).items()
    }
    if not any(abs(offset_ns) >= LEAST_OFFSET_NS for own in points.values() for _, offset_ns in own):
        return {}
    return {
        node: {
            "times": [microseconds(time_ns) for time_ns, _ in kept],
            "values": [round(offset_ns / 1e6, 3) for _, offset_ns in kept],
        }
        for node, own in points.items()
        if (kept := _thinned(own))
    }


def _thinned(points: list[tuple[int, int]]) -> list[tuple[int, int]]:
    stretch = 2 * len(points) // MOST_OFFSETS
    if stretch < 2:
        return points
    kept: set[tuple[int, int]] = {points[0], points[-1]}
    for first in range(0, len(points), stretch):
        part = points[first : first + stretch]
        kept |= {min(part, key=lambda point: point[1]), max(part, key=lambda point: point[1])}
    return sorted(kept)


def phases(*sources: Mapping[str, Any]) -> list[dict[str, Any]]:
    """The phases of the run, from the first source that has any."""
    for source in sources:
        rows = [
            {"name": plain(phase.get("name") or "", 40), "from": microseconds(begin), "to": microseconds(end)}
            for phase in mappings(source.get("phases"))
            if (begin := whole(phase.get("begin"))) is not None and (end := whole(phase.get("end"))) is not None
        ]
        if rows:
            return rows
    return []
