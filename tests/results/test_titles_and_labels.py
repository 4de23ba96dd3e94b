"""A failure has one title in every output, and a fault's label gives its target and size."""

from __future__ import annotations

import html
import json
from pathlib import Path
from typing import Any

import pytest

from raftstorm.results.analysis.cause.direct_violations import CRASH
from raftstorm.results.analysis.expected_patterns import is_named
from raftstorm.results.analysis.same_failure import failure_groups, flatten_groups
from raftstorm.results.index.entry import read_entry
from raftstorm.results.model.fault_intervals import pair
from raftstorm.results.nightly.outputs import write_outputs
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.junit import junit
from raftstorm.results.views.report import render
from raftstorm.results.views.summary import summary
from tests.results.cause.story import fault
from tests.results.nightly.test_grouping import store
from tests.results.test_index import write


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("kind", "rule", "title"),
    [
        ("not-read-your-writes", "clients-never-go-back", '"monotonic reads" violated'),
        ("not-read-your-writes", "", "read-your-writes violation"),
        ("G-single", "", "g-single"),
    ],
)
def test_one_title(kind: str, rule: str, title: str, tmp_path: Path) -> None:
    anomaly = {"kind": kind, "checker": "w: c", "text": "p1 read 4"}
    run = RunFolder(write(tmp_path, "run", 1, [anomaly]))
    verdict = run.verdict() | {
        "checkers": [{"checker": "w: c", "verdict": "invalid", "anomalies": [anomaly]}],
        "cause": {"rule": rule, "text": "why", "claims": [{"text": "why"}], "anomalies": [0]},
    }
    (run.path / "verdict.json").write_text(json.dumps(verdict))
    groups = failure_groups(RunInfo(), decode_verdict(verdict))
    night = store(tmp_path, 1, flatten_groups(groups))
    outputs = {
        "anomaly       ": summary(decode_verdict(verdict)),
        '"headline"><b>': render(run.path).read_text(),
        'message="': junit("run", decode_verdict(verdict)).decode(),
        "": read_entry(run).entry.failures[0].title,
        "found  ": write_outputs(night, [], []),
        f'"{kind.lower()}" message="': (night / "junit.xml").read_text(),
    }
    for before, text in outputs.items():
        assert before + title in html.unescape(text).lower()
    assert is_named(groups[0].primary, title), "it can be given to `expected`"


@pytest.mark.parametrize(
    ("kind", "details", "label"),
    [
        ("clock", {"offset_s": 500}, "n3 +500 s"),
        ("clock", {"step_s": -0.002, "period_s": 0.2}, "n3 -2 ms, every 200 ms"),
        ("partition", {"groups": [["n3"], ["n1"]], "cut": ["n3->n1"]}, "n3 | n1 one way"),
        ("packets", {"links": [f"n3->m{n}" for n in range(5)], "loss": 0.3}, "5 links of n3 loss 30%"),
        ("disk", {"shape": "slow", "sync_s": 0.05}, "n3 slow, 50 ms per sync"),
    ],
)
def test_fault_labels(kind: str, details: dict[str, Any], label: str) -> None:
    [found] = pair(fault(kind, 100, 200, variant="exact", targets=["n3"], **details))
    assert found.name == f"#1 {kind} {label}"


@pytest.mark.heavy
@pytest.mark.parametrize("how", ["", "exited with code 1"])
def test_the_crash_of_the_only_node(how: str, tmp_path: Path) -> None:
    details = {"node": "n1", "how": how, "site": "bad index", "error": "bad index"}
    anomaly = {"kind": "node-failed", "checker": "node-logs", "text": "n1 logged it", "details": details}
    run = RunFolder(write(tmp_path, "run", 1, [anomaly]))
    run.save_run(run.run() | {"nodes": [{"name": "n1"}]})
    verdict = run.verdict() | {"cause": {"rule": CRASH, "text": "why", "claims": [{"text": "why"}], "anomalies": [0]}}
    (run.path / "verdict.json").write_text(json.dumps(verdict))
    assert read_entry(run).entry.failures[0].title == "crash: bad index"
    assert "Crash on n1: bad index" in summary(decode_verdict(verdict))
    page = render(run.path).read_text()
    assert ("Crash on n1" in page, "Node failed" in page, "<b>1</b> node<" in page) == (True, False, True)
