"""Format detection, ordering, timestamps, keys and completion-only histories."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.checkers.formats import READERS, UnknownFormat, read
from raftstorm.checkers.history import PENDING, History, HistoryError
from raftstorm.checkers.library import check_bytes

READ = b"{:process 0 :type :invoke :f :read :value nil}"


def event(**fields: Any) -> bytes:
    return b"{" + b" ".join(f":{name} {value}".encode() for name, value in fields.items()) + b"}\n"


def pairs(value: str, response: str) -> bytes:
    """A read that is invoked with `value` and answered with `response`, and a write of [7 8]."""
    common = {"process": 0, "f": ":read"}
    return (
        event(type=":invoke", value=value, **common)
        + event(type=":ok", value=response, **common)
        + event(process=1, type=":invoke", f=":write", value="[7 8]")
    )


@pytest.mark.parametrize(
    ("data", "format"),
    [
        (b'{"index":0,"time":5,"process":0,"type":"invoke","f":"read","key":"k","value":null}\n', "raftstorm"),
        (READ, "jepsen-edn"),
        (b"; comment\n[" + READ + b"]", "jepsen-edn"),
        (b"(" + READ + b")", "jepsen-edn"),
        (b"#jepsen.history.Op" + READ, "jepsen-edn"),
        (b"INFO  jepsen.core - hello\nINFO  jepsen.util - 0 :invoke :read nil\n", "jepsen-log"),
        (event(process=0, type=":invoke", f=":get", key='"a"', value="nil"), "porcupine-kv"),
        (event(process=":nemesis", type=":info", f=":kill") + event(type=":ok", value="[[:r :x 1]]"), "elle-edn"),
        (event(process=0, type=":invoke", f=":txn", value="[[:read :x nil]]"), "jepsen-edn"),
    ],
)
def test_detected(data: bytes, format: str) -> None:
    assert read(data)[1] == format


def test_no_such_format() -> None:
    with pytest.raises(UnknownFormat, match="no format named 'elle-end': did you mean 'elle-edn'"):
        read(READ, "elle-end")
    assert "auto" not in READERS


def keys_and_values(history: History) -> list[tuple[str | None, Any]]:
    return [(operation.key, operation.value) for operation in history.operations]


@pytest.mark.parametrize(
    ("data", "found"),
    [
        (pairs('["x" nil]', '["x" 1]'), [("x", 1), ("7", 8)]),
        (pairs("nil", "1"), [(None, 1), (None, [7, 8])]),
        (pairs("nil", "[1 2]"), [(None, [1, 2]), (None, [7, 8])]),
        (pairs("#jepsen.independent/tuple [:x nil]", "#a.Tuple [:x [1 2]]"), [("x", [1, 2]), (None, [7, 8])]),
    ],
)
def test_keys_inside_values(data: bytes, found: list[tuple[str | None, Any]]) -> None:
    assert keys_and_values(read(data, "jepsen-edn")[0]) == found


def test_distinct_keys_with_one_name_are_rejected() -> None:
    with pytest.raises(HistoryError, match="line 3: the keys '1' and 1 differ but have the same name"):
        read(pairs("[1 nil]", "[1 1]").replace(b"[7 8]", b'["1" 8]'), "jepsen-edn")


TIMED = [event(process=n, type=":invoke", f=":write", value=n, time=10 * n, index=n) for n in range(3)]


@pytest.mark.parametrize(
    ("lines", "processes", "times", "at"),
    [
        (TIMED, [0, 1, 2], [0, 10, 20], (1, 2, 3)),
        (TIMED[::-1], [0, 1, 2], [0, 10, 20], (3, 2, 1)),
        ([TIMED[2], TIMED[0].replace(b":index", b":other"), TIMED[1]], [2, 0, 1], [20, 20, 20], (1, 2, 3)),
        ([TIMED[0], TIMED[1].replace(b":time", b":other")], [0, 1], [0, 1_000_000], (1, 2)),
        ([line.replace(b":time ", b":time 17000000000000000") for line in TIMED], [0, 1, 2], None, (1, 2, 3)),
    ],
)
def test_order_and_times(
    lines: list[bytes], processes: list[int], times: list[int] | None, at: tuple[int, ...]
) -> None:
    history, _ = read(b"".join(lines))
    assert [each.process for each in history.events] == processes
    assert [history.line_of(index) for index in range(len(lines))] == list(at)
    if times is None:
        assert history.events[0].time == 0
    else:
        assert [each.time for each in history.events] == times


COMPLETIONS_ONLY = b"""{:type :ok, :process 0, :value [[:append :x 1]]}
{:type :info, :process 1, :value [[:append :x 2] [:r :x]]}
{:type :ok, :process 0, :value [[:r :x [1]]]}
"""


def spans(history: History) -> list[tuple[int, int, int]]:
    return [(each.process, each.invoked, each.returned) for each in history.operations]


def test_completions_only() -> None:
    history, _ = read(COMPLETIONS_ONLY)
    assert spans(history) == [(0, 0, 2), (1, 1, PENDING), (0, 3, 5)]
    assert [each.value for each in history.events][:2] == [[["append", "x", 1]], [["append", "x", 2], ["r", "x", None]]]
    assert history.events[3].value == [["r", "x", None]]


def test_completions_without_processes_overlap() -> None:
    history, _ = read(COMPLETIONS_ONLY.replace(b":process 0, ", b"").replace(b":process 1, ", b""))
    assert spans(history) == [(0, 0, 3), (1, 1, PENDING), (2, 2, 5)]


@pytest.mark.parametrize(
    ("data", "why"),
    [
        (
            COMPLETIONS_ONLY.replace(b":process 0, ", b"", 1),
            "line 1: the event has no 'process' field, although others do",
        ),
        (b"{:type :invoke :value [[:r :x nil]]}\n" * 2, "line 2: a 'process' field is needed"),
        (b"{:type :ok :process [] :value [[:r :x nil]]}", r"line 1: process \[\] is neither an integer nor a name"),
        (b"{:type :ok :value [[:append :x]]}", r"line 1: \[\['append', 'x'\]\] is not a list of \[:append k v\]"),
        (b"{:type :ok}{:type :invoke :process 1}", "line 1: the event has no 'process' field, although others do"),
    ],
)
def test_bad_transactions(data: bytes, why: str) -> None:
    with pytest.raises(HistoryError, match=why):
        read(data, "elle-edn")


LONG_FORK = b"""{:process 0, :type :invoke, :f :write, :value [[:w 0 1]]}
{:process 1, :type :invoke, :f :write, :value [[:w 1 1]]}
{:process 2, :type :invoke, :f :read, :value [[:r 0 nil] [:r 1 nil]]}
{:process 3, :type :invoke, :f :read, :value [[:r 1 nil] [:r 0 nil]]}
{:process 0, :type :ok, :f :write, :value [[:w 0 1]]}
{:process 1, :type :ok, :f :write, :value [[:w 1 1]]}
{:process 2, :type :ok, :f :read, :value [[:r 0 1] [:r 1 nil]]}
{:process 3, :type :ok, :f :read, :value [[:r 1 1] [:r 0 nil]]}
"""
START = {"multi-register": {"0": None, "1": None}}
NO_PROCESS = b"""{:index 0, :type :invoke, :value [[:append x 1]]}
{:index 1, :type :ok, :value [[:append x 1]]}
{:index 2, :type :invoke, :value [[:r x nil]]}
{:index 3, :type :ok, :value [[:r x []]]}
"""


@pytest.mark.parametrize(
    ("data", "model"), [(LONG_FORK, "rw-register"), (LONG_FORK, "multi-register"), (NO_PROCESS, "list-append")]
)
def test_transactions_with_any_name_or_no_process(data: bytes, model: str) -> None:
    assert check_bytes(data, model, ignore_nil_reads=False, initial=START.get(model)).verdict == "invalid"


def test_info_retires_the_implicit_process() -> None:
    lines = [event(type=f":{type_}", f=":write", value=1) for type_ in ("invoke", "info", "invoke", "ok")]
    assert spans(read(b"".join(lines))[0]) == [(0, 0, PENDING), (1, 2, 3)]
    with pytest.raises(HistoryError, match="line 2: a 'process' field is needed"):
        read(lines[0] * 2)


def by_client(*times: int) -> bytes:
    rows = [(0, "write", 1), (0, "write", 1), (1, "read", "nil"), (1, "read", 0)]
    return b"".join(
        event(process=process, type=(":invoke", ":ok")[at % 2], f=f":{f}", value=value, time=time)
        for at, ((process, f, value), time) in enumerate(zip(rows, times, strict=True))
    )


def test_events_grouped_by_client() -> None:
    with pytest.raises(HistoryError, match=r"line 3: .* invalid in line order but valid in time order: pass --order"):
        check_bytes(by_client(1000, 2000, 10, 20), "register", initial=0)
    assert check_bytes(by_client(1000, 2000, 10, 20), "register", initial=0, order="time").verdict == "valid"
    assert check_bytes(by_client(1000, 2000, 10, 20), "register", initial=0, order="lines").verdict == "invalid"
    assert check_bytes(by_client(10, 20, 1000, 2000), "register", initial=0).verdict == "invalid"
    assert check_bytes(by_client(10, 20, 15, 30), "register", initial=7).verdict == "invalid"  # both orders agree


def test_event_types_may_be_upper_case() -> None:
    lines = [f'{{"process": 0, "type": "{type_}", "f": "write", "value": 1}}\n' for type_ in ("INVOKE", "OK")]
    assert read("".join(lines).encode())[0].operations[0].outcome == "ok"
