"""Checks files of queues: how they record an empty queue, batches, redelivery, and losses that timeouts excuse."""

import re
import shlex

import pytest

import raftstorm
from raftstorm.checkers.history import HistoryError


def op(f, result="nil", outcome="ok", argument="nil", error=None):
    more = f" :error {error}" if error else ""
    events = f"{{:process 0 :type :invoke :f :{f} :value {argument}}}\n"
    return f"{events}{{:process 0 :type :{outcome} :f :{f} :value {result}{more}}}\n"


def put(*elements):
    return "".join(op("enqueue", each, argument=each) for each in elements)


def take(*results):
    return "".join(op("dequeue", each) for each in results)


def outcome(text, model, **options):
    """Returns the verdict, and the verdict of each option that it offers. They must be the ones that it states."""
    try:
        result = raftstorm.check(text.encode(), model, **options)
    except HistoryError:
        return "refused"
    offers = re.findall(r"--map (\S+|'[^']*') if [^(]* \((\w+)\)", result.reason or "")
    for entries, verdict in offers:
        assert outcome(text, model, map=shlex.split(entries)[0]) == verdict, entries
    return " ".join([result.verdict, *(verdict for _, verdict in offers)])


FAILS = op("dequeue", outcome="fail")
FAILS_EMPTY = op("dequeue", outcome="fail", error=":empty")
EXHAUSTED = op("dequeue", ":exhausted", "fail")
TIMES_OUT = op("dequeue", outcome="info")


@pytest.mark.parametrize(
    ("empty", "complete", "lossy"),
    [
        *(
            (take(word), "valid", "invalid")
            for word in ('"EMPTY"', ":queue-empty", '"no messages"', '""', "false", "[]")
        ),
        (take(-1), "unknown valid invalid", "invalid"),
        (take(0, 0), "unknown valid invalid", "invalid"),
        (take('"nada"'), "unknown valid valid invalid", "unknown invalid valid invalid"),
        (take(99, 99), "unknown valid valid invalid", "unknown invalid valid invalid"),
        (take(99), "invalid", "invalid"),
        (take('"a"', '"b"', '"c"', '"d"'), "invalid", "invalid"),
        (take('"TIMEOUT"'), "valid", "valid"),
        *((failure, "valid", "unknown invalid valid") for failure in (FAILS, FAILS_EMPTY, EXHAUSTED)),
        (op("dequeue", outcome="fail", error=":refused"), "valid", "valid"),
    ],
)
@pytest.mark.parametrize("model", ["fifo-queue", "unordered-queue", "stack"])
def test_ways_to_record_an_empty_queue(model, empty, complete, lossy):
    def renamed(text):
        return text.replace("enqueue", "push").replace("dequeue", "pop") if model == "stack" else text

    assert outcome(renamed(put(1) + take(1) + put(2) + take(2) + empty), model) == complete
    assert outcome(renamed(put(1) + take(1) + put(2) + empty), model) == lossy


@pytest.mark.parametrize(
    ("text", "unordered", "total"),
    [
        # What was enqueued is an element, whatever it looks like.
        (put('"EMPTY"', -1, "[]") + take('"EMPTY"', -1, "[]", "nil"), "valid", "valid"),
        (put("[1 2]") + take("[1 3]"), "invalid", "invalid"),
        (put(1) + FAILS + take(1, "nil"), "valid", "valid"),
        # Redelivery
        (put(1, 2) + take(2, 1, 2, "nil"), "invalid", "valid"),
        (put(1) + take("nil", 1), "invalid", "valid"),
        (put(1) + op("abandon-delivery", 1) + take(1), "refused", "valid"),
        (put(1) + op("abandon-delivery", 1) + take("nil"), "refused", "unknown"),
        (put(1, 2) + take(1, "nil"), "invalid", "invalid"),
        (put(1, 2) + take("nil", 1), "invalid", "unknown"),
        (op("drain", "[]") + put(1, 2) + take(1, "nil"), "invalid", "unknown"),
        (put(1, 2) + take(1) + EXHAUSTED, "unknown invalid valid", "invalid"),
        (put(1, 2) + take(1) + FAILS, "unknown invalid valid", "unknown invalid unknown"),
        (put(1) + op("drain", 1), "refused", "refused"),
        # Batches
        (put(1, 2) + take("[1]", "[2]", "[]"), "valid", "valid"),
        (put(1, 2) + take("[1]", "[]"), "invalid", "invalid"),
        (put(1, 2, 3) + take("[1 2]", "[3]", "[]"), "refused", "valid"),
        (put(1, 2, 3) + take("[1 2]", "[]"), "refused", "invalid"),
        (put(1, 2, 3, 4) + take("[1 2]") + TIMES_OUT + take("[]"), "refused", "unknown"),
        (put("[1 2]", "[3 4]") + take("[[1 2] [3 4]]"), "refused", "valid"),
        # Timeouts
        (put(1, 2) + TIMES_OUT + take(2, "nil"), "valid", "valid"),
        (put(1, 2) + op("dequeue", ":timeout", "info") + take(2, "nil"), "valid", "valid"),
        (put(1, 2) + TIMES_OUT + take(2), "valid", "unknown"),
        (put(1, 2, 3) + TIMES_OUT * 3 + take("nil"), "unknown", "unknown"),
        (put(1, 2) + op("drain", outcome="info") + op("drain", "[]"), "unknown", "unknown"),
        (put(1, 2) + op("drain", outcome="info"), "unknown", "unknown"),
        (put(1, 2) + op("drain", "[1 2]", "info") + op("drain", "[]"), "valid", "valid"),
        (put(1, 2) + take("nil") + op("drain", outcome="info"), "invalid", "unknown"),
        (op("drain", outcome="info") + take("nil"), "valid", "unknown"),
    ],
)
def test_queues(text, unordered, total):
    assert (outcome(text, "unordered-queue"), outcome(text, "total-queue")) == (unordered, total)


def test_an_excused_loss_is_reported():
    result = raftstorm.check((put(1) + TIMES_OUT + take("nil")).encode(), "fifo-queue")
    assert "1 of 1 acknowledged element never came out" in result.details["warnings"][0]


def test_an_initial_element_is_no_marker():
    assert outcome(take(0, '"EMPTY"', "nil"), "fifo-queue", initial=[0, "EMPTY"]) == "valid"


@pytest.mark.parametrize("fields", ["value", "input,output"])
def test_the_options_for_rows(fields):
    gap = "," * fields.count(",")
    text = f"client,op,{fields},start_ms,end_ms\np,enqueue,5{gap},0,1\nc,dequeue,{gap}5,2,3\nc,dequeue,{gap}-1,4,5\n"
    assert outcome(text, "fifo-queue") == "unknown valid invalid"
