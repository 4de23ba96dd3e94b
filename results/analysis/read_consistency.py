"""Extracts consistency levels and staleness from the read-consistency checker, for the report and the terminal."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import dropwhile
from typing import Final

from msgspec import Struct, field

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import READS
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.model.run_model import RunModel
from raftstorm.results.storage.stored_verdict import StoredVerdict, convert
from raftstorm.results.storage.untrusted_values import listing, plain

MARKS: Final = {"yes": "✓", "no": "✗", "unknown": "?"}


@dataclass(frozen=True)
class LevelRow:
    """The result for one consistency level, such as monotonic reads."""

    name: str
    holds: str
    """A key of MARKS."""
    promised: bool
    how: str
    why: str
    """Why the level was not reached, or empty."""
    jump: str
    """The event indexes of the counterexample, for links to the timeline."""

    @property
    def mark(self) -> str:
        return MARKS.get(self.holds, "?")


@dataclass(frozen=True)
class Bar:
    """A histogram bar. `share` is its length relative to the longest."""

    share: float
    label: str
    count: int


@dataclass(frozen=True)
class Explanation:
    """A titled explanation that links to the operations whose event indexes are in `jump`."""

    title: str
    text: str
    jump: str


@dataclass(frozen=True)
class Mode:
    """The consistency and staleness results for one read mode of one workload."""

    name: str
    verdict: str
    promised: Sequence[str]
    reached: Sequence[str]
    more: bool
    """True if the reads were more consistent than is guaranteed."""
    levels: Sequence[LevelRow]
    reads: int | None
    stale: int | None
    milliseconds: Mapping[str, float]
    versions: Mapping[str, float]
    """How stale the reads were, in time and in missed versions, by the name of the statistic."""
    bars: Sequence[Bar]
    worst: Sequence[Explanation]

    @property
    def stale_text(self) -> str:
        return "" if self.stale is None or self.reads is None else f"{self.stale:,} of {self.reads:,}"

    @property
    def stronger_level(self) -> str | None:
        """The strongest level that was reached, if it exceeds the guarantee and the stale reads do not contradict it.

        Levels are judged by values alone, whereas log indexes can prove a read stale that the values allow."""
        if not (self.more and self.reached) or (self.stale and self.reached[0] == "linearizable"):
            return None
        return self.reached[0]

    @property
    def missed(self) -> str:
        """The guaranteed levels that do not hold or, if there are none, those that are undecided."""
        violated = [row.name for row in self.levels if row.promised and row.holds == "no"]
        undecided = [row.name for row in self.levels if row.promised and row.holds == "unknown"]
        return ", ".join(violated or undecided or self.promised)

    @property
    def sentence(self) -> str:
        """Compares the levels that were reached with those that are guaranteed."""
        reached = ", ".join(self.reached) or "none"
        promised = ", ".join(self.promised)
        if not promised:
            return f"{reached} (no guarantee)"
        if self.verdict == Verdict.INVALID:
            return f"{reached} (missed the guarantee: {self.missed})"
        if self.verdict == Verdict.UNKNOWN:
            return f"{reached} (the guarantee is undecided: {self.missed})"
        return f"{reached} (stronger than the guarantee: {promised})" if self.more else f"{reached} (as guaranteed)"

    @property
    def explanations(self) -> Sequence[Explanation]:
        """Explains why levels were not reached. Levels that share a counterexample are listed together."""
        rows: dict[str, list[LevelRow]] = {}
        for level in self.levels:
            if level.why:
                rows.setdefault(level.why, []).append(level)
        return [Explanation(_violated_title(levels), why, levels[0].jump) for why, levels in rows.items()]


class _StoredLevel(Struct):
    level: str = ""
    holds: str = "unknown"
    how: str = ""
    why: str = ""
    operations: list[int] = []


class _StaleRead(Struct):
    text: str = ""
    operations: list[int] = []


class _Staleness(Struct):
    reads: int | None = None
    stale: int | None = None
    milliseconds: dict[str, float] = {}
    versions: dict[str, float] = {}
    histogram_ms: list[tuple[float | None, int]] = []
    operations: list[int] = []
    worst: _StaleRead | None = None
    most_versions: _StaleRead | None = None


class _StoredMode(Struct):
    mode: str = "no mode"
    verdict: str = ""
    promised: list[str] = []
    reached: list[str] = []
    more: bool = False
    levels: list[_StoredLevel] = []
    staleness: _Staleness = field(default_factory=_Staleness)


def _stored_modes(verdict: StoredVerdict) -> Iterator[tuple[str, _StoredMode]]:
    for result in verdict.checkers:
        if result.checker.rpartition(": ")[2] == "read-consistency":
            rows = convert(listing(result.details.get("modes")), list[_StoredMode])
            yield from ((plain(result.checker), row) for row in rows)


def modes(verdict: StoredVerdict) -> list[Mode]:
    """Returns all checked read modes, in the order of verdict.json."""
    return [_mode(checker, row) for checker, row in _stored_modes(verdict)]


def stale_reads(verdict: StoredVerdict, model: RunModel) -> set[int]:
    """Returns the event indexes of all reads that missed a write which had taken effect before they began.

    The checker has measured those of registers. Sets are examined only if the run has anomalies."""
    stale = {index for _, row in _stored_modes(verdict) for index in row.staleness.operations}
    for anomaly in verdict.anomalies:
        if anomaly.kind == "stale-read":
            stale |= {op.invoked for op in model.operations_at(anomaly.operations)[-1:] if op.f in READS}
    if verdict.anomalies:
        for key in model.set_keys:
            stale.update(_stale_set_reads(model.on_key(key)))
    return stale


def _stale_set_reads(operations: Sequence[Operation]) -> Iterator[int]:
    """Yields the reads of one set that lack an element which had been added before, and which nobody ever removed."""
    removed = {canonical(op.invoke.value) for op in operations if op.f == "remove"}
    done = [op for op in operations if op.outcome is EventType.OK]
    added_at = {canonical(op.invoke.value): op.returned for op in done if op.f == "add"}
    for read in done:
        if read.f in READS and isinstance(read.value, list):
            missing = added_at.keys() - removed - {*map(canonical, read.value)}
            if any(added_at[element] < read.invoked for element in missing):
                yield read.invoked


def _mode(checker: str, row: _StoredMode) -> Mode:
    staleness = row.staleness
    return Mode(
        name=f"{checker.removesuffix('read-consistency')}{plain(row.mode, 40)}",
        verdict=plain(row.verdict, 20),
        promised=[plain(level, 60) for level in row.promised],
        reached=[plain(level, 60) for level in row.reached],
        more=row.more,
        levels=[_level(level, row.promised) for level in row.levels],
        reads=staleness.reads,
        stale=staleness.stale,
        milliseconds=staleness.milliseconds,
        versions=staleness.versions,
        bars=_bars([(end, count) for end, count in staleness.histogram_ms if count >= 0]),
        worst=_worst(staleness),
    )


def _level(row: _StoredLevel, promised: Sequence[str]) -> LevelRow:
    return LevelRow(
        name=plain(row.level, 60),
        holds=plain(row.holds, 20),
        promised=row.level in promised,
        how=plain(row.how, 400),
        why=plain(row.why, 2000),
        jump=_jump(row.operations),
    )


def _jump(operations: Sequence[int]) -> str:
    return ",".join(map(str, operations))


def _worst(staleness: _Staleness) -> list[Explanation]:
    """Returns the stalest read by time and, if it is a different one, by versions."""
    other = staleness.most_versions if staleness.most_versions != staleness.worst else None
    rows = {"Longest": staleness.worst, "Most versions": other}
    return [Explanation(title, plain(row.text, 1000), _jump(row.operations)) for title, row in rows.items() if row]


def _violated_title(levels: Sequence[LevelRow]) -> str:
    violated = all(level.holds == "no" for level in levels)
    return f"{'Not' if violated else 'Possibly not'} {', '.join(level.name for level in levels)}"


def _bars(counts: Sequence[tuple[float | None, int]]) -> list[Bar]:
    """Draws buckets, given by their upper bound and count, from the first that is not empty."""
    highest = max((count for _, count in counts), default=0)
    shown = dropwhile(lambda bucket: not bucket[1], counts)
    return [Bar(count / highest, "more" if end is None else _milliseconds(end), count) for end, count in shown]


def _milliseconds(end: float) -> str:
    return f"≤{end / 1000:g} s" if end >= 1000 else f"≤{end:g} ms"
