"""The episodes that change the members.

Otherwise that fault would have one row in one family, among twenty families about partitions, pauses and crashes.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from raftstorm.checkers.faults.effects import Effect
from raftstorm.harness.episodes.context import RunContext, exact
from raftstorm.harness.episodes.space import effects_of_kind
from raftstorm.harness.episodes.table import Row
from raftstorm.harness.nemesis.commands import Heal
from raftstorm.harness.nemesis.program import Sleep, Steps
from raftstorm.harness.nemesis.targets import ALL, LEADER


def _remove(kind: str, node: str, context: RunContext) -> Steps:
    return [exact(kind, nodes=[node]), context.timing.served, *context.missed_writes()]


def _fail_over_without(kind: str, context: RunContext) -> Steps:
    away = context.leader_outage()
    return [
        exact(kind, nodes=[context.any_follower()]),
        away,
        Sleep(context.timing.outage_s),
        Heal(away.id),
        context.timing.served,
    ]


def _restart_without(kind: str, context: RunContext) -> Steps:
    """The members must find the change on their disks. The removed node may have exited, so it is left alone."""
    crash = context.variant("kill", ALL)
    return [exact(kind, nodes=[context.any_follower()]), crash, Heal(crash.id), context.timing.served]


def member_rows(context: RunContext) -> Iterator[Row]:
    for name, kind in context.space.kinds.items() if context.followers else ():
        if effects_of_kind(kind) == {Effect.CHANGES_MEMBERSHIP} and name not in context.space.own_kinds:
            yield Row("change of members", "remove the leader and add it again", partial(_remove, name, LEADER))
            follower = partial(_remove, name, context.followers[0])
            yield Row("change of members", "remove a follower and add it again", follower)
            family = "change of members with a failover"
            yield Row(family, "remove a follower and isolate the leader", partial(_fail_over_without, name))
            family = "change of members with a crash"
            yield Row(family, "remove a follower and restart the other nodes", partial(_restart_without, name))
