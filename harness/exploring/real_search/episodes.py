"""The table of the episodes that are written out one by one. compositions.py generates the others.

A `Row` is one experiment. Its steps (schedule.py) are a list of faults to inject or `Heal`, seconds to let pass, and
conditions to wait for, such as `timing.failed_over`. Faults that are still active at the end are healed then.

A `trigger` is a fault made of strikes. Each `strike(event, action, seconds)` waits for an event and then acts. The
events APPLIED and HEALED are the start and end of the previous action. ABSENT is a node that a fault has taken away.

Each row belongs to a *family* of similar rows. The families share the time equally, so a new row takes time only from
its own family.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

from raftstorm.checkers.fault_effects import Effect
from raftstorm.harness.exploring.real_search.run_context import (
    ARMING_S,
    ISOLATE_LEADER,
    RunContext,
    exact,
    isolate,
    outage,
    single_fault,
    strike,
    trigger,
)
from raftstorm.harness.exploring.real_search.schedule import Episode, Fault, Heal, Steps
from raftstorm.harness.exploring.real_search.space import NO_ROLE, SearchSpace, effects_of_kind, role_of_variant
from raftstorm.harness.exploring.real_search.timing import CALIBRATION_S
from raftstorm.harness.nemesis.power import TORN_ON_ONE
from raftstorm.harness.plugins.fault import IN_ROLE, stage_of
from raftstorm.harness.plugins.node.trigger_steps import ABSENT, APPLIED, HEALED

TIMERS_S: Final = 3.0
"""This outlasts a short lease or session."""
LAST_STAGE: Final = 9
"""The stage of the rows that need not be played early."""
RECOVERY_STRIKES: Final = 2
NETWORK_EFFECTS: Final = frozenset({Effect.CUTS_LINKS, Effect.IMPAIRS_LINKS, Effect.CUTS_CLIENTS})


class Row(NamedTuple):
    family: str
    name: str
    steps: Callable[[RunContext], Steps]
    needs_leader: bool = True
    stage: int = LAST_STAGE
    """Until it has been played once, a row comes before all rows of a later stage (connections.py)."""

    @property
    def choices(self) -> tuple[str, ...]:
        """Identifies the row to the planner."""
        return (self.name,)

    def kinds(self, context: RunContext) -> list[str]:
        return [fault.kind for fault in self.episode(context).faults]

    def episode(self, context: RunContext) -> Episode:
        return Episode(self.family, self.name, self.steps(context), self.choices)


KILL_LEADER: Final = Fault("kill", "leader")
PAUSE_LEADER: Final = Fault("pause", "leader")
STALL_LEADER: Final = exact("disk", nodes=["leader"], shape="stall")


def _mute_leader(context: RunContext) -> Fault:
    return exact("partition", links=[["leader", follower] for follower in context.followers])


def _deafen_leader(context: RunContext) -> Fault:
    return exact("partition", links=[[follower, "leader"] for follower in context.followers])


def _hold_connection(context: RunContext) -> Fault:
    """Delays the packets of one of the leader's connections to each follower, until the fault is healed."""
    links = [["leader", follower] for follower in context.followers]
    return exact("packets", links=links, connection=context.rng.choice((1, 1, 2)))


def _skew(context: RunContext, target: str) -> Fault:
    variant = context.rng.choice(("jump-back", "jump-forward", "strobe"))
    return Fault("clock", f"{variant}-{target}")


def _failover(context: RunContext, *faults: Fault) -> Steps:
    return [*faults, context.timing.failed_over]


def _late_delivery(context: RunContext) -> Steps:
    """The leader gives up on a held connection and uses another. A failover follows once the held messages arrive."""
    hold = _hold_connection(context)
    failover = _failover(context, context.any_outage("leader"))
    return [hold, context.timing.outage_s, context.timing.served, Heal(hold), *failover]


def _stall_and_isolate(context: RunContext) -> Steps:
    """A leader that is waiting for its disk may not get to step down."""
    seconds = context.timing.outage_s
    stall = strike("disk sync *", "stall", seconds + 0.5, node="leader")
    return [trigger(stall, strike(APPLIED, "isolate", seconds)), context.timing.fired]


def _second_failover(context: RunContext) -> Steps:
    first: Steps = [ISOLATE_LEADER, context.timing.elected, Heal(ISOLATE_LEADER)]
    return [*first, *_failover(context, context.any_outage("leader"))]


def _lag_then_lead(kind: str, context: RunContext) -> Steps:
    """A node misses writes, and then forms a majority with each half of the others in turn.

    The first majority makes it catch up. In the second, it has the longest log, so it leads and serves its state."""
    victim, *others = context.rng.sample(context.replicas, len(context.replicas))
    away = outage(kind, victim)
    cut_one_half, cut_other_half = isolate(*others[::2]), isolate(*others[1::2])
    lag: Steps = [away, *context.missed_writes(), Heal(away)]
    return [*lag, cut_one_half, context.timing.served, cut_other_half, Heal(cut_one_half), context.timing.fell_behind]


def _interrupted_recovery(context: RunContext) -> Steps:
    """A follower crashes again and again while it catches up, each time at another sync. The others keep serving."""
    away = context.any_outage(context.any_follower(), ("partition", "kill", "power"))
    power_failures = [strike("disk sync", "power", node=ABSENT)] * RECOVERY_STRIKES
    strikes = trigger(*power_failures)
    return [away, *context.missed_writes(), strikes, ARMING_S, Heal(away), context.timing.fired]


def _power_off_in_turn(context: RunContext) -> Steps:
    """Two followers lose what they had not synced, and must then continue without the leader."""
    strikes = trigger(
        strike("disk sync *", "power", 1.0, node="follower"),
        strike("disk sync *", "power", 0.2, node="follower"),
        strike(APPLIED, "power", 1.0 + context.timing.outage_s, target="others"),
    )
    return [strikes, context.timing.fired]


def _failed_sync(context: RunContext) -> Steps:
    """The restarted server reads data that is only in the page cache, and loses it in the power failure."""
    strikes = trigger(
        strike("disk sync *", "eio"),
        strike(HEALED, "kill"),
        strike(HEALED, "power", after=context.timing.outage_s),
    )
    return [strikes, context.timing.outage_s, context.timing.fired]


def _long_outage(fault: Fault, context: RunContext) -> Steps:
    return [fault, context.timing.failover_s + TIMERS_S]


def _quiet_period(context: RunContext) -> Steps:
    away = context.any_outage("leader")
    return [*_failover(context, away), Heal(away), TIMERS_S]


FAILOVER: Final = "failover"
ONE_WAY: Final = "one-way failover"
SECOND_FAULT: Final = "failover with a second fault"
DELAY: Final = "stall or late delivery"
LAG: Final = "lagging replica"
CRASH: Final = "crash"
TORN_WRITE: Final = "torn write"
TIMERS: Final = "long outage or quiet period"

# fmt: off
TABLE: Final = (
    Row(FAILOVER, "take the leader and then its successor away", _second_failover),

    Row(ONE_WAY, "cut the leader's outgoing links", lambda run: _failover(run, _mute_leader(run))),
    Row(ONE_WAY, "cut the leader's incoming links", lambda run: _failover(run, _deafen_leader(run))),

    Row(SECOND_FAULT, "skew the leader's clock and take it away",
        lambda run: _failover(run, _skew(run, "leader"), run.any_outage("leader"))),
    Row(SECOND_FAULT, "skew the followers' clocks and isolate the leader",
        lambda run: _failover(run, _skew(run, "followers"), ISOLATE_LEADER)),
    Row(SECOND_FAULT, "isolate the leader and set the clocks back",
        lambda run: [ISOLATE_LEADER, Fault("clock", "jump-back-all"), run.timing.served]),
    Row(SECOND_FAULT, "slow the followers' disks and isolate the leader",
        lambda run: _failover(run, exact("disk", nodes=run.followers, shape="slow", sync_s=0.03), ISOLATE_LEADER)),
    Row(SECOND_FAULT, "lose responses and take the leader away",
        lambda run: _failover(run, Fault("client-network", "drop-responses-all"), run.any_outage("leader"))),

    Row(DELAY, "stall the leader's disk and isolate it", _stall_and_isolate),
    Row(DELAY, "deliver the leader's messages late", _late_delivery),
    Row(DELAY, "deliver the leader's messages after a failover",
        lambda run: _failover(run, _hold_connection(run), run.any_outage("leader"))),

    Row(LAG, "isolate a replica and then rely on it", partial(_lag_then_lead, "partition"), needs_leader=False),
    Row(LAG, "pause a replica and then rely on it", partial(_lag_then_lead, "pause"), needs_leader=False),
    Row(LAG, "kill a replica and then rely on it", partial(_lag_then_lead, "kill"), needs_leader=False),

    Row(CRASH, "restart the leader at once", lambda run: [run.any_outage("leader", ("power", "kill"))]),
    Row(CRASH, "cut the followers' power in turn", _power_off_in_turn),
    Row(CRASH, "fail a sync, restart the node and cut its power", _failed_sync, needs_leader=False),
    Row(CRASH, "cut a recovering node's power repeatedly", _interrupted_recovery, needs_leader=False),

    Row(TORN_WRITE, "power off a node in the middle of a write", lambda run: [Fault("power", TORN_ON_ONE)],
        needs_leader=False),

    Row(TIMERS, "leave the cluster alone after a failover", _quiet_period),
    Row(TIMERS, "isolate the leader for long", partial(_long_outage, ISOLATE_LEADER)),
    Row(TIMERS, "pause the leader for long", partial(_long_outage, PAUSE_LEADER)),
    Row(TIMERS, "stall the leader's disk for long", partial(_long_outage, STALL_LEADER)),
    Row(TIMERS, "take a replica away for long",
        lambda run: _long_outage(run.any_outage(run.any_follower()), run), needs_leader=False),
)
# fmt: on


def _with_failover(kind: str, context: RunContext) -> Steps:
    return [context.any_outage("leader"), *single_fault(kind, context), context.timing.served]


def _rows_of_kinds(space: SearchSpace) -> Iterator[Row]:
    """Yields a row for each kind of fault in each role, and one more for each of the user's own kinds."""
    for name, kind in space.kinds.items():
        if stage_of(kind):  # such as an upgrade, which the planner adds to every run
            continue
        if name in space.own_kinds:
            family = "the system's own fault"
            yield Row(family, f"inject {name} during a failover", partial(_with_failover, name))
        else:
            family = "network fault" if effects_of_kind(kind) & NETWORK_EFFECTS else "node fault"
        for role in dict.fromkeys(map(role_of_variant, kind.variants)):
            steps = partial(single_fault, name, role=role)
            if role != NO_ROLE:  # the role then decides the family, whatever the kind
                # An application has many roles, and its time is better spent on the calls between them.
                where = "another role" if space.keeps_data_elsewhere else role
                yield Row(f"fault in {where}", f"inject {name} in {role}", steps, needs_leader=False)
            else:
                yield Row(family, f"inject {name}", steps, needs_leader=False)


def _failover_in_role(fault: Fault, context: RunContext) -> Steps:
    """No run measures the failover time of a role without clients, so the fault lasts until writes are served again."""
    return [fault, context.timing.outage_s, replace(context.timing.served, timeout_s=max(CALIBRATION_S))]


def _rows_of_roles(space: SearchSpace) -> Iterator[Row]:
    """Yields the rows for each role without clients whose leader is known."""
    for role in dict.fromkeys(node.role for node in space.plan.topology if node.reports_leader):
        for verb, fault in (("kill", KILL_LEADER), ("isolate", ISOLATE_LEADER), ("pause", PAUSE_LEADER)):
            steps = partial(_failover_in_role, Fault(fault.kind, f"{fault.variant}{IN_ROLE}{role}"))
            yield Row(f"failover in {role}", f"{verb} the leader of {role}", steps, needs_leader=False)


def applicable_rows(context: RunContext, extra_rows: Iterable[Row] = ()) -> list[Row]:
    """Returns the rows that suit the cluster, and whose faults the search may inject."""
    rows = [*TABLE, *_rows_of_kinds(context.space), *_rows_of_roles(context.space), *extra_rows]
    if context.is_application:  # its replicas have no data, and so cannot lag
        rows = [row for row in rows if row.family != LAG]
    if not context.followers:
        rows = [row for row in rows if not row.needs_leader]
    return [row for row in rows if context.allows(row.episode(context))]
