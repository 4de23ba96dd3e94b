"""Values with a time to live: examples, and a correct server that must never be blamed."""

from random import Random

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.invariants.expiring_values import ExpiringValues

OK, FAIL, INFO = EventType.OK, EventType.FAIL, EventType.INFO
SHORT, LONG, PERMANENT = [1, 1.0], [2, 3600.0], [3, None]
STABLE = [{"time": at_s * 10**9, "node": "n1", "term": 2, "role": "leader"} for at_s in range(30)]


def call(at_s, f, argument=None, result=None, outcome=OK, takes_s=0.01):
    return at_s, at_s + takes_s, f, argument, result, outcome


def store(at_s, value, **options):
    return call(at_s, "store", value, value, **options)


def read(at_s, value):
    return call(at_s, "read", result=value)


def roll_back(at_s, committed=False, **options):
    return call(at_s, "roll-back", PERMANENT, {"committed": committed}, **options)


def kinds(calls, statuses=STABLE):
    rows = []
    for process, (begin_s, end_s, f, argument, result, outcome) in enumerate(calls):
        common = {"process": process, "f": f, "key": "ttl0"}
        rows.append((begin_s, {**common, "type": EventType.INVOKE, "value": argument}))
        rows.append((end_s, {**common, "type": outcome, "value": result if outcome is OK else argument}))
    rows.sort(key=lambda row: row[0])
    events = [Event(index=index, time=int(at_s * 1e9), **fields) for index, (at_s, fields) in enumerate(rows)]
    result = ExpiringValues(0.9).check(Recording(History(events), statuses=statuses), Budget())
    return [anomaly.kind for anomaly in result.anomalies]


@pytest.mark.parametrize(
    ("calls", "kind"),
    [
        pytest.param([store(0, SHORT), read(0.5, SHORT), read(0.95, None)], None, id="it expires"),
        pytest.param([store(0, SHORT), read(0.8, None)], "value-expired-early", id="too soon"),
        pytest.param([store(0, SHORT), store(0.8, SHORT), read(1.1, None)], "value-expired-early", id="renewed"),
        pytest.param([store(0, SHORT), store(0.8, SHORT, outcome=INFO), read(1.1, None)], None, id="perhaps renewed"),
        pytest.param([store(0, SHORT), store(0.5, PERMANENT), read(2, None)], "permanent-value-vanished", id="kept"),
        pytest.param([store(0, SHORT, outcome=INFO), store(1, PERMANENT), read(2, None)], None, id="a late write"),
        pytest.param([store(0, LONG, outcome=INFO), read(1, None), read(2, LONG)], None, id="not yet written"),
        pytest.param([store(0, LONG, outcome=INFO), read(1, LONG), read(2, None)], "value-expired-early", id="seen"),
        pytest.param([store(0, SHORT), read(1, None), read(2, SHORT)], "expired-value-returned", id="it returns"),
        pytest.param([store(0, LONG), store(1, SHORT), read(3, LONG)], "replaced-value", id="an older value"),
        pytest.param([store(0, SHORT), roll_back(0.1), read(0.2, PERMANENT)], "uncommitted-value", id="rolled back"),
        pytest.param([store(0, SHORT, outcome=FAIL), read(0.2, SHORT)], "uncommitted-value", id="failed"),
        pytest.param([roll_back(0, committed=True)], "false-condition-committed", id="not rolled back"),
        pytest.param([store(0, SHORT), read(0.5, SHORT), read(6, SHORT)], None, id="within the grace"),
        pytest.param([store(0, SHORT), read(0.5, SHORT), read(7, SHORT)], "value-expired-late", id="overdue"),
        pytest.param(
            [store(0, SHORT), read(0.1, SHORT), store(0.5, SHORT, outcome=INFO), read(14, SHORT)],
            None,
            id="a late renewal",
        ),
        pytest.param(
            [store(0, SHORT), read(0.1, SHORT), store(0.5, SHORT, outcome=INFO), read(7, SHORT), read(14, SHORT)],
            "value-expired-late",
            id="even that is overdue",
        ),
        pytest.param(
            [store(0, SHORT), call(0.5, "swap", [SHORT, PERMANENT], {"saw": SHORT}), read(2, None)],
            "permanent-value-vanished",
            id="a swap clears the TTL",
        ),
        pytest.param(
            [store(0, SHORT), call(0.5, "exchange", PERMANENT, {"saw": None})],
            "value-expired-early",
            id="a transaction observes",
        ),
    ],
)
def test_examples(calls, kind):
    assert kinds(calls) == ([kind] if kind else [])


def test_without_a_stable_leader_no_expiry_is_overdue():
    assert kinds([store(0, SHORT), read(0.5, SHORT), read(20, SHORT)], statuses=[]) == []


def calls_to_correct_server(rng):
    """Each call takes effect at one moment, which an indeterminate one may have long after its end."""
    values = [[0, 0.1], [1, 0.1], [2, 0.5], LONG, PERMANENT]
    value, expires_s, now_s = None, float("inf"), 1.0
    for _ in range(12):
        now_s += rng.uniform(0, 0.3)
        if now_s >= expires_s:
            value, expires_s = None, float("inf")
        f, new = rng.choice(["store", "store", "swap", "exchange", "read"]), rng.choice(values)
        argument = {"swap": [rng.choice(values), new], "read": None}.get(f, new)
        result = {"store": new, "read": value}.get(f, {"saw": value})
        if f in ("store", "exchange") or (f == "swap" and argument[0] == value):
            value = new
            expires_s = now_s + (new[1] or float("inf")) * rng.uniform(0.9, 2)
        begin_s = now_s - rng.uniform(0.001, 0.4)
        if rng.random() < 0.15:
            yield begin_s, begin_s + 0.0001, f, argument, None, INFO
        else:
            yield begin_s, now_s + rng.uniform(0.001, 0.4), f, argument, result, OK


def test_a_correct_server_is_never_blamed():
    assert [seed for seed in range(200) if kinds([*calls_to_correct_server(Random(seed))])] == []
