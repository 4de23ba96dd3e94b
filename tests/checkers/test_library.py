"""The Python API: models by name, and invalid arguments."""

from __future__ import annotations

import json
import pickle
from typing import Any

import msgspec
import pytest

from raftstorm.checkers import library
from raftstorm.checkers.checker import Budget, ModelMismatch
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History, HistoryError
from raftstorm.checkers.library import MODELS, BadInitial, UnknownModel, check, check_bytes
from raftstorm.checkers.models import MODELS as OBJECTS
from raftstorm.checkers.verdict import Verdict

Row = tuple[str, Any, Any]
"""f, value when invoked, value when ok; one after another."""


def history(*rows: Row, lines: tuple[int, ...] = ()) -> History:
    events = []
    for f, argument, response_value in rows:
        for type_, value in ((EventType.INVOKE, argument), (EventType.OK, response_value)):
            index = len(events)
            events.append(Event(index=index, time=index, process=0, type=type_, f=f, key="x", value=value))
    return History(events, lines=lines)


@pytest.mark.parametrize(
    ("model", "rows", "initial", "verdict"),
    [
        ("register", [("write", 1, 1), ("read", None, 1)], library.DEFAULT, "valid"),
        ("register", [("write", 1, 1), ("read", None, 2)], library.DEFAULT, "invalid"),
        ("register", [("read", None, 7)], library.DEFAULT, "invalid"),
        ("register", [("read", None, 7)], 7, "valid"),
        ("register", [("read", None, None)], 7, "invalid"),
        ("cas-register", [("cas", [7, 8], [7, 8]), ("read", None, 8)], 7, "valid"),
        ("cas-register", [("cas", [7, 8], [7, 8])], library.DEFAULT, "invalid"),
        ("kv", [("append", "a", "a"), ("get", None, "a")], library.DEFAULT, "valid"),
        ("kv", [("append", "a", "a"), ("get", None, "a")], "b", "invalid"),
    ],
)
def test_verdicts(model: str, rows: list[Row], initial: Any, verdict: str) -> None:
    assert check(history(*rows), model, initial=initial).verdict == verdict


@pytest.mark.parametrize(
    ("name", "sentence"),
    [
        ("cas-registr", "There is no model named 'cas-registr': did you mean 'cas-register'?"),
        ("xyzzy", "There is no model named 'xyzzy': choose from "),
    ],
)
def test_no_such_model(name: str, sentence: str) -> None:
    with pytest.raises(UnknownModel) as caught:
        check(history(), name)
    assert str(caught.value).startswith(sentence)


def test_no_such_initial_value() -> None:
    with pytest.raises(BadInitial, match="The kv model cannot start with null: --initial must be a string"):
        check(history(), "kv", initial=None)


@pytest.mark.parametrize(
    ("model", "row", "why"),
    [
        (
            "register",
            ("cas", [1, 2], [1, 2]),
            "the register model has no operation 'cas', only read, write: if it is one of those, "
            "rename it with --map f.OPERATION=NAME",
        ),
        ("cas-register", ("cas", 1, 1), "a cas needs [expected, new], not 1 (checked as cas-register)"),
    ],
)
def test_an_unsupported_operation_is_rejected(model: str, row: Row, why: str) -> None:
    rows = (("read", None, None), row)
    for found, line in ((history(*rows), 3), (history(*rows, lines=(5, 6, 9, 9)), 9)):
        with pytest.raises(HistoryError) as caught:
            check(found, model)
        assert (caught.value.line, caught.value.reason) == (line, why)


def test_a_timeout_is_unknown() -> None:
    rows = [("append", "a", "a"), ("get", None, "a")] * 3
    result = check(history(*rows), "kv", budget=Budget(seconds_left=lambda: 0.0))
    assert (result.verdict, result.anomalies) == (Verdict.UNKNOWN, [])
    assert "time" in str(result.reason)


NEED_READS = ("long-fork", "causal-reverse", "monotonic", "unique-ids", "g-set", "broadcast", "kafka", "total-queue")
"""The models whose verdict is unknown without reads."""


@pytest.mark.parametrize("row", MODELS.values(), ids=MODELS)
def test_every_model(row: library.Model) -> None:
    """Each model accepts its default initial value and an empty history, and rejects unknown operations."""
    row.accept(row.initial)
    assert row.functions
    assert row.name not in OBJECTS or row.functions == OBJECTS[row.name].functions
    assert check(history(), row.name).verdict is (Verdict.UNKNOWN if row.name in NEED_READS else Verdict.VALID)
    with pytest.raises(HistoryError, match=r"line 1: .*frobnicate"):
        check(history(("frobnicate", None, None)), row.name)


@pytest.mark.parametrize("row", MODELS.values(), ids=MODELS)
@pytest.mark.parametrize("outcome", [EventType.FAIL, EventType.INFO, None])
def test_a_history_without_successes_is_unknown(row: library.Model, outcome: EventType | None) -> None:
    f = next(iter(row.functions))
    value = {"txn": [["read" if row.name == "multi-register" else "r", "x", None]], "acquire": None}.get(f, 1)
    if row.name == "kafka":
        value = [["send", "x", 1]]
    key = None if f == "txn" else "x"
    invoke = Event(index=0, time=0, process=0, type=EventType.INVOKE, f=f, key=key, value=value)
    ended = [] if outcome is None else [msgspec.structs.replace(invoke, index=1, type=outcome)]
    result = check(History([invoke, *ended]), row.name)
    assert result.verdict is Verdict.UNKNOWN
    assert result.reason == "no operation is known to have succeeded, so there is nothing to check"


@pytest.mark.parametrize(("mode", "verdict"), [(None, "invalid"), ("lease", "invalid"), ("stale", "valid")])
def test_reads_are_checked_by_mode(mode: str | None, verdict: str) -> None:
    """The last one reads what was overwritten."""
    events = [*history(("write", 1, 1), ("write", 2, 2), ("read", None, 1), ("read", None, 2)).events]
    events[4:6] = [msgspec.structs.replace(event, read=mode, process=1) for event in events[4:6]]
    assert check(History(events), "register").verdict == verdict


def test_not_of_model_pickles() -> None:
    error = pickle.loads(pickle.dumps(ModelMismatch(3, "why")))
    assert (error.event, error.reason, str(error)) == (3, "why", "event 3: why")


def test_a_timeout_recorded_as_a_word_is_accepted_among_batches():
    rows = [
        *[(0, type_, "enqueue", element) for element in (1, 2) for type_ in ("invoke", "ok")],
        (1, "invoke", "dequeue", None),
        (1, "ok", "dequeue", [1, 2]),
        (2, "invoke", "dequeue", None),
        (2, "info", "dequeue", "timeout"),
    ]
    lines = [json.dumps(dict(zip(("process", "type", "f", "value"), row, strict=True))) for row in rows]
    assert check_bytes("\n".join(lines).encode(), "total-queue").verdict is Verdict.VALID


CSV_START = b"process,f,start,end,value\n0,write,1,2,42\n1,read,3,4,42\n1,read,5,6,"


@pytest.mark.parametrize(("read", "is_true"), [(b"42\n", True), (b"7\n", False)])
def test_a_result_is_true_only_if_it_is_valid(read, is_true):
    assert bool(check_bytes(CSV_START + read)) is is_true


def test_an_unknown_result_is_false():
    assert not library.CheckResult(checker="linearizable", verdict=Verdict.UNKNOWN)


@pytest.mark.parametrize(("read", "is_named"), [(b"4", True), (b"4\n", False), (b'"4"', False), (b"42", False)])
def test_an_invalid_csv_file_that_may_have_been_cut_says_so(read, is_named):
    assert ("Line 4 has no line break" in check_bytes(CSV_START + read).details["remark"]) is is_named
