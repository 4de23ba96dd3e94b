"""A task that executes one run on a new cluster, in a process of its own on this machine or on a Dask worker.

The shrinker makes its attempts with it, and a search adds what it measures (search/real/search_task.py).
"""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from secrets import token_hex
from typing import Any, Final, NamedTuple, Self

import msgspec

from raftstorm.checkers.faults.outcomes import Obstacle
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.backends.search_cache import SEARCH_CACHE
from raftstorm.harness.batch.suspect_episodes import with_suspects
from raftstorm.harness.checking.missing_files import require_intact
from raftstorm.harness.checking.online_checker_process import run_online_checker
from raftstorm.harness.errors import FixedClock
from raftstorm.harness.nemesis.clock import FAULT as CLOCK
from raftstorm.harness.nemesis.program import Episode
from raftstorm.harness.node_coverage.tracing import Trace, read_real_trace
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.loading import override
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.plugin_selection import ALL, NONE
from raftstorm.harness.run import execute
from raftstorm.harness.run.finished_run import finished_run, shortfalls, unknown_reasons
from raftstorm.harness.run.planning import prepare_plan
from raftstorm.harness.run.progress import MAIN, Display, Progress
from raftstorm.harness.run.restarts import RuledOut
from raftstorm.harness.schedules import Script, write_script
from raftstorm.harness.schedules.passes import keep_faults
from raftstorm.results.analysis.failure_signature import Failure, ObservedFailure
from raftstorm.results.analysis.likeness import (
    Repeats,
    is_same,
)
from raftstorm.results.analysis.same_failure import observations_in
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.storage.store import RunFolder, create, make_folder, write_atomically
from raftstorm.results.storage.stored_verdict import CheckerResult, StoredVerdict

_UNAVAILABLE_KINDS: Final = "unavailable kinds of fault"
"""A key in the cache of a search."""
RELOCATED: Final = ("compose", "system")
"""The options that name files, which a Dask worker has in another place."""


@dataclass(frozen=True)
class ClusterTask:
    """The plan of one run, as it is sent to a worker process."""

    experiment: Experiment
    """The options that all runs share, with this run's seed, and once it is submitted, its schedule and directory."""
    options: Mapping[str, Any]
    """The options that the user gave."""
    number: int
    choices: dict[str, Any]
    """The options that the search chose for this run."""
    script: Script
    path: Path | None = None
    """Where a run of the shrinker is stored. A run of the search itself has none."""
    ends_at: ObservedFailure | None = None
    """The main phase ends as soon as the history has an anomaly of this kind."""
    is_traced: bool = False

    @property
    def episodes(self) -> list[Episode]:
        return self.script.episodes

    @property
    def is_for_shrinker(self) -> bool:
        return self.path is not None

    def unchecked(self, **fields: Any) -> FinishedRun:
        """Returns the result of this run without a verdict."""
        seed = self.experiment.seed or 0
        return FinishedRun(number=self.number, seed=seed, choices=dict(self.choices), outcome=Outcome.UNKNOWN, **fields)

    def finish(self, verdict: StoredVerdict, folder: RunFolder) -> FinishedRun:
        """Returns the result of this run. Raises BadInput or StoreError."""
        run = finished_run(verdict, folder)
        choices = dict(self.choices)
        if services := require_intact(folder.info()).options["services"]:  # the run may have corrected a guess
            choices["services"] = services
        results = self._required(verdict.checkers)
        reasons, missing = _why_unknown(verdict, results)
        has_given_up = bool(unknown_reasons(results)) and not shortfalls(results)
        return msgspec.structs.replace(
            run,
            number=self.number,
            seed=self.experiment.seed or 0,
            choices=choices,
            outcome=Outcome.INVALID if run.failures else Outcome.UNKNOWN if reasons else Outcome.VALID,
            failures=with_suspects(run.failures, verdict, self.script, has_given_up=has_given_up),
            reasons=reasons,
            shortfalls={} if run.unexpected else missing,
        )

    def _required(self, results: Sequence[CheckerResult]) -> Sequence[CheckerResult]:
        """Selects the checkers that must reach a verdict."""
        return results

    def for_services(self, services: Sequence[str]) -> Self | None:
        """Returns a task for a compose file of which only these services are nodes, if this one may be changed."""
        return None

    def with_episodes(self, episodes: Sequence[Episode]) -> Self:
        dropped = {fault.id for episode in self.episodes if episode not in episodes for fault in episode.faults}
        script = keep_faults(self.script, {fault.id for fault in self.script.faults} - dropped).numbered()
        if self.experiment.schedule:
            make_folder(Path(self.experiment.schedule).parent)
            write_atomically(Path(self.experiment.schedule), write_script(script).encode())
        return replace(self, script=script)


class ClusterResult(NamedTuple):
    outcome: FinishedRun | None
    """None if the run was stopped without a verdict, because the search no longer needs it."""
    tested: Mapping[str, Any] | None = None
    trace: Trace | None = None


class _EarlyEnd:
    """Checks the history during the main phase, and ends that at a failure. The final reads have the last word."""

    def __init__(self, folder: RunFolder, failure: Failure, progress: Progress) -> None:
        self._folder = folder
        self._failure = failure
        self._progress = progress
        self._checker: asyncio.Task[None] | None = None
        self.has_happened = False

    def refresh(self) -> None:
        if self._progress.phase == MAIN and self._checker is None:
            with suppress(RuntimeError):  # an aborted run has no event loop any more
                loop = asyncio.get_running_loop()
                self._checker = loop.create_task(run_online_checker(self._folder, self._on_event, self._failure.kind))
        elif self._progress.phase != MAIN and self._checker and not self._checker.cancelling():
            self._checker.cancel()

    def _on_event(self, event: Mapping[str, Any]) -> None:
        self.has_happened = self._progress.is_out_of_time = "kind" in event


def execute_task(task: ClusterTask, display: Display) -> ClusterResult:
    """Executes a run, and keeps its directory only if it needs a closer look.

    Raises RaftstormError if the run cannot start."""
    cache = SEARCH_CACHE.get()
    return _execute(task, display, {} if cache is None else cache)


def _execute(task: ClusterTask, display: Display, cache: dict[str, Any]) -> ClusterResult:
    """`cache` has what earlier runs have found out, and this one adds to it."""
    task = _without_faults(task, cache.get(_UNAVAILABLE_KINDS, set()))
    started_s = time.monotonic()
    plan = plan_task(task)
    root, name = Path(task.experiment.results), str(task.experiment.name)
    shutil.rmtree(root / name, ignore_errors=True)  # it holds only the schedule, or an attempt that was killed
    folder = create(root, name)
    cluster_name = f"{name}-{token_hex(2)}"  # another search may have the same seed
    plan = plan.with_request(cluster_name=cluster_name, keeps_sources=task.is_for_shrinker, traces_node=task.is_traced)
    target, early_end = task.ends_at, None
    if target and target.failure.workload and repr(target) not in cache:
        early_end = _EarlyEnd(folder, target.failure, display.progress)
    display.progress.on_refresh = early_end.refresh if early_end else bool

    try:
        record = execute.execute_run(plan, folder, display).masked()
    except KeyboardInterrupt:
        folder.discard()
        return ClusterResult(None)
    except FixedClock:
        is_users_choice = ALL not in task.options.get("nemesis", [ALL])
        if is_users_choice or _UNAVAILABLE_KINDS in cache:
            raise
        cache[_UNAVAILABLE_KINDS] = {name for name, kind in plan.kinds.items() if kind.needs == CLOCK.needs}
        return _execute(task, display, cache)
    except RuledOut as error:
        corrected = task.for_services(error.facts.correction.services) if error.facts.correction else None
        if corrected is None:
            raise
        return _execute(corrected, display, cache)

    has_ended_early = early_end is not None and early_end.has_happened and not record.was_interrupted
    if target and has_ended_early and not _shows(target, record.details):
        # Another bug looks alike at first, as when a missing value comes back. So runs now run to their end.
        cache[repr(target)] = "looks like another"
        display.progress.is_out_of_time = False
        return _execute(task, display, cache)
    outcome = task.finish(record.details, folder)
    # A run that has overrun the time limit may have met a slow recovery, so it is kept even without a verdict.
    if record.was_interrupted and not _is_of_use(outcome, is_out_of_time=display.progress.is_out_of_time):
        folder.discard()
        return ClusterResult(None)

    outcome = msgspec.structs.replace(outcome, seconds=round(time.monotonic() - started_s, 3))
    result = ClusterResult(outcome, folder.info().tested or None, read_real_trace(folder))
    if is_unremarkable(outcome) and not outcome.covered:
        folder.discard()
    return result


def _without_faults(task: ClusterTask, unavailable: set[str]) -> ClusterTask:
    possible = [each for each in task.episodes if unavailable.isdisjoint(fault.kind for fault in each.faults)]
    return task.with_episodes(possible) if len(possible) < len(task.episodes) else task


def is_unremarkable(outcome: FinishedRun) -> bool:
    """Returns True if a run passed, or is unknown only because it had too few operations or faults."""
    return outcome.verdict is Verdict.VALID or bool(outcome.shortfalls)


def plan_task(task: ClusterTask) -> Plan:
    """Builds the plan from options and a file, so that a run is what `raftstorm run` would make of them."""
    experiment = task.experiment
    options = override(task.options, {key: value for key, value in task.choices.items() if value != []})
    options |= {name: getattr(experiment, name) for name in RELOCATED if name in options}
    options |= {"seed": experiment.seed} | ({} if options.get("scenario") else {"nemesis": NONE})
    # The choices and the schedule refer to a user's faults and workloads by name, so their files must be loaded too.
    options["plugin"] = experiment.plugin
    if experiment.schedule is not None:
        options["schedule"] = experiment.schedule
    elif options.get("final-restart") and not options.get("scenario") and options.get("final-power-loss") is None:
        options["final-power-loss"] = False  # the search may be without power faults
    return prepare_plan(options)[0]


def _why_unknown(verdict: StoredVerdict, results: Sequence[CheckerResult]) -> tuple[tuple[str, ...], dict[str, int]]:
    """Returns the reasons for an unknown verdict, and the counts of operations and faults that were not reached.

    A kind of fault that was never requested is no reason: the time limit cut it off, and a later run will have it.
    Neither is one that the server does not have."""
    cut_off = {row.kind for row in verdict.faults or () if not row.asked}
    cut_off.update(kind for each in results for kind in each.details.get(Obstacle.UNSUPPORTED.value, ()))
    others = [each for each in results if not (missing := shortfalls([each])) or not cut_off.issuperset(missing)]
    return unknown_reasons(others), {name: count for name, count in shortfalls(others).items() if name not in cut_off}


def _is_of_use(interrupted: FinishedRun, *, is_out_of_time: bool) -> bool:
    if interrupted.verdict is Verdict.INVALID:
        return True
    return interrupted.main_phase is not None and (interrupted.verdict is Verdict.VALID or is_out_of_time)


def _shows(target: ObservedFailure, verdict: StoredVerdict) -> bool:
    return any(is_same(target, seen, Repeats.TEST) for seen in observations_in(verdict))
