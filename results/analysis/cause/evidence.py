"""Indexes a run's history, faults and node traces for the root-cause rules."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

from raftstorm.checkers.events import FINAL_RESTART, Event, EventType
from raftstorm.checkers.history import History, Operation
from raftstorm.results.model.fault_intervals import Fault, pair
from raftstorm.results.model.logs.clocks import node_clock
from raftstorm.results.model.logs.lines import Line, place
from raftstorm.results.model.node_timelines import (
    Leadership,
    NodeTimeline,
    TraceState,
    timelines_from_statuses,
    timelines_from_traces,
)
from raftstorm.results.storage.untrusted_values import mapping, mappings, plain, whole

OBSERVING: Final = frozenset({"read", "get", "contains", "watch", "catch-up"})
"""Operations that create no log entry. Their index is that of the state they read."""

WRITES: Final = ("write", "put", "cas")


@dataclass(frozen=True)
class Evidence:
    all_operations: Sequence[Operation] = ()
    nemesis: Sequence[Event] = ()
    end_ns: int = 0
    """When the last event was recorded."""
    traces: Mapping[str, Sequence[Mapping[str, Any]]] = field(default_factory=dict)
    run: Mapping[str, Any] = field(default_factory=dict)
    """The content of run.json, or empty for a standalone history."""
    statuses: Sequence[Mapping[str, Any]] = ()
    """status.jsonl, which is needed only where there are no traces."""
    logs: Mapping[str, str] = field(default_factory=dict)
    """The logs of nodes and supporting services, named as in logs/files.py."""

    @classmethod
    def of(
        cls,
        history: History,
        traces: Mapping[str, Sequence[Mapping[str, Any]]] | None = None,
        run: Mapping[str, Any] | None = None,
        statuses: Sequence[Mapping[str, Any]] = (),
        logs: Mapping[str, str] | None = None,
    ) -> Evidence:
        end_ns = history.events[-1].time if history.events else 0
        return cls(history.operations, history.nemesis, end_ns, traces or {}, run or {}, statuses, logs or {})

    @cached_property
    def timelines(self) -> Mapping[str, NodeTimeline]:
        """The timeline of each node whose records can be aligned with the history."""
        return timelines_from_traces(
            self.traces, whole(self.run.get("mono_base_ns")), self.end_ns
        ) or timelines_from_statuses(self.statuses)

    @cached_property
    def faults(self) -> Sequence[Fault]:
        return pair(self.nemesis)

    @cached_property
    def disruptions(self) -> Sequence[Fault]:
        """The faults, and the final restart of all nodes as a fault without an id."""
        restart = [event for event in self.nemesis if event.f == FINAL_RESTART]
        if not restart:
            return self.faults
        done = restart[-1]
        return [*self.faults, Fault("", FINAL_RESTART, begin=restart[0], begun=done, end=done, ended=done)]

    @cached_property
    def roles(self) -> Mapping[str, str]:
        """Each node's role in the topology, which old runs do not record."""
        return {str(node.get("name")): plain(node.get("role"), 40) for node in mappings(self.run.get("topology"))}

    @cached_property
    def nodes(self) -> Sequence[str]:
        named = [node.get("name") for node in mappings(self.run.get("nodes"))]
        return [name for name in named if isinstance(name, str)] or sorted(self.traces)

    @cached_property
    def leaderships(self) -> Sequence[Leadership]:
        """All periods of leadership, sorted by term."""
        found = [leadership for timeline in self.timelines.values() for leadership in timeline.leaderships]
        return sorted(found, key=lambda leadership: (leadership.term, leadership.begin))

    @cached_property
    def options(self) -> Mapping[str, Any]:
        return mapping(self.run.get("options"))

    @cached_property
    def _placed_logs(self) -> dict[str, Sequence[Line]]:
        return {}

    def log_lines(self, log: str) -> Sequence[Line]:
        """Returns the lines of a log on the run's clock. That of a simulated node adds nothing to its trace."""
        if log not in self._placed_logs:
            clock = node_clock(log.partition("/")[0], self.run, self.faults, self.statuses, self.end_ns)
            text = "" if clock.simulated else self.logs.get(log, "")
            self._placed_logs[log] = place(enumerate(text.split("\n"), 1), clock).lines
        return self._placed_logs[log]

    @cached_property
    def _by_index(self) -> Mapping[int, Operation]:
        return {operation.invoked: operation for operation in self.all_operations}

    def operations(self, indexes: Iterable[Any]) -> Sequence[Operation]:
        """Returns the operations invoked at these event indexes, in order."""
        found = {index: self._by_index[index] for index in indexes if index in self._by_index}
        return [found[index] for index in sorted(found)]

    @cached_property
    def _by_key(self) -> Mapping[str | None, Sequence[Operation]]:
        found: dict[str | None, list[Operation]] = {}
        for operation in self.all_operations:
            found.setdefault(operation.key, []).append(operation)
        return found

    def on_key(self, key: str | None) -> Sequence[Operation]:
        """Returns the operations on a key in invocation order."""
        return self._by_key.get(key, ())

    @cached_property
    def _acknowledged(self) -> tuple[list[int], list[Operation]]:
        """The events at which the highest acknowledged log index grew, and the corresponding commands."""
        done = sorted(
            (op for op in self.all_operations if op.outcome is EventType.OK and op.f not in OBSERVING),
            key=lambda op: op.returned,
        )
        events: list[int] = []
        newest: list[Operation] = []
        highest = 0
        for operation in done:
            index = index_of(operation)
            if index is not None and index > highest:
                highest = index
                events.append(operation.returned)
                newest.append(operation)
        return events, newest

    def newest_before(self, event: int) -> Operation | None:
        """Returns the command with the highest log index that was acknowledged before an event."""
        events, newest = self._acknowledged
        position = bisect_left(events, event)
        return newest[position - 1] if position else None

    def committed_by(self, time: int) -> TraceState | None:
        """Returns the highest log index that any node knew to be committed by the given time, and that node."""
        known = (timeline.committed_by(time) for timeline in self.timelines.values())
        return max((state for state in known if state is not None), key=lambda state: state.commit, default=None)

    @cached_property
    def _at_index(self) -> Mapping[int, Sequence[Operation]]:
        found: dict[int, list[Operation]] = {}
        for operation in self.all_operations:
            index = index_of(operation)
            if operation.f not in OBSERVING and operation.outcome is EventType.OK and index is not None:
                found.setdefault(index, []).append(operation)
        return found

    def at_index(self, index: int) -> Sequence[Operation]:
        """Returns the commands that were acknowledged with the given log index."""
        return self._at_index.get(index, ())

    @cached_property
    def _hashes(self) -> Mapping[int, set[str]]:
        """The running hashes that nodes reported, by applied index."""
        found: dict[int, set[str]] = {}
        for timeline in self.timelines.values():
            for state in timeline.states:
                if state.hash is not None:
                    found.setdefault(state.applied, set()).add(state.hash)
        return found

    def agreed_on(self, index: int) -> bool:
        """Returns True if all nodes applied the same entries, including the entry at the given index."""
        one_log = bool(self._hashes) and all(len(hashes) == 1 for hashes in self._hashes.values())
        return one_log and all(timeline.applied >= index for timeline in self.timelines.values())

    def serving_leadership(self, operation: Operation) -> Leadership | None:
        """Returns the period of leadership in which the operation was served, or None if that is ambiguous."""
        node = node_of(operation)
        if node is None or node not in self.timelines:
            return None
        begin, end = span_of(operation)
        known = {
            (each.leader, each.term) for each in self.timelines[node].within(begin, end) if each.leader is not None
        }
        if len(known) != 1:
            return None
        leader, term = known.pop()
        led = (leadership for leadership in self.leaderships if (leadership.node, leadership.term) == (leader, term))
        return next((leadership for leadership in led if leadership.begin <= end and leadership.end >= begin), None)


def index_of(operation: Operation) -> int | None:
    """Returns the log index in the operation's response."""
    return None if operation.completion is None else operation.completion.log_index


def node_of(operation: Operation) -> str | None:
    """Returns the node that served the operation."""
    last = operation.completion or operation.invoke
    return last.served_by or last.node or operation.invoke.node


def span_of(operation: Operation) -> tuple[int, int]:
    """Returns the invocation and completion times."""
    return operation.invoke.time, (operation.completion or operation.invoke).time


def writes(operation: Operation, value: Any) -> bool:
    """Returns True if the operation writes the given value to a register when it takes effect."""
    if operation.f == "cas":
        return isinstance(operation.value, list) and operation.value[1:] == [value]
    return operation.f in ("write", "put") and operation.value == value


def last_write(on_key: Sequence[Operation], index: int) -> Operation | None:
    """Returns the last acknowledged write at or before a log index."""
    known = [op for op in on_key if op.outcome is EventType.OK and op.f in WRITES and op.matched]
    return max(
        (op for op in known if (index_of(op) or index + 1) <= index), key=lambda op: index_of(op) or 0, default=None
    )


def end_of(operations: Iterable[Operation], evidence: Evidence) -> int:
    """Returns the latest completion time, or the end of the run if there are no operations."""
    return max((span_of(operation)[1] for operation in operations), default=evidence.end_ns)
