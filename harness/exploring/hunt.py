"""The hunt: for each bug of the catalogue, run after run until it is found, with the same settings for all. The last
run is for the node without bugs, in which nothing may be found.

One line is kept for each run (`HuntEntry`), so a hunt can be stopped at any moment and continues with the next seed.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.batch.runner import Pool
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.exploring.search_store import FORMAT, Lines, check_format
from raftstorm.harness.exploring.trial import Finding, Outcome, Trial
from raftstorm.harness.run.config.experiment import Experiment


class HuntSettings(msgspec.Struct, kw_only=True, frozen=True, tag="hunting"):
    """The first line: what all bugs have in common. `options`: of the experiment."""

    options: dict[str, Any]
    first_seed: int
    version: str
    format: int = 0

    def as_kept(self, kept: HuntSettings, words: Collection[str]) -> HuntSettings:
        """With the names that a kept hunt has, for options that were given in words such as "all": these may mean more
        by now."""
        names = {option: kept.options[option] for option in words if option in kept.options}
        return msgspec.structs.replace(self, options=self.options | names)

    def same_as(self, other: HuntSettings) -> bool:
        """An option that one of them does not know had its default value there. So another version can continue a
        hunt."""
        return self._whole() == other._whole()

    def _whole(self) -> HuntSettings:
        defaults = msgspec.json.decode(msgspec.json.encode(Experiment()))
        return msgspec.structs.replace(self, options=defaults | self.options, version="", format=0)


class HuntEntry(msgspec.Struct, kw_only=True, frozen=True, tag="run"):
    bug: str | None
    """None: the node without bugs."""
    wall_s: float
    """The time spent on this bug so far, in all sessions."""
    outcome: Outcome


@dataclass
class BugResult:
    """The results for one bug."""

    bug: str | None
    runs: int = 0
    unknown: int = 0
    virtual_s: float = 0.0
    cpu_s: float = 0.0
    wall_s: float = 0.0
    found: Outcome | None = None
    """The first finding."""
    numbers: set[int] = field(default_factory=set)
    """The numbers of the finished runs."""

    def add(self, step: HuntEntry) -> None:
        outcome = step.outcome
        self.runs += 1
        self.unknown += outcome.verdict is Verdict.UNKNOWN
        self.virtual_s += outcome.virtual_s
        self.cpu_s += outcome.cpu_s
        self.wall_s = max(self.wall_s, step.wall_s)
        self.numbers.add(outcome.number)
        if self.found is None and outcome.verdict is Verdict.INVALID:
            self.found = outcome

    @property
    def findings(self) -> Sequence[Finding]:
        return self.found.findings if self.found else ()


class HuntStore:
    """The file of a hunt. `rows`: the results for each bug so far. `hunting`: what it was begun with."""

    def __init__(self, path: Path, hunting: HuntSettings, words: Collection[str] = ()) -> None:
        """Continues with what the file holds. `words`: options that were given in words. Raises BadInput if the file
        belongs to another hunt, and CannotRun if it cannot be written."""
        self.hunting = hunting
        self._lines = Lines(path)
        self.rows: dict[str | None, BugResult] = {}
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise CannotRun(f"{path.parent} cannot be created: {error.strerror}.") from error
        self._lines.mend()
        self._read(path, words)

    def _read(self, path: Path, words: Collection[str]) -> None:
        check_format(f"The hunt {path}", next(self._lines.read(dict[str, Any]), {}))
        read = self._lines.read(HuntSettings | HuntEntry)  # type: ignore[arg-type]
        head = next(read, None)
        if isinstance(head, HuntSettings):
            self.hunting = self.hunting.as_kept(head, words)
        if head is None:
            self._lines.add(msgspec.structs.replace(self.hunting, format=FORMAT))
        elif not (isinstance(head, HuntSettings) and head.same_as(self.hunting)):
            raise BadInput(
                f"{path} holds a hunt with other settings: choose another file by --store, or start again by --fresh."
            )
        for line in read:
            if isinstance(line, HuntEntry):
                self.row(line.bug).add(line)

    def row(self, bug: str | None) -> BugResult:
        return self.rows.setdefault(bug, BugResult(bug))

    def add(self, step: HuntEntry) -> None:
        self._lines.add(step)
        self.row(step.bug).add(step)


@dataclass(frozen=True)
class Hunt:
    """`experiment`: without its seed and bug. `stops`: whether the user wants it to end. `now_s`: a clock, seconds."""

    experiment: Experiment
    first_seed: int
    record: HuntStore
    seconds_per_bug: float
    now_s: Callable[[], float]
    stops: Callable[[], bool]
    runs_per_bug: int | None = None

    def is_over(self, row: BugResult) -> bool:
        """Found, or given up."""
        return (
            row.found is not None
            or row.wall_s >= self.seconds_per_bug
            or (self.runs_per_bug is not None and row.runs >= self.runs_per_bug)
        )

    def hunt(self, bugs: Sequence[str | None], pool: Pool, tick: Callable[[BugResult], object]) -> Iterator[BugResult]:
        """Each bug's row as soon as it is complete, including those of earlier sessions."""
        for bug in bugs:
            row = self.record.row(bug)
            if not self.is_over(row):
                self._hunt_one(row, pool, tick)
            if self.stops() and not self.is_over(row):
                return
            yield row

    def _hunt_one(self, row: BugResult, pool: Pool, tick: Callable[[BugResult], object]) -> None:
        began_s = self.now_s() - row.wall_s
        numbers = (number for number in range(1 << 31) if number not in row.numbers)
        begun = row.runs

        def next_trial() -> Trial | None:
            nonlocal begun
            out_of_time = self.now_s() - began_s >= self.seconds_per_bug
            enough = self.runs_per_bug is not None and begun >= self.runs_per_bug
            if self.stops() or row.found is not None or out_of_time or enough:
                return None
            begun += 1
            number = next(numbers)
            seed = self.first_seed + number
            return Trial(msgspec.structs.replace(self.experiment, bug=row.bug, seed=seed), number)

        for _, outcome in pool.run(next_trial, lambda: tick(row)):
            wall_s = round(self.now_s() - began_s, 3)
            self.record.add(HuntEntry(bug=row.bug, wall_s=wall_s, outcome=outcome))


def result_json(row: BugResult, command: str | None) -> Mapping[str, Any]:
    """A row for --json. `command`: repeats the finding."""
    return {
        "bug": row.bug,
        "found": row.found is not None,
        "checkers": sorted({found.checker for found in row.findings}),
        "anomalies": msgspec.to_builtins(row.findings),
        "runs": row.runs,
        "unknown": row.unknown,
        "virtual_s": round(row.virtual_s, 3),
        "wall_s": round(row.wall_s, 3),
        "cpu_s": round(row.cpu_s, 3),
        "seed": row.found.seed if row.found else None,
        "command": command,
    }
