"""Extends the model of a run with what the root-cause rules need to know about its replicated log."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import pairwise
from string import digits
from typing import TYPE_CHECKING, Any

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.cluster.node_timelines import Leadership, NodeState
from raftstorm.checkers.cluster.roles import describe_roles
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import ADDITIONS, OBSERVING, PUTS, READS, REGISTER_UPDATES, REMOVALS
from raftstorm.checkers.operations.selection import select, successful, timed_values
from raftstorm.results.model.run_model import RunModel
from raftstorm.results.storage.untrusted_values import listing

if TYPE_CHECKING:
    from raftstorm.checkers.sequential.log_indexes import IndexedResponses


@dataclass(frozen=True)
class Evidence(RunModel):
    checkers: Mapping[str, Sequence[Checker]] = field(default_factory=dict)
    """The checkers of each workload, which test hypotheses. Without them, none is tested."""

    @cached_property
    def _forwarders(self) -> set[str]:
        topology, connections = self.info.records("topology"), self.info.connections
        roles = describe_roles(topology, connections, has_polled_leader=bool(self.leaderships))
        return {node for role in roles.values() if role.forwards_requests for node in role.nodes}

    def is_forwarded(self, operation: Operation) -> bool:
        """Returns True if other roles complete the requests that this operation's node accepts."""
        return operation.node in self._forwarders

    @cached_property
    def listed_elements(self) -> Mapping[str | None, set[object]]:
        """For each key, the elements that any read has returned."""
        listed: dict[str | None, set[object]] = {}
        for op in self.operations:
            if op.f in OBSERVING and op.outcome is EventType.OK:
                listed.setdefault(op.key, set()).update(map(canonical, listing(op.value)))
        return listed

    def last_effect_ns(self, key: str | None) -> int | None:
        """Returns the last time after which an update is known to have changed a key of this kind, such as a set."""
        return self._last_effects.get((key or "").rstrip(digits))

    @cached_property
    def _last_effects(self) -> Mapping[str, int]:
        times: dict[str, list[int]] = {}
        for key, operations in self._by_key.items():
            found = times.setdefault((key or "").rstrip(digits), [])
            done = successful(operations)
            reads = timed_values(select(done, lambda op: op.f in READS))
            found += [time_ns for (time_ns, value), (_, next_value) in pairwise(reads) if value != next_value]
            if removed := {canonical(op.value) for op in select(done, lambda op: op.f in REMOVALS)}:
                additions = select(done, lambda op: op.f in ADDITIONS)
                found += [op.invoke.time for op in additions if canonical(op.invoke.value) in removed]
        return {kind: max(found) for kind, found in times.items() if found}

    def newest_before(self, event: int) -> Operation | None:
        """Returns the command with the highest log index that was acknowledged before an event."""
        newest = self._commands.newest_before(event)
        return newest if newest is not None and (newest.log_index or 0) > 0 else None

    def committed_by(self, time: int) -> NodeState | None:
        """Returns the state with the highest commit index that any node had by the given time."""
        known = (timeline.committed_by(time) for timeline in self.timelines.values())
        return max((state for state in known if state is not None), key=lambda state: state.commit, default=None)

    @cached_property
    def _commands(self) -> IndexedResponses:
        from raftstorm.checkers.sequential.log_indexes import IndexedResponses  # imports numpy

        return IndexedResponses(select(self.operations, lambda op: op.f not in OBSERVING))

    def at_index(self, index: int) -> Sequence[Operation]:
        """Returns the commands that were acknowledged with the given log index."""
        return self._commands.at_index(index)

    def agreed_on(self, index: int) -> bool:
        """Returns True if all nodes applied the same entries, including the entry at the given index."""
        hashes = {(state.applied, state.hash) for state in self.group.states if state.hash is not None}
        indexes = {applied for applied, _ in hashes}
        has_one_hash_per_index = bool(hashes) and len(hashes) == len(indexes)
        return has_one_hash_per_index and all(timeline.applied >= index for timeline in self.timelines.values())

    def serving_leadership(self, operation: Operation) -> Leadership | None:
        """Returns the period of leadership in which the operation was served, or None if that is ambiguous."""
        node = operation.node
        if node is None or node not in self.timelines:
            return None
        begin, end = operation.span_ns
        states = self.timelines[node].within(begin, end)
        known_leaders = {(state.leader, state.term) for state in states if state.leader is not None}
        if len(known_leaders) != 1:
            return None
        leader, term = known_leaders.pop()
        led = (leadership for leadership in self.leaderships if (leadership.node, leadership.term) == (leader, term))
        return next((leadership for leadership in led if leadership.begin <= end and leadership.end >= begin), None)


def writes(operation: Operation, value: Any) -> bool:
    """Returns True if the operation writes the given value to a register when it takes effect."""
    if operation.f == "cas":
        return isinstance(operation.value, list) and operation.value[1:] == [value]
    return operation.f in PUTS and operation.value == value


def last_write(on_key: Sequence[Operation], index: int) -> Operation | None:
    """Returns the last acknowledged write at or before a log index."""
    acknowledged = [op for op in on_key if op.outcome is EventType.OK and op.f in REGISTER_UPDATES and op.matched]
    earlier = [op for op in acknowledged if op.log_index and op.log_index <= index]
    return max(earlier, key=lambda op: op.log_index or 0, default=None)
