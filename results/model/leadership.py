"""Derives each node's role, term and clock offset over time.

Node traces record every change and are preferred, provided that they share the harness's monotonic clock, as nodes on
this machine do. Otherwise the monitor's polls in status.jsonl are used.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Any, Final

from raftstorm.results.model.run_data import RunData
from raftstorm.results.storage.untrusted_values import mappings, plain, whole

SLACK_NS: Final = 300_000_000_000
"""Traces may begin before the run's time 0 (the cluster comes up) and end after its last event."""
LEADER: Final = "leader"


@dataclass(frozen=True)
class Sample:
    """A node's state at one time. `role` is None if it did not respond."""

    time_ns: int
    node: str
    role: str | None
    term: int | None
    offset_ns: int | None = None
    restarted: bool = False


@dataclass(frozen=True)
class Span:
    """A period, from `begin_ns` to `end_ns`, in which a node held one role in one term."""

    node: str
    role: str | None
    term: int | None
    begin_ns: int
    end_ns: int


def samples_from_polls(data: RunData) -> list[Sample]:
    return [sample for status in data.statuses if (sample := _from_status(status)) is not None]


def _from_status(status: Mapping[str, Any]) -> Sample | None:
    time_ns, node = whole(status.get("time")), status.get("node")
    if time_ns is None or node is None:
        return None
    if status.get("error") is not None or status.get("role") is None:
        return Sample(time_ns, plain(node, 40), None, None)
    role, term = plain(status["role"], 20), whole(status.get("term"))
    if role == "leader" and term == 0:  # the system has no terms
        term = None
    return Sample(time_ns, plain(node, 40), role, term, whole(status.get("offset_ns")))


def samples_from_traces(data: RunData) -> list[Sample]:
    """Returns state samples from the node traces, or no samples if the traces use a different clock from
    the harness.
    """
    base, wall = whole(data.run.get("mono_base_ns")), whole(data.run.get("wall_base_ns"))
    if base is None:
        return []
    samples = [
        sample
        for node, trace in data.traces.items()
        for record in trace
        if (sample := _from_trace(node, record, base, wall)) is not None
    ]
    fits = all(-SLACK_NS <= sample.time_ns <= data.end_ns + SLACK_NS for sample in samples)
    return samples if fits else []


def _from_trace(node: str, record: Mapping[str, Any], base: int, wall_base: int | None) -> Sample | None:
    mono, wall = whole(record.get("mono")), whole(record.get("wall"))
    if mono is None or record.get("role") is None:
        return None
    offset = None if wall is None or wall_base is None else (wall - wall_base) - (mono - base)
    return Sample(
        time_ns=mono - base,
        node=plain(record.get("node") or node, 40),
        role=plain(record["role"], 20),
        term=whole(record.get("term")),
        offset_ns=offset,
        restarted=record.get("event") == "start",
    )


def load_samples(data: RunData) -> list[Sample]:
    """Returns state samples from the node traces if their clocks can be aligned with the history, and otherwise from
    the status polls.
    """
    return samples_from_traces(data) or samples_from_polls(data)


def by_node(samples: Iterable[Sample]) -> dict[str, list[Sample]]:
    ordered = sorted(samples, key=lambda sample: (sample.node, sample.time_ns))
    return {node: list(group) for node, group in groupby(ordered, key=lambda sample: sample.node)}


def spans(samples: Iterable[Sample]) -> list[Span]:
    """Returns the periods that each node spent in one role and term.

    A restart ends the period at the preceding sample.
    """
    return [span for node_samples in by_node(samples).values() for span in _node_spans(node_samples)]


def _node_spans(samples: Sequence[Sample]) -> Iterator[Span]:
    first = last = samples[0]
    for sample in samples[1:]:
        if sample.restarted or (sample.role, sample.term) != (first.role, first.term):
            end = last.time_ns if sample.restarted else sample.time_ns
            yield Span(first.node, first.role, first.term, first.time_ns, end)
            first = sample
        last = sample
    yield Span(first.node, first.role, first.term, first.time_ns, last.time_ns)


def leaders(samples: Iterable[Sample]) -> list[Span]:
    """Returns the periods in which a node believed it was the leader, sorted by start time."""
    held = [span for span in spans(samples) if span.role == LEADER]
    return sorted(held, key=lambda span: (span.begin_ns, span.node))


def nodes_by_role(data: RunData) -> list[dict[str, Any]]:
    """Returns each node's addresses and its entry in the topology, which old runs do not have.

    The nodes of a role are adjacent, and the roles that serve clients come first."""
    topology = {str(node.get("name")): node for node in mappings(data.run.get("topology"))}
    groups: dict[str, list[dict[str, Any]]] = {}
    for node in mappings(data.run.get("nodes")):
        described = {**topology.get(str(node.get("name")), {}), **node}
        role = plain(described.get("role") or "server", 40)
        groups.setdefault(role, []).append({**described, "role": role})
    ordered = sorted(groups.values(), key=lambda nodes: all(node.get("clients") is False for node in nodes))
    return [node for nodes in ordered for node in nodes]


def node_names(data: RunData, samples: Iterable[Sample]) -> list[str]:
    """Returns the names of all nodes, in the order of run.json but grouped by role."""
    listed = [plain(node.get("name") or "", 40) for node in nodes_by_role(data)]
    seen = {sample.node for sample in samples} | {plain(node, 40) for node in data.traces}
    return [*dict.fromkeys(name for name in listed if name), *sorted(seen - set(listed))]
