"""`FaultEvent`, the typed form of an event of the nemesis. docs/internals/history-format.md has the stored form.

A history may have been written by hand or by another tool, so decoding never fails: what is missing or malformed reads
as empty.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.effects import Effects, effects_of

TRIGGERED_BY: Final = "triggered_by"
"""The field of a value that names the trigger whose action the fault is."""


class Action(StrEnum):
    BEGIN = "begin"
    SUSTAIN = "sustain"
    """Is recorded only if the control of a node is lost while the fault is active."""
    END = "end"
    HEAL_ALL = "heal"
    """Ends all faults, and belongs to none."""


_ACTIONS: Final = {action.value: action for action in Action}


class FaultEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The request for an action on a fault, if its `type` is INVOKE, and otherwise the result."""

    event: Event
    action: Action | None
    """None for other events, such as a note or the final restart."""
    attempt: str
    """The id that pairs a begin with its end: f3, and f3.2 for its retry. It is empty if there is no fault."""
    variant: str
    targets: tuple[str, ...]
    group: str | None
    """The replication group whose leader or followers were meant."""
    triggered_by: str | None
    details: Mapping[str, Any]
    """The whole value, for the parameters that only some kinds of fault have."""

    @staticmethod
    def of(event: Event) -> FaultEvent:
        value = event.value if isinstance(event.value, Mapping) else {}
        targets = value.get("targets")
        return FaultEvent(
            event=event,
            action=_ACTIONS.get(str(value.get("action"))),
            attempt=event.fault or "",
            variant=_text(value.get("variant")) or "",
            targets=tuple(map(str, targets)) if isinstance(targets, list | tuple) else (),
            group=_text(value.get("group")),
            triggered_by=_text(value.get(TRIGGERED_BY)),
            details=value,
        )

    @property
    def fault(self) -> str:
        """The id of the command, which all its attempts share."""
        return self.attempt.partition(".")[0]

    @property
    def kind(self) -> str:
        return self.event.f

    @property
    def type(self) -> EventType:
        return self.event.type

    @property
    def time(self) -> int:
        return self.event.time

    @property
    def effects(self) -> Effects:
        return effects_of(self.event)

    @property
    def confirms_injection(self) -> bool:
        return self.action is Action.BEGIN and self.type is EventType.OK

    @property
    def confirms_healing(self) -> bool:
        return self.action is Action.END and self.type is EventType.OK


def fault_events(nemesis: Iterable[Event], action: Action | None = None) -> list[FaultEvent]:
    """Decodes the events that belong to a fault: all of them, or those of one action."""
    decoded = (FaultEvent.of(event) for event in nemesis if event.fault is not None)
    return [each for each in decoded if action in (None, each.action)]


def _text(value: object) -> str | None:
    return value if isinstance(value, str) else None
