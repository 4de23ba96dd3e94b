"""Executes one run of a search on a new cluster, in a process of its own on this machine or on a Dask worker."""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from secrets import token_hex
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.faults.outcomes import Obstacle
from raftstorm.checkers.promises import were_checked
from raftstorm.checkers.raft.scenario_log import NAME as SCENARIOS
from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness.backends.search_cache import SEARCH_CACHE
from raftstorm.harness.checking.missing_files import require_intact
from raftstorm.harness.checking.online_checker_process import run_online_checker
from raftstorm.harness.episodes.table import Cell
from raftstorm.harness.errors import FixedClock
from raftstorm.harness.nemesis.clock import FAULT as CLOCK
from raftstorm.harness.nemesis.program import Episode
from raftstorm.harness.node_coverage.tracing import Trace, read_real_trace
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.loading import override
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.plugin_selection import ALL, NONE
from raftstorm.harness.provenance.fingerprint import fingerprint_of
from raftstorm.harness.run import execute
from raftstorm.harness.run.planning import prepare_plan
from raftstorm.harness.run.progress import MAIN, Display, Progress
from raftstorm.harness.run.restarts import RuledOut
from raftstorm.harness.schedules import Script, write_script
from raftstorm.harness.schedules.passes import keep_faults
from raftstorm.harness.trials.reach import Reach, measure
from raftstorm.harness.trials.real_findings import real_findings
from raftstorm.harness.trials.space import read_space
from raftstorm.harness.trials.trial import (
    TrialOutcome,
    coverage_counts,
    shortfalls,
    unknown_reasons,
)
from raftstorm.harness.trials.witnesses import witness_of
from raftstorm.results.analysis.failure_signature import Failure, ObservedFailure
from raftstorm.results.analysis.likeness import (
    Repeats,
    is_same,
)
from raftstorm.results.analysis.same_failure import sightings_in
from raftstorm.results.storage.store import RunFolder, create, make_folder, write_atomically
from raftstorm.results.storage.stored_verdict import StoredVerdict, decode_verdict

_UNAVAILABLE_KINDS: Final = "unavailable kinds of fault"
"""A key in the cache of a search."""
_RELOCATED: Final = ("compose", "system")
"""The options that name files, which a Dask worker has in another place."""


@dataclass(frozen=True)
class RealTrial:
    """The plan of one run, as it is sent to a worker process."""

    experiment: Experiment
    """The options that all runs share, with this run's seed, and once it is submitted, its schedule and directory."""
    options: Mapping[str, Any]
    """The options that the user gave."""
    number: int
    choices: dict[str, Any]
    """The options that the search chose for this run."""
    script: Script
    families: Sequence[str] = ()
    """The planner could choose from these families."""
    calibrates: bool = False
    is_first: bool = False
    background: str = ""
    has_latency: bool = False
    avoided: tuple[str, ...] = ()
    cells: tuple[Cell, ...] = ()
    leaderless_cells: tuple[Cell, ...] = ()
    """A calibration assumes a leader. These replace its `cells` if there turns out to be none."""
    path: Path | None = None
    """Where a trial of the shrinker is stored. A run of the search itself has none."""
    ends_at: ObservedFailure | None = None
    """The main phase ends as soon as the history has an anomaly of this kind."""
    is_traced: bool = False

    @property
    def episodes(self) -> list[Episode]:
        return self.script.episodes

    @property
    def is_for_shrinker(self) -> bool:
        return self.path is not None

    def outcome(self, **fields: Any) -> TrialOutcome:
        return TrialOutcome(number=self.number, seed=self.experiment.seed or 0, choices=dict(self.choices), **fields)


class TrialResult(NamedTuple):
    outcome: TrialOutcome | None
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


def execute_trial(trial: RealTrial, display: Display) -> TrialResult:
    """Executes a run, and keeps its directory only if it needs a closer look.

    Raises RaftstormError if the run cannot start."""
    cache = SEARCH_CACHE.get()
    return _execute(trial, display, {} if cache is None else cache)


def _execute(trial: RealTrial, display: Display, cache: dict[str, Any]) -> TrialResult:
    """`cache` has what earlier trials have found out, and this one adds to it."""
    trial = _without_faults(trial, cache.get(_UNAVAILABLE_KINDS, set()))
    started_s = time.monotonic()
    plan = plan_trial(trial)
    root, name = Path(trial.experiment.results), str(trial.experiment.name)
    shutil.rmtree(root / name, ignore_errors=True)  # it holds only the schedule, or an attempt that was killed
    folder = create(root, name)
    cluster_name = f"{name}-{token_hex(2)}"  # another search may have the same seed
    plan = plan.with_request(
        cluster_name=cluster_name, keeps_sources=trial.is_for_shrinker, traces_node=trial.is_traced
    )
    target, early_end = trial.ends_at, None
    if target and target.failure.workload and repr(target) not in cache:
        early_end = _EarlyEnd(folder, target.failure, display.progress)
    display.progress.on_refresh = early_end.refresh if early_end else bool

    try:
        record = execute.execute_run(plan, folder, display).masked()
    except KeyboardInterrupt:
        folder.discard()
        return TrialResult(None)
    except FixedClock:
        is_users_choice = ALL not in trial.options.get("nemesis", [ALL])
        if is_users_choice or _UNAVAILABLE_KINDS in cache:
            raise
        cache[_UNAVAILABLE_KINDS] = {name for name, kind in plan.kinds.items() if kind.needs == CLOCK.needs}
        return _execute(trial, display, cache)
    except RuledOut as error:  # the schedule is the search's own choice, so it can ask for less
        if error.facts.correction is None or "services" in trial.choices:
            raise
        return _execute(_for_services(trial, error.facts.correction.services), display, cache)

    has_ended_early = early_end is not None and early_end.has_happened and not record.was_interrupted
    if target and has_ended_early and not _shows(target, record.details):
        # Another bug looks alike at first, as when a missing value comes back. So trials now run to their end.
        cache[repr(target)] = "looks like another"
        display.progress.is_out_of_time = False
        return _execute(trial, display, cache)
    outcome = _classify(trial, record.content, folder)
    # A run that has overrun the time limit may have met a slow recovery, so it is kept even without a verdict.
    if record.was_interrupted and not _is_of_use(outcome, is_out_of_time=display.progress.is_out_of_time):
        folder.discard()
        return TrialResult(None)

    outcome = msgspec.structs.replace(outcome, wall_s=round(time.monotonic() - started_s, 3))
    result = TrialResult(outcome, folder.info().tested or None, read_real_trace(folder))
    if is_unremarkable(outcome) and not outcome.expected:
        folder.discard()
    return result


def _for_services(trial: RealTrial, services: Sequence[str]) -> RealTrial:
    """Returns a trial without the episodes for services that have turned out to be no nodes."""
    paths = {name: getattr(trial.experiment, name) for name in _RELOCATED if name in trial.options}
    space, _ = read_space({**trial.options, **paths, "services": services})
    replicas = [name for name in space.plan.node_names if name not in space.plan.topology.supporting_nodes]
    episodes = [episode for episode in trial.episodes if space.allows(episode, replicas)]
    roles = {"", *(node.role for node in space.plan.topology)}
    cells = tuple(cell for cell in trial.cells if {cell.role, cell.called} <= roles)
    return replace(_with_episodes(trial, episodes), choices={**trial.choices, "services": services}, cells=cells)


def _without_faults(trial: RealTrial, unavailable: set[str]) -> RealTrial:
    possible = [each for each in trial.episodes if unavailable.isdisjoint(fault.kind for fault in each.faults)]
    return _with_episodes(trial, possible) if len(possible) < len(trial.episodes) else trial


def _with_episodes(trial: RealTrial, episodes: Sequence[Episode]) -> RealTrial:
    dropped = {fault.id for episode in trial.episodes if episode not in episodes for fault in episode.faults}
    script = keep_faults(trial.script, {fault.id for fault in trial.script.faults} - dropped).numbered()
    if trial.experiment.schedule:
        make_folder(Path(trial.experiment.schedule).parent)
        write_atomically(Path(trial.experiment.schedule), write_script(script).encode())
    return replace(trial, script=script)


def is_unremarkable(outcome: TrialOutcome) -> bool:
    """Returns True if a run passed, or is unknown only because it had too few operations or faults."""
    return outcome.verdict is Verdict.VALID or bool(outcome.shortfalls)


def plan_trial(trial: RealTrial) -> Plan:
    """Builds the plan from options and a file, so that a trial is what `raftstorm run` would make of them."""
    experiment = trial.experiment
    options = override(trial.options, {key: value for key, value in trial.choices.items() if value != []})
    options |= {name: getattr(experiment, name) for name in _RELOCATED if name in options}
    options |= {"seed": experiment.seed} | ({} if options.get("scenario") else {"nemesis": NONE})
    # The choices and the schedule refer to a user's faults and workloads by name, so their files must be loaded too.
    options["plugin"] = experiment.plugin
    if experiment.schedule is not None:
        options["schedule"] = experiment.schedule
    elif options.get("final-restart") and not options.get("scenario") and options.get("final-power-loss") is None:
        options["final-power-loss"] = False  # the search may be without power faults
    return prepare_plan(options)[0]


def _describe_stall(reach: Reach) -> str:
    if reach.has_latency and reach.is_mostly_stalled:
        return f"with latency, no write was served for {reach.stalled_share:.0%} of the time"
    if outage := reach.fault_free_outage:
        return f"no write succeeded for {outage[0]:g} s of the {outage[1]:g} s without a fault"
    return ""


def _classify(trial: RealTrial, verdict: Mapping[str, Any], folder: RunFolder) -> TrialOutcome:
    """Converts a run's verdict.json to an outcome. An expected failure does not make the outcome invalid."""
    results = msgspec.convert(verdict["checkers"], list[Result])
    decoded = decode_verdict(verdict)
    plays = decoded.scenarios
    if not trial.is_for_shrinker:  # a search says what none of its runs has reached
        results = [each for each in results if each.checker != SCENARIOS]
    findings = real_findings(trial.script, verdict, results) if verdict["verdict"] == Verdict.INVALID else []
    unexpected = tuple(finding for finding in findings if not finding.failure.pattern)
    reasons, missing_counts = _why_unknown(verdict, results)
    reach = None if trial.is_for_shrinker or plays else _measure(trial, verdict, folder)  # it guides only episodes
    if reach and not findings and (stall := _describe_stall(reach)):
        reasons, missing_counts = (stall, *reasons), {}
    if unexpected:
        search_verdict = Verdict.INVALID
    elif reasons:
        search_verdict = Verdict.UNKNOWN
    else:
        search_verdict = Verdict.VALID

    if services := folder.info().options["services"]:  # the run may have corrected a guess about them
        trial = replace(trial, choices={**trial.choices, "services": services})
    return trial.outcome(
        verdict=search_verdict,
        findings=unexpected,
        expected=tuple(finding for finding in findings if finding.failure.pattern),
        reasons=reasons,
        counts=coverage_counts(results),
        shortfalls=missing_counts if search_verdict is Verdict.UNKNOWN else {},
        faults={row["kind"]: row["effective"] for row in verdict["faults"] if row["effective"]},
        promises=were_checked(decoded.promises),
        forms=require_intact(folder.info()).forms,
        reach=reach,
        scenarios=tuple(play.brief for play in plays),
        witness=witness_of(decoded, folder) if trial.is_for_shrinker else None,
        fingerprint=fingerprint_of(folder.info()) if trial.is_for_shrinker else None,
    )


def _measure(trial: RealTrial, verdict: Mapping[str, Any], folder: RunFolder) -> Reach | None:
    reach = measure(folder, decode_verdict(verdict).availability.failovers, trial.script)
    if reach is None:
        return None
    if trial.leaderless_cells and not reach.followers:
        trial = _without_leader(trial)
        folder.save_schedule(write_script(trial.script))  # a shrunk run takes the names of its episodes from there
        return _measure(trial, verdict, folder)
    return msgspec.structs.replace(
        reach,
        families=tuple(trial.families),
        background=trial.background,
        has_latency=trial.has_latency,
        avoided=trial.avoided,
        cells=trial.cells,
    )


def _without_leader(trial: RealTrial) -> RealTrial:
    """Renames the episodes that were aimed at a leader, and so have hit a random node."""
    by_key = {cell.key: cell for cell in trial.leaderless_cells}
    cells = tuple(by_key.get(cell.key, cell) for cell in trial.cells)
    names = {old.episode: new.episode for old, new in zip(trial.cells, cells, strict=True)}
    episodes = [replace(each, name=names.get(each.name, each.name)) for each in trial.episodes]
    return replace(trial, cells=cells, leaderless_cells=(), script=trial.script.with_episodes(episodes))


def _why_unknown(verdict: Mapping[str, Any], results: Sequence[Result]) -> tuple[tuple[str, ...], dict[str, int]]:
    """Returns the reasons for an unknown verdict, and the counts of operations and faults that were not reached.

    A kind of fault that was never requested is no reason: the time limit cut it off, and a later run will have it.
    Neither is one that the server does not have."""
    cut_off = {row["kind"] for row in verdict["faults"] if not row["asked"]}
    cut_off.update(kind for each in results for kind in each.details.get(Obstacle.UNSUPPORTED.value, ()))
    others = [each for each in results if not (missing := shortfalls([each])) or not cut_off.issuperset(missing)]
    return unknown_reasons(others), {name: count for name, count in shortfalls(others).items() if name not in cut_off}


def _is_of_use(interrupted: TrialOutcome, *, is_out_of_time: bool) -> bool:
    if interrupted.verdict is Verdict.INVALID:
        return True
    return interrupted.reach is not None and (interrupted.verdict is Verdict.VALID or is_out_of_time)


def _shows(target: ObservedFailure, verdict: StoredVerdict) -> bool:
    return any(is_same(target, seen, Repeats.TEST) for seen in sightings_in(verdict))
