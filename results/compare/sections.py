"""The parts of a comparison, the most telling first. What both runs have in common is left out, except for figures."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, TypeVar

import msgspec

from raftstorm.results.availability import RECOVERY, availability, time_text
from raftstorm.results.compare.compared_run import Side
from raftstorm.results.compare.fault_alignment import aligned
from raftstorm.results.compare.rows import NOTHING, Row, Tone, figure, text
from raftstorm.results.failure import failures
from raftstorm.results.metrics import THROUGHPUT, figures
from raftstorm.results.report.faults import Fault
from raftstorm.results.report.formatting import outcome
from raftstorm.results.report.untrusted_values import mapping, mappings, number, option, plain

Sides = tuple[Side, Side]
TOLD = TypeVar("TOLD")


class Part(msgspec.Struct, frozen=True):
    title: str
    rows: tuple[Row, ...]

    @property
    def heading(self) -> str:
        """The title for display. `title` itself is part of the JSON output and cannot change."""
        return "recovery time after" if self.title == "first write after" else self.title


def compare(one: Side, other: Side) -> list[Part]:
    """Parts without rows are left out."""
    sides = (one, other)
    parts = [
        Part("verdict", tuple(_verdicts(sides))),
        Part("options", tuple(_options(sides))),
        Part("versions", tuple(_versions(sides))),
        Part("served", tuple(_served(sides))),
        Part("latency", tuple(_latencies(sides))),
        Part("failover time", tuple(_failover(sides))),
        Part("first write after", tuple(_recovery(sides))),
        Part("fault by fault", tuple(_faults(sides))),
    ]
    return [part for part in parts if part.rows]


def _both(sides: Sides, told: Callable[[Side], TOLD]) -> tuple[TOLD, TOLD]:
    return told(sides[0]), told(sides[1])


def _names(maps: tuple[Mapping[str, Any], Mapping[str, Any]]) -> list[str]:
    return [*dict.fromkeys([*maps[0], *maps[1]])]


def _verdicts(sides: Sides) -> Iterable[Row]:
    yield text("verdict", _both(sides, lambda side: plain(side.verdict.get("verdict") or "not judged", 20)))
    yield from _differing(
        "why", _both(sides, lambda side: plain(mapping(side.verdict.get("cause")).get("text") or "", 1200))
    )
    found = _both(sides, lambda side: {str(failure): told for failure, told in failures(side.run, side.verdict)})
    for name in _names(found):
        yield text(name, (found[0].get(name, ""), found[1].get(name, "")))
    judged = _both(sides, _judged)
    for name in _names(judged) if all(judged) else ():
        yield from _differing(name, (judged[0].get(name, ""), judged[1].get(name, "")))


def _judged(side: Side) -> dict[str, str]:
    rows = mappings(side.verdict.get("checkers"))
    return {plain(row.get("checker"), 60): outcome(row) for row in rows}


def _options(sides: Sides) -> Iterable[Row]:
    yield from _differing("seed", _both(sides, lambda side: option(side.run.get("seed"))))
    yield from _members(_both(sides, lambda side: mapping(side.run.get("options"))), leaving=("seed", "name"))


def _versions(sides: Sides) -> Iterable[Row]:
    yield from _members(_both(sides, lambda side: mapping(side.run.get("tested"))), leaving=("raftstorm",))
    written_by = {"version": "raftstorm", "python": "python", "engine": "engine"}
    yield from _members(_both(sides, lambda side: {title: side.run.get(name) for name, title in written_by.items()}))


def _members(maps: tuple[Mapping[str, Any], Mapping[str, Any]], leaving: Sequence[str] = ()) -> Iterable[Row]:
    for name in _names(maps):
        if name not in leaving:
            yield from _differing(plain(name, 60), (option(maps[0].get(name)), option(maps[1].get(name))))


def _differing(what: str, told: tuple[str, str]) -> Iterable[Row]:
    if told[0] != told[1]:
        yield text(what, told)


def _served(sides: Sides) -> Iterable[Row]:
    throughput = _both(sides, lambda side: figures(side.verdict).get(THROUGHPUT))
    if throughput != (None, None):
        yield figure("throughput", throughput, "answers/s", more_is_better=True)
    rows = _both(sides, lambda side: _by(availability(side.verdict).get("workloads"), "name"))
    for name in _names(rows):
        yield figure(f"{name}: share", _values(rows, name, "share", 100), "%", more_is_better=True)
        yield figure(f"{name}: longest gap", _values(rows, name, "longest_gap_s"), "s")


def _latencies(sides: Sides) -> Iterable[Row]:
    rows = _both(sides, lambda side: _by(side.verdict.get("latencies"), "f", "read"))
    for name in _names(rows):
        for quantile in ("p50", "p99"):
            yield figure(f"{name}, {quantile}", _values(rows, name, f"{quantile}_ms"), "ms")


def _failover(sides: Sides) -> Iterable[Row]:
    summaries = _both(sides, lambda side: mapping(availability(side.verdict).get("failover_ms")))
    for label, key in (("median", "p50"), ("max", "max")) if any(summaries) else ():
        yield figure(
            f"leader lost to first write, {label}", (number(summaries[0].get(key)), number(summaries[1].get(key))), "ms"
        )


def _recovery(sides: Sides) -> Iterable[Row]:
    """The median for each kind of fault."""

    def medians(side: Side) -> dict[str, Mapping[str, Any]]:
        kinds = _by(availability(side.verdict).get("recovery_by_kind"), "kind")
        return {kind: mapping(row.get("first_write_ms")) for kind, row in kinds.items()}

    rows = _both(sides, medians)
    for kind in _names(rows):
        yield figure(kind, _values(rows, kind, "p50"), "ms")


Rows = dict[str, Mapping[str, Any]]


def _by(rows: Any, *names: str) -> Rows:
    """By one member, or by several."""
    return {" ".join(plain(row[name], 40) for name in names if row.get(name)): row for row in mappings(rows)}


def _values(rows: tuple[Rows, Rows], name: str, member: str, scale: float = 1) -> tuple[float | None, float | None]:
    one, other = (number(side.get(name, {}).get(member)) for side in rows)
    return None if one is None else one * scale, None if other is None else other * scale


def _faults(sides: Sides) -> Iterable[Row]:
    """When each was in force, and how soon after its end there were answers again."""
    in_force = _both(sides, lambda side: [fault for fault in side.faults if fault.in_force])
    recovered = _both(sides, lambda side: _by(availability(side.verdict).get("recovery"), "fault"))
    for one, other in aligned(*in_force):
        known = one or other
        assert known is not None
        began_s = None if one is None or other is None else (one.from_ns / 1e9, other.from_ns / 1e9)
        tone = Tone.OTHER if began_s is None else Tone.SAME
        what = f"{known.kind} {known.variant}".strip()
        yield Row(what, _told(one, recovered[0]), _told(other, recovered[1]), tone=tone, began_s=began_s)


def _told(fault: Fault | None, recovered: Rows) -> str:
    """12.3–17.4 s, n3: first answer 32 ms, first write 62 ms"""
    if fault is None:
        return NOTHING
    until = f"–{fault.ended.time / 1e9:.1f} s" if fault.lifted and fault.ended is not None else " s on"
    row = recovered.get(fault.id, {})
    times = [f"{title} {time_text(row[name])}" for name, title in RECOVERY[:2] if row.get(name) is not None]
    when = ", ".join(part for part in (f"{fault.from_ns / 1e9:.1f}{until}", fault.targets) if part)
    return f"{when}: {', '.join(times)}" if times else when
