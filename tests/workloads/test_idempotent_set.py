"""The additions that the set workload repeats for an idempotent system."""

from collections import Counter
from dataclasses import replace

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.invariants.convergence import ConvergentSet
from raftstorm.checkers.verdict import Verdict
from raftstorm.workloads.set import WORKLOAD
from tests.results.cause.story import story
from tests.results.cause.test_stories import operation
from tests.workloads.runs import OPTIONS, Run


def test_unknown_outcomes_and_some_other_additions_are_repeated(tmp_path):
    run = Run(WORKLOAD, tmp_path, options=replace(OPTIONS, idempotent=True, ops_per_key=10_000), crashes=True)
    updates = [op for op in run.history.operations if op.f != "read"]
    unknown = {(op.key, op.value) for op in updates if op.outcome is EventType.INFO}
    attempts = Counter((op.key, op.value) for op in updates)
    assert {op.f for op in updates} == {"add"}
    assert unknown
    assert all(attempts[each] > 1 for each in unknown)
    assert {1, 2} <= {count for each, count in attempts.items() if each not in unknown}
    assert {*run.verdicts().values()} == {Verdict.VALID}


def events_of(outcomes, charged, final=True):
    adds = [operation(n, str(100 * n), "n1", "add", "7", outcome=each, key="set0") for n, each in enumerate(outcomes)]
    read = operation(9, "900", "n1", "read", charged, key="set0", read="eventual", final=final)
    operations = story([*adds, read]).operations
    return sorted((event for op in operations for event in (op.invoke, op.completion)), key=lambda event: event.index)


@pytest.mark.parametrize(
    ("outcomes", "charged", "anomalies"),
    [
        (["ok", "ok"], "[7]", []),
        (["info", "fail"], "[7]", []),
        (["info", "info"], "[]", []),
        (["info", "ok"], "[]", ["lost"]),
        (["ok", "ok"], "[7,7]", ["duplicated"]),
        (["fail", "fail"], "[7]", ["unexpected"]),
    ],
)
def test_a_repeated_addition_must_take_effect_exactly_once(outcomes, charged, anomalies):
    result = ConvergentSet().check(Recording(History(events_of(outcomes, charged))), Budget())
    assert [anomaly.kind for anomaly in result.anomalies] == anomalies


@pytest.mark.parametrize(("charged", "verdict"), [("[]", "unknown"), ("[7]", "valid"), ("[7,7]", "invalid")])
def test_only_a_final_read_shows_that_an_element_is_lost(charged, verdict):
    history = History(events_of(["ok"], charged, final=False))
    assert ConvergentSet().check(Recording(history), Budget()).verdict == verdict


def test_a_duplicate_is_reported_once_however_often_it_is_read():
    adds = [operation(0, "100", "n1", "add", "7"), operation(1, "100", "n1", "add", "8")]
    reads = [
        operation(2 + n, f"{2 + n}00", "n1", "read", each) for n, each in enumerate(["[7,7,8]", "[7,7,8]", "[7,8,8]"])
    ]
    events = [event for op in story([*adds, *reads]).operations for event in (op.invoke, op.completion)]
    result = ConvergentSet().check(Recording(History(sorted(events, key=lambda event: event.index))), Budget())
    assert [anomaly.text.partition("contains ")[2] for anomaly in result.anomalies] == ["7 twice", "8 twice"]
