"""Compression, encodings, size limits and other tools' layouts."""

from __future__ import annotations

import gzip
import json
from collections.abc import Callable

import pytest

from raftstorm.checkers.formats import csv_rows, edn, file_decoding, json_objects, read
from raftstorm.checkers.formats.file_decoding import to_utf8
from raftstorm.checkers.formats.json_objects import parse_objects
from raftstorm.checkers.history import HistoryError
from raftstorm.checkers.library import check_bytes

EDN = """{:process 0, :type :invoke, :f :write, :value 1}
{:process 0, :type :ok, :f :write, :value 1}
{:process 1, :type :invoke, :f :read, :value nil}
{:process 1, :type :ok, :f :read, :value SEEN}
"""
LOG = "0\t:invoke\t:write\t1\n0\t:ok\t:write\t1\n1\t:invoke\t:read\tnil\n1\t:ok\t:read\tSEEN\n"


def logged(before: str) -> str:
    noise = f"{before.replace('jepsen.util', 'jepsen.core')}starting\njava.io.IOException: closed\n\tat jepsen.util$x\n"
    return noise + "".join(f"{before}{line}\n" for line in LOG.splitlines())


def as_json(**more: int) -> list[dict[str, object]]:
    rows = [line.split("\t") for line in LOG.splitlines()]
    return [
        {"process": int(process), "type": type_[1:], "f": f[1:], "value": None if value == "nil" else value, **more}
        for process, type_, f, value in rows
    ]


OURS = [{**event, "index": at, "time": at, "key": "x"} for at, event in enumerate(as_json())]
JSON_LOG = "".join(
    json.dumps({"message": line, "level": "INFO", "logger_name": "jepsen.util"}) + "\n" for line in LOG.splitlines()
)


@pytest.mark.parametrize(
    ("file", "format"),
    [
        (EDN, "jepsen-edn"),
        (LOG, "jepsen-log"),
        (LOG.replace("1\t:invoke", ":nemesis\t:info\t:start\t#object[x.Y 0x1f]\n1\t:invoke"), "jepsen-log"),
        ("7\t:invoke\t:write\t3\n7\t:info\t:write\t3\tindeterminate: a\nb\n\n" + LOG, "jepsen-log"),
        (logged("INFO  jepsen.util - "), "jepsen-log"),
        (logged("INFO 12:00:01 jepsen.util - "), "jepsen-log"),
        (logged("INFO [2021-02-03 04:05:06,001] jepsen worker 0 - jepsen.util "), "jepsen-log"),
        (logged("2024-02-03 04:05:06,001{GMT}\tINFO\t[jepsen worker 0] jepsen.util: "), "jepsen-log"),
        (logged("INFO\t[jepsen worker 0] jepsen.print: "), "jepsen-log"),
        (JSON_LOG, "jepsen-log"),
        (json.dumps(as_json()), "jepsen-json"),
        (json.dumps(as_json(index=0, time=0), indent=2), "jepsen-json"),
        ("\n".join(json.dumps(each) for each in as_json()), "jepsen-json"),
        ("\n".join(json.dumps(each, indent=1) for each in as_json()).replace('"ok"', '":ok"'), "jepsen-json"),
        (json.dumps(OURS), "raftstorm"),
        (json.dumps(OURS, indent=2), "raftstorm"),
        ("\n".join(json.dumps(each) for each in OURS) + "\n", "raftstorm"),
    ],
)
def test_formats_of_other_tools(file: str, format: str) -> None:
    assert read(file.replace("SEEN", "1").encode())[1] == format
    for seen, verdict in (("1", "valid"), ("2", "invalid")):
        assert check_bytes(file.replace("SEEN", seen).encode(), "register").verdict == verdict


@pytest.mark.parametrize("file", [EDN, LOG, "\n".join(json.dumps(each) for each in OURS) + "\n"])
@pytest.mark.parametrize(
    "saved",
    [
        lambda file: gzip.compress(file.encode(), mtime=0),
        lambda file: gzip.compress(file.encode("utf-16"), mtime=0),
        lambda file: file.encode("utf-8-sig"),
        lambda file: file.encode("utf-16"),
        lambda file: file.encode("utf-16-be"),
        lambda file: file.encode("utf-32"),
        lambda file: file.replace("\n", "\r\n").encode(),
        lambda file: file.replace("\n", "\r").encode(),
    ],
)
def test_encodings_and_line_endings(file: str, saved: Callable[[str], bytes]) -> None:
    assert check_bytes(saved(file.replace("SEEN", "2")), "register").verdict == "invalid"


@pytest.mark.parametrize(
    ("data", "why"),
    [
        (b"JEPSEN\0\0\0\1\0\0", "line 1: this is a binary file; .* use the history.edn"),
        (b"\xc0\xe6\xca\xf7history", "line 1: this is a binary file; .* use the history.edn"),
        (EDN.encode() + b'"caf\xe9"', "line 5: it is not UTF-8"),
        (gzip.compress(EDN.encode(), mtime=0)[:-12], "line 1: the gzip data is corrupt or truncated"),
        ("\ufeff{".encode("utf-16")[:-1], "line 1: the UTF-16 text is corrupt or truncated"),
    ],
)
def test_binary_and_corrupt_files(data: bytes, why: str) -> None:
    with pytest.raises(HistoryError, match=why):
        read(data)


def test_file_size_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_decoding, "MAX_BYTES", 1 << 22)
    for data in (gzip.compress(bytes(1 << 23), mtime=0), bytes(1 << 23)):
        with pytest.raises(HistoryError, match=r"exceeds the limit of"):
            to_utf8(data)
    monkeypatch.setattr(file_decoding, "MAX_TEXT_BYTES", 100)
    with pytest.raises(HistoryError, match=r"the limit for formats other than history.jsonl"):
        read(EDN.encode())


@pytest.mark.parametrize("ending", [b"\n", b"\r", b" \r\n"])
def test_blank_lines_count_towards_a_limit(ending: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_decoding, "MAX_LINES", 100)
    for data in (gzip.compress(ending * 101), {"a": ending * 60, "b": ending * 60}):
        with pytest.raises(HistoryError, match="limit of 100 lines"):
            read(data)


def test_compressed_files_share_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_decoding, "MAX_TEXT_BYTES", 1 << 20)
    with pytest.raises(HistoryError, match="together exceed the limit of 1 MB"):
        read(dict.fromkeys("abc", gzip.compress(b" " * 400_000)))


def test_running_out_of_memory_is_a_refusal() -> None:
    def operations(file: object) -> list[dict[str, object]]:
        raise MemoryError

    with pytest.raises(HistoryError, match="does not fit into the memory"):
        read(b"", operations)


KEYS = " ".join(f":k{at} 1" for at in range(3_000))
MEMBERS = ",".join(f'"k{at}":1' for at in range(3_000))


@pytest.mark.parametrize(
    "event",
    [
        "{:process 0 :type :ok :f :read :value {" + KEYS + "}}",
        "{:process 0 :type :ok :f :read :value (" + KEYS.replace(" ", "\n") + ")}",
        '{"index":0,"time":0,"process":0,"type":"invoke","f":"read","value":{' + MEMBERS + "}}\n",
        '[{"process":0,"type":"invoke","f":"read","value":{' + MEMBERS + "}}]",
        "f,value,start,end" + "," * 5_000,
        "f,value,start,end," + '"a",' * 2_000,
        "0\t:invoke\t:write\t" + "1" * 5_000,
    ],
    ids=["flat", "nested", "line", "array", "csv", "quoted", "log"],
)
def test_event_size_limit(event: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (csv_rows, edn, json_objects, file_decoding):
        monkeypatch.setattr(module, "MAX_EVENT_BYTES", 1 << 12)
    monkeypatch.setattr(edn, "MAX_VALUES", 1 << 10)
    with pytest.raises(HistoryError, match=r"line 1: the event exceeds|more than 1,024 values in one event"):
        read(event.encode())


@pytest.mark.parametrize(
    ("before", "between", "after"),
    [("", "", ""), ("", " ", "\n"), ("\n", "\n\n  ", ""), ("", ",\r\n", ",\r\n"), ("[\n", ",\n", ",\n]\n")],
)
@pytest.mark.parametrize("indent", [None, 2])
def test_json_layouts(before: str, between: str, after: str, indent: int | None) -> None:
    objects = [{"a": [{"b": "}\n{"}, {}]}, {}, {"c": ", ]"}]
    texts = [json.dumps(each, indent=indent) for each in objects]
    file = before + between.join(texts) + after
    lines, parsed = zip(*json_objects.parse_objects(file.encode()), strict=True)
    assert list(parsed) == objects
    if "\n" in between:
        assert lines[-1] == file[: file.index(texts[-1])].count("\n") + 1


@pytest.mark.parametrize(
    ("file", "why"),
    [
        (b'{"a": 1}\n{"a":\n oops}\n', "line 3: not JSON: invalid character"),
        (b'[{"a": 1},\n{"a": NaN}]', "line 2: not JSON: invalid character"),
        (b'[{"a": 1},\n{"a": 2}\n', "line 2: not JSON: input data was truncated"),
        (b'[{"a": 1},\n5]', "line 2: 5 is not an event"),
        (b'{"a": 1}\n{"a": "caf\xe9"}\n', "line 2: it is not UTF-8"),
    ],
)
def test_a_json_error_names_its_line(file: bytes, why: str) -> None:
    with pytest.raises(HistoryError, match=why):
        list(json_objects.parse_objects(file))


def rows(*times: str) -> bytes:
    """A write of 1, and a read of it."""
    file = "process,f,value,start,end,status\n0,write,1,{},{},ok\n1,read,1,{},{},ok\n"
    return file.format(*times).encode()


@pytest.mark.parametrize(
    "times",
    [
        ("1.5E+00", "2.5E+00", "9.9e+00", "1.05E+01"),
        ("5.0E-01", "1E+00", "1.5", "2.000000000000000000e+00"),
        tuple(f"2024-03-01T12:00:00.00000000{digit}Z" for digit in "1234"),
        ("2024-03-01 13:00:01 +01:00", "20240301T12:00:02Z", "2024-03-01T12:00:03.0000000001", "2024-03-01 12:00:04"),
    ],
)
def test_spellings_of_times(times: tuple[str, ...]) -> None:
    assert check_bytes(rows(*times), "register").verdict == "valid"
    assert check_bytes(rows(*times[2:], *times[:2]), "register").verdict == "invalid"


def test_a_time_that_a_spreadsheet_has_rounded_is_refused() -> None:
    with pytest.raises(HistoryError, match=r"line 2: cannot read the time '1.7E\+12': .* with all their digits"):
        read(rows(*["1.7E+12"] * 4))


@pytest.mark.parametrize("status", ["ok.", "banana", "sent"])
def test_an_unknown_status_is_not_called_a_failure(status: str) -> None:
    """The last read is an anomaly whatever the status of the first write means."""
    file = f"""process,f,value,start,end,status
        0,write,1,1,2,{status}
        1,read,1,3,4,ok
        1,write,2,5,6,ok
        1,read,1,7,8,ok"""
    [anomaly] = check_bytes(file.encode(), "register").anomalies
    assert (anomaly.kind, "failed" in anomaly.text) == ("stale-read", False)


@pytest.mark.parametrize("indent", [None, 0, 2])
def test_objects_with_lists_of_objects_follow_one_another(indent):
    events = [{"process": number, "value": [{"a": 1}, {"a": 2}]} for number in range(2)]
    text = "\n".join(json.dumps(event, indent=indent) for event in events)
    assert [event for _, event in parse_objects(text.encode())] == events
