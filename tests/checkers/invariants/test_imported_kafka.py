"""Checks files of logs: Jepsen's and Maelstrom's histories, and plain records with an offset field."""

import json

import pytest

import raftstorm
from raftstorm.checkers.formats import edn_records, read
from raftstorm.checkers.formats.export import jepsen_edn
from raftstorm.checkers.history import HistoryError


def op(f, argument, result=None, *, process=1, outcome="ok", more=""):
    events = (("invoke", argument), (outcome, result or argument))
    return "".join(f"{{:process {process} :type :{type_} :f :{f} :value {value}{more}}}\n" for type_, value in events)


def send(*records, outcome="ok"):
    sent = " ".join(f"[:send 7 {message}]" for _, message in records)
    stored = " ".join(f"[:send 7 [{offset} {message}]]" for offset, message in records)
    return op("send", f"[{sent}]", f"[{stored}]" if outcome == "ok" else None, process=0, outcome=outcome)


def polled(*records, **options):
    return op("poll", "[[:poll]]", f"[[:poll {{7 [{' '.join(f'[{at} {it}]' for at, it in records)}]}}]]", **options)


def poll(*offsets, **options):
    return polled(*((offset, 10 + offset) for offset in offsets), **options)


def assign(keys="[7]", f="assign", **options):
    return op(f, keys, **options)


def subscribe(process=1):
    return assign(f="subscribe", process=process)


def outcome(text, **options):
    try:
        result = raftstorm.check(text.encode(), **options)
    except HistoryError as error:
        return f"refused: {error}"
    return " ".join(sorted({anomaly.kind for anomaly in result.anomalies})) or f"{result.verdict}: {result.reason}"


SENT = [send((offset, 10 + offset)) for offset in range(3)]
SEEN = [*SENT, poll(0, 1, 2, process=9)]
REWIND = assign(more=" :seek-to-beginning? true")
CRASH = op("crash", "nil", outcome="info")
JEPSEN = [
    ([*SENT, poll(0), poll(), poll(1, 2)], "valid"),
    ([*SENT, poll(0)], "unknown"),
    ([*SEEN, poll(0, 1), poll(1)], "poll-went-back"),
    ([*SENT, poll(1, 2)], "lost-message"),
    ([*SENT, poll(0), poll(2, process=2)], "lost-message"),
    ([*SENT, poll(0, 1, process=2)], "unknown"),
    # A consumer keeps its position in a key that stays assigned.
    ([*SEEN, poll(0), assign("[7 8]"), poll(1)], "valid"),
    ([*SEEN, poll(0), assign("[7 8]"), poll(2)], "poll-skipped"),
    ([*SEEN, poll(0), assign(), poll(0)], "poll-went-back"),
    ([*SEEN, poll(0), assign(more=" :seek-to-beginning? false"), poll(0)], "poll-went-back"),
    ([*SEEN, poll(0), assign("[8]"), assign(), poll(0)], "valid"),
    ([*SEEN, poll(0), assign("[8]", outcome="fail"), poll(0)], "poll-went-back"),
    ([*SEEN, poll(0), assign(outcome="info"), poll(0)], "valid"),
    ([*SEEN, poll(0), CRASH, poll(0)], "valid"),
    ([*SEEN, poll(0), op("poll", "[[:poll]]", outcome="fail"), poll(2)], "valid"),
    ([*SEEN, poll(0), send((3, 13), outcome="fail").replace(":process 0", ":process 1"), poll(2)], "poll-skipped"),
    ([*SENT, poll(0, outcome="info"), poll(1, 2, process=2)], "valid"),
    ([*SEEN, poll(0, 1), REWIND, poll(0)], "valid"),
    ([*SEEN, REWIND, poll(1)], "poll-skipped"),
    ([*SEEN, op("debug-topic-partitions", "(7)", "{7 {:leader 2}}")], "valid"),
    # Subscribers
    ([*SEEN, subscribe(), poll(0), poll(2)], "poll-skipped"),
    ([*SEEN, subscribe(), CRASH, subscribe(2), poll(0, process=2), poll(2, process=2)], "poll-skipped"),
    ([*SEEN, subscribe(), subscribe(2), poll(0), poll(1)], "valid"),
    ([*SEEN, subscribe(), subscribe(2), poll(0), poll(1, process=2), poll(2)], "unknown: a subscriber's position"),
    ([*SEEN, subscribe(), subscribe(2), poll(0, 2)], "poll-skipped"),
    ([*SEEN, subscribe(), subscribe(2), assign(), poll(0), poll(2)], "poll-skipped"),
    # Several steps in one operation
    ([send((0, 10), (1, 11)), poll(0, 1)], "valid"),
    ([send((1, 11), (0, 10)), poll(0, 1)], "send-went-back"),
    ([send((0, 10), (1, 11), outcome="info"), poll(0, 1)], "valid"),
    ([send((0, 10), (1, 11), outcome="fail"), poll(1)], "failed-send-read"),
    ([*SEEN, op("poll", "[[:poll] [:poll]]", "[[:poll {7 [[0 10]]}] [:poll {7 [[2 12]]}]]")], "poll-skipped"),
    ([send(("nil", 10)), poll(0)], "valid"),
    # Each send of a payload may store it once.
    ([send((0, 5)), send((1, 5)), polled((0, 5), (1, 5))], "valid"),
    ([send((0, 5)), send((1, 5), outcome="info"), polled((0, 5), (1, 5))], "valid"),
    ([send((0, 5)), send((1, 5), outcome="fail"), polled((0, 5), (1, 5))], "duplicate-message"),
    ([send((0, 5)), send((1, 5)), polled((0, 5), (1, 5), (2, 5))], "duplicate-message"),
    ([send((0, 5)), send((1, 5)), polled((0, 5))], "unknown"),
    ([send((0, 5)), send((1, 5)), polled((1, 5))], "lost-message"),
    ([send((1, 5)), send((0, 5)), polled((0, 5), (1, 5))], "send-went-back"),
]


@pytest.mark.parametrize(("steps", "expected"), JEPSEN)
def test_jepsen_histories(steps, expected):
    text = "".join(steps)
    assert outcome(text).startswith(expected)
    assert outcome(b"".join(jepsen_edn(read(text.encode())[0])).decode()).startswith(expected)


@pytest.mark.parametrize(
    ("step", "reason"),
    [
        (op("txn", "[[:send 7 1] [:poll]]"), "transactions are not supported"),
        (op("send", "[[:send 7 1] [:poll]]", outcome="info"), "transactions are not supported"),
        (op("poll", "[[:send 7 1]]", outcome="info"), "transactions are not supported"),
        (op("poll", "[[:send 7 1]]", "[[:send 7 [3 1]]]"), "transactions are not supported"),
        (op("send", "[[:poll]]", "[[:poll {}]]"), "transactions are not supported"),
        (op("send", "[[:send 7 1]]", '[[:send 7 ["a" 1]]]'), "the result must be"),
        (op("poll", "[[:poll]]", "[[:poll {7 [1 2]}]]"), "the result must be"),
        (op("commit-offset", '"a"'), "must be an offset"),
        (op("compact", "nil"), "no operation 'compact'"),
    ],
)
def test_refusals_name_their_reason(step, reason):
    found = outcome("".join([*SEEN, step]))
    assert found.startswith("refused")
    assert reason in found
    assert "f.read" not in found


@pytest.mark.heavy
@pytest.mark.parametrize(("last", "expected"), [(0, "valid"), (1, "poll-skipped")])
def test_a_large_file_is_read_lazily_with_its_seeks(last, expected, monkeypatch):
    monkeypatch.setattr(edn_records, "MIN_TRANSCODED_BYTES", 0)
    monkeypatch.setattr("raftstorm.checkers.history.LARGE_BYTES", 0)
    monkeypatch.setattr("raftstorm.checkers.history.LONG", 0)
    lines = "".join([*SEEN, poll(0, 1), REWIND, poll(last)]).splitlines(keepends=True)
    text = "".join(f"{{:index {at} :time {at} {line[1:]}" for at, line in enumerate(lines))
    assert not isinstance(read(text.encode())[0].events, list)
    assert outcome(text).startswith(expected)


def table(*rows, header="client,op,key,offset,value"):
    """Each row takes five time units of its own, unless it ends with its own times."""
    sent = [f"p,send,t,{offset},m{offset}" for offset in range(3)]
    timed = (row if row.count(",") > 4 else f"{row},{10 * at},{10 * at + 5}" for at, row in enumerate([*sent, *rows]))
    return "\n".join([f"{header},start_ms,end_ms", *timed])


def row(offset, client="c", times=""):
    return f"{client},poll,t,{offset},m{offset}{times}"


ALL = [row(offset, "z") for offset in range(3)]


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        (ALL, "valid"),
        ([row(0), row(2)], "lost-message"),
        ([*ALL, row(0), row(2)], "poll-skipped"),
        ([*ALL, row(1), row(0)], "poll-went-back"),
        ([*ALL, row(0), "c,poll,t,,", "c,poll,t,-1,EMPTY", "c,poll,t,-1,-1", "c,poll,t,1,", row(1)], "valid"),
        ([*ALL, row(1), "c,assign,t,0,", row(0)], "valid"),
        ([*ALL, row(1), "c,assign,t,0,", row(1)], "poll-skipped"),
        ([*ALL, "c,poll,t,,m1"], "refused"),
        ([*ALL, "c,commit-offset,t,,1", "c,fetch-offset,t,,1"], "valid"),
        ([*ALL, "c,commit-offset,t,,1", "c,fetch-offset,t,,"], "lost-commit"),
        # The rows of one poll have the same times.
        ([row(0, times=",100,105"), row(1, times=",100,105"), row(2, times=",110,115")], "valid"),
        ([*ALL, row(0, times=",100,105"), row(2, times=",100,105")], "poll-skipped"),
        # Two consumers never pause.
        ([row(at, client, f",{100 + at},{101 + at}") for at in range(3) for client in "cd"], "valid"),
    ],
)
def test_one_record_per_row(rows, expected):
    assert outcome(table(*rows)).startswith(expected)


def test_other_layouts_of_rows():
    renamed = table(row(0), row(2), header="client,op,key,seq,value")
    assert "--map offset=FIELD" in outcome(renamed)
    assert outcome(renamed, map="offset=seq") == "lost-message"
    assert outcome(table(*ALL, row(0)), map="ignore=client").startswith("valid")  # it may be another consumer


def test_topic_and_partition_are_the_key():
    rows = [f"{f},a,{part},0,m{part}" for f in ("send", "poll") for part in (0, 1)]
    text = "op,topic,partition,offset,value,start,end\n" + "".join(
        f"{row},{2 * at},{2 * at + 1}\n" for at, row in enumerate(rows)
    )
    assert outcome(text).startswith("valid")


def events(*steps):
    sent = [({"f": "send", "input": f"m{at}"}, {"f": "send", "output": at}) for at in range(3)]
    pairs = [*sent, *(({"f": "poll"} | request, {"f": "poll"} | response) for request, response in steps)]
    typed = (each | {"type": type_} for pair in pairs for each, type_ in zip(pair, ("invoke", "ok"), strict=True))
    return "".join(json.dumps({"process": 0, "key": "t"} | each) + "\n" for each in typed)


WHOLE = ({"input": 0}, {"output": [[0, "m0"], [1, "m1"], [2, "m2"]]})


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([WHOLE, WHOLE], "valid"),
        ([WHOLE, ({"input": 0}, {"output": [[1, "m1"]]})], "poll-skipped"),
        ([WHOLE, ({}, {"output": [[1, "m1"]]})], "poll-went-back"),
        ([WHOLE, ({"offset": 1}, {"output": "m1", "offset": 1})], "valid"),
        ([WHOLE, ({"offset": 1}, {"output": "m2", "offset": 2})], "poll-skipped"),
        ([({"offset": 0}, {"output": f"m{at}", "offset": at}) for at in range(3)], "valid"),
        ([({"input": 0}, {"output": [[0, "m1"]]})], "conflicting-offset duplicate-message"),
    ],
)
def test_polls_that_state_their_start(steps, expected):
    assert outcome(events(*steps)).startswith(expected)
