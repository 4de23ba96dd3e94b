"""The monitor: asks every node for its status while a run goes on.

It writes each answer, or its absence, as a line of status.jsonl, and keeps the newest sighting of each node. From these
the nemesis knows who leads, and the display shows what is happening. Nothing that the monitor sees influences the
verdict.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec

from raftstorm.harness.node import Node
from raftstorm.harness.system import Status, System
from raftstorm.harness.world import Task, World

INTERVAL_S = 0.5
FAST_INTERVAL_S = 0.05
TIMEOUT_S = 1.0
MAX_SAMPLE_AGE_NS = 2_000_000_000
"""An older sighting says nothing about the present."""


class StatusSample(msgspec.Struct, frozen=True, kw_only=True):
    """What a node said (None: it did not answer), and when (run time, ns)."""

    status: Status | None
    time: int
    asked: int = 0
    offset_s: float | None = None
    """How far its wall clock is ahead of the harness's."""


class Monitor:
    """`write` takes lines of status.jsonl. `wall_base_ns` is the harness's wall clock at run time 0: a node's offset
    is its own wall clock less the harness's, in the middle of the request."""

    def __init__(
        self,
        world: World,
        system: System,
        nodes: Sequence[Node],
        write: Callable[[bytes], object],
        *,
        wall_base_ns: int,
    ) -> None:
        self._world = world
        self._system = system
        self._nodes = nodes
        self._write = write
        self._wall_base_ns = wall_base_ns
        self._tasks: list[Task[None]] = []
        self._sightings: dict[str, StatusSample] = {}
        self._closely_until = 0

    def start(self) -> None:
        self._tasks = [self._world.spawn(self._watch(node), name=f"monitor-{node.name}") for node in self._nodes]

    def stop(self) -> None:
        for task in self._tasks:
            task.cancel()

    @property
    def samples(self) -> Mapping[str, StatusSample]:
        return self._sightings

    def view(self) -> dict[str, Status | None]:
        """The newest status of each node; None if there is no recent one."""
        horizon = self._world.now() - MAX_SAMPLE_AGE_NS
        seen = {name: sighting.status for name, sighting in self._sightings.items() if sighting.time >= horizon}
        return {node.name: seen.get(node.name) for node in self._nodes}

    def leader(self) -> Status | None:
        """The node that leads in the highest term, as far as is known."""
        leaders = [status for status in self.view().values() if status is not None and status.role == "leader"]
        return max(leaders, key=lambda status: status.term, default=None)

    def caught_up(self, since_ns: int) -> bool:
        """Whether every node has answered since then, and has applied everything that any of them had committed."""
        seen = [self._sightings.get(node.name) for node in self._nodes]
        statuses = [sight.status for sight in seen if sight is not None and sight.time >= since_ns]
        known = [status for status in statuses if status is not None]
        committed = max((status.commit for status in known), default=0)
        return len(known) == len(self._nodes) and all(status.applied >= committed for status in known)

    def poll_faster(self, seconds: float) -> None:
        """Asks all nodes more often for the next `seconds`."""
        now = self._world.now()
        looking, self._closely_until = self._closely_until > now, now + int(seconds * 1e9)
        if not looking:
            self._tasks += [
                self._world.spawn(self._watch_closely(node), name=f"closely-{node.name}") for node in self._nodes
            ]

    async def _watch_closely(self, node: Node) -> None:
        while self._world.now() < self._closely_until:
            await self._poll(node)
            await self._world.sleep(FAST_INTERVAL_S)

    async def _watch(self, node: Node) -> None:
        while True:
            await self._poll(node)
            await self._world.sleep(INTERVAL_S)

    async def _poll(self, node: Node) -> None:
        asked = self._world.now()
        status = await self._system.status(self._world, node, timeout_s=TIMEOUT_S)
        answered = self._world.now()
        line: dict[str, Any] = {"time": answered, "node": node.name}
        offset_s = None
        if status is None:
            line["error"] = "no answer"
        else:
            line |= {
                "term": status.term,
                "role": status.role,
                "leader": status.leader,
                "commit": status.commit,
                "applied": status.applied,
            }
            if status.wall is not None:
                middle = self._wall_base_ns + (asked + answered) // 2
                line |= {"offset_ns": status.wall - middle, "mono": status.mono}
                offset_s = round((status.wall - middle) / 1e9, 3)
        before = self._sightings.get(node.name)
        if before is None or before.asked <= asked:  # otherwise a later question was answered first
            self._sightings[node.name] = StatusSample(status=status, time=answered, asked=asked, offset_s=offset_s)
        self._write(msgspec.json.encode(line) + b"\n")
