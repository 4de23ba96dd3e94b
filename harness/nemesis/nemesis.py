"""The nemesis: takes commands from a queue, injects faults, and heals at the end.

It acts on what it knows: the faults that it began (each a `FaultLifecycle`), and the leader that the monitor saw last.
Healing ends every fault, tries again to lift those that could not be lifted, and then relies only on what the nodes
themselves show.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from functools import cached_property
from random import Random
from typing import Any, Final, Protocol

from raftstorm.checkers.events import LOAD, NEMESIS, NOTE, EventType
from raftstorm.harness.errors import BadInput, ControlError, HealFailed
from raftstorm.harness.nemesis.commands import (
    Begin,
    Command,
    End,
    HealAll,
    Load,
    Note,
    Stop,
    check_command,
    check_kinds,
)
from raftstorm.harness.nemesis.event_log import Entry, EventSink
from raftstorm.harness.nemesis.fault import ClusterView, FaultKind
from raftstorm.harness.nemesis.fault_lifecycle import FaultContext, FaultLifecycle
from raftstorm.harness.nemesis.quorum_recovery import QuorumRecovery
from raftstorm.harness.node.capabilities import Capabilities, Evidence
from raftstorm.harness.system import READY, Status
from raftstorm.harness.world import Task, World
from raftstorm.harness.world.gather import gather, given_up

HEAL_DEADLINE_S: Final = 30.0
HEAL_AGAIN_S: Final = 0.5
LEADER: Final = "leader"


class Commands(Protocol):
    """The source of commands: a queue (harness.world.sync)."""

    async def get(self) -> Command: ...


class Nemesis:
    """`statuses` returns the latest fresh status of every node, None for a silent one. Raises BadInput for a kind of
    fault that `capabilities` cannot do."""

    def __init__(
        self,
        world: World,
        kinds: Mapping[str, FaultKind],
        capabilities: Capabilities,
        sink: EventSink,
        statuses: Callable[[], Mapping[str, Status | None]],
    ) -> None:
        check_kinds(kinds, capabilities)
        self._world = world
        self._kinds = kinds
        self._capabilities = capabilities
        self._sink = sink
        self._statuses = statuses
        self._context = FaultContext(world, capabilities, sink, self.look)
        self._quorum_recovery = QuorumRecovery()
        self._leader: str | None = None
        """The last one that was known,"""
        self._deposed: str | None = None
        """and the one before it."""
        self._lifecycles: dict[str, FaultLifecycle] = {}
        self._tasks: dict[str, Task[None]] = {}

    def look(self) -> ClusterView:
        """The cluster as faults see it when they are planned. A leader that is down or paused does not count."""
        statuses = self._statuses()
        busy = frozenset(name for lifecycle in self._lifecycles.values() for name in lifecycle.held)
        leader = leader_of(statuses) or self._random_ready_node(statuses, busy)
        membership = self._capabilities.membership
        leavers_end = membership is not None and membership.leavers_end
        if leader not in (None, self._leader):
            self._deposed, self._leader = self._leader, leader
        view = ClusterView(
            tuple(statuses), None if leader in busy else leader, busy, leavers_end, deposed=self._deposed
        )
        return replace(view, spared=self._quorum_recovery.needed(view, self._world.now()))

    def _random_ready_node(self, statuses: Mapping[str, Status | None], busy: frozenset[str]) -> str | None:
        """Chooses a stand-in for the leader of a system that does not report one."""
        ready = [name for name, status in statuses.items() if status and status.role == READY and name not in busy]
        return self._stand_in_rng.choice(ready) if ready else None

    @cached_property
    def _stand_in_rng(self) -> Random:
        return self._world.random("leader-stand-in")

    async def run(self, commands: Commands) -> None:
        """Runs until `Stop`. A command that makes no sense is recorded, and does not end the nemesis."""
        while not isinstance(command := await commands.get(), Stop):
            try:
                await self._obey(command)
            except BadInput as error:
                Entry(self._sink, "command", {"command": repr(command)}).fail(f"bad-command: {error}")
            except HealFailed:
                pass  # it is recorded, and the end of the run heals again

    async def _obey(self, command: Command) -> None:
        check_command(command, self._kinds, tuple(self._statuses()))
        if isinstance(command, Begin):
            self._begin(command)
        elif isinstance(command, End):
            self._lifecycle(command.fault).ask_end()
            self._lift_again(command.fault)
        elif isinstance(command, HealAll):
            await self.heal_all()
        elif isinstance(command, Load):
            self._tell(LOAD, {"per_second": command.per_second})
        elif isinstance(command, Note):
            self._tell(NOTE, {"text": command.text})

    def _tell(self, f: str, value: Mapping[str, Any]) -> None:
        self._sink.record(process=NEMESIS, type=EventType.OK, f=f, value=value)

    def _begin(self, command: Begin) -> None:
        if command.fault in self._lifecycles:
            raise BadInput(f"There already was a fault {command.fault!r}: each needs its own id.")
        lifecycle = FaultLifecycle(self._context, self._kinds[command.kind], command)
        self._lifecycles[command.fault] = lifecycle
        self._tasks[command.fault] = self._world.spawn(lifecycle.live(), name=f"fault-{command.fault}")

    def _lifecycle(self, fault: str) -> FaultLifecycle:
        if fault not in self._lifecycles:
            raise BadInput(f"There is no fault {fault!r} to end.")
        return self._lifecycles[fault]

    async def heal_all(self, *, deadline_s: float | None = None) -> None:
        """Ends every fault, and proves that nothing is left of any. Raises HealFailed if that does not succeed before
        the deadline."""
        deadline_s = HEAL_DEADLINE_S if deadline_s is None else deadline_s
        entry = Entry(self._sink, "heal", {"action": "heal"})
        last_ns = self._world.now() + int(deadline_s * 1e9)
        troubles = await self._heal()
        while troubles and self._world.now() < last_ns:
            await self._world.sleep(HEAL_AGAIN_S)
            troubles = await self._heal()
        if troubles:
            entry.fail("not-healed: " + "; ".join(troubles))
            raise HealFailed(troubles, deadline_s)
        entry.ok({"verified": sorted(self._verifiers())})

    async def abandon(self) -> None:
        """Ends without lifting or recording anything more, for runs that do not heal."""
        await given_up(self._tasks.values())

    def give_up(self) -> None:
        """Every fault ends as soon as it can, and none looks for a target any longer. Returns at once."""
        for fault, lifecycle in self._lifecycles.items():
            lifecycle.give_up()
            self._lift_again(fault)

    def _lift_again(self, fault: str) -> None:
        """If it could not be lifted before."""
        lifecycle = self._lifecycles[fault]
        if lifecycle.stuck is not None and self._tasks[fault].done():
            self._tasks[fault] = self._world.spawn(lifecycle.lift(), name=f"lift-{fault}")

    async def _heal(self) -> list[str]:
        """One attempt. Returns what is still wrong, in words."""
        for _ in range(2):  # what could not be lifted is tried again
            self.give_up()
            for task in tuple(self._tasks.values()):
                await task
        stuck = [
            f"{lifecycle.words}: {lifecycle.stuck}"
            for lifecycle in self._lifecycles.values()
            if lifecycle.stuck is not None
        ]
        return stuck or await self._verify()

    async def _verify(self) -> list[str]:
        checks = {name: self._verified(name, verify) for name, verify in self._verifiers().items()}
        return [trouble for trouble in (await gather(self._world, checks, name="verify")).values() if trouble]

    async def _verified(self, name: str, verify: Callable[[], Awaitable[Evidence]]) -> str | None:
        try:
            evidence = await verify()
        except ControlError as error:
            return str(error)
        return None if evidence.effective else evidence.reason or f"the {name} are not healed"

    def _verifiers(self) -> dict[str, Callable[[], Awaitable[Evidence]]]:
        places = vars(self._capabilities).items()
        return {name: place.verify_healed for name, place in places if place is not None}


def leader_of(statuses: Mapping[str, Status | None]) -> str | None:
    """The node that leads in the highest term."""
    leading = {name: status.term for name, status in statuses.items() if status is not None and status.role == LEADER}
    return max(leading, key=lambda name: leading[name], default=None)
