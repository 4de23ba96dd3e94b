"""A field that we have not understood withholds the verdict, whatever its name and polarity."""

import csv
import io
import random
import re
import shlex
from collections import Counter
from pathlib import Path

import pytest

from raftstorm.checkers.library import check_bytes, load
from tests.checkers.formats.recorders import corrupt, simulate, standard
from tests.checkers.formats.test_mapping import STALE, outcome
from tests.checkers.formats.writers import events, json_lines
from tests.command import command

OWN_NAMES = ["cas", "node", "session", "fault", "evidence", "effects", "log_index", "min_index"]
OTHER_NAMES = ["a", "b", "data", "object", "kind", "won", "late", "who", "what", "t0", "t1", "flag"]
SPELLINGS = [(True, False), (True, None), (1, 0), ("yes", "no"), ("left", "right"), ("x", None)]


def record(rng, operations):
    """Writes rows in which flags of a random polarity mark refusals, timeouts and mismatches."""
    questions = {
        "refused": lambda op: op.outcome == "fail",
        "timed out": lambda op: op.outcome == "info",
        "mismatch": lambda op: not op.matched if op.f == "cas" else None,
    }
    fields = ["client", "op", "key", "value", "expected", "start", "end"]
    fresh = rng.sample(OWN_NAMES + OTHER_NAMES, len(fields) + len(questions))
    share = rng.choice([0, 0, 0.2, 1])
    names = {name: fresh.pop() if name in questions or rng.random() < share else name for name in [*fields, *questions]}
    flags = {name: rng.choice(SPELLINGS)[:: rng.choice([1, -1])] for name in questions}
    for name, ask in questions.items():
        if flags[name][True] is None and False not in map(ask, operations):  # the file would not have the field
            flags[name] = flags[name][::-1]
    rows = []
    for op in operations:
        row = dict(zip(fields, (op.client, op.f, op.key, op.value, op.expected, op.start, op.end), strict=True))
        row |= {name: flags[name][answer] for name, ask in questions.items() if (answer := ask(op)) is not None}
        rows.append({names[name]: value for name, value in row.items() if value is not None})
    if rng.random() < 0.5:
        return json_lines(rows)
    writer = csv.DictWriter(text := io.StringIO(), dict.fromkeys(name for row in rows for name in row))
    writer.writeheader()
    writer.writerows(rows)
    return text.getvalue()


def verdict_after_advice(text):
    options = {}
    for _ in range(4):
        message = outcome(text, **options)
        if not (advice := re.search(r"try --map ('[^']*'|\S+)", message)):
            break
        options["map"] = shlex.split(advice[1])[0].rstrip(",")
    return verdict[1] if (verdict := re.match(r"<(\w+)>", message)) else "refused"


def trial(seed):
    rng = random.Random(seed)
    kinds = ["put", "put", "get", "get", *rng.choice([[], ["cas"]])]
    failures = rng.choice([[], [], ["fail"], ["info"], ["fail", "info"]])
    operations = simulate(rng, rng.choice([5, 12, 40]), tables=["t"], kinds=kinds, failures=failures)
    if seed % 2:
        corrupt(rng, operations)
    right = check_bytes(standard(operations).encode(), "cas-register").verdict
    text = record(rng, operations)
    return right, verdict_after_advice(text), text


@pytest.mark.heavy
@pytest.mark.parametrize("count", [30, pytest.param(3_000, marks=pytest.mark.slow)])
def test_no_name_or_polarity_reverses_the_verdict(count):
    seen = Counter()
    for seed in range(count):
        right, found, text = trial(seed)
        assert {right, found} != {"valid", "invalid"}, (seed, right, text)
        seen[found] += 1
    assert min(seen[each] for each in ("valid", "invalid", "unknown", "refused")) > 0, seen


def rows(*operations):
    return json_lines([each | {"start": 2 * at, "end": 2 * at + 1} for at, each in enumerate(operations)])


def write(value, **more):
    return {"op": "write", "value": value, **more}


def test_two_flags_are_combined():
    read = {"op": "read", "value": 1}
    text = rows(write(1), write(2, no=True), read, write(3, maybe=True), read)
    assert outcome(text).startswith("<unknown> the verdict depends on the unused field")
    assert outcome(text, map="write:fail=no=true,write:info=maybe=true").strip() == "<valid>"
    assert outcome(text, map="write:fail=no=true,ignore=maybe").strip() == "<invalid>"
    assert "takes a field and its value" in outcome(text, map="write:fail=no")


@pytest.mark.parametrize(
    "text",
    [
        rows(write(1), write(2, no="x"), {"op": "read", "value": 1}),
        "op;value;no;start_ms;end_ms\nwrite;1;;1;2\nwrite;2;x;3;4\nread;1;;5;6\n",
    ],
)
def test_an_unknown_verdict_comes_with_a_draft_of_a_format_file(text, in_tmp_path, capsys):
    Path("log").write_text(text)
    assert command("check", "log") == 2
    draft = capsys.readouterr().out.partition("--format FILE.py:")[2]
    Path("mine.py").write_text(draft)
    assert command("check", "log", "--format", "mine.py") == 3
    Path("mine.py").write_text(draft.replace("...", '"fail" if row.get("no") else "ok"'))
    assert command("check", "log", "--format", "mine.py") == 0


def test_true_in_the_error_field_is_an_error():
    assert outcome(rows(write(1, error=False), write(2, error=True), {"op": "read", "value": 1})).strip() == "<valid>"


def test_a_key_is_not_suggested_as_the_value():
    steps = ["put,a,1", "put,b,2", "put,c,1", "put,d,2", "get,a,1", "get,d,2"]
    text = "op,item,data,start,end\n" + "".join(f"{step},{2 * at},{2 * at + 1}\n" for at, step in enumerate(steps))
    assert "value=item" not in outcome(text)
    assert outcome(text, map="key=item,value=data").strip() == "<valid>"


def test_capital_operations_and_epoch_milliseconds():
    changed = [
        each | {"f": each["f"].upper(), "index": at, "time": 1_700_000_000_000 + at}
        for at, each in enumerate(events(STALE))
    ]
    assert outcome(json_lines(changed)).strip() == "<invalid>"
    assert load(json_lines(changed).encode(), None)[0].events[1].time == 1_000_000


def test_looking_for_capitals_tolerates_a_truncated_last_line():
    text = json_lines([each | {"index": at} for at, each in enumerate(events(STALE))]) + '{"index": 6, "ti'
    assert load(text.encode(), None)[0].cut


def test_kind_may_name_the_operation():
    operations = [{"kind": "write", "value": 1}, {"kind": "write", "value": 2}, {"kind": "read", "value": 1}]
    assert outcome(rows(*operations)).strip() == "<invalid>"


@pytest.mark.parametrize(
    ("model", "steps", "reason"),
    [
        ("broadcast", [("read", "[]", "ok", "true")], "nothing was added"),
        (
            "g-counter",
            [("add", 2, "ok", "false"), ("read", 0, "ok", "false"), ("read", "nil", "info", "true")],
            "no final read succeeded",
        ),
    ],
)
def test_the_reason_why_convergence_is_unknown(model, steps, reason):
    line = "{{:process 0 :type :{} :f :{} :value {} :final? {}}}\n".format
    text = "".join(
        line("invoke", f, "nil" if f == "read" else value, final) + line(type_, f, value, final)
        for f, value, type_, final in steps
    )
    assert outcome(text, model).startswith(f"<unknown> {reason}")
