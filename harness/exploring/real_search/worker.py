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
from raftstorm.harness.exploring.real_search.reach import faults_by_episode, measure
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
from raftstorm.results.analysis.failure_signature import Failure, Harm, harm_of, signatures
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder, create, write_atomically
from raftstorm.results.storage.stored_verdict import StoredAnomaly, StoredVerdict, decode_verdict

SIGNALS_FILE: Final = "signals"
"""Has one character for each interrupt that the runs should act on: the first stops them, and the second aborts."""
_RELOCATED: Final = ("compose", "system")
"""The options that name files, which a Dask worker has in another place."""
MANY_WRONG_READS: Final = 100
"""A node that has served this many wrong reads is in a state that lasts."""


@dataclass(frozen=True)
class RealTrial:
    """The plan of one run, as it is sent to a worker process."""

    needs_process: ClassVar[bool] = True
    experiment: Experiment
    """The options that all runs share, with this run's seed, and once it is submitted, its schedule and directory."""
    options: Mapping[str, Any]
    """The options that the user gave."""
    number: int
    choices: dict[str, Any]
    """The options that the search chose for this run."""
    script: Script
    episodes: Sequence[Episode] = ()
    families: Sequence[str] = ()
    """The planner could choose from these families."""
    calibrates: bool = False
    background: str = ""
    avoided: tuple[str, ...] = ()
    path: Path | None = None
    """Where a trial of the shrinker is stored. A run of the search itself has none."""
    mailbox: Path | None = None
    """A directory that the search shares with the runs on its own machine."""
    cache: dict[str, Any] | None = field(default=None, repr=False)
    """What earlier runs on this machine have computed (search_cache.py). The run adds to it."""

    @property
    def is_for_shrinker(self) -> bool:
        return self.path is not None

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
            status = msgspec.json.encode(TrialStatus(self.progress.phase, self.notices))
            if status != self._posted:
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
    meter = CpuMeter()
    display = _Mailbox(trial)
    plan = plan_trial(trial)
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
    """Converts a run's verdict.json to an outcome. An expected failure does not make the outcome invalid."""
    results = msgspec.convert(verdict["checkers"], list[Result])
    findings = _findings(trial, verdict, results) if verdict["verdict"] == Verdict.INVALID else []
    unexpected = tuple(finding for finding in findings if not finding.expected)
    reasons, missing_counts = _why_unknown(verdict, results)
    if unexpected:
        search_verdict = Verdict.INVALID
    elif reasons:
        search_verdict = Verdict.UNKNOWN
    else:
        search_verdict = Verdict.VALID

    reach = None
    if not trial.is_for_shrinker:  # the search learns nothing from such a trial
        reach = measure(folder, decode_verdict(verdict).availability.failovers, trial.script, trial.episodes)
    if reach is not None:
        families = tuple(trial.families)
        reach = msgspec.structs.replace(reach, families=families, background=trial.background, avoided=trial.avoided)
    if services := folder.run()["options"]["services"]:  # the run may have corrected a guess about them
        trial = replace(trial, choices={**trial.choices, "services": services})
    return trial.outcome(
        verdict=search_verdict,
        findings=unexpected,
        expected=tuple(finding for finding in findings if finding.expected),
        reasons=reasons,
        counts=coverage_counts(results),
        shortfalls=missing_counts if search_verdict is Verdict.UNKNOWN else {},
        faults={row["kind"]: row["effective"] for row in verdict["faults"] if row["effective"]},
        reach=reach,
    )


def _why_unknown(verdict: Mapping[str, Any], results: Sequence[Result]) -> tuple[tuple[str, ...], dict[str, int]]:
    """Returns the reasons for an unknown verdict, and the counts of operations and faults that were not reached.

    A kind of fault that was never requested is no reason: the time limit cut it off, and a later run will have it."""
    missing_counts = shortfalls(results)
    cut_off = {row["kind"] for row in verdict["faults"] if not row["asked"]}
    if missing_counts and cut_off.issuperset(missing_counts):
        return (), {}
    return unknown_reasons(results), {name: count for name, count in missing_counts.items() if name not in cut_off}


def _findings(trial: RealTrial, verdict: Mapping[str, Any], results: Sequence[Result]) -> list[Finding]:
    """Returns the symptoms of a run, each with its circumstances and the episode that it followed."""
    stored = decode_verdict(verdict)
    symptoms = anomaly_symptoms(stored)
    a_checker_gave_up = bool(unknown_reasons(results)) and not shortfalls(results)
    findings = []
    for bare_finding in findings_in(verdict):
        positions = [position for position, symptom in symptoms.items() if symptom == bare_finding.failure]
        anomalies = [stored.anomalies[position] for position in positions]
        finding = msgspec.structs.replace(
            bare_finding,
            after=tuple(dict.fromkeys(map(triggers.circumstances_of, anomalies))),
            episode=_first_suspect_episode(anomalies, trial.script),
            hides_others=a_checker_gave_up or _has_lasting_effect(bare_finding.failure, positions, stored),
        )
        findings.append(finding)
        if anomalies and all(anomaly.details.get(triggers.MISSED_DELETE) for anomaly in anomalies):
            findings.append(msgspec.structs.replace(finding, kind=DELETED_VALUE))  # a second symptom; see bugs.py
    return findings


def anomaly_symptoms(verdict: StoredVerdict) -> dict[int, Failure]:
    """Returns the symptom of each anomaly, by its position in the verdict. In a search, symptoms name no system."""
    symptoms = signatures(run={}, verdict=verdict)
    return {position: msgspec.structs.replace(symptom, system="") for position, symptom in symptoms.items()}


def _first_suspect_episode(anomalies: Sequence[StoredAnomaly], script: Script) -> int | None:
    suspect_faults = {scripted_id(str(anomaly.details.get(triggers.SUSPECT))) for anomaly in anomalies}
    for position, episode in enumerate(faults_by_episode(script)):
        if suspect_faults.intersection(episode.fault_ids):
            return position
    return None


def _has_lasting_effect(failure: Failure, anomaly_positions: Sequence[int], verdict: StoredVerdict) -> bool:
    """Returns True for a crash or an outage, and for wrong data that a node kept serving."""
    if harm_of(failure) is not Harm.WRONG_DATA:
        return True
    causes = [cause for cause in verdict.causes if set(cause.anomalies).intersection(anomaly_positions)]
    return any((claim.count or 0) >= MANY_WRONG_READS for cause in causes for claim in cause.claims)
