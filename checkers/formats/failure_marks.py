"""Guesses which values of an unused field, `name`, mark operations that did not succeed.

1. Group the operations that otherwise seem successful by their kind and their value in the field.
2. Find the *suspects*: the groups that may not have succeeded after all.
3. Offer options under which suspects had no effect, and options under which their outcome is unknown.

For example, if reads lack the field `won` and each cas has won=yes or won=no, both groups of cas are suspects. If reads
often return what the first group wrote, only the second can have had no effect, which gives `cas:fail=won=no`.

A *lenient* option is tried only if the history is invalid without it. `columns` has lists with one entry per operation,
of which `informative` marks the *reads with results*. Those evidently succeeded.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from itertools import compress
from typing import Final, NamedTuple

from raftstorm.checkers.formats.choices import MAX_OUTCOMES, as_pattern
from raftstorm.checkers.formats.field_map import FLAGS, likely_meaning
from raftstorm.checkers.formats.map_hints import REGISTER
from raftstorm.checkers.formats.outcome_columns import OutcomeColumns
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


def failure_mark_options(columns: OutcomeColumns, name: str) -> list[Option]:
    sizes = group_sizes(columns, name, columns.succeeded)
    if _is_identifier(columns, {group.text for group in sizes}):
        return []
    are_outcomes_in_doubt = not columns.states_outcomes or _contradicts_outcomes(columns, name, sizes)
    if not (are_outcomes_in_doubt or _is_flag_of_updates(columns, name) or _is_response(sizes)):
        return []
    evidence = _group_evidence(columns, name, sizes)
    suspects = sorted(group for group in sizes if _is_suspect(group, evidence))
    without_effect = [group for group in suspects if _may_have_had_no_effect(group, evidence)]
    options = list(_no_effect_options(name, without_effect, lenient=not are_outcomes_in_doubt))
    if are_outcomes_in_doubt:
        options += _unknown_outcome_options(name, suspects, sizes)
    return options


def group_sizes(columns: OutcomeColumns, name: str, chosen: Iterable[bool]) -> Counter[Group]:
    """Counts the `chosen` operations by their name and their value in a field."""
    sizes = Counter(compress(zip(columns.kinds, columns.texts(name), strict=True), chosen))
    return Counter({Group(f, text): size for (f, text), size in sizes.items() if f})


def _is_identifier(columns: OutcomeColumns, texts: set[str]) -> bool:
    """Returns True if a field has too many values to be an outcome, or numbers the operations of a short file."""
    if len(texts) > MAX_OUTCOMES:
        return True
    numbers_operations = len(texts) == len(columns.kinds) and all(re.search("[0-9]", text) for text in texts)
    return numbers_operations and not holds_outcomes(texts)


def holds_outcomes(texts: set[str]) -> bool:
    return any(likely_meaning(text) in NOT_OK for text in texts) or (bool(texts) and texts <= {"", *FLAGS})


def _contradicts_outcomes(columns: OutcomeColumns, name: str, groups: Collection[Group]) -> bool:
    """Returns True if a field suggests that some operations failed, although the file says that they succeeded."""
    if any(likely_meaning(group.text) in NOT_OK for group in groups):
        return True
    if any(re.search("[0-9]", group.text) for group in groups):  # it is a count, or the name of a node
        return False
    if _is_response(groups):
        return True
    return columns.is_register and all(columns.succeeded) and _is_flag_of_updates(columns, name)


def _is_flag_of_updates(columns: OutcomeColumns, name: str) -> bool:
    """Returns True for a boolean field that varies, but not among the reads with results."""
    texts = columns.texts(name)
    is_varying_flag = len(set(texts)) > 1 and set(texts) <= {"", *FLAGS}
    return is_varying_flag and len(set(compress(texts, columns.informative))) < 2


def _is_response(groups: Collection[Group]) -> bool:
    """Returns True if a field is constant except on updates that can be refused, so that it may be their response."""
    on_unconditional = {group.text for group in groups if group.f not in (*CONDITIONAL, "acquire")}
    return len(on_unconditional) == 1 and any(group.text not in on_unconditional for group in groups)


def _group_evidence(columns: OutcomeColumns, name: str, sizes: Counter[Group]) -> GroupEvidence:
    returned = set(compress(columns.results, columns.informative))
    read_back = group_sizes(columns, name, (argument in returned for argument in columns.arguments))
    texts = columns.texts(name)
    if columns.has_few_results and all(text in FLAGS or text.isalpha() for text in set(texts)):
        return GroupEvidence(sizes, read_back, success_texts=set())  # a few reads do not show what a word means
    return GroupEvidence(sizes, read_back, success_texts=set(compress(texts, columns.informative)))


def _is_suspect(group: Group, evidence: GroupEvidence) -> bool:
    """Decides by the first of four cases that applies. A group's siblings are the other groups of its kind."""
    # 1. The value is a word for an outcome.
    if likely_meaning(group.text) in NOT_OK:
        return True
    if likely_meaning(group.text) == "ok" and group.text not in FLAGS:
        return False

    # 2. Successful reads have the value too. If they have won=no, won=yes may still be the mark of a successful cas.
    siblings = [other for other in evidence.sizes if other.f == group.f and other != group]
    if group.text in evidence.success_texts:
        sibling_may_mark_success = any(sibling.text not in evidence.success_texts for sibling in siblings)
        is_majority = evidence.sizes[group] > sum(evidence.sizes[sibling] for sibling in siblings)
        evidently_succeeded = is_majority and evidence.read_back[group] >= MIN_EVIDENCE
        return group.is_update and sibling_may_mark_success and not evidently_succeeded

    # 3. The value tells operations of one kind apart.
    if siblings:
        return True

    # 4. All operations of the kind have the value. It either describes the kind, or says that they all failed.
    return _may_all_have_failed(group, evidence)


def _may_all_have_failed(group: Group, evidence: GroupEvidence) -> bool:
    """Returns True if a value that all operations of one kind share may be a failure, rather than their name."""
    update_texts = {other.text for other in evidence.sizes if other.is_update}
    varies_on_updates = len(update_texts) > 1
    if not group.is_update:
        return varies_on_updates if group.text in update_texts else {group.text, *update_texts} <= {*FLAGS}
    if group.f in CONDITIONAL and group.text in FLAGS and _is_response(evidence.sizes):
        return True
    if evidence.read_back[group] or names_operation(group):
        return False
    may_be_cas_response = group.f == "cas" and bool(group.text)
    return varies_on_updates or group.text in FLAGS or may_be_cas_response


def names_operation(group: Group) -> bool:
    """Returns True if a value is another name for the operation, such as "w" or "/write"."""
    return group.text == str(group.f)[:1] or group.text.lstrip("/").startswith((str(group.f), *REGISTER))


def _may_have_had_no_effect(group: Group, evidence: GroupEvidence) -> bool:
    if not group.is_update or likely_meaning(group.text) == "info":
        return False
    return likely_meaning(group.text) == "fail" or evidence.read_back[group] < MIN_EVIDENCE


def _no_effect_options(name: str, groups: Collection[Group], *, lenient: bool) -> Iterator[Option]:
    for text in sorted({group.text for group in groups}):
        entries = _entries(name, "fail", [group for group in groups if group.text == text])
        yield Option(entries, f"{text or 'its absence'} marks operations without effect", lenient=lenient)


def _unknown_outcome_options(name: str, suspects: Collection[Group], sizes: Counter[Group]) -> Iterator[Option]:
    """Takes each value in turn to mean success, commonest first. The other suspects then have unknown outcomes."""
    texts = [group.text for group, _ in sizes.most_common()]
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
