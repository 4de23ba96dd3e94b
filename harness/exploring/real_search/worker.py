"""Executes one run of a search on a new cluster, in a process of its own on this machine or on a Dask worker."""

from __future__ import annotations

import gc
import os
import shutil
import signal
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from secrets import token_hex
from typing import Any, ClassVar, Final, NamedTuple, Self

import msgspec

from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness import plugins
from raftstorm.harness.backends.search_cache import SEARCH_CACHE
from raftstorm.harness.errors import CannotRun, PluginError, RaftstormError
from raftstorm.harness.execution import dispatch
from raftstorm.harness.execution.batch.machine_load import CpuMeter, CpuUse
from raftstorm.harness.exploring.bugs import DELETED_VALUE
from raftstorm.harness.exploring.real_search.reach import measure
from raftstorm.harness.exploring.real_search.schedule import Episode
from raftstorm.harness.exploring.trial import (
    Finding,
    Outcome,
    coverage_counts,
    findings_in,
    shortfalls,
    unknown_reasons,
)
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.loading import override
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.config.plugin_selection import NONE
from raftstorm.harness.run.interrupts import abort_on_signal
from raftstorm.harness.run.progress import Progress
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.observed_conditions import scripted_id
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import Harm, harm_of, signatures
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder, create, write_atomically
from raftstorm.results.storage.stored_verdict import decode_verdict

SIGNALS_FILE: Final = "signals"
"""Has one character for each interrupt that the runs should act on: the first stops them, and the second aborts."""
_RELOCATED: Final = ("compose", "system")
"""The options that name files, which a Dask worker has in another place."""
LASTING: Final = 100
"""A node that has served this many wrong reads is in a state that lasts."""


@dataclass(frozen=True)
class RealTrial:
    needs_process: ClassVar[bool] = True
    experiment: Experiment
    """The options that all runs share, with this run's seed, and once it is submitted, its schedule and directory."""
    options: Mapping[str, Any]
    """The options that the user gave."""
    number: int
    choices: dict[str, Any]
    script: Script
    episodes: Sequence[Episode] = ()
    families: Sequence[str] = ()
    """The planner could choose from these families."""
    calibrates: bool = False
    background: str = ""
    avoided: tuple[str, ...] = ()
    path: Path | None = None
    """Where a trial of a reduction is stored. A run of the search itself has none."""
    mailbox: Path | None = None
    """A directory that the search shares with the runs on its own machine."""
    cache: dict[str, Any] | None = field(default=None, repr=False)
    """What earlier runs on this machine have computed (search_cache.py). The run adds to it."""

    def outcome(self, **fields: Any) -> Outcome:
        return Outcome(number=self.number, seed=self.experiment.seed or 0, choices=dict(self.choices), **fields)


class TrialStatus(msgspec.Struct):
    phase: str = "starting"
    notices: list[str] = []


class TrialResult(NamedTuple):
    outcome: Outcome | None
    """None if the run was stopped before it found anything."""
    tested: Mapping[str, Any] | None = None
    cpu: CpuUse | None = None
    notices: tuple[str, ...] = ()
    cache: dict[str, Any] | None = None


@dataclass
class _Mailbox:
    """The display of a run. It passes the run's status to the search, and the search's interrupts to the run."""

    trial: RealTrial
    progress: Progress = field(default_factory=Progress)
    notices: list[str] = field(default_factory=list)
    _posted: bytes = b""
    _signals: int = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def echo(self, text: str) -> None:
        self.notices.append(text)

    def refresh(self) -> None:
        if (directory := self.trial.mailbox) is None:
            return
        with suppress(OSError, StoreError):
            if (status := msgspec.json.encode(TrialStatus(self.progress.phase, self.notices))) != self._posted:
                write_atomically(directory / str(self.trial.number), status)
                self._posted = status
            if (directory / SIGNALS_FILE).stat().st_size > self._signals:
                self._signals += 1
                os.kill(os.getpid(), signal.SIGTERM)


def execute_trial(trial: RealTrial) -> TrialResult:
    """Executes a run, and keeps its directory only if it needs a closer look.

    Raises RaftstormError if the run cannot start."""
    os.setpgid(0, 0)  # Ctrl-C goes to the search alone, which passes it on
    SEARCH_CACHE.set(trial.cache)
    try:
        return _execute(trial)
    except CannotRun as error:  # its subclasses cannot all be rebuilt in another process
        raise CannotRun(str(error)) from None
    except Exception as error:
        # Only the traceback shows whether a plug-in raised the error, and it is lost on the way to the search.
        if isinstance(error, RaftstormError) or not plugins.raised_by_plugin(error):
            raise
        raise PluginError(f"Error in a plug-in: {plugins.describe(error)}.") from None
    finally:
        gc.collect()  # a history is full of cycles, and this process seldom collects its oldest objects by itself


def _execute(trial: RealTrial) -> TrialResult:
    started_s = time.monotonic()
    meter, plan, display = CpuMeter(), plan_trial(trial), _Mailbox(trial)
    root, name = Path(trial.experiment.results), str(trial.experiment.name)
    shutil.rmtree(root / name, ignore_errors=True)  # it holds only the schedule, or an attempt that was killed
    folder = create(root, name)
    plan = replace(plan, cluster_name=f"{name}-{token_hex(2)}")  # another search may have the same seed
    try:
        with abort_on_signal():
            verdict, interrupted = dispatch.execute(plan, folder, display.progress, display)
            outcome = _classify(trial, verdict, folder)
    except KeyboardInterrupt:
        outcome, interrupted = trial.outcome(verdict=Verdict.UNKNOWN), True
    if interrupted and outcome.verdict is not Verdict.INVALID:
        folder.discard()
        return TrialResult(None)
    outcome = msgspec.structs.replace(outcome, wall_s=round(time.monotonic() - started_s, 3))
    result = TrialResult(outcome, folder.run().get("tested"), meter.read(), tuple(display.notices), trial.cache)
    if is_unremarkable(outcome) and not outcome.expected:
        folder.discard()
    return result


def is_unremarkable(outcome: Outcome) -> bool:
    """Returns True if a run passed, or is unknown only because it had too few operations or faults."""
    return outcome.verdict is Verdict.VALID or bool(outcome.shortfalls)


def plan_trial(trial: RealTrial) -> Plan:
    """Builds the plan from options and a file, so that a trial is what `raftstorm run` would make of them."""
    experiment = trial.experiment
    options = override(trial.options, {key: value for key, value in trial.choices.items() if value != []})
    options |= {name: getattr(experiment, name) for name in _RELOCATED if name in options}
    options |= {"nemesis": NONE, "seed": experiment.seed}
    # The choices and the schedule refer to a user's faults and workloads by name, so their files must be loaded too.
    options["plugin"] = experiment.plugin
    if experiment.schedule is not None:
        options["schedule"] = experiment.schedule
    return dispatch.prepare_plan(options)[0]


def _classify(trial: RealTrial, verdict: Mapping[str, Any], folder: RunFolder) -> Outcome:
    results = msgspec.convert(verdict["checkers"], list[Result])
    findings = _findings(trial, verdict, results) if verdict["verdict"] == Verdict.INVALID else ()
    unexpected = tuple(finding for finding in findings if not finding.expected)
    failovers = decode_verdict(verdict).availability.failovers
    reach = None
    if trial.path is None:  # the search learns nothing from the trials of a reduction
        reach = measure(folder, failovers, trial.script, trial.episodes)
    if reach is not None:
        planned = {"families": tuple(trial.families), "background": trial.background, "avoided": trial.avoided}
        reach = msgspec.structs.replace(reach, **planned)
    reasons, all_shortfalls = unknown_reasons(results), shortfalls(results)
    # The time limit may cut off the last episodes. A later run makes up for them, so a kind of fault that was never
    # requested does not make this run unknown.
    not_reached = {row["kind"] for row in verdict["faults"] if not row["asked"]}
    remaining_shortfalls = {name: count for name, count in all_shortfalls.items() if name not in not_reached}
    if all_shortfalls and not remaining_shortfalls:
        reasons = ()
    search_verdict = Verdict.UNKNOWN if reasons else Verdict.VALID  # an expected failure does not make it invalid
    if unexpected:
        search_verdict = Verdict.INVALID
    if services := folder.run()["options"]["services"]:  # the run may have corrected a guess about them
        trial = replace(trial, choices={**trial.choices, "services": services})
    return trial.outcome(
        verdict=search_verdict,
        findings=unexpected,
        expected=tuple(finding for finding in findings if finding.expected),
        reasons=reasons,
        counts=coverage_counts(results),
        shortfalls=remaining_shortfalls if search_verdict is Verdict.UNKNOWN else {},
        faults={row["kind"]: row["effective"] for row in verdict["faults"] if row["effective"]},
        reach=reach,
    )


def _findings(trial: RealTrial, verdict: Mapping[str, Any], results: Sequence[Result]) -> tuple[Finding, ...]:
    """Returns the symptoms of a run, each with its circumstances and its earliest suspect episode.

    A symptom `hides_others` if it is not wrong data, if the wrong data lasts, or if a checker reached no verdict."""
    stored = decode_verdict(verdict)
    # run.json would only supply the system's name, which the failures of a search leave empty.
    by_position = signatures(run={}, verdict=stored)
    symptoms = {position: msgspec.structs.replace(each, system="") for position, each in by_position.items()}
    is_undecided = bool(unknown_reasons(results)) and not shortfalls(results)
    episode_of = _episode_numbers(trial.script)
    findings = []
    for finding in findings_in(verdict):
        positions = [position for position, symptom in symptoms.items() if symptom == finding.failure]
        anomalies = [stored.anomalies[position] for position in positions]
        suspect_faults = [scripted_id(str(each.details.get(triggers.SUSPECT))) for each in anomalies]
        causes = [cause for cause in stored.causes if not {*positions}.isdisjoint(cause.anomalies)]
        lasts = any((claim.count or 0) >= LASTING for cause in causes for claim in cause.claims)
        located = msgspec.structs.replace(
            finding,
            after=tuple(dict.fromkeys(map(triggers.circumstances_of, anomalies))),
            episode=min((episode_of[fault] for fault in suspect_faults if fault in episode_of), default=None),
            hides_others=lasts or is_undecided or harm_of(finding.failure) is not Harm.WRONG_DATA,
        )
        findings.append(located)
        if anomalies and all(each.details.get(triggers.MISSED_DELETE) for each in anomalies):
            findings.append(msgspec.structs.replace(located, kind=DELETED_VALUE))  # a second symptom; see bugs.py
    return tuple(findings)


def _episode_numbers(script: Script) -> dict[str, int]:
    """Returns the episode of each fault id, counted from 0. A fault before the first episode has none."""
    numbers, episode = {}, -1
    for position, fault in enumerate(script.faults, start=1):
        if fault.episode:  # only the first fault of an episode has its name
            episode += 1
        if episode >= 0:
            numbers[f"f{position}"] = episode
    return numbers
