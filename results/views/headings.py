"""The upper level of a list of bugs. A heading merges nothing, but puts entries that may be one bug side by side.

A heading says only what is known. It names a class of trigger if an experiment has shown that, and otherwise just the
harm. An entry that differs from a reduced or explained one only by a guessed trigger goes under that one's heading.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from typing import Final, Generic, NamedTuple, TypeVar

from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import LOST, STALE, FailureGroup, Harm, harm_of
from raftstorm.results.storage.claims import FAILURE
from raftstorm.results.storage.untrusted_values import plain

T = TypeVar("T")
_HARMS: Final = {Harm.WRONG_DATA: "Wrong data", Harm.UNAVAILABILITY: "Outage"}
_WRONG_DATA: Final = {LOST: "Lost data", STALE: "Stale data"}
_CRASH: Final = "Crash"
_TRIGGERS: Final = {triggers.NO_FAULT: "without any fault", triggers.UNKNOWN: "with an unknown trigger"}


class Heading(NamedTuple, Generic[T]):
    title: str
    """Empty for a failure without a class of trigger, which stands alone."""
    example: T
    further: list[T]


def by_heading(
    entries: Iterable[T],
    group_of: Callable[[T], FailureGroup],
    section_of: Callable[[T], Hashable] = lambda _: None,
    has_reproducer: Callable[[T], object] = lambda _: False,
) -> list[Heading[T]]:
    """Arranges ranked entries. An example has a reproducer if possible, and is clear. Sections share no heading."""

    def obscurity(entry: T) -> tuple[object, ...]:
        first = group_of(entry).evidence[0]
        return first.suspected, not has_reproducer(entry), not first.failure.rule, first.obscurity

    listed = [(entry, group_of(entry)) for entry in entries]
    known = [each for each in listed if each[1].primary.trigger and not each[1].evidence[0].suspected]
    known += [each for each in listed if each[1].primary.trigger and (has_reproducer(each[0]) or each[1].primary.rule)]
    members: dict[Hashable, list[T]] = {}
    for position, (entry, group) in enumerate(listed):
        alike = (other for each, other in known if section_of(each) == section_of(entry) and _may_be(group, other))
        leader = next(alike, group) if group.evidence[0].suspected else group
        name = leader.primary.symptom if leader.primary.rule else ()
        key = (section_of(entry), *_words(leader), name) if group.primary.trigger else position
        members.setdefault(key, []).append(entry)
    headings = []
    for own in members.values():
        example = min(own, key=obscurity)
        headings.append(Heading(_title(group_of(example)), example, [each for each in own if each is not example]))
    return headings


def _may_be(guessed: FailureGroup, known: FailureGroup) -> bool:
    has_forms = {*known.primary.forms} <= {*guessed.evidence[0].forms}
    return has_forms and any(each.symptom == guessed.primary.symptom for each in known.symptoms)


def _words(group: FailureGroup) -> tuple[str, str]:
    """Returns what a heading says about the harm, and about the trigger."""
    first, trigger = group.evidence[0], group.primary.trigger
    harm = "Failure logged" if first.failure.is_only_logged else _HARMS.get(harm_of(first.failure), _CRASH)
    if not first.suspected:
        return harm, f" {_TRIGGERS.get(trigger) or triggers.describe(trigger)}"
    if first.failure.is_invariant:
        harm = "Violated invariant"
    elif not first.deleted:
        harm = _WRONG_DATA.get(first.harm, harm)
    return harm, ", trigger not established"


def _title(group: FailureGroup) -> str:
    """Returns words such as "Wrong data after a power failure" or "Crash of db1, trigger not established"."""
    harm, trigger = _words(group)
    failed = [event.node for event in group.events if event.fact == FAILURE]
    service = f" of {failed[0]}" if harm == _CRASH and failed else ""
    return plain(f"{harm}{service}{trigger}", 200) if group.primary.trigger else ""
