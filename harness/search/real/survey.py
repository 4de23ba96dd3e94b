"""The survey, with which a search begins: each plain fault once on every role, before any deeper episode.

It has the PLAIN_FAULTS, the user's own faults, and a stop of each caller while what it calls is unreachable. Each of
its episodes fills one `Cell` of a table (survey_results.py).
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import chain, zip_longest
from typing import Final, NamedTuple

from raftstorm.checkers.cluster.roles import Has
from raftstorm.harness.episodes.context import RunContext, exact, outage, single_fault
from raftstorm.harness.episodes.space import NO_ROLE, role_of_variant
from raftstorm.harness.episodes.table import Row
from raftstorm.harness.nemesis.commands import Heal, Inject
from raftstorm.harness.nemesis.program import Sleep, Steps, Until
from raftstorm.harness.nemesis.targets import ALL
from raftstorm.results.bugs.main_phase import Cell
from raftstorm.results.views.survey_table import ALL_NODES, ONE_NODE, THE_LEADER

FAMILY: Final = "plain fault"
FAULT_S: Final = 1.5
"""This is long enough to tell whether writes go on, and for a caller to queue some work."""


class PlainFault(NamedTuple):
    kind: str
    verb: str
    column: str
    needs: Has = Has.NOTHING
    hits_all: bool = False


PLAIN_FAULTS: Final = (
    PlainFault("partition", "isolate", "isolation"),
    # A surviving replica would make up for what one node has failed to sync.
    PlainFault("power", "power off", "power failure", Has.DATA, hits_all=True),
    PlainFault("kill", "kill", "kill"),
    PlainFault("terminate", "shut down", "graceful stop"),
    PlainFault("pause", "pause", "pause"),
)


def survey_rows(context: RunContext) -> list[Row]:
    """Returns the rows that the search may play, such that every role gets one fault before any gets its second."""
    by_role = []
    for role in context.roles.values():
        in_role = context.in_role(role)
        rows = [*_plain_rows(in_role), *_own_rows(in_role), *_caller_rows(in_role)]
        by_role.append([row for row in rows if context.allows(row.episode(context))])
    by_cell: dict[object, Row] = {}
    for row in chain.from_iterable(zip_longest(*by_role)):
        if row and row.cell:
            by_cell.setdefault(row.cell.key, row)
    return list(by_cell.values())


def _plain_rows(context: RunContext) -> Iterator[Row]:
    role, place = context.role, context.place
    for plain in PLAIN_FAULTS:
        if not role.has(plain.needs):
            continue
        target, victim = "", place if context.space.roles else "the server"
        if role.has(Has.SEVERAL_NODES):
            one = THE_LEADER if role.has(Has.LEADER) else ONE_NODE
            target = ALL_NODES if plain.hits_all and context.space.is_durable else one
            victim = f"{target} of {place}" if context.space.roles else target
        cell = Cell(place, plain.column, f"{plain.verb} {victim}", target=target)
        yield Row(FAMILY, cell.episode, partial(_plain_steps, plain.kind, target), role=role, cell=cell)


def _plain_steps(kind: str, target: str, context: RunContext) -> Steps:
    if target == THE_LEADER:
        return [context.leader_outage(kind), *context.failover()]
    if target == ALL_NODES:
        return [exact(kind, nodes=list(context.nodes)) if context.space.roles else Inject(kind, ALL), Sleep(FAULT_S)]
    steps: Steps = [outage(kind, context.rng.choice(context.nodes)), Sleep(FAULT_S)]
    return [*steps, context.timing.served] if target == ONE_NODE else steps


def _own_rows(context: RunContext) -> Iterator[Row]:
    space, role = context.space, context.role
    for kind in sorted(set(space.own_kinds).difference(space.staged_kinds)):
        if space.can_target(kind, role.name):
            scope = role.name if role.name in map(role_of_variant, space.kinds[kind].variants) else NO_ROLE
            cell = Cell(context.place, kind, f"inject {kind} in {scope}" if scope else f"inject {kind}")
            yield Row(FAMILY, cell.episode, partial(single_fault, kind, role=scope), role=role, cell=cell)


def _caller_rows(context: RunContext) -> Iterator[Row]:
    """Yields several ways to fill each cell, best first, because `--nemesis` may rule some of them out."""
    caller = context.role.name
    for called in context.role.calls:
        cut = exact("partition", links=[[caller, called], [called, caller]])
        for verb, kind in (("shut down", "terminate"), ("kill", "kill")):
            cell = Cell(caller, "stop during outage", f"{verb} {caller} while {called} is unreachable", called)
            for away in (cut, outage("kill", called), outage("terminate", called)):
                yield Row(FAMILY, cell.episode, partial(_stop_during, away, outage(kind, caller)), cell=cell)


def _stop_during(away: Inject, stop: Inject, context: RunContext) -> Steps:
    """The caller returns last, because it may be unable to start without what it calls."""
    settled = Until(timeout_s=context.timing.timeout_s)
    return [away, Sleep(FAULT_S), stop, Sleep(FAULT_S), settled, Heal(away.id), settled, Heal(stop.id)]
