"""Decides which trials show the failure that is being shrunk, and stores the result as a test in one file."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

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
from raftstorm.results.nightly.journal_entry import ShortSchedule
from raftstorm.results.storage.store import RunFolder, write_atomically


class Target(NamedTuple):
    """A trial must show one of these failures, or one like it that no `known` schedule produces."""

    failures: Sequence[Failure]
    trigger: str = triggers.UNKNOWN
    """If the class of the trigger is known, a failure of another class is another bug, unless it needs no fault."""
    known: Sequence[ShortSchedule] = ()

    def reproductions(self, outcome: Outcome) -> list[Occurrence]:
        shown = [*occurrences_in([outcome]), *occurrences_in([outcome], expected=True)]
        if self.trigger in triggers.CLASSES:
            shown = [each for each in shown if each.key.trigger in (self.trigger, triggers.UNKNOWN, triggers.NO_FAULT)]
        wanted = {(failure.symptom, failure.pattern) for failure in self.failures}
        if named := [each for each in shown if (each.failure.symptom, each.failure.pattern) in wanted]:
            return named
        produced = {symptom for schedule in self.known for symptom in schedule.produced}
        new = [each for each in shown if each.failure.symptom not in produced]
        return [each for each in new if any(_is_alike(each, failure) for failure in self.failures)]


def _is_alike(occurrence: Occurrence, target: Failure) -> bool:
    """What a crash leaves in a file is random, and so is the error of the server that reads it."""
    if target.cannot_restart and occurrence.failure.cannot_restart:
        target = msgspec.structs.replace(target, site="")
    return target.kind != DELETED_VALUE and any(is_same_failure(each, target) for each in occurrence.group.symptoms)


class Trial(NamedTuple):
    """A run of a candidate that has ended."""

    number: int
    schedule: Schedule
    path: Path
    outcome: Outcome
    reproductions: Sequence[Occurrence]

    @property
    def other_failures(self) -> list[Occurrence]:
        reproduced = {each.failure for each in self.reproductions}
        return [each for each in occurrences_in([self.outcome]) if each.failure not in reproduced]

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


def keep_as_test(folder: RunFolder, trial: Trial, rate: object, caveat: str | None = None) -> None:
    """Gives `folder`, which has the files of a failing trial, an experiment file that needs none of the others."""
    run, script, failure = folder.run(), trial.schedule.script, trial.reproductions[0].group
    options = msgspec.to_builtins(parse_options(run))
    defaults = msgspec.to_builtins(Experiment())
    lines = []
    for key, value in options.items():
        if value != defaults[key] and key not in (*BOOKKEEPING_OPTIONS, "schedule", "nemesis", "expected", "swarm"):
            is_path = isinstance(value, str) and (OPTIONS[key].is_path or key == "system") and Path(value).is_absolute()
            lines.append(f"{OPTIONS[key].name} = {toml(str(portable_path(Path(value))) if is_path else value)}\n")
    if script == Script():
        lines.append(f"nemesis = {toml(NONE)}\n")
    head = [
        f"Reproduces: {failure.title}. Trigger: {trial.schedule.recipe}. It {rate}.",
        *([f"It may not be minimal: {caveat}."] if caveat else []),
        "To keep it as a regression test, copy this file, and pass it to `raftstorm run`.",
    ]
    comment, _, tables = write_script(script, head=head).partition("\n\n")
    nested_tables = f"\n{tables}".replace("\n[[", "\n[[schedule.")  # an experiment file has them under `schedule`
    text = f"{comment.strip()}\n\n{''.join(lines)}{nested_tables}"
    write_atomically(folder.path / REPRODUCER, text.encode())
    facts = {"command": repeat_command(folder.path), "name": folder.name, "shrunk": f"{trial.schedule.recipe}: {rate}"}
    folder.save_run(run | facts)
