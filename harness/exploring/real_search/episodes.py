"""The table of the episodes that compositions.py cannot compose. schedule.py explains the steps of a row.

A row is one experiment: what to do to whom, and when it is over. It is used if the search may inject all of its faults.
Each row belongs to a *family* of similar ones. The families share the time equally, so a new row takes time only from
its own family.

To *hold* a connection is to delay its packets until the fault is healed. A *strike* is one step of a trigger.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import permutations
from math import inf
from random import Random
from typing import Any, Final, NamedTuple

from raftstorm.checkers.fault_effects import Effect
from raftstorm.harness.exploring.real_search.avoidance import labels_of, labels_of_fault
from raftstorm.harness.exploring.real_search.schedule import Episode, Fault, Heal, Steps
from raftstorm.harness.exploring.real_search.space import SearchSpace, effects_of_kind
from raftstorm.harness.exploring.real_search.timing import CALIBRATION_S, MAX_WRITING_S, Timing
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.power import TORN_ON_ONE
from raftstorm.harness.plugins.fault import IN_ROLE, stage_of
from raftstorm.harness.plugins.node.trigger_steps import ABSENT, APPLIED, HEALED

ARMING_S: Final = 0.2
"""A trigger needs about this long until it watches every node."""
BRIEF_S: Final = 0.05
TIMERS_S: Final = 3.0
"""This outlasts a short lease or session."""
LAST_STAGE: Final = 9
UNLIMITED_RATE: Final = 1000.0
LIGHT_RATE: Final = 30.0
"""Requests cost most of a search's CPU time, and most episodes need only a few."""
TRICKLE_RATE: Final = 15.0
"""So few requests let a state last, such as a damaged file that the next compaction would replace."""
WRITE_SHARE: Final = 0.2
"""About this share of the requests are writes that succeed."""
RECOVERY_STRIKES: Final = 2
NETWORK_EFFECTS: Final = frozenset({Effect.CUTS_LINKS, Effect.IMPAIRS_LINKS, Effect.CUTS_CLIENTS})
LATENCY_S: Final = (0.01, 0.05)
FAILOVER_IN_LATENCIES: Final = 15
"""The links' latency is this fraction of a failover, within LATENCY_S, so that it causes no election by itself."""


class Background(NamedTuple):
    """The conditions under which all episodes of a run take place."""

    max_rate: float = inf
    """The load is limited to this, except where an episode needs more."""
    is_idle: bool = False
    """The load pauses around each strike of compositions.py."""
    has_latency: bool = False
    """On slow links, a fault can fall between a request and its reply."""
    full_rate: float = 0.0
    """The rate that saturates the cluster. It is 0 if the user has chosen a rate."""

    @property
    def rate(self) -> float:
        return min(self.max_rate, self.full_rate)

    @property
    def is_limited(self) -> bool:
        return self.max_rate < self.full_rate

    @property
    def name(self) -> str:
        """Words such as "light load, latency". The name is empty for a saturated cluster on fast links."""
        load = "trickle" if self.max_rate <= TRICKLE_RATE else "light load"
        parts = {load: self.is_limited, "idle": self.is_idle, "latency": self.has_latency}
        return ", ".join(name for name, is_set in parts.items() if is_set)


@dataclass(frozen=True)
class RunContext:
    """What the rows need to know about one run."""

    space: SearchSpace
    timing: Timing
    replicas: Sequence[str]
    rng: Random
    background: Background = Background()  # noqa: RUF009 - it is immutable
    avoided: frozenset[str] = frozenset()
    """The run has no episode with one of these labels (avoidance.py)."""

    @property
    def followers(self) -> list[str]:
        """The names "follower-1" and so on, by which a fault targets followers. A system without a leader has none."""
        count = min(self.timing.followers, len(self.replicas) - 1)
        if count and self.space.resizable:  # the measured runs may have had fewer nodes
            count = len(self.replicas) - 1
        return [f"follower-{number}" for number in range(1, count + 1)]

    @property
    def is_application(self) -> bool:
        """True for an application. Its replicas neither lead nor fall behind."""
        return self.space.keeps_data_elsewhere and not self.followers

    @property
    def rate(self) -> float:
        """The usual rate of requests in this run."""
        return self.background.rate or self.space.plan.experiment.rate or UNLIMITED_RATE

    def with_background(self, background: Background) -> RunContext:
        """Returns this context with another background. Under a limited load, the episodes wait for fewer writes."""
        writes_per_s = min(self.timing.writes_per_s, WRITE_SHARE * background.rate if background.is_limited else inf)
        return replace(self, timing=replace(self.timing, writes_per_s=writes_per_s), background=background)

    def any_follower(self) -> str:
        """Returns a random follower, or any replica of a system that has no leader."""
        return self.rng.choice(self.followers or self.replicas)

    def any_outage(self, node: str, kinds: Sequence[str] = ("partition", "pause", "kill", "power")) -> Fault:
        """Returns a fault that takes a node away, of one of the first two `kinds` that the search may use."""
        faults = [outage(kind, node) for kind in kinds if kind in self.space.kinds]
        usable = [fault for fault in faults if self.avoided.isdisjoint(labels_of_fault(fault))]
        return self.rng.choice(usable[:2] or [outage(kinds[0], node)])

    def missed_writes(self) -> Steps:
        """Returns steps in which an absent node falls behind. A quiet background would never get there by itself."""
        background = self.background
        if background.is_limited:
            return [Load(background.full_rate), MAX_WRITING_S, Load(background.rate)]
        return [MAX_WRITING_S] if background.is_idle else [self.timing.fell_behind]

    @property
    def latency(self) -> Fault:
        delay_s = min(max(LATENCY_S[0], self.timing.failover_s / FAILOVER_IN_LATENCIES), LATENCY_S[1])
        return exact("packets", links=[*map(list, permutations(self.replicas, 2))], delay_s=round(delay_s, 3))

    def allows(self, episode: Episode) -> bool:
        return self.space.allows(episode, self.replicas) and self.avoided.isdisjoint(labels_of(episode))


class Row(NamedTuple):
    family: str
    name: str
    steps: Callable[[RunContext], Steps]
    needs_leader: bool = True
    stage: int = LAST_STAGE
    """Until it has been played once, a row comes before all rows of a later stage (connections.py)."""

    @property
    def choices(self) -> tuple[str, ...]:
        return (self.name,)

    def kinds(self, context: RunContext) -> list[str]:
        return [fault.kind for fault in self.episode(context).faults]

    def episode(self, context: RunContext) -> Episode:
        return Episode(self.family, self.name, self.steps(context), self.choices)


def exact(kind: str, **details: Any) -> Fault:
    """Returns a fault that is given by the keys of a schedule file, rather than by the name of a variant."""
    return Fault(kind, details=details)


def isolate(*nodes: str) -> Fault:
    return exact("partition", groups=[list(nodes)])


def outage(kind: str, node: str) -> Fault:
    return isolate(node) if kind == ISOLATE_LEADER.kind else exact(kind, nodes=[node])


def trigger(*steps: dict[str, Any]) -> Fault:
    return Fault("trigger", details={STEPS: list(steps), "optional": True})


def strike(on: str, action: str, seconds: float = BRIEF_S, **keys: Any) -> dict[str, Any]:
    """Returns one step of a trigger: at the event `on`, perform `action` for `seconds`."""
    return {"on": on, "do": action, "for": round(seconds, 3), **keys}


ISOLATE_LEADER: Final = Fault("partition", "isolate-leader")
KILL_LEADER: Final = Fault("kill", "leader")
PAUSE_LEADER: Final = Fault("pause", "leader")
STALL_LEADER: Final = exact("disk", nodes=["leader"], shape="stall")


def _mute_leader(context: RunContext) -> Fault:
    return exact("partition", links=[["leader", each] for each in context.followers])


def _deafen_leader(context: RunContext) -> Fault:
    return exact("partition", links=[[each, "leader"] for each in context.followers])


def _hold_connection(context: RunContext) -> Fault:
    links = [["leader", each] for each in context.followers]
    return exact("packets", links=links, connection=context.rng.choice((1, 1, 2)))


def _skew(context: RunContext, target: str) -> Fault:
    variant = context.rng.choice(("jump-back", "jump-forward", "strobe"))
    return Fault("clock", f"{variant}-{target}")


def _failover(context: RunContext, *faults: Fault) -> Steps:
    return [*faults, context.timing.failed_over]


def _late_delivery(context: RunContext) -> Steps:
    """The leader gives up on a held connection and uses another. Once the held messages arrive, it is taken away."""
    hold = _hold_connection(context)
    return [
        hold,
        context.timing.outage_s,
        context.timing.served,
        Heal(hold),
        *_failover(context, context.any_outage("leader")),
    ]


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
    away, timing = outage(kind, victim), context.timing
    cut_one_half, cut_other_half = isolate(*others[::2]), isolate(*others[1::2])
    lag: Steps = [away, *context.missed_writes(), Heal(away)]
    return [*lag, cut_one_half, timing.served, cut_other_half, Heal(cut_one_half), timing.fell_behind]


def _interrupted_recovery(context: RunContext) -> Steps:
    """A follower crashes again and again while it catches up, each time at another sync. The others keep serving."""
    away = context.any_outage(context.any_follower(), ("partition", "kill", "power"))
    strikes = trigger(*[strike("disk sync", "power", node=ABSENT)] * RECOVERY_STRIKES)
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
COMPANION: Final = "failover with a second fault"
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

    Row(COMPANION, "skew the leader's clock and take it away",
        lambda run: _failover(run, _skew(run, "leader"), run.any_outage("leader"))),
    Row(COMPANION, "skew the followers' clocks and isolate the leader",
        lambda run: _failover(run, _skew(run, "followers"), ISOLATE_LEADER)),
    Row(COMPANION, "isolate the leader and set the clocks back",
        lambda run: [ISOLATE_LEADER, Fault("clock", "jump-back-all"), run.timing.served]),
    Row(COMPANION, "slow the followers' disks and isolate the leader",
        lambda run: _failover(run, exact("disk", nodes=run.followers, shape="slow", sync_s=0.03), ISOLATE_LEADER)),
    Row(COMPANION, "lose responses and take the leader away",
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


def single_fault(kind: str, context: RunContext, role: str | None = None) -> Steps:
    """Returns the steps for a random variant of a kind of fault: the fault, and then its duration.

    A `role` limits the variants to those for that role, and an empty one to those that name no role."""
    variants = context.space.kinds[kind].variants
    names = [name for name in variants if role is None or name.partition(IN_ROLE)[2] == role]
    node_count = list(context.space.roles.values()).count(role) if role else len(context.replicas)
    names = [name for name in names if variants[name].min_nodes <= node_count] or names
    [name] = context.rng.choices(names, [variants[each].weight for each in names])
    variant, seconds = variants[name], context.timing.outage_s
    if variant.brief:
        seconds *= context.rng.random()
    elif variant.long:
        seconds *= 2
    return [Fault(kind, name), max(seconds, variant.min_duration_s)]


def _with_failover(kind: str, context: RunContext) -> Steps:
    return [context.any_outage("leader"), *single_fault(kind, context), context.timing.served]


def _rows_of_kinds(space: SearchSpace) -> Iterator[Row]:
    """Yields a row for each kind of fault in each role, and one more for each of the user's own kinds."""
    for name, kind in space.kinds.items():
        if stage_of(kind):  # such as an upgrade, which the planner adds to every run
            continue
        family = "network fault" if effects_of_kind(kind) & NETWORK_EFFECTS else "node fault"
        if name in space.own_kinds:
            family = "the system's own fault"
            yield Row(family, f"inject {name} during a failover", partial(_with_failover, name))
        for role in dict.fromkeys(variant.partition(IN_ROLE)[2] for variant in kind.variants):
            steps = partial(single_fault, name, role=role)
            if role:
                # An application has many roles, and its time is better spent on the calls between them.
                where = "another role" if space.keeps_data_elsewhere else role
                yield Row(f"fault in {where}", f"inject {name} in {role}", steps, needs_leader=False)
            else:
                yield Row(family, f"inject {name}", steps, needs_leader=False)


def _failover_in_role(fault: Fault, context: RunContext) -> Steps:
    """No run measures the failover time of a role without clients, so the fault lasts until writes are served again."""
    return [fault, context.timing.outage_s, replace(context.timing.served, timeout_s=CALIBRATION_S[-1])]


def _rows_of_roles(space: SearchSpace) -> Iterator[Row]:
    """Yields the rows for each role without clients whose leader is known."""
    for role in dict.fromkeys(node.role for node in space.plan.topology if node.reports_leader):
        for verb, fault in (("kill", KILL_LEADER), ("isolate", ISOLATE_LEADER), ("pause", PAUSE_LEADER)):
            steps = partial(_failover_in_role, Fault(fault.kind, f"{fault.variant}{IN_ROLE}{role}"))
            yield Row(f"failover in {role}", f"{verb} the leader of {role}", steps, needs_leader=False)


def applicable_rows(context: RunContext, further: Iterable[Row] = ()) -> list[Row]:
    """Returns the rows that suit the cluster, and whose faults the search may inject."""
    table = [row for row in TABLE if not (context.is_application and row.family == LAG)]
    rows = [*table, *_rows_of_kinds(context.space), *_rows_of_roles(context.space), *further]
    rows = [row for row in rows if context.followers or not row.needs_leader]
    return [row for row in rows if context.allows(row.episode(context))]
