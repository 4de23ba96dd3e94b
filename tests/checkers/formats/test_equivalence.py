"""One history gets one verdict, whatever its format."""

from __future__ import annotations

import random
from collections import Counter
from itertools import permutations
from typing import Any

import pytest

from raftstorm.checkers.formats import edn_records, read
from raftstorm.checkers.history import HistoryError
from raftstorm.checkers.library import check_bytes
from raftstorm.checkers.operations.interleaving import Interval, interleave
from tests.checkers.formats.writers import WRITERS, Call, edn_maps
from tests.sampling import sizes


def random_step(rng: random.Random, model: str, number: int) -> tuple[str, Any, Any]:
    """Returns a read for even numbers and an update for odd ones."""
    seen, key = rng.choice([None, None, 1, 3]), rng.choice("xy")
    elements = None if seen is None else [seen]
    read_, *updates = {
        "cas-register": [("read", None, seen), ("write", number), ("cas", [seen, number])],
        "kv": [("get", None, seen and str(seen)), ("put", str(number)), ("append", str(number)), ("delete", None)],
        "counter": [("read", None, seen), ("add", number)],
        "set": [("read", None, elements), ("add", number), ("remove", 1)],
        "fifo-queue": [("dequeue", None, seen), ("enqueue", number)],
        "rw-register": [("txn", [["r", key, None]], [["r", key, seen]]), ("txn", [["w", key, number]])],
        "list-append": [("txn", [["r", key, None]], [["r", key, elements]]), ("txn", [["append", key, number]])],
    }[model]
    f, argument = rng.choice(updates)
    return (f, argument, argument) if number % 2 else read_


def random_history(rng: random.Random, model: str) -> list[Call]:
    size = rng.randint(2, 6)
    keys = rng.choice([[None], [7, 7, 8]]) if model not in ("rw-register", "list-append") else [None]
    calls = []
    for at in range(size):
        start = 100 * rng.randrange(at, at + 3) + at
        end, outcome = start + 100 * rng.randrange(2) + 10, rng.choice(["ok"] * 6 + ["info", "fail"]) if at else "ok"
        calls.append(Call(*random_step(rng, model, at), start, end, at, outcome, rng.choice(keys)))
    return calls


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("model", "histories"),
    [
        ("cas-register", 30),
        ("set", 12),
        ("list-append", 12),
        *(
            pytest.param(model, 30, marks=pytest.mark.slow)
            for model in ("set", "list-append", "kv", "counter", "fifo-queue", "rw-register")
        ),
    ],
)
def test_every_format_gives_the_same_verdict(model: str, histories: int) -> None:
    rng, seen = random.Random(model), Counter[str]()
    meanings = [None, False] + [True] * (model in ("cas-register", "kv", "counter", "set"))
    for _ in range(histories):
        calls = random_history(rng, model)
        files = {name: write(calls).encode() for name, write in WRITERS.items()}
        expected = {nil: check_bytes(files["raftstorm"], model, ignore_nil_reads=nil).verdict for nil in meanings}
        assert expected[None] == expected[False]  # this format defines null
        seen[expected[None]] += 1
        depends_on_nil = expected[False] == "invalid" != expected.get(True, "invalid")
        for name, data in files.items():
            for nil in meanings:
                result = check_bytes(data, model, ignore_nil_reads=nil)
                if "may have been misread" in str(result.reason):  # too little was read to trust a home-made file
                    assert name in ("JSON array", "JSON with names and results", "csv", "json-rows", "porcupine-json")
                elif nil is None and depends_on_nil and name != "raftstorm":
                    asks = (result.verdict, "--nil-reads" in str(result.reason)) == ("unknown", True)
                    assert asks or (name in ("csv", "json-rows") and result.verdict == "invalid"), name  # with a status
                else:
                    assert result.verdict == expected[nil], (result.reason, name, nil, calls)
    assert min(seen["valid"], seen["invalid"]) >= 3


def test_interleaving_keeps_every_precedence_and_invents_none() -> None:
    rng = random.Random(1)
    for _ in range(1000):
        starts = [rng.randrange(5) for _ in range(6)]
        intervals = [Interval(rng.randrange(3), start, start + rng.randrange(3)) for start in starts]
        endpoints = [*interleave(intervals).endpoints]
        position = {(interval, is_end): at for at, (interval, is_end, _) in enumerate(endpoints)}
        for (a, first), (b, second) in permutations(enumerate(intervals), 2):
            if first.process != second.process or first.end != second.start:
                assert (position[a, True] < position[b, False]) == (first.end < second.start), intervals
        for process in {number for _, _, number in endpoints}:
            own = [is_end for _, is_end, number in endpoints if number == process]
            assert own == [False, True] * (len(own) // 2)


ODD_EDN = (
    *("nil", ":nil", "true", "false", "-7", "0", "-0", "007", "+1", "1.5", "7N", "1-", "-", ":a/b", ":", "nils", "ü"),
    *('"a b"', '""', '"ü, ]"', '"a\\"b"', '"\t"', '"', "[]", "{}", "[", "]", "{", "}", "[1 [2]]", "{:a 1}", "{1 2}"),
    *("#{1}", "(1)", "; c", "\n", "9" * 25, "[" * 40 + "]" * 40, ":a'", "xxxxxxxxxnil", "{:nil 1}", "\\a", "#_ 1"),
)


@pytest.mark.heavy
@sizes("files", 150, slow=600)
def test_transcoded_edn_equals_parsed_edn(files: int, monkeypatch: pytest.MonkeyPatch) -> None:
    def events(data: bytes, threshold: int) -> str:
        monkeypatch.setattr(edn_records, "MIN_TRANSCODED_BYTES", threshold)
        try:
            history, _ = read(data, "jepsen-edn")
        except HistoryError as error:
            return str(error)
        return repr(([(history.line_of(each.index), each) for each in history.events], history.ambiguous_nil))

    rng, transcoded = random.Random(1), 0
    for _ in range(files):
        lines = edn_maps(random_history(rng, "cas-register"), pairs=rng.random() < 0.5).splitlines()
        odd = rng.choice([" ", ""]).join(rng.choices(ODD_EDN, k=rng.randint(1, 2)))
        lines.insert(2, f"{{:process :nemesis :type :info :f :x :value [{odd}] {lines[1][lines[1].index(':time') :]}")
        text = "\n".join(f"{{:index {at}, {line[1:]}" for at, line in enumerate(lines))
        data = rng.choice([text, f"{text}\r\n", f"[{text}]\n"]).encode()
        assert events(data, 1 << 30) == events(data, 0), data
        transcoded += edn_records.transcode_large(data) is not None
    assert transcoded > files / 2
