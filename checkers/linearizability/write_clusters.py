"""Groups each write with the operations that observed it: steps 1 and 2 of the proof in zones.py."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from raftstorm.checkers.counterexample import Violation
from raftstorm.checkers.linearizability.actions import APPEND, CAS, IMPOSSIBLE, READ, Action, Value


class Ambiguous(Exception):
    """Raised if an observed value may have several writers, or the register has appends."""

    def __init__(self, value: Value) -> None:
        super().__init__(f"{value!r} may have been written more than once")
        self.value = value


@dataclass(slots=True, eq=False)
class Cluster:
    """A write and its readers. `writer` is None for the initial value; `successor` is the compare-and-set that replaced
    the value.
    """

    writer: Action | None
    reads: list[Action] = field(default_factory=list)
    successor: Action | None = None

    def members(self) -> list[Action]:
        return self.reads if self.writer is None else [self.writer, *self.reads]


class Clusters:
    """A register's writes grouped with their readers, and any violations that do not depend on timing.

    Raises Ambiguous if a value may have several writers.
    """

    def __init__(self, actions: Sequence[Action], initial: Value) -> None:
        self.violations: list[Violation[Action]] = []
        self._root = Cluster(None)
        self._by_value: dict[Value, Cluster] = {initial: self._root}
        """The cluster of each observed value, and of the initial value."""
        self._writers: dict[Value, Action] = {}
        self._more_writers: dict[Value, list[Action]] = {}
        self._unknown_cas: list[tuple[Action, Cluster]] = []
        self._collect_writers(actions)
        self._collect_observers(actions)
        self._unseen = list(self._unseen_plain_writes(initial))

    def chains(self) -> Iterator[list[Cluster]]:
        """Yields maximal chains of clusters in which each value is replaced by the next cluster's compare-and-set."""
        for cluster in (*self._by_value.values(), *self._unseen):
            if cluster.writer is None or cluster.writer.kind != CAS:
                yield list(self._chain(cluster))

    def cycle(self, chains: Sequence[Sequence[Cluster]]) -> Violation[Action] | None:
        """Finds compare-and-sets that form a cycle, which are those that no chain reaches."""
        reached = {id(cluster) for chain in chains for cluster in chain}
        start = next((cluster for cluster in self._by_value.values() if id(cluster) not in reached), None)
        if start is None:
            return None
        return Violation([action for cluster in self._chain(start) for action in cluster.members()[:2]])

    def proof(self, cluster: Cluster) -> Iterator[Action]:
        """Yields actions that prove that the cluster's writer happened."""
        for each in self._chain(cluster):
            if each.writer is not None:
                yield each.writer
            if each.writer is None or each.writer.certain:
                return
            if each.reads:
                yield each.reads[0]
                return

    def _collect_writers(self, actions: Sequence[Action]) -> None:
        writers = self._writers
        for action in actions:
            if action.kind != READ and writers.setdefault(action.value, action) is not action:
                self._more_writers.setdefault(action.value, []).append(action)
            if action.kind == APPEND:
                raise Ambiguous(action.value)

    def _collect_observers(self, actions: Sequence[Action]) -> None:
        clusters = self._by_value
        for action in actions:
            kind = action.kind
            if kind == READ:
                cluster = clusters.get(action.value)
                if cluster is None or cluster is self._root:
                    cluster = self._observe(action, action.value)
                cluster.reads.append(action)
            elif kind == CAS and action.certain:
                self._replace(action)
            elif kind == IMPOSSIBLE:
                self.violations.append(Violation([action]))
        while self._unknown_cas:
            self._replace(self._unknown_cas.pop()[0])

    def _observe(self, observer: Action, value: Value) -> Cluster:
        """Returns the cluster of a value that `observer` requires."""
        cluster = self._by_value.get(value)
        writer = self._writers.get(value)
        if cluster is self._root:
            if writer is not None:
                raise Ambiguous(value)
            return cluster
        if cluster is not None:
            return cluster
        if value in self._more_writers:
            raise Ambiguous(value)
        return self._create_cluster(observer, value, writer)

    def _create_cluster(self, observer: Action, value: Value, writer: Action | None) -> Cluster:
        cluster = self._by_value[value] = Cluster(writer)
        if writer is None:
            self.violations.append(Violation([observer, *self._observers_of(observer)]))
        elif writer.kind == CAS and not writer.certain:
            self._unknown_cas.append((writer, cluster))
        return cluster

    def _replace(self, cas: Action) -> None:
        cluster = self._observe(cas, cas.expected)
        other = cluster.successor
        cluster.successor = cas
        if other is not None:
            both = [other, *self._observers_of(other), cas, *self._observers_of(cas)]
            self.violations.append(Violation(both))

    def _observers_of(self, action: Action) -> Iterator[Action]:
        """Yields the actions that prove that an indeterminate action took effect."""
        if not action.certain:
            yield from self.proof(self._by_value[action.value])

    def _unseen_plain_writes(self, initial: Value) -> Iterator[Cluster]:
        for value, writer in self._writers.items():
            if value not in self._by_value or value == initial:
                for each in (writer, *self._more_writers.get(value, ())):
                    if each.certain and each.kind != CAS:
                        yield Cluster(each)

    def _chain(self, start: Cluster) -> Iterator[Cluster]:
        """Follows successors from `start`, going around a cycle at most once."""
        cluster = start
        while True:
            yield cluster
            cas = cluster.successor
            if cas is None:
                return
            following = self._by_value.get(cas.value)
            cluster = following if following is not None and following.writer is cas else Cluster(cas)
            if cluster is start:
                return
