"""The result of one run, as the journals of searches, nights and replays store it.

It outlives the run's directory, and has what is needed to count bugs, to confirm a fix, and to plan further runs.
harness/run/finished_run.py makes it from a verdict.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.coverage.form_coverage import FormCoverage
from raftstorm.checkers.raft.scenario_log import Play
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.failure_signature import FailureGroup, ObservedFailure
from raftstorm.results.analysis.same_failure import restore_groups
from raftstorm.results.analysis.triggers import narrowest
from raftstorm.results.bugs.fingerprint import Fingerprint
from raftstorm.results.bugs.fixes import Fix
from raftstorm.results.bugs.main_phase import MainPhase
from raftstorm.results.storage.journal_lines import LineFormat
from raftstorm.results.storage.migration import searches


class Outcome(StrEnum):
    VALID = "valid"
    INVALID = "invalid"
    UNKNOWN = "unknown"
    HARNESS = "harness failure"
    """raftstorm or its environment failed."""
    STARVED = "starved machine"
    """The machine was too overloaded for the run to be conclusive."""


class Conditions(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a stored run has done besides its faults, scenarios and promises. A failure may need any of it."""

    unknown: str = ""
    """Why it was not fully checked."""
    withdrawn: tuple[str, ...] = ()
    skipped_restart: bool = False
    cut_power: bool | None = None
    """Whether its final restart was a power loss, if that is known."""
    overtaken: tuple[tuple[int, int], ...] = ()
    """The requests of a script that were so slow that others went first, by their operation's and their own number."""
    works_at_end: bool = False
    """True if it did all of its final steps, and nothing still failed then."""
    read_mode: str = ""
    """The clients' read mode, or "default". It is empty if that was not recorded."""


class FinishedRun(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    # Which run it was
    number: int = 0
    """Its number in its search, or in its cell of a night."""
    seed: int
    fork: tuple[str, ...] = ()
    choices: dict[str, Any] = {}
    """The options that a search chose for it."""
    fingerprint: Fingerprint = Fingerprint()
    """On real nodes, the digests by which other commands know its test and its build."""
    digest: str = ""
    """Identifies all that happened in a search's simulation."""

    # How it ended. A night's journal is documented with the keys "came" and "witness".
    outcome: Outcome = msgspec.field(name="came")
    """One of "valid", "invalid", "unknown", "harness failure" and "starved machine"."""
    failures: tuple[ObservedFailure, ...] = ()
    """A symptom has a record for each of its circumstances. Those of one bug share their `group`."""
    reasons: tuple[str, ...] = ()
    """Why it was not fully checked."""
    undecided: tuple[str, ...] = ()
    """The checkers that reached no verdict."""
    shortfalls: dict[str, int] = {}
    """The required value of each of the `counts` that is too low, if nothing else leaves it unchecked."""
    error: str | None = None
    """The harness error that ended it."""
    fix: Fix | None = None
    """Set if the failure that it tried to repeat has been confirmed to be gone from its build."""

    # What it did
    faults: dict[str, int] = msgspec.field(default_factory=dict, name="fault_counts")
    """The number of faults that took effect, by kind."""
    counts: dict[str, int] = {}
    """The number of successful operations of each type, and of effective faults of each kind."""
    promises: dict[str, bool] = {}
    """Whether it checked each promise. Most simulations record none."""
    scenarios: tuple[Play, ...] = ()
    form_coverage: FormCoverage | None = None
    conditions: Conditions | None = msgspec.field(default=None, name="witness")
    """What else a run on real nodes has done that a failure may need."""
    main_phase: MainPhase | None = None
    """The figures of a search's run on real nodes."""
    states: tuple[tuple[int, float], ...] = ()
    """The hash of each cluster state in a search's simulation, with the time in seconds when it first occurred."""
    windows: dict[str, int] = {}
    """How often its nodes entered each window, which is a step of a protocol such as an election (key WINDOW), and how
    often they were interrupted there (key WINDOW:INTERRUPTION)."""

    # What it cost
    seconds: float = 0.0
    """From the start of its cluster to its verdict."""
    virtual_s: float = 0.0
    cpu_s: float = 0.0

    @property
    def has_verdict(self) -> bool:
        return self.outcome in (Outcome.VALID, Outcome.INVALID)

    @property
    def verdict(self) -> Verdict:
        """The verdict if the failures that `--expected` covers are disregarded, as a search does."""
        if self.outcome is Outcome.INVALID and self.covered and not self.unexpected:
            return Verdict.UNKNOWN if self.reasons else Verdict.VALID
        return Verdict(self.outcome.value) if self.has_verdict else Verdict.UNKNOWN

    @property
    def unexpected(self) -> tuple[ObservedFailure, ...]:
        return tuple(each for each in self.failures if not each.failure.pattern)

    @property
    def covered(self) -> tuple[ObservedFailure, ...]:
        """The failures that a pattern of `--expected` has covered."""
        return tuple(each for each in self.failures if each.failure.pattern)

    @property
    def covered_circumstances(self) -> set[tuple[str, str]]:
        """Each pattern that has covered a failure on real nodes, with what that failure came after."""
        return {(each.failure.pattern, narrowest(each.after)) for each in self.covered if each.after}

    @property
    def groups(self) -> list[FailureGroup]:
        return restore_groups(self.failures)

    @property
    def observations(self) -> list[ObservedFailure]:
        """Its distinct failures in the form in which they are compared with those of other runs."""
        anonymous = (replace(each, failure=replace(each.failure, system="")) for each in self.failures)
        return list(dict.fromkeys(each.observation for each in anonymous))

    @property
    def tested_forms(self) -> tuple[str, ...]:
        return tuple(self.form_coverage.tested) if self.form_coverage else ()


RUN_LINES: Final = LineFormat[FinishedRun](FinishedRun, searches.RUN_STEPS)


def is_conclusive(conclusive_runs: int, total_runs: int, min_share: float = 0.5) -> bool:
    """Returns True if enough runs of a batch, and at least one, reached a verdict for the batch to pass."""
    return conclusive_runs > 0 and conclusive_runs >= min_share * total_runs
