"""Compares failures. `compare` answers whether two are the same, may be the same, or are different.

Nothing but an experiment can show that two failures are one bug, so each use errs on its safe side:

    A list         joins only what is the SAME. A bug that is listed twice costs its reader a minute, but merging two
                   hides one.
    "Still fails"  needs the SAME failure. So does a reproducer: it shows what it was made from, and no substitute.
    "Gone"         needs every failure to be DIFFERENT, since a bug that MAYBE shows in another form is not fixed.

What it takes to be the same depends on what the second run `Repeats` of the first:

    NOTHING    The name is equal, and no known detail differs. Where all details are known, as within a search or a
               night, that is equality of `FailureGroup.key`.
    TEST       The harm is equal, and came after the same class of fault. Chance decides which workload shows it.
    SCENARIO   The same steps were played. So the class of fault tells no two violations of a rule apart, and chance
               decides whether a checker can name the wrong request.

Runs differ in what they know, so two details *agree* if they are equal or one is unknown.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from enum import Enum, IntEnum, auto
from operator import attrgetter
from typing import Final, TypeAlias

from msgspec.structs import replace

from raftstorm.checkers.raft.polled_invariants import NAME as RAFT_POLLS
from raftstorm.checkers.servers.stack_traces import innermost
from raftstorm.results.analysis.failure_signature import (
    LAST_WORDS,
    LOST,
    STALE,
    Failure,
    FailureGroup,
    Harm,
    ObservedFailure,
    harm_of,
)
from raftstorm.results.analysis.triggers import MAINTENANCE, NETWORK_OR_PROCESS, NO_FAULT, UNKNOWN

_ONLY_EXIT_CODE: Final = re.compile(r"exited with code [1-9]\d*")
"""Such a site records nothing about the error. It can be a title, but it tells no two crashes apart."""

Record: TypeAlias = Failure | ObservedFailure | FailureGroup


class Likeness(IntEnum):
    DIFFERENT = 0
    MAYBE = 1
    SAME = 2


class Repeats(Enum):
    NOTHING = auto()
    TEST = auto()
    SCENARIO = auto()


def compare(known: Record, seen: Record, repeats: Repeats = Repeats.NOTHING) -> Likeness:
    """Compares a failure that was `seen` with one from an earlier run. Groups are compared by their names alone."""
    if is_same(known, seen, repeats):
        return Likeness.SAME
    if isinstance(known, FailureGroup) and isinstance(seen, FailureGroup):
        may_be = _share_a_symptom(known, seen) and forms_overlap(known.kept_forms, seen.kept_forms)
    else:
        may_be = _may_show_as(_observed(known), _observed(seen))
    return Likeness.MAYBE if may_be else Likeness.DIFFERENT


def is_same(known: Record, seen: Record, repeats: Repeats = Repeats.NOTHING) -> bool:
    """Returns True if `compare` answers SAME."""
    if isinstance(known, FailureGroup) and isinstance(seen, FailureGroup):
        return _is_same_group(known, seen)
    first, second = _observed(known), _observed(seen)
    if repeats is Repeats.NOTHING:
        return _has_same_name(first.failure, second.failure)
    return _has_same_harm(first, second) or (repeats is Repeats.SCENARIO and _is_same_in_scenario(first, second))


def may_be_same(known: Record, seen: Record) -> bool:
    """Returns True unless `compare` answers DIFFERENT."""
    return compare(known, seen, Repeats.TEST) is not Likeness.DIFFERENT


def has_symptom(group: FailureGroup, symptom: Failure) -> bool:
    """Two bugs may share a kind of anomaly, so a further symptom counts only if the same checker reported it."""
    candidates = [group.primary, *(each for each in group.symptoms if each.checker == symptom.checker)]
    if any(_has_same_name(symptom, each) for each in candidates):
        return True
    # Whether a stale read counts as a loss depends on timing.
    return any(_has_same_name(replace(symptom, lost=False), replace(each, lost=False)) for each in candidates)


def forms_overlap(one: Collection[str], other: Collection[str]) -> bool:
    """Returns False if two schedules use forms, and none in common. The forms that one keeps vary between searches."""
    return not one or not other or not set(one).isdisjoint(other)


def is_obscured_by(known: ObservedFailure, seen: ObservedFailure) -> bool:
    """Returns True if `seen` has the same harm without any fault. No run can then show that `known` needs a fault."""
    if not {*seen.forms, *seen.failure.forms} <= {*known.forms}:  # a run can do without those
        return False
    return seen.classes == (NO_FAULT,) != known.classes and _has_same_harm(replace(known, classes=()), seen)


def _observed(record: Record) -> ObservedFailure:
    if isinstance(record, FailureGroup):
        return record.evidence[0]
    return ObservedFailure(record) if isinstance(record, Failure) else record


# The same


def _has_same_name(one: Failure, other: Failure) -> bool:
    """Returns True if both violate one invariant or are one kind of anomaly, and no known detail differs."""
    report_of = attrgetter("system", "workload", "checker", "shown_kind")
    is_alike = one.name == other.name or (report_of(one) == report_of(other) and _agree(one.rule, other.rule))
    is_same_exit = one.site == other.certain_site or one.certain_site == other.site
    sites_agree = is_same_exit or _agree(_known_site(one), _known_site(other))
    forms_agree = _agree("+".join(one.forms), "+".join(other.forms))
    return is_alike and sites_agree and forms_agree and _triggers_agree(one.trigger, other.trigger)


def _known_site(failure: Failure) -> str:
    return "" if _ONLY_EXIT_CODE.fullmatch(failure.site) else innermost(failure.site)


def _agree(one: str, other: str) -> bool:
    return one == other or not one or not other


def _triggers_agree(one: str, other: str) -> bool:
    if _agree(one, other) or UNKNOWN in (one, other):
        return True
    return {one, other} == {MAINTENANCE, NETWORK_OR_PROCESS}  # the second includes the first


def _is_same_group(known: FailureGroup, seen: FailureGroup) -> bool:
    one, other = known.primary, seen.primary
    if one.trigger or other.trigger:  # it comes from a search, which has already separated its bugs
        return known.key == seen.key
    differs_in_fate = one.id == other.id and one.lost != other.lost
    return one.pattern == other.pattern and not differs_in_fate and _share_a_symptom(known, seen)


def _has_same_harm(known: ObservedFailure, seen: ObservedFailure) -> bool:
    first, second = (
        replace(each, system="", trigger="", site=each.certain_site) for each in (known.failure, seen.failure)
    )
    if second.pattern and not first.pattern:  # an expected failure cannot stand in for an unexpected one
        return False
    if _differ_in_class(known, seen):
        return False
    if first.forms and second.forms and first.forms != second.forms:
        return False
    if first.rule and second.rule:  # a violated invariant, or the site of a crash, says more than the harm
        return _has_same_name(first, second)
    if second.lost and not first.lost and first.id == second.id:  # a stale read may turn out to be a loss
        return True
    if known.harm or seen.harm:
        return known.harm == seen.harm and {known.has_leader, seen.has_leader} != {True, False}
    return first.symptom == second.symptom or _has_same_name(first, second)


def _differ_in_class(known: ObservedFailure, seen: ObservedFailure) -> bool:
    return bool(known.classes and seen.classes) and set(known.classes).isdisjoint(seen.classes)


def _is_same_in_scenario(known: ObservedFailure, seen: ObservedFailure) -> bool:
    one, other = known.failure, seen.failure
    if one.checker == other.checker == RAFT_POLLS:
        return _has_same_harm(replace(known, classes=()), seen)
    is_alike = one.workload == other.workload and one.pattern == other.pattern
    is_wrong_data = all(harm_of(each) is Harm.WRONG_DATA and not each.rule for each in (one, other))
    return is_alike and is_wrong_data and (known.is_vague or seen.is_vague)


# Maybe the same


def _share_a_symptom(known: FailureGroup, seen: FailureGroup) -> bool:
    return has_symptom(known, seen.primary) or has_symptom(seen, known.primary)


def _may_show_as(known: ObservedFailure, seen: ObservedFailure) -> bool:
    """Returns True if a run with `seen` may show the known bug in another form."""
    one, other = known.failure, seen.failure
    is_clearer = known.is_vague and harm_of(other) is Harm.WRONG_DATA
    is_less_clear = seen.is_vague and other.workload == one.workload
    is_alike = is_less_clear or {known.harm, seen.harm} == {LOST, STALE}  # a lost value may soon be overwritten
    if is_clearer or (is_alike and not _differ_in_class(known, seen)):
        return True
    is_reworded = one.site and other.site and not _are_different_crashes(one, other)
    alike = replace(known, failure=other if is_reworded else one, has_leader=None)
    return _has_same_harm(alike, seen) or is_obscured_by(alike, seen)


def _are_different_crashes(one: Failure, other: Failure) -> bool:
    """Returns True if two crashes differ in more than a reworded message or moved code can explain."""
    if LAST_WORDS.match(one.site) and LAST_WORDS.match(other.site):
        return one.certain_site != other.certain_site
    error, _, location = one.site.rpartition(" at ")
    other_error, _, other_location = other.site.rpartition(" at ")
    return bool(error and other_error) and error != other_error and location != other_location
