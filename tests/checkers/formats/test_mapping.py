"""No guess about a file decides its verdict, and every suggested --map works."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path
from types import SimpleNamespace

import pytest

import raftstorm
from raftstorm.checkers.formats import edn_records
from raftstorm.checkers.library import check_bytes, load
from tests.checkers.formats.writers import Call, edn_maps, events, json_lines, native, porcupine, sequential
from tests.command import command

STALE = sequential(("write", 1, 1), ("write", 2, 2), ("read", None, 1))
FRESH = sequential(("write", 1, 1), ("write", 2, 2), ("read", None, 2))


def outcome(text, model=None, **options):
    try:
        result = check_bytes(text.encode(), model, **options)
    except ValueError as error:
        return str(error)
    return f"<{result.verdict}> {result.reason or ''}"


def suggestions(message):
    return [shlex.split(each)[0] for each in re.findall(r"--map ('[^']*'|\S+?(?=,? |$))", message)]


def renamed(calls, names, types=()):
    found = [event | {"type": dict(types).get(event["type"], event["type"])} for event in events(calls)]
    return json_lines([{names.get(name, name): value for name, value in event.items()} for event in found])


def rows(calls, header):
    return header + "".join(f"{c.process},{c.f},x,{c.output},{c.start},{c.end}\n" for c in calls)


def numbered(*steps):
    """Builds a Porcupine file from (Op, Input.Value, Output.Value)."""
    return porcupine([call._replace(key="k", process=at) for at, call in enumerate(sequential(*steps))])


RECORDERS = {
    "type=action,value=data": lambda calls: renamed(calls, {"process": "proc", "type": "action", "value": "data"}),
    "f=2,value=4,start=5,end=6": lambda calls: rows(calls, ""),
    "f=was,value=inhalt,start=von,end=bis": lambda calls: rows(calls, "wer,was,ding,inhalt,von,bis\n"),
    "duration=took": lambda calls: rows(
        [call._replace(end=call.end - call.start) for call in calls], "client,op,key,value,start,took\n"
    ),
    "f.get=1,f.put=0": lambda calls: numbered(
        *[(0, str(c.input), "") if c.f == "write" else (1, "", str(c.output)) for c in calls]
    ),
}


@pytest.mark.parametrize("entries", RECORDERS)
def test_a_refusal_suggests_the_right_mapping(entries):
    for calls, verdict in ((FRESH, "<valid>"), (STALE, "<invalid>")):
        text = RECORDERS[entries](calls)
        [suggested] = suggestions(outcome(text))
        assert {*suggested.split(",")} == {*entries.split(",")}
        assert verdict in outcome(text, map=suggested)


def test_short_names():
    calls = [Call("write", 1, 1, 0, 30, 0), Call("read", None, 1, 10, 20, 1)]
    text = renamed(calls, {"process": "p", "time": "t"})
    assert suggestions(outcome(text)) == ["process=p"]
    assert "<valid>" in outcome(text, map={"process": "p", "time": "t"})


def test_the_mapping_is_printed_and_can_be_passed_back(in_tmp_path, capsys):
    Path("h.csv").write_text("client,op,value,start_ms,end_ms,t\n0,SET,a,0,1,0\n0,SET,b,2,3,1\n0,GET,a,4,5,0\n")
    assert command("check", "h.csv", "--map", "ignore=t", "--map", "process=client", "--json") == 1
    out, err = capsys.readouterr()
    assert "Read as process=client, f=op, f.put=set, value=value, start=start_ms," in " ".join(err.split())
    mapping = json.loads(out)["map"]
    assert raftstorm.check("h.csv", map=mapping).details["map"] == mapping
    assert command("export", "h.csv") == 3
    assert command("export", "h.csv", "--map", "ignore=t") == 0
    Path("h.jsonl").write_text(native(FRESH))
    assert command("check", "h.jsonl") == 0
    assert "Read as" not in capsys.readouterr().out


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        ("proces=client", "did you mean 'process'"),
        ("process=clint", "no field 'clint': did you mean 'client'"),
        ("ignore=absent", "no field 'absent'"),
        ("process", "takes entries such as"),
        ("status.fine=1", "status has no value 'fine'"),
        ("status.ok=1", "no field has that role"),
        ("f.get=a,f.put=A", "two meanings"),
        ("f=op,f=client", "two fields"),
        ("time=value", "does not apply"),
        ("duration=value", "does not apply"),
        ("unit=h", "unit must be one of"),
    ],
)
def test_a_bad_mapping_is_rejected(entries, expected):
    assert expected in outcome(rows(FRESH, "client,op,key,value,start,end\n"), map=entries)


def with_column(name, cells, seen=1):
    """A write of 1, a write of 2 and a read, with one more column."""
    lines = ["0,write,1,0,1", "1,write,2,2,3", f"2,read,{seen},4,5"]
    return f"client,op,value,start,end,{name}\n" + "".join(map("{},{}\n".format, lines, cells.split(",")))


@pytest.mark.parametrize(
    ("text", "entries", "expected"),
    [
        *((with_column("success", cells), "", "<valid>") for cells in ("1,0,1", "yes,no,yes", "t,f,t", "TRUE,FALSE,")),
        (with_column("success", "1,0,1", seen=2), "", "<unknown> the verdict depends on what 'success' = 0 means"),
        (with_column("success", "1,0,1", seen=2), "success=success", "<invalid>"),
        (with_column("success", "1,0,1", seen=2), "success.unknown=0", "<valid>"),
        (with_column("success", "true,false,true", seen=2), "success.unknown=0", "<valid>"),
        (with_column("success", "1,0,1", seen=2), "success.unknown=no", "<valid>"),
        (with_column("success", "good,0,good", seen=2), "success.true=good", "<unknown>"),
        (with_column("success", "1,0,1", seen=2), "success.unknown=lost", "is never 'lost', but it is '0'"),
        (with_column("status", "ok,failed,ok", seen=2), "status.info=fail", "is never 'fail', but it is 'failed'"),
        (with_column("status", "ok,failed,ok", seen=2), "status.info=504,status.fail=failed", "<invalid>"),
        (with_column("status", "ok,ok,ok"), "status.info=504", "<invalid>"),
        (with_column("success", "1,0,1", seen=3), "", "<unknown> no read returns anything that was written"),
        (with_column("success", "1,0,1", seen=3), "value.ok=*", "<invalid>"),
        (with_column("success", "1,maybe,1"), "", "line 3: 'success' has the unrecognized value 'maybe'"),
        (with_column("status", "ok,,ok"), "", "line 3: the outcome is empty"),
        (with_column("status", "200,503,200"), "", "<valid>"),
        (with_column("code", "200,409,200"), "", "<valid>"),
        (with_column("code", "200,409,200"), "status=code,status.ok=200,status.fail=409", "<valid>"),
        (with_column("code", "200,409,200"), "ignore=code", "<invalid>"),
        (with_column("ergebnis", "gut,schlecht,gut"), "", "write:fail=ergebnis=schlecht"),
        (with_column("wall_clock", "7,8,9"), "", "<invalid>"),
        (with_column("latency_ms", "1,2,3"), "", "<invalid>"),
        (with_column("run", "a,a,a"), "", "<invalid>"),
        (with_column("node", "a,a,a", seen="MISSING"), "value.null=MISSING", "line 4 reads nil"),
        ("client,op,key,start,end\n0,write,x,0,1\n0,read,x,2,3", "", "line 2: no write has a value"),
        ("client,op,value,start,end\n0,write,,0,1\n0,read,,2,3", "", "line 2: no write has a value"),
        ("client,op,input,start,end\n0,write,1,0,1\n0,read,,2,3", "", "line 3: no read has a value"),
        ("op,expected,new,value,start,end\nwrite,,,1,0,1\ncas,1,2,false,2,3", "", "<invalid>"),
        ("type,op,expected,value\ninvoke,write,,1\nok,,,\ninvoke,cas,1,2\nok,cas,,false", "", "<invalid>"),
        (
            "a,write,one,10:00:00,10:00:01\nb,read,two,10:00:02,10:00:03",
            "f=2,value=3,start=4,end=5,process=1,value.ok=two",
            "<invalid>",
        ),
        ("client,type,op,value\n0,invoke,write,1\n0,ok,,\n0,invoke,read,\n0,ok,,2", "value.ok=2", "<invalid>"),
    ],
)
def test_columns(text, entries, expected):
    assert expected in outcome(text, map=entries)


def timed(header, *times, seen=1):
    """A write of 1, a write of 2 and a read, with two time columns."""
    lines = ("0,write,1", "1,write,2", f"2,read,{seen}")
    return f"client,op,value,{header}\n" + "".join(map("{},{}\n".format, lines, times))


MIDNIGHT = ("23:59:58,23:59:58.5", "23:59:59,00:00:00.5", "00:00:01,00:00:02")
DATES = [f"2024-01-01T00:00:0{second}Z" for second in (0, 2, 4)]


@pytest.mark.parametrize(
    ("text", "entries", "expected"),
    [
        (timed("start,d", "0,10", "20,100", "110,115"), "duration=d", "<valid>"),
        (timed("start,d", "0,10", "20,80", "110,115"), "duration=d", "<invalid>"),
        (timed("start,d", "0,1", "2,", "9,1"), "duration=d", "<valid>"),
        (timed("start,d", "0,1", "2,0.5", "3,1"), "duration=d", "<invalid>"),
        (timed("start,d", "0,1", "2,-3", "9,1"), "duration=d", "line 3: the operation ends before it starts"),
        (timed("start,d", "0,1", "2,1s", "9,1"), "duration=d", "line 3: cannot read the duration '1s'"),
        (timed("ts,d", "1,2", "5,2", "9,5"), "end=ts,duration=d", "<valid>"),
        (timed("ts,d", "1,2", "5,2", "9,3"), "end=ts,duration=d", "whether the durations were rounded"),
        (timed("ts,d", "1,2", "5,2", "9,3"), "end=ts,duration=d,round=none", "<invalid>"),
        (timed("start,d_ms", "0,9", "2,900", "4,9"), "duration=d_ms", "add unit="),
        (timed("start,d_ms", "0,9", "2,900", "4,9"), "duration=d_ms,unit=s", "<invalid>"),
        (timed("start,d_ms", "0,9", "2,900", "4,9"), "duration=d_ms,unit=ms", "<valid>"),
        (timed("start,d_ms", *(f"{date},1500" for date in DATES)), "duration=d_ms", "<invalid>"),
        (timed("start,d_ms", *(f"{date},2500" for date in DATES)), "duration=d_ms", "<valid>"),
        (timed("start,end", *MIDNIGHT, seen=2), "", "<valid>"),
        (timed("start,end", *MIDNIGHT), "", "<invalid>"),
        (timed("start,end", "06:00:00,07:00:00", "12:00:00,13:00:00", "19:00:00,20:00:00", seen=2), "", "<valid>"),
        (timed("start,end", "01:00:00,02:00:00", "03:00:00,04:00:00", "23:00:00,23:30:00"), "", "add their dates"),
        (timed("start,end", *MIDNIGHT[:2], f"{DATES[0]},{DATES[1]}"), "", "line 2: the time has no date"),
    ],
)
def test_durations_and_times_of_day(text, entries, expected):
    assert expected in outcome(text, map=entries)


@pytest.mark.parametrize("placeholder", [0, -1])
def test_the_suggested_placeholder_for_no_end_is_the_one_in_the_file(placeholder):
    text = timed("start,end", "1,2", f"3,{placeholder}", "5,6")
    assert suggestions(outcome(text)) == [f"end.null={placeholder}"]
    assert "<valid>" in outcome(text, map=f"end.null={placeholder}")


@pytest.mark.parametrize(
    "text",
    [
        "0,write,1,x,0,1\n0,write,2,x,2,3\n0,read,1,x,4,5",  # the value precedes the key
        "0,write,1,5,7\n0,read,6,8,9",  # the value comes last
        timed("timestamp,duration_ms", "0,10", "20,10", "40,10"),  # it may be the start or the end
        timed("start,duration", *(f"170000000{second},500" for second in (0, 2, 4))),  # the units differ
        timed("start,end", "1,2", "4,3", "5,6"),
        "client,op,value,t0,t1\n0,write,1,0,9\n0,read,1,2,12",  # one client's operations overlap
        with_column("status", "200,200,404"),
        with_column("success", "1,maybe,1"),
    ],
)
def test_without_a_plausible_mapping_the_fields_are_listed(text):
    message = outcome(text)
    assert re.search(r"; the fields are '\w+' \('\d+'", message)
    assert suggestions(message) == ["MEANING=FIELD,..."]


def test_a_field_of_unknown_meaning_gets_an_option_for_each_reading():
    text = with_column("wer", "a,b,a")
    verdicts = {option: outcome(text, map=option).split()[0] for option in suggestions(outcome(text))}
    assert verdicts.items() >= {"key=wer": "<valid>", "ignore=wer": "<invalid>"}.items()


@pytest.mark.parametrize(("seen", "expected"), [(1, "<valid>"), (2, "<invalid>")])
def test_a_custom_model_does_not_get_failed_operations(seen, expected):
    def step(state, op):
        return (True, op.input) if op.f == "write" else (op.output == state, state)

    text = with_column("success", "true,false,true", seen)
    assert expected in outcome(text, SimpleNamespace(initial=0, step=step), map="success=success")


@pytest.mark.parametrize(
    ("entries", "first_end_ns", "remark"),
    [
        ("time=at", 5 * 10**6, "The times have no unit and are shown as milliseconds; --map unit=UNIT sets one."),
        ("time=at,unit=s", 5 * 10**9, ""),
        ("time=at,unit=us,value.null=gone", 5000, "These --map entries match no value: value.null=gone."),
    ],
)
def test_the_unit_of_event_times(entries, first_end_ns, remark):
    history, _ = load(renamed(STALE, {"time": "at"}).encode(), None, map=entries)
    assert (history.events[1].time, history.remark) == (first_end_ns, remark)


@pytest.mark.parametrize("indexed", [False, True])
@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"status": "timeout"}, "<valid>"),
        ({"x": "timeout"}, "write:info=x=timeout"),
        ({"fault": "timeout"}, "write:info=fault=timeout"),
    ],
)
def test_an_outcome_in_another_field_of_one_event(indexed, fields, expected):
    history = [event | ({"index": at} if indexed else {}) for at, event in enumerate(events(STALE))]
    history[3] |= fields
    assert expected in outcome(json_lines(history))


def test_a_finish_with_an_error_is_indeterminate():
    text = renamed(STALE, {}, {"ok": "Finish"}).replace('"time": 15', '"time": 15, "error": "timed out"')
    assert "<valid>" in outcome(text, map="type.ok=Finish")


@pytest.mark.parametrize(
    ("clock", "expected"),
    [*((name, "pass --order") for name in ("time_ns", "t_ns", "timestamp_ms")), ("zeit", "--map time=zeit")],
)
def test_clocks(clock, expected):
    lines = renamed([call._replace(process=at) for at, call in enumerate(STALE)], {"time": clock}).splitlines(True)
    text = "".join(lines[:2] + lines[4:] + lines[2:4])
    assert expected in outcome(text)
    assert "<invalid>" in outcome(text, map=f"time={clock}", order="time")


def test_members_of_a_field():
    calls = [call._replace(input={"arg": call.input}, output={"res": call.output}) for call in STALE]
    text = renamed(calls, {"value": "body"})
    assert "<invalid>" in outcome(text, map="input=body.arg,output=body.res")


@pytest.mark.parametrize(
    ("steps", "entries", "expected"),
    [
        ([(1, "a", ""), (2, "b", ""), (0, "", "ab")], "", "<valid>"),
        ([(1, "a", ""), (2, "b", ""), (0, "", "a")], "", "<invalid>"),
        ([(1, "a", ""), (2, "b", ""), (0, "", "b")], "", "<unknown> the verdict depends on which Op is append"),
        ([(2, "a", ""), (1, "b", ""), (0, "", "ab")], "", "<unknown>"),
        ([(2, "a", ""), (1, "b", ""), (0, "", "ab")], "f.get=0,f.append=1,f.put=2", "<valid>"),
        ([(1, "a", ""), (0, "", "a"), (2, "", "")], "", "try --map f.get=0,f.put=1,f.delete=2"),
        ([(1, "a", ""), (2, "", ""), (0, "", "")], "f.get=0,f.put=1,f.delete=2", "<valid>"),
        ([(1, "a", ""), (2, "", ""), (0, "", "a")], "f.get=0,f.put=1,f.delete=2", "<invalid>"),
    ],
)
def test_op_numbers(steps, entries, expected):
    assert expected in outcome(numbered(*steps), map=entries)


def test_an_unset_client_id_proves_no_order():
    calls = [Call("put", "a", "", 0, 10, key="k"), Call("get", "", "", 10, 20, key="k")]
    assert "<valid>" in outcome(porcupine([*calls, Call("get", "", "a", 5, 25, key="k")]))
    own, concurrent = suggestions(outcome(porcupine(calls)))
    assert "<invalid>" in outcome(porcupine(calls), map=own)
    assert "<valid>" in outcome(porcupine(calls), map=concurrent)


@pytest.mark.parametrize(
    ("operations", "model", "expected"),
    [
        ("write,4.1, write,4.10, read,4.1,", None, "<invalid>"),
        ("write,4.1, write,4.10, read,4.10,", None, "<valid>"),
        ("write,1e3, write,1000, read,1e3,", None, "<invalid>"),
        ("write,4.10, read,4.1,", None, "line 3: 4.10 and 4.1 may be one number or different labels"),
        ("write,4, read,4.0,", None, "<valid>"),
        ("put,1, cas,2,1 get,2,", None, "<valid>"),
        ("put,1, cas,2,1 get,1,", None, "<invalid>"),
        ("put,1, delete,, cas,2, get,2,", None, "<valid>"),
        ("put,1, append,2, get,12,", None, "<valid>"),
        ("SET,1, DEL,, GET,,", None, "<valid>"),
        ("SET,1, DEL,, GET,1,", None, "<invalid>"),
        ("SET,1, GET,1,", "register", "<valid>"),
    ],
)
def test_cells(operations, model, expected):
    lines = [f"{cells},{2 * at},{2 * at + 1}\n" for at, cells in enumerate(operations.split())]
    assert expected in outcome("op,value,expected,start,end\n" + "".join(lines), model)


def test_numbers_in_json():
    assert "<valid>" in outcome(renamed(sequential(("put", 1, 1), ("get", None, 1)), {}))
    assert "another type" in outcome(renamed(sequential(("write", 1, 1), ("read", None, "1")), {}))


@pytest.mark.parametrize("transcoded", [False, True])
def test_a_set_is_not_a_list(transcoded, monkeypatch):
    monkeypatch.setattr(edn_records, "MIN_TRANSCODED_BYTES", 0 if transcoded else 1 << 20)
    appends = [("txn", [["append", "x", number]], None) for number in (9, 10)]
    lists = edn_maps(sequential(*appends, ("txn", [["r", "x", None]], [["r", "x", [9, 10]]]))).replace('"r"', ":r")
    assert "<valid>" in outcome(lists)
    assert "line 6: the result is a set" in outcome(lists.replace("[9 10]", "#{9 10}"))
    queue = edn_maps(sequential(("enqueue", 9, 9), ("enqueue", 10, 10), ("drain", None, [9, 10])))
    assert "line 6: the result is a set" in outcome(queue.replace("[9 10]", "#{9 10}"), "fifo-queue")
    assert "<valid>" in outcome(queue.replace("[9 10]", "#{9 10}"), "unordered-queue")


READ, WRITE = ["r", "x", None], ["w", "y", 1]


@pytest.mark.parametrize("write", [native, edn_maps])
@pytest.mark.parametrize(
    ("completion", "expected"),
    [
        ([READ, WRITE], "<valid>"),
        ([WRITE], 'line 2: the completion lacks the step ["r","x",null]'),
        ([WRITE, READ], "line 2: the completion lacks"),
        ([["r", "z", None], WRITE], 'has ["r","z",null] in its place'),
        ([["w", "x", 2], WRITE], 'has ["w","x",2] in its place'),
        ([READ, WRITE, READ], "which was not invoked"),
    ],
)
def test_a_completion_repeats_its_invocation(write, completion, expected):
    assert expected in outcome(write(sequential(("txn", [READ, WRITE], completion))), "rw-register")
