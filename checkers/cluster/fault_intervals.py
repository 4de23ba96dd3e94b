"""Reconstructs when each fault was active, by pairing the nemesis's events by fault id.

A fault counts as active from the request to inject it until its healing is confirmed, or else until the run ends. A
fault that had no effect was never active.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.fault_effects import Effect, Effects, declared_effects, effects_of

HEAL: Final = "heal"
"""The nemesis event that heals all faults at the end of the main phase."""
NEVER_NS: Final = 1 << 62
"""The end of a period that does not end."""
_NOUNS: Final = {
    Effect.CHANGES_VERSION: "change of version",
    Effect.REPLACES_NODE: "replacement",
    Effect.LOSES_UNSYNCED_DATA: "power failure",
    Effect.STOPS_PROCESS: "restart",
    Effect.RESTARTS_PROCESS: "restart",
    Effect.PAUSES_PROCESS: "pause",
    Effect.CUTS_LINKS: "partition",
}
"""The first of these effects that a fault declares names it."""


@dataclass
class FaultInterval:
    """`begin` and `end` are the requests to inject and to heal a fault; `begun` and `ended` are their results."""

    id: str
    kind: str
    begin: Event | None = None
    begun: Event | None = None
    end: Event | None = None
    ended: Event | None = None
    healed: Event | None = None
    """The event that confirmed the healing: `ended`, or else the final heal."""
    recorded: list[Event] = field(default_factory=list)
    """All events of the fault, including those of earlier attempts to heal it."""

    @property
    def events(self) -> list[Event]:
        return [event for event in (self.begin, self.begun, self.end, self.ended) if event is not None]

    @property
    def effects(self) -> Effects:
        return effects_of(self.events[0]) if self.events else frozenset()

    @property
    def details(self) -> dict[str, Any]:
        """The fault's parameters. Those that the injection reported replace the requested ones."""
        values = (event.value for event in (self.begin, self.begun) if event is not None)
        return {name: item for value in values if isinstance(value, dict) for name, item in value.items()}

    def names(self, detail: str) -> list[str]:
        """Returns a parameter that lists nodes or links, such as "targets" or "cut"."""
        value = self.details.get(detail)
        return [*map(str, value)] if isinstance(value, list | tuple) else []

    @property
    def effective(self) -> bool:
        return self.begun is not None and self.begun.type is EventType.OK

    @property
    def lifted(self) -> bool:
        return self.healed is not None

    @property
    def uncertain(self) -> bool:
        """True if the harness failed or was killed during the injection, so that the effect is unknown."""
        return self.begun is None or self.begun.type is EventType.INFO

    @property
    def in_force(self) -> bool:
        return self.effective or self.uncertain

    @property
    def from_ns(self) -> int:
        return self.events[0].time if self.events else 0

    @property
    def confirmed_ns(self) -> int | None:
        """When the fault was confirmed to be in effect, or None if that remained uncertain."""
        return self.begun.time if self.begun is not None and self.effective else None

    @property
    def until_ns(self) -> int:
        """When healing was confirmed, or NEVER_NS."""
        return self.to_ns(NEVER_NS)

    @property
    def phrase(self) -> str:
        """Names the fault in a sentence, as in "the power failure at 18.1 s"."""
        if not self.id:
            return "the final restart"
        declared = declared_effects(self.events[0]) or ()
        noun = next((noun for effect, noun in _NOUNS.items() if effect in declared), f"{self.kind} fault")
        return f"the {noun} at {self.from_ns / 1e9:.1f} s"

    def to_ns(self, end_ns: int) -> int:
        """Returns when healing was confirmed, or `end_ns` if it never was."""
        return max(end_ns, self.from_ns) if self.healed is None else self.healed.time

    def surely_ns(self, end_ns: int) -> tuple[int, int]:
        """Returns when the fault was certainly active: from its confirmation to the request to heal it."""
        begun = self.begun.time if self.begun is not None and self.effective else self.from_ns
        return begun, self.to_ns(end_ns) if self.end is None else max(begun, self.end.time)

    def overlaps(self, begin_ns: int, end_ns: int) -> bool:
        """Returns True if the fault may have been active at any time in a period."""
        return self.in_force and self.from_ns <= end_ns and self.to_ns(begin_ns) >= begin_ns


F = TypeVar("F", bound=FaultInterval)


def fault_intervals(nemesis: Iterable[Event], interval: type[F]) -> list[F]:
    """Returns the faults in the order of their requests, as instances of `interval`."""
    faults: dict[str, F] = {}
    for event in nemesis:
        if event.fault is not None:
            _attach(faults.setdefault(event.fault, interval(event.fault, event.f)), event)
        elif event.f == HEAL and event.type is EventType.OK:
            for fault in faults.values():
                fault.healed = fault.healed or (event if fault.in_force else None)
    return list(faults.values())


def injected_faults(nemesis: Iterable[Event]) -> list[FaultInterval]:
    """Returns the faults that took effect, or may have, in the order in which their injections completed."""
    faults = [fault for fault in fault_intervals(nemesis, FaultInterval) if fault.begun and fault.in_force]
    return sorted(faults, key=lambda fault: fault.begun.index if fault.begun else 0)


def _attach(fault: FaultInterval, event: Event) -> None:
    fault.recorded.append(event)
    value = event.value if isinstance(event.value, dict) else {}
    ends = value.get("action") == "end" or (fault.begun is not None and "action" not in value)
    invoked = event.type is EventType.INVOKE
    setattr(fault, ("end" if invoked else "ended") if ends else ("begin" if invoked else "begun"), event)
    if ends and event.type is EventType.OK:
        fault.healed = event
