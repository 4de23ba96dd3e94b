"""What must be there after a crash of all nodes. tests/audit/test_restarts.py has whole runs."""

from itertools import count

import pytest

from raftstorm.checkers.durability import Durability
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.invariants import Bank
from raftstorm.checkers.operations.operation import operation
from raftstorm.checkers.transactions import ListAppend, RwRegister

OK, INFO = EventType.OK, EventType.INFO
LEVELS = ("read-uncommitted", "read-committed", "serializable")


def judge(checker, before, after):
    """Operations are (f, value, outcome), one after another. Each read after the crash comes a second later."""
    check, indexes = Durability([checker] if checker else [], limit_s=1), count()
    for number, (f, value, outcome) in enumerate([*before, *after]):
        shared = {"time": number * 10**9, "process": 0, "f": f, "key": None if f == "txn" else "k", "value": value}
        events = (Event(index=next(indexes), type=kind, **shared) for kind in (EventType.INVOKE, outcome))
        check.observe(operation(*events), is_after_crash=number >= len(before))
    result = check.result()
    return "kept" if result is None else {"invalid": "lost", "valid": "unclear"}.get(result.verdict, "unknown")


def step(f, value, outcome=OK):
    return "txn", [[f, "k", value]], outcome


def balances(a, b):
    return "read", {"a": a, "b": b}, OK


@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.parametrize(
    ("create", "update", "read", "empty"),
    [
        (ListAppend, step("append", 1, INFO), step("r", [1]), step("r", None)),
        (RwRegister, step("w", 1, INFO), step("r", 1), step("r", None)),
        (
            lambda level: Bank(initial={"a": 5, "b": 5}, expected=level),
            ("transfer", {"from": "a", "to": "b", "amount": 2}, INFO),
            balances(3, 7),
            balances(5, 5),
        ),
    ],
)
def test_an_update_must_survive_if_it_was_acknowledged_or_read(level, create, update, read, empty):
    checker, acknowledged = create(level), (*update[:2], OK)
    assert judge(checker, [update, empty], [empty, empty]) == judge(checker, [update, empty], [read]) == "kept"
    assert judge(checker, [update, read], [empty, empty]) == ("kept" if level == "read-uncommitted" else "lost")
    assert judge(checker, [acknowledged, empty], [empty, empty]) == "lost"
    assert judge(checker, [acknowledged, read], [empty]) == "unknown"
    assert judge(checker, [acknowledged, read], [empty, read]) == "kept"


def test_a_lost_update_needs_an_append_that_survived_it():
    before, after = [step("append", 1), step("append", 2)], [step("r", [2])] * 2
    assert [judge(ListAppend(level), before, after) for level in LEVELS] == ["unclear", "unclear", "lost"]
    assert judge(ListAppend("read-committed"), [*before, step("r", [1, 2])], after) == "lost"


def test_blind_writes_are_ordered_by_reads_or_by_the_level():
    before, after = [step("w", 1), step("w", 2)], [step("r", 1)] * 2
    assert judge(RwRegister("serializable"), before, after) == "unclear"
    assert judge(RwRegister("strong-read-committed"), before, after) == "lost"
    assert judge(RwRegister("serializable"), [*before, step("r", 2)], after) == "lost"
    replaces = "txn", [["r", "k", 1], ["w", "k", 2]], OK
    assert judge(RwRegister("serializable"), [step("w", 1), replaces, step("r", 1)], after) == "lost"
    replaces_other = "txn", [["r", "k", 2], ["w", "k", 3]], OK  # both may be ordered before the write of 1
    assert judge(RwRegister("serializable"), [*before, replaces_other, step("r", 1)], after) == "unclear"


def test_a_key_of_unknown_type_is_kept_only_if_it_reads_as_before():
    before = [("order", 1, OK), ("order", 2, OK), ("read", [1, 2], OK)]
    assert [judge(None, before, [("read", value, OK)] * 2) for value in ([2, 1], [1])] == ["kept", "unclear"]
