"""The facts of one recorded run. Each is derived here, once, and causes and views only read it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from functools import cached_property
from operator import attrgetter
from typing import Any, Final, Self

import msgspec

from raftstorm.checkers.cluster.fault_intervals import fault_intervals
from raftstorm.checkers.cluster.leadership import ReplicationGroup, polled_groups
from raftstorm.checkers.cluster.node_timelines import (
    LEADER,
    Leadership,
    NodeTimeline,
    RolePeriod,
    timelines_from_statuses,
    timelines_from_traces,
)
from raftstorm.checkers.cluster.period_index import PeriodIndex
from raftstorm.checkers.cluster.replication_groups import groups_of_operation, key_groups
from raftstorm.checkers.events import FINAL_RESTART, Event, EventType
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.operations.selection import last_of_each_key, position_of_index, select
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.isolation import Isolation, find_isolation
from raftstorm.results.model.logs.clocks import Clock, node_clock
from raftstorm.results.model.logs.lines import Line, place
from raftstorm.results.model.logs.templates import Template, templates_of
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.stored_verdict import convert
from raftstorm.results.storage.untrusted_values import listing, plain

UNLOCATED: Final = "an unknown group"


@dataclass(frozen=True)
class RunModel:
    """Times are nanoseconds since the run began."""

    operations: Sequence[Operation] = ()
    nemesis: Sequence[Event] = ()
    end_ns: int = 0
    """When the last event was recorded."""
    traces: Mapping[str, Iterable[Mapping[str, Any]]] = field(default_factory=dict)
    info: RunInfo = field(default_factory=RunInfo)
    """The content of run.json, which is empty for a standalone history."""
    statuses: Sequence[Mapping[str, Any]] = ()
    logs: Mapping[str, str] = field(default_factory=dict)
    """The logs of nodes and supporting services, named as in logs/files.py."""
    group_name: str = ""
    """The replication group that `timelines` and `leaderships` describe. `about` selects it."""
    whole: RunModel | None = None
    """In the model of one group, the model of the whole run. The times of faults are derived from all operations."""

    @classmethod
    def of(
        cls,
        history: History,
        traces: Mapping[str, Iterable[Mapping[str, Any]]] | None = None,
        run: RunInfo | None = None,
        statuses: Sequence[Mapping[str, Any]] = (),
        logs: Mapping[str, str] | None = None,
    ) -> Self:
        end_ns = history.events[-1].time if history.events else 0
        return cls(history.operations, history.nemesis, end_ns, traces or {}, run or RunInfo(), statuses, logs or {})

    @cached_property
    def roles(self) -> Mapping[str, str]:
        """Each node's role in the topology."""
        return {node.name: plain(node.role, 40) for node in self.info.topology}

    @cached_property
    def nodes(self) -> Sequence[str]:
        return [node.name for node in self.info.nodes] or sorted(self.traces)

    @cached_property
    def _by_index(self) -> Mapping[int, Operation]:
        found = {op.completion.index: op for op in self.operations if op.completion is not None}
        found.update((op.invoked, op) for op in self.operations)
        return found

    def _operation_at(self, index: int) -> Operation | None:
        """Most indexes are those of invocations, which need no table of all events."""
        position = position_of_index(self.operations, index)
        if position < len(self.operations) and self.operations[position].invoked == index:
            return self.operations[position]
        return self._by_index.get(index)

    def operations_at(self, indexes: Iterable[int]) -> Sequence[Operation]:
        """Returns the operations that were invoked or completed at these event indexes, in order."""
        found = {op.invoked: op for index in indexes if (op := self._operation_at(index)) is not None}
        return [found[index] for index in sorted(found)]

    @cached_property
    def _by_key(self) -> Mapping[str | None, Sequence[Operation]]:
        return by_key(self.operations)

    def on_key(self, key: str | None) -> Sequence[Operation]:
        """Returns the operations on a key in invocation order."""
        if key not in self._listed_by_key:
            self._listed_by_key[key] = list(self._by_key.get(key, ()))
        return self._listed_by_key[key]

    @cached_property
    def _listed_by_key(self) -> dict[str | None, Sequence[Operation]]:
        """The cache of `on_key`. In a long run, the operations of the other keys are never created."""
        return {}

    @cached_property
    def set_keys(self) -> Set[str | None]:
        """The keys that have `add` operations."""
        return {operation.key for operation in last_of_each_key(select(self.operations, lambda op: op.f == "add"))}

    @cached_property
    def exits(self) -> Sequence[Mapping[str, Any]]:
        return self.info.records("exits")

    @cached_property
    def faults(self) -> Sequence[Fault]:
        return self.whole.faults if self.whole else fault_intervals(self.nemesis, Fault, self.operations, self.exits)

    @cached_property
    def disruptions(self) -> Sequence[Fault]:
        """The faults, and the final restart of all nodes as a fault without an id."""
        restart = [event for event in self.nemesis if event.f == FINAL_RESTART]
        if not restart:
            return self.faults
        done = restart[-1]
        if done.type is EventType.FAIL:  # the nodes did crash, but one of them could not start again
            done = msgspec.structs.replace(done, type=EventType.OK)
        final = Fault("", FINAL_RESTART, begin=restart[0], begun=done, end=done, ended=done, healed=done)
        final.locate(exits=self.exits)
        return [*self.faults, final]

    def during(self, begin: int, end: int, faults: Iterable[Fault] | None = None) -> list[Fault]:
        """Returns the disruptions, or those of `faults`, that may have been active at any time in a period."""
        faults = self._by_time.overlapping(begin, end) if faults is None else faults
        return [fault for fault in faults if fault.overlaps(begin, end)]

    @cached_property
    def _by_time(self) -> PeriodIndex[Fault]:
        return PeriodIndex(self.disruptions, attrgetter("from_ns", "until_ns"))

    def isolation_at(self, node: str, time: int) -> Isolation | None:
        """Returns a node's isolation from the majority of the selected group, or else from that of the cluster.

        A group of two has no majority that survives a failure, so the whole cluster elects its leader."""
        if self.group_name and len(self.timelines) > 2 and node in self.timelines:
            cut = find_isolation(node, time, self.faults, [*self.timelines])
            of_group = f"majority of {plain(self.group_name, 40)}"
            return None if cut is None else cut._replace(majority=cut.majority.replace("majority", of_group))
        return find_isolation(node, time, self.faults, self.nodes, self.roles)

    @cached_property
    def _traced(self) -> Mapping[str, NodeTimeline]:
        return timelines_from_traces(self.traces, self.info.content, self.end_ns)

    @cached_property
    def node_timelines(self) -> Mapping[str, NodeTimeline]:
        """The state of each node as a whole, whatever its groups."""
        return self._traced or timelines_from_statuses(self.statuses)

    @cached_property
    def groups(self) -> Mapping[str, ReplicationGroup]:
        """The replication groups by name. A cluster that is a single group has it under the empty name."""
        return {"": ReplicationGroup(self._traced)} if self._traced else polled_groups(self.statuses, self.nemesis)

    @cached_property
    def group(self) -> ReplicationGroup:
        """The selected group. It is empty if the system has several, and none is selected."""
        if len(self.groups) == 1 and not self.group_name:
            return next(iter(self.groups.values()))
        return self.groups.get(self.group_name) or ReplicationGroup({})

    @property
    def timelines(self) -> Mapping[str, NodeTimeline]:
        return self.group.timelines

    @property
    def leaderships(self) -> Sequence[Leadership]:
        return self.group.leaderships

    @cached_property
    def leader_periods(self) -> Sequence[RolePeriod]:
        """When the nodes of the selected group said that they led, without the times in which they did not respond."""
        if not self.leaderships:
            return []
        periods = [each for timeline in self.timelines.values() for each in timeline.periods() if each.role == LEADER]
        return sorted(periods, key=attrgetter("begin_ns"))

    @cached_property
    def _key_groups(self) -> Mapping[str, str]:
        return key_groups(self.statuses)

    def groups_of(self, operations: Iterable[Operation]) -> set[str]:
        """Returns the groups that hold the keys of these operations. "" stands for a key that was not located."""
        return {name for each in operations for name in groups_of_operation(each, self._key_groups) or [""]}

    @cached_property
    def _by_group(self) -> dict[str, Self]:
        """The cache of `about`."""
        return {}

    def about(self, operations: Iterable[Operation]) -> Self:
        """Narrows the model to the replication group that holds these operations, if they are all in one group."""
        is_sharded = "" not in self.groups
        if not is_sharded:
            return self
        names = self.groups_of(operations)
        are_all_known = names <= self.groups.keys()
        if len(self.groups) == 1 and not are_all_known:
            # The only known group may not hold these keys. An empty group keeps its leaders from being blamed.
            return self._by_group.setdefault(UNLOCATED, replace(self, group_name=UNLOCATED))
        if len(self.groups) > 1 and len(names) == 1 and are_all_known:
            return self._model_of_group(names.pop())
        return self

    def _model_of_group(self, name: str) -> Self:
        if name not in self._by_group:
            operations = [operation for operation in self.operations if name in self.groups_of([operation])]
            self._by_group[name] = replace(self, operations=operations, group_name=name, whole=self)
        return self._by_group[name]

    def clock(self, node: str | None, log: str = "") -> Clock:
        """Returns the clock of a node or supporting service, or that of the harness if `node` is None.

        It includes the times that were recorded for the lines of this `log`."""
        arrived = convert(listing(self.info.log_arrivals.get(log)), list[tuple[int, int | None]])
        arrivals = [(number, time_ms and time_ms * 1_000_000) for number, time_ms in arrived]
        clock = node_clock(node, self.info, self.faults, self.statuses, self.end_ns)
        return replace(clock, arrivals=arrivals)

    @cached_property
    def _placed_logs(self) -> dict[str, Sequence[Line]]:
        """The cache of `log_lines`."""
        return {}

    def log_lines(self, log: str) -> Sequence[Line]:
        """Returns the lines of a log on the run's clock. A simulated node's log is ignored: its trace says more."""
        if log not in self._placed_logs:
            clock = self.clock(log.partition("/")[0], log)
            text = "" if clock.simulated else self.logs.get(log, "")
            self._placed_logs[log] = place(enumerate(text.split("\n"), 1), clock).lines
        return self._placed_logs[log]

    @cached_property
    def log_templates(self) -> Mapping[str, Sequence[Template]]:
        """The template of each line of each log."""
        if self.whole:
            return self.whole.log_templates
        return {log: [*templates_of((line.text for line in self.log_lines(log)), self.nodes)] for log in self.logs}

    @cached_property
    def template_counts(self) -> Counter[Template]:
        return Counter(template for templates in self.log_templates.values() for template in templates)
