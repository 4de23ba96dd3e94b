"""Measures how quickly each deliberate bug is found, using the same search for all of them.

The bug-free node runs last as a control, and must not fail. The journal has the settings, then one entry per run.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count, islice
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness.batch.journal import Journal
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.batch.simulation_task import SimulationPool
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.search.findings_json import findings_json
from raftstorm.harness.search.strategy import Strategy
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.totals import SearchTotals
from raftstorm.results.storage.journal_lines import LineFormat
from raftstorm.results.storage.migration import searches


class HuntSettings(msgspec.Struct, kw_only=True, frozen=True, tag="hunting"):
    options: dict[str, Any]
    first_seed: int
    varied: tuple[str, ...] = ()
    """The options that the search chooses for each run."""
    version: str

    def is_compatible(self, other: HuntSettings) -> bool:
        """Returns whether this hunt can be resumed with the `other` settings, which must fix no option that it varies.

        An option that is not named has its default."""
        defaults = msgspec.json.decode(msgspec.json.encode(Experiment()))
        same_search = self.first_seed == other.first_seed and set(self.varied) <= set(other.varied)
        return same_search and defaults | self.options == defaults | other.options


class HuntEntry(msgspec.Struct, kw_only=True, frozen=True, tag="run"):
    bug: str | None
    """None for the bug-free control."""
    wall_s: float
    """The total time spent on this bug so far."""
    outcome: FinishedRun


_LINES: Final = LineFormat[HuntSettings | HuntEntry](HuntSettings | HuntEntry, searches.HUNT_STEPS)


@dataclass
class BugResult(SearchTotals):
    bug: str | None
    wall_s: float = 0.0
    outcomes: dict[int, FinishedRun] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return self.bug or "(no bug)"

    @property
    def found(self) -> FinishedRun | None:
        return self.failures[0] if self.failures else None

    @property
    def findings(self) -> Sequence[ObservedFailure]:
        return self.found.unexpected if self.found else ()


class HuntStore:
    """The journal of a hunt, and the results per bug that follow from it."""

    def __init__(self, path: Path, settings: HuntSettings, wildcards: Collection[str] = ()) -> None:
        """Opens or creates the journal. Raises BadInput if it belongs to a hunt with other settings.

        `wildcards` names the options given as "all". They keep their stored values, since "all" grows between releases.
        """
        self.settings = settings
        self.journal = Journal(path, _LINES)
        self._results: dict[str | None, BugResult] = {}
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise CannotRun(f"{path.parent} cannot be created: {error.strerror}.") from error
        with self.journal:
            self._load(wildcards)

    def _load(self, wildcards: Collection[str]) -> None:
        entries = self.journal.read()
        stored = next(entries, None)
        if stored is None:
            self.journal.append(self.settings)
            return
        if isinstance(stored, HuntSettings):
            expanded = {name: stored.options[name] for name in wildcards if name in stored.options}
            self.settings = msgspec.structs.replace(self.settings, options=self.settings.options | expanded)
        if not (isinstance(stored, HuntSettings) and stored.is_compatible(self.settings)):
            raise BadInput(
                f"The journal {self.journal.path} belongs to a hunt with other settings: use another --store, or "
                "--fresh to start over."
            )
        self.settings = msgspec.structs.replace(self.settings, varied=stored.varied)
        for entry in entries:
            if isinstance(entry, HuntEntry):
                self._accumulate(entry)

    def result(self, bug: str | None) -> BugResult:
        return self._results.setdefault(bug, BugResult(bug))

    def add(self, entry: HuntEntry) -> None:
        self.journal.append(entry)
        self._accumulate(entry)

    def _accumulate(self, entry: HuntEntry) -> None:
        result = self.result(entry.bug)
        result.add(entry.outcome)
        result.wall_s = max(result.wall_s, entry.wall_s)
        result.outcomes[entry.outcome.number] = entry.outcome


@dataclass(frozen=True)
class Hunt:
    experiment: Experiment
    store: HuntStore
    seconds_per_bug: float
    runs_per_bug: int | None = None

    def is_finished(self, result: BugResult) -> bool:
        out_of_runs = self.runs_per_bug is not None and result.runs >= self.runs_per_bug
        return result.found is not None or result.wall_s >= self.seconds_per_bug or out_of_runs

    def run(self, bugs: Sequence[str | None], runner: SimulationPool, progress: BatchProgress) -> Iterator[BugResult]:
        """Yields the result for each bug once it is final, including results from earlier sessions."""
        with self.store.journal:
            for result in map(self.store.result, bugs):
                if not self.is_finished(result):
                    self._hunt_bug(result, runner, progress)
                if not self.is_finished(result):  # interrupted
                    return
                yield result

    def _hunt_bug(self, result: BugResult, runner: SimulationPool, progress: BatchProgress) -> None:
        progress.begin(result.name)
        progress.status = lambda: [f"{result.runs} runs, {result.virtual_s / 60:.1f} virtual minutes"]
        started_s = progress.now_s() - result.wall_s
        runs_left = None if self.runs_per_bug is None else self.runs_per_bug - result.runs
        settings, experiment = self.store.settings, msgspec.structs.replace(self.experiment, bug=result.bug)
        runs = ((number, settings.first_seed + number) for number in count() if number not in result.outcomes)
        strategy = Strategy(experiment, settings.varied, result.outcomes.values())

        def should_stop() -> bool:
            return progress.interrupted() or self.is_finished(result)

        for _, outcome in strategy.run(runner, islice(runs, runs_left), should_stop, progress.refresh):
            self.store.add(HuntEntry(bug=result.bug, wall_s=round(progress.now_s() - started_s, 3), outcome=outcome))


def result_json(result: BugResult, command: str | None) -> Mapping[str, Any]:
    return {
        "bug": result.bug,
        "found": result.found is not None,
        "inconclusive": None if result.found else result.inconclusive_reason,
        "checkers": sorted({finding.failure.qualified_checker for finding in result.findings}),
        "anomalies": findings_json(result.findings),
        "runs": result.runs,
        "unknown": result.unknown,
        "virtual_s": round(result.virtual_s, 3),
        "wall_s": round(result.wall_s, 3),
        "cpu_s": round(result.cpu_s, 3),
        "seed": result.found.seed if result.found else None,
        "command": command,
    }
