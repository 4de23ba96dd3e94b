"""Finds out how a history file records that a queue or a stack was empty.

The models expect a removal to return one element, or null if there was none. Other tools also record a word such as
"empty", a marker such as -1 or 0, a failure, or a list of elements. This module rewrites those responses.

A value that was added is always an element. If another response has several possible meanings, the history is checked
with each. If the verdicts differ, the result is unknown, and names the --map entries that would settle it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Sequence, Set
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.formats.choices import as_pattern, shape
from raftstorm.checkers.formats.field_map import FieldMap, likely_meaning, spelling
from raftstorm.checkers.formatting.operation_text import value
from raftstorm.checkers.history import History, HistoryError, Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import ADDITIONS, BATCH, REMOVALS, says_empty
from raftstorm.checkers.operations.timestamp_order import Check, verdict_of, withhold
from raftstorm.checkers.verdict import Result

MAX_MARKERS: Final = 3
"""If removals return more distinct values than this that nobody added, those are corrupt elements, not markers."""
_MEANINGS: Final = {
    "absent": "it means that nothing was there",
    "info": "the outcome is unknown",
    "ok": "it is an element",
    "fail": "it says nothing about the contents",
}
_OK, _FAIL, _INFO = EventType.OK, EventType.FAIL, EventType.INFO


class _Question(NamedTuple):
    """A response that has several possible meanings, and the removals that returned it."""

    subject: str
    operations: Sequence[Operation]
    meanings: Sequence[str]
    """Keys of `_MEANINGS`. The first and likeliest is always "absent"."""
    result_field: str
    """The field that holds the response, as --map names it, such as "output" or "error"."""
    text: str
    """The response, as --map spells it."""

    @property
    def is_failure_without_reason(self) -> bool:
        return self.result_field == "type"


def check_empty_results(history: History, initial: Any, check: Check, *, redelivers: bool) -> list[Result]:
    """Checks a history of a queue or a stack. `redelivers` is true for the model total-queue.

    With any other model, a removal that returns several elements raises HistoryError."""
    operations, mapping = history.operations, FieldMap.parse(history.mapping)
    added = {canonical(op.value) for op in operations if op.f in (*ADDITIONS, "push")}
    added.update(map(canonical, initial or ()))
    removals = [op for op in operations if op.f in REMOVALS and op.completion is not None]
    result_field = "output" if "output" in mapping.fields else "value"

    # A result that nobody added is a word such as "empty", a list of elements, or possibly a marker such as -1.
    rewritten: list[Event] = []
    list_results, possible_markers = [], []
    for op in removals:
        if op.outcome is _FAIL or _result(op) is None or canonical(_result(op)) in added:
            continue
        if mapping.meaning(result_field, spelling(_result(op)), op.f):  # --map has explained it
            continue
        if meaning := _evident_meaning(op):
            rewritten.append(_with_meaning(op, meaning))
        elif op.outcome is _OK and isinstance(op.value, list):
            list_results.append(op)
        elif op.outcome is _OK:
            possible_markers.append(op)
    batches = _find_batches(list_results, added)
    for op in batches:
        if len(op.value) > 1 and not redelivers:
            why = f"the {op.f} returns several elements, which only --model total-queue can check"
            raise HistoryError(
                history.line_of(op.returned), f"{why}; it assumes that duplicates and any order are fine"
            )
    rewritten += _rewrite_batches(batches, removals)

    questions = list(_marker_questions(possible_markers, added, result_field))
    for question in _failure_questions(removals, mapping, result_field):
        # A queue that redelivers may hide its elements for a while, so finding it empty is never an anomaly.
        if redelivers and not question.is_failure_without_reason:
            rewritten += [_with_meaning(op, "absent") for op in question.operations]
        else:
            questions.append(question)
    return _check_each_meaning(history, rewritten, questions, check)


def _result(op: Operation) -> Any:
    return op.completion.value if op.completion else None


def _with_meaning(op: Operation, meaning: str) -> Event:
    """Returns a removal's completion, rewritten to have one of the `_MEANINGS`."""
    assert op.completion is not None
    if meaning == "absent":
        return replace(op.completion, type=_OK, value=None)
    if meaning == "info":
        return replace(op.completion, type=_INFO, value=None)
    return op.completion


def _evident_meaning(op: Operation) -> str | None:
    """Returns the meaning of a result that is a word, such as "empty" or "timeout", or None if it has none."""
    if op.outcome is _INFO:  # Jepsen's clients put the reason into the value
        return "info" if isinstance(_result(op), str) else None
    if not isinstance(op.value, list) and says_empty(op.value):
        return "absent"
    is_word = isinstance(op.value, str) and op.value.isalpha()
    return "info" if is_word and likely_meaning(spelling(op.value)) == "info" else None


def _find_batches(list_results: Sequence[Operation], added: Set[Hashable]) -> Sequence[Operation]:
    """Returns the removals whose result is a list of elements, rather than one corrupt element that is a list."""
    # `canonical` turns a list into a tuple that starts with "array".
    elements_are_lists = any(isinstance(element, tuple) and element[0] == "array" for element in added)
    if not elements_are_lists:
        return list_results
    return [op for op in list_results if all(canonical(element) in added for element in op.value)]


def _rewrite_batches(batches: Sequence[Operation], removals: Sequence[Operation]) -> Iterator[Event]:
    """Rewrites the results [x] to x and [] to null. If any list is longer, renames the operations to BATCH instead."""
    if all(len(op.value) <= 1 for op in batches):
        for op in batches:
            assert op.completion is not None
            yield replace(op.completion, value=op.value[0] if op.value else None)
        return
    batch_invocations = {op.invoked for op in batches}
    for op in removals:
        assert op.completion is not None
        if op.invoked in batch_invocations or op.outcome is _INFO:  # an indeterminate removal may be a batch too
            yield replace(op.invoke, f=BATCH)
            yield replace(op.completion, f=BATCH)


def _marker_questions(
    possible_markers: Sequence[Operation], added: Set[Hashable], result_field: str
) -> Iterator[_Question]:
    """Yields the results that may be markers rather than corrupt elements.

    Those are 0 and -1, and any value that is repeated or that looks unlike all elements."""
    counts = Counter(canonical(op.value) for op in possible_markers)
    if not 0 < len(counts) <= MAX_MARKERS:
        return
    shapes = {shape(str(element)) for element in added}
    for marker, count in counts.items():
        is_usual = marker in (0, -1)
        if is_usual or count > 1 or shape(str(marker)) not in shapes:
            matching = [op for op in possible_markers if canonical(op.value) == marker]
            meanings = ("absent", "ok") if is_usual else ("absent", "info", "ok")
            subject = f"a {matching[0].f} that returns {value(matching[0].value)}"
            yield _Question(subject, matching, meanings, result_field, spelling(matching[0].value))


def _failure_questions(removals: Sequence[Operation], mapping: FieldMap, result_field: str) -> Iterator[_Question]:
    """Yields the failures that may stand for an empty queue, unless --map has explained them."""
    failures = defaultdict(list)  # by a field and the reason in that field, such as ("error", "empty")
    for op in removals:
        if op.outcome is _FAIL and op.completion:
            field, reason = ("error", op.completion.error) if op.completion.error else (result_field, _result(op))
            failures[field, spelling(reason)].append(op)
    has_null_results = any(op.value is None for op in removals if op.outcome is _OK)
    # A file with only one kind of failure and no null results has no other way to record an empty queue.
    may_fail_when_empty = len(failures) == 1 and "type" in mapping.fields and not has_null_results
    for (field, reason), operations in failures.items():
        f = operations[0].f
        if reason:
            if says_empty(reason) and not mapping.meaning(field, reason, f):
                yield _Question(f"a {f} that fails with {reason!r}", operations, ("absent", "fail"), field, reason)
        elif may_fail_when_empty:
            has_map_entry = any(scope.startswith(f"{f}:") for scope in mapping.values)
            if not has_map_entry:
                yield _Question(f"a {f} that fails without a reason", operations, ("absent", "fail"), "type", "fail")


def _check_each_meaning(
    history: History, rewritten: Sequence[Event], questions: Sequence[_Question], check: Check
) -> list[Result]:
    """Checks the history with all questions answered "absent", and then with each other answer to one question."""
    events = list(rewritten)
    for question in questions:
        events += [_with_meaning(op, "absent") for op in question.operations]
    results = check(history.with_events(events))
    for question in questions:
        verdicts = {"absent": verdict_of(results)}
        for meaning in question.meanings[1:]:
            changed = [_with_meaning(op, meaning) for op in question.operations]
            verdicts[meaning] = verdict_of(check(history.with_events([*events, *changed])))
        if len({*verdicts.values()}) > 1:
            answers = []
            for meaning, verdict in verdicts.items():
                answer = f"{_map_option(history, question, meaning)} if {_MEANINGS[meaning]}"
                answers.append(f"{answer} ({verdict})" if len(questions) == 1 else answer)
            return withhold(results, f"the verdict depends on {question.subject}: pass {', or '.join(answers)}")
    return results


def _map_option(history: History, question: _Question, meaning: str) -> str:
    """Returns the user's --map option, with the entry that gives the response in question this meaning."""
    if question.is_failure_without_reason and meaning == "absent":
        meaning = "ok"  # --map has no `type.absent`, but a success without a value means the same
    entry = f"{question.operations[0].f}:{question.result_field}.{meaning}={as_pattern(question.text)}"
    if history.readings:
        return history.readings.option(entry)
    # A field that already has its standard name needs no entry.
    renamed_fields = {standard: in_file for standard, in_file in history.mapping.items() if in_file != [standard]}
    return FieldMap.parse(renamed_fields).option(entry)
