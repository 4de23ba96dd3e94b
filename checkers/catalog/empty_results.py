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
    role: str
    """The field that holds the response, as --map names it, such as "output" or "error"."""
    text: str
    """The response, as --map spells it."""


def check_empty_results(history: History, initial: Any, check: Check, *, redelivers: bool) -> list[Result]:
    """Checks a history of a queue or a stack. Raises HistoryError for a batch, unless the model `redelivers`."""
    operations, mapping = history.operations, FieldMap.parse(history.mapping)
    added = {canonical(op.value) for op in operations if op.f in (*ADDITIONS, "push")}
    added.update(map(canonical, initial or ()))
    removals = [op for op in operations if op.f in REMOVALS and op.completion is not None]
    role = "output" if "output" in mapping.fields else "value"

    rewritten: list[Event] = []
    lists, unexplained = [], []
    for op in removals:
        if not _returns_non_element(op, added) or mapping.meaning(role, spelling(_result(op)), op.f):
            continue  # the result is an element or null, or --map has explained it
        if meaning := _evident_meaning(op):
            rewritten.append(_with_meaning(op, meaning))
        elif op.outcome is _OK and isinstance(op.value, list):
            lists.append(op)
        elif op.outcome is _OK:
            unexplained.append(op)
    rewritten += _unpack_batches(history, removals, lists, added, redelivers)

    questions = list(_markers(unexplained, added, role))
    for question in _failures(removals, mapping, role):
        says_queue_is_empty = question.role != "type"  # that role stands for a failure without a reason
        if redelivers and says_queue_is_empty:  # it is no anomaly if an element stays hidden for a while
            rewritten += [_with_meaning(op, "absent") for op in question.operations]
        else:
            questions.append(question)
    return _check_each_meaning(history, rewritten, questions, check)


def _result(op: Operation) -> Any:
    return op.completion and op.completion.value


def _returns_non_element(op: Operation, added: Set[Hashable]) -> bool:
    """Returns True if a removal returned a value that nobody added."""
    return op.outcome is not _FAIL and _result(op) is not None and canonical(_result(op)) not in added


def _with_meaning(op: Operation, meaning: str) -> Event:
    """Returns a removal's completion, rewritten to have one of the `_MEANINGS`."""
    assert op.completion is not None
    if meaning in ("absent", "info"):
        return replace(op.completion, type=_OK if meaning == "absent" else _INFO, value=None)
    return op.completion


def _evident_meaning(op: Operation) -> str | None:
    """Returns the meaning of a result that is a word, such as "empty" or "timeout", or None if it has none."""
    if op.outcome is _INFO:  # Jepsen's clients put the reason into the value
        return "info" if isinstance(_result(op), str) else None
    if not isinstance(op.value, list) and says_empty(op.value):
        return "absent"
    is_word = isinstance(op.value, str) and op.value.isalpha()
    return "info" if is_word and likely_meaning(spelling(op.value)) == "info" else None


def _unpack_batches(
    history: History, removals: Sequence[Operation], lists: Sequence[Operation], added: Set[Hashable], allowed: bool
) -> Iterator[Event]:
    """Rewrites the removals in `lists`, which returned a list of elements.

    If no list has more than one element, each becomes that element or null. Otherwise the removals become batch
    operations if those are `allowed`, and HistoryError is raised if not."""
    elements_are_lists = any(isinstance(each, tuple) and each[0] == "array" for each in added)  # see `canonical`
    batches = [op for op in lists if not elements_are_lists or all(canonical(each) in added for each in op.value)]
    long_batch = next((op for op in batches if len(op.value) > 1), None)
    if long_batch is None:
        for op in batches:
            if op.completion:
                yield replace(op.completion, value=op.value[0] if op.value else None)
    elif allowed:
        listed = {op.invoked for op in batches}
        for op in removals:
            if op.completion and (op.invoked in listed or op.outcome is _INFO):
                yield from (replace(op.invoke, f=BATCH), replace(op.completion, f=BATCH))
    else:
        why = f"the {long_batch.f} returns several elements, which only --model total-queue can check"
        raise HistoryError(
            history.line_of(long_batch.returned), f"{why}; it assumes that duplicates and any order are fine"
        )


def _markers(unexplained: Sequence[Operation], added: Set[Hashable], role: str) -> Iterator[_Question]:
    """Yields the results that may be markers rather than corrupt elements.

    Those are 0 and -1, and any value that is repeated or that looks unlike all elements."""
    counts = Counter(canonical(op.value) for op in unexplained)
    if not 0 < len(counts) <= MAX_MARKERS:
        return
    shapes = {shape(str(each)) for each in added}
    for marker, count in counts.items():
        is_usual = marker in (0, -1)
        if is_usual or count > 1 or shape(str(marker)) not in shapes:
            matching = [op for op in unexplained if canonical(op.value) == marker]
            meanings = ("absent", "ok") if is_usual else ("absent", "info", "ok")
            subject = f"a {matching[0].f} that returns {value(matching[0].value)}"
            yield _Question(subject, matching, meanings, role, spelling(matching[0].value))


def _failures(removals: Sequence[Operation], mapping: FieldMap, role: str) -> Iterator[_Question]:
    """Yields the failures that may stand for an empty queue: they say so, or the file has no other way to say it."""
    failed: dict[tuple[str, str], list[Operation]] = defaultdict(list)
    for op in removals:
        if op.outcome is _FAIL and op.completion:
            field, reason = ("error", op.completion.error) if op.completion.error else (role, op.completion.value)
            failed[field, spelling(reason)].append(op)
    has_null_results = any(op.value is None for op in removals if op.outcome is _OK)
    has_no_other_way = len(failed) == 1 and "type" in mapping.fields and not has_null_results
    for (field, text), matching in failed.items():
        f = matching[0].f
        is_mapped = any(scope.startswith(f"{f}:") for scope in mapping.values)
        if text and says_empty(text) and not mapping.meaning(field, text, f):
            yield _Question(f"a {f} that fails with {text!r}", matching, ("absent", "fail"), field, text)
        elif not text and has_no_other_way and not is_mapped:
            yield _Question(f"a {f} that fails without a reason", matching, ("absent", "fail"), "type", "fail")


def _check_each_meaning(
    history: History, rewritten: Sequence[Event], questions: Sequence[_Question], check: Check
) -> list[Result]:
    """Checks the history with all questions answered "absent", and then with each other answer to one question."""
    events = [*rewritten, *(_with_meaning(op, "absent") for question in questions for op in question.operations)]
    results = check(history.with_events(events))
    for question in questions:
        verdicts = {"absent": verdict_of(results)}
        for meaning in question.meanings[1:]:
            changed = [_with_meaning(op, meaning) for op in question.operations]
            verdicts[meaning] = verdict_of(check(history.with_events([*events, *changed])))
        if len({*verdicts.values()}) > 1:
            answers = []
            for meaning, verdict in verdicts.items():
                answer = f"{_option(history, question, meaning)} if {_MEANINGS[meaning]}"
                answers.append(f"{answer} ({verdict})" if len(questions) == 1 else answer)
            return withhold(results, f"the verdict depends on {question.subject}: pass {', or '.join(answers)}")
    return results


def _option(history: History, question: _Question, meaning: str) -> str:
    """Returns the user's --map option, with the entry that gives the response in question this meaning."""
    # The field `type` has no meaning "absent". There, an empty queue is a success without a value.
    name = "ok" if (question.role, meaning) == ("type", "absent") else meaning
    entry = f"{question.operations[0].f}:{question.role}.{name}={as_pattern(question.text)}"
    if history.readings:
        return history.readings.option(entry)
    # A field that already has its standard name needs no entry.
    given = {ours: theirs for ours, theirs in history.mapping.items() if theirs != [ours]}
    return FieldMap.parse(given).option(entry)
