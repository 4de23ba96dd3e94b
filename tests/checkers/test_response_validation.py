"""Every field that could change the verdict is either used or named in an error."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.checkers.history import LONG
from raftstorm.checkers.library import check_bytes
from tests.checkers.formats.writers import edn_maps, events, json_lines, log, native, sequential

WRITE, ADD, NIL = ("write", 1, 1), ("add", 1, 1), ("read", None, None)
ENQUEUE = ("enqueue", 1, 1)
A, B = {"key": "a", "value": 1}, {"key": "b", "value": 2}


def outcome(text: str, model: str | None, **options: Any) -> str:
    try:
        return f"<{check_bytes(text.encode(), model, **options).verdict}>"
    except ValueError as error:
        return str(error)


@pytest.mark.heavy
@pytest.mark.parametrize("write", [native, edn_maps, log])
@pytest.mark.parametrize(
    ("model", "steps", "expected"),
    [
        ("register", [("write", 1, True), ("write", 2, "OK"), ("read", None, 2)], "<valid>"),
        ("register", [("write", 1, True), ("read", None, True)], "<invalid>"),
        ("register", [("write", 0, False)], "line 2: write of 0 returned false"),
        ("register", [("write", 1, 2), ("read", None, 2)], "line 2: write of 1 returned 2"),
        ("register", [WRITE, ("read", "a", 1), ("read", "b", 1)], 'line 5: read has the argument "b"'),
        ("register", [WRITE, ("read", {"id": 1}, 1)], "line 3: read has the argument"),
        ("register", [("write", A, A), ("write", B, B), ("read", {"key": "a"}, A)], "<valid>"),
        ("register", [("write", A, A), ("write", B, B), ("read", {"key": "a"}, 2)], "<invalid>"),
        ("cas-register", [WRITE, ("cas", [1, 2], True), ("cas", [1, 3], False), ("read", None, 2)], "<valid>"),
        ("cas-register", [WRITE, ("cas", [1, 2], False)], "<invalid>"),
        ("cas-register", [WRITE, ("cas", [3, 2], True)], "<invalid>"),
        ("set", [("add", 1, True), ("remove", 1, True), ("remove", 1, False), NIL], "<valid>"),
        ("set", [("add", 1, True), ("remove", 1, False)], "<invalid>"),
        ("set", [("add", 1, True), ("add", 1, False), ("add", 1, True)], "<invalid>"),
        ("set", [("add", 1, True), ("add", 1, True)], "unclear whether true means"),
        ("set", [ADD, ("contains", 1, False)], "<invalid>"),
        ("set", [NIL, ("add", None, 1), ("final-read", None, [1])], "<valid>"),
        ("counter", [NIL, ADD, ("read", None, 1)], "<valid>"),
        ("counter", [ADD, ("add", 1, 7)], "add of 1 returned 7"),
        ("mutex", [("acquire", None, False)], "record it as fail"),
        ("fifo-queue", [("enqueue", 1, False)], "record it as fail"),
        ("kv", [("put", "a", "a"), ("delete", None, None), ("get", None, None)], "<valid>"),
        ("kv", [("put", "a", "a"), ("delete", None, None), ("get", None, "a")], "<invalid>"),
        ("kv", [("delete", None, True)], "delete of null returned true"),
        ("g-counter", [ADD, ("read", None, 0), ("read", None, 1)], "<valid>"),
        ("g-counter", [ADD, ("read", None, 0)], "<unknown>"),
        ("g-counter", [("add", -1, -1)], "pn-counter"),
        ("g-set", [ADD, ("read", None, []), ("read", None, [1])], "<valid>"),
        ("g-set", [ADD, ("final-read", None, []), ("final-read", None, [1])], "<invalid>"),
        ("g-set", [ADD, ("read", None, [1]), ("add", 2, 2)], "<unknown>"),
        ("g-counter", [ADD, ("read", None, 99), ("final-read", None, 1)], "<invalid>"),
        ("g-counter", [ADD, ("read", None, "x"), ("final-read", None, 1)], "must return an integer"),
        ("set", [ADD, ("contains", 1, [2, False])], "contains of 1 returned [2,false]"),
        ("fifo-queue", [ENQUEUE, ("enqueue", 2, 2), ("dequeue", "a", 1), ("dequeue", "b", 2)], 'the argument "b"'),
        ("fifo-queue", [ENQUEUE, ("dequeue", 1, None)], "line 4: dequeue must have its result"),
        ("unique-ids", [("generate", None, None)], "generate must have its result"),
        ("fenced-mutex", [("acquire", None, 1), ("release", 1, 2)], "release of 1 returned 2"),
        ("kv", [("delete", "a", "a")], "delete takes no argument"),
        ("monotonic", [("inc", None, 1), ("inc", None, "x")], "<unknown>"),
        ("list-append", [("txn", [["append", "x", 1]], [["append", "y", 1]])], 'lacks the step ["append","x",1]'),
        ("rw-register", [("txn", [["w", "x", 1]], [])], "lacks the step"),
        ("rw-register", [("txn", [["r", "x", None]], None)], "without the results of its reads"),
        ("rw-register", [("txn", [["w", "x", None]], [["w", "x", 1]]), ("txn", [["w", "x", 2]], None)], "<valid>"),
        ("multi-register", [("txn", [["write", "x", 1]], [["write", "x", 2]])], "lacks the step"),
        ("lin-kv", [WRITE, ("cas", [2, 3], [2, 3])], "<invalid>"),
        (None, [ADD, ("final-read", None, 1)], "pass --model counter or g-counter or pn-counter"),
        (None, [("swap", 1, 1)], "--model FILE.py"),
    ],
)
def test_values(write: Any, model: str | None, steps: list[Any], expected: str) -> None:
    assert expected in outcome(write(sequential(*steps)), model)


@pytest.mark.parametrize("indexed", [False, True])
@pytest.mark.parametrize(
    ("step", "fields", "expected"),
    [
        (NIL, {"result": 1}, "<valid>"),
        (NIL, {"output": 2}, "<invalid>"),
        (NIL, {"got": 2}, "'got'"),
        (("read", None, 1), {"result": 2}, "the output is 2 and the value is 1"),
        (("read", None, 1), {"actual": 2}, "'actual' is valid only for cas"),
        (("read", None, 1), {"success": False}, "<valid>"),  # it has a result, so the flag is not about reads
        (("cas", [5, 6], [5, 6]), {"actual": 1}, "<valid>"),
        (("cas", [1, 6], [1, 6]), {"actual": 9}, "<invalid>"),
        (("cas", [1, 6], [1, 6]), {"swapped": False}, "<invalid>"),
    ],
)
def test_other_fields(indexed: bool, step: Any, fields: dict[str, Any], expected: str) -> None:
    history = [event | ({"index": at} if indexed else {}) for at, event in enumerate(events(sequential(WRITE, step)))]
    history[-1] |= fields
    assert expected in outcome(json_lines(history), "cas-register")


def test_unused_fields_are_listed() -> None:
    text = native(sequential(WRITE, ("read", None, 1))).replace("}", ', "shard": 1}')
    assert check_bytes(text.encode(), "register").details["remark"] == "These fields were not used: 'shard'."


def test_nil_stands_for_the_initial_value_only_before_the_first_write() -> None:
    assert outcome(edn_maps(sequential(NIL, ("write", 0, 0))), "register", initial=0) == "<valid>"
    assert outcome(edn_maps(sequential(("write", 0, 0), NIL)), "register", initial=0) == "<unknown>"


@pytest.mark.parametrize(("total", "expected"), [(1, "<valid>"), (6, "<valid>"), (3, "<invalid>"), (5, "<invalid>")])
def test_a_final_read_includes_an_indeterminate_add_wholly_or_not_at_all(total: int, expected: str) -> None:
    history = events(sequential(("add", 5, 5), ADD, ("read", None, total)))
    history[1]["type"], history[-1]["final?"] = "info", True
    assert outcome(json_lines(history), "g-counter") == expected


HEADER = "process,f,value,start,end"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"{HEADER}\n0,write,1,0,10\n1,read,0,10,20", "<valid>"),
        (f"{HEADER}\n0,write,1,0,10\n0,read,0,10,20", "<invalid>"),
        (f"{HEADER}\n0,write,1,0,\n0,read,0,10,20\n0,read,1,30,40", "<valid>"),
        (f"{HEADER},error\n0,write,1,0,5,timeout\n1,read,0,10,20,", "<valid>"),
        (f"{HEADER},result\n0,write,1,0,5,fail\n1,read,1,10,20,ok", "<invalid>"),
        (f"{HEADER},expected\n0,cas,2,0,5,0\n1,read,2,10,20,", "<valid>"),
        (f"{HEADER}\n0,write,1,1700000000,1700000000.000000001\n1,read,0,1700000000.000000002,1700000001", "<invalid>"),
        (f"{HEADER}\n0,write,1,2024-01-01T01:00:00+01:00,2024-01-01T01:00:01+01:00\n1,read,0,2024-01-01 00:00:02Z,"
         "2024-01-01 00:00:03Z", "<invalid>"),
        ("op;value;start;end\nwrite;1;800;900\nread;0;1.100;1.200", "line 3: 1.100 may contain a thousands separator"),
        (f"{HEADER}\n0.0,write,1,5e-05,0.5\n1.0,read,0,1,2", "<invalid>"),
        ("op;value;start;end\nwrite;1;0,5;0,75\nread;0;0,8;1", "<invalid>"),
        (f"{HEADER}\n0,write,1,1.7E+18,1.7E+18", "line 2: cannot read the time '1.7E+18'"),
        (f"{HEADER}\n0,write,1,5,4", "line 2: the operation ends before it starts"),
        (f"{HEADER}\n0,write,1,5", "line 2: the row has 4 cells"),
        ("process,f,data,start,end\n0,write,1,0,5\n1,read,2,6,7", "'data'"),
        ("process,f,value,start\n0,write,1,0", "the row has no 'end' field"),
        ('[{"Input": {"Op": 1, "Key": "k", "Version": 3}, "Call": 0, "Return": 1}]', "'Input.Version' (3)"),
        ('[{"Input": {}, "Call": 0, "Output": {}, "Return": 1}]', "only exported"),
    ],
)  # fmt: skip
def test_rows(text: str, expected: str) -> None:
    assert expected in outcome(text, "cas-register", initial=0)


def test_a_log_of_two_tests_is_rejected() -> None:
    text = "INFO jepsen.core - Running test:\n" + log(sequential(WRITE), "INFO jepsen.util - ")
    assert "line 4: a second test starts here" in outcome(text * 2, "register")


@pytest.mark.parametrize("padding", [0, LONG], ids=["objects", "columns"])
def test_a_dropped_write_is_found_in_a_history_of_any_length(padding: int) -> None:
    writes = [("txn", [["w", "x", number]], [["w", "x", number]]) for number in range(padding)]
    text = native(sequential(*writes, ("txn", [["w", "y", 1], ["r", "z", None]], [["r", "z", None]])))
    assert f"line {2 * padding + 2}: the completion lacks" in outcome(text, "rw-register")


@pytest.mark.parametrize("write", [native, edn_maps])
def test_transactions_with_different_keys_are_independent(write: Any) -> None:
    append, read = sequential(("txn", [["append", "x", 1]], None), ("txn", [["r", "x", None]], [["r", "x", [1]]]))
    assert outcome(write([append._replace(key=1), read._replace(key=2)]), "list-append") == "<invalid>"


def test_initial_applies_to_integer_keys() -> None:
    text = native(sequential(("txn", [["read", 1, None]], [["read", 1, 5]])))
    assert outcome(text, "multi-register", initial={"1": 5}) == "<valid>"
    assert outcome(text, "multi-register", initial={"1": 6}) == "<invalid>"


def test_a_committed_condition_is_not_proven() -> None:
    result = check_bytes(native(sequential(("txn", [["is", "x", 7], ["w", "y", 1]], None))).encode(), "rw-register")
    assert (result.verdict, result.details["proven"]) == ("valid", False)


def test_input_that_did_not_affect_the_verdict_gets_a_remark() -> None:
    def remark(calls: list[Any], model: str, **options: Any) -> str:
        return str(check_bytes(native(calls).encode(), model, **options).details.get("remark", ""))

    write, read = sequential(WRITE, NIL)
    assert "without a key" in remark([write._replace(key="x"), read], "register")
    assert "lock's name" in remark(sequential(("acquire", "a", "a"), ("release", "b", "b")), "mutex")
    assert remark(sequential(("acquire", None, 7), ("release", 7, 7)), "mutex") == ""
    transfers = [("transfer", {"from": "a", "to": "b", "amount": 2}, None)] * 201
    bank = sequential(*transfers, ("read", None, {"a": 4, "b": 6}))
    assert "not matched to transfers" in remark(bank, "bank", initial={"a": 5, "b": 5})
