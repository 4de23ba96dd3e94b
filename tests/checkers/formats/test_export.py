"""The exporter: its output, and that verdicts survive a round trip."""

from __future__ import annotations

import random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.formats import read
from raftstorm.checkers.formats.export import edn, jepsen_edn
from raftstorm.checkers.history import History, HistoryError, encode
from raftstorm.checkers.library import check, load


def event(index: int, type_: str, f: str, value: Any, process: int | str = 0, **more: Any) -> Event:
    return Event(index=index, time=index, process=process, type=EventType(type_), f=f, value=value, **more)


def exported(*events: Event, key: str | None = None) -> list[str]:
    return b"".join(jepsen_edn(History(events), key=key)).decode().splitlines()


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (event(0, "invoke", "read", None), "[{:process 0, :type :invoke, :f :read, :value nil, :time 0, :index 0}"),
        (event(1, "ok", "read", None), " {:process 0, :type :ok, :f :read, :value :nil, :time 1, :index 1}"),
        (event(1, "ok", "read", 'a"\n'), r' {:process 0, :type :ok, :f :read, :value "a\"\n", :time 1, :index 1}'),
        (event(1, "ok", "cas", [None, 2]), " {:process 0, :type :ok, :f :cas, :value [:nil 2], :time 1, :index 1}"),
        (
            event(1, "ok", "cas", [1, 2], actual=3),
            " {:process 0, :type :ok, :f :read, :value 3, :time 1, :index 1, :cas [1 2]}",
        ),
        (
            event(1, "ok", "cas", [1, 2], actual=1),
            " {:process 0, :type :ok, :f :read, :value :saw-what-it-expected, :time 1, :index 1, :cas [1 2]}",
        ),
        (
            event(1, "info", "write", 5, error="timeout: 3 s", node="n1"),
            ' {:process 0, :type :info, :f :write, :value 5, :time 1, :index 1, :error "timeout: 3 s", :node "n1"}',
        ),
        (
            event(1, "ok", "txn", [["append", "x", 1], ["r", "y", [1, 2]], ["r", "z", None]]),
            " {:process 0, :type :ok, :f :txn, :value "
            '[[:append "x" 1] [:r "y" [1 2]] [:r "z" nil]], :time 1, :index 1}',
        ),
        (
            event(1, "ok", "kill", {"targets": ["n1"]}, process=NEMESIS),
            ' {:process :nemesis, :type :info, :f :kill, :value {"targets" ["n1"]}, :time 1, :index 1}',
        ),
    ],
)
def test_exported_fields(before: Event, after: str) -> None:
    argument = event(0, "invoke", before.f, before.value, process=before.process)
    lines = exported(before) if before.index == 0 else exported(argument, before)
    assert lines[before.index].removesuffix("]") == after.removesuffix("]")


def test_a_cas_that_did_not_match_is_a_read_from_its_invocation_on() -> None:
    lines = exported(event(0, "invoke", "cas", [1, 2]), event(1, "ok", "cas", [1, 2], actual=3))
    assert ":f :read, :value nil" in lines[0]


def test_keys_go_into_values_unless_one_is_selected() -> None:
    events = [event(at, "invoke", "write", at, process=at, key=f"r{at}") for at in range(2)]
    assert ':value ["r1" 1]' in exported(*events)[1]
    assert [":value 1" in line for line in exported(*events, key="r1")] == [True]
    with pytest.raises(HistoryError, match="no operations on key 'r7'"):
        exported(*events, key="r7")


@pytest.mark.parametrize(("value", "text"), [(2**70, f"{2**70}N"), (1.5, "1.5"), ({"a": [True]}, '{"a" [true]}')])
def test_values(value: Any, text: str) -> None:
    assert edn(value) == text


def test_pair_like_values_are_not_keys() -> None:
    values = {"write": [1, 2], "cas": [1, [1, 2]]}
    before = [event(at, "invoke", f, value, process=at, key="x") for at, (f, value) in enumerate(values.items())]
    after, _ = read(b"".join(jepsen_edn(History(before))))
    assert [(each.key, each.value) for each in after.events] == [(None, [1, 2]), (None, [1, [1, 2]])]


def test_reads_keep_their_modes() -> None:
    modes = ("linearizable", "lease", "sequential", "stale")
    before = [
        event(
            2 * at + response_value,
            ("invoke", "ok")[response_value],
            "read",
            (None, 1)[response_value],
            process=at,
            read=mode,
        )
        for at, mode in enumerate(modes)
        for response_value in (0, 1)
    ]
    assert ":read :sequential" in exported(*before)[4]
    after, _ = read(b"".join(jepsen_edn(History(before))))
    assert [each.read for each in after.events] == [each.read for each in before]
    others, _ = read(b"{:process 0 :type :invoke :f :write :value 1 :read [:anything]}")
    assert others.events[0].read is None


VALUES = (None, 1, 2, "1", True, 1.5, [1, 2, 3], {"a": 1})
"""No pair starts with a number, because that could be read as [version value]."""


def random_register(rng: random.Random) -> list[Event]:
    """Generates operations of three processes on two keys, with many wrong responses."""
    events: list[Event] = []
    busy: dict[int, Event] = {}
    for _ in range(rng.randrange(2, 16)):
        process = rng.randrange(3)
        if (argument := busy.pop(process, None)) is None:
            events.append(_argument(rng, len(events), process))
            busy[process] = events[-1]
        else:
            events.append(_response(rng, len(events), argument))
    return events


def _argument(rng: random.Random, index: int, process: int) -> Event:
    f = rng.choice(("read", "write", "cas"))
    value = {"read": None, "write": rng.choice(VALUES), "cas": [rng.choice(VALUES), rng.choice(VALUES)]}[f]
    return event(index, "invoke", f, value, process=process, key=rng.choice(("x", "y")))


def _response(rng: random.Random, index: int, argument: Event) -> Event:
    type_ = rng.choice(("ok", "ok", "ok", "fail", "info"))
    more: dict[str, Any] = {"key": argument.key, "process": argument.process}
    if argument.f == "read":
        return event(index, type_, "read", rng.choice(VALUES) if type_ == "ok" else None, **more)
    if argument.f == "cas" and type_ == "ok" and rng.random() < 0.5:
        more["actual"] = rng.choice(VALUES)
    return event(index, type_, argument.f, argument.value, **more)


@pytest.mark.heavy
@given(st.integers(0, 2**32))
def test_registers_keep_their_verdicts(seed: int) -> None:
    before = History(random_register(random.Random(seed)))
    text = b"".join(jepsen_edn(before))
    after, format_ = load(text, "cas-register")
    assert format_ == "jepsen-edn"
    verdicts = [verdict_of_bytes(history) for history in (before, after)]
    assert verdicts[0] == verdicts[1], text.decode()


def verdict_of_bytes(history: History) -> str:
    try:
        return check(history, "cas-register").verdict
    except HistoryError as error:
        return error.reason


@given(st.integers(0, 2**32))
def test_transactions_survive_a_round_trip(seed: int) -> None:
    rng = random.Random(seed)
    value = [[rng.choice(("append", "r")), rng.choice("xyz"), rng.randrange(9)] for _ in range(rng.randrange(1, 5))]
    before = [event(0, "invoke", "txn", value), event(1, rng.choice(("ok", "info", "fail")), "txn", value)]
    after, format_ = read(b"".join(jepsen_edn(History(before))))
    assert format_ == "elle-edn"
    assert list(map(encode, after.events)) == list(map(encode, before))


@pytest.mark.parametrize(
    ("read_value", "verdict"), [("nil", "unknown"), (":nil", "invalid"), ("1", "valid"), ("2", "invalid")]
)
def test_registers_of_knossos_in_one_transaction(read_value: str, verdict: str) -> None:
    text = f"""{{:process 0 :type :invoke :f :txn :value [[:write :x 1] [:write :y 1]]}}
{{:process 0 :type :ok :f :txn :value [[:write :x 1] [:write :y 1]]}}
{{:process 0 :type :invoke :f :txn :value [[:read :x nil] [:read :y nil]]}}
{{:process 0 :type :ok :f :txn :value [[:read :x {read_value}] [:read :y 1]]}}
"""
    before, _ = load(text.encode(), "multi-register")
    after, _ = load(b"".join(jepsen_edn(before)), "multi-register")
    assert [check(history, "multi-register").verdict for history in (before, after)] == [verdict, verdict]
