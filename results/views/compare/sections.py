"""Builds the sections of a comparison, most important first. Identical values are omitted, except for metrics."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from difflib import SequenceMatcher
from typing import Any, Final, TypeVar

import msgspec

from raftstorm.checkers.events import NEMESIS, Event
from raftstorm.results.analysis.metrics import COSTS, THROUGHPUT, extract_metrics
from raftstorm.results.analysis.same_failure import failure_groups
from raftstorm.results.model.fault_intervals import Fault, pair
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import Recovery, StoredVerdict
from raftstorm.results.storage.untrusted_values import option, plain
from raftstorm.results.views.availability_text import FAILOVER_DEFINITION, RECOVERY, RECOVERY_DEFINITION, time_text
from raftstorm.results.views.compare.rows import NOTHING, Row, Tone, metric_row, text_row

_EVENTS: Final = msgspec.json.Decoder(Event)


# Loads the parts of a run that are compared.


@dataclass(frozen=True)
class ComparedRun:
    name: str
    run: RunInfo
    verdict: StoredVerdict
    faults: Sequence[Fault]
    """The faults in injection order."""

    @property
    def why(self) -> str:
        """The explanation of the run's failure, or an empty string."""
        return plain(self.verdict.causes[0].text, 1200) if self.verdict.causes else ""


def load_compared_run(folder: RunFolder) -> ComparedRun:
    return ComparedRun(folder.name, folder.info(), folder.stored_verdict(), pair(_nemesis(folder)))


def _nemesis(folder: RunFolder) -> Iterator[Event]:
    """Decodes only the nemesis events, since the history may be long or still growing."""
    mark = msgspec.json.encode(NEMESIS)
    try:
        with folder.history_path.open("rb") as file:
            for line in file:
                if mark in line:
                    try:
                        event = _EVENTS.decode(line)
                    except msgspec.MsgspecError:
                        continue
                    if event.process == NEMESIS:
                        yield event
    except FileNotFoundError:
        return
    except OSError as error:
        raise StoreError(f"{folder.history_path} cannot be read: {error.strerror}.") from error


Sides = tuple[ComparedRun, ComparedRun]
T = TypeVar("T")

_HEADINGS: Final = {
    "served": "availability",
    "per operation": "cost of each successful operation",
    "failover time": f"failover time ({FAILOVER_DEFINITION})",
    "first write after": f"recovery time ({RECOVERY_DEFINITION})",
}

Pair = tuple[Fault | None, Fault | None]


class Section(msgspec.Struct, frozen=True):
    title: str
    rows: tuple[Row, ...]

    @property
    def heading(self) -> str:
        """The section's display title.

        It is separate from `title`, which is part of the JSON output and must stay stable.
        """
        return _HEADINGS.get(self.title, self.title)


def compare(one: ComparedRun, other: ComparedRun) -> list[Section]:
    """Returns the sections that have rows."""
    sides = (one, other)
    sections = [
        Section("verdict", tuple(_verdicts(sides))),
        Section("options", tuple(_options(sides))),
        Section("versions", tuple(_versions(sides))),
        Section("served", tuple(_served(sides))),
        Section("latency", tuple(_latencies(sides))),
        Section("per operation", tuple(_costs(sides))),
        Section("failover time", tuple(_failover(sides))),
        Section("first write after", tuple(_recovery(sides))),
        Section("fault by fault", tuple(_faults(sides))),
    ]
    return [part for part in sections if part.rows]


def _both(sides: Sides, extract: Callable[[ComparedRun], T]) -> tuple[T, T]:
    return extract(sides[0]), extract(sides[1])


def _names(maps: tuple[Mapping[str, Any], Mapping[str, Any]]) -> list[str]:
    return [*dict.fromkeys([*maps[0], *maps[1]])]


def _verdicts(sides: Sides) -> Iterable[Row]:
    yield text_row("verdict", _both(sides, lambda side: plain(side.verdict.verdict or "not checked", 20)))
    yield from _differing("why", _both(sides, lambda side: side.why))
    found = _both(
        sides,
        lambda side: {
            f"{group.title}, {group.primary.workload or group.primary.checker}": group.text
            for group in failure_groups(side.run, side.verdict)
        },
    )
    for name in _names(found):
        yield text_row(name, (found[0].get(name, ""), found[1].get(name, "")))
    outcomes = _both(sides, _outcomes)
    if all(outcomes):
        for name in _names(outcomes):
            yield from _differing(name, (outcomes[0].get(name, ""), outcomes[1].get(name, "")))


def _outcomes(side: ComparedRun) -> dict[str, str]:
    return {plain(row.checker, 60): plain(row.outcome, 20) for row in side.verdict.checkers}


def _options(sides: Sides) -> Iterable[Row]:
    yield from _differing("seed", _both(sides, lambda side: option(side.run.seed)))
    yield from _differing_fields(_both(sides, lambda side: side.run.options), ignore=("seed", "name"))


def _versions(sides: Sides) -> Iterable[Row]:
    yield from _differing_fields(_both(sides, lambda side: side.run.tested), ignore=("raftstorm",))
    yield from _differing_fields(
        _both(sides, lambda side: {"raftstorm": side.run.version, "python": side.run.python, "engine": side.run.engine})
    )


def _differing_fields(maps: tuple[Mapping[str, Any], Mapping[str, Any]], ignore: Sequence[str] = ()) -> Iterable[Row]:
    for name in _names(maps):
        if name not in ignore:
            yield from _differing(plain(name, 60), (option(maps[0].get(name)), option(maps[1].get(name))))


def _differing(what: str, values: tuple[str, str]) -> Iterable[Row]:
    if values[0] != values[1]:
        yield text_row(what, values)


def _served(sides: Sides) -> Iterable[Row]:
    throughput = _both(sides, lambda side: extract_metrics(side.verdict).get(THROUGHPUT))
    if throughput != (None, None):
        yield metric_row("throughput", throughput, "ops/s", more_is_better=True)
    rows = _both(sides, lambda side: {plain(row.name, 40): row for row in side.verdict.availability.workloads})
    for name in _names(rows):
        yield metric_row(f"{name}: share", _values(rows, name, "share", 100), "%", more_is_better=True)
        yield metric_row(f"{name}: longest gap", _values(rows, name, "longest_gap_s"), "s")


def _latencies(sides: Sides) -> Iterable[Row]:
    rows = _both(sides, lambda side: {plain(row.name, 80): row for row in side.verdict.latencies})
    for name in _names(rows):
        for quantile in ("p50", "p99"):
            yield metric_row(f"{name}, {quantile}", _values(rows, name, f"{quantile}_ms"), "ms")


def _costs(sides: Sides) -> Iterable[Row]:
    one, other = _both(sides, lambda side: extract_metrics(side.verdict))
    for name in COSTS:
        if name in one or name in other:
            yield metric_row(name, (one.get(name), other.get(name)), "")


def _failover(sides: Sides) -> Iterable[Row]:
    one, other = _both(sides, lambda side: side.verdict.availability.failover_ms)
    if (one.p50, other.p50) != (None, None):
        yield metric_row("median", (one.p50, other.p50), "ms")
        yield metric_row("max", (one.max, other.max), "ms")


def _recovery(sides: Sides) -> Iterable[Row]:
    """Compares the median recovery time for each kind of fault."""
    rows = _both(
        sides, lambda side: {row.kind: row.first_write_ms for row in side.verdict.availability.recovery_by_kind}
    )
    for kind in _names(rows):
        yield metric_row(plain(kind, 40), _values(rows, kind, "p50"), "ms")


def _values(
    rows: tuple[Mapping[str, object], Mapping[str, object]], name: str, field: str, scale: float = 1
) -> tuple[float | None, float | None]:
    """Returns one field of the row `name` on each side, or None where that is missing."""
    one, other = (getattr(side[name], field) if name in side else None for side in rows)
    return None if one is None else one * scale, None if other is None else other * scale


def _faults(sides: Sides) -> Iterable[Row]:
    """Compares when each fault was active, and the recovery times after it."""
    active = _both(sides, lambda side: [fault for fault in side.faults if fault.in_force])
    recovery = _both(sides, lambda side: {row.fault: row for row in side.verdict.availability.recovery})
    for one, other in align_faults(*active):
        either = one or other
        assert either is not None
        began_s = None if one is None or other is None else (one.from_ns / 1e9, other.from_ns / 1e9)
        tone = Tone.OTHER if began_s is None else Tone.SAME
        yield Row(
            either.kind,
            _describe_fault(one, recovery[0]),
            _describe_fault(other, recovery[1]),
            tone=tone,
            began_s=began_s,
        )


def _describe_fault(fault: Fault | None, recovery: Mapping[str, Recovery]) -> str:
    """Formats a fault as "12.3–17.4 s, n3: first response 32 ms, first write 62 ms"."""
    if fault is None:
        return NOTHING
    until = f"–{fault.ended.time / 1e9:.1f} s" if fault.lifted and fault.ended is not None else " s on"
    row = recovery.get(fault.id, Recovery())
    times = [f"{title} {time_text(ms)}" for name, title in RECOVERY[:2] if (ms := getattr(row, name)) is not None]
    when = ", ".join(part for part in (f"{fault.from_ns / 1e9:.1f}{until}", fault.targets, fault.size) if part)
    return f"{when}: {', '.join(times)}" if times else when


def align_faults(one: Sequence[Fault], other: Sequence[Fault]) -> Iterator[Pair]:
    """Yields pairs of corresponding faults in order. A fault without a counterpart is paired with None."""
    one_kinds = [(fault.kind, fault.variant) for fault in one]
    other_kinds = [(fault.kind, fault.variant) for fault in other]
    matcher = SequenceMatcher(None, one_kinds, other_kinds, autojunk=False)
    one_end, other_end = 0, 0  # where the previous matching block ended
    for block in matcher.get_matching_blocks():
        yield from ((fault, None) for fault in one[one_end : block.a])
        yield from ((None, fault) for fault in other[other_end : block.b])
        one_end, other_end = block.a + block.size, block.b + block.size
        yield from zip(one[block.a : one_end], other[block.b : other_end], strict=True)
