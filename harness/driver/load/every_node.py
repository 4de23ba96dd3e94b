"""Makes the load send each kind of operation to each node, however light it is and whatever the node answered before.

An operation that a node is due to get is drawn from the workload's own generator, which is offered only the processes
of that node. So it uses the load's keys, and no process leaves the connection within which a guarantee may hold.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from raftstorm.checkers.cluster.silences import Kind, kind_of
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.units import NS
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator.base import Context, Generator, Step, bits

INTERVAL_NS: Final = NS
TURN: Final = 3
"""At most one in this many operations is directed to a node, so that a leader keeps most of a light load."""
DRAWS: Final = 30
"""A generator may have no operation of the wanted kind now, such as a release without a lock."""


def _kind(operation: Invocation | Event) -> Kind:
    return kind_of("", operation.f, operation.value, operation.read)


class DueRequests:
    """When each node should next get each kind of operation that one workload has sent."""

    def __init__(self, nodes: Sequence[str]) -> None:
        self.nodes = nodes
        self.due_ns: dict[tuple[str, Kind], int] = {}
        self._kinds: dict[int | str, Kind] = {}

    def observe(self, event: Event) -> None:
        if event.type is EventType.INVOKE:
            kind = self._kinds[event.process] = _kind(event)
            if (self.nodes[0], kind) not in self.due_ns:
                self.due_ns.update({(node, kind): event.time for node in self.nodes})
        elif event.process in self._kinds:
            kind = self._kinds.pop(event.process)
            for node in {event.node}.intersection(self.nodes) or self.nodes:  # a plug-in's client need not name it
                self.due_ns[str(node), kind] = event.time + INTERVAL_NS

    def on_return(self, nodes: Sequence[str]) -> None:
        self.due_ns.update({(node, kind): 0 for node, kind in self.due_ns if node in nodes})


class EveryNode(msgspec.Struct, frozen=True):
    """All successors share `requests`."""

    generator: Generator
    requests: DueRequests
    since_directed: int = 0
    directed: Invocation | None = None
    """The latest operation that was directed to a node, until it completes."""
    unread: str | None = None
    """The key that it has updated. A node may get few such updates, so each is read before it is overwritten."""

    def next(self, context: Context) -> Step:
        step: Step = None
        if self.unread is not None:
            context.rng.group = None  # the group's key may be another
            step = self._draw(context, lambda each: each.key == self.unread and _kind(each).read_only)
        elif self.since_directed >= TURN - 1 and (step := self._direct(context)):
            return step
        step = step or self.generator.next(context)
        if not isinstance(step, tuple):
            return step
        return step[0], EveryNode(step[1], self.requests, self.since_directed + 1, self.directed)

    def update(self, context: Context, event: Event) -> Generator:
        self.requests.observe(event)
        directed, unread = self.directed, self.unread
        if directed is not None and event.process == directed.process:
            kind = _kind(directed)
            if event.type is EventType.INVOKE:  # a node that hangs must not hold all its clients at once
                self.requests.due_ns[str(directed.node), kind] = event.time + INTERVAL_NS
            else:
                directed, unread = None, event.key if event.type is EventType.OK and not kind.read_only else None
        return EveryNode(self.generator.update(context, event), self.requests, self.since_directed, directed, unread)

    def _direct(self, context: Context) -> Step:
        """Returns the most overdue operation that a free process of its node can send."""
        nodes, due_ns = self.requests.nodes, self.requests.due_ns
        for _, (node, kind) in sorted((due, route) for route, due in due_ns.items() if due <= context.time):
            own = [each for each in bits(context.free) if nodes[int(context.processes[each]) % len(nodes)] == node]
            if not own:
                continue
            offered = context._replace(free=sum(1 << thread for thread in own))
            if step := self._draw(offered, lambda each: each.node is None and _kind(each) == kind):  # noqa: B023
                directed = msgspec.structs.replace(step[0], node=node, may_avoid_node=True)
                return directed, EveryNode(step[1], self.requests, directed=directed)
            due_ns[node, kind] = context.time + INTERVAL_NS // 4  # only saves futile draws
        return None

    def _draw(self, context: Context, is_wanted: Callable[[Invocation], bool]) -> tuple[Invocation, Generator] | None:
        for _ in range(DRAWS):
            if not isinstance(step := self.generator.next(context), tuple):
                break
            if step[0].time <= context.time and is_wanted(step[0]):
                return step
        return None
