"""Decides which attempts show the failure that is being shrunk, and stores the result as a test in one file."""

from __future__ import annotations

import shutil
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from raftstorm.harness.backends.source_digest import digest_of
from raftstorm.harness.checking.stored_run import check_run, parse_options
from raftstorm.harness.driver.load.turns import has_turns
from raftstorm.harness.options.experiment import BOOKKEEPING_OPTIONS, OPTIONS, Experiment
from raftstorm.harness.options.loading import REPRODUCES
from raftstorm.harness.options.plugin_selection import NONE
from raftstorm.harness.plugins.fault import kind_names
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.passes import keep_faults
from raftstorm.harness.schedules.writing import toml, write_with_repeats
from raftstorm.harness.shrink.real.candidate import Schedule, schedule_of, up_to_failure
from raftstorm.harness.shrink.real.recording import Recording
from raftstorm.harness.shrink.replay.attempts import journal_of
from raftstorm.harness.shrink.replay.baselines import baseline_of
from raftstorm.harness.shrink.replay.confirmation import MAX_RUNS
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.analysis.likeness import (
    Repeats,
    is_same,
)
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.analysis.transcript import PROGRAM, STANDALONE, Standalone
from raftstorm.results.bugs.baseline import Baseline
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.occurrences import Occurrence, occurrence_of, occurrences_in
from raftstorm.results.nightly.artifacts import REPRODUCER, portable_path, repeat_command
from raftstorm.results.nightly.bug_report import write_bug_report
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.storage.store import BUG_REPORT, SOURCES, RunFolder, write_atomically

PATIENT_ATTEMPTS: Final = 4
"""A scenario is given up once this many attempts have not shown its failure."""
UNCONFIRMED: Final = "no experiment has shown that it needs these faults"
NOT_IN_REPRODUCER: Final = (*BOOKKEEPING_OPTIONS, "schedule", "nemesis", "expected", "swarm")
ALWAYS_IN_REPRODUCER: Final = ("workload", "nodes")
"""A system or a backend has its own defaults for these."""


class Target(NamedTuple):
    """The failure that an attempt must show to count as a reproduction."""

    observation: ObservedFailure
    is_scenario: bool = False

    def reproductions(self, outcome: FinishedRun) -> list[Occurrence]:
        """Returns the symptoms of an attempt that are the same failure, the most similar first."""
        shown = [occurrence_of(outcome, group, observed) for group in outcome.groups for observed in group.evidence]
        repeats = Repeats.SCENARIO if self.is_scenario else Repeats.TEST
        same = [each for each in shown if is_same(self.observation, each.observation, repeats)]
        same.sort(key=lambda each: (each.failure != self.observation.failure, len(each.observation.classes)))
        return sorted(same, key=lambda each: self.is_scenario and each.observation.is_vague)

    def narrowed_to(self, shown: ObservedFailure, forms: tuple[str, ...] = ()) -> ObservedFailure:
        """Returns a reproduction without the classes of fault that the original did not have, and with its forms."""
        shared = tuple(each for each in shown.classes if each in self.observation.classes)
        return msgspec.structs.replace(
            shown, failure=msgspec.structs.replace(shown.failure, forms=forms), classes=shared or shown.classes
        )


class Attempt(NamedTuple):
    """One run of a candidate, with its result."""

    number: int
    schedule: Schedule
    path: Path
    outcome: FinishedRun
    reproductions: Sequence[Occurrence]
    """Those of its failures that count as the target's."""

    @property
    def other_failures(self) -> list[Occurrence]:
        reproduced = {occurrence.observation for occurrence in self.reproductions}
        return [occurrence for occurrence in occurrences_in([self.outcome]) if occurrence.observation not in reproduced]

    @property
    def result(self) -> str:
        if self.reproductions:
            return f"the same failure ({self.reproductions[0].observation.description})"
        if others := self.other_failures:
            return f"another failure ({others[0].observation.description})"
        return self.outcome.verdict.value + "".join(f" ({reason})" for reason in self.outcome.reasons[:1])

    def __str__(self) -> str:
        return f"attempt {self.number} ({self.schedule.description}): {self.result}"


def copy_as_run(attempt: Attempt, path: Path, kept_for: ObservedFailure | None = None) -> None:
    """Stores a copy of an attempt as a run, in which `shrink` and `replay` look for the failure that it is `kept_for`.

    Raises OSError, BadInput or StoreError."""
    shutil.copytree(
        attempt.path, path, ignore=shutil.ignore_patterns(REPRODUCER, BUG_REPORT, SOURCES), dirs_exist_ok=True
    )
    folder = RunFolder(path)
    run = {key: value for key, value in folder.run().items() if key != REPRODUCES}
    if kept_for:
        run[REPRODUCES] = msgspec.to_builtins(baseline_of(kept_for, folder))
    folder.save_run(run | {"command": replay_command(path), "name": folder.name})
    check_run(folder)  # the verdict and the report contain the run's path


def keep_as_test(
    folder: RunFolder,
    attempt: Attempt,
    target: Target,
    rate: Rate,
    caveat: str | None = None,
    *,
    best_of: int = 1,
    forms: tuple[str, ...] = (),
    standalone: Standalone | None = None,
    unconfirmed: bool = False,
    journal: str = "",
) -> None:
    """Writes a single file that repeats a failing attempt, into the `folder` that has the attempt's files.

    `journal` names that of the run or the reproducer from which it was made."""
    run, schedule = folder.run(), attempt.schedule
    observation = target.narrowed_to(attempt.reproductions[0].observation, forms)
    unmeasured = baseline_of(observation, folder)
    baseline = msgspec.structs.replace(unmeasured, rate=Rate(rate.failed, rate.runs), best_of=best_of, journal=journal)
    recipe = f"{schedule.recipe} ({UNCONFIRMED})" if unconfirmed else schedule.recipe
    head = [f"Reproduces: {observation.description}. Trigger: {recipe}. It {rate.of_schedule}."]
    if caveat:
        head.append(f"It may not be minimal: {caveat}.")
    _write_reproducer(folder.path / REPRODUCER, head, parse_options(folder.info()), schedule, baseline)
    facts = {"command": repeat_command(folder.path), "name": folder.name, "shrunk": f"{recipe}: {rate.of_schedule}"}
    if standalone:
        run = run | {STANDALONE: msgspec.to_builtins(standalone)}
        if standalone.program:
            write_atomically(folder.path / PROGRAM, standalone.program.encode())
    folder.save_run(
        run
        | facts
        | {REPRODUCES: msgspec.to_builtins(baseline), "failure_rate": rate.of_schedule, "unconfirmed": unconfirmed}
    )
    write_bug_report(folder, observation.failure)


def unreduced_name(observation: ObservedFailure) -> str:
    """A run can have a file for each of its failures."""
    return f"reproducer-{digest_of(msgspec.to_builtins(observation))[:6]}.toml"


def write_unreduced(folder: RunFolder, recording: Recording, observation: ObservedFailure) -> Path:
    """Writes a run's own schedule up to one of its failures as a test, into a file in the run's directory."""
    path, baseline = folder.path / unreduced_name(observation), baseline_of(observation, folder)
    # A kind of fault that never took effect would leave each run of this test inconclusive.
    effective = set(kind_names([*baseline.faults]))
    ids = {span.fault.id for span in recording.spans if span.fault.kind in effective}
    timeline = recording.timeline._replace(by_role=keep_faults(recording.timeline.by_role, ids))
    recording = replace(recording, timeline=timeline)
    schedule = schedule_of(up_to_failure(recording), recording)
    options = msgspec.to_builtins(parse_options(folder.info())) | {"scenario": []} | schedule.options
    experiment = msgspec.convert(options, Experiment)
    counts = Counter(span.fault.kind for span in recording.spans if span.at_s <= recording.failed_s)
    faults = {kind: min(count, baseline.faults.get(kind, count)) for kind, count in counts.items()}
    head = [f"Reproduces: {observation.description}. It was not shrunk, and its rate was not measured."]
    baseline = msgspec.structs.replace(baseline, faults=faults, journal=journal_of(folder))
    _write_reproducer(path, head, experiment, schedule, baseline)
    return path


def write_for_other_failure(folder: RunFolder, script: Script, observation: ObservedFailure, rate: Rate) -> Path:
    """Writes the test of a reproducer's run again, for another failure that its runs have shown at this `rate`."""
    experiment = parse_options(folder.info())
    schedule = Schedule(script, experiment.time_limit, bool(experiment.final_restart), scenarios=experiment.scenario)
    baseline = msgspec.structs.replace(baseline_of(observation, folder), rate=rate)
    head = [f"Reproduces: {observation.description}. It {rate.of_schedule}."]
    _write_reproducer(folder.path / REPRODUCER, head, experiment, schedule, baseline)
    return folder.path / REPRODUCER


def _write_reproducer(
    path: Path, head: Sequence[str], experiment: Experiment, schedule: Schedule, baseline: Baseline
) -> None:
    options, script = list(_option_lines(experiment)), schedule.script
    if baseline.rate.failed:
        runs = min(MAX_RUNS, baseline.rate.passes_needed(baseline.best_of))
        options.append(f"runs = {runs}  # a single run may pass by chance\n")
    if schedule.scenarios:
        options.append(f"nemesis = {toml(list(experiment.nemesis))}\n")
        plays = RunFolder(path.parent).stored_verdict().scenarios
        if tolerated := sorted(
            {rule for play in plays for rule in play.tolerated} - {baseline.observation.failure.rule}
        ):
            options.append(f"expected = {toml(tolerated)}  # other bugs, which would end the scenario first\n")
    elif script == Script() or (has_turns(script.operations) and not script.faults):
        options.append(f"nemesis = {toml(NONE)}\n")
    # The file has the comment, the options, and then the schedule's tables, with [[fault]] renamed [[schedule.fault]].
    head = [*head, "To keep it as a regression test, copy this file, and pass it to `raftstorm run`."]
    comment, _, tables = write_with_repeats(script, head=head).partition("\n\n")
    nested_tables = f"\n{tables}".replace("\n[[", "\n[[schedule.")
    nested_tables += f"\n[{REPRODUCES}]  # lets a run tell this failure from others, and a fix from luck\n"
    nested_tables += "".join(f"{key} = {toml(value)}\n" for key, value in msgspec.to_builtins(baseline).items())
    write_atomically(path, f"{comment.strip()}\n\n{''.join(options)}{nested_tables}".encode())


def _option_lines(experiment: Experiment) -> Iterator[str]:
    """Yields a line of TOML for each option that a reproducer needs, with paths that work in another checkout."""
    defaults = msgspec.to_builtins(Experiment())
    for key, value in msgspec.to_builtins(experiment).items():
        if (value == defaults[key] and key not in ALWAYS_IN_REPRODUCER) or key in NOT_IN_REPRODUCER:
            continue
        may_be_path = isinstance(value, str) and (OPTIONS[key].is_path or key == "system")
        if may_be_path and Path(value).is_absolute():
            value = str(portable_path(Path(value)))
        yield f"{key} = {toml(value)}\n"
