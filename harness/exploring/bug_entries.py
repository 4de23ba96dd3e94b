"""The list of bugs as a search stores it. The terminal, the page, `--json`, a night and `serve` only show it."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.execution.replay.planning import SCHEDULE
from raftstorm.harness.exploring.bugs import CARRIED_OVER, Bug, Reduction, list_bugs
from raftstorm.harness.exploring.real_shrink.search import STRICT_ONLY, Rate
from raftstorm.harness.exploring.search_store import SearchStore
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.expected_patterns import matching_pattern, narrowest_pattern
from raftstorm.results.analysis.failure_signature import FailureGroup, ObservedFailure, failure_groups, failure_title
from raftstorm.results.nightly.artifacts import REPRODUCER, repeat_command
from raftstorm.results.nightly.journal_entry import ShortSchedule
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder, write_atomically
from raftstorm.results.storage.untrusted_values import plain

FILE: Final = "bugs.json"


class BugEntry(msgspec.Struct, frozen=True, kw_only=True):
    """One bug in the list. The paths of its runs are relative to the search's directory."""

    number: int
    evidence: tuple[ObservedFailure, ...]
    """One failure for each symptom, with the class of its trigger. The first names the entry, and has its cause."""
    symptoms: list[str]
    """The ids of these failures, and of the anomalies that their runs report as part of them."""
    seeds: list[int]
    search_runs: int
    schedule: ShortSchedule | None
    trials: int
    """How many trials were spent on its failures in vain."""
    patterns: list[str]
    also_covers: list[int]
    """The other entries with a failure that the patterns match."""
    possibly_same_as: int | None
    """For an entry without a schedule: the first entry whose schedule has shown its symptom."""
    found_in: str
    reduced_run: str
    other_schedules: dict[str, str]
    """What its other schedules do, each with its run. Two bugs that share a symptom may still differ in those."""

    @property
    def group(self) -> FailureGroup:
        return FailureGroup(self.evidence)

    @property
    def also_as(self) -> str:
        """Names the symptoms other than the first, if there are any."""
        titles = dict.fromkeys(failure_title(replace(each, trigger="")) for each in self.group.symptoms)
        others = list(titles)[1:]
        return f"also as {', '.join(others)}" if others else ""

    @property
    def trigger(self) -> str:
        if schedule := self.schedule:
            return plain(schedule.recipe, 600) + (f" ({STRICT_ONLY})" if schedule.needs_strict_power else "")
        return "not established"

    @property
    def rate(self) -> str:
        parts = [f"seen in {len(self.seeds)} of the search's {plural(self.search_runs, 'run')}", self.also_as]
        if self.schedule:
            parts.insert(0, f"the schedule {Rate(self.schedule.failed, self.schedule.runs)}")
        elif self.trials:
            parts.append(f"{plural(self.trials, 'trial')} found no schedule for it")
        if self.possibly_same_as:
            parts.append(f"the schedule of {self.possibly_same_as} has shown this symptom too")
        return "; ".join(filter(None, parts))

    @property
    def cause(self) -> str:
        return "" if self.group.cause == self.group.text else self.group.cause

    @property
    def expected_flags(self) -> str:
        flags = shlex.join(word for pattern in self.patterns for word in ("--expected", pattern))
        return flags + (f"  # also covers {', '.join(map(str, self.also_covers))}" if self.also_covers else "")

    def path(self, store: SearchStore) -> Path | None:
        return store.kept_run(self.reduced_run) or store.kept_run(self.found_in)

    def command(self, store: SearchStore) -> str | None:
        return _command(path) if (path := self.path(store)) else None

    def alternatives(self, store: SearchStore) -> dict[str, str]:
        paths = {plain(recipe, 600): store.kept_run(run) for recipe, run in self.other_schedules.items()}
        return {recipe: _command(path) for recipe, path in paths.items() if path}

    def lines(self, store: SearchStore) -> Iterator[str]:
        is_crash = bool(self.group.primary.site)  # its title has its error
        yield f"{self.number}. {self.group.title}" + ("" if is_crash else f": {self.group.brief}")
        if self.schedule:
            yield f"   trigger: {self.trigger}"
        yield f"   rate: {self.rate}"
        if self.cause:
            yield f"   cause: {self.cause}"
        yield f"   {self.command(store) or 'its run is gone'}"
        yield from (f"   or {recipe}: {command}" for recipe, command in self.alternatives(store).items())

    def to_json(self, store: SearchStore) -> dict[str, Any]:
        path, reduced = self.path(store), store.kept_run(self.reduced_run)
        return {
            "number": self.number,
            "id": self.group.primary.id,
            "title": self.group.title,
            "text": self.group.brief,
            "symptoms": self.symptoms,
            "class": self.group.primary.trigger or None,
            "trigger": self.trigger,
            "rate": self.schedule and {"failed": self.schedule.failed, "runs": self.schedule.runs},
            "seeds": self.seeds,
            "cause": self.cause or None,
            "possibly_same_as": self.possibly_same_as,
            "patterns": self.patterns,
            "also_covers": self.also_covers,
            "run": path and str(path),
            "schedule": str(reduced / SCHEDULE) if reduced and (reduced / SCHEDULE).exists() else None,
            "experiment": str(reduced / REPRODUCER) if reduced and (reduced / REPRODUCER).exists() else None,
            "command": self.command(store),
            "other_schedules": self.alternatives(store),
        }


def _command(run: Path) -> str:
    with suppress(StoreError):
        if run.parent.parent.name == "reduced" and not (run / REPRODUCER).exists():  # release 0.7.0 stored a command
            return plain(RunFolder(run).run().get("command"), 4000)
    return repeat_command(run)


class _StoredList(msgspec.Struct):
    journal_lengths: tuple[int, int]
    """The numbers of runs and of reductions that the list accounts for."""
    bugs: list[BugEntry]


def bug_entries(
    store: SearchStore, outcomes: Sequence[Outcome], runs: int = 0, *, save: bool = False
) -> list[BugEntry]:
    """Returns the stored list. `runs` is the number of runs, if `outcomes` has only the failures. Raises BadInput.

    A search that is in progress, was killed or is from an earlier release has no current list, so one is made."""
    reductions = list(store.reductions.read())
    runs = runs or len(outcomes)
    lengths = runs, len(reductions)
    with suppress(OSError, msgspec.MsgspecError):
        stored = msgspec.json.decode((store.folder / FILE).read_bytes(), type=_StoredList)
        if stored.journal_lengths == lengths and all(entry.evidence for entry in stored.bugs):
            return stored.bugs
    bugs = dict(enumerate(filter(_was_seen, list_bugs(outcomes, reductions)), start=1))
    entries = [_entry(number, bugs, store, reductions, runs) for number in bugs]
    if save:
        with suppress(StoreError):  # the journals have all that it takes to make it again
            write_atomically(store.folder / FILE, msgspec.json.encode(_StoredList(lengths, entries)))
    return entries


def _was_seen(bug: Bug) -> bool:
    """Returns False for a bug that was only carried over from an earlier search."""
    return bool(bug.occurrences) or any(each.source != CARRIED_OVER for each in bug.reductions)


def _entry(
    own_number: int, bugs: dict[int, Bug], store: SearchStore, reductions: Sequence[Reduction], runs: int
) -> BugEntry:
    bug = bugs[own_number]
    others = {number: other for number, other in bugs.items() if number != own_number}
    # The occurrences that have the bug's own name come first.
    occurrences = sorted(bug.occurrences, key=lambda each: not each.failure.has_name_of(bug.failure))
    run_names = (store.run_name(each.outcome) for each in occurrences)
    found_in = next(filter(store.kept_run, run_names), "")
    reduced_run = bug.reductions[0].run if bug.reductions else ""
    patterns = _patterns(bug)

    first = _described(bug, [store.kept_run(reduced_run), store.kept_run(found_in)])
    evidence = {bug.failure.id + bug.failure.site: first}
    for each in occurrences:
        failure = replace(each.failure, trigger=bug.failure.trigger)
        evidence.setdefault(failure.id + failure.site, replace(each.group.evidence[0], failure=failure))
    symptom_ids = [symptom.id for each in occurrences for symptom in each.group.symptoms]
    in_vain = [each for each in reductions if not each.schedule and any(map(each.was_for, occurrences))]
    showing = (number for number, other in others.items() if other.schedule and other.schedule.share_of(bug.failure))
    return BugEntry(
        number=own_number,
        evidence=tuple(evidence.values()),
        symptoms=list(dict.fromkeys([bug.failure.id, *symptom_ids])),
        seeds=[outcome.seed for outcome in bug.outcomes],
        search_runs=runs,
        schedule=bug.schedule,
        trials=sum(each.trials for each in in_vain),
        patterns=patterns,
        also_covers=[number for number, other in others.items() if _is_covered(other, patterns)],
        possibly_same_as=None if bug.schedule else next(showing, None),
        found_in=found_in,
        reduced_run=reduced_run,
        other_schedules={each.schedule.recipe: each.run for each in bug.reductions[1:] if each.schedule},
    )


def _described(bug: Bug, paths: Sequence[Path | None]) -> ObservedFailure:
    """Returns a bug's failure as one of these runs describes it, if possible with a cause. A journal has none."""
    named = [each.group for each in bug.occurrences if each.failure.has_name_of(bug.failure)]
    reported = named[0].evidence[0] if named else ObservedFailure(replace(bug.failure, trigger=""), "")
    described = []
    for path in filter(None, paths):
        with suppress(StoreError):
            described += [each.evidence[0] for each in failure_groups({}, RunFolder(path).verdict() or {})]
    keys = {reported.failure.group_key, bug.schedule and bug.schedule.failure.group_key}
    alike = [each for each in described if replace(each.failure, system="").group_key in keys]
    best = min(alike, key=lambda each: not each.cause, default=reported)  # the first that has a cause
    return replace(best, failure=replace(bug.failure, system=""))


def _patterns(bug: Bug) -> list[str]:
    """Returns the narrowest patterns that cover a bug's schedule and every occurrence."""
    failures = [bug.schedule.failure] if bug.schedule else []
    failures += [each.group.primary for each in bug.occurrences]
    patterns = []
    for failure in failures:
        circumstances = [set(each.after) for each in bug.occurrences if each.group.primary.has_name_of(failure)]
        if bug.schedule:
            circumstances.append(set(bug.schedule.circumstances))
        if bug.failure.trigger == triggers.NO_FAULT:
            circumstance = ""  # a failure that needs no fault can also come after one
        elif bug.failure.trigger == triggers.UNKNOWN:
            circumstance = triggers.FAULT
        else:
            circumstance = triggers.narrowest(set.intersection(*circumstances))
        patterns.append(narrowest_pattern(failure, circumstance))
    return [*dict.fromkeys(patterns)]


def _is_covered(bug: Bug, patterns: Sequence[str]) -> bool:
    return any(matching_pattern(each.group.primary, each.group.text, patterns, each.after) for each in bug.occurrences)
