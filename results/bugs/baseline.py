"""A known failure, and what another run must do in order to count as evidence against it."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Annotated, Any, Final

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.promises import NODE_RECOVERY, RECOVERY
from raftstorm.checkers.raft.catalog import invariant_title
from raftstorm.checkers.raft.polled_invariants import NAME as RAFT_POLLS
from raftstorm.checkers.raft.polled_invariants import RULES, SCENARIO_RULES, missing_fields
from raftstorm.checkers.raft.scenario_log import Ending, Play
from raftstorm.results.analysis.cause.consequences import READS
from raftstorm.results.analysis.failure_signature import Harm, ObservedFailure, harm_of
from raftstorm.results.analysis.likeness import (
    Likeness,
    Repeats,
    compare,
    may_be_same,
)
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.analysis.triggers import NO_FAULT
from raftstorm.results.bugs.fingerprint import Fingerprint
from raftstorm.results.bugs.finished_run import Conditions, FinishedRun
from raftstorm.results.storage.migration import reproducers
from raftstorm.results.storage.untrusted_values import plain

MIN_FAULT_SHARE: Final = 0.75
"""A run is evidence of a fix only if, of each kind, this share of the failing run's faults took effect."""


class Baseline(msgspec.Struct, frozen=True):
    """A failure, and what the run that showed it had done. A reproducer has this as its table `reproduces`."""

    observation: ObservedFailure = msgspec.field(name="sighting")
    faults: dict[str, int]
    promises: tuple[str, ...] = ()
    """The violated promises."""
    withdrawn: tuple[str, ...] = ()
    needs_restart: bool = True
    """False if it is known to have occurred before the final restart."""
    forms: tuple[str, ...] = ()
    """For a failure that no operation shows, such as a crash, an outage or lost cold data: all forms of its run."""
    overtaken: tuple[tuple[int, int], ...] = ()
    """As in `Conditions`. These requests were slow in the failing run too."""
    consequences: tuple[ObservedFailure, ...] = ()
    """The other anomalies that its run put down to it, as they would appear by themselves."""
    scenarios: tuple[str, ...] = ()
    """The Raft scenarios that must be played. Their faults depend on what the nodes do, so those are not counted."""
    scenario_fields: tuple[str, ...] = ()
    """The fields and methods from which the polls of a violated scenario had any data."""
    read_mode: str = ""
    """The clients' read mode, or "default". It is empty if that was not recorded."""
    needs_power_loss: bool = False
    """True if it needs the final restart, and that cut the power."""
    possible_promises: tuple[str, ...] = ()
    """If `promises` was not recorded: those to which its kind of anomaly can belong."""
    fingerprint: Fingerprint = msgspec.field(default_factory=Fingerprint)
    rate: Rate = Rate()
    best_of: Annotated[int, msgspec.Meta(ge=1, le=100)] = 1
    """The number of schedules that were measured. The best of several may have been lucky, so they share the risk."""
    build: dict[str, Any] = {}
    """What `trusted_images` needs of run.json."""
    journal: str = ""
    """The name of the journal of attempts that it shares with the run from which it was made."""
    format: int = reproducers.FORMAT

    def likeness(self, seen: ObservedFailure) -> Likeness:
        """Compares a failure from a run of the same test. One of its consequences may be this failure again."""
        own = compare(self.observation, seen, Repeats.SCENARIO if self.scenarios else Repeats.TEST)
        is_consequence = any(may_be_same(each, seen) for each in self.consequences)
        return max(own, Likeness.MAYBE) if is_consequence else own

    def is_shown_by(self, run: FinishedRun) -> bool:
        return Likeness.SAME in map(self.likeness, run.observations)

    def may_be_shown_by(self, run: FinishedRun) -> bool:
        return any(self.likeness(seen) is not Likeness.DIFFERENT for seen in run.observations)

    def promises_among(self, made: Collection[str]) -> Sequence[str]:
        """Returns the promises that a run must check, given those that it has `made`."""
        return self.promises or [name for name in self.possible_promises if name in made] or self.possible_promises


def _missing_from(play: Play, baseline: Baseline) -> str:
    """A set-up may lack what a scenario needs to pass, and yet have shown another failure in its steps.

    The same steps then test that one, as long as the nodes report what they did before."""
    rule = baseline.observation.failure.rule
    is_own = rule in {*play.rules} - {*RULES} if rule else not READS.isdisjoint(play.rules)
    if play.outcome is not Ending.PASSED and (is_own or not (play.is_unsupported and play.is_complete)):
        return f"the scenario {play.name} was {play.outcome}{play.text and f' ({play.text})'}"
    missing = [name for name in baseline.scenario_fields if name not in play.fields]
    return f"the scenario {play.name} lacked {join_and(missing)}" if missing else ""


def is_missed_by_chance(baseline: Baseline, run: FinishedRun) -> bool:
    """Returns True if a run found nothing wrong, and only missed a situation that another run may well reach."""
    plays = [play for play in run.scenarios if play.name in baseline.scenarios and _missing_from(play, baseline)]
    return bool(plays) and not run.failures and all(play.is_up_to_chance for play in plays)


def may_hide(baseline: Baseline, run: FinishedRun) -> bool:
    """Returns True if a run does not count for a reason that the bug itself may have caused."""
    if is_missed_by_chance(baseline, run):
        return False
    is_recorded = bool(run.promises or (run.conditions and run.conditions.unknown))
    return is_recorded and bool(missing_evidence(replace(baseline, faults={}), run))


def ended_at_other_rule(baseline: Baseline, run: FinishedRun) -> bool:
    """Returns True if the bug violates one of Raft's invariants, and the run has violated a safety rule."""
    rules = (each.failure for each in run.failures if each.failure.checker == RAFT_POLLS)
    return baseline.observation.failure.checker == RAFT_POLLS and Harm.WRONG_DATA in map(harm_of, rules)


def _missing_steps(baseline: Baseline, run: FinishedRun) -> str:
    played = {play.name: play for play in run.scenarios}
    for name in baseline.scenarios:
        if reason := _missing_from(played.get(name, Play(name, Ending.NOT_PLAYED)), baseline):
            return plain(reason, 300)
    for kind, count in baseline.faults.items():
        if (effective := run.faults.get(kind, 0)) < MIN_FAULT_SHARE * count:
            return f"only {effective} of {plural(count, f'{plain(kind, 60)} fault')} took effect"
    return ""


def _has_tested(rule: str, baseline: Baseline, run: FinishedRun, done: Conditions) -> bool:
    """A scenario may have broken a rule that is not its own. Its steps test that too, if the polls can show it."""
    plays = [play for play in run.scenarios if play.name in baseline.scenarios]
    is_provable = rule in SCENARIO_RULES and any(not missing_fields(rule, play.fields) for play in plays)
    return rule in run.promises or (is_provable and rule not in done.withdrawn)


def _has_checked(promise: str, baseline: Baseline, run: FinishedRun, done: Conditions) -> bool:
    """An outage that needs no fault violates recovery, which a run without faults never records as held."""
    needs_no_fault = baseline.observation.classes == (NO_FAULT,) and not baseline.faults and not baseline.needs_restart
    if promise in (RECOVERY, NODE_RECOVERY) and needs_no_fault and done.works_at_end and not run.faults:
        return promise in run.promises
    return run.promises.get(promise, False)


def missing_evidence(baseline: Baseline, run: FinishedRun) -> str:
    """Says why the absence of a failure from a run on real nodes means nothing, or returns "" if the run counts."""
    if reason := _missing_steps(baseline, run):
        return reason
    done = run.conditions
    if done and done.unknown:
        return f"a run was inconclusive ({done.unknown})"
    if done is None or not run.promises:
        return "its checks were not recorded"
    for name in baseline.observation.failure.forms or (*baseline.observation.forms, *baseline.forms):
        if name not in run.tested_forms:
            return f"the form {plain(name, 60)} did not run"
    if baseline.read_mode and done.read_mode and baseline.read_mode != done.read_mode:
        return "the clients used another read mode, which makes it another test"
    if not {*done.overtaken} <= {*baseline.overtaken}:
        return "a slow response changed the order of the requests"
    if done.skipped_restart and baseline.needs_restart:
        return "the final restart was skipped"
    if baseline.needs_power_loss and done.cut_power is False:
        return "the final restart did not cut the power"
    return _missing_checks(baseline, run, done)


def _missing_checks(baseline: Baseline, run: FinishedRun, done: Conditions) -> str:
    if not (required := baseline.promises_among(run.promises)):
        return "the promise that it violated was not recorded"
    withdrawn = {entry.partition("@")[0] for entry in done.withdrawn if entry not in baseline.withdrawn}
    for name in required:
        if name in withdrawn or not _has_checked(name, baseline, run, done):
            return f'the promise "{plain(name, 60)}" was {"withdrawn" if name in withdrawn else "not checked"}'
    failure = baseline.observation.failure
    if failure.checker == RAFT_POLLS and not _has_tested(failure.rule, baseline, run, done):
        return f'the invariant "{plain(invariant_title(failure.rule), 60)}" was not checked'
    return ""
