"""Reconstructs faults from nemesis events, pairing each injection with its healing by fault id.

A fault counts as active from the request to inject it until its healing is confirmed, or else until the run ends. A
fault that had no effect was never active.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import cycle
from typing import Any, Final

from raftstorm.checkers.events import NOTE, Event, EventType
from raftstorm.checkers.fault_coverage import idle_faults
from raftstorm.checkers.fault_effects import Effect, Effects, effects_of
from raftstorm.checkers.operation_text import fault_label
from raftstorm.results.storage.untrusted_values import mapping, plain, shorten

_COLOURED: Final = (Effect.CUTS_LINKS, Effect.STOPS_PROCESS, Effect.PAUSES_PROCESS, Effect.SKEWS_CLOCK)
"""A kind of fault with just one of these effects keeps its colour from report to report."""
COLOURS: Final = 8


@dataclass
class Fault:
    id: str
    kind: str
    variant: str = ""
    targets: str = ""
    begin: Event | None = None
    begun: Event | None = None
    end: Event | None = None
    ended: Event | None = None

    @property
    def effects(self) -> Effects:
        return effects_of(self.events[0]) if self.events else frozenset()

    @property
    def effective(self) -> bool:
        return self.begun is not None and self.begun.type is EventType.OK

    @property
    def is_idle(self) -> bool:
        """True if the fault was in effect on links that carried no traffic."""
        return bool(idle_faults(self.events))

    @property
    def lifted(self) -> bool:
        return self.ended is not None and self.ended.type is EventType.OK

    @property
    def uncertain(self) -> bool:
        """True if the harness failed or was killed during the injection, so that the effect is unknown."""
        return self.begun is None or self.begun.type is EventType.INFO

    @property
    def in_force(self) -> bool:
        return self.effective or self.uncertain

    @property
    def from_ns(self) -> int:
        event = self.begin or self.begun or self.end or self.ended
        return event.time if event is not None else 0

    def to_ns(self, end_ns: int) -> int:
        """Returns when healing was confirmed, or `end_ns` if it never was."""
        return self.ended.time if self.lifted and self.ended is not None else max(end_ns, self.from_ns)

    def surely_ns(self, end_ns: int) -> tuple[int, int]:
        """Returns the interval in which the fault was certainly active: from its confirmation to the request to heal
        it.
        """
        begun = self.begun.time if self.begun is not None and self.effective else self.from_ns
        return begun, self.to_ns(end_ns) if self.end is None else max(begun, self.end.time)

    @property
    def why_not(self) -> str:
        """The reason why the fault did not take effect."""
        return plain(self.begun.error or "", 300) if self.begun is not None and not self.effective else ""

    @property
    def events(self) -> list[Event]:
        return [event for event in (self.begin, self.begun, self.end, self.ended) if event is not None]

    @property
    def label(self) -> str:
        """The id as it is displayed."""
        return fault_label(self.id)

    @property
    def name(self) -> str:
        """A short label such as "#3 partition isolate-leader n2"."""
        return shorten(" ".join(part for part in (self.label, self.kind, self.variant, self.targets) if part), 60)


def pair(nemesis: Iterable[Event]) -> list[Fault]:
    """Pairs nemesis events into faults, in injection order.

    Events without a fault id, such as the final heal, are ignored.
    """
    faults: dict[str, Fault] = {}
    for event in nemesis:
        if event.fault is not None:
            fault = faults.setdefault(event.fault, Fault(plain(event.fault, 40), plain(event.f, 40)))
            _attach(fault, event)
    return list(faults.values())


def _attach(fault: Fault, event: Event) -> None:
    value = mapping(event.value)
    fault.variant = fault.variant or plain(value.get("variant") or "", 40)
    fault.targets = fault.targets or targets_text(value.get("groups") or value.get("targets"))
    ends = value.get("action") == "end" or (fault.begun is not None and "action" not in value)
    invoked = event.type is EventType.INVOKE
    setattr(fault, ("end" if invoked else "ended") if ends else ("begin" if invoked else "begun"), event)


def targets_text(targets: Any) -> str:
    """Formats targets as "n1 n2", "n1 n2 | n3 n4 n5" for a partition, or "n1: +200 ms" for a mapping."""
    if targets is None:
        return ""
    if isinstance(targets, dict):
        return ", ".join(f"{plain(name, 30)}: {targets_text(part)}" for name, part in targets.items())
    if isinstance(targets, list | tuple):
        nested = any(isinstance(part, list | tuple) for part in targets)
        return (" | " if nested else " ").join(targets_text(part) for part in targets)
    return plain(targets, 60)


def note_text(event: Event) -> str:
    """Describes a note or a load change that the user made during a live run."""
    value = mapping(event.value)
    if event.f == NOTE:
        return plain(value.get("text"), 2000)
    return load_text(value.get("per_second"))


def load_text(per_second: Any) -> str:
    if per_second is None:
        return "load is unlimited"
    rate = f"{per_second:g}" if isinstance(per_second, float) else plain(per_second, 20)
    return f"load is {rate} ops/s" if per_second else "load is paused"


def kind_colours(faults: Iterable[Fault]) -> dict[str, int]:
    """Maps the kinds of fault that occur to the indexes of their colours, starting with the fixed colours."""
    effects = {fault.kind: fault.effects for fault in sorted(faults, key=lambda fault: fault.kind)}
    colours = {}
    for index, effect in enumerate(_COLOURED):
        if kind := next((kind for kind in effects if effects[kind] == {effect}), None):
            colours[kind] = index
    others = [kind for kind in effects if kind not in colours]
    return colours | dict(zip(others, cycle(range(len(_COLOURED), COLOURS)), strict=False))
