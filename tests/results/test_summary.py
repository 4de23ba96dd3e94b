"""The terminal summary, its verbose tables, and junit.xml."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import msgspec
import pytest

from raftstorm.checkers.promises import Outcome
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import Availability, decode_verdict
from raftstorm.results.views.availability_text import recovery_text
from raftstorm.results.views.junit import junit, write_junit
from raftstorm.results.views.summary import summary
from tests.golden import assert_golden
from tests.results.fake_runs import make, write_hostile

RESULT: dict[str, Any] = {"checker": "linearizable", "seconds": 0.5, "operations": 12_345}
STALE = {"kind": "stale-read", "text": "process 7 read 41", "operations": [3, 9], "checker": "linearizable"}
AVAILABILITY = {
    "workloads": [
        {"name": "register", "operations": 1578, "share": 0.99999, "longest_gap_s": 7.264, "longest_gap_from_s": 3.731}
    ],
    "failovers": [{"fault": "f1", "kind": "kill", "leader": "n2", "began_s": 2, "failover_ms": 439, "meanwhile": []}],
    "recovery": [{"lifted_s": 7, "first_write_ms": 21}, {"lifted_s": 9, "first_write_ms": None}],
    "recovery_by_kind": [
        {"kind": "kill", "lifted": 2, "first_ok_ms": {"p50": 12.4, "max": 1050}, "first_write_ms": None}
    ],
}
GRADED = {
    "checker": "register: read-consistency",
    "verdict": "valid",
    "details": {
        "modes": [
            {
                "mode": "stale",
                "verdict": "valid",
                "promised": ["eventual"],
                "reached": ["monotonic reads", "eventual"],
                "more": True,
                "staleness": {"reads": 2000, "stale": 12, "milliseconds": {"p50": 0.0, "p99": 7.25, "max": 310.0}},
            }
        ]
    },
}
OBJECT: dict[str, Any] = {
    "verdict": "invalid",
    "seed": 7,
    "run": "results/runs/x",
    "operations": {"total": 12345, "ok": 12000, "fail": 300, "info": 45},
    "anomalies": [STALE] * 5,
    "checkers": [
        {**RESULT, "verdict": "invalid", "anomalies": [STALE] * 5},
        {**RESULT, "checker": "availability", "verdict": "valid", "details": AVAILABILITY},
        GRADED,
    ],
    "faults": [{"kind": "kill", "asked": 3, "effective": 2, "lifted": 2, "reason": "no-target: nobody led"}],
    "latencies": [{"f": "read", "read": "lease", "count": 900, "p50_ms": 1.25, "p95_ms": 2, "p99_ms": 3, "max_ms": 4}],
}


@pytest.mark.parametrize(
    ("result", "element", "text"),
    [
        ({"verdict": "valid"}, None, None),
        ({"verdict": "invalid", "anomalies": [STALE]}, "failure", "stale-read: process 7 read 41 (events 3, 9)"),
        ({"verdict": "invalid"}, "failure", None),
        ({"verdict": "unknown", "reason": "out of time"}, "error", "out of time"),
        ({"verdict": "invalid", "anomalies": [{"kind": "k", "text": "\x00<&\ud800"}]}, "failure", "k: \ufffd<&\ufffd"),
    ],
)
def test_a_checker_is_a_test_case(result: dict[str, Any], element: str | None, text: str | None) -> None:
    root = ElementTree.fromstring(junit("run", decode_verdict({"checkers": [{**RESULT, **result}]})))
    suite, case = root[0], root[0].find("testcase")
    assert case is not None
    assert [child.tag for child in case] == ([element] if element else [])
    assert not element or (case[0].text or None) == text
    assert (suite.get("failures"), suite.get("errors")) == (
        str(int(element == "failure")),
        str(int(element == "error")),
    )


def test_a_run_without_a_verdict_is_an_error(tmp_path: Path) -> None:
    assert write_junit(tmp_path) == tmp_path / "junit.xml"
    assert ElementTree.parse(tmp_path / "junit.xml").find(".//error") is not None


def test_junit_names_are_stable_between_runs(tmp_path: Path) -> None:
    """Neither the time nor the seed is in a name: they are properties."""
    names = []
    for name, options in (("20260101T000000-1", {}), ("20260202T000000-2", {}), ("nightly", {"name": "nightly"})):
        folder = RunFolder(tmp_path / name)
        folder.path.mkdir()
        folder.save_run({"options": {"system": "etcd", **options}})
        folder.save_verdict(OBJECT | {"run": name})
        suite = ElementTree.parse(write_junit(folder.path)).getroot()[0]
        names.append(
            [suite.get("name"), *((case.get("classname"), case.get("name")) for case in suite.iter("testcase"))]
        )
        assert suite.find(f".//property[@value='{name}']") is not None
    assert names[0] == names[1] != names[2]
    assert names[0][:2] == ["raftstorm etcd", ("raftstorm.etcd", "linearizable")]
    assert names[2][:2] == ["raftstorm nightly", ("raftstorm.nightly", "linearizable")]


@pytest.mark.parametrize("folder", [make, write_hostile])
def test_junit_is_xml(tmp_path: Path, folder: Any) -> None:
    root = ElementTree.parse(write_junit(folder(tmp_path / "run"))).getroot()
    assert len(root.findall(".//testcase")) == 8


@pytest.mark.parametrize(
    "words",
    [
        "✗ INVALID, seed 7: results/runs/x",
        "Stale read: process 7 read 41",
        "5 x stale-read",
        "12,345  12,000       300               45",
        "no-target: nobody led",
        "register: stale  12 of 2,000  0.0 ms  7.2 ms  310.0 ms",
        "(stronger than",
        "#1 kill  n2        2.000 s  439 ms",
        "read lease",
        "1.2 ms",
        "99.9 %  7.264 s, from 3.731 s",
        "12 ms, 1.05 s",
        "not seen",
        "Report: out/report.html",
    ],
)
def test_verbose_summary_contains(words: str) -> None:
    assert words in summary(decode_verdict(OBJECT), Path("out/report.html"), width=100, verbose=True)


@pytest.mark.parametrize("width", [60, 80, 200])
@pytest.mark.parametrize("verbose", [False, True])
def test_no_line_is_wider_than_the_terminal(width: int, verbose: bool) -> None:
    long = {**OBJECT, "checkers": [{**RESULT, "verdict": "unknown", "reason": "too few operations succeeded " * 9}]}
    assert max(map(len, summary(decode_verdict(long), width=width, verbose=verbose).splitlines())) <= width


def test_checkers_are_sorted_by_severity() -> None:
    words = ["valid", "unknown", "valid", "invalid"]
    results = [{"checker": f"{word}{number}", "verdict": word} for number, word in enumerate(words)]
    table = summary(decode_verdict({"verdict": "invalid", "checkers": results}), width=80, verbose=True).partition(
        "checked"
    )[2]
    order = [word for word in table.split() if word[-1].isdigit()]
    assert order == ["invalid3", "unknown1", "valid0", "valid2"]


def test_an_empty_verdict_has_a_summary() -> None:
    assert summary(decode_verdict({}), width=80) == "? NOT CHECKED"


def test_the_default_summary_leads_with_the_result() -> None:
    text = summary(decode_verdict(OBJECT), Path("out/report.html"), width=80)
    assert_golden(Path(__file__).with_name("summaries") / "without-promises.txt", text + "\n")


@pytest.mark.parametrize("failures", [0, 1, 2, 9])
def test_the_default_summary_fits_80_by_24(failures: int) -> None:
    long = "a long explanation " * 25
    anomalies = [{"kind": f"kind-{i}", "text": f"{i} {long}", "operations": [i]} for i in range(failures)]
    causes = [{"rule": f"r{i}", "text": long, "claims": [{"text": long}], "anomalies": [i]} for i in range(failures)]
    run = f"/{'deep/' * 16}run"
    verdict = OBJECT | {
        "run": run,
        "anomalies": anomalies,
        "cause": None,
        "other_causes": causes,
        "checkers": OBJECT["checkers"] + [{**RESULT, "verdict": "unknown", "reason": long}] * 9,
        "faults": [{"kind": f"kind{i}", "asked": 2, "effective": 2} for i in range(20)],
        "remark": long,
    }
    lines = summary(decode_verdict(verdict), Path(run, "report.html"), width=80).splitlines()
    assert sum(-(-len(line) // 80) or 1 for line in lines) <= 24
    assert "…" not in "".join(lines)
    assert lines[-1] == f"Replay: raftstorm replay {run}"


def test_an_unknown_cause_is_followed_by_the_circumstances() -> None:
    claims = [{"text": "not known: no traces", "fact": "not-known"}, {"text": ". n1 was partitioned"}]
    index_behind = {
        "kind": "index-behind",
        "text": "index 4 < 5",
        "operations": [3, 9],
        "checker": "linearizable-by-index",
    }
    cause = {"rule": "", "text": "", "claims": claims, "anomalies": [1, 0]}
    assert summary(
        decode_verdict({"verdict": "invalid", "anomalies": [index_behind, STALE], "cause": cause})
    ).splitlines()[2:] == [
        "Anomaly       Stale read: process 7 read 41",
        "Cause         not known: no traces. n1 was partitioned",
    ]


@pytest.mark.parametrize(
    ("verdict", "reached", "expected"),
    [
        ("valid", "linearizable", "linearizable (each saw the latest write)"),
        ("invalid", "causal", 'linearizable reads broke their guarantee, but kept the level "causal"'),
        ("unknown", "causal", 'linearizable reads may have broken their guarantee, but kept the level "causal"'),
    ],
)
def test_reads_are_compared_with_their_guarantee(verdict: str, reached: str, expected: str) -> None:
    mode = {"mode": "linearizable", "promised": ["linearizable"], "reached": [reached], "verdict": verdict}
    checker = {"checker": "read-consistency", "verdict": verdict, "details": {"modes": [mode]}}
    assert (
        f"Reads         {expected}"
        in summary(decode_verdict({"verdict": verdict, "checkers": [checker]}), width=120).splitlines()
    )


def test_the_reads_of_workloads_with_the_same_result_are_counted_together() -> None:
    mode = {"mode": "linearizable", "promised": ["linearizable"], "verdict": "valid", "staleness": {"reads": 600}}
    checkers = [
        {"checker": f"{name}: read-consistency", "verdict": "valid", "details": {"modes": [mode]}} for name in "ab"
    ]
    lines = summary(decode_verdict({"verdict": "valid", "checkers": checkers}), width=120).splitlines()
    assert "Reads         1,200 linearizable (each saw the latest write)" in lines


@pytest.mark.parametrize(("kind", "is_shown"), [("node-logs", True), ("outage", False)])
def test_only_warnings_that_may_explain_an_anomaly_accompany_it(kind: str, is_shown: bool) -> None:
    verdict = {"verdict": "invalid", "anomalies": [STALE], "gaps": [{"kind": kind, "text": "n1 logged KeyError."}]}
    assert ("n1 logged KeyError." in summary(decode_verdict(verdict), width=80)) == is_shown


@pytest.mark.parametrize(
    ("checkers", "expected"),
    [
        ({"a: linearizable": {}, "b: linearizable-writes": {}}, "linearizable (they took"),
        ({"a: linearizable": {}, "b: set-full": {}}, "linearizable in a (they took"),
        ({"a: linearizable": {"operations": 0}}, None),
        ({"a: linearizable": {"details": {"proven": False}}}, None),
        ({"a: linearizable": {"details": {"not_promised": ["durability"]}}}, None),
        ({"a: no-invented-values": {}}, None),
    ],
)
def test_writes_are_called_linearizable_only_where_that_was_shown(checkers: dict, expected: str | None) -> None:
    results = [{"checker": name, "verdict": "valid", "operations": 9, **own} for name, own in checkers.items()]
    text = summary(decode_verdict({"verdict": "valid", "checkers": results}))
    assert f"Writes        {expected}" in text if expected else "Writes" not in text


@pytest.mark.parametrize(
    ("tested", "expected"),
    [
        ({"installed": True, "raftstorm": "0.11.0"}, "installed kv (raftstorm 0.11.0)"),
        ({"commit": "abcdef012", "sources": "1", "clean": False}, "kv (commit abcdef0 with changes)"),
        ({"commit": "abcdef012", "digest": "sha256:77", "version": "3.4"}, "kv (version 3.4, digest 77)"),
        ({}, "kv (version unknown)"),
    ],
)
def test_even_a_full_summary_names_the_build(tested: dict, expected: str, tmp_path: Path) -> None:
    RunFolder(tmp_path).save_run({"tested": {"system": "kv", **tested}})
    verdict = {"verdict": "valid", "tested": ["Something was tested."] * 90}
    assert (
        f"Tested        {expected}" in summary(decode_verdict(verdict), tmp_path / "report.html", width=80).splitlines()
    )


def test_a_valid_run_names_its_promises_even_on_a_full_screen():
    promises = [
        {"name": "recovery", "outcome": "held", "limit_s": 20, "limit_source": "a long name " * 200},
        {"name": "failover", "outcome": Outcome.NOT_CHECKED, "reason": "a long reason " * 200},
    ]
    lines = summary(decode_verdict({"verdict": "valid", "promises": promises}), width=80).splitlines()
    assert lines[-2:] == ["Held          recovery", "Not checked   failover"]


@pytest.mark.parametrize(
    ("meanwhile", "text"),
    [([], "21 ms; 1 not measured"), (["h3"], "median 2.90 s, max 5.77 s (n=2), with overlapping faults")],
)
def test_recovery_leaves_out_the_wait_for_another_fault(meanwhile: list[str], text: str) -> None:
    rows = [
        {"lifted_s": 4, "first_write_ms": 5770, "meanwhile": ["h2"]},
        {"lifted_s": 9, "first_write_ms": 21, "meanwhile": meanwhile},
    ]
    assert recovery_text(msgspec.convert({"recovery": rows}, Availability)) == text
