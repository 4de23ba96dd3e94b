"""Builds the timeline's tracks for node roles, versions, clock offsets, the backlog and run phases.

Times are in microseconds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import accumulate, pairwise
from math import inf
from typing import Any, Final

from raftstorm.checkers.cluster.node_timelines import NodeTimeline
from raftstorm.checkers.cluster.progress import PROGRESS, Backlog
from raftstorm.checkers.cluster.version_changes import initial_versions, version_changes
from raftstorm.checkers.events import Event
from raftstorm.results.model.run_data import RunData
from raftstorm.results.model.run_model import RunModel
from raftstorm.results.storage.failure_curve import Curve
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.stored_verdict import Phase
from raftstorm.results.storage.untrusted_values import microseconds, plain

MAX_OFFSETS: Final = 4000
"""The limit on points in a node's clock curve."""
MIN_OFFSET_NS: Final = 1_000_000
"""The clock track is omitted if no offset reaches this value."""


def role_tracks(data: RunData) -> list[dict[str, Any]]:
    """Returns a track for each replication group, and one for each role of the topology with the remaining nodes."""
    model = data.model
    groups = {name: group.timelines for name, group in model.groups.items() if name}
    grouped = {plain(node, 40) for timelines in groups.values() for node in timelines}
    roles = {plain(node.name, 40): node.role for node in data.nodes}
    tiers: dict[str, list[str]] = {}
    if model.node_timelines:
        for name in data.node_names:
            if name not in grouped:
                tiers.setdefault(roles.get(name, ""), []).append(name)
    tracks = []
    for name, timelines in groups.items():
        tracks.append(_track(f"group: {plain(name, 40)}", sorted(plain(node, 40) for node in timelines), timelines))
    for role, names in tiers.items():
        title = f"role: {role}" if len(tiers) + len(groups) > 1 else ""
        tracks.append(_track(title, names, model.node_timelines))
    return tracks


def _track(title: str, names: Sequence[str], timelines: Mapping[str, NodeTimeline]) -> dict[str, Any]:
    """Returns one track, in which `roles` has the rows [position in `names`, start, end, role, term]."""
    rows = []
    for node, timeline in timelines.items():
        if plain(node, 40) in names:
            lane = names.index(plain(node, 40))
            for _, role, term, begin_ns, end_ns in timeline.periods():
                shown_term = str(term) if term else term  # as text, because JavaScript would round a large number
                rows.append([lane, microseconds(begin_ns), microseconds(end_ns), plain(role, 20), shown_term])
    return {"title": title, "nodes": names, "roles": rows}


def versions(nemesis: Sequence[Event], end_ns: int) -> dict[str, list[list[Any]]]:
    """Maps each node to its [start, end, version] rows. It is empty unless the run changed a version."""
    all_changes = version_changes(nemesis)
    rows = {}
    for node, initial_version in initial_versions(nemesis).items():
        changes = [change for change in all_changes if change.node == node]
        boundaries_ns = [0, *(change.time for change in changes), end_ns]
        names = [initial_version, *(change.new for change in changes)]
        rows[plain(node, 40)] = [
            [microseconds(begin_ns), microseconds(until_ns), plain(name, 120)]
            for (begin_ns, until_ns), name in zip(pairwise(boundaries_ns), names, strict=True)
        ]
    return rows


def offsets(model: RunModel) -> dict[str, dict[str, list[float]]]:
    """Maps each node to its wall-clock offset in milliseconds over time, downsampled so as to keep the extremes."""
    points = {
        plain(node, 40): [(state.time, state.offset_ns) for state in timeline.states if state.offset_ns is not None]
        for node, timeline in model.node_timelines.items()
    }
    if not any(abs(offset_ns) >= MIN_OFFSET_NS for series in points.values() for _, offset_ns in series):
        return {}
    curves: dict[str, dict[str, list[float]]] = {}
    for node, series in points.items():
        if samples := _downsample(series):
            values = [round(offset_ns / 1e6, 3) for _, offset_ns in samples]
            curves[node] = {"times": [microseconds(time_ns) for time_ns, _ in samples], "values": values}
    return curves


def backlog(data: RunData) -> dict[str, Any] | None:
    """Returns the number of accepted requests that no read had shown yet, over time, if the run tracked that."""
    if data.verdict is None or all(result.checker != PROGRESS for result in data.verdict.checkers):
        return None
    work = Backlog(min_pause_s=inf)
    events = [event for op in data.model.operations for event in (op.invoke, op.completion) if event is not None]
    for event in sorted(events, key=lambda event: event.index):
        work.observe(event)
    # At each time, the requests accepted minus those first seen. Their running sum is the backlog.
    changes = Counter({0: 0, data.model.end_ns: 0})  # so that the curve spans the whole run
    changes.update(time_ns for times in work.waiting().values() for time_ns in times)
    changes.update(accepted_ns for accepted_ns, _ in work.latencies_ns)
    changes.subtract(seen_ns for _, seen_ns in work.latencies_ns)
    times = sorted(changes)
    points = _downsample([*zip(times, accumulate(changes[time_ns] for time_ns in times), strict=True)])
    return {"times": [microseconds(time_ns) for time_ns, _ in points], "values": [count for _, count in points]}


def _downsample(points: list[tuple[int, int]]) -> list[tuple[int, int]]:
    """Keeps the lowest and the highest value of each stretch of a long series of times and values."""
    bucket_size = 2 * len(points) // MAX_OFFSETS
    if bucket_size < 2:
        return points
    samples: set[tuple[int, int]] = {points[0], points[-1]}
    for first in range(0, len(points), bucket_size):
        part = points[first : first + bucket_size]
        samples |= {min(part, key=lambda point: point[1]), max(part, key=lambda point: point[1])}
    return sorted(samples)


def phases(recorded: Iterable[Phase]) -> list[dict[str, Any]]:
    """Returns the phases that have ended."""
    return [
        {"name": phase_label(plain(phase.name, 40)), "from": microseconds(phase.begin), "to": microseconds(phase.end)}
        for phase in recorded
        if phase.begin is not None and phase.end is not None
    ]


def probability_track(curve: Curve | None) -> dict[str, Any] | None:
    """Returns the timeline track of the failure probability, if `raftstorm pinpoint` has measured it."""
    if curve is None or not curve.points:
        return None
    step = curve.step
    return {
        "failure": plain(curve.failure, 200),
        "answer": plain(curve.answer, 400),
        "points": [[_us(point.at_s), point.failed, point.tries] for point in curve.points],
        "step": None if step is None else [_us(step.before.at_s), _us(step.after.at_s)],
    }


def _us(seconds: float) -> int:
    return round(seconds * 1e6)
