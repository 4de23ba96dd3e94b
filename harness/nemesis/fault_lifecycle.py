"""Runs one fault, from its `Inject` command until it is healed. Each fault has its own task, so none delays another.

1. Plan. The fault's kind chooses targets from a view of the cluster, and returns an `Injection`.
2. Inject, and record what was done (checkers/faults/outcomes.py). Unless that is verified and of the planned kind, heal
   it at once, and go back to step 1 after a moment.
3. Sustain the fault until its end is requested.
4. Heal, with retries. A fault that could not be healed keeps its injection, and the nemesis calls `heal` again later.

Each pass through step 1 is a *poll*. The history records *attempts*, each with an id. For the command f3, for example:

    polls 1-3   there is no leader to kill   f3     fail (no-target), recorded once
    poll 4      the server is already down   f3.2   fail (no-effect)
    poll 5      the kill works               f3.3   ok

A command is *random* if it neither gives `exact` details nor must `insist` on its variant. Only then may a retry use
another variant.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import count
from random import Random
from typing import Any, Final

from raftstorm.checkers.cluster.fault_intervals import LAPSED
from raftstorm.checkers.coverage.fault_coverage import affected_traffic
from raftstorm.checkers.events import EventType
from raftstorm.checkers.faults.crash_points import SEMANTICS
from raftstorm.checkers.faults.effects import CRASHES, Effect
from raftstorm.checkers.faults.fault_event import Action
from raftstorm.checkers.faults.outcomes import Deviation, Done, Obstacle, Outcome
from raftstorm.harness.errors import ControlError
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.fault_arguments import EXACT, KEY, is_tier, named_groups, select_group
from raftstorm.harness.nemesis.logged_action import EventSink, LoggedAction
from raftstorm.harness.nemesis.power import Outage
from raftstorm.harness.nemesis.process import Kill, Terminate
from raftstorm.harness.nemesis.targets import choose_leader, without_leader
from raftstorm.harness.nemesis.weighted_shuffle import WeightedShuffle
from raftstorm.harness.plugins.fault import (
    IN_ROLE,
    ClusterView,
    FaultKind,
    Finished,
    Injection,
    NoTarget,
    declared_by,
    stage_of,
)
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence, NoticesSupervisors, PowerSemantics
from raftstorm.harness.world import Cancelled, Task, World
from raftstorm.harness.world.sync import Event, cancel_all

MAX_ATTEMPTS: Final = 5
"""A fault is abandoned after this many attempts without an effect."""
MAX_TARGET_POLLS: Final = 20
LATE_FAULT_DURATION_S: Final = 2.0
"""The duration of a fault that found its target only after its scheduled end."""
POLLS_PER_VARIANT: Final = 4
"""After this many polls without a target, another variant is tried."""
POLL_INTERVAL_S: Final = 0.5
"""About the duration of an election."""
MAX_HEAL_ATTEMPTS: Final = 8
HEAL_BACKOFF_S: Final = 0.25
"""Doubles after each attempt. In total, it lets a server that another fault killed restart and report its clock."""
MAX_HEAL_BACKOFF_S: Final = 1.0
OBSTACLE_MEMORY_NS: Final = 30_000_000_000
"""How long random faults avoid what could not work. A server may yet write its first file, or open a connection."""
QUORUM_RECOVERING: Final = "a quorum was lost, and has not recovered yet"


@dataclass(frozen=True)
class FaultContext:
    """The state that all faults of a run share."""

    world: World
    capabilities: Capabilities
    sink: EventSink
    get_view: Callable[[], ClusterView]
    on_idle: Callable[[Inject], None]
    """Called when a random fault has been injected on links that carry no traffic so far."""
    locate: Callable[[Sequence[str]], Awaitable[None]] | None = None
    """Looks up the groups of these keys, for the next view."""
    find_leaders: Callable[[Collection[str | None], ClusterView], Awaitable[None]] | None = None
    """Looks up the leaders of these roles, for the next view."""
    effective: set[str] = field(default_factory=set)
    """The kinds of fault that have taken effect."""
    met_traffic: set[str] = field(default_factory=set)
    """The kinds of fault that have affected the system's traffic."""
    stages: dict[str, int] = field(default_factory=dict)
    """The stage of each waiting fault whose kind runs in stages: all upgrades, for example, precede all downgrades."""
    fired_points: list[str] = field(default_factory=list)
    """The crash points that triggers pass over, because one has fired there."""
    avoided: dict[tuple[str, str], tuple[int, str]] = field(default_factory=dict)
    """For each kind of fault and node or link that had an `Obstacle`, until when random faults avoid it, and why."""
    volatile_roles: Sequence[set[str]] = ()
    """The sets of nodes that random faults do not crash all at once, because their data need not survive that."""


def held_by(injection: Injection | None) -> tuple[str, ...]:
    """Returns the nodes that a `HoldingInjection` holds."""
    held: tuple[str, ...] = getattr(injection, "held", ())
    return held


class FaultLifecycle:
    """The lifecycle of one fault, from its validated `Inject` command until it is healed."""

    def __init__(self, context: FaultContext, kind: FaultKind, command: Inject) -> None:
        capabilities = context.capabilities.with_power_semantics(strict=command.strict, any_byte=command.any_byte)
        self._context = replace(context, capabilities=capabilities)
        self._kind = kind
        self._command = command
        self._end_requested = context.world.future()
        self._injection: Injection | None = None
        """Set for as long as the fault may be active."""
        self._outcome: Outcome | None = None
        """What the latest attempt did, if it deviated from its plan."""
        self._variant = ""
        self._view = ClusterView(())
        """The view from which the latest attempt was planned."""
        self._scopes = {scope for scope in named_groups(command.exact) if scope}
        """The groups, tiers and keys that the details name, such as "shard-1" in "leader@shard-1"."""
        self._attempts = 0
        self.fault = command.id
        """The id of the latest attempt."""
        self._given_up = Event(context.world)

        self._healing_postponed_by: list[Task[None]] = []
        self._open_heal_entry: LoggedAction | None = None
        """The record of the healing in progress."""
        self._last_failed_healing: Evidence | None = None
        """The evidence of the latest attempt to heal the fault, if that failed."""
        self._should_hold = False
        """True from the verified injection until the first attempt to heal it, which checks that it still holds."""
        self._lapse: dict[str, str] = {}
        self.is_healing = False
        self.heal_error: str | None = None
        """The reason why the fault could not be healed."""

    @property
    def targets(self) -> tuple[str, ...]:
        return () if self._injection is None else self._injection.targets

    @property
    def held(self) -> tuple[str, ...]:
        """The nodes that no other exclusive fault may target."""
        return self.targets if self._kind.exclusive else held_by(self._injection)

    @property
    def absent(self) -> tuple[str, ...]:
        """The nodes that the fault holds or has cut off."""
        cut_off: tuple[str, ...] = getattr(self._injection, "cut_off", ())
        return self.held or cut_off

    @property
    def _is_random(self) -> bool:
        return not self._command.insist and self._command.exact is None

    @property
    def _role(self) -> str:
        """The role that the variant names, such as "etcd" for "minority@etcd", or an empty string."""
        return self._variant.partition(IN_ROLE)[2]

    @property
    def _recorded_variant(self) -> str:
        """The variant as the history names it. Where no node leads, "isolate-leader" is recorded as "isolate-one"."""
        is_leaderless = self._view.leaderless and self._role not in self._view.role_leaders
        return without_leader(self._variant) if is_leaderless else self._variant

    @property
    def label(self) -> str:
        return f"{self._kind.name} {self._recorded_variant} {self.fault}"

    @property
    def is_given_up(self) -> bool:
        return self._given_up.is_set()

    @property
    def is_pausing(self) -> bool:
        return not self.is_healing and Effect.PAUSES_PROCESS in (declared_by(self._kind, self._injection) or ())

    def postpone_healing(self, interruption: Task[None]) -> None:
        """Delays healing until this task ends, because another fault has taken one of the nodes."""
        self._healing_postponed_by.append(interruption)
        self._should_hold = False

    def request_end(self) -> None:
        """Ends the fault as soon as possible. Idempotent."""
        if not self._end_requested.done():
            self._end_requested.set_result(None)

    def give_up(self) -> None:
        """Ends the fault as soon as possible, and stops polling for a target."""
        self._given_up.set()
        self.request_end()

    async def run(self) -> None:
        """Injects, sustains and heals the fault. A ControlError is recorded instead of raised."""
        if self._is_random and (stage := stage_of(self._kind)):
            self._context.stages[self._command.id] = stage
        await self._inject_with_retries()
        self._context.stages.pop(self._command.id, None)
        if self._injection is None:
            return
        if self._end_requested.done():
            await self._keep_late_fault_active()
        sustaining = self._start_sustaining(self._injection)
        try:
            with self._context.world.background() as tasks:
                processes = self._context.capabilities.processes
                if type(self._injection) in (Kill, Terminate, Outage) and isinstance(processes, NoticesSupervisors):
                    tasks.spawn(self._watch_for_supervisor(processes), name=f"supervisor-{self.fault}")
                await self._end_requested
        except Cancelled:
            await cancel_all([sustaining] if sustaining is not None else [])
            raise
        if sustaining is not None:
            await sustaining
        await self.heal()

    async def _keep_late_fault_active(self) -> None:
        """Lets a fault that took effect only after its scheduled end last for a moment."""
        with suppress(TimeoutError):
            async with self._context.world.timeout(LATE_FAULT_DURATION_S):
                await self._given_up.wait()

    # 1 and 2. Planning and injecting

    async def _inject_with_retries(self) -> None:
        """Retries until the fault takes effect, or time or attempts run out."""
        rng = self._context.world.random(f"nemesis-{self._command.id}")
        variants = WeightedShuffle(self._kind.variants, rng)
        if self._command.exact is not None:
            self._variant = EXACT
        else:
            self._variant = self._command.variant or variants.next()
        lacked_target = False
        for poll in count(1):
            await self._look_up_targets()
            self._view = self._context.get_view()
            try:  # nothing is awaited until `_injection` is set, so two faults cannot claim the same node
                self._view = self._choose_group(self._view, rng)
                self._injection = self._plan(self._view, rng)
            except NoTarget as error:
                if isinstance(error, Finished) and self._is_random:  # its kind has already reached every node
                    self.give_up()
                elif not lacked_target:
                    self._log_new_attempt(None).fail(f"no-target: {error}")
                lacked_target = True
            else:
                lacked_target = False
                if await self._inject(self._injection):
                    return

            if self._command.once or self._attempts == MAX_ATTEMPTS:
                return
            await self._context.world.sleep(POLL_INTERVAL_S)
            if not self._should_poll_again(poll):
                return
            if poll % POLLS_PER_VARIANT == 0 and self._is_random:
                self._variant = variants.next()

    async def _look_up_targets(self) -> None:
        """Finds what status polls do not show: the group of "leader@key:x", and the node of "leader@etcd"."""
        keys = [scope.removeprefix(KEY) for scope in self._scopes if scope.startswith(KEY)]
        if keys and self._context.locate is not None:
            await self._context.locate(keys)
        roles = {*self._scopes, self._role} if self._role else self._scopes
        if roles and self._context.find_leaders is not None:
            await self._context.find_leaders(roles, self._context.get_view())

    def _choose_group(self, view: ClusterView, rng: Random) -> ClusterView:
        """Returns the view of the replication group that a bare "leader" or "follower-1" refers to.

        That is the one group that the fault names, or else a random one."""
        named = [scope for scope in self._scopes if not is_tier(scope, view)]
        if len(named) == 1:
            return select_group(named[0], view)
        names_bare_role = None in named_groups(self._command.exact)
        may_need_a_leader = self._command.exact is None or names_bare_role
        return choose_leader(view, rng) if may_need_a_leader else view

    def _plan(self, view: ClusterView, rng: Random) -> Injection:
        if self._command.exact is not None:
            return self._kind.from_schedule(self._command.exact, view)
        stages = self._context.stages
        if stages.get(self._command.id, 0) > min(stages.values(), default=0):
            raise NoTarget("the faults of an earlier stage have not reached every node yet")
        must_spare_nodes = view.recovering and not self._command.insist
        if must_spare_nodes and self._kind.exclusive:
            raise NoTarget(QUORUM_RECOVERING)
        injection = self._kind.plan(self._variant, view, rng)
        if must_spare_nodes and held_by(injection):
            raise NoTarget(QUORUM_RECOVERING)
        if self._is_random and CRASHES & (declared_by(self._kind, injection) or frozenset()):
            hit = (nodes for nodes in self._context.volatile_roles if not nodes.isdisjoint(injection.targets))
            if any(nodes <= view.busy.union(injection.targets) for nodes in hit):
                raise NoTarget("durability is not promised, so one node of each role must stay up")
        if self._is_random and self._context.avoided:
            places = injection.describe().get("links") or injection.targets
            known = (self._context.avoided.get((self._kind.name, str(place)), (0, "")) for place in places)
            until_ns, reason = min(known, default=(0, ""))
            if self._context.world.now() < until_ns:
                raise NoTarget(reason)
        return injection

    def _log_new_attempt(self, injection: Injection | None) -> LoggedAction:
        """Starts a new injection attempt, with its own id in the history."""
        self._attempts += 1
        self._outcome = None
        self.fault = self._command.id if self._attempts == 1 else f"{self._command.id}.{self._attempts}"
        return self._log_action(Action.BEGIN, injection)

    async def _inject(self, injection: Injection) -> bool:
        """Injects the fault. Returns True if it is now active, or might be."""
        entry = self._log_new_attempt(injection)
        try:
            evidence = await injection.begin(self.fault, self._context.capabilities)
        except ControlError as error:
            entry.info(f"control: {error}")
            return True
        if evidence.effective:
            self._context.effective.add(self._kind.name)
            self._should_hold = True
            entry.ok(evidence.details)
            self._note_traffic(evidence)
            if affected_traffic(evidence.details) == 0 and self._is_random:  # it is None if traffic was not counted
                self._context.on_idle(self._command)
            return True
        return await self._handle_deviation(injection, entry, evidence)

    async def _handle_deviation(self, injection: Injection, entry: LoggedAction, evidence: Evidence) -> bool:
        """Records what an ineffective injection did. Returns True if that stays active."""
        done = dict.fromkeys(injection.targets, Done.UNKNOWN) if evidence.done is None else evidence.done
        obstacles = evidence.obstacles
        if self._view.busy or self._context.get_view().busy.difference(self.held):  # a peer may just be down
            obstacles = {place: each for place, each in obstacles.items() if each is not Obstacle.NO_CONNECTION}
        deviation = Deviation(self._kind.name, str(evidence.reason), done, obstacles)
        until_ns = self._context.world.now() + OBSTACLE_MEMORY_NS
        self._context.avoided.update({(self._kind.name, place): (until_ns, deviation.reason) for place in obstacles})
        if set(done.values()) <= {Done.NOTHING}:
            await self._undo(injection)  # a capability may have reserved the nodes
        self._outcome = entry.deviate(deviation, evidence.details)
        if self._outcome.type is EventType.OK and self._outcome.f == self._kind.name:
            self._context.effective.add(self._kind.name)
        elif self._outcome.type is not EventType.FAIL:
            await self.heal()
            self.is_healing = self._injection is not None
        return self._injection is not None

    async def _undo(self, injection: Injection) -> None:
        undone = await self._end_repeatedly(injection)
        if undone.effective:
            self._injection = None
        else:
            self.heal_error = undone.reason

    def _note_traffic(self, evidence: Evidence) -> None:
        if affected_traffic(evidence.details):
            self._context.met_traffic.add(self._kind.name)

    def _should_poll_again(self, polls: int) -> bool:
        """Polling normally ends with the fault's time. It goes on if the run cannot do without a random fault."""
        if self.is_given_up:
            return False
        is_untested = self._kind.name not in self._context.effective
        must_reach_every_node = stage_of(self._kind) > 0  # as in a rolling upgrade
        if self._is_random and (is_untested or must_reach_every_node):
            return True
        return not self._end_requested.done() and polls != MAX_TARGET_POLLS

    # 3. Sustaining

    async def _watch_for_supervisor(self, processes: NoticesSupervisors) -> None:
        """Ends a kill as soon as a supervisor has undone it, so that the history shows how long it really lasted."""
        if await processes.wait_for_supervisor(self.targets):
            self.request_end()

    def _start_sustaining(self, injection: Injection) -> Task[None] | None:
        sustain = getattr(injection, "sustain", None)
        if sustain is None or self._outcome is not None:  # it would go on with the plan, and not with what is recorded
            return None
        return self._context.world.spawn(self._run_sustain(sustain), name=f"sustain-{self.fault}")

    async def _run_sustain(self, sustain: Callable[..., Any]) -> None:
        try:
            await sustain(self.fault, self._context.capabilities, self._context.world, self._end_requested)
        except ControlError as error:
            self._log({"action": Action.SUSTAIN.value}).info(f"control: {error}")

    # 4. Healing

    async def heal(self) -> None:
        """Heals the fault and records the outcome. A failure sets `heal_error`."""
        if self._injection is None:
            return
        self.is_healing = True
        self._open_heal_entry, self._last_failed_healing = self._log_action(Action.END, self._injection), None
        self._record_healing(await self._end_repeatedly(self._injection))

    async def _end_repeatedly(self, injection: Injection) -> Evidence:
        evidence = await self._end_once(injection)
        for attempt in range(MAX_HEAL_ATTEMPTS - 1):
            if evidence.effective:
                break
            self._last_failed_healing = evidence
            await self._context.world.sleep(min(HEAL_BACKOFF_S * 2**attempt, MAX_HEAL_BACKOFF_S))
            evidence = await self._end_once(injection)
        return evidence

    async def _end_once(self, injection: Injection) -> Evidence:
        """Makes one attempt to heal the fault. If another fault interrupts the attempt, it is repeated."""
        while True:
            while self._healing_postponed_by:
                await self._healing_postponed_by.pop()
            try:
                evidence = await injection.end(self.fault, self._context.capabilities)
            except ControlError as error:
                evidence = Evidence(effective=False, details={"control": str(error)}, reason=str(error))
            if self._should_hold and evidence.lapsed:
                self._lapse = {LAPSED: evidence.lapsed}
            self._should_hold = False
            if evidence.effective or not self._healing_postponed_by:
                return evidence

    def report_overdue(self) -> str | None:
        """Returns why the fault is still active at the deadline for healing, or None if it is not.

        A failed attempt is recorded as if it were the last, so that a server that cannot start counts as crashed."""
        if self._injection is None:
            return None
        if self._open_heal_entry is not None and self._last_failed_healing is not None:
            self._record_healing(self._last_failed_healing)
        where = ", ".join(self.targets) or "the cluster"
        reason = self.heal_error or f"it has not ended on {where}"
        return f"{self.label}: {reason}"

    def _record_healing(self, evidence: Evidence) -> None:
        # `report_overdue` may have completed the entry already. A later outcome then gets a new one.
        entry = self._open_heal_entry or self._log_action(Action.END, self._injection)
        self._open_heal_entry = None
        self._note_traffic(evidence)
        if evidence.effective:
            self._injection, self.heal_error = None, None
            entry.ok(evidence.details | self._lapse if self._lapse else evidence.details)
            return
        self.heal_error = evidence.reason or "it is still in force"
        if evidence.details.get("control"):  # control of a node was lost, so the outcome is indeterminate
            entry.info(f"not-lifted: {self.heal_error}", evidence.details)
        else:
            entry.fail(f"not-lifted: {self.heal_error}", evidence.details)

    # Recording in the history

    def _log_action(self, action: Action, injection: Injection | None) -> LoggedAction:
        value: dict[str, Any] = {"action": action.value, "kind": self._kind.name, "variant": self._recorded_variant}
        # Only a variant that targets the leader or its followers is changed by `without_leader`.
        may_target_raft_role = self._variant == EXACT or without_leader(self._variant) != self._variant
        if self._view.group is not None and may_target_raft_role:
            value["group"] = self._view.group
        value["targets"] = [] if injection is None else list(injection.targets)
        if injection is not None and action is Action.BEGIN:
            value.update(injection.describe())
        return self._log(value)

    def _log(self, value: dict[str, Any]) -> LoggedAction:
        effects = declared_by(self._kind, self._injection)
        if Effect.LOSES_UNSYNCED_DATA in (effects or ()):
            value = value | self._power_semantics()
        if (outcome := self._outcome) is not None:
            value = value | {name: outcome.value[name] for name in ("kind", "variant", "targets")}
            return LoggedAction(self._context.sink, outcome.f, value, fault=self.fault, effects=outcome.effects)
        return LoggedAction(self._context.sink, self._kind.name, value, fault=self.fault, effects=effects)

    def _power_semantics(self) -> dict[str, str]:
        power = self._context.capabilities.power
        return {SEMANTICS: power.semantics} if isinstance(power, PowerSemantics) else {}
