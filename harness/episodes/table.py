"""The table of the episodes that are written out one by one. A search also generates others (compositions.py).

A `Row` is one experiment. Its steps (nemesis/program.py) are faults to inject or `Heal`, time to let pass, and
conditions to wait for, such as `timing.failed_over`. Faults that are still active at the end are healed then.

A `trigger` is a fault made of steps. Each `trigger_step(event, action, seconds)` waits for an event and then acts. The
events APPLIED and HEALED are the start and end of the previous action. ABSENT is a node that a fault has taken away.

A row `needs` some properties, and is played in every role that has them. Most need a leader.

Each row belongs to a *family* of similar rows. The families share the time equally, so a new row takes time only from
its own family.

A row that is `covered_by` a Raft scenario is left out once that scenario has passed in this search. Rows about
failovers, lag and crashes under load have none: they find bugs of the state machine, which a scenario hardly loads.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final, NamedTuple

from raftstorm.checkers.cluster.roles import Has, Role
from raftstorm.checkers.faults.effects import Effect
from raftstorm.harness.episodes.context import (
    ARMING_S,
    RunContext,
    exact,
    isolate,
    outage,
    single_fault,
    trigger,
    trigger_step,
)
from raftstorm.harness.episodes.space import NO_ROLE, effects_of_kind, role_of_variant
from raftstorm.harness.episodes.timing import CALIBRATION_S, MAX_WRITING_S
from raftstorm.harness.nemesis.commands import Heal, Inject, Load
from raftstorm.harness.nemesis.power import TORN_ON_ONE
from raftstorm.harness.nemesis.program import Episode, ProgramStep, Sleep, Steps
from raftstorm.harness.nemesis.targets import ALL
from raftstorm.harness.plugins.fault import stage_of
from raftstorm.harness.plugins.node.trigger_steps import ABSENT, APPLIED, HEALED
from raftstorm.results.bugs.main_phase import Cell

TIMERS_S: Final = 3.0
"""This outlasts a short lease or session."""
LAST_STAGE: Final = 9
"""The stage of the rows that need not be played early."""
POLLED_LEADER: Final = Has.LEADER | Has.CLIENTS
"""Triggers and elections are followed through status polls, which reach only the nodes with clients."""
RECOVERY_POWER_FAILURES: Final = 2
CLUSTER_CRASHES: Final = 3
NETWORK_EFFECTS: Final = frozenset({Effect.CUTS_LINKS, Effect.IMPAIRS_LINKS, Effect.CUTS_CLIENTS})
SET_BACK_S: Final = -60.0
CUT_DELAY_S: Final = 0.15
"""How long a partition or a pause usually takes to have its effect."""
SKEWED_S: Final = 1.5
SLOW_FAILOVER: Final = "take the leader away"
"""The episode that waits longer for a failover than the survey does."""


class Row(NamedTuple):
    family: str
    name: str
    steps: Callable[[RunContext], Steps]
    needs: Has = Has.LEADER
    stage: int = LAST_STAGE
    """Until it has been played once, a row comes before all rows of a later stage (connections.py)."""
    role: Role | None = None
    cell: Cell | None = None
    """Where the survey's table shows its result."""
    covered_by: str | None = None
    """The scenario that sets up the same situation, and verifies it."""

    @property
    def choices(self) -> tuple[str, ...]:
        """Identifies the row to the planner."""
        return (self.name,)

    def kinds(self, context: RunContext) -> list[str]:
        return [fault.kind for fault in self.episode(context).faults]

    def episode(self, context: RunContext) -> Episode:
        steps = self.steps(context.in_role(self.role) if self.role else context)
        return Episode(self.name, tuple(steps), family=self.family, choices=self.choices)


def _mute_leader(context: RunContext) -> Inject:
    return exact("partition", links=[[context.leader, follower] for follower in context.followers])


def _deafen_leader(context: RunContext) -> Inject:
    return exact("partition", links=[[follower, context.leader] for follower in context.followers])


def _hold_connection(context: RunContext) -> Inject:
    """Delays the packets of one of the leader's connections to each follower, until the fault is healed."""
    links = [[context.leader, follower] for follower in context.followers]
    return exact("packets", links=links, connection=context.rng.choice((1, 1, 2)))


def _skew(context: RunContext, target: str) -> Inject:
    variant = context.rng.choice(("jump-back", "jump-forward", "strobe"))
    return context.variant("clock", f"{variant}-{target}")


def _failover(context: RunContext, *faults: Inject) -> Steps:
    return [*faults, *context.failover()]


def _late_delivery(context: RunContext) -> Steps:
    """The leader gives up on a held connection and uses another. A failover follows once the held messages arrive."""
    hold = _hold_connection(context)
    failover = _failover(context, context.any_outage(context.leader))
    return [hold, Sleep(context.timing.outage_s), context.timing.served, Heal(hold.id), *failover]


def _stall_and_isolate(context: RunContext) -> Steps:
    """A leader that is waiting for its disk may not get to step down."""
    seconds = context.timing.outage_s
    stall = trigger_step("disk sync *", "stall", seconds + 0.5, node="leader")
    return [trigger(stall, trigger_step(APPLIED, "isolate", seconds)), context.timing.fired]


def _second_failover(context: RunContext) -> Steps:
    first = context.leader_outage()
    election = [context.timing.elected] if context.role.has(POLLED_LEADER) else context.failover()
    return [first, *election, Heal(first.id), *_failover(context, context.any_outage(context.leader))]


def _lag_then_lead(kind: str, context: RunContext) -> Steps:
    """A node misses writes, and then forms a majority with each half of the others in turn.

    The first majority makes it catch up. In the second, it has the longest log, so it leads and serves its state."""
    victim, *others = context.rng.sample(context.nodes, len(context.nodes))
    away = outage(kind, victim)
    cut_one_half, cut_other_half = isolate(*others[::2]), isolate(*others[1::2])
    lag: Steps = [away, *context.missed_writes(), Heal(away.id)]
    return [
        *lag,
        cut_one_half,
        context.timing.served,
        cut_other_half,
        Heal(cut_one_half.id),
        context.timing.fell_behind,
    ]


def _interrupted_recovery(context: RunContext) -> Steps:
    """A follower crashes again and again while it catches up, each time at another sync. The others keep serving."""
    away = context.any_outage(context.any_follower(), ("partition", "kill", "power"))
    power_failures = [trigger_step("disk sync", "power", node=ABSENT)] * RECOVERY_POWER_FAILURES
    chain = trigger(*power_failures)
    return [away, *context.missed_writes(), chain, Sleep(ARMING_S), Heal(away.id), context.timing.fired]


def _power_off_in_turn(context: RunContext) -> Steps:
    """Two followers lose what they had not synced, and must then continue without the leader."""
    chain = trigger(
        trigger_step("disk sync *", "power", 1.0, node="follower"),
        trigger_step("disk sync *", "power", 0.2, node="follower"),
        trigger_step(APPLIED, "power", 1.0 + context.timing.outage_s, target="others"),
    )
    return [chain, context.timing.fired]


def _failed_sync(context: RunContext) -> Steps:
    """The restarted server reads data that is only in the page cache, and loses it in the power failure."""
    chain = trigger(
        trigger_step("disk sync *", "eio", node=context.role.name if context.space.roles else "any"),
        trigger_step(HEALED, "kill"),
        trigger_step(HEALED, "power", after=context.timing.outage_s),
    )
    return [chain, Sleep(context.timing.outage_s), context.timing.fired]


def _crashes_under_load(context: RunContext) -> Steps:
    """All replicas crash in the middle of their work, so that none can repair what another has stored wrongly.

    Which write a crash interrupts is a matter of chance, and under a light load it seldom interrupts any."""
    crash, background = context.variant("kill", ALL), context.background
    steps: list[ProgramStep] = [Sleep(MAX_WRITING_S), crash, Heal(crash.id)]
    for _ in range(CLUSTER_CRASHES - 1):
        steps += [context.timing.ready, crash, Heal(crash.id)]
    return [Load(background.full_rate), *steps, Load(background.rate)] if background.is_limited else steps


def _long_outage(fault: Inject, context: RunContext) -> Steps:
    return [fault, Sleep(context.timing.failover_s + TIMERS_S)]


def _quiet_period(context: RunContext) -> Steps:
    away = context.any_outage(context.leader)
    return [*_failover(context, away), Heal(away.id), Sleep(TIMERS_S)]


FAILOVER: Final = "failover"
ONE_WAY: Final = "one-way failover"
SECOND_FAULT: Final = "failover with a second fault"
DELAY: Final = "stall or late delivery"
LAG: Final = "lagging replica"
CRASH: Final = "crash"
CRASH_UNDER_LOAD: Final = "crash under load"
TORN_WRITE: Final = "torn write"
TIMERS: Final = "long outage or quiet period"


def _set_back_while_away(context: RunContext, kind: str) -> Steps:
    """The clock goes back after the last renewal of the leader's lease. A paused leader resumes with that clock."""
    away = outage(kind, context.leader)
    set_back = exact("clock", nodes=[context.leader], offset_s=SET_BACK_S)
    return [away, Sleep(CUT_DELAY_S), set_back, *context.failover(), Heal(away.id), context.timing.served]


def _skew_successor(context: RunContext) -> Steps:
    """A new leader has just restarted the timers of whatever expires."""
    away = context.leader_outage()
    return [away, *context.failover(), Heal(away.id), context.variant("clock", "jump-forward-leader"), Sleep(SKEWED_S)]


# fmt: off
TABLE: Final = (
    Row(FAILOVER, "take the leader and then its successor away", _second_failover),

    Row(ONE_WAY, "cut the leader's outgoing links", lambda run: _failover(run, _mute_leader(run))),
    Row(ONE_WAY, "cut the leader's incoming links", lambda run: _failover(run, _deafen_leader(run))),

    Row(SECOND_FAULT, "skew the leader's clock and take it away",
        lambda run: _failover(run, _skew(run, "leader"), run.any_outage(run.leader))),
    Row(SECOND_FAULT, "skew the followers' clocks and isolate the leader",
        lambda run: _failover(run, _skew(run, "followers"), run.leader_outage())),
    Row(SECOND_FAULT, "isolate the leader and set the clocks back",
        lambda run: [run.leader_outage(), run.variant("clock", "jump-back-all"), run.timing.served]),
    Row(SECOND_FAULT, "set the leader's clock back as it loses its majority",
        lambda run: _set_back_while_away(run, "partition")),
    Row(SECOND_FAULT, "set a paused leader's clock back", lambda run: _set_back_while_away(run, "pause")),
    Row(SECOND_FAULT, "isolate the leader and set its successor's clock forward", _skew_successor),
    Row(SECOND_FAULT, "slow the followers' disks and isolate the leader",
        lambda run: _failover(run, exact("disk", nodes=run.followers, shape="slow", sync_s=0.03), run.leader_outage())),
    Row(SECOND_FAULT, "lose responses and take the leader away",
        lambda run: _failover(run, Inject("client-network", "drop-responses-all"), run.any_outage(run.leader))),

    Row(DELAY, "stall the leader's disk and isolate it", _stall_and_isolate, POLLED_LEADER,
        covered_by="deposed-during-sync"),
    Row(DELAY, "deliver the leader's messages late", _late_delivery),
    Row(DELAY, "deliver the leader's messages after a failover",
        lambda run: _failover(run, _hold_connection(run), run.any_outage(run.leader)),
        covered_by="deposed-leader-appends"),

    Row(LAG, "isolate a replica and then rely on it", partial(_lag_then_lead, "partition"), Has.REPLICAS),
    Row(LAG, "pause a replica and then rely on it", partial(_lag_then_lead, "pause"), Has.REPLICAS),
    Row(LAG, "kill a replica and then rely on it", partial(_lag_then_lead, "kill"), Has.REPLICAS),

    Row(CRASH, "restart the leader at once", lambda run: [run.any_outage(run.leader, ("power", "kill"))]),
    Row(CRASH, "cut the followers' power in turn", _power_off_in_turn, POLLED_LEADER, covered_by="crash-during-append"),
    Row(CRASH, "fail a sync, restart the node and cut its power", _failed_sync, Has.DATA),
    Row(CRASH, "cut a recovering node's power repeatedly", _interrupted_recovery, Has.REPLICAS),

    Row(CRASH_UNDER_LOAD, "kill all replicas repeatedly under load", _crashes_under_load, Has.REPLICAS),

    Row(TORN_WRITE, "power off a node in the middle of a write",
        lambda run: [run.variant("power", TORN_ON_ONE)], Has.DATA),

    Row(TIMERS, "leave the cluster alone after a failover", _quiet_period),
    Row(TIMERS, "isolate the leader for long", lambda run: _long_outage(run.leader_outage(), run)),
    Row(TIMERS, "pause the leader for long", lambda run: _long_outage(run.leader_outage("pause"), run)),
    Row(TIMERS, "stall the leader's disk for long",
        lambda run: _long_outage(exact("disk", nodes=[run.leader], shape="stall"), run)),
    Row(TIMERS, "take a node away for long",
        lambda run: _long_outage(run.any_outage(run.any_follower()), run), Has.NOTHING),
)
# fmt: on


def _with_failover(kind: str, context: RunContext) -> Steps:
    return [context.any_outage(context.leader), *single_fault(kind, context), context.timing.served]


def _slow_failover(context: RunContext) -> Steps:
    return [context.any_outage(context.leader), *context.failover(max(CALIBRATION_S))]


def _rows_of_kinds(context: RunContext) -> Iterator[Row]:
    """Yields a row for each kind of fault in each role, and one more for each of the user's own kinds."""
    for name, kind in context.space.kinds.items():
        if stage_of(kind):  # such as an upgrade, which the planner adds to every run
            continue
        if name in context.space.own_kinds:
            family = "the system's own fault"
            if context.followers:
                yield Row(family, f"inject {name} during a failover", partial(_with_failover, name))
        else:
            family = "network fault" if effects_of_kind(kind) & NETWORK_EFFECTS else "node fault"
        for role in dict.fromkeys(map(role_of_variant, kind.variants)):
            steps = partial(single_fault, name, role=role)
            if role != NO_ROLE:  # the role then decides the family, whatever the kind
                where = role if context.roles[role].has(Has.REPLICAS) else "another role"
                yield Row(f"fault in {where}", f"inject {name} in {role}", steps)
            else:
                yield Row(family, f"inject {name}", steps)


def _rows_of_role(role: Role, passed_scenarios: frozenset[str]) -> Iterator[Row]:
    passed = passed_scenarios if role.has(POLLED_LEADER) else frozenset()  # scenarios steer no other role
    rows = [row for row in TABLE if role.has(row.needs) and row.covered_by not in passed]
    if role.has(Has.LEADER) and not role.has(POLLED_LEADER):  # compositions.py has the failovers that polls can follow
        rows.append(Row(FAILOVER, SLOW_FAILOVER, _slow_failover))
    for row in rows:
        yield row._replace(name=row.name if role.has(Has.CLIENTS) else f"{row.name} ({role.name})", role=role)


def rows_of(context: RunContext) -> list[Row]:
    """Returns the rows that suit each role, and those for each kind of fault."""
    of_roles = [row for role in context.roles.values() for row in _rows_of_role(role, context.passed_scenarios)]
    return [*of_roles, *_rows_of_kinds(context)]


def applicable_rows(context: RunContext, extra_rows: Iterable[Row] = ()) -> list[Row]:
    """Returns the rows whose faults the search may inject."""
    return [row for row in (*rows_of(context), *extra_rows) if context.allows(row.episode(context))]
