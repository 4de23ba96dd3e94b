"""Decides whether a run on real nodes that lacks a failure is evidence of a fix.

`Needs` is read from a run with the failure, and a `Witness` from the run without it (trials/witnesses.py).
Replays, reproducers, searches and nights all compare the two with `missing_evidence`.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

import msgspec

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.promises import NODE_RECOVERY, RECOVERY
from raftstorm.checkers.raft.catalog import invariant_title
from raftstorm.checkers.raft.polled_invariants import NAME as RAFT_POLLS
from raftstorm.checkers.raft.polled_invariants import RULES, SCENARIO_RULES, missing_fields
from raftstorm.checkers.raft.scenario_log import Ending, Play
from raftstorm.results.analysis.cause.consequences import READS
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.analysis.likeness import (
    Likeness,
    Repeats,
    compare,
    may_be_same,
)
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.analysis.triggers import NO_FAULT
from raftstorm.results.storage.untrusted_values import plain

MIN_FAULT_SHARE: Final = 0.75
"""A run is evidence of a fix only if, of each kind, this share of the failing run's faults took effect."""


class Needs(msgspec.Struct, frozen=True):
    """What a run must do in order to show a failure."""

    sighting: ObservedFailure
    faults: dict[str, int]
    promises: tuple[str, ...] = ()
    """The violated promises."""
    withdrawn: tuple[str, ...] = ()
    needs_restart: bool = True
    """False if it is known to have occurred before the final restart."""
    forms: tuple[str, ...] = ()
    """For a failure that no operation shows, such as a crash, an outage or lost cold data: all forms of its run."""
    overtaken: tuple[tuple[int, int], ...] = ()
    """As in `Witness`. These requests were slow in the failing run too."""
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

    def likeness(self, seen: ObservedFailure) -> Likeness:
        """Compares a failure from a run of the same test. One of its consequences may be this failure again."""
        own = compare(self.sighting, seen, Repeats.SCENARIO if self.scenarios else Repeats.TEST)
        is_consequence = any(may_be_same(each, seen) for each in self.consequences)
        return max(own, Likeness.MAYBE) if is_consequence else own

    def promises_among(self, made: Collection[str]) -> Sequence[str]:
        """Returns the promises that a run must check, given those that it has `made`."""
        return self.promises or [name for name in self.possible_promises if name in made] or self.possible_promises


class Fix(msgspec.Struct, frozen=True):
    """The evidence with which a command has called a failure gone from a build."""

    sighting: ObservedFailure
    before: Rate
    after: Rate


class Witness(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a run has done."""

    faults: dict[str, int]
    unknown: str = ""
    """Why it was not fully checked."""
    promises: dict[str, bool] | None = msgspec.field(default=None, name="checked")
    """Whether each promise that was made was checked. None if that was not recorded."""
    withdrawn: tuple[str, ...] = ()
    skipped_restart: bool = False
    cut_power: bool | None = None
    """Whether its final restart was a power loss, if that is known."""
    forms: tuple[str, ...] = ()
    """The client's forms that it tested."""
    overtaken: tuple[tuple[int, int], ...] = ()
    """The requests of a script that were so slow that others went first, by their operation's and their own number."""
    works_at_end: bool = False
    """True if it did all of its final steps, and nothing still failed then."""
    scenarios: tuple[Play, ...] = ()
    read_mode: str = ""
    """As in `Needs`."""

    def has_checked(self, promise: str, needs: Needs) -> bool:
        """An outage that needs no fault violates recovery, which a run without faults never records as held."""
        needs_no_fault = needs.sighting.classes == (NO_FAULT,) and not needs.faults and not needs.needs_restart
        if promise in (RECOVERY, NODE_RECOVERY) and needs_no_fault and self.works_at_end and not self.faults:
            return promise in (self.promises or ())
        return bool(self.promises and self.promises.get(promise))


def _missing_from(play: Play, needs: Needs) -> str:
    """A set-up may lack what a scenario needs to pass, and yet have shown another failure in its steps.

    The same steps then test that one, as long as the nodes report what they did before."""
    rule = needs.sighting.failure.rule
    is_own = rule in {*play.rules} - {*RULES} if rule else not READS.isdisjoint(play.rules)
    if play.outcome is not Ending.PASSED and (is_own or not (play.is_unsupported and play.is_complete)):
        return f"the scenario {play.name} was {play.outcome}{play.text and f' ({play.text})'}"
    missing = [name for name in needs.scenario_fields if name not in play.fields]
    return f"the scenario {play.name} lacked {join_and(missing)}" if missing else ""


def is_missed_by_chance(needs: Needs, run: Witness) -> bool:
    """Returns True if a run found nothing wrong, and only missed a situation that another run may well reach."""
    plays = [play for play in run.scenarios if play.name in needs.scenarios and _missing_from(play, needs)]
    return bool(plays) and all(play.is_up_to_chance for play in plays)


def _missing_steps(needs: Needs, run: Witness) -> str:
    played = {play.name: play for play in run.scenarios}
    for name in needs.scenarios:
        if reason := _missing_from(played.get(name, Play(name, Ending.NOT_PLAYED)), needs):
            return plain(reason, 300)
    for kind, count in needs.faults.items():
        if (effective := run.faults.get(kind, 0)) < MIN_FAULT_SHARE * count:
            return f"only {effective} of {plural(count, f'{plain(kind, 60)} fault')} took effect"
    return ""


def _has_tested(rule: str, needs: Needs, run: Witness) -> bool:
    """A scenario may have broken a rule that is not its own. Its steps test that too, if the polls can show it."""
    plays = [play for play in run.scenarios if play.name in needs.scenarios]
    is_provable = rule in SCENARIO_RULES and any(not missing_fields(rule, play.fields) for play in plays)
    return rule in (run.promises or ()) or (is_provable and rule not in run.withdrawn)


def missing_evidence(needs: Needs, run: Witness) -> str:
    """Says why the absence of a failure from a run means nothing, or returns "" if the run counts."""
    if reason := _missing_steps(needs, run):
        return reason
    if run.unknown:
        return f"a run was inconclusive ({run.unknown})"
    if run.promises is None:
        return "its checks were not recorded"
    for name in needs.sighting.failure.forms or (*needs.sighting.forms, *needs.forms):
        if name not in run.forms:
            return f"the form {plain(name, 60)} did not run"
    if needs.read_mode and run.read_mode and needs.read_mode != run.read_mode:
        return "the clients used another read mode, which makes it another test"
    if not {*run.overtaken} <= {*needs.overtaken}:
        return "a slow response changed the order of the requests"
    if run.skipped_restart and needs.needs_restart:
        return "the final restart was skipped"
    if needs.needs_power_loss and run.cut_power is False:
        return "the final restart did not cut the power"
    if not (required := needs.promises_among(run.promises)):
        return "the promise that it violated was not recorded"
    withdrawn = {entry.partition("@")[0] for entry in run.withdrawn if entry not in needs.withdrawn}
    for name in required:
        if name in withdrawn or not run.has_checked(name, needs):
            return f'the promise "{plain(name, 60)}" was {"withdrawn" if name in withdrawn else "not checked"}'
    if (failure := needs.sighting.failure).checker == RAFT_POLLS and not _has_tested(failure.rule, needs, run):
        return f'the invariant "{plain(invariant_title(failure.rule), 60)}" was not checked'
    return ""
