"""Finds out how a file records that a queue or a stack was empty, and whether timeouts hide a loss.

The models expect a removal to return one element, or null. Recorders also return a word, -1 or 0, a failure, or a list
of elements. A value that was added is always an element. If another has several meanings, the history is checked with
each, and the verdicts must agree.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence, Set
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
"""More distinct values that nobody added are corrupt elements."""
_MEANINGS: Final = {
    "absent": "it means that nothing was there",
    "info": "the outcome is unknown",
    "ok": "it is an element",
    "fail": "it says nothing about the contents",
}
_OK, _FAIL, _INFO = EventType.OK, EventType.FAIL, EventType.INFO


class _Question(NamedTuple):
    """Removals whose response has several meanings, the likeliest first."""

    subject: str
    operations: Sequence[Operation]
    meanings: Sequence[str]
    role: str
    text: str
    """The field that holds the response and its spelling, as --map names them."""


def check_empty_results(history: History, initial: Any, check: Check, *, redelivers: bool) -> list[Result]:
    """Checks a history of a queue or a stack. Raises HistoryError for a batch, unless the model `redelivers`."""
    operations, mapping = history.operations, FieldMap.parse(history.mapping)
    added = {canonical(op.value) for op in operations if op.f in (*ADDITIONS, "push")}
    added.update(map(canonical, initial or ()))
    removals = [op for op in operations if op.f in REMOVALS and op.completion is not None]
    role = "output" if "output" in mapping.fields else "value"
    strays = [op for op in removals if _is_stray(op, added) and not mapping.meaning(role, spelling(_result(op)), op.f)]
    changed = [*_unpack_batches(history, removals, strays, added, redelivers)]
    strays = [op for op in strays if not isinstance(_result(op), list)]
    changed += (_as(op, meaning) for op in strays if (meaning := _evident_meaning(op)))
    unexplained = [op for op in strays if op.outcome is _OK and not _evident_meaning(op)]
    questions = list(_markers(unexplained, added, role))
    for question in _failures(removals, mapping, role):
        if redelivers and question.role != "type":  # it is no anomaly if an element stays hidden for a while
            changed += (_as(op, "absent") for op in question.operations)
        else:
            questions.append(question)
    return _check_each_meaning(history, changed, questions, check)


def _result(op: Operation) -> Any:
    return op.completion and op.completion.value


def _is_stray(op: Operation, added: Set[Hashable]) -> bool:
    """Returns True if a removal returned a value that nobody added."""
    return op.outcome is not _FAIL and _result(op) is not None and canonical(_result(op)) not in added


def _as(op: Operation, meaning: str) -> Event:
    """Returns a removal's completion, rewritten to have one of the `_MEANINGS`."""
    assert op.completion is not None
    if meaning in ("absent", "info"):
        return replace(op.completion, type=_OK if meaning == "absent" else _INFO, value=None)
    return op.completion


def _evident_meaning(op: Operation) -> str | None:
    if op.outcome is _INFO:  # Jepsen's clients put the reason into the value
        return "info" if isinstance(_result(op), str) else None
    if says_empty(_result(op)):
        return "absent"
    is_word = isinstance(op.value, str) and op.value.isalpha()
    return "info" if is_word and likely_meaning(spelling(op.value)) == "info" else None


def _unpack_batches(
    history: History, removals: Sequence[Operation], strays: Sequence[Operation], added: Set[Hashable], allowed: bool
) -> Iterator[Event]:
    """Rewrites removals that return lists, if the elements are not lists themselves."""
    has_lists = any(isinstance(each, tuple) and each[0] == "array" for each in added)
    lists = [op for op in strays if isinstance(_result(op), list) and op.outcome is _OK]
    batches = [op for op in lists if not has_lists or all(canonical(each) in added for each in op.value)]
    several = next((op for op in batches if len(op.value) > 1), None)
    if several is None:
        yield from (replace(op.completion, value=next(iter(op.value), None)) for op in batches if op.completion)
    elif allowed:
        listed = {op.invoked for op in batches}
        for op in removals:
            if op.completion and (op.invoked in listed or op.outcome is _INFO):
                yield from (replace(op.invoke, f=BATCH), replace(op.completion, f=BATCH))
    else:
        why = f"the {several.f} returns several elements, which only --model total-queue can check"
        raise HistoryError(
            history.line_of(several.returned), f"{why}; it assumes that duplicates and any order are fine"
        )


def _markers(strays: Sequence[Operation], added: Set[Hashable], role: str) -> Iterator[_Question]:
    """A result that nobody added may be a marker if it is repeated, not positive, or unlike all elements."""
    counts = Counter(canonical(op.value) for op in strays)
    if not 0 < len(counts) <= MAX_MARKERS:
        return
    shapes = {shape(str(each)) for each in added}
    for marker, count in counts.items():
        is_usual = marker in (0, -1)
        if is_usual or count > 1 or shape(str(marker)) not in shapes:
            own = [op for op in strays if canonical(op.value) == marker]
            meanings = ("absent", "ok") if is_usual else ("absent", "info", "ok")
            subject = f"a {own[0].f} that returns {value(own[0].value)}"
            yield _Question(subject, own, meanings, role, spelling(own[0].value))


def _failures(removals: Sequence[Operation], mapping: FieldMap, role: str) -> Iterator[_Question]:
    """A failure may stand for an empty queue if it says so, or if the file has no other way to say it."""
    failed: dict[tuple[str, str], list[Operation]] = defaultdict(list)
    for op in removals:
        if op.outcome is _FAIL and op.completion:
            error = op.completion.error
            failed[("error", spelling(error)) if error else (role, spelling(op.completion.value))].append(op)
    for (field, text), own in failed.items():
        f = own[0].f
        if text and says_empty(text) and not mapping.meaning(field, text, f):
            yield _Question(f"a {f} that fails with {text!r}", own, ("absent", "fail"), field, text)
        is_settled = any(scope.startswith(f"{f}:") for scope in mapping.values)
        is_only_failure = not text and len(failed) == 1 and "type" in mapping.fields and not is_settled
        if is_only_failure and all(op.value is not None for op in removals if op.outcome is _OK):
            yield _Question(f"a {f} that fails without a reason", own, ("absent", "fail"), "type", "fail")


def _check_each_meaning(
    history: History, changed: Sequence[Event], questions: Sequence[_Question], check: Check
) -> list[Result]:
    def check_with(meanings: Mapping[int, str]) -> list[Result]:
        chosen = (_as(op, meanings.get(at, "absent")) for at, each in enumerate(questions) for op in each.operations)
        return check(history.with_events([*changed, *chosen]))

    results = check_with({})
    for at, question in enumerate(questions):
        verdicts = {"absent": verdict_of(results)}
        verdicts |= {meaning: verdict_of(check_with({at: meaning})) for meaning in question.meanings[1:]}
        if len({*verdicts.values()}) > 1:
            answers = []
            for meaning, verdict in verdicts.items():
                answer = f"{_option(history, question, meaning)} if {_MEANINGS[meaning]}"
                answers.append(f"{answer} ({verdict})" if len(questions) == 1 else answer)
            return withhold(results, f"the verdict depends on {question.subject}: pass {', or '.join(answers)}")
    return results


def _option(history: History, question: _Question, meaning: str) -> str:
    """Returns the user's --map option, with the entry that gives the response in question this meaning."""
    name = "ok" if (question.role, meaning) == ("type", "absent") else meaning
    entry = f"{question.operations[0].f}:{question.role}.{name}={as_pattern(question.text)}"
    if history.readings:
        return history.readings.option(entry)
    given = {ours: theirs for ours, theirs in history.mapping.items() if theirs != [ours]}
    return FieldMap.parse(given).option(entry)
