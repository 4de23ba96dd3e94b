"""Describes the bugs of a search, for the terminal, its page, `--json`, a night and `serve` alike."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.execution.replay.planning import SCHEDULE
from raftstorm.harness.exploring.bugs import Bug, bugs_to_report
from raftstorm.harness.exploring.real_shrink.search import STRICT_ONLY, Rate
from raftstorm.harness.exploring.search_store import SearchStore
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import FailureGroup, combine_groups, failure_groups
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.untrusted_values import plain


class BugEntry(NamedTuple):
    number: int
    bug: Bug
    group: FailureGroup
    """All its symptoms. The first has the text, the cause and the events of a stored run."""
    found_in: Path | None
    """Its first run of the search that is still stored."""
    reduced_run: Path | None
    """A failing run of its reduced schedule."""
    possibly_same_as: int | None
    search_runs: int

    @property
    def path(self) -> Path | None:
        return self.reduced_run or self.found_in

    @property
    def other_titles(self) -> list[str]:
        """The titles under which other runs have shown it."""
        titles = dict.fromkeys(each.group.title for each in self.bug.occurrences)
        own = next((each.group.title for each in self.bug.occurrences if each.failure == self.bug.group.primary), "")
        return [title for title in titles if title != own]

    @property
    def also_as(self) -> str:
        is_undecided = self.possibly_same_as and not self.bug.schedule
        return f"{'possibly also' if is_undecided else 'also'} as {', '.join(self.other_titles)}"

    @property
    def trigger(self) -> str:
        if schedule := self.bug.schedule:
            return plain(schedule.recipe, 600) + (f" ({STRICT_ONLY})" if schedule.needs_strict_power else "")
        circumstance = self.bug.circumstance
        is_telling = circumstance not in ("", triggers.FAULT)
        return "not established" + (f"; seen {triggers.describe(circumstance)}" if is_telling else "")

    @property
    def rate(self) -> str:
        seen = len(self.bug.outcomes)
        parts = [f"seen {'once in' if seen == 1 else f'in {seen} of'} the search's {plural(self.search_runs, 'run')}"]
        if schedule := self.bug.schedule:
            parts.insert(0, f"the schedule {Rate(schedule.failed, schedule.runs)}")
        elif trials := sum(each.trials for each in self.bug.reductions):
            parts.append(f"{plural(trials, 'trial')} found no schedule for it")
        if self.other_titles:
            parts.append(self.also_as)
        if self.possibly_same_as:
            parts.append(f"possibly the same as {self.possibly_same_as}")
        return "; ".join(parts)

    @property
    def cause(self) -> str:
        return "" if self.group.cause == self.group.text else self.group.cause

    @property
    def command(self) -> str | None:
        """A replay ends where the run did, so a reduced schedule is run as a whole."""
        if self.reduced_run is not None:
            with suppress(StoreError):
                return plain(RunFolder(self.reduced_run).run().get("command"), 4000)
        return replay_command(self.found_in) if self.found_in else None

    @property
    def expected_flags(self) -> str:
        return shlex.join(word for pattern in self.bug.patterns for word in ("--expected", pattern))

    def lines(self) -> Iterator[str]:
        is_crash = bool(self.group.primary.site)  # its title has its error
        yield f"{self.number}. {self.group.title}" + ("" if is_crash else f": {self.group.brief}")
        yield f"   trigger: {self.trigger}"
        yield f"   rate: {self.rate}"
        if self.cause:
            yield f"   cause: {self.cause}"
        yield f"   {self.command or 'its run is gone'}"

    def to_json(self) -> dict[str, Any]:
        schedule, file = self.bug.schedule, self.reduced_run and self.reduced_run / SCHEDULE
        return {
            "number": self.number,
            "id": self.group.primary.id,
            "title": self.group.title,
            "text": self.group.brief,
            "symptoms": [*dict.fromkeys(symptom.id for symptom in self.group.symptoms)],
            "trigger": self.trigger,
            "rate": schedule and {"failed": schedule.failed, "runs": schedule.runs},
            "seeds": [outcome.seed for outcome in self.bug.outcomes],
            "cause": self.cause or None,
            "possibly_same_as": self.possibly_same_as,
            "patterns": self.bug.patterns,
            "run": self.path and str(self.path),
            "schedule": str(file) if file and file.exists() else None,
            "command": self.command,
        }


def bug_entries(store: SearchStore, outcomes: Sequence[Outcome]) -> list[BugEntry]:
    """Returns the bugs that these runs of a search have shown, worst first. Raises BadInput."""
    bugs = bugs_to_report(outcomes, [*store.reductions.read()])
    entries = []
    for number, bug in enumerate(bugs, start=1):
        group, reduced = bug.group, bug.reduced
        named = sorted(bug.occurrences, key=lambda each: not each.failure.has_name_of(group.primary))
        found_in = next(filter(_is_run, (store.run_path(each.outcome) for each in named)), None)
        reduced_run = store.folder / reduced.run if reduced and reduced.run and ".." not in reduced.run else None
        reduced_run = reduced_run if reduced_run and _is_run(reduced_run) else None
        group = _as_stored(group, [path for path in (reduced_run, found_in) if path])
        if any(other is not bug and other.group.primary.has_name_of(bug.group.primary) for other in bugs):
            group = _with_trigger(group, bug.circumstance)
        same = bugs.index(bug.possibly_same_as) + 1 if bug.possibly_same_as else None
        entries.append(BugEntry(number, bug, group, found_in, reduced_run, same, len(outcomes)))
    return entries


def _is_run(path: Path) -> bool:
    return (path / "verdict.json").exists()


def _as_stored(group: FailureGroup, paths: Sequence[Path]) -> FailureGroup:
    """Returns a failure as one of these runs describes it, if possible with a cause. A journal has none."""
    described = []
    for path in paths:
        with suppress(StoreError):
            stored = [each for each in failure_groups({}, RunFolder(path).verdict() or {}) if not each.primary.pattern]
            alike = [each for each in stored if (each.primary.id, each.title) == (group.primary.id, group.title)]
            described += [each for each in stored if each.text == group.text] or alike
    if not described:
        return group
    best = min(described, key=lambda each: not each.cause)
    return combine_groups([FailureGroup((msgspec.structs.replace(best.evidence[0], failure=group.primary),)), group])


def _with_trigger(group: FailureGroup, circumstance: str) -> FailureGroup:
    first, *others = group.evidence
    failure = msgspec.structs.replace(first.failure, trigger=circumstance)
    return FailureGroup((msgspec.structs.replace(first, failure=failure), *others))
