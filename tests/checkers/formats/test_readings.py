"""Small home-made files: each gets its right verdict or a question, and ordinary layouts need no option."""

from __future__ import annotations

import io
import json
import zipfile
from pathlib import Path

import pytest

import raftstorm
from raftstorm.checkers import library
from raftstorm.checkers.formats import file_decoding
from tests.checkers.formats.test_mapping import STALE, outcome, suggestions
from tests.checkers.formats.writers import WRITERS, json_lines
from tests.command import command


def rows(*operations):
    times = ({"worker": at % 2, "begin": 10 * at + 1, "finish": 10 * at + 5} for at in range(len(operations)))
    return [time | operation for time, operation in zip(times, operations, strict=True)]


def twins(first=(), second=(), read=lambda seen: {"value": seen}):
    """Two writes and a read, which is fresh in the first file and stale in the second."""
    writes = [{"op": "write", "value": value, **dict(more)} for value, more in (("v1", first), ("v2", second or first))]
    return [json_lines(rows(*writes, {"op": "read"} | read(seen))) for seen in ("v2", "v1")]


FLAGGED_WRITES = [{"op": "write", "value": value, "ok": True} for value in ("v1", "v2")]


def everywhere(**fields):
    return twins(fields, read=lambda seen: {"value": seen} | fields)


@pytest.mark.parametrize(
    "files",
    [
        *(everywhere(error=text) for text in ("<nil>", "OK", "E_NOERROR", 0)),
        everywhere(status="fertig"),
        everywhere(code=200, attempt=1, spent_us=4000, size=2),
        twins({"result": ""}, read=lambda seen: {"value": "", "result": seen}),
        twins(read=lambda seen: {"response": {"body": seen, "exists": True}}),
        [json_lines(rows(*FLAGGED_WRITES, *[{"op": "read", "value": seen, "ok": False}] * 5)) for seen in ("v2", "v1")],
        ['{"seed": 1}\n' + text for text in twins()],
        twins({"path": "/write"}, read=lambda seen: {"value": seen, "path": "/read"}),
        [f"op,old,new,result,start,end\nput,,a,,1,2\ncas,a,b,true,3,4\nget,,,{seen},5,6\n" for seen in "ba"],
        [
            json_lines(
                rows({"op": "put", "arg": 1}, {"op": "put", "arg": 2}, *({"op": "get", "result": r} for r in seen))
            )
            for seen in ([{"error": "timeout"}, 2], [{"error": "timeout"}, 1])
        ],
        twins({"kind": "w", "id": 1}, {"kind": "w", "id": 2}, lambda seen: {"value": seen, "kind": "r", "id": 3}),
        [f"# seed 1\n{text}// done\n" for text in twins()],
        [json.dumps({"run": {"log": [*map(json.loads, text.splitlines())]}, "nodes": [{"n": 1}]}) for text in twins()],
        [f'#seed 1, "quick\nop,value,start,end\nput,a,1,2\n# 3,,,\nput,b,3,4\nget,{seen},5,6\n' for seen in "ba"],
    ],
)
def test_ordinary_files_need_no_option(files):
    assert [outcome(text).strip() for text in files] == ["<valid>", "<invalid>"]


WRITE, READ = {"op": "write", "value": "v1"}, {"op": "read", "value": "v1"}
V2, OK = {"value": "v2"}, {"status": "ok"}
INSTANTS = [WRITE | {"begin": 1}, WRITE | {"value": "v2", "begin": 5}, READ | {"value": "v2", "begin": 5}]


@pytest.mark.parametrize(
    ("operations", "valid", "invalid"),
    [
        (rows(WRITE, READ, {"op": "read", "err": "NoKey"}), "read:error.info=nokey", "read:error.absent=nokey"),
        (rows(WRITE | OK, READ | OK, {"op": "read", "status": "fail"}), "status.fail=fail", "status.absent=fail"),
        (rows(WRITE | {"db": "a"}, READ | {"db": "b"}, READ | {"db": "b"}), "ignore=db", "key=db"),
        (rows(WRITE, READ, READ | {"value": "EIO"}), "value.info=eio", "value.ok=eio"),
        (rows(WRITE | {"db": "a"}, WRITE | {"value": "v2", "db": "b"}, READ | {"db": "a"}), "key=db", "ignore=db"),
        (rows(WRITE | {"ok": 1}, WRITE | V2, READ | V2 | {"ok": 1}), "success.unknown=", "success.false="),
        ([each | {"worker": 0, "finish": each["begin"]} for each in INSTANTS[::-1]], "ties=reversed", "ties=lines"),
    ],
)  # fmt: skip
def test_readings_that_disagree_are_offered_with_their_verdicts(operations, valid, invalid):
    text = json_lines(operations)
    assert outcome(text).startswith("<unknown> the verdict depends on")
    assert {valid, invalid} <= {*suggestions(outcome(text))}
    assert [outcome(text, map=each).strip() for each in (valid, invalid)] == ["<valid>", "<invalid>"]


@pytest.mark.parametrize(
    ("operations", "reason"),
    [
        ([WRITE, {"op": "read", "error": "timeout"}], "no read succeeded"),
        ([WRITE | {"status": "fail"}, WRITE | {"status": "fail"}, READ | {"status": "ok"}], "every write failed"),
        ([WRITE, READ | {"value": "djE="}], "no read returns anything that was written"),
    ],
)
def test_an_implausible_reading_gives_no_verdict(operations, reason):
    assert outcome(json_lines(rows(*operations))).startswith(f"<unknown> {reason}")


def test_one_false_flag_on_a_read_may_be_a_failure():
    fresh, stale = twins({"ok": True}, read=lambda seen: {"value": seen, "ok": False})
    assert outcome(fresh).strip() == "<valid>"
    assert outcome(stale).startswith("<unknown> the verdict depends on what 'ok' = false means for a read")
    assert outcome(stale, map="read:success.null=false").strip() == "<invalid>"


def test_a_key_is_tried_although_the_history_passes_without_it():
    """Two tables are written concurrently, and two of five reads return the other table's value."""
    lines = ["op,table,value,start,end"]
    for at, seen in zip(range(0, 50, 10), "aaabb", strict=True):
        lines += [f"put,a,a{at},{at},{at + 3}", f"put,b,b{at},{at + 1},{at + 4}", f"get,a,{seen}{at},{at + 5},{at + 6}"]
    assert outcome("\n".join(lines)).startswith("<unknown> the verdict depends on the unused field 'table'")
    assert outcome("\n".join(lines), map="key=table").strip() == "<invalid>"


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("op,value,start_ns,end_ns\nget,a,0.3,0.4\nput,a,0.1,0.2\n", "less than a nanosecond"),
        ("op,from,to,value,start,end\nput,,,1,1,2\ncas,1,2,0,3,4\nget,,,2,5,6\n", "no 'expected' field; the fields"),
        ("op,v,result,start,end\nput,1,ok,1,2\nget,1,ok,3,4\nget,1,fail,5,6\n", "no put has a value"),
    ],
)
def test_a_refusal_names_what_is_wrong(text, reason):
    assert reason in outcome(text)


def test_a_pass_counts_each_kind_of_operation():
    text = json_lines(rows(WRITE, WRITE | {"error": "timeout"}, READ, {"op": "read", "error": "timeout"}))
    expected = "Checked 1 read, 2 write (1 indeterminate). Left out 1 read that failed or had no result."
    assert raftstorm.check(text.encode()).details["checked"] == expected


@pytest.mark.parametrize("name", WRITERS)
def test_a_file_without_choices_is_checked_once(name, monkeypatch):
    calls, run_checker = [], library.run_checker
    monkeypatch.setattr(library, "run_checker", lambda *args, **kw: calls.append(1) or run_checker(*args, **kw))
    assert (outcome(WRITERS[name](STALE)).strip(), calls) == ("<invalid>", [1])


@pytest.mark.parametrize(("seen", "code"), [("b", 0), ("a", 1)])
def test_one_file_per_client(in_tmp_path, seen, code):
    Path("logs").mkdir()
    Path("logs/a.csv").write_text(f"op,value,start,end\nget,{seen},5,6\n")
    Path("logs/b.csv").write_text("op,value,start,end\nput,a,1,2\nput,b,3,4\n")
    assert command("check", "logs") == command("check", "logs/a.csv", "logs/b.csv") == code
    for name in "ab":
        Path(f"logs/{name}.csv").write_text("client,op,value,start,end\n0,put,a,1,2\n1,get,a,3,4\n")
    assert command("check", "logs") == 3


def test_a_python_file_as_the_format(in_tmp_path, capsys):
    Path("log").write_text("write 1 0\nwrite 2 2\nread 1 4\n")
    program = "def operations(file):\n for f, v, t in map(str.split, file): yield dict(f=f, value=v, start=t, end=t{})"
    Path("mine.py").write_text(program.format(""))
    assert raftstorm.check("log", format="mine.py").verdict == "invalid"
    assert command("check", "log", "--format", "mine.py", "--json") == 1
    assert json.loads(capsys.readouterr().out)["anomalies"][0]["lines"][-1] == 3
    for fault, message in ((", kye=1", "unknown field 'kye'"), (", key=1 / 0", "ZeroDivisionError")):
        Path("mine.py").write_text(program.format(fault))
        assert command("check", "log", "--format", "mine.py") == 3
        assert message in capsys.readouterr().err


def test_other_files_are_named(in_tmp_path, capsys, monkeypatch):
    with zipfile.ZipFile(archive := io.BytesIO(), "w") as packed:
        packed.writestr("history.edn", "[]")
    Path("store").mkdir()
    monkeypatch.setattr(file_decoding, "MAX_EVENT_BYTES", 1 << 14)
    for name, content, message in (
        ("store.zip", archive.getvalue(), "an archive: unpack it"),
        ("page.html", b"<!DOCTYPE html>\n<html>", "Porcupine's visualization"),
        ("jepsen.log", b"2024-02-03 04:05:06,001 INFO [main] jepsen.core: a, b, c\n" * 2, "log without operations"),
        ("store/test.jepsen", b"JEPSEN\0", "only Jepsen's binary test.jepsen"),
        ("deep.csv", b"op,value,start,end\nput," + b"[" * 5000 + b"]" * 5000 + b",1,2\n", "nested more than"),
        ("long.edn", b"{:process 0 :value (" + b"[1] " * 5000 + b")}", "the event exceeds"),
    ):
        Path(name).write_bytes(content)
        assert command("check", name.partition("/")[0]) == 3
        assert message in " ".join(capsys.readouterr().err.split())
