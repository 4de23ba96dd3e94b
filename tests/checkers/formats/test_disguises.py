"""However a history is written down, the result is its true verdict, unknown or a refusal."""

from __future__ import annotations

import csv
import io
import random
from collections import Counter
from itertools import permutations

import pytest

from raftstorm.checkers.library import check_bytes, load
from tests.checkers.formats.writers import Call, events, json_lines

NAMES = {
    "process": ["client", "Thread ID", "proc", "p", "who"],
    "type": ["type", "action", "phase"],
    "f": ["op", "Operation", "cmd"],
    "key": ["Key", "k", "register", "thing"],
    "value": ["val", "data", "v"],
    "time": ["time_ns", "t_ns", "timestamp_ms", "ts", "t", "when", "zeit"],
    "start": ["start_ms", "call", "t0"],
    "end": ["end_ms", "return", "t1"],
    "status": ["outcome", "result", "success", "ok", "code", "error", "ergebnis"],
}
SPELLINGS = [
    ("OK", "FAILED", "Timeout"),
    (True, False, False),
    (1, 0, 0),
    ("yes", "no", "no"),
    ("t", "f", "f"),
    (200, 409, 504),
    ("gut", "schlecht", "offen"),
]
CLOCKS = [str, float, lambda t: t / 1000, lambda t: 1_700_000_000_000 + t, lambda t: f"2024-01-01T00:00:00.{t:06}Z"]
VALUE_TYPES = [str, float, lambda value: f"1.{10**value}", lambda value: [value, value, value]]


def is_linearizable(calls):
    """Tries every order of every subset that has all acknowledged operations. Registers start at 0."""

    def precedes(a, b):
        return a.outcome == "ok" and (a.end < b.start or (a.process == b.process and calls.index(a) < calls.index(b)))

    def is_legal(order):
        state = {}
        for call in order:
            if call.f == "write":
                state[call.key] = call.input
            elif call.outcome == "ok" and state.get(call.key, 0) != call.output:
                return False
        return not any(precedes(b, a) for at, a in enumerate(order) for b in order[at + 1 :])

    # An indeterminate write that never happened is the same as one that comes last.
    return any(map(is_legal, permutations(call for call in calls if call.outcome != "fail")))


def random_calls(rng, *, ties):
    calls, free = [], Counter()
    for number in range(1, rng.randint(4, 6)):
        process = rng.randrange(2) if ties else rng.randrange(3)
        start = free[process] + rng.randrange(2) if ties else free[process] // 20 * 20 + 20 + 2 * number
        free[process] = end = start + (rng.randrange(2) if ties else 20 * rng.randrange(2) + 1)
        outcome = "ok" if ties or number == 1 else rng.choice(["ok"] * 4 + ["fail", "info"])
        seen = rng.choice([0, *(call.input for call in calls if call.input)])
        step = ("write", number, number) if number == 1 or rng.random() < 0.5 else ("read", None, seen)
        calls.append(Call(*step, start, end, process, outcome, rng.choice("xxy")))
    return calls


def disguise(rng, calls):
    """Renames fields, respells outcomes and times, changes the type of values, and reorders lines."""
    if rng.random() < 0.5:
        objects = events(calls)
    else:
        fields = ("process", "f", "key", "value", "start", "end", "status")
        objects = [
            dict(zip(fields, (c.process, c.f, c.key, c.output, c.start, c.end, c.outcome), strict=True)) for c in calls
        ]
    outcomes = dict(zip(("ok", "fail", "info"), rng.choice(SPELLINGS), strict=True))
    change = {name: lambda type_: outcomes.get(type_, type_) for name in ("type", "status") if rng.random() < 0.4}
    change |= dict.fromkeys(("time", "start", "end"), rng.choice([int, *CLOCKS]))
    retype = rng.choice([int, *VALUE_TYPES])
    change["value"] = lambda value: value and retype(value)
    names = {name: rng.choice(choices) for name, choices in NAMES.items() if rng.random() < 0.2}
    if names.get("status") == "error":
        change["status"] = lambda status: None if status == "ok" else "timeout" if status == "info" else "refused"
    objects = [
        {names.get(name, name): change.get(name, lambda same: same)(each[name]) for name in each} for each in objects
    ]
    if rng.random() < 0.3:
        rng.shuffle(objects)
    elif rng.random() < 0.3:
        objects.sort(key=lambda each: each[names.get("process", "process")])
    if rng.random() < 0.5:
        return json_lines(objects)
    writer = csv.DictWriter(text := io.StringIO(), objects[0])
    writer.writeheader()
    writer.writerows(objects)
    return text.getvalue()


def verdict(text):
    try:
        return check_bytes(text.encode(), "register", initial=0).verdict
    except ValueError:
        return "refused"


@pytest.mark.heavy
@pytest.mark.parametrize("count", [200, pytest.param(20_000, marks=pytest.mark.slow)])
def test_a_disguise_never_reverses_the_verdict(count):
    rng, seen = random.Random(34), Counter()
    for _ in range(count):
        calls = random_calls(rng, ties=False)
        text = disguise(rng, calls)
        seen[found := verdict(text)] += 1
        assert found != ("invalid" if is_linearizable(calls) else "valid"), text
    assert min(seen[each] for each in ("valid", "invalid", "unknown", "refused")) > count / 30, seen


def test_a_flag_that_sets_the_only_read_apart_may_mark_its_failure():
    rows = ["process,f,key,value,start,end,ergebnis", "1,write,y,7,1,2,1", "1,read,x,7,5,6,0", "2,write,x,8,1,3,1"]
    assert verdict("\n".join(rows)) == "unknown"


@pytest.mark.heavy
def test_equal_timestamps_keep_each_clients_own_order():
    rng, seen = random.Random(34), Counter()
    for _ in range(400):
        calls = random_calls(rng, ties=True)
        text = json_lines([call._asdict() for call in calls])
        seen[found := verdict(text)] += 1
        assert found in ("valid" if is_linearizable(calls) else "invalid", "unknown"), text
    assert seen["unknown"] < 8 < min(seen["valid"], seen["invalid"]), seen


@pytest.mark.parametrize("stale", [0, 1])
def test_a_client_that_misses_its_own_write_is_found_whoever_else_touches(stale):
    calls = [Call("write", 1, 1, 0, 5, process, key=process) for process in (0, 1)]
    calls += [Call("read", None, int(process != stale), 5, 9, process, key=process) for process in (0, 1)]
    result = check_bytes(json_lines([call._asdict() for call in calls]).encode(), initial=0)
    assert result.verdict == "invalid"
    history, _ = load(json_lines([call._asdict() for call in calls]).encode(), None)
    assert [history.line_of(index) for index in result.anomalies[0].operations] == [1 + stale, 3 + stale]
