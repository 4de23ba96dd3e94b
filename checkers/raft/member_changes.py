"""The requests to change a cluster's members that a history records, and what follows from them.

A scenario records each request as a nemesis event of its own. A membership fault may list its requests in its evidence.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.effects import Effect, effects_of
from raftstorm.checkers.faults.fault_event import Action, FaultEvent

MEMBER_CHANGE: Final = "member-change"
"""The `f` of such an event. Its value has the `kind`, the `node`, and the node `via` which it was requested."""
REQUESTS: Final = "requests"
"""The evidence key of a list of `Change`s."""
BY_REQUEST: Final = "by_request"
"""The detail of a membership fault that changes nothing until it is healed. It lets its target be removed."""


class Standing(StrEnum):
    VOTER = "a voter"
    LEARNER = "a learner"
    OUT = "a non-member"


class ChangeKind(StrEnum):
    """The values are the names of a client's methods."""

    REMOVE = "remove_member"
    ADD = "add_member"
    ADD_LEARNER = "add_learner"
    PROMOTE = "promote_learner"


RESULTS: Final[Mapping[ChangeKind, tuple[Standing, ...]]] = {
    ChangeKind.REMOVE: (Standing.OUT,),
    ChangeKind.ADD: (Standing.VOTER, Standing.LEARNER),
    ChangeKind.ADD_LEARNER: (Standing.LEARNER, Standing.VOTER),
    ChangeKind.PROMOTE: (Standing.VOTER,),
}
"""The first is the intended one. Some systems add every node as a learner, and promote it by themselves."""


class Change(msgspec.Struct, eq=False):
    kind: ChangeKind
    node: str
    via: str
    outcome: EventType = EventType.INVOKE
    error: str = ""

    @property
    def is_done(self) -> bool:
        return self.outcome is not EventType.INVOKE

    @property
    def is_ok(self) -> bool:
        return self.outcome is EventType.OK

    @property
    def is_refused(self) -> bool:
        return self.outcome is EventType.FAIL


class Period(NamedTuple):
    """It lasts until the next one begins."""

    begin: int
    is_settled: bool
    """True if a change has been requested before, and none is in progress."""
    possible: Mapping[str, frozenset[Standing]]
    """For each node with an acknowledged change, its result and those of the changes whose outcome is unknown."""


def is_by_request(event: Event) -> bool:
    return isinstance(event.value, dict) and BY_REQUEST in event.value


def periods(nemesis: Sequence[Event], scenario_begins: Sequence[int] = ()) -> Iterator[Period]:
    """A change with an unknown outcome stays possible, but not beyond the end of its scenario."""
    pending, acknowledged, unknown, last_ns = list[object](), dict[str, ChangeKind](), list[Change](), 0
    for event in filter(_concerns_members, nemesis):
        if any(last_ns < begin_ns <= event.time for begin_ns in scenario_begins):
            acknowledged, unknown = {}, []
        last_ns, key = event.time, event.fault or event.value
        evidence = event.evidence if isinstance(event.evidence, dict) else {}
        if event.type is EventType.INVOKE:
            pending.append(key)
        elif _ends_change(event, evidence):
            pending = [each for each in pending if each != key]
        if event.fault and REQUESTS not in evidence:  # it may have requested anything
            acknowledged = {}
        for change in msgspec.convert(evidence.get(REQUESTS, []), list[Change]):
            if change.is_ok:
                acknowledged[change.node] = change.kind
            elif not change.is_refused:
                unknown.append(change)
        if FaultEvent.of(event).action is Action.END:  # a node may also have rejoined by itself
            acknowledged = {node: kind for node, kind in acknowledged.items() if kind is not ChangeKind.REMOVE}
        yield Period(event.time, not pending, _possible(acknowledged, unknown))


def _concerns_members(event: Event) -> bool:
    if not isinstance(event.value, dict) or (is_by_request(event) and FaultEvent.of(event).action is Action.BEGIN):
        return False
    return event.f == MEMBER_CHANGE or (event.fault is not None and Effect.CHANGES_MEMBERSHIP in effects_of(event))


def _ends_change(completion: Event, evidence: Mapping[str, object]) -> bool:
    """A fault may go on changing the members until it is healed, unless its injection has verified a list of them."""
    if completion.fault is None:
        return True
    if FaultEvent.of(completion).action is Action.END:
        return completion.type is EventType.OK
    return completion.type is EventType.FAIL or (completion.type is EventType.OK and "members" in evidence)


def _possible(acknowledged: Mapping[str, ChangeKind], unknown: Sequence[Change]) -> dict[str, frozenset[Standing]]:
    return {
        node: frozenset(RESULTS[kind]).union(*(RESULTS[each.kind] for each in unknown if each.node == node))
        for node, kind in acknowledged.items()
    }
