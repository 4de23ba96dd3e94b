"""Runs one invocation of `raftstorm explore`, in the simulator or on real nodes, and reports its results.

`Session` has the outline of the printed summary and of the JSON object. Its two subclasses run the search, and supply
the parts that differ.
"""

from __future__ import annotations

import os
import shlex
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from raftstorm.checkers.coverage.form_coverage import describe_search
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.promises import never_checked
from raftstorm.checkers.raft.scenario_log import tally
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import node_loader
from raftstorm.harness.batch.executors import Executor
from raftstorm.harness.batch.progress import BatchProgress, show_progress
from raftstorm.harness.batch.simulation_task import SimulationTask, simulation_pool
from raftstorm.harness.episodes.space import SearchSpace
from raftstorm.harness.options.experiment import Experiment, run_command
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.plugins.node.trigger_steps import FOCUSES, PROTOCOLS
from raftstorm.harness.run.execute import store_simulation
from raftstorm.harness.search.bug_entries import BugEntry, bug_entries, list_lines, not_seen_again
from raftstorm.harness.search.expected_counts import ExpectedCount, count_expected
from raftstorm.harness.search.explorer import Explorer
from raftstorm.harness.search.findings_json import findings_json
from raftstorm.harness.search.real.run_search import Clusters, run_search
from raftstorm.harness.search.real.scenario_runs import checklist
from raftstorm.harness.search.real.summary import add_up, avoided_in, warnings
from raftstorm.harness.search.real.survey_results import survey_table
from raftstorm.harness.search.search_limits import DEFAULT_MINUTES, SearchLimits, saving_limits
from raftstorm.harness.search.search_store import SearchStore
from raftstorm.harness.search.strategy import with_choices
from raftstorm.results.analysis.change_coverage import ChangeCoverage
from raftstorm.results.analysis.expected_patterns import no_fault_warning
from raftstorm.results.analysis.same_failure import restore_groups
from raftstorm.results.analysis.triggers import describe
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.replay_command import explicit_options, replay_command
from raftstorm.results.storage.store import create
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views.contained import contained
from raftstorm.results.views.survey_table import TITLE, SurveyTable

T = TypeVar("T")

REAL_SEARCH: Final = ("raftstorm", "explore", "--cluster", "docker", "--nemesis", "kill,power")


class _Interruption(msgspec.Struct):
    """How far a session had got towards its limits when the user stopped it."""

    seconds: float
    of_seconds: float | None
    runs: int
    of_runs: int | None

    def __str__(self) -> str:
        parts = []
        if self.of_seconds is not None:
            parts.append(f"{self.seconds:.0f} of {self.of_seconds:g} seconds")
        if self.of_runs is not None:
            parts.append(f"{self.runs} of {self.of_runs:g} runs")
        return " and ".join(parts)


@dataclass
class Session(ABC):
    """One invocation of `raftstorm explore`.

    Its reports include the results of earlier invocations of the same search."""

    experiment: Experiment
    store: SearchStore
    explorer: Explorer
    verbose: bool = field(default=False, init=False)
    seconds: float = field(default=0.0, init=False)
    interrupted: _Interruption | None = field(default=None, init=False)
    has_used_its_limits: bool = field(default=False, init=False)
    """True if nothing is left of the limits that the user has given."""
    errors: set[str] = field(default_factory=set, init=False)
    """A line for each part of the results that could not be shown."""
    change: ChangeCoverage = field(default_factory=ChangeCoverage, init=False)

    @property
    def verdict(self) -> Verdict:
        if self.explorer.totals.verdict is Verdict.VALID and self.change.gaps():
            return Verdict.UNKNOWN
        return self.explorer.totals.verdict

    @property
    def _inconclusive_reason(self) -> str:
        return self.explorer.totals.inconclusive_reason or "; ".join(self.change.gaps())

    @abstractmethod
    def _explore(self, progress: BatchProgress, max_runs: int | None) -> None: ...

    @abstractmethod
    def _coverage_phrases(self) -> list[str]:
        """Returns phrases that say how much the search has covered."""

    @abstractmethod
    def _failure_summary(self, bugs: Sequence[BugEntry]) -> Iterator[str]: ...

    @abstractmethod
    def _to_shrink(self) -> Path | None:
        """Returns the stored run that the summary suggests shrinking."""

    @abstractmethod
    def _hints(self) -> Iterator[str]: ...

    @abstractmethod
    def _run_command(self, outcome: FinishedRun) -> str | None:
        """Returns the command that repeats one run."""

    def run(self, limits: SearchLimits) -> None:
        explorer = self.explorer
        budget_s = limits.budget_s
        max_runs = limits.runs_left(sum(1 for _ in self.store.journal.read()))
        with (
            show_progress("exploring", budget_s) as progress,
            saving_limits(self.store.folder, limits, progress),
        ):
            progress.echo(f"search with first seed {self.store.settings.first_seed}, in {self.store.folder}")
            self._explore(progress, max_runs)
            self.seconds = round(progress.now_s(), 3)
            reached_a_limit = progress.time_left_s() <= 0 or explorer.session_runs == max_runs
            self.has_used_its_limits = reached_a_limit and limits != SearchLimits()
            if progress.interrupted() and not reached_a_limit:
                self.interrupted = _Interruption(self.seconds, budget_s, explorer.session_runs, max_runs)
        if explorer.coverage:
            self.change = explorer.coverage.report(self.errors.add)

    def _part(self, what: str, items: Callable[[], Iterable[T]]) -> list[T]:
        """Returns the items, or as many as came before an error."""
        kept: list[T] = []
        with contained(what, self.errors.add):
            kept += items()
        return kept

    def _first_stored_run(self, outcomes: Iterable[FinishedRun]) -> Path | None:
        paths = (self.store.kept_run(self.store.run_name(each)) for each in outcomes)
        return next(filter(None, paths), None)

    def _conclusive_runs(self) -> str:
        return plural(self.explorer.totals.runs - self.explorer.totals.unknown, "conclusive run")

    def _run_counts(self) -> str:
        totals = self.explorer.totals
        return f"{plural(totals.runs, 'run')} ({len(totals.failures)} invalid, {totals.unknown} unknown)"

    def _statistics(self) -> list[str]:
        return [self._run_counts(), *self._part("the coverage", self._coverage_phrases)]

    def summary(self) -> Iterator[str]:
        yield from self._part("the verdict's details", self._verdict_summary) or [self.verdict.upper()]
        if self.explorer.coverage:
            yield from self.change.sentences()
        if self.change.needs_real_nodes and self.experiment.simulated:
            source = os.path.relpath(self.experiment.node_source or "")
            yield f"hint: real nodes run it: {shlex.join([*REAL_SEARCH, '--node-source', source])}"
        yield from self._part("the hints", self._hints)
        yield from self._part("the expected failures", self._expected_summary)
        yield f"{', '.join(self._statistics())}, {self.seconds:.0f} s"
        if self.explorer.stop_reason:
            yield f"stopped early: {self.explorer.stop_reason}"
        if self.interrupted:
            yield f"interrupted: {self.interrupted}"
        flags = self._repeated_flags()
        for run in self._part("the run to shrink", lambda: filter(None, [self._to_shrink()])):
            yield f"shrink: {shlex.join(['raftstorm', 'shrink', str(run), *flags])}"
        if self.explorer.keep_going:  # a search does not store this flag
            flags.insert(0, "--keep-going")
        if self.has_used_its_limits:
            flags += ["--minutes", f"{DEFAULT_MINUTES:g}"]
        yield f"resume: {shlex.join(['raftstorm', 'explore', '--resume', str(self.store.folder), *flags])}"

    def _verdict_summary(self) -> Iterator[str]:
        totals = self.explorer.totals
        if self.verdict is Verdict.UNKNOWN:
            yield self._with_example_of_unknown(f"UNKNOWN: {self._inconclusive_reason}")
            return
        if self.verdict is Verdict.VALID:
            verdict = f"VALID, but {plural(totals.unknown, 'run')} unknown" if totals.unknown else "VALID"
            failures = "unexpected failures" if totals.expected else "failures"
            yield f"{verdict}: no {failures} in {self._conclusive_runs()}"
        else:
            bugs = self._save_and_list_bugs()
            yield f"INVALID: {plural(len(bugs), 'failure')}" if bugs else "INVALID"
            yield from self._part("the list of failures", lambda: self._failure_summary(bugs))
            if totals.errors:
                yield f"warning: {totals.inconclusive_reason}"
        if totals.unknown:
            yield self._with_example_of_unknown(totals.describe_unknown())

    def _repeated_flags(self) -> list[str]:
        """Returns the flags that name code or hosts. The suggested commands repeat them, and need not trust a file."""
        options = explicit_options(self.store.settings.options)
        return [word for name, value in options.items() for word in (f"--{name}", value)]

    def _save_and_list_bugs(self) -> list[BugEntry]:
        totals = self.explorer.totals
        return self._part(
            "the list of failures", lambda: bug_entries(self.store, totals.failures, totals.runs, save=True)
        )

    def _with_example_of_unknown(self, text: str) -> str:
        """Adds the path of an inconclusive run to `text`. Only a search of real nodes stores such runs."""
        return text

    def _expected_counts(self) -> Iterator[ExpectedCount]:
        return count_expected(self.experiment.expected, self.explorer.totals.expected, self.experiment.system)

    def _expected_summary(self) -> Iterator[str]:
        for count in self._expected_counts():
            if not count.outcomes:
                yield f"expected {count.pattern!r}: matched nothing"
                continue
            yield f"expected {count.pattern!r}: in {len(count.outcomes)} of {plural(self.explorer.totals.runs, 'run')}"
            for failure in count.failures:
                role = "" if failure.matched else " (possibly a consequence)"
                yield f"  {failure.title}{role}, in {plural(failure.runs, 'run')}: {failure.text}"

    def to_json(self) -> dict[str, Any]:
        totals = self.explorer.totals
        return {
            "verdict": self.verdict.value,
            "reason": self._inconclusive_reason if self.verdict is Verdict.UNKNOWN else None,
            "search": str(self.store.folder),
            "seed": self.store.settings.first_seed,
            "runs": totals.runs,
            "unknown": totals.unknown,
            "seconds": self.seconds,
            "interrupted": msgspec.to_builtins(self.interrupted),
            "faults": dict(sorted(totals.faults.items())),
            "change": msgspec.to_builtins(self.change) if self.explorer.coverage else None,
            "bugs": [self._bug_json(bug) for bug in self._save_and_list_bugs()],
            "findings": self._part("the failing runs", lambda: map(self._failure_json, totals.failures)),
            "expected": self._part("the expected failures", lambda: map(self._expected_json, self._expected_counts())),
            "troubles": [{"seed": outcome.seed, "trouble": outcome.error} for outcome in totals.errors],
        }

    def _bug_json(self, bug: BugEntry) -> dict[str, Any]:
        name = bug.group.primary.id
        members = {"number": bug.number, "id": name, "title": name, "seeds": bug.seeds}
        with contained(f"failure {bug.number}", lambda line: members.update(error=line)):
            members = bug.to_json(self.store)
        return members

    def _failure_json(self, outcome: FinishedRun) -> dict[str, Any]:
        path = self._first_stored_run([outcome])
        return {
            "seed": outcome.seed,
            "fork": outcome.fork,
            "digest": outcome.digest,
            "anomalies": findings_json(outcome.unexpected),
            "run": str(path) if path else None,
            "command": self._run_command(outcome),
        }

    def _expected_json(self, count: ExpectedCount) -> dict[str, Any]:
        path = self._first_stored_run(count.outcomes)
        return {
            "pattern": count.pattern,
            "runs": len(count.outcomes),
            "seeds": [outcome.seed for outcome in count.outcomes],
            "run": str(path) if path else None,
            "command": self._run_command(count.outcomes[0]) if count.outcomes else None,
            "circumstances": {each: len(runs) for each, runs in count.by_circumstance().items() if each},
            "failures": [failure._asdict() for failure in count.failures],
        }


@dataclass
class SimulatedSession(Session):
    executor: Executor

    def _explore(self, progress: BatchProgress, max_runs: int | None) -> None:
        explorer = self.explorer
        progress.status = lambda: [
            f"{explorer.session_runs / max(progress.now_s(), 1):.2f} runs/s",
            *self._statistics(),
        ]
        with node_loader.use_node_source(self.experiment), self.executor:
            for task, outcome in explorer.explore(simulation_pool(self.executor), progress, max_runs):
                self._store_failure(task, outcome, progress)

    def _failure_summary(self, bugs: Sequence[BugEntry]) -> Iterator[str]:
        for bug in bugs:
            yield from self._part(f"failure {bug.number}", partial(self._bug_lines, bug))

    def _bug_lines(self, bug: BugEntry) -> Iterator[str]:
        first = next(each for each in self.explorer.totals.failures if each.seed == bug.seeds[0])
        yield f"  {bug.group.title}, in {len(bug.seeds)} of {self._conclusive_runs()}: {bug.error or bug.group.brief}"
        yield f"    {bug.command(self.store) or self._run_command(first)}"

    def _to_shrink(self) -> Path | None:
        # A failing run without faults may have had no operations either, and `shrink` refuses such a run.
        return self._first_stored_run(outcome for outcome in self.explorer.totals.failures if outcome.faults)

    def _store_failure(self, task: SimulationTask, outcome: FinishedRun, progress: BatchProgress) -> None:
        progress.echo(
            f"seed {outcome.seed} failed: {'; '.join(group.title for group in restore_groups(outcome.unexpected))}"
        )
        try:
            # The run ran in memory, so storing it means simulating it again.
            path = self.store.run_path(outcome)
            folder = create(path.parent, path.name)
            store_simulation(create_plan(task.experiment), folder)
            if folder.run()["simulation"]["digest"] != outcome.digest:
                progress.echo(
                    f"warning: seed {outcome.seed} behaved differently when repeated; it is not deterministic"
                )
        except StoreError as error:
            progress.echo(f"  not stored: {error}")

    def _coverage_phrases(self) -> list[str]:
        totals = self.explorer.totals
        kinds = ", ".join(f"{kind} {count}" for kind, count in sorted(totals.faults.items()))
        return [
            f"{totals.virtual_s / 3600:.2f} virtual hours",
            plural(len(totals.states), "distinct cluster state"),
            f"{len(FOCUSES.keys() & totals.windows)} of {len(FOCUSES)} timed faults (such as a crash in an election)",
            plural(totals.faults.total(), "fault") + (f" ({kinds})" if kinds else ""),
        ]

    def _hints(self) -> Iterator[str]:
        workloads = len(self.experiment.workload)
        is_unknown = self.verdict is Verdict.UNKNOWN and self.explorer.totals.reasons
        if is_unknown and not self.experiment.swarm and workloads > 1:
            yield f"hint: {workloads} workloads share each run; select fewer with --workload, or raise --rate"

    def _run_command(self, outcome: FinishedRun) -> str:
        experiment = with_choices(self.experiment, outcome.seed, outcome.choices)
        return run_command(msgspec.structs.replace(experiment, fork=outcome.fork))

    def to_json(self) -> dict[str, Any]:
        totals = self.explorer.totals
        return super().to_json() | {
            "virtual_s": round(totals.virtual_s, 3),
            "cpu_s": round(totals.cpu_s, 3),
            "states": len(totals.states),
            "windows": {name: totals.windows[name] for name in (*PROTOCOLS, *FOCUSES)},
        }


@dataclass
class RealSession(Session):
    space: SearchSpace
    clusters: Clusters
    jobs: int | None
    last_search: SearchStore | None = None
    tested: Mapping[str, Any] | None = field(default=None, init=False)
    """The version that the latest run recorded."""

    def _explore(self, progress: BatchProgress, max_runs: int | None) -> None:
        progress.status = lambda: [self._run_counts()]
        self.tested = run_search(
            self.space,
            self.store,
            self.explorer,
            self.clusters,
            progress,
            on_view_error=self.errors.add,
            max_runs=max_runs,
            last_search=self.last_search,
            tracing=self.explorer.coverage,
        )

    def _coverage_phrases(self) -> list[str]:
        return add_up(self.explorer.totals.real).facts() if self.explorer.totals.real else []

    def _failure_summary(self, bugs: Sequence[BugEntry]) -> Iterator[str]:
        return list_lines(bugs, self.store, verbose=self.verbose)

    def _not_seen_again(self) -> list[str]:
        outcomes = [*self.explorer.totals.failures, *self.explorer.totals.expected]
        return self._part("the last search's failures", lambda: not_seen_again(self.store, outcomes))

    def _survey(self) -> SurveyTable | None:
        totals = self.explorer.totals
        with contained("the survey", self.errors.add):
            return survey_table(self.store, [*totals.failures, *(run for run in totals.real if not run.unexpected)])
        return None

    def _verdict_summary(self) -> Iterator[str]:
        verdict, *details = super()._verdict_summary()
        survey = self._survey()
        yield f"{verdict}; {survey.shortfall}" if survey and survey.pending else verdict
        yield from details
        yield from (f"not seen again: {bug}" for bug in self._not_seen_again())
        if plays := checklist(self.space.scenarios, self.explorer.totals.scenario_runs):
            yield f"scenarios: {tally(plays)}"
        if survey:
            yield f"{TITLE.lower()}:"
            yield from survey.lines()

    def _hints(self) -> Iterator[str]:
        if avoided := avoided_in(self.explorer.totals.real):
            yield f"avoided, and so hardly tested: {plain('; '.join(avoided), 1200)}"
        if forms := [run.form_coverage for run in self.explorer.totals.real if run.form_coverage]:
            yield f"forms: {plain(describe_search(forms), 600)}"
        runs = [*self.explorer.totals.real, *self.explorer.totals.scenario_runs]
        if unchecked := never_checked([run.promises for run in runs]):
            yield f"promises that no run checked: {plain(', '.join(unchecked), 600)}"
        if self.verdict is Verdict.INVALID:
            if self.explorer.keep_going and runs and not self.explorer.totals.real:
                yield "tried: only scenarios. Resume the search to try the other faults"
            if not all(bug.schedule for bug in self._save_and_list_bugs()):
                yield "confirming a fix needs a rate: shrink or run its reproducer before you change anything"
            return
        if coverage := add_up(self.explorer.totals.real).coverage():
            yield f"tried: {coverage}"
        if texts := self._warnings():
            more = f" The report has {len(texts) - 1} more." if len(texts) > 1 else ""
            yield f"warning: {texts[0]}{more}"

    def _with_example_of_unknown(self, text: str) -> str:
        path = self._first_stored_run(self.explorer.totals.undecided)
        return f"{text}; see {path}" if path else text

    def _expected_summary(self) -> Iterator[str]:
        counts = [*self._expected_counts()]
        for count in counts:
            runs = count.by_circumstance()
            if runs:
                parts = (self._describe_runs(circumstance, outcomes) for circumstance, outcomes in runs.items())
                yield f"expected {count.pattern!r}: {', '.join(parts)}"
            if warning := no_fault_warning(count.pattern, runs):
                yield warning
        if unmatched := [repr(count.pattern) for count in counts if not count.outcomes]:
            yield f"expected {', '.join(unmatched)}: matched nothing"

    def _describe_runs(self, circumstance: str, outcomes: Sequence[FinishedRun]) -> str:
        """Returns words such as "after a failover in 3 runs (PATH)"."""
        when = f"{describe(circumstance)} " if circumstance else ""
        path = self._first_stored_run(outcomes)
        where = f" ({path})" if path else ""
        return f"{when}in {plural(len(outcomes), 'run')}{where}"

    def _repeated_flags(self) -> list[str]:
        # The number of clusters decides how busy the machine gets, so further commands keep the user's limit.
        return super()._repeated_flags() + ([] if self.jobs is None else ["--jobs", str(self.jobs)])

    def _warnings(self) -> list[str]:
        if self.verdict is Verdict.INVALID:
            return []
        return self._part("the warnings", lambda: warnings(self.explorer.totals.real, self.space))

    def _to_shrink(self) -> Path | None:
        """Returns the reproducer of the clearest of the bugs that have no short schedule."""
        unreduced = [bug for bug in self._save_and_list_bugs() if not bug.schedule]
        unreduced.sort(key=lambda bug: bug.observations[0].obscurity)
        return next(filter(None, (bug.unreduced_file(self.store) for bug in unreduced)), None)

    def _run_command(self, outcome: FinishedRun) -> str | None:
        return replay_command(path) if (path := self._first_stored_run([outcome])) else None

    def to_json(self) -> dict[str, Any]:
        reached = msgspec.to_builtins(add_up(self.explorer.totals.real))
        avoided = sorted(
            {label for run in self.explorer.totals.real if run.main_phase for label in run.main_phase.avoided}
        )
        facts = {"tested": self.tested, "reached": reached, "avoided": avoided, "warnings": self._warnings()}
        facts["scenarios"] = msgspec.to_builtins(checklist(self.space.scenarios, self.explorer.totals.scenario_runs))
        facts["not_seen_again"] = self._not_seen_again()
        return super().to_json() | facts | {"survey": msgspec.to_builtins(self._survey())}
