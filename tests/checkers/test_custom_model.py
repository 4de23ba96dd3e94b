"""Models given as step functions, including the built-in one for etcd."""

from __future__ import annotations

import json
import random
import re
from collections import defaultdict, deque
from copy import deepcopy
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import permutations, product
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

import pytest

import raftstorm
from raftstorm.checkers.catalog.custom_model import Op
from raftstorm.checkers.models.snapshot import Snapshot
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


@pytest.mark.heavy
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


def turnstile_outputs(taken: bool, f: str) -> tuple[Any, bool]:
    """Returns the only output that a turnstile can give, and its next state."""
    return (None, False) if f == "leave" else ("busy", True) if taken else ("entered", True)


BRANCHING_STEPS = {
    "==": lambda taken, op: (taken, taken) if op.output == "busy" else (not taken, True),
    "!=": lambda taken, op: (taken, taken) if op.output != "entered" else (not taken, True),
    "in": lambda taken, op: (taken, taken) if op.output in ("full", "busy") else (not taken, True),
    "unknown": lambda taken, op: (op.unknown or op.output == turnstile_outputs(taken, op.f)[0], True),
}


@pytest.mark.heavy
@pytest.mark.parametrize("enter", BRANCHING_STEPS.values(), ids=BRANCHING_STEPS)
def test_every_branch_on_an_unknown_output_is_followed(enter) -> None:
    model = SimpleNamespace(
        initial=False, step=lambda taken, op: (True, False) if op.f == "leave" else enter(taken, op)
    )
    steps = [("enter", "busy", "ok"), ("enter", "entered", "ok"), ("enter", None, "info"), ("leave", None, "ok")]
    for chosen in product(steps, repeat=3):
        calls = sequential(*((f, None, output) for f, output, _ in chosen))
        calls = [call._replace(outcome=chosen[at][2], process=at) for at, call in enumerate(calls)]
        expected = any(turnstile_accepts(order) for order in real_time_orders(calls))
        assert (raftstorm.check(native(calls).encode(), model).verdict == "invalid") != expected, chosen


def real_time_orders(calls: list[Call]):
    for order in permutations(calls):
        if not any(b.outcome == "ok" and b.end < a.start for at, a in enumerate(order) for b in order[at:]):
            yield order


def turnstile_accepts(order) -> bool:
    taken = False
    for call in order:
        output, taken = turnstile_outputs(taken, call.f)
        if call.outcome == "ok" and call.output != output:
            return False
    return True


def after_a_timeout(step) -> raftstorm.Result:
    """Checks an indeterminate `take`, followed by a `peek` that requires the state True."""
    take, peek = sequential(("take", None, None), ("peek", None, True))
    model = SimpleNamespace(initial=False, step=lambda state, op: step(op) if op.f == "take" else (state, state))
    return raftstorm.check(native([take._replace(outcome="info", process=9), peek]).encode(), model)


def test_an_unknown_output_is_one_value_and_may_be_none() -> None:
    assert after_a_timeout(lambda op: (True, op.output is None)).verdict == "valid"
    assert after_a_timeout(lambda op: (True, op.output == 1 and op.output == 2)).verdict == "invalid"


@pytest.mark.parametrize("use", [lambda output: output, lambda output: output + 1, lambda output: [output]])
def test_computing_with_an_unknown_output_is_refused_in_any_branch(use) -> None:
    with pytest.raises(ValueError, match=r"test op\.unknown first"):
        after_a_timeout(lambda op: (True, False if op.output == "busy" else use(op.output)))


def test_the_error_names_the_line_of_the_model() -> None:
    with pytest.raises(ValueError, match=r"unknown \(\S*test_custom_model\.py, line"):
        after_a_timeout(lambda op: (True, bool(op.output)))


class Page(dict):
    pass


class Count(int):
    pass


class Point(NamedTuple):
    x: int


@dataclass(frozen=True)
class Labelled:
    label: int = field(compare=False)


def marked(value: Any, mark: int) -> Any:
    value.mark = mark
    return value


DISTINCT_STATES = [
    *(0, 0.0, -0.0, False, "0", b"0", None, (0,), (False,), Point(0), [0], [False], {0}, {False}, frozenset({0})),
    *({0: 0}, {0: False}, {False: 0}, {0: 0, 1: 1}, {1: 1, 0: 0}, {}, Page(), marked(Page(), 1), marked(Page(), 2)),
    *(Count(0), marked(Count(0), 1), Labelled(1), Labelled(2), deque(), deque(maxlen=1), deque([0]), State()),
    *(
        defaultdict(int),
        defaultdict(list),
        Decimal("1.0"),
        Decimal("1.00"),
        [[], []],
        [[]] * 2,
        int,
        len,
        re.compile("a"),
    ),
]


def test_states_are_equal_only_if_nothing_tells_them_apart() -> None:
    assert len({Snapshot(state) for state in DISTINCT_STATES}) == len(DISTINCT_STATES)
    for state in DISTINCT_STATES:
        assert Snapshot(deepcopy(state)) == Snapshot(state), state


def test_a_state_may_contain_itself_or_be_a_sentinel() -> None:
    ring, sentinel = [], object()
    ring.append(ring)
    assert Snapshot(ring) == Snapshot(Snapshot(ring).copy())
    assert Snapshot(sentinel).copy() is sentinel


@pytest.mark.parametrize(("editor", "verdict"), [(0, "valid"), (1, "valid"), (2, "invalid")])
def test_concurrent_orders_that_differ_in_an_attribute_are_both_kept(editor: int, verdict: str) -> None:
    def step(page: Page, op: Op) -> tuple[bool, Page]:
        return (op.output == page.mark, page) if op.f == "editor" else (True, marked(page, op.process))

    first, second, read = sequential(("save", 1, 1), ("save", 1, 1), ("editor", None, editor))
    calls = [first._replace(process=0, end=second.end), second._replace(process=1), read]
    model = SimpleNamespace(initial=marked(Page(), -1), step=step)
    assert raftstorm.check(native(calls).encode(), model).verdict == verdict
