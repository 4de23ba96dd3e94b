"""The entries in the journals of a nightly run.

Every summary is derived from the journals alone, so it is the same whether or not the run was interrupted and resumed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.results.analysis.cause.direct_violations import SIMULATION
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, ObservedFailure
from raftstorm.results.analysis.likeness import (
    may_be_same,
)
from raftstorm.results.analysis.same_failure import restore_groups
from raftstorm.results.bugs.baseline import Baseline
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome, is_conclusive
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.views.survey_table import SurveyTable

BUILD: Final = "build"
"""The checker name under which a system that cannot be built or started is reported."""
CONCLUSIVE_SHARE: Final = 0.8
"""A cell has been checked if at least this share of its runs has reached a verdict."""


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


class SearchFinding(msgspec.Struct, frozen=True):
    """What a search knows about the bug for which it kept a run. `CurrentFailure` has fields of the same names."""

    seen: int
    of: int
    trigger: str
    patterns: list[str]
    possibly_same_as: str = ""
    also_covers: tuple[str, ...] = ()


class CellRun(FinishedRun, frozen=True, kw_only=True, omit_defaults=False):
    """A finished run with its place in a night, where its test matrix cell and its number identify it."""

    cell: str
    # The manual gives the keys "place", "story" and "faults".
    backend: str = msgspec.field(name="place")
    """The backend."""
    simulated: bool = False
    """True if that backend is the simulator."""
    tested: Revision
    options: Mapping[str, str | None] | None = None
    """The options that its cell sets. Null stands for what was not recorded."""
    forms: tuple[str, ...] = ()
    """The client's forms that its cell allowed."""
    canary: bool = False
    is_repetition: bool = False
    """True if it played only the scenarios that the other runs of its cell had not reached."""
    is_aimed: bool = False
    """True if its seed was chosen to reach a change to the node."""
    tries: int = 1
    reason: str | None = None
    """Why the run was inconclusive, retried or not stored."""
    ended: str = ""
    """The end time, as ISO 8601 in UTC."""
    run: str | None = None
    """The run directory, relative to the nightly directory, if it was stored."""
    command: str = ""

    expected: tuple[ObservedFailure, ...] = ()
    """The symptoms of the failure that the cell itself expects. Like `tolerated`, they are not among `failures`."""
    tolerated: tuple[ObservedFailure, ...] = ()
    circumstances: tuple[tuple[Failure, str], ...] = ()
    """What the failures on real nodes came after (results/analysis/triggers.py). One may have several."""
    needs: tuple[Baseline, ...] = ()
    """What a regular run must do to show each of this run's symptoms again."""
    fault_kinds: tuple[str, ...] = msgspec.field(default=(), name="faults")
    """The kinds of fault that took effect."""
    missing_faults: tuple[str, ...] = ()
    """The requested kinds that did not, if the run is inconclusive for no other reason."""
    figures: dict[str, float] = msgspec.field(default_factory=dict)
    """Performance metrics by name (see results/analysis/metrics.py)."""
    assertions: dict[str, bool] = msgspec.field(default_factory=dict)
    """Whether each of the servers' assertions that should hold at least once did so."""

    shrunk_size: str | None = msgspec.field(default=None, name="story")
    """The size after shrinking, such as "1 fault, 4 operations, 3 nodes, 1.2 s"."""
    shrink_error: str | None = None
    """Why an attempt to shrink the run gave no result."""
    schedule: ShortSchedule | None = None
    """Set if this run replayed a short schedule instead of the cell's own faults."""
    recurred: bool | None = None
    """Whether it then showed the same failure, if that was recorded."""
    may_hide_it: bool = False
    """True if it instead had a failure that may be the same bug, or did not do what the failure needs."""

    searched: dict[Outcome, int] | None = None
    """The outcomes of a search's runs. Its first entry has them all, and its further entries have none. Each has the
    faults, promises and scenarios of the whole search."""
    search_page: str | None = None
    """The page of the search that this run was, relative to the nightly directory."""
    found: SearchFinding | None = None
    survey: SurveyTable | None = None

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "fault_kinds", tuple(self.faults))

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

    def needs_of(self, group: FailureGroup) -> list[Baseline]:
        """A search's failure has a class of trigger, and its run may have the same symptom with other classes."""
        symptoms = {each.symptom for each in group.symptoms}
        alike = [each for each in self.needs if each.observation.failure.symptom in symptoms]
        return [each for each in alike if group.primary.trigger in each.observation.classes] or alike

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


def is_checked(runs: Iterable[CellRun]) -> bool:
    """Returns True if enough of a cell's runs were conclusive.

    Replays of a short schedule are left out, because that schedule may no longer fit the cell. So is a repetition."""
    own = [run for run in runs if run.schedule is None and not run.is_repetition]
    conclusive = sum(run.has_verdict and not run.build_failed for run in own) + count_covered(own)
    return is_conclusive(conclusive, len(own), CONCLUSIVE_SHARE)


def fair_sample(failing: Sequence[CellRun], runs: Sequence[CellRun]) -> tuple[Sequence[CellRun], Sequence[CellRun]]:
    """Returns those of the failing runs, and of all, that show how often a random seed fails.

    Aimed runs fail more often. If only they have failed, one failure in all runs is a cautious estimate."""
    if unaimed := [run for run in failing if not run.is_aimed]:
        return unaimed, [run for run in runs if not run.is_aimed]
    return failing[:1], runs


def count_covered(runs: Sequence[CellRun]) -> int:
    """Counts the runs of a cell that lacked only kinds of fault which its other runs have tested."""
    tested = {kind for run in runs if run.has_verdict or run.missing_faults for kind in run.faults}
    return sum(bool(run.missing_faults) and tested.issuperset(run.missing_faults) for run in runs)


def count_outcomes(entries: Iterable[CellRun]) -> Counter[Outcome]:
    counts: Counter[Outcome] = Counter()
    for entry in entries:
        counts.update([entry.outcome] if entry.searched is None else entry.searched)
    return counts


def format_counts(entries: Iterable[CellRun]) -> str:
    """Returns text such as "12 runs: 10 valid, 2 invalid". Canary runs are not counted."""
    counts = count_outcomes(entry for entry in entries if not entry.canary)
    details = ", ".join(f"{counts[outcome]} {outcome}" for outcome in Outcome if counts[outcome])
    return plural(counts.total(), "run") + (f": {details}" if details else "")


def run_id(entry: CellRun) -> tuple[str, int]:
    return entry.cell, entry.number
