"""The list of bugs that a search shows, and stores in bugs.json.

Each `Bug` (results/bugs/bug_list.py) becomes a `BugEntry`, which has all that a user is shown:
its symptoms, its schedule, the runs that reproduce it, and the `--expected` patterns that pass over it. The terminal,
the search's page, `--json`, a night's summary and `serve` all format these entries, so they cannot disagree.

A *symptom* is what went wrong, such as a lost write. The *class* of a trigger is the sort of fault that a bug needs,
such as a power failure. A *reduction* is an attempt to find a short schedule that reproduces a bug, and the schedule's
*recipe* says in words what it does, as in "isolate the leader, 40 times".
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.limits import Limit
from raftstorm.harness.search.search_store import SearchStore
from raftstorm.harness.shrink.real.attempt import UNCONFIRMED, Target, unreduced_name
from raftstorm.harness.shrink.real.search import STRICT_ONLY
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.expected_patterns import matching_pattern, narrowest_pattern
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, ObservedFailure, failure_title
from raftstorm.results.analysis.likeness import (
    Repeats,
    is_obscured_by,
    is_same,
)
from raftstorm.results.analysis.same_failure import examples_of, failure_groups
from raftstorm.results.analysis.sent_requests import describe_forms, forms_by_use
from raftstorm.results.bugs.bug_list import CARRIED_OVER, Bug, Reduction, ranked_bugs
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.occurrences import Occurrence
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.nightly.artifacts import REPRODUCER, repeat_command
from raftstorm.results.nightly.bug_report import encode, explained_alone, read_evidence, report_blocks
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.journal_lines import LineFormat
from raftstorm.results.storage.migration import searches
from raftstorm.results.storage.replay_command import command_for, replay_command
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import BUG_REPORT, SCHEDULE, RunFolder, write_atomically
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views.contained import contained
from raftstorm.results.views.headings import Heading, by_heading

FILE: Final = "bugs.json"
MAX_RECIPE_CHARACTERS: Final = 600


class BugEntry(msgspec.Struct, frozen=True, kw_only=True):
    """One bug in the list. The paths of its runs are relative to the search's directory."""

    number: int
    evidence: tuple[ObservedFailure, ...]
    """One failure for each symptom, with the class of its trigger. The first names the entry, and has its cause."""
    symptoms: list[str]
    """The ids of these failures, and of the other anomalies that a run has grouped with one of them."""
    seeds: list[int]
    """The seeds of the runs that showed the bug."""
    search_runs: int
    """The number of runs in the whole search."""
    schedule: ShortSchedule | None
    attempts: int = msgspec.field(default=0, name="trials")
    """The number of attempts that were spent in vain on finding a schedule."""
    patterns: list[str] = []
    """The `--expected` patterns that cover the bug."""
    also_covers: list[int] = []
    """The numbers of the other entries with a failure that the patterns match."""
    possibly_same_as: int | None = None
    """For an entry without a schedule: the first entry whose schedule has shown its symptom."""
    found_in: str
    """A run of the search that showed the bug, or an empty string if none was kept."""
    reduced_run: str
    """A failing run of its schedule, or an empty string if it has none."""
    other_schedules: dict[str, str] = {}
    """The run of each further schedule, by its description. It may be for another bug with the same symptom."""
    status: str = ""
    """Either "new" or "still failing", if the last search of the same test had bugs."""
    obscured_by: int | None = None
    """An entry with the same harm and no fault. The faults that are related to this one may then be innocent."""
    used_forms: tuple[str, ...] = ()
    """The client's forms that its operations used, unless it has also failed with plain ones alone."""
    preceded_all_faults: bool = False
    """True if a run has shown it before any fault, which establishes its class without a reduction."""
    error: str = ""
    """Says which part of the entry is missing because of an error in raftstorm."""
    limit: Limit | None = None
    """The limit of the servers' settings that explains it."""
    unreduced: str = ""
    """Without a `schedule`, the reproducer that has a run's own faults up to the failure."""

    @property
    def observations(self) -> list[ObservedFailure]:
        classes = triggers.classes_in({self.group.primary.trigger}.intersection(triggers.CLASSES))
        observations = [
            replace(each.observation, classes=classes, has_leader=None, forms=self.used_forms) for each in self.evidence
        ]
        return [self.schedule.observation, *observations] if self.schedule else observations

    @property
    def group(self) -> FailureGroup:
        is_established = not self.schedule.unconfirmed if self.schedule else self.preceded_all_faults
        first, *others = self.evidence
        if self.schedule:
            first = replace(first, kept_forms=self.schedule.forms)
        return FailureGroup((first, *others)).with_suspected_trigger(not is_established)

    @property
    def also_as(self) -> str:
        """Names the symptoms other than the first, if there are any."""
        without_class = [
            replace(symptom, trigger="", forms=()) for symptom in self.group.symptoms
        ]  # the heading has the class
        titles = dict.fromkeys(map(failure_title, without_class))
        others = list(titles)[1:]
        return f"also as {', '.join(others)}" if others else ""

    @property
    def trigger(self) -> str:
        """Says what the schedule does."""
        if self.schedule is None:
            return "none: it appeared before any fault" if self.preceded_all_faults else "not established"
        recipe = plain(self.schedule.recipe, MAX_RECIPE_CHARACTERS)
        if self.schedule.unconfirmed:
            return f"{recipe} ({UNCONFIRMED})"
        return f"{recipe} ({STRICT_ONLY})" if self.schedule.needs_strict_power else recipe

    @property
    def rate(self) -> str:
        """Says how often the schedule and the search have shown the bug."""
        parts = []
        if self.schedule:
            parts.append(f"the schedule {self.schedule.rate.of_schedule}")
        parts.append(f"seen in {len(self.seeds)} of the search's {plural(self.search_runs, 'run')}")
        if self.also_as:
            parts.append(self.also_as)
        if self.attempts and not self.schedule:
            parts.append(f"{plural(self.attempts, 'attempt')} found no schedule for it")
        if self.possibly_same_as:
            parts.append(f"the schedule of {self.possibly_same_as} has shown this symptom too")
        return "; ".join(parts)

    @property
    def explanation(self) -> dict[str, str]:
        """Its cause and its context, by their labels."""
        explanation = self.evidence[0].explanation
        if self.obscured_by:
            again = f"This may be failure {self.obscured_by} again, which came without a fault"
            explanation["Context"] = f"{again}. Fix that one first"
        if self.limit:
            explanation["May be by design"] = plain(str(self.limit), 600)
        return explanation

    @property
    def expected_flags(self) -> str:
        flags = " ".join(f"--expected {shlex.quote(pattern)}" for pattern in self.patterns)
        if self.also_covers:
            return f"{flags}  # also covers {', '.join(map(str, self.also_covers))}"
        return flags

    def path(self, store: SearchStore) -> Path | None:
        """Returns the best run for reproducing the bug, if one still exists."""
        return store.kept_run(self.reduced_run) or store.kept_run(self.found_in)

    def unreduced_file(self, store: SearchStore) -> Path | None:
        run, _, name = self.unreduced.rpartition("/")
        file = _file_in(store.kept_run(run), name)
        return Path(file) if file else None

    def shrink_command(self, store: SearchStore) -> str | None:
        file = self.unreduced_file(store)
        return replay_command(file.parent, command="shrink", file=file.name) if file else None

    def command(self, store: SearchStore) -> str | None:
        if file := self.unreduced_file(store):
            return command_for("run", file)
        path = self.path(store)
        return _command(path) if path else None

    def bug_report(self, store: SearchStore) -> str | None:
        if self.reduced_run or not self.used_forms:
            return _file_in(store.kept_run(self.reduced_run), BUG_REPORT)
        return _file_in(store.kept_run(self.found_in), f"{self.number}-{BUG_REPORT}")

    def write_unreduced_report(self, store: SearchStore) -> None:
        """The requests of a form tell a maintainer much, even if there was no time to shrink. Raises StoreError."""
        run = store.kept_run(self.found_in) if self.used_forms and not self.reduced_run else None
        if run and (blocks := report_blocks(RunFolder(run), self.group.primary, self.used_forms[:1])):
            write_atomically(run / f"{self.number}-{BUG_REPORT}", encode(blocks))

    def alternatives(self, store: SearchStore) -> dict[str, str]:
        """Returns the command for each further schedule whose run still exists."""
        paths = {
            plain(recipe, MAX_RECIPE_CHARACTERS): store.kept_run(run) for recipe, run in self.other_schedules.items()
        }
        return {recipe: _command(path) for recipe, path in paths.items() if path}

    @property
    def name(self) -> str:
        """Names the entry below its heading, and says how often the search has seen it."""
        failure = replace(self.group.primary, trigger="")
        title = FailureGroup((replace(self.evidence[0], failure=failure),)).title
        used = f"used {describe_forms(self.used_forms)}" if self.used_forms and not failure.forms else ""
        guess = triggers.describe_guess(self.group.primary.trigger) if self.group.evidence[0].suspected else ""
        stays_down = "the server cannot restart" if self.group.cannot_restart else ""
        remarks = "; ".join(filter(None, (failure.workload, stays_down, guess, used, self.also_as)))
        runs = f"in {len(self.seeds)} of {plural(self.search_runs, 'run')}" + (self.status and f", {self.status}")
        return f"{self.number}. {title} ({remarks}), {runs}" if remarks else f"{self.number}. {title}, {runs}"

    def lines(self, store: SearchStore) -> Iterator[str]:
        """Yields the entry as the terminal shows the example of a heading."""
        is_crash = bool(self.group.primary.site)  # the title of a crash already has its error
        yield self.name if is_crash or not self.group.brief else f"{self.name}: {self.group.brief}"
        if self.error:
            yield f"   {self.error}"
        yield from (f"   {label.lower()}: {text}" for label, text in self.explanation.items())
        if self.schedule:
            yield f"   trigger: {self.trigger}. It {self.schedule.rate.of_schedule}"
        yield from (f"   {command}" for command in (self.command(store), self.shrink_command(store)) if command)
        if report := self.bug_report(store):
            yield f"   bug report: {report}"
        for recipe, command in self.alternatives(store).items():
            yield f"   or {recipe}: {command}"

    def to_json(self, store: SearchStore) -> dict[str, Any]:
        path = self.path(store)
        reduced_run = store.kept_run(self.reduced_run)
        return {
            "number": self.number,
            "id": self.group.primary.id,
            "title": self.group.title,
            "status": self.status or None,
            "text": self.group.brief,
            "symptoms": self.symptoms,
            "class": self.group.primary.trigger or None,
            "trigger": self.trigger,
            "used_forms": list(self.used_forms),
            "needed_forms": list(self.group.primary.forms),
            "rate": msgspec.to_builtins(self.schedule.rate) if self.schedule else None,
            "seeds": self.seeds,
            "cause": ". ".join(self.explanation.values()) or None,
            "established_cause": self.explanation.get("Cause"),
            "class_is_established": bool(self.group.primary.trigger) and not self.group.evidence[0].suspected,
            "limit": msgspec.to_builtins(self.limit),
            "possibly_same_as": self.possibly_same_as,
            "patterns": self.patterns,
            "also_covers": self.also_covers,
            "run": str(path) if path else None,
            "schedule": _file_in(reduced_run, SCHEDULE),
            "experiment": str(file) if (file := self.unreduced_file(store)) else _file_in(reduced_run, REPRODUCER),
            "shrink_command": self.shrink_command(store),
            "bug_report": self.bug_report(store),
            "command": self.command(store),
            "other_schedules": self.alternatives(store),
            "error": self.error or None,
        }


def headings_of(entries: Sequence[BugEntry]) -> list[Heading[BugEntry]]:
    return by_heading(
        entries, lambda entry: entry.group, lambda entry: entry.limit, has_reproducer=lambda entry: entry.schedule
    )


def list_lines(entries: Sequence[BugEntry], store: SearchStore, *, verbose: bool = False) -> Iterator[str]:
    """Yields the list for the terminal. `verbose` shows every entry in full, with its patterns."""
    previous = ""
    for heading in headings_of(entries):
        by_design = ", may be by design" if heading.example.limit else ""
        title = heading.title + by_design + (" (these may be one bug)" if heading.further else "")
        if heading.title and (heading.further or title != previous):
            yield title
        previous = title
        for entry in (heading.example, *heading.further):
            lines: list[str] = []
            with contained(f"failure {entry.number}", lines.append):
                is_example = entry is heading.example
                has_details = entry.group.brief or entry.explanation or entry.schedule or entry.bug_report(store)
                if verbose or entry.error or (is_example and has_details):
                    lines += entry.lines(store)
                else:
                    has_own_command = is_example or entry.unreduced or store.kept_run(entry.reduced_run)
                    command = has_own_command and entry.command(store)
                    lines.append(f"{entry.name}: {command}" if command else entry.name)
                if verbose and entry.patterns:
                    lines.append(f"   to pass over it: {entry.expected_flags}")
            yield from (f"  {line}" for line in lines)


def _file_in(run: Path | None, name: str) -> str | None:
    return str(run / name) if run and (run / name).exists() else None


def _command(run: Path) -> str:
    """Returns the command that repeats a run. Without a reproducer, a reduced run has only its own command."""
    is_reduced = run.parent.parent.name == "reduced"
    if is_reduced and not (run / REPRODUCER).exists():
        with suppress(StoreError):
            return plain(RunFolder(run).info().command, 4000)
    return repeat_command(run)


class _StoredList(msgspec.Struct):
    journal_lengths: tuple[int, int]
    """The numbers of runs and of reductions that the list accounts for."""
    bugs: list[BugEntry]


_LIST_FORMAT: Final = LineFormat[_StoredList](_StoredList, searches.BUG_LIST_STEPS)


def bug_entries(
    store: SearchStore, outcomes: Sequence[FinishedRun], runs: int = 0, *, save: bool = False
) -> list[BugEntry]:
    """Returns a search's list of bugs. Raises BadInput.

    `runs` is the number of runs in the search. It is needed only if `outcomes` leaves out those that passed.

    The stored list is used if it is up to date. A search that is in progress or was killed has no such list, so it is
    made from the journals, and written if `save` is set."""
    reductions = list(store.reductions.read())
    runs = runs or len(outcomes)
    journal_lengths = runs, len(reductions)
    with suppress(OSError, StoreError, msgspec.MsgspecError):
        stored = _LIST_FORMAT.decode((store.folder / FILE).read_bytes(), FILE)
        if stored.journal_lengths == journal_lengths and all(entry.evidence for entry in stored.bugs):
            return _without_repeated_examples(stored.bugs)

    bugs = numbered_bugs(outcomes, reductions)
    errors: dict[int, str] = {}
    entries = [_bare_entry(number, bug, store, runs) for number, bug in bugs.items()]

    def amend(what: str, amended: Callable[[BugEntry], BugEntry | None]) -> None:
        for position, entry in enumerate(entries):
            with contained(f"{what} of failure {entry.number}", partial(errors.setdefault, entry.number)):
                entries[position] = amended(entry) or entry

    amend("the explanation", lambda entry: _explained(entry, bugs, store, reductions))
    entries = _without_repeated_examples(entries)
    amend("the explanation", lambda entry: replace(entry, obscured_by=_obscured_by(entry, entries)))
    if earlier := [observation for bug in store.earlier_bugs.read() for observation in bug.observations]:
        amend("the status", lambda entry: replace(entry, status=_status(entry, earlier)))
    if save:
        amend("the bug report", lambda entry: entry.write_unreduced_report(store))
    if save and not errors:  # a stored list is never made again, so it must be complete
        with suppress(StoreError):  # the list can be made again from the journals
            write_atomically(store.folder / FILE, _LIST_FORMAT.encode(_StoredList(journal_lengths, entries)))
    return [replace(entry, error=errors.get(entry.number, "")) for entry in entries]


def _obscured_by(entry: BugEntry, entries: Sequence[BugEntry]) -> int | None:
    others = () if entry.schedule else entries
    return next((each.number for each in others if is_obscured_by(entry.observations[0], each.observations[0])), None)


def _status(entry: BugEntry, earlier: Sequence[ObservedFailure]) -> str:
    return "still failing" if any(is_same(each, entry.observations[0], Repeats.TEST) for each in earlier) else "new"


def not_seen_again(store: SearchStore, outcomes: Sequence[FinishedRun]) -> list[str]:
    """Describes the bugs of the last search of the same test that none of these runs has shown."""
    texts = []
    for bug in store.earlier_bugs.read():
        if bug.observations and not any(map(Target(bug.observations[0]).reproductions, outcomes)):
            tried = (
                f"nor in {plural(bug.passed, 'run')} of its reproducer" if bug.passed else "no reproducer was checked"
            )
            if bug.fix:
                tried = f"gone: its reproducer failed in {bug.fix.before} before, and in {bug.fix.after} now"
            texts.append(f"{bug.observations[0].description} (from search {plain(bug.search, 80)}; {tried})")
    return list(dict.fromkeys(texts))


def numbered_bugs(outcomes: Sequence[FinishedRun], reductions: Sequence[Reduction]) -> dict[int, Bug]:
    return dict(enumerate(filter(_was_seen, ranked_bugs(outcomes, reductions)), start=1))


def _without_repeated_examples(entries: Sequence[BugEntry]) -> list[BugEntry]:
    """Leaves an anomaly to one entry, if possible of a known class. A journal has only one per symptom and run."""
    owners: dict[tuple[str, str], BugEntry] = {}
    result = []
    for entry in sorted(entries, key=lambda entry: entry.group.primary.trigger == triggers.UNKNOWN):
        if owners.setdefault((entry.reduced_run or entry.found_in, entry.group.text), entry) is not entry:
            entry = replace(entry, evidence=(ObservedFailure(entry.group.primary, text=""), *entry.evidence[1:]))
        result.append(entry)
    return sorted(result, key=lambda entry: entry.number)


def _was_seen(bug: Bug) -> bool:
    """Returns False for a bug that was only carried over from an earlier search."""
    return bool(bug.occurrences) or any(reduction.source != CARRIED_OVER for reduction in bug.reductions)


def _examples_first(bug: Bug) -> list[Occurrence]:
    """Runs with the symptom that names the bug are the best examples."""
    return sorted(bug.occurrences, key=lambda each: is_same(each.failure, bug.failure), reverse=True)


def _bare_entry(number: int, bug: Bug, store: SearchStore, runs: int) -> BugEntry:
    """Returns what it takes to name a bug and to reproduce it."""
    occurrences = _examples_first(bug)
    run_names = (store.run_name(occurrence.outcome) for occurrence in occurrences)
    symptom_ids = [symptom.id for occurrence in occurrences for symptom in occurrence.group.symptoms]
    files = (f"{store.run_name(each.outcome)}/{unreduced_name(each.observation)}" for each in bug.occurrences)
    return BugEntry(
        unreduced="" if bug.schedule else next((name for name in files if (store.folder / name).exists()), ""),
        number=number,
        evidence=(ObservedFailure(replace(bug.failure, system=""), text=""),),
        symptoms=list(dict.fromkeys([bug.failure.id, *symptom_ids])),
        seeds=[outcome.seed for outcome in bug.outcomes],
        search_runs=runs,
        schedule=bug.schedule,
        preceded_all_faults=any(each.preceded_all_faults for each in occurrences),
        found_in=next((name for name in run_names if store.kept_run(name)), ""),
        reduced_run=bug.reductions[0].run if bug.reductions else "",
        limit=bug.limit,
    )


def _explained(
    entry: BugEntry, bugs: Mapping[int, Bug], store: SearchStore, reductions: Sequence[Reduction]
) -> BugEntry:
    """Completes a bare entry. It may refer to the other bugs by their numbers."""
    bug = bugs[entry.number]
    others = {number: other for number, other in bugs.items() if number != entry.number}
    example = _example(bug, [store.kept_run(entry.reduced_run), store.kept_run(entry.found_in)])
    patterns = _patterns(bug)
    return replace(
        entry,
        evidence=_one_for_each_symptom(replace(example, failure=entry.group.primary), _examples_first(bug)),
        attempts=_unsuccessful_attempts(bug, reductions),
        patterns=patterns,
        also_covers=[number for number, other in others.items() if _is_covered(other, patterns)],
        possibly_same_as=None if bug.schedule else _first_whose_schedule_shows(bug, others),
        used_forms=_used_forms(bug),
        other_schedules={further.schedule.recipe: further.run for further in bug.reductions[1:] if further.schedule},
    )


def _used_forms(bug: Bug) -> tuple[str, ...]:
    used = [bug.schedule.observation.forms] if bug.schedule else [occurrence.forms for occurrence in bug.occurrences]
    return tuple(forms_by_use(used)) if all(used) else ()


def _example(bug: Bug, runs: Sequence[Path | None]) -> ObservedFailure:
    """Returns an anomaly with the bug's symptom and class, and its cause. The journal has only a text."""
    wanted = replace(bug.failure, forms=bug.failure.forms or _used_forms(bug)[:1])
    for folder in map(RunFolder, filter(None, runs)):
        with suppress(StoreError):
            verdict = folder.stored_verdict()
            position, example = next(iter(examples_of(wanted, verdict).items()), (0, None))
            if example and bug.failure.trigger and not example.cause and folder.history_path.exists():
                alone = explained_alone(verdict, position, read_evidence(folder))
                return failure_groups(RunInfo(), alone)[0].evidence[0]
            if example:
                return example
    in_journal = (each.group.evidence[0] for each in bug.occurrences if is_same(each.failure, bug.failure))
    return next(in_journal, ObservedFailure(bug.failure, text=""))


def _one_for_each_symptom(main: ObservedFailure, occurrences: Sequence[Occurrence]) -> tuple[ObservedFailure, ...]:
    """Returns `main`, and then the first occurrence of each other symptom. All get the class of `main`."""
    evidence = {(main.failure.id, main.failure.site): main}
    for occurrence in occurrences:
        failure = replace(occurrence.failure, trigger=main.failure.trigger, forms=main.failure.forms)
        evidence.setdefault((failure.id, failure.site), replace(occurrence.group.evidence[0], failure=failure))
    return tuple(evidence.values())


def _unsuccessful_attempts(bug: Bug, reductions: Sequence[Reduction]) -> int:
    for_this_bug = [reduction for reduction in reductions if any(map(reduction.was_for, bug.occurrences))]
    return sum(reduction.attempts for reduction in for_this_bug if reduction.schedule is None)


def _first_whose_schedule_shows(unreduced: Bug, bugs: Mapping[int, Bug]) -> int | None:
    used = {name for occurrence in unreduced.occurrences for name in occurrence.forms}
    schedules = {number: bug.schedule for number, bug in bugs.items() if used.issuperset(bug.failure.forms)}
    return next((number for number, each in schedules.items() if each and each.share_of(unreduced.failure)), None)


def _patterns(bug: Bug) -> list[str]:
    """Returns the narrowest patterns that cover a bug's schedule and every occurrence."""
    forms = bug.failure.forms
    if not bug.schedule:  # a pattern without the forms would hide the bugs of all others
        forms = tuple(name for name in _used_forms(bug) if all(name in each.forms for each in bug.occurrences))
    seen = [(bug.schedule.failure, bug.schedule.circumstances)] if bug.schedule else []
    seen += [(_matched_symptom(each, forms), each.after) for each in bug.occurrences]
    patterns = []
    for failure in dict.fromkeys(failure for failure, _ in seen):
        circumstances = [set(after) for other, after in seen if _has_same_pattern(other, failure)]
        patterns.append(narrowest_pattern(failure, _common_circumstance(bug, circumstances)))
    return list(dict.fromkeys(patterns))


def _has_same_pattern(one: Failure, other: Failure) -> bool:
    """Two kinds of anomaly may be one symptom, but a pattern names only one of them."""
    return is_same(one, other) and bool(one.rule or one.shown_kind == other.shown_kind)


def _matched_symptom(occurrence: Occurrence, forms: tuple[str, ...]) -> Failure:
    """A pattern with forms is matched against the anomaly that used them, and any other against the primary symptom.

    No anomaly has the kind DELETED_VALUE. That symptom follows the checker's own, which has the same text."""
    if not forms:
        return occurrence.group.primary
    reported = (each.failure for each in occurrence.group.evidence if each.text == occurrence.listed.text)
    return replace(next(reported, occurrence.failure), forms=forms)


def _common_circumstance(bug: Bug, circumstances: Sequence[set[str]]) -> str:
    """Returns what a symptom of a bug has always come after, such as "failover", or else an empty string."""
    if bug.failure.trigger == triggers.NO_FAULT:
        return ""  # a failure that needs no fault can also come after one
    if bug.failure.trigger == triggers.UNKNOWN:  # all that is known is that some fault came first
        return triggers.FAULT
    common = set.intersection(*circumstances)
    return triggers.narrowest(common.intersection(bug.schedule.circumstances) if bug.schedule else common)


def _is_covered(bug: Bug, patterns: Sequence[str]) -> bool:
    return any(
        matching_pattern(each.group.primary, each.group.text, patterns, each.after, each.forms)
        for each in bug.occurrences
    )
