"""Histories with many timeouts are decided in a number of steps that grows with their length alone."""

import pytest

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.linearizability import check_register
from raftstorm.checkers.objects import check_object
from raftstorm.checkers.shrinking import CheckCounter
from raftstorm.checkers.verdict import Verdict
from tests.checkers.timeouts import Load, simulate
from tests.checkers.validators import objects, register_witness

STALE_READ = [("write", -7, -7), ("write", -8, -8), ("read", None, -7)]


def check(load, operations):
    budget = CheckCounter(Budget(), limit=500).budget
    if "register" in load.kind:
        return check_register(operations, None, budget)
    return check_object(load.kind.split()[-1], operations, None, budget)


@pytest.mark.parametrize("applied", [0.5, 1])
@pytest.mark.parametrize("kind", ["register", "register with deletes", "counter", "growing counter", "set"])
def test_a_correct_history_has_a_witness(kind, applied):
    load = Load(kind, operations=600, applied=applied)
    operations = simulate(load, seed=1)
    result = check(load, operations)
    assert result.verdict is Verdict.VALID
    if "register" in kind:
        assert register_witness.flaw(operations, result.witness, None) is None
    else:
        assert objects.flaw(kind.split()[-1], operations, result.witness) is None


@pytest.mark.parametrize(
    ("kind", "ending", "anomaly"),
    [
        ("register", STALE_READ, "stale-read"),
        ("register with deletes", STALE_READ, "stale-read"),
        ("register", [("write", 7, 7), *STALE_READ[:2], ("write", -7, -7), *STALE_READ[1:]], "stale-read"),
        ("set", [("add", -1, -1), ("read", None, [])], None),
        ("counter", [("read", None, 10**6)], None),
        ("growing counter", [("read", None, 1)], None),
    ],
)
def test_a_violation_is_found_behind_timeouts(kind, ending, anomaly):
    load = Load(kind, operations=600)
    result = check(load, simulate(load, seed=1, ending=ending))
    assert result.verdict is Verdict.INVALID
    assert len(result.anomalies[0].operations) <= 3
    assert anomaly in (None, result.anomalies[0].kind)
