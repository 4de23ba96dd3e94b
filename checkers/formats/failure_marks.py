"""Guesses which values of an unused field mark operations that did not succeed, as `won=no` may on a cas.

unused_fields.py collects the evidence about one field, whose name is `name` here. Each guess becomes an `Option` with
--map entries such as `cas:fail=won=no`. A *lenient* option is tried only if the history is invalid without it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from typing import Final, NamedTuple

from raftstorm.checkers.formats.choices import as_pattern
from raftstorm.checkers.formats.field_map import FLAGS, likely_meaning
from raftstorm.checkers.formats.map_hints import REGISTER
from raftstorm.checkers.formats.records import CONDITIONAL, RETURNING
from raftstorm.checkers.history import Option
from raftstorm.checkers.readings import MIN_EVIDENCE

NOT_OK: Final = ("fail", "info")


class Group(NamedTuple):
    """The operations named `f` whose value in the field is `text`, which is empty if they lack the field."""

    f: str
    text: str

    @property
    def is_update(self) -> bool:
        return self.f not in RETURNING


class GroupEvidence(NamedTuple):
    sizes: Counter[Group]
    """The number of operations that seem successful by their other fields."""
    read_back: Counter[Group]
    """The number of updates whose argument some read returned."""
    success_texts: set[str]
    """The field's values on reads that evidently succeeded."""


def _suspects(evidence: GroupEvidence) -> list[Group]:
    """Returns the groups that may not have succeeded."""
    return sorted(group for group in evidence.sizes if _is_suspect(group, evidence))


def _is_suspect(group: Group, evidence: GroupEvidence) -> bool:
    if likely_meaning(group.text) in NOT_OK:
        return True
    if likely_meaning(group.text) == "ok" and group.text not in FLAGS:
        return False
    siblings = [other for other in evidence.sizes if other.f == group.f and other != group]
    if group.text not in evidence.success_texts:
        return bool(siblings) or _may_all_have_failed(group, evidence)
    # Successful reads have this value too. But if reads have won=no, and a cas has won=no or won=yes, then "yes" may
    # be the mark of a successful cas.
    if not group.is_update or all(sibling.text in evidence.success_texts for sibling in siblings):
        return False
    is_majority = evidence.sizes[group] > sum(evidence.sizes[sibling] for sibling in siblings)
    evidently_succeeded = is_majority and evidence.read_back[group] >= MIN_EVIDENCE
    return not evidently_succeeded


def _may_all_have_failed(group: Group, evidence: GroupEvidence) -> bool:
    """Returns True if a value that all operations of one kind share may be a failure, rather than their name."""
    update_texts = {other.text for other in evidence.sizes if other.is_update}
    varies_on_updates = len(update_texts) > 1
    if not group.is_update:
        return varies_on_updates and group.text in update_texts
    if group.f in CONDITIONAL and group.text in FLAGS and is_response(evidence.sizes):
        return True
    if evidence.read_back[group] or names_operation(group):
        return False
    may_be_cas_response = group.f == "cas" and bool(group.text)
    return varies_on_updates or group.text in FLAGS or may_be_cas_response


def failure_options(name: str, evidence: GroupEvidence, *, lenient: bool) -> Iterator[Option]:
    """Yields an option for each value that may mark updates without effect."""
    failed = [group for group in _suspects(evidence) if _may_have_had_no_effect(group, evidence)]
    for text in sorted({group.text for group in failed}):
        entries = _entries(name, "fail", [group for group in failed if group.text == text])
        yield Option(entries, f"{text or 'its absence'} marks operations without effect", lenient=lenient)


def _may_have_had_no_effect(group: Group, evidence: GroupEvidence) -> bool:
    if not group.is_update or likely_meaning(group.text) == "info":
        return False
    return likely_meaning(group.text) == "fail" or evidence.read_back[group] < MIN_EVIDENCE


def unknown_outcome_options(name: str, evidence: GroupEvidence) -> Iterator[Option]:
    """Takes each value in turn to mean success, commonest first. The other suspects then have unknown outcomes."""
    suspects = _suspects(evidence)
    texts = [group.text for group, _ in evidence.sizes.most_common()]
    successes = [text for text in texts if likely_meaning(text) not in NOT_OK]
    if successes and len(set(texts)) > 1:
        combinations = [tuple(group for group in suspects if group.text != success) for success in successes]
    else:  # no value can tell successes from the other operations
        combinations = [tuple(suspects)]
    for groups in dict.fromkeys(combinations):
        if groups:
            values = " or ".join(dict.fromkeys(group.text or "its absence" for group in groups))
            yield Option(_entries(name, "info", groups), f"{values} marks unknown outcomes", lenient=True)


def _entries(name: str, outcome: str, groups: Iterable[Group]) -> tuple[str, ...]:
    return tuple(f"{group.f}:{outcome}={name}={as_pattern(group.text)}" for group in groups)


def is_response(groups: Collection[Group]) -> bool:
    """Returns True if a field is constant except on updates that can be refused, so that it may be their response."""
    on_unconditional = {group.text for group in groups if group.f not in (*CONDITIONAL, "acquire")}
    return len(on_unconditional) == 1 and any(group.text not in on_unconditional for group in groups)


def names_operation(group: Group) -> bool:
    """Returns True if a value is another name for the operation, such as "w" or "/write"."""
    return group.text == str(group.f)[:1] or group.text.lstrip("/").startswith((str(group.f), *REGISTER))
