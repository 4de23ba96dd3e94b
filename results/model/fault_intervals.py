"""Labels and colours for the faults of a run."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import cycle
from typing import Any, Final

from raftstorm.checkers.cluster.fault_intervals import FaultInterval, fault_intervals
from raftstorm.checkers.coverage.fault_coverage import idle_faults
from raftstorm.checkers.events import NOTE, Event
from raftstorm.checkers.faults.effects import CHILD, SILENT, Effect
from raftstorm.checkers.formatting.operation_text import fault_label
from raftstorm.results.storage.untrusted_values import listing, mapping, number, plain, shorten

_COLOURED: Final = (Effect.CUTS_LINKS, Effect.STOPS_PROCESS, Effect.PAUSES_PROCESS, Effect.SKEWS_CLOCK)
"""A kind of fault with just one of these effects keeps its colour from report to report."""
COLOURS: Final = 8
_MANNERS: Final = {"clogged": "held", "torn": "torn write", CHILD: "child process", SILENT: "silent"}
_SIZES: Final = {
    "offset_s": "{:+g} s",
    "step_s": "{ms:+g} ms",
    "period_s": "every {ms:g} ms",
    "every_s": "every {ms:g} ms",
    "delay_s": "delay {ms:g} ms",
    "jitter_s": "jitter {ms:g} ms",
    "sync_s": "{ms:g} ms per sync",
    "bytes_per_s": "{:,.0f} bytes/s",
    "connection": "connection {:g} held",
    "slow": "reorder {percent:.3g}%",
    **{name: name + " {percent:.3g}%" for name in ("loss", "duplicate", "corrupt", "probability", "share")},
}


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
        return place_text(self.details)

    @property
    def size(self) -> str:
        return size_text(self.details)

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
        """A short label such as "#3 clock n2 +500 s"."""
        doubt = "(never confirmed)" if self.uncertain else "(ended early)" if self.lapse else ""
        return shorten(" ".join(filter(None, (self.label, self.kind, self.targets, self.size, doubt))), 400)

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


def place_text(details: Mapping[str, Any]) -> str:
    """Names the nodes, groups or links of a fault."""
    links = [plain(link, 120) for link in listing(details.get("links"))]
    if len(links) > 4:
        common = set.intersection(*(set(link.split("->")) for link in links))
        return f"{len(links)} links of {targets_text(sorted(common) or details.get('targets'))}"
    return ", ".join(links) or targets_text(details.get("groups") or details.get("targets"))


def size_text(details: Mapping[str, Any]) -> str:
    """Says how a fault acts and how strongly, as in "+500 s" or "delay 200 ms, loss 30%"."""
    parts = [plain(details.get("shape") or "", 40).replace("-", " ")]
    for name, template in _SIZES.items():
        if value := number(details.get(name)):
            parts.append(template.format(value, ms=value * 1000, percent=value * 100))
    parts += [text for name, text in _MANNERS.items() if details.get(name)]
    cut = {tuple(str(link).split("->")) for link in listing(details.get("cut"))}
    if any(link[::-1] not in cut for link in cut):
        parts.append("one way")
    return ", ".join(filter(None, parts))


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
