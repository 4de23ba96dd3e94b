"""The upper level of a list of bugs: one heading for each class of trigger and kind of harm.

One bug has many symptoms, and only experiments can show which belong together. A heading merges nothing. It puts the
entries that may be one bug side by side, so that a reader can begin with one example of each.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from typing import Final, Generic, NamedTuple, TypeVar

from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, Harm, harm_of
from raftstorm.results.storage.claims import FAILURE
from raftstorm.results.storage.untrusted_values import plain

T = TypeVar("T")
_HARMS: Final = {Harm.WRONG_DATA: "Wrong data", Harm.UNAVAILABILITY: "Outage"}
_CRASH: Final = "Crash"
_TRIGGERS: Final = {triggers.NO_FAULT: "without any fault", triggers.UNKNOWN: "with an unknown trigger"}


class HeadingKey(NamedTuple):
    trigger: str
    harm: str
    site: str


class Heading(NamedTuple, Generic[T]):
    title: str
    """Empty for a failure without a class of trigger, which stands alone."""
    example: T
    further: list[T]


def heading_key(failure: Failure, trigger: str) -> HeadingKey:
    return HeadingKey(trigger, _HARMS.get(harm_of(failure), _CRASH), failure.site)


def by_heading(
    entries: Iterable[T],
    group_of: Callable[[T], FailureGroup],
    section_of: Callable[[T], Hashable] = lambda _: None,
    has_reproducer: Callable[[T], object] = lambda _: False,
) -> list[Heading[T]]:
    """Arranges ranked entries. An example has a reproducer if possible, and is clear. Sections share no heading."""

    def obscurity(entry: T) -> tuple[bool, tuple[bool, int]]:
        return not has_reproducer(entry), group_of(entry).evidence[0].obscurity

    headings: dict[Hashable, Heading[T]] = {}
    for position, entry in enumerate(entries):
        group = group_of(entry)
        failure = group.primary
        key = (section_of(entry), heading_key(failure, failure.trigger)) if failure.trigger else position
        if key in headings and obscurity(entry) < obscurity(headings[key].example):
            title, example, further = headings[key]
            headings[key] = Heading(title, entry, [example, *further])
        elif key in headings:
            headings[key].further.append(entry)
        else:
            headings[key] = Heading(_title(group) if failure.trigger else "", entry, [])
    return list(headings.values())


def _title(group: FailureGroup) -> str:
    """Returns words such as "Wrong data after a power failure" or "Crash of db1 without any fault"."""
    trigger, harm, _ = heading_key(group.primary, group.primary.trigger)
    failed = [event.node for event in group.events if event.fact == FAILURE]
    service = f" of {failed[0]}" if harm == _CRASH and failed else ""
    return plain(f"{harm}{service} {_TRIGGERS.get(trigger) or triggers.describe(trigger)}", 200)
