"""Labels and colours for the faults of a run."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import cycle
from typing import Any, Final

from raftstorm.checkers.cluster.fault_intervals import FaultInterval, fault_intervals
from raftstorm.checkers.coverage.fault_coverage import idle_faults
from raftstorm.checkers.events import NOTE, Event
from raftstorm.checkers.fault_effects import Effect
from raftstorm.checkers.formatting.operation_text import fault_label
from raftstorm.results.storage.untrusted_values import mapping, plain, shorten

_COLOURED: Final = (Effect.CUTS_LINKS, Effect.STOPS_PROCESS, Effect.PAUSES_PROCESS, Effect.SKEWS_CLOCK)
"""A kind of fault with just one of these effects keeps its colour from report to report."""
COLOURS: Final = 8


@dataclass
class Fault(FaultInterval):
    """A fault whose texts are safe to display."""

    def __post_init__(self) -> None:
        self.id, self.kind = plain(self.id, 40), plain(self.kind, 40)

    @property
    def variant(self) -> str:
        return plain(self.details.get("variant") or "", 40)

    @property
    def targets(self) -> str:
        return targets_text(self.details.get("groups") or self.details.get("targets"))

    @property
    def is_idle(self) -> bool:
        """True if the fault was in effect on links that carried no traffic."""
        return bool(idle_faults(self.events))

    @property
    def why_not(self) -> str:
        """The reason why the fault did not take effect."""
        return plain(self.begun.error or "", 300) if self.begun is not None and not self.effective else ""

    @property
    def label(self) -> str:
        """The id as it is displayed."""
        return fault_label(self.id)

    @property
    def name(self) -> str:
        """A short label such as "#3 partition isolate-leader n2"."""
        doubt = "(never confirmed)" if self.uncertain else "(ended early)" if self.lapse else ""
        return shorten(" ".join(filter(None, (self.label, self.kind, self.variant, self.targets, doubt))), 400)

    def certain_period(self, end_ns: int) -> tuple[int, int]:
        """Returns the period that is drawn as a fact. It is empty for a fault that was never confirmed."""
        return self.surely_ns(end_ns) if self.effective else (self.from_ns, self.from_ns)


def pair(nemesis: Iterable[Event]) -> list[Fault]:
    """Pairs the nemesis's events into faults. `RunModel.faults` has more precise times, from operations and exits."""
    return fault_intervals(nemesis, Fault)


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
    others = [kind for kind in effects if kind not in colours]  # they take the remaining colours in turn
    return colours | dict(zip(others, cycle(range(len(_COLOURED), COLOURS)), strict=False))
