"""Models given as step functions, including the built-in one for etcd."""

from __future__ import annotations

import json
import random
from itertools import permutations
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import raftstorm
from raftstorm.checkers.custom_model import Op
from tests.checkers.formats.test_equivalence import random_history
from tests.checkers.formats.writers import Call, native, porcupine, sequential


class State:
    def __init__(self) -> None:
        self.queues: dict[Any, list[int]] = {}


class Queues:
    """Mutates its state, which has no __eq__ or __hash__."""

    initial = State

    def step(self, state: State, op: Op) -> tuple[bool, State]:
        queue = state.queues.setdefault(op.key, [])
        if op.f == "enqueue":
            queue.append(op.input)
            return True, state
        return op.output == (queue.pop(0) if queue else None), state


def brute_force(calls: list[Call]) -> bool:
    """An indeterminate operation that never happened is one that is ordered last."""
    for order in permutations(call for call in calls if call.outcome != "fail"):
        state = State()
        if not any(b.outcome == "ok" and b.end < a.start for at, a in enumerate(order) for b in order[at:]) and all(
            Queues().step(state, call)[0] or call.outcome == "info" for call in order
        ):
            return True
    return False


def test_verdicts_and_counterexamples_match_brute_force() -> None:
    rng, valid = random.Random(1), 0
    for _ in range(200):
        calls = random_history(rng, "fifo-queue")
        result = raftstorm.check(native(calls).encode(), model=Queues())
        assert result.verdict == ("valid" if brute_force(calls) else "invalid"), calls
        assert all("the model rejects" in anomaly.text and anomaly.operations for anomaly in result.anomalies)
        valid += result.verdict == "valid"
    assert 30 < valid < 170


def test_a_late_failure_is_shown_with_its_neighbors() -> None:
    calls = sequential(*(("next", None, min(at, 499)) for at in range(600)))
    model = SimpleNamespace(initial=0, step=lambda state, op: (op.output == state, state + 1))
    [anomaly] = raftstorm.check(native(calls).encode(), model).anomalies
    assert (anomaly.operations, anomaly.details) == ([*range(988, 1001, 2)], {"minimal": False})
    assert "494 earlier operations" in anomaly.text
    assert anomaly.text.endswith("a possible state at that point is 500")


def test_partitions_and_raw_porcupine_values() -> None:
    calls = [call._replace(key=at) for at, call in enumerate(sequential(("next", None, 0), ("next", None, 0)))]
    model = SimpleNamespace(initial=0, step=lambda state, op: (op.output == {"Value": state}, state + 1))
    assert raftstorm.check(porcupine(calls).encode(), model).anomalies[0].operations == [0, 2]
    model.partition = lambda op: op.input["Key"]
    assert raftstorm.check(porcupine(calls).encode(), model).verdict == "valid"


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("def step(:", r"Cannot load .*SyntaxError.*line 1"),
        ("initial = 0", "must define `initial` and `step"),
        ("initial = 0\ndef step(s, op):\n  1 / s", r"line 1: step\(\) raised ZeroDivisionError.*model.py, line 3"),
        ("initial = 0\ndef step(s, op): return 1, True", r"must return \(True or False, state\)"),
        ("initial = 0\nread_only = 'inc'\ndef step(s, op): return True, 1", "listed in read_only"),
        ("initial = 0\nstep = max\ndef partition(op): return []", r"partition\(\) raised TypeError"),
    ],
)
def test_errors_in_a_model_are_reported(source: str, message: str, tmp_path: Path) -> None:
    (tmp_path / "model.py").write_text(source)
    with pytest.raises(ValueError, match=message):
        raftstorm.check(native(sequential(("inc", 1, 1))).encode(), tmp_path / "model.py")


def put(value: str, revision: int, *, lease: int = 0, expected: int | None = None) -> tuple[Any, Any]:
    step = {"Type": "put-operation", "Put": {"Key": "k", "Value": {"Value": value, "Hash": 0}, "LeaseID": lease}}
    conditions = None if expected is None else [{"Key": "k", "ExpectedRevision": expected}]
    request = {"Type": "txn", "Range": None, "Txn": {"Conditions": conditions, "OperationsOnSuccess": [step]}}
    return request, {"Txn": {"Failure": False, "Results": [{"KVs": None}]}, "Revision": revision, "Error": ""}


def get(value: str | None, modified: int, revision: int, at: int = 0) -> tuple[Any, Any]:
    kvs = [] if value is None else [{"Key": "k", "Value": {"Value": value}, "ModRevision": modified}]
    request = {"Type": "range", "Range": {"Start": "a", "End": "z", "Limit": 0, "Revision": at}}
    return request, {"Range": {"KVs": kvs, "Count": len(kvs)}, "Revision": revision}


GRANT = {"Type": "leaseGrant", "LeaseGrant": {"LeaseID": 9}}, {"LeaseGrant": {}, "Revision": 1}
REVOKE = {"Type": "leaseRevoke", "LeaseRevoke": {"LeaseID": 9}}, {"LeaseRevoke": {}, "Revision": 3}
COMPACT = {"Type": "compact", "Compact": {"Revision": 3}}, {"Compact": {}, "Revision": -1}
TIMEOUT = put("b", 0)[0], {"Error": "context deadline exceeded"}


@pytest.mark.parametrize(
    ("operations", "verdict"),
    [
        ([put("a", 2), put("b", 3, expected=2), get("b", 3, 3), get("a", 2, 3, at=2), COMPACT], "valid"),
        ([put("a", 2), put("b", 3), get("a", 2, 3)], "invalid"),
        ([put("a", 2), put("b", 3), get("b", 3, 3, at=2)], "invalid"),
        ([put("a", 2), put("b", 3), COMPACT, get("a", 2, 3, at=2)], "invalid"),
        ([put("a", 2), put("b", 2)], "invalid"),
        ([put("a", 2), put("b", 3, expected=0)], "invalid"),
        ([TIMEOUT, put("a", 2), get("b", 3, 3)], "valid"),
        ([GRANT, put("a", 2, lease=9), REVOKE, get(None, 0, 3)], "valid"),
        ([GRANT, put("a", 2, lease=9), REVOKE, get("a", 2, 3)], "invalid"),
    ],
)
def test_etcd_report_directory(operations: list[Any], verdict: str, tmp_path: Path) -> None:
    for at, (request, response) in enumerate(operations):
        (client := tmp_path / f"client-{at % 2}").mkdir(exist_ok=True)
        row = {"ClientId": at % 2, "Input": request, "Call": 10 * at, "Output": response, "Return": 10 * at + 5}
        with (client / "operations.json").open("a") as file:
            print(json.dumps(row, indent=2), file=file)
    assert raftstorm.check(tmp_path).verdict == verdict
