"""The entries in the journals of a nightly run.

Every summary is derived from the journals alone, so it is the same whether or not the run was interrupted and resumed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.scenario_log import Play
from raftstorm.results.analysis.cause.direct_violations import SIMULATION
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, ObservedFailure
from raftstorm.results.analysis.fix_evidence import Fix, Needs, Witness
from raftstorm.results.analysis.likeness import (
    may_be_same,
)
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.analysis.same_failure import restore_groups
from raftstorm.results.analysis.triggers import harshest_class
from raftstorm.results.views.survey_table import SurveyTable

BUILD: Final = "build"
"""The checker name under which a system that cannot be built or started is reported."""
UNCLASSIFIED: Final = "not-linearizable"
"""A checker gives this kind to the violations that fit none of its others."""
CONCLUSIVE_SHARE: Final = 0.8
"""A cell has been checked if at least this share of its runs has reached a verdict."""


class Outcome(StrEnum):
    VALID = "valid"
    INVALID = "invalid"
    UNKNOWN = "unknown"
    HARNESS = "harness failure"
    """raftstorm or its environment failed."""
    STARVED = "starved machine"
    """The machine was too overloaded for the run to be conclusive."""


class Revision(msgspec.Struct, frozen=True, kw_only=True):
    """The version of the system under test, as far as it is known."""

    system: str = "raft"
    version: str | None = None
    """The version that the user states, or else the one that the server reports."""
    commit: str | None = None
    subject: str | None = None
    """The first line of that commit's message."""
    sources: str | None = None
    """The git tree id of the repository, or of the directory of a node's Python sources."""
    branch: str | None = None
    clean: bool | None = None
    """False if the source directory had uncommitted changes."""
    raftstorm: str = ""
    digest: str | None = None
    """Identifies the executable, or the images that the run did not build."""
    built: str | None = None
    """Identifies the images that the run built. Two builds of one commit rarely have the same id."""
    mounted: str | None = None
    """Identifies the files that a compose file mounts into its services, which may be their code."""
    build: str | None = None
    """The shell command with which the cell built the system from the commit."""
    name: str | None = None
    """What to call the system, if `system` is the location of a file."""
    repository: str | None = None
    """The web address of the repository, derived from its remote."""
    git_problem: str | None = None
    """Why the commit is unknown although there is a repository."""
    adapter: str | None = None
    """The program of `--node-command`, which takes the place of the system."""
    installed: bool = False
    """True if the nodes ran the Python sources of an installed package, and not those of `--node-source`."""
    other_options: tuple[tuple[str, str], ...] = ()
    """In a comparison, the options of an earlier night's cell that differ from tonight's, with their values then."""


class ShortSchedule(msgspec.Struct, frozen=True, kw_only=True):
    """A failure on real nodes after shrinking. It showed the failure in `failed` of `runs` fresh runs."""

    failure: Failure
    text: str
    """The schedule file, or nothing if the failure needs no fault."""
    options: dict[str, Any]
    """The options that differ from those of the cell."""
    size: str
    failed: int
    runs: int
    recipe: str = ""
    """Its faults, in words. Only a schedule that a search has reduced has this and the following fields."""
    episodes: tuple[str, ...] = ()
    circumstances: tuple[str, ...] = ()
    """What the failure came after, such as "kill" and "failover" (results/analysis/triggers.py)."""
    symptoms: tuple[tuple[Failure, float], ...] = ()
    """Every symptom that it has caused, each with the share of its runs that showed it."""
    labels: dict[str, int] = {}
    """If the failure hides others in its run, the labels by which a search can avoid it."""
    needs_strict_power: bool = False
    needs_silent_drop: bool = False
    unconfirmed: bool = False
    """True if no experiment has shown that it needs its faults."""
    specific: Failure | None = None
    """The symptom for which it was reduced, if that is more specific than the `failure` that its runs report."""
    sighting: ObservedFailure
    """What a run must show to count as the same failure."""
    needs: Needs | None = None
    """What a replay must do to count towards a fix."""
    scenarios: tuple[str, ...] = ()
    """The Raft scenarios that it plays instead of a `text`."""
    journal: str = ""
    """The name of its reproducer's journal of attempts, which all commands share."""

    @property
    def rate(self) -> Rate:
        return Rate(self.failed, self.runs)

    @property
    def trigger(self) -> str:
        """The class of fault that the failure needs, such as "power failure"."""
        return harshest_class(self.circumstances) if self.circumstances else self.failure.trigger

    @property
    def group(self) -> FailureGroup:
        target_symptom = replace(self.specific or self.failure, trigger=self.trigger)
        kept_forms = self.forms if self.recipe else ()  # only a search separates bugs by them
        return FailureGroup((ObservedFailure(target_symptom, text="", kept_forms=kept_forms),))

    @property
    def forms(self) -> tuple[str, ...]:
        """The forms that the failure needs, or else those that it has used."""
        return self.sighting.failure.forms or self.sighting.forms

    @property
    def produced(self) -> set[tuple[str, ...]]:
        """The symptom for which it was reduced, and those that at least half of its runs have shown.

        Two different anomalies in one workload suggest that the faults set off two bugs. Then only the symptom for
        which it was reduced counts."""
        usual = [each for each, share in self.symptoms if share >= 1 / 2]
        anomalies = {(each.workload, each.symptom) for each in usual if each.workload and each.kind != UNCLASSIFIED}
        workloads = {workload for workload, _ in anomalies}
        if len(anomalies) > len(workloads):
            return {self.group.primary.symptom}
        return {self.group.primary.symptom, *(each.symptom for each in usual)}

    def of_system(self, system: str) -> ShortSchedule:
        """Returns a copy whose signatures name this system. A night needs the name, and a search leaves it empty."""
        specific = None if self.specific is None else replace(self.specific, system=system)
        return replace(self, failure=replace(self.failure, system=system), specific=specific)

    def share_of(self, failure: Failure) -> float:
        return max((share for own, share in self.symptoms if own.symptom == failure.symptom), default=0.0)

    def __str__(self) -> str:
        if not self.runs:
            return f"{self.size}; its rate was not measured"
        return f"{self.size}; fails in {self.rate}"


class SearchFinding(msgspec.Struct, frozen=True):
    """What a search knows about the bug for which it kept a run. `CurrentFailure` has fields of the same names."""

    seen: int
    of: int
    trigger: str
    patterns: list[str]
    possibly_same_as: str = ""
    also_covers: tuple[str, ...] = ()


class JournalEntry(msgspec.Struct, frozen=True, kw_only=True):
    """One finished run, identified by its test matrix cell and its number within that cell."""

    cell: str
    number: int
    seed: int
    # The manual gives the keys "place", "came" and "story".
    backend: str = msgspec.field(name="place")
    """The backend."""
    simulated: bool = False
    """True if that backend is the simulator."""
    outcome: Outcome = msgspec.field(name="came")
    """One of "valid", "invalid", "unknown", "harness failure" and "starved machine"."""
    tested: Revision
    failures: tuple[ObservedFailure, ...] = ()
    expected: tuple[ObservedFailure, ...] = ()
    """The symptoms of the failure that the cell itself expects. Like `tolerated`, they are not among `failures`."""
    tolerated: tuple[ObservedFailure, ...] = ()
    reason: str | None = None
    """Why the run was inconclusive, retried or not stored."""
    canary: bool = False
    tries: int = 1
    run: str | None = None
    """The run directory, relative to the nightly directory, if it was stored."""
    command: str = ""
    shrunk_size: str | None = msgspec.field(default=None, name="story")
    """The size after shrinking, such as "1 fault, 4 operations, 3 nodes, 1.2 s"."""
    shrink_error: str | None = None
    """Why an attempt to shrink the run gave no result."""
    search_page: str | None = None
    """The page of the search that this run was, relative to the nightly directory."""
    seconds: float = 0.0
    ended: str = ""
    """The end time, as ISO 8601 in UTC."""
    figures: dict[str, float] = {}
    """Performance metrics by name (see results/analysis/metrics.py)."""
    assertions: dict[str, bool] = {}
    """Whether each of the servers' assertions that should hold at least once did so."""
    schedule: ShortSchedule | None = None
    """Set if this run replayed a short schedule instead of the cell's own faults."""
    recurred: bool | None = None
    """Whether it then showed the same failure, if that was recorded."""
    may_hide_it: bool = False
    """True if it instead had a failure that may be the same bug, or did not do what the failure needs."""
    fix: Fix | None = None
    """Set if it did not, and another command has confirmed that the failure is gone from this build."""
    fingerprint: dict[str, str] = {}
    """On real nodes, the digests by which other commands know its build."""
    circumstances: tuple[tuple[Failure, str], ...] = ()
    """What the failures on real nodes came after (results/analysis/triggers.py). One may have several."""
    searched: dict[Outcome, int] | None = None
    """The outcomes of a search's runs. Its first entry has them all, and its further entries have none."""
    found: SearchFinding | None = None
    survey: SurveyTable | None = None
    promises: dict[str, bool] = {}
    """Whether the run, or any run of its search, checked each promise."""
    forms: tuple[str, ...] = ()
    """The client's forms that its cell allowed."""
    faults: tuple[str, ...] = ()
    """The kinds of fault that took effect."""
    missing_faults: tuple[str, ...] = ()
    """The requested kinds that did not, if the run is inconclusive for no other reason."""
    witness: Witness | None = None
    """What a run on real nodes, or all runs of its search, have done."""
    needs: tuple[Needs, ...] = ()
    """What a regular run must do to show each of this run's symptoms again."""
    scenarios: tuple[Play, ...] = ()
    """The Raft scenarios of the run, or of all runs of its search."""
    is_repetition: bool = False
    """True if it played only the scenarios that the other runs of its cell had not reached."""
    is_aimed: bool = False
    """True if its seed was chosen to reach a change to the node."""
    options: Mapping[str, str | None] | None = None
    """The options that its cell sets. Null stands for what was not recorded."""

    @property
    def groups(self) -> list[FailureGroup]:
        return restore_groups(self.failures)

    @property
    def has_verdict(self) -> bool:
        return self.outcome in (Outcome.VALID, Outcome.INVALID)

    @property
    def was_cut_short(self) -> bool:
        """The simulator ends a run at once when it sees an unexpected violation."""
        return self.simulated and any(observed.failure.checker == SIMULATION for observed in self.failures)

    @property
    def build_failed(self) -> bool:
        return any(observed.failure.checker == BUILD for observed in self.failures)

    @property
    def is_expected(self) -> bool:
        """True if the run failed, but only in ways that the configuration expects."""
        failed = bool(self.failures or self.expected or self.tolerated)
        return failed and all(observed.failure.pattern for observed in self.failures)

    def shows(self, group: FailureGroup) -> bool:
        """Returns True if the run has this failure.

        The run may have stored it without an `expected` pattern, because the user may have added that later."""
        if not self.failures:
            return False
        if self.recurred is False and self.replays(group):  # a failure of the same name had another harm or trigger
            return False
        stored_patterns = {stored.primary.pattern for stored in self.groups if may_be_same(group, stored)}
        return group.primary.pattern in stored_patterns or "" in stored_patterns

    def needs_of(self, group: FailureGroup) -> list[Needs]:
        """A search's failure has a class of trigger, and its run may have the same symptom with other classes."""
        symptoms = {each.symptom for each in group.symptoms}
        alike = [each for each in self.needs if each.sighting.failure.symptom in symptoms]
        return [each for each in alike if group.primary.trigger in each.sighting.classes] or alike

    def replays(self, group: FailureGroup) -> bool:
        """Returns True if this run replayed the short schedule of the given failure."""
        return self.schedule is not None and may_be_same(group, self.schedule.group)

    def has_tolerated(self, group: FailureGroup) -> bool:
        """Returns True if the run may have shown this failure as one that its cell expects."""
        expected_by_cell = restore_groups(self.expected) + restore_groups(self.tolerated)
        return any(may_be_same(group, expected) for expected in expected_by_cell)

    def could_show(self, group: FailureGroup) -> bool:
        """Returns True if this run counts as evidence of whether the given failure exists."""
        if not self.has_verdict or (self.may_hide_it and self.replays(group)):
            return False
        if self.has_tolerated(group):
            return False  # the failure is not among `failures`, so the run would pass for evidence that it is gone
        if self.build_failed:
            return self.shows(group)  # a system that did not start can reveal nothing else
        return True

    def has_tested(self, group: FailureGroup) -> bool:
        """Returns True if this run shows the given failure, or has gone on for long enough to have shown it."""
        if not self.could_show(group):
            return False
        return not self.was_cut_short or group.primary.checker == BUILD or self.shows(group)


class Bisection(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the search for the commit that introduced a failure."""

    failure: Failure
    good: str
    bad: str
    candidates: int
    """The number of commits in good..bad. It is 0 if the failure turns out to occur at `good` too."""
    subject: str
    """The first line of the commit message of `bad`."""
    seeds: int
    """The number of seeds that a commit must pass to count as good."""
    risk: float | None = None
    """On real nodes, the accepted probability that one bad commit passes all its runs."""
    passed: dict[str, int] = {}
    """The clean runs of each commit so far, with which a later night continues."""
    obstacle: str = ""
    """Why the range cannot be narrowed further, if the reason is not a lack of time."""
    confirmed: bool = True
    """False until `good` has been tested. The previous night may have missed the failure by chance."""
    reproduced: bool = False
    """True once `bad` has shown the failure in a checkout."""
    files: tuple[str, ...] = ()
    """The first of the `file_count` files that the first bad commit changes."""
    file_count: int = 0
    kept_forms: tuple[str, ...] = ()
    """They tell the failure from another with the same signature."""

    @property
    def is_finished(self) -> bool:
        return self.confirmed and self.candidates <= 1

    @property
    def found_first_bad_commit(self) -> bool:
        return self.confirmed and self.candidates == 1


def is_conclusive(conclusive_runs: int, total_runs: int, min_share: float = 0.5) -> bool:
    """Returns True if enough runs of a batch, and at least one, reached a verdict for the batch to pass."""
    return conclusive_runs > 0 and conclusive_runs >= min_share * total_runs


def is_checked(runs: Iterable[JournalEntry]) -> bool:
    """Returns True if enough of a cell's runs were conclusive.

    Replays of a short schedule are left out, because that schedule may no longer fit the cell. So is a repetition."""
    own = [run for run in runs if run.schedule is None and not run.is_repetition]
    conclusive = sum(run.has_verdict and not run.build_failed for run in own) + count_covered(own)
    return is_conclusive(conclusive, len(own), CONCLUSIVE_SHARE)


def fair_sample(
    failing: Sequence[JournalEntry], runs: Sequence[JournalEntry]
) -> tuple[Sequence[JournalEntry], Sequence[JournalEntry]]:
    """Returns those of the failing runs, and of all, that show how often a random seed fails.

    Aimed runs fail more often. If only they have failed, one failure in all runs is a cautious estimate."""
    if unaimed := [run for run in failing if not run.is_aimed]:
        return unaimed, [run for run in runs if not run.is_aimed]
    return failing[:1], runs


def count_covered(runs: Sequence[JournalEntry]) -> int:
    """Counts the runs of a cell that lacked only kinds of fault which its other runs have tested."""
    tested = {kind for run in runs if run.has_verdict or run.missing_faults for kind in run.faults}
    return sum(bool(run.missing_faults) and tested.issuperset(run.missing_faults) for run in runs)


def count_outcomes(entries: Iterable[JournalEntry]) -> Counter[Outcome]:
    counts: Counter[Outcome] = Counter()
    for entry in entries:
        counts.update([entry.outcome] if entry.searched is None else entry.searched)
    return counts


def format_counts(entries: Iterable[JournalEntry]) -> str:
    """Returns text such as "12 runs: 10 valid, 2 invalid". Canary runs are not counted."""
    counts = count_outcomes(entry for entry in entries if not entry.canary)
    details = ", ".join(f"{counts[outcome]} {outcome}" for outcome in Outcome if counts[outcome])
    return plural(counts.total(), "run") + (f": {details}" if details else "")


def run_id(entry: JournalEntry) -> tuple[str, int]:
    return entry.cell, entry.number
