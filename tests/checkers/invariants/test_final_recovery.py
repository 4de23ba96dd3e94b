"""A cluster must recover after the final heal, and an overloaded machine is not blamed on it."""

import pytest

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.invariants.final_recovery import check_final_recovery, excuse_slow_recovery
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

NS = 10**9
ROLES = {"L": "leader", "f": "follower", "u": "unavailable", "r": "ready"}


def recording(before, *after):
    """Polls three nodes once a second. A fault begins at 5 s, and all is healed at 10 s."""
    steps = [
        (5, "invoke", "kill", "k1"),
        (6, "ok", "kill", "k1"),
        (9, "invoke", "heal", None),
        (10, "ok", "heal", None),
    ]
    events = [
        Event(index=index, time=second * NS, process="nemesis", type=EventType(kind), f=f, fault=fault, value={})
        for index, (second, kind, f, fault) in enumerate(steps)
    ]
    rows = [before] * 11 + [roles for roles, seconds in after for _ in range(seconds)]
    polls = [
        {"time": second * NS, "node": f"n{number}", "role": ROLES[role], "term": 0}
        for second, roles in enumerate(rows)
        for number, role in enumerate(roles)
    ]
    return Recording(History(events), statuses=polls)


@pytest.mark.parametrize(
    ("before", "after", "kinds"),
    [
        ("Lff", [("uuu", 10), ("fLf", 30)], []),
        ("Lff", [("uuu", 14)], []),
        ("Lff", [("uuu", 20)], ["no-recovery"]),
        ("Lff", [("fff", 20), ("Lff", 2)], ["no-recovery"]),
        ("rrr", [("uuu", 20)], ["no-recovery"]),
        ("rrr", [("uur", 20)], []),
        ("Lff", [("LLf", 30)], ["several-leaders"]),
        ("Lff", [("LLf", 10)], []),
        ("Lff", [("LLf", 25), ("fLf", 2)], []),
        ("LLL", [("LLL", 30)], []),
    ],
)
def test_anomalies(before, after, kinds):
    result = check_final_recovery(recording(before, *after), 15, overloaded=False)
    assert [anomaly.kind for anomaly in (result.anomalies if result else ())] == kinds


def test_an_overloaded_machine_is_not_blamed_on_the_cluster():
    result = check_final_recovery(recording("Lff", ("uuu", 20)), 15, overloaded=True)
    assert (result.verdict, list(result.anomalies)) == (Verdict.UNKNOWN, [])


def test_only_a_slow_recovery_is_excused_on_an_overloaded_machine():
    def verdict(*kinds):
        anomalies = [Anomaly(kind=kind, text="late") for kind in kinds]
        return excuse_slow_recovery(
            Result(checker="availability", verdict=Verdict.INVALID, anomalies=anomalies)
        ).verdict

    assert verdict("slow-recovery") is Verdict.UNKNOWN
    assert verdict("slow-recovery", "long-gap") is Verdict.INVALID
