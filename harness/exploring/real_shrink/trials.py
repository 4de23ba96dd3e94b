"""Decides which trials show the failure that is being shrunk, and stores the result as a test in one file."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from raftstorm.harness.exploring.bugs import DELETED_VALUE, Occurrence, occurrences_in
from raftstorm.harness.exploring.real_shrink.candidate import Schedule
from raftstorm.harness.exploring.real_shrink.recording import is_same_failure
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.run.checking.stored_run import parse_options
from raftstorm.harness.run.config.experiment import BOOKKEEPING_OPTIONS, OPTIONS, Experiment
from raftstorm.harness.run.config.plugin_selection import NONE
from raftstorm.harness.schedules import Script, write_script
from raftstorm.harness.schedules.writing import toml
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.nightly.artifacts import REPRODUCER, portable_path, repeat_command
from raftstorm.results.nightly.bug_report import write_bug_report
from raftstorm.results.nightly.journal_entry import ShortSchedule
from raftstorm.results.storage.store import RunFolder, write_atomically

NOT_IN_REPRODUCER: Final = (*BOOKKEEPING_OPTIONS, "schedule", "nemesis", "expected", "swarm")
ALWAYS_IN_REPRODUCER: Final = ("workload", "nodes")
"""A system or a backend has its own defaults for these."""


class Target(NamedTuple):
    """The failure that a trial must show to count as a reproduction."""

    failures: Sequence[Failure]
    """Any of these counts."""
    trigger: str = triggers.UNKNOWN
    """The class of their trigger. If it is known, the same symptom after another class of fault is another bug."""
    known: Sequence[ShortSchedule] = ()
    """The schedules of the bugs that have been reduced already."""

    def reproductions(self, outcome: Outcome) -> list[Occurrence]:
        """Returns a trial's failures with one of the symptoms, or else similar ones that belong to no known bug."""
        shown = [*occurrences_in([outcome]), *occurrences_in([outcome], expected=True)]
        if self.trigger in triggers.CLASSES:
            shown = [each for each in shown if each.key.trigger in (self.trigger, triggers.UNKNOWN, triggers.NO_FAULT)]
        wanted = {(failure.symptom, failure.pattern) for failure in self.failures}
        same = [each for each in shown if (each.failure.symptom, each.failure.pattern) in wanted]
        if same:
            return same
        known_symptoms = {symptom for schedule in self.known for symptom in schedule.produced}
        new = [each for each in shown if each.failure.symptom not in known_symptoms]
        return [each for each in new if any(_is_similar(each, failure) for failure in self.failures)]


def _is_similar(occurrence: Occurrence, target: Failure) -> bool:
    if target.kind == DELETED_VALUE:  # no other anomaly of its workload can stand in for this one
        return False
    if target.cannot_restart and occurrence.failure.cannot_restart:
        # What a crash leaves in a file is random, and so is the error of the server that reads it.
        target = msgspec.structs.replace(target, site="")
    return any(is_same_failure(symptom, target) for symptom in occurrence.group.symptoms)


class FinishedTrial(NamedTuple):
    """One run of a candidate, with its result."""

    number: int
    schedule: Schedule
    path: Path
    outcome: Outcome
    reproductions: Sequence[Occurrence]
    """Those of its failures that count as the target's."""

    @property
    def other_failures(self) -> list[Occurrence]:
        reproduced = {occurrence.failure for occurrence in self.reproductions}
        return [occurrence for occurrence in occurrences_in([self.outcome]) if occurrence.failure not in reproduced]

    def __str__(self) -> str:
        if self.reproductions:
            result = f"the same failure ({self.reproductions[0].group.title})"
        elif others := self.other_failures:
            result = f"a different failure ({others[0].group.title})"
        elif self.outcome.reasons:
            result = f"{self.outcome.verdict.value} ({self.outcome.reasons[0]})"
        else:
            result = self.outcome.verdict.value
        return f"trial {self.number} ({self.schedule.description}): {result}"


def keep_as_test(folder: RunFolder, trial: FinishedTrial, rate: object, caveat: str | None = None) -> None:
    """Writes a single file that repeats a failing trial, into the `folder` that has the trial's files."""
    run, schedule = folder.run(), trial.schedule
    head = [f"Reproduces: {trial.reproductions[0].group.title}. Trigger: {schedule.recipe}. It {rate}."]
    if caveat:
        head.append(f"It may not be minimal: {caveat}.")
    head.append("To keep it as a regression test, copy this file, and pass it to `raftstorm run`.")
    options = list(_option_lines(parse_options(run)))
    if schedule.script == Script():
        options.append(f"nemesis = {toml(NONE)}\n")
    # The file has the comment, the options, and then the schedule's tables, with [[fault]] renamed [[schedule.fault]].
    comment, _, tables = write_script(schedule.script, head=head).partition("\n\n")
    nested_tables = f"\n{tables}".replace("\n[[", "\n[[schedule.")
    write_atomically(folder.path / REPRODUCER, f"{comment.strip()}\n\n{''.join(options)}{nested_tables}".encode())
    facts = {"command": repeat_command(folder.path), "name": folder.name, "shrunk": f"{schedule.recipe}: {rate}"}
    folder.save_run(run | facts)
    write_bug_report(folder, trial.reproductions[0].failure)


def _option_lines(experiment: Experiment) -> Iterator[str]:
    """Yields a line of TOML for each option that a reproducer needs, with paths that work in another checkout."""
    defaults = msgspec.to_builtins(Experiment())
    for key, value in msgspec.to_builtins(experiment).items():
        if (value == defaults[key] and key not in ALWAYS_IN_REPRODUCER) or key in NOT_IN_REPRODUCER:
            continue
        may_be_path = isinstance(value, str) and (OPTIONS[key].is_path or key == "system")
        if may_be_path and Path(value).is_absolute():
            value = str(portable_path(Path(value)))
        yield f"{OPTIONS[key].name} = {toml(value)}\n"
