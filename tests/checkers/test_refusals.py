"""Updates that return whether they had an effect: a cas of a register, and an add or a remove of a set."""

import json
from random import Random

import msgspec
import pytest

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.library import check, check_bytes
from raftstorm.checkers.linearizability import check_register
from raftstorm.checkers.objects import check_object
from raftstorm.checkers.shrinking import CheckCounter
from raftstorm.checkers.verdict import Verdict
from tests.checkers.objects.histories import history
from tests.checkers.validators import register_witness
from tests.sampling import sizes
from tests.seeded_random import check_seeds


def timed_rows(rng, count, clients):
    """Returns rows without requests, of which half time out, in the order in which they take effect, if they do."""
    clocks, rows = [0] * clients, []
    for number in range(count):
        client = min(range(clients), key=clocks.__getitem__)
        start = clocks[client] + rng.randrange(1, 10**9)
        end = clocks[client] = start + rng.randrange(2, 5 * 10**9)
        outcome = rng.choice(["ok", "info"])
        has_effect = outcome == "ok" or rng.random() < 0.5
        rows.append((rng.randrange(start, end), number, start, end, outcome, has_effect))
    return [row[1:] for row in sorted(rows)]


def register_rows(count):
    rng, values, rows = Random(1), [None], []
    for number, start, end, outcome, has_effect in timed_rows(rng, count, clients=8):
        f, expected = rng.choice(["read", "write", "cas", "cas"]), rng.choice(values[-2:])
        matches = expected == values[-1]
        argument, response = {
            "read": (None, values[-1]),
            "write": (number, None),
            "cas": ([expected, number], matches),
        }[f]
        if has_effect and (f == "write" or (f == "cas" and matches)):
            values.append(number)
        rows.append((number, f, argument, response, start, end, outcome))
    return rows


def set_rows(rng, count, elements, clients=8, wrong=0.0):
    present, rows = set(), []
    for number, start, end, outcome, has_effect in timed_rows(rng, count, clients):
        f, element = rng.choice(["add", "add", "remove", "remove", "contains", "read"]), rng.randrange(elements)
        answer = ((element in present) != (f == "add")) != (rng.random() < wrong)
        requests = {"read": (None, sorted(present)), "contains": (element, [element, answer])}
        rows.append((number, f, *requests.get(f, (element, answer)), start, end, outcome))
        if has_effect and f == "add":
            present.add(element)
        if has_effect and f == "remove":
            present.discard(element)
    return rows


def followed_by(rows, ending):
    """Appends operations that run one after another. Each is (f, argument, response[, outcome])."""
    end = max(row[5] for row in rows)
    return rows + [
        (10**6 + at, *step[:3], end + 2 * at + 1, end + 2 * at + 2, *step[3:]) for at, step in enumerate(ending)
    ]


def in_ms(rows):
    """Replaces the times by their ranks."""
    ranks = {time: rank for rank, time in enumerate(sorted(time for row in rows for time in row[4:6]))}
    return history([(*row[:4], ranks[row[4]], ranks[row[5]], *row[6:]) for row in rows])


def limited():
    """A budget that counts steps, so that the machine's speed does not matter."""
    return CheckCounter(Budget(), limit=300).budget


def test_a_correct_register_with_half_of_3000_operations_lost_has_a_witness():
    operations = in_ms(register_rows(3000)).operations
    assert sum(operation.is_refusal for operation in operations) > 200
    result = check_register(operations, None, limited())
    assert register_witness.flaw(operations, result.witness, None) is None


@pytest.mark.parametrize(
    ("ending", "kind"),
    [
        ([("write", -1, None), ("write", -2, None), ("read", None, -1)], "stale-read"),
        ([("write", -1, None), ("cas", [-1, -2], False), ("read", None, -1)], "cas-refused-match"),
        (
            [("write", -1, None, "info"), ("read", None, -1), ("cas", [-1, -2], False), ("read", None, -1)],
            "cas-refused-match",
        ),
    ],
)
def test_a_violation_among_timeouts_and_refusals_has_three_operations(ending, kind):
    (anomaly,) = check(in_ms(followed_by(register_rows(600), ending)), "cas-register", budget=limited()).anomalies
    assert (anomaly.kind, len(anomaly.operations), anomaly.details["minimal"]) == (kind, 3, True)


def test_a_write_that_nobody_saw_explains_one_refusal_but_not_two():
    turns = [step for value in (1, 2) for step in (("write", value, None), ("cas", [value, 9], False))]
    lost = [(0, "write", 7, None, 0, 1, "info")]
    assert check(in_ms(followed_by(lost, turns[:2])), "cas-register").verdict is Verdict.VALID
    assert check(in_ms(followed_by(lost, turns)), "cas-register").verdict is Verdict.INVALID


def test_a_refusal_is_checked_beside_weak_reads():
    steps = [("write", 1, None), ("cas", [1, 2], True), ("cas", [1, 3], False), ("read", None, 1)]
    events = in_ms(followed_by([(0, "write", 0, None, 0, 1)], steps)).events
    stale = History([msgspec.structs.replace(each, read="stale") if each.f == "read" else each for each in events])
    assert check(stale, "cas-register").verdict is Verdict.VALID


def test_a_set_with_half_of_its_operations_lost_is_decided():
    rows = set_rows(Random(1), 300, elements=100)
    assert check(in_ms(rows), "set", budget=limited()).verdict is Verdict.VALID
    wrong = in_ms(followed_by(rows, [("add", -1, True), ("remove", -1, False)]))
    assert [anomaly.kind for anomaly in check(wrong, "set", budget=limited()).anomalies] == ["lost-element"]


def test_a_true_flag_is_a_result_if_a_false_one_is():
    flags = [("add", True), ("remove", True), ("remove", False), ("remove", True)]
    rows = [
        {"f": f, "input": 1, "success": flag, "start": 2 * at, "end": 2 * at + 1} for at, (f, flag) in enumerate(flags)
    ]
    rows = [row | {"status": "ok"} for row in rows]
    assert check_bytes(json.dumps(rows).encode(), "set").verdict is Verdict.INVALID


def set_is_linearizable(operations, present=frozenset()):
    """Tries every order."""
    returns = [operation.returned for operation in operations if operation.outcome is EventType.OK]
    return not returns or any(
        set_is_linearizable([other for other in operations if other is not operation], after)
        for operation in operations
        if operation.invoked < min(returns)
        for after in next_sets(operation, present)
    )


def next_sets(operation, present):
    element, is_known = operation.invoke.value, operation.outcome is EventType.OK
    if operation.f in ("read", "contains"):
        truth = sorted(present) if operation.f == "read" else [element, element in present]
        return [present] if is_known and operation.value == truth else []
    after = present | {element} if operation.f == "add" else present - {element}
    return [after] if not is_known or operation.value == (after != present) else []


@sizes("seeds", 100, slow=20_000)
def test_sets_agree_with_brute_force(seeds):
    def compare(rng):
        rows = set_rows(rng, rng.randint(1, 9), rng.randint(1, 3), clients=rng.randint(1, 4), wrong=0.2)
        operations = in_ms(rows).operations
        result = check_object("set", operations)
        assert (result.verdict is Verdict.VALID) == set_is_linearizable(operations)
        assert all(anomaly.details["minimal"] for anomaly in result.anomalies)

    check_seeds(seeds, compare)
