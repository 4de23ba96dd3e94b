"""Encoding, decoding and pairing history.jsonl."""

from __future__ import annotations

import gc
import weakref

import pytest

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import PENDING, HistoryError, decode, encode


def event(index: int, kind: str, process: int | str = 0, f: str = "write", key: str | None = "k") -> Event:
    return Event(index=index, time=index, process=process, type=EventType(kind), f=f, key=key, value=1)


GOOD = b"".join(map(encode, [event(0, "invoke"), event(1, "ok"), event(2, "invoke", 1)]))


def test_round_trip() -> None:
    history = decode(GOOD)
    assert b"".join(map(encode, history.events)) == GOOD
    assert not history.cut
    assert [(op.process, op.returned) for op in history.operations] == [(0, 1), (1, PENDING)]


@pytest.mark.heavy
@pytest.mark.parametrize("size", range(len(GOOD) + 1))
def test_a_truncated_history_is_read_up_to_the_cut(size: int) -> None:
    """A last line that lacks only its newline is kept."""
    history = decode(GOOD[:size])
    whole = GOOD[:size].count(b"\n") + GOOD[:size].endswith(b"}")
    assert len(history.events) == whole
    assert history.cut == (not GOOD[:size].endswith((b"\n", b"}")) and size > 0)


FLOATS = GOOD.replace(b'"time":1,', b'"time":1.0,').replace(b'"process":1,', b'"process":1.0,')
BOM = b"\xef\xbb\xbf"


@pytest.mark.parametrize(
    "data",
    [
        GOOD + b"\n",
        GOOD + b"\r\n \n",
        GOOD[:-1] + b"  ",
        GOOD.replace(b"\n", b"\r\n"),
        BOM + GOOD,
        BOM + GOOD.replace(b"\n", b"\r\n")[:-2],
        FLOATS,
        FLOATS.replace(b'"value":1', b'"value":1,"log_index":null'),
    ],
)
def test_other_tools_spellings_are_accepted(data: bytes) -> None:
    history = decode(data)
    assert (history.events, history.cut) == (decode(GOOD).events, False)
    assert [history.line_of(at) for at in range(3)] == [1, 2, 3]


def test_empty_lines_count_as_lines() -> None:
    history = decode(b"\n" + GOOD.replace(b"\n", b"\n\n", 1))
    assert [history.line_of(at) for at in range(3)] == [2, 4, 5]
    with pytest.raises(HistoryError, match="line 6: process 0 completes an operation that it never invoked"):
        _ = decode(b"\n" + GOOD.replace(b"\n", b"\n\n", 1) + encode(event(3, "fail"))).operations


def test_null_padded_actual_is_rejected() -> None:
    """Data frames write `actual` as null on every event."""
    lines = GOOD.replace(b'"value":1', b'"value":1,"actual":null')
    assert len(decode(lines).events) == 3
    with pytest.raises(HistoryError, match="line 2: 'actual' is null on other events too"):
        decode(lines.replace(b'"write"', b'"cas"'))


@pytest.mark.parametrize(
    ("data", "line", "why"),
    [
        (GOOD + b"{}\n", 4, "not an event: the field 'index' is missing"),
        (GOOD + b"{}", 4, "not an event: the field 'index' is missing"),
        (
            GOOD.replace(b'"time":1,', b'"time":1.5,'),
            2,
            "not an event: 'time' must be an integer, not a decimal number",
        ),
        (GOOD + b"junk\n", 4, "not an event: JSON is malformed: invalid character (byte 0)"),
        (GOOD + encode(event(7, "invoke", 2)), 4, "index 7 should be 3"),
        (GOOD.replace(b"\n", b" ", 1), 1, "not an event: JSON is malformed: trailing characters (byte 82)"),
    ],
)
def test_a_bad_line(data: bytes, line: int, why: str) -> None:
    with pytest.raises(HistoryError) as caught:
        decode(data)
    assert (caught.value.line, caught.value.reason) == (line, why)


@pytest.mark.parametrize(
    ("events", "line", "why"),
    [
        (
            [event(0, "invoke"), event(1, "invoke")],
            2,
            "process 0 invokes a new operation before its previous one completed",
        ),
        ([event(0, "ok")], 1, "process 0 completes an operation that it never invoked"),
        ([event(0, "invoke"), event(1, "ok", key="j")], 2, "process 0 completes write of j, not its write of k"),
        ([event(0, "invoke", "n1")], 1, "process 'n1' is neither a number nor 'nemesis'"),
    ],
)
def test_bad_pairs(events: list[Event], line: int, why: str) -> None:
    with pytest.raises(HistoryError) as caught:
        _ = decode(b"".join(map(encode, events))).operations
    assert (caught.value.line, caught.value.reason) == (line, why)


def test_garbage_is_not_kept_by_reading_many_small_histories() -> None:
    class Knot:
        def __init__(self) -> None:
            self.itself = self

    knot = Knot()
    seen = weakref.ref(knot)
    del knot
    decode(b"")
    gc.collect(0)
    assert seen() is None
