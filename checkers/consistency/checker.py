"""The read-consistency checker, which compares the levels that each read mode achieves with its guarantees."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from raftstorm.checkers.checker import Budget, OutOfTime, Recording
from raftstorm.checkers.consistency.grade import Grades, grade, restart_indexes, successful_reads
from raftstorm.checkers.consistency.levels import WEAKER, Level, LevelResult, strongest
from raftstorm.checkers.consistency.staleness import ReportedIndexes, reported_indexes, stale_reads, statistics, summary
from raftstorm.checkers.faults.effects import Effect, declaration_advice, declared_effects, effects_of
from raftstorm.checkers.history import History
from raftstorm.checkers.operations.selection import tally
from raftstorm.checkers.verdict import Anomaly, Result, Verdict, merge

Guarantees = Mapping[str | None, Collection[Level]]
"""The levels guaranteed by each read mode. The key None stands for reads without a mode."""

_ANSWERS: Final = {True: "yes", False: "no", None: "unknown"}


@dataclass(frozen=True)
class ModeResult:
    """The consistency levels that one read mode achieved or violated."""

    name: str | None
    guaranteed: Sequence[Level]
    grades: Grades
    staleness: Mapping[str, Any] | None
    """Staleness statistics, or None if they timed out or could not be measured."""

    @property
    def reached(self) -> list[Level]:
        return strongest([level for level, finding in self.grades.findings.items() if finding.holds])

    @property
    def verdict(self) -> Verdict:
        """The mode's verdict. Undecided eventual consistency does not make it unknown."""
        held = [self.grades.findings[level].holds for level in self.guaranteed]
        if False in held:
            return Verdict.INVALID
        undecided = [
            level for level in self.guaranteed if level is not Level.EVENTUAL and self._finding(level).holds is None
        ]
        return Verdict.UNKNOWN if undecided else Verdict.VALID

    @property
    def exceeds_guarantees(self) -> bool:
        """True if the mode achieved a level beyond its guarantees."""
        granted = {*self.guaranteed, *(weaker for level in self.guaranteed for weaker in WEAKER[level])}
        return any(finding.holds for level, finding in self.grades.findings.items() if level not in granted)

    def _finding(self, level: Level) -> LevelResult:
        return self.grades.findings[level]

    def violations(self) -> list[Anomaly]:
        """Returns the distinct anomalies that violate the guaranteed levels."""
        found = [
            a
            for level in self.guaranteed
            if self._finding(level).holds is False
            for a in self._finding(level).anomalies
        ]
        return list({id(anomaly): anomaly for anomaly in found}.values())

    def unknown_reasons(self) -> list[str]:
        return [
            f"whether {self.name or 'the'} reads satisfy {level.value} is unknown: {self._finding(level).how}"
            for level in self.guaranteed
            if level is not Level.EVENTUAL and self._finding(level).holds is None
        ]

    def summary(self) -> str:
        """Returns a one-line summary of the levels achieved, such as 'stale: monotonic reads, eventual'."""
        return f"{self.name or 'reads'}: {', '.join(level.value for level in self.reached) or 'none'}"

    def row(self) -> dict[str, Any]:
        """Returns the mode's results as a JSON object."""
        return {
            "mode": self.name,
            "promised": [level.value for level in self.guaranteed],
            "reached": [level.value for level in self.reached],
            "verdict": self.verdict.value,
            "more": self.exceeds_guarantees,
            "levels": [_level_row(level, finding) for level, finding in self.grades.findings.items()],
            "staleness": self.staleness,
        }


def _level_row(level: Level, finding: LevelResult) -> dict[str, Any]:
    row: dict[str, Any] = {"level": level.value, "holds": _ANSWERS[finding.holds], "how": finding.how}
    if finding.anomalies:
        first = finding.anomalies[0]
        row |= {"why": first.text, "key": first.key, "operations": list(first.operations)}
    return row


@dataclass(frozen=True)
class ReadConsistency:
    """Grades every read mode and measures its staleness. A mode without guarantees is never invalid."""

    guaranteed: Guarantees = field(default_factory=dict)
    initial: Any = None
    name: str = "read-consistency"

    def check(self, recording: Recording, budget: Budget) -> Result:
        history = recording.history
        indexes = reported_indexes(history.operations)
        modes = [self._mode(history, mode, indexes, budget) for mode in _modes(history)]
        verdict = merge(mode.verdict for mode in modes)
        warnings = _restart_warnings(history, modes)
        return Result(
            checker=self.name,
            verdict=verdict,
            anomalies=[anomaly for mode in modes for anomaly in mode.violations()],
            reason="; ".join(why for mode in modes for why in mode.unknown_reasons())
            if verdict is Verdict.UNKNOWN
            else None,
            algorithm=f"the levels reached ({'; '.join(mode.summary() for mode in modes)})" if modes else None,
            operations=len(successful_reads(history.operations)),
            details={"modes": [mode.row() for mode in modes], **({"warnings": warnings} if warnings else {})},
        )

    def _mode(self, history: History, mode: str | None, indexes: ReportedIndexes, budget: Budget) -> ModeResult:
        grades = grade(history, mode, self.initial, restart_indexes(history), budget)
        guarantees = self.guaranteed.get(mode, ())
        guaranteed = [level for level in Level if level in guarantees]
        return ModeResult(mode, guaranteed, grades, _staleness(grades, indexes, budget))


def _restart_warnings(history: History, modes: Sequence[ModeResult]) -> list[str]:
    """Names the faults that weakened the check of a guarantee: a server may go back in time when it restarts."""
    per_server = (Level.MONOTONIC_WRITES, Level.WRITES_FOLLOW_READS)
    if not any(level in mode.guaranteed for mode in modes for level in per_server):
        return []
    restarting = (event for event in history.nemesis if Effect.RESTARTS_PROCESS in effects_of(event))
    advice = {
        event.f: declaration_advice(event.f)
        if declared_effects(event) is None
        else f"To check them, run without {event.f} faults."
        for event in restarting
    }
    return [
        f"Monotonic writes and writes follow reads were not checked across reads made during {kind} faults, because "
        f"the server may have restarted in between. {remedy}"
        for kind, remedy in advice.items()
    ]


def _modes(history: History) -> list[str | None]:
    """Returns the modes of all successful reads, in the order of their first occurrence."""
    return list(tally(successful_reads(history.operations), lambda op: op.invoke.read))


def _staleness(grades: Grades, indexes: ReportedIndexes, budget: Budget) -> dict[str, Any] | None:
    if grades.sources is None:
        return None
    measured = grades.sources.known_count()
    if grades.findings[Level.LINEARIZABLE].holds and not indexes.events:  # only a log index could show staleness then
        return statistics([], measured)
    reads_from = grades.sources.reads_from
    try:
        return summary(reads_from, stale_reads(reads_from, indexes, budget), measured)
    except OutOfTime:
        return None
