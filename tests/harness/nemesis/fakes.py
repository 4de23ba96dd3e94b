"""A fake cluster and recorder for tests of the nemesis."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

from raftstorm.checkers.events import Event, EventType
from raftstorm.harness.errors import ControlError
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence, Link
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.world import World
from raftstorm.harness.world.virtual import VirtualWorld

STEP_S = 0.01
"""The latency of each call to a node."""


@dataclass
class FakeCluster:
    """Implements Network, Processes and Clocks.

    `scripts` lists each method's outcomes in order, and the last one repeats: "fine", "weak" (no effect) or "lost"
    (ControlError).
    """

    world: VirtualWorld
    nodes: tuple[str, ...] = ("n1", "n2", "n3", "n4", "n5")
    leader: str | None = "n1"
    scripts: dict[str, list[str]] = field(default_factory=dict)
    cuts: dict[str, frozenset[Link]] = field(default_factory=dict)
    down: set[str] = field(default_factory=set)
    stopped: set[str] = field(default_factory=set)
    offsets: dict[str, dict[str, float]] = field(default_factory=dict)
    talking: set[str] | None = None
    """The nodes whose links carry traffic. If None, the evidence has no counts, as in the simulator."""
    calls: list[str] = field(default_factory=list)

    @property
    def capabilities(self) -> Capabilities:
        return Capabilities(network=self, processes=self, clocks=self)

    @property
    def healthy(self) -> bool:
        return not (self.cuts or self.down or self.stopped or any(self.offsets.values()))

    def statuses(self) -> dict[str, Status | None]:
        return {name: None if name in self.down | self.stopped else self._status(name) for name in self.nodes}

    def _status(self, name: str) -> Status:
        role = "leader" if name == self.leader else "follower"
        return Status(id=name, term=1, role=role, leader=self.leader, commit=0, applied=0, wall=0, mono=0)

    async def cut(self, fault: str, links: Collection[Link]) -> Evidence:
        if await self._succeeds("cut"):
            self.cuts[fault] = frozenset(links)
        return self._with_counts(self._evidence("cut", fault in self.cuts), links)

    async def heal(self, fault: str) -> Evidence:
        links = self.cuts.get(fault, ())
        if well := await self._succeeds("heal"):
            self.cuts.pop(fault, None)
        return self._with_counts(self._evidence("heal", well), links)

    def _with_counts(self, evidence: Evidence, links: Collection[Link]) -> Evidence:
        if self.talking is not None:
            evidence.details["affected"] = {link.label: len(self.talking.intersection(link)) for link in links}
        return evidence

    async def kill(self, names: Collection[str]) -> Evidence:
        assert not self.down & set(names), "killed twice"
        assert not self.stopped & set(names), "killed while paused"
        if await self._succeeds("kill"):
            self.down |= set(names)
        return self._evidence("kill", set(names) <= self.down)

    async def restart(self, names: Collection[str], *, prove: bool = True) -> Evidence:
        if await self._succeeds("restart"):
            self.down -= set(names)
        return self._evidence("restart", not self.down & set(names))

    async def pause(self, names: Collection[str]) -> Evidence:
        assert not self.down & set(names), "paused while down"
        assert not self.stopped & set(names), "paused twice"
        if await self._succeeds("pause"):
            self.stopped |= set(names)
        return self._evidence("pause", set(names) <= self.stopped)

    async def resume(self, names: Collection[str]) -> Evidence:
        if await self._succeeds("resume"):
            self.stopped -= set(names)
        return self._evidence("resume", not self.stopped & set(names))

    async def shift(self, fault: str, offsets_s: Mapping[str, float], *, prove: bool = True) -> Evidence:
        if await self._succeeds("shift"):
            kept = {name: seconds for name, seconds in offsets_s.items() if seconds}
            self.offsets[fault] = kept
        return self._evidence("shift", True)

    async def verify_healed(self) -> Evidence:
        well = await self._succeeds("verify")
        return Evidence(effective=well and self.healthy, reason=None if well and self.healthy else "n3 is not whole")

    async def _succeeds(self, method: str) -> bool:
        self.calls.append(method)
        await self.world.sleep(STEP_S)
        script = self.scripts.get(method, ["fine"])
        word = script.pop(0) if len(script) > 1 else script[0]
        if word == "lost":
            raise ControlError("n3: the connection is gone")
        return word == "fine"

    def _evidence(self, method: str, effective: bool) -> Evidence:
        return Evidence(
            effective=effective, details={"did": method}, reason=None if effective else f"n3: no {method}", done={}
        )


@dataclass
class FakeRecorder:
    world: World
    events: list[Event] = field(default_factory=list)

    def record(self, **fields: Any) -> Event:
        kept = {name: value for name, value in fields.items() if value is not None or name == "value"}
        event = Event(index=len(self.events), time=self.world.now(), **kept)
        self.events.append(event)
        return event

    @property
    def lines(self) -> list[str]:
        """Summarise each event, such as "f1 begin ok" or "f1 begin fail no-target"."""
        return [self._line(event) for event in self.events if event.type is not EventType.INVOKE]

    def _line(self, event: Event) -> str:
        action = event.value.get("action", event.f)
        words = [event.fault, action, event.type.value, (event.error or "").split(":")[0]]
        return " ".join(word for word in words if word)
