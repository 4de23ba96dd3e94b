"""For every model, irrelevant columns and the case of field names leave the verdict as it was."""

import csv
import io
import json
import random

import pytest

from raftstorm.checkers.library import MODELS, check_bytes
from tests.checkers.formats.test_mapping import FRESH, STALE, outcome, suggestions
from tests.checkers.formats.test_unexplained_fields import rows, write
from tests.checkers.formats.writers import events, json_lines
from tests.sampling import sizes

ROUNDS = 18


def upto(n):
    return [*range(1, n + 1)]


def transactions(update, read, state):
    return lambda n, seen: [("txn", [[update, "x", n]]), ("txn", [[read, "x", None]], [[read, "x", state(seen)]])]


def lock(n, seen):
    return [("acquire", None), ("release", None)][: 2 if n == seen else 1]


def bank(n, seen):
    return [("transfer", {"from": 0, "to": 1, "amount": 1}), ("read", None, [50 - n, seen])]


def fork(n, seen):
    a, b = 2 * n, 2 * n + 1
    results = [(1, 1), (1, 1)] if n == seen else [(1, None), (None, 1)]
    reads = [("txn", [["r", a, None], ["r", b, None]], [["r", a, x], ["r", b, y]]) for x, y in results]
    return [("txn", [["w", a, 1]]), ("txn", [["w", b, 1]]), *reads]


# Each function returns round n as (operation, argument, response). The round is correct if `seen` is n.
STEPS = {
    "register cas-register": lambda n, seen: [("write", n), ("read", None, seen)],
    "kv": lambda n, seen: [("put", f"v{n}"), ("get", None, f"v{seen}")],
    "list-append": transactions("append", "r", upto),
    "rw-register": transactions("w", "r", int),
    "multi-register": transactions("write", "read", int),
    "mutex owner-mutex reentrant-mutex": lock,
    "fenced-mutex": lambda n, seen: [("acquire", None, seen), ("release", None)],
    "fifo-queue unordered-queue": lambda n, seen: [("enqueue", n), ("dequeue", None, seen)],
    "total-queue": lambda n, seen: [("enqueue", n), ("drain", None, [seen])],
    "stack": lambda n, seen: [("push", n), ("pop", None, seen)],
    "set g-set": lambda n, seen: [("add", n), ("read", None, upto(n if n == seen else 30))],
    "broadcast": lambda n, seen: [("broadcast", n), ("read", None, upto(n if n == seen else 30))],
    "counter g-counter pn-counter": lambda n, seen: [("add", 1), ("read", None, n if n == seen else 99)],
    "bank overdraft-bank": bank,
    "long-fork": fork,
    "causal-reverse": lambda n, seen: [("add", n), ("read", None, upto(n)[n - seen :])],
    "monotonic": lambda n, seen: [("inc", None, n), ("read", None, seen)],
    "unique-ids": lambda n, seen: [("generate", None, seen)],
    "echo": lambda n, seen: [("echo", n, seen)],
    "kafka": lambda n, seen: [
        ("send", [["send", "x", n]], [["send", "x", [n, n]]]),
        ("poll", [["poll"]], [["poll", {"x": [[at, seen if at == n else at] for at in upto(n)[-3:]]}]]),
    ],
}
BY_MODEL = {model: steps for models, steps in STEPS.items() for model in models.split()}
LAYOUTS = ("events", "rows", "csv")
EXTRAS = {
    "node": lambda rng, at, client: f"n{rng.randint(1, 3)}",
    "zone": lambda rng, at, client: ("east", "west", "north")[client],
    "attempts": lambda rng, at, client: rng.choice([1, 1, 1, 2, 3]),
    "term": lambda rng, at, client: 1 + at // 7,
    "http_code": lambda rng, at, client: rng.choice([200, 200, 202]),
    "trace_id": lambda rng, at, client: f"r{at}",
}
CASES = [str, str.upper, str.title, lambda name: name[0] + name.title().replace("_", "")[1:]]


def record(rng, model, bad_round, layout, extras=(), case=str):
    steps = [(n % 3, step) for n in upto(ROUNDS) for step in BY_MODEL[model](n, 1 if n == bad_round else n)]
    records = []
    for at, (client, (f, *values)) in enumerate(steps):
        common = {"client": client, "op": f} | {name: EXTRAS[name](rng, at, client) for name in extras}
        if layout == "events":
            records += [common | {"type": "invoke", "value": values[0]}, common | {"type": "ok", "value": values[-1]}]
        else:
            times = {"start_ms": 10 * at, "end_ms": 10 * at + 5}
            records.append(common | {"input": values[0], "output": values[-1], "status": "ok"} | times)
    records = [{case(name): value for name, value in each.items()} for each in records]
    if layout != "csv":
        return json_lines(records)
    cells = ([value if isinstance(value, str) else json.dumps(value) for value in each.values()] for each in records)
    csv.writer(text := io.StringIO()).writerows([records[0], *cells])
    return text.getvalue()


@pytest.mark.parametrize("model", sorted({each.name for each in MODELS.values()} - {"etcd"}))  # it has its own format
@sizes("layouts", 1, slow=3)
def test_irrelevant_columns_and_case_keep_the_verdict(layouts, model):
    rng = random.Random(model)
    for layout in sorted(random.Random(model).sample(LAYOUTS, layouts), key=LAYOUTS.index):
        for bad_round, verdict in ((None, "<valid> "), (rng.randint(10, ROUNDS - 1), "<invalid> ")):
            assert outcome(record(rng, model, bad_round, layout), model) == verdict
            for extras in (*([name] for name in EXTRAS), rng.sample([*EXTRAS], 2)):
                found = outcome(record(rng, model, bad_round, layout, extras, rng.choice(CASES)), model)
                assert found == verdict, (layout, extras, found)


@pytest.mark.parametrize("case", CASES)
def test_units_in_any_case(case):
    text = f"op,value,{case('start_us')},{case('took_ms')}\nput,a,0,1\nput,b,5000,9\nget,a,7000,1\n"
    assert outcome(text, map=f"duration={case('took_ms')}") == "<valid> "


def test_a_key_on_invocations_reaches_the_completions():
    records = []
    for n, table in enumerate("abab"):
        for type_, seen, more in (("invoke", None, {"table": table}), ("ok", [n - 2] if n > 1 else [], {})):
            records.append(
                {"process": 0, "type": type_, "f": "txn", "value": [["r", 1, seen], ["append", 1, n]]} | more
            )
    assert "key=table if it is the key (valid)" in outcome(json_lines(records))


def test_separate_locks_are_not_merged():
    steps = [(f, client) for f in ("acquire", "release") for client in (0, 1)] * 6
    text = rows(*({"client": client, "op": f, "status": "ok", "name": "xz"[client]} for f, client in steps))
    assert "key=name if it is the key (valid)" in outcome(text, "mutex")


@pytest.mark.parametrize(
    ("column", "expected"),
    [
        *((name, f"key={name} if it is the key (valid)") for name in ("lock", "name", "resource", "node_lock")),
        *((name, "<invalid>") for name in ("node", "ServerId")),
    ],
)
def test_separate_locks_that_rarely_overlap(column, expected):
    turns = [(f, client) for client in (0, 1, 2) for f in ("acquire", "release")] * 6
    steps = [*turns, ("acquire", 0), ("acquire", 1), ("release", 0), ("release", 1)]
    text = rows(*({"client": client, "op": f, "status": "ok", column: "xyz"[client]} for f, client in steps))
    assert expected in outcome(text, "mutex")


@pytest.mark.parametrize("status", [{}, {"status": "ok"}])
@pytest.mark.parametrize("flag", [{"cas": False}, {"lost": True}])
def test_every_cas_may_have_been_refused(flag, status):
    operations = [write(1), {"op": "cas", "expected": 1, "value": 2} | flag, {"op": "read", "value": 2}]
    assert outcome(rows(*(each | status for each in operations))).startswith("<unknown> the verdict depends on")


@pytest.mark.parametrize(("calls", "verdict"), [(FRESH, "valid"), (STALE, "invalid")])
def test_markers_codes_and_messages_beside_a_type(calls, verdict):
    read = {"process": 7, "f": "read", "time": 1000}
    failed = [read | {"type": "invoke"}, read | {"type": "fail", "status": 503, "error": "try later"}]
    records = [*(each | {"status": 200} for each in events(calls)), {"note": "healed"}, *failed]
    result = check_bytes(json_lines(records).encode())
    assert result.verdict == verdict
    assert "skipped: 1, from line 7" in result.details["remark"]


def test_the_first_advice_settles_every_choice():
    failed = [{"op": "read", "error": text} for text in ("bad\ngateway", "\x1b[mbusy", "нет, позже")]
    text = rows(write(1), {"op": "read", "value": 1}, *failed)
    advice = suggestions(outcome(text))[0]
    assert advice.isprintable()
    assert outcome(text, map=advice) == "<valid> "


def test_evidence_shows_where_long_lists_differ():
    steps = [*(["append", "x", n] for n in upto(20)), ["r", "x", upto(20)], ["r", "x", [2, 1, *upto(20)[2:]]]]
    result = check_bytes(rows(*({"op": "txn", "value": [step]} for step in steps)).encode())
    [text] = [each.text for each in result.anomalies if each.kind == "incompatible-order"]
    assert "[1 2 3" in text
    assert "[2 1 3" in text


def test_evidence_shows_the_releases_of_a_lock():
    text = "client,op,start,end\n0,acquire,0,1\n1,acquire,2,5\n0,release,3,4\n2,acquire,6,7\n"
    [anomaly] = check_bytes(text.encode(), "mutex").anomalies
    assert "process 0 released" in anomaly.text
