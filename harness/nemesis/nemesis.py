"""The nemesis, which executes fault commands from a queue and heals the cluster at the end.

It plans faults from its own active faults and the leader that the monitor saw last. Healing trusts neither: it ends
every fault and then verifies the state of the nodes themselves.

A fault on links is *idle* if it took effect but has met no traffic, like a cut between two followers.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from random import Random
from typing import Any, Final, Protocol

from raftstorm.checkers.cluster.leadership import leader_of
from raftstorm.checkers.events import LOAD, NEMESIS, NOTE, EventType
from raftstorm.checkers.faults.fault_event import Action
from raftstorm.harness.errors import BadInput, ControlError, HealFailed
from raftstorm.harness.nemesis.commands import (
    Command,
    Heal,
    HealAll,
    Inject,
    Load,
    Note,
    Stop,
    check_command,
    check_kinds,
)
from raftstorm.harness.nemesis.fault_lifecycle import FaultContext, FaultLifecycle
from raftstorm.harness.nemesis.leadership import Leadership
from raftstorm.harness.nemesis.logged_action import EventSink, LoggedAction
from raftstorm.harness.nemesis.node_trigger import NodeTrigger
from raftstorm.harness.nemesis.targets import spares_quorum
from raftstorm.harness.nemesis.trigger import is_triggered
from raftstorm.harness.plugins.fault import ClusterView, FaultKind
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence, NodeEvents, ReportsAppliedCuts
from raftstorm.harness.plugins.system import READY, Status
from raftstorm.harness.plugins.topology import Topology
from raftstorm.harness.world import Task, World
from raftstorm.harness.world.sync import cancel_all, gather

HEAL_DEADLINE_S: Final = 30.0
HEAL_RETRY_INTERVAL_S: Final = 0.5
EXTRA_FAULT_SUFFIXES: Final = "abcd"
"""The ids of the extra faults that may follow the idle fault f3 are f3a to f3d."""
LAST_ATTEMPT_S: Final = 10.0

STABLE_LEADER_NS: Final = 1_500_000_000
"""Long enough for waiting clients to get responses and for restarted nodes to catch up."""


class CommandSource(Protocol):
    async def get(self) -> Command: ...


class Nemesis:
    """Executes fault commands against a cluster.

    Raises BadInput if `capabilities` does not support one of the `kinds`. `statuses` returns each node's latest
    status, or None for a node that does not respond."""

    def __init__(
        self,
        world: World,
        kinds: Mapping[str, FaultKind],
        capabilities: Capabilities,
        sink: EventSink,
        statuses: Callable[[], Mapping[str, Status | None]],
        topology: Topology | None = None,
        leadership: Leadership | None = None,
        *,
        volatile_roles: Sequence[set[str]] = (),
    ) -> None:
        check_kinds(kinds, capabilities)
        self._world = world
        self._kinds = kinds
        self._capabilities = capabilities
        self._sink = sink
        self._statuses = statuses
        self._topology = topology
        self._leadership = leadership
        self._context = FaultContext(world, capabilities, sink, self.look, self._on_idle, volatile_roles=volatile_roles)
        if leadership is not None:
            self._context = replace(self._context, locate=leadership.locate, find_leaders=leadership.find_role_leaders)
        self._quorum_recovery = QuorumRecovery()
        self._leader: str | None = None
        self._deposed: str | None = None
        self._lifecycles: dict[str, FaultLifecycle] = {}
        self._unfinished: list[tuple[FaultLifecycle, Task[None]]] = []
        self._tasks: dict[str, Task[None]] = {}

    def look(self) -> ClusterView:
        """Returns the cluster state from which faults are planned. A leader that is down or paused is ignored."""
        statuses = self._statuses()
        busy = self.busy_nodes()
        leader = leader_of(statuses) or self._random_ready_node(statuses, busy)
        membership = self._capabilities.membership
        exits_on_removal = membership is not None and membership.exits_on_removal
        if leader is not None and leader != self._leader:
            self._deposed, self._leader = self._leader, leader
        paused = frozenset(name for lifecycle in self._active() if lifecycle.is_pausing for name in lifecycle.held)
        view = ClusterView(
            tuple(statuses),
            leader=None if leader in busy else leader,
            busy=busy,
            paused=paused,
            paused_leader=self._leader if self._leader in paused else None,
            exits_on_removal=exits_on_removal,
            deposed=self._deposed,
            topology=self._topology,
            versions=self._capabilities.versions,
        )
        if self._leadership is not None:
            view = self._leadership.refine(view)
        return replace(view, recovering=self._quorum_recovery.needed(view, self._world.now()))

    def busy_nodes(self) -> frozenset[str]:
        """Returns the nodes that an active fault holds."""
        return frozenset(name for lifecycle in self._active() for name in lifecycle.held)

    def _active(self) -> list[FaultLifecycle]:
        self._unfinished = [(each, task) for each, task in self._unfinished if not task.done() or each.absent]
        return [lifecycle for lifecycle, _ in self._unfinished]

    def _random_ready_node(self, statuses: Mapping[str, Status | None], busy: frozenset[str]) -> str | None:
        """Chooses a random ready node to target as the leader, for systems that do not report one."""
        ready = [name for name, status in statuses.items() if status and status.role == READY and name not in busy]
        return self._stand_in_rng.choice(ready) if ready else None

    @cached_property
    def _stand_in_rng(self) -> Random:
        return self._world.random("leader-stand-in")

    async def run(self, commands: CommandSource) -> None:
        """Executes commands until `Stop`. Invalid ones are recorded and skipped."""
        while not isinstance(command := await commands.get(), Stop):
            try:
                await self._execute(command)
            except BadInput as error:
                LoggedAction(self._sink, "command", {"command": repr(command)}).fail(f"bad-command: {error}")
            except HealFailed:
                pass  # already recorded, and retried at the end of the run

    async def _execute(self, command: Command) -> None:
        check_command(command, self._kinds, tuple(self._statuses()))
        if isinstance(command, Inject):
            self._begin(command)
        elif isinstance(command, Heal):
            self._lifecycle(command.id).request_end()
            self._retry_healing(command.id)
        elif isinstance(command, HealAll):
            await self.heal_all()
        elif isinstance(command, Load):
            self._record(LOAD, {"per_second": command.per_second})
        elif isinstance(command, Note):
            self._record(NOTE, {"text": command.text})

    def _record(self, f: str, value: Mapping[str, Any]) -> None:
        self._sink.record(process=NEMESIS, type=EventType.OK, f=f, value=value)

    def _begin(self, command: Inject) -> None:
        if command.id in self._lifecycles:
            raise BadInput(f"The fault id {command.id!r} is already in use: each fault needs its own id.")
        kind, events = self._kinds[command.kind], self._capabilities.triggers
        if is_triggered(kind) and isinstance(events, NodeEvents):
            self.start(NodeTrigger(self._context, command, events, self._kinds, self))
        else:
            self.start(self.create(kind, command))

    def create(self, kind: FaultKind, command: Inject) -> FaultLifecycle:
        return FaultLifecycle(self._context, kind, command)

    def start(self, lifecycle: FaultLifecycle) -> Task[None]:
        """Runs a fault in the background. It holds its nodes, and is healed at the end, like any other."""
        fault = lifecycle.fault
        self._lifecycles[fault] = lifecycle
        self._tasks[fault] = self._world.spawn(lifecycle.run(), name=f"fault-{fault}")
        self._unfinished.append((lifecycle, self._tasks[fault]))
        return self._tasks[fault]

    def has_applied_cut(self, fault: str) -> bool:
        network = self._capabilities.network
        return isinstance(network, ReportsAppliedCuts) and network.has_applied(fault)

    def holders(self, node: str) -> list[FaultLifecycle]:
        return [lifecycle for lifecycle in self._active() if node in lifecycle.held]

    def absent_nodes(self) -> list[str]:
        return [node for lifecycle in self._active() for node in lifecycle.absent]

    def _on_idle(self, idle: Inject) -> None:
        task = f"extra-{idle.kind}"
        if task not in self._tasks:
            self._tasks[task] = self._world.spawn(self._add_extra_faults(idle), name=task)

    async def _add_extra_faults(self, idle: Inject) -> None:
        """Injects brief faults of an idle fault's kind, one at a time, until that kind has affected some traffic.

        A cut between two followers is harmless, but may be a short run's only partition. The idle fault runs its course
        meanwhile. If the extra faults are idle too, the nodes do not talk to each other, and the verdict says so.
        """
        for suffix in EXTRA_FAULT_SUFFIXES:
            if idle.kind in self._context.met_traffic or self._lifecycles[idle.id].is_given_up:
                return
            fault = idle.id + suffix
            self._begin(Inject(idle.kind, id=fault))
            self._lifecycles[fault].request_end()  # it still lasts LATE_FAULT_DURATION_S
            await self._tasks[fault]

    def has_tested(self, kind: str) -> bool:
        was_only_idle = f"extra-{kind}" in self._tasks and kind not in self._context.met_traffic
        return kind in self._context.effective and not was_only_idle

    async def try_kind(self, kind: str) -> None:
        """Injects a brief fault of a kind that is still untested. It looks for a target for LAST_ATTEMPT_S."""
        if self.has_tested(kind):
            return
        fault = f"f{len(self._lifecycles) + 1}"
        self._begin(Inject(kind, id=fault))
        self._lifecycles[fault].request_end()
        with suppress(TimeoutError):
            async with self._world.timeout(LAST_ATTEMPT_S):
                await self._tasks[fault]
        await self.end_all()

    async def end_all(self) -> None:
        self.give_up()
        for task in tuple(self._tasks.values()):
            await task

    def _lifecycle(self, fault: str) -> FaultLifecycle:
        if fault not in self._lifecycles:
            raise BadInput(f"There is no fault {fault!r} to end: only an active fault can be ended.")
        return self._lifecycles[fault]

    async def heal_all(self, *, deadline_s: float | None = None) -> None:
        """Ends every fault and verifies that none has left anything behind. Raises HealFailed at the deadline."""
        deadline_s = HEAL_DEADLINE_S if deadline_s is None else deadline_s
        entry = LoggedAction(self._sink, "heal", {"action": Action.HEAL_ALL.value})
        problems = ["the nodes could not be verified in time"]
        try:
            async with self._world.timeout(deadline_s):
                while problems := await self._heal():
                    await self._world.sleep(HEAL_RETRY_INTERVAL_S)
        except TimeoutError:
            overdue = [lifecycle.report_overdue() for lifecycle in self._lifecycles.values()]
            problems = list(filter(None, overdue)) or problems
        if problems:
            entry.fail("not-healed: " + "; ".join(problems))
            raise HealFailed(problems, deadline_s)
        entry.ok({"verified": sorted(self._verifiers())})

    async def abandon(self) -> None:
        """Cancels all faults without healing them or recording anything more."""
        await cancel_all(self._tasks.values())

    def give_up(self) -> None:
        """Asks every fault to end and to stop polling for a target, without waiting."""
        for fault, lifecycle in self._lifecycles.items():
            lifecycle.give_up()
            self._retry_healing(fault)

    def _retry_healing(self, fault: str) -> None:
        lifecycle = self._lifecycles[fault]
        if lifecycle.heal_error is not None and self._tasks[fault].done():
            self._tasks[fault] = self._world.spawn(lifecycle.heal(), name=f"lift-{fault}")

    async def _heal(self) -> list[str]:
        """Makes one attempt to heal all faults, and returns the remaining problems."""
        for _ in range(2):  # the second pass retries the faults that failed to heal
            await self.end_all()
        stuck = [
            f"{lifecycle.label}: {lifecycle.heal_error}"
            for lifecycle in self._lifecycles.values()
            if lifecycle.heal_error is not None
        ]
        return stuck or await self._verify()

    async def _verify(self) -> list[str]:
        checks = {name: self._verify_one(name, verify) for name, verify in self._verifiers().items()}
        return [problem for problem in (await gather(self._world, checks, name="verify")).values() if problem]

    async def _verify_one(self, name: str, verify: Callable[[], Awaitable[Evidence]]) -> str | None:
        try:
            evidence = await verify()
        except ControlError as error:
            return str(error)
        if evidence.effective:
            return None
        return evidence.reason or f"the {name} are not healed"

    def _verifiers(self) -> dict[str, Callable[[], Awaitable[Evidence]]]:
        capabilities = vars(self._capabilities).items()
        return {name: capability.verify_healed for name, capability in capabilities if capability is not None}


class QuorumRecovery:
    """Gives a cluster time to recover after faults have cost it its quorum.

    Losing the quorum is intended. But with many kinds of fault, one is always waiting to take the next node that comes
    back, so no leader is ever elected and the run tests nothing. Therefore, after a quorum is lost, no more nodes are
    taken until a leader has been stable for a moment. Each replicated role and each group has its own quorum."""

    def __init__(self) -> None:
        self._recovering = False
        self._leader_since_ns: int | None = None

    def needed(self, view: ClusterView, now_ns: int) -> bool:
        """Updates the state from `view`, and returns True while the cluster is still recovering."""
        if not spares_quorum(view.busy - view.without_quorum, view):
            self._recovering, self._leader_since_ns = True, None
        elif view.leader is None or not all(group.leaders for group in view.groups.values()):
            self._leader_since_ns = None
        elif self._leader_since_ns is None:
            self._leader_since_ns = now_ns
        elif now_ns - self._leader_since_ns >= STABLE_LEADER_NS:
            self._recovering = False
        return self._recovering
