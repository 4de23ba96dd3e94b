"""The rows that a default run adds to the table.

A search reaches the same situations with triggers, at events that its earlier runs have shown (compositions.py).
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Final

from raftstorm.checkers.cluster.roles import Has
from raftstorm.harness.episodes.context import (
    RunContext,
    exact,
    isolate,
)
from raftstorm.harness.episodes.table import CRASH, FAILOVER, LAG, SET_BACK_S, TORN_WRITE, Row
from raftstorm.harness.nemesis.commands import Heal, Inject
from raftstorm.harness.nemesis.program import Episode, Sleep, Steps, Until
from raftstorm.harness.nemesis.targets import ALL
from raftstorm.harness.schedules.episodes import pending_heals

REPLACED_LOG: Final = "replaced log"
RESTART_S: Final = 0.7
"""A quick server restarts and is polled within this time."""
FORWARD_SHARE: Final = 0.4
FORWARD_S: Final = 0.4
LEADER_OUTAGES: Final = {"partition": "isolate", "kill": "kill", "pause": "pause", "power": "power off"}
"""A run measures its first failover with the first of these kinds that it has."""


def _take_leader_away(kind: str, context: RunContext) -> Steps:
    return [context.leader_outage(kind), *context.failover()]


def _let_follower_lag(context: RunContext) -> Steps:
    return [context.any_outage(context.any_follower(), ("kill", "partition", "pause")), *context.missed_writes()]


def _isolate_leaders_minority(context: RunContext) -> Inject:
    """The followers that stay with the leader store entries that will never be committed."""
    minority = len(context.followers) // 2
    return isolate(context.leader, *context.followers[: minority - 1]) if minority > 1 else context.leader_outage()


def _replace_log_by_snapshot(context: RunContext) -> Steps:
    failover = replace(context.timing.fell_behind, new_leader=True)
    return [_isolate_leaders_minority(context), failover]


def _restart_after_replacement(context: RunContext) -> Steps:
    """The entries that were replaced may still be in the files."""
    away = _isolate_leaders_minority(context)
    return [away, *context.failover(), Heal(away.id), context.timing.served, context.variant("kill", ALL)]


def _rely_on_deposed_leader(context: RunContext) -> Steps:
    """The deposed leader returns just as its successor goes, and campaigns with entries that no other node has."""
    first = context.leader_outage()
    second = context.any_outage(context.leader)
    return [first, context.timing.served, second, Heal(first.id), *context.failover()]


def _restart_cut_off(context: RunContext) -> Steps:
    """No other node can repair the follower, so its status shows what it has kept of its vote and its log."""
    follower = context.any_follower()
    crash = context.any_outage(follower, ("power", "kill"))
    return [crash, isolate(follower), Heal(crash.id), Sleep(RESTART_S), Until(timeout_s=context.timing.outage_s)]


def _tear_leaders_write(context: RunContext) -> Steps:
    return [context.variant("power", "torn-leader"), *context.failover()]


def _tear_minoritys_writes(context: RunContext) -> Steps:
    return [context.variant("power", "torn-minority")]


ROWS: Final = (
    Row(REPLACED_LOG, "isolate the leader until it needs a snapshot", _replace_log_by_snapshot),
    Row(REPLACED_LOG, "replace the leader's log and restart all nodes", _restart_after_replacement),
    Row(REPLACED_LOG, "bring the leader back as its successor goes", _rely_on_deposed_leader),
    Row(LAG, "take a follower away until it needs a snapshot", _let_follower_lag),
    Row(CRASH, "restart a follower while it is cut off", _restart_cut_off),
    Row(TORN_WRITE, "power off a minority in the middle of a write", _tear_minoritys_writes),
    Row(TORN_WRITE, "power off the leader in the middle of a write", _tear_leaders_write),
)
"""These need a leader with at least two followers."""


def failover_rows(context: RunContext) -> Iterator[Row]:
    if context.role.has(Has.LEADER):
        for kind, verb in LEADER_OUTAGES.items():
            yield Row(FAILOVER, f"{verb} the leader", partial(_take_leader_away, kind))


def default_rows(context: RunContext) -> Iterator[Row]:
    yield from failover_rows(context)
    if len(context.followers) > 1:
        yield from ROWS


def with_wrong_clocks(episode: Episode, context: RunContext) -> Episode:
    """Adds clock faults to an episode that begins by cutting off the leader. They cost a correct cluster nothing.

    The leader's clock goes back once it is cut off. Even so, a lease outlives its term in only one failover of three.
    Sometimes the successor's clock then jumps forward, when that has just taken over the timers of whatever expires."""
    cut, *rest = episode.steps
    has_clock_fault = any(fault.kind == "clock" for fault in episode.faults)
    if has_clock_fault or cut not in (context.leader_outage(), _isolate_leaders_minority(context)):
        return episode
    set_back = exact("clock", nodes=[context.leader], offset_s=SET_BACK_S)
    steps = [cut, set_back, *rest, *pending_heals(episode), Heal(set_back.id)]
    name = f"{episode.name}, with its clock set back"
    if context.rng.random() < FORWARD_SHARE:
        steps += [context.timing.served, exact("clock", nodes=[context.leader], offset_s=-SET_BACK_S), Sleep(FORWARD_S)]
        name += " and then its successor's forward"
    skewed = replace(episode, name=name, steps=tuple(steps))
    return skewed if context.allows(skewed) else episode
