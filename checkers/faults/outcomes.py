"""What an injection did, if that was not what was planned.

The invocation of a fault records the plan. Its completion and its healing record what was done, so that readers of a
history need no special case:

    what was done                        completion   its kind, targets and effects
    nothing                              fail         those of the plan
    one kind of fault, verifiably        ok           those of that fault, such as a power failure that tore nothing
    something unverified, or a mixture   info         those of the plan, without the nodes that were left alone
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.effects import Effect

NO_EFFECT: Final = "no-effect"
DEVIATION: Final = "deviation"
"""The field of a completion's value that holds its `Deviation`."""
OBSTACLE: Final = "obstacle"
"""The evidence key for why the final restart killed a node instead of cutting its power."""
DISK_UNUSED: Final = "disk_unused"
"""The evidence key of a node that lost power, but had written nothing to its faulty disk."""
UNSEEN: Final = "unseen"
"""The evidence key of a node whose clock was set during a pause, and whose server was not seen to run with it."""
_COMMON_FIELDS: Final = ("action", "variant", "group", "semantics", "triggered_by")
"""The fields of a value that are not parameters of one kind of fault."""


class Done(StrEnum):
    """What an injection did to one node. The last three are those kinds of fault, without any parameter."""

    NOTHING = "nothing"
    UNKNOWN = "unknown"
    PLANNED = "planned"
    KILL = "kill"
    TERMINATE = "terminate"
    POWER = "power"


class Obstacle(StrEnum):
    """A property of the system that keeps a fault from working."""

    NO_CHILD = "no-child"
    NO_CONNECTION = "no-connection"
    NOTHING_WRITTEN = "nothing-written"
    UNSUPPORTED = "unsupported"

    @property
    def text(self) -> str:
        return {
            Obstacle.NO_CHILD: "its server has no child process",
            Obstacle.NO_CONNECTION: "there was no connection",
            Obstacle.NOTHING_WRITTEN: "the server has written nothing to its volumes",
            Obstacle.UNSUPPORTED: "the system does not support it",
        }[self]


class Outcome(NamedTuple):
    """The fields of an event that say what was done."""

    type: EventType
    f: str
    value: dict[str, Any]
    effects: list[str] | None


class Deviation(msgspec.Struct, frozen=True, omit_defaults=True):
    """How an injection differed from its plan."""

    planned: str
    """The kind of fault that was requested."""
    reason: str
    done: dict[str, Done]
    obstacles: dict[str, Obstacle] = {}
    """By node, or by link as in "n1->n2"."""

    def outcome(self, plan: Mapping[str, Any], effects: list[str] | None) -> Outcome:
        """Returns the completion of a request that had this value and these effects."""
        affected = {node: done for node, done in self.done.items() if done is not Done.NOTHING}
        kinds = {self.planned if done is Done.PLANNED else str(done) for done in affected.values()}
        record = {DEVIATION: msgspec.to_builtins(self)}
        if not affected:
            return Outcome(EventType.FAIL, self.planned, {**plan, **record}, effects)
        if len(kinds) > 1 or Done.UNKNOWN in kinds:
            targets = [node for node in plan["targets"] if self.done.get(node) is not Done.NOTHING]
            return Outcome(EventType.INFO, self.planned, {**plan, "targets": targets, **record}, effects)
        [kind] = kinds
        if Done.PLANNED not in affected.values():
            plan = {name: plan[name] for name in _COMMON_FIELDS if name in plan}
            effects = [Effect.LOSES_UNSYNCED_DATA.value] if kind == Done.POWER else []
            effects.append(Effect.STOPS_PROCESS.value)
        # The planned variant, such as "torn-majority", no longer describes the fault.
        value = {**plan, "kind": kind, "variant": "exact", "targets": [*affected], **record}
        return Outcome(EventType.OK, kind, value, effects)


def deviation_of(event: Event | None) -> Deviation | None:
    """Returns the deviation that the completion of an injection records, if any."""
    if event is None or not isinstance(event.value, dict):
        return None
    try:
        return msgspec.convert(event.value[DEVIATION], Deviation)
    except (KeyError, msgspec.ValidationError):
        return None


def was_unseen(event: Event) -> bool:
    """Returns True for the end of a clock fault that none of its targets has run with."""
    if event.fault is None or not isinstance(event.evidence, dict) or not event.evidence:
        return False
    return all(isinstance(of_node, dict) and of_node.get(UNSEEN) for of_node in event.evidence.values())
