"""A checker that had nothing to check is not displayed as a pass."""

import json
from pathlib import Path

from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.junit import junit
from raftstorm.results.views.report import render
from raftstorm.results.views.summary import summary

VERDICT = {
    "verdict": "valid",
    "checkers": [
        {"checker": "busy", "verdict": "valid", "operations": 9},
        {"checker": "idle", "verdict": "valid", "operations": 0},
    ],
}


def test_terminal() -> None:
    text = " ".join(summary(decode_verdict(VERDICT), width=100, verbose=True).split())
    assert "✓ valid busy" in text
    assert "- not applicable idle" in text
    assert "1 passed, 1 not applicable" in summary(decode_verdict(VERDICT))


def test_junit() -> None:
    document = junit("run", decode_verdict(VERDICT))
    assert (document.count(b"<skipped"), document.count(b'skipped="1"')) == (1, 1)


def test_an_unproven_pass_is_qualified_everywhere(tmp_path: Path) -> None:
    result = {"checker": "txn", "verdict": "valid", "algorithm": "out of budget", "details": {"proven": False}}
    verdict = {"verdict": "valid", "caveat": "no anomaly found, not proven", "checkers": [result]}
    assert summary(decode_verdict(verdict)).startswith(
        "✓ VALID (no anomaly found, not proven)\nNot proven    txn: out of budget"
    )
    for name, text in {"run.json": "{}", "history.jsonl": "", "verdict.json": json.dumps(verdict)}.items():
        (tmp_path / name).write_text(text)
    page = render(tmp_path).read_text()
    assert "Valid (no anomaly found, not proven)</h1>" in page
    assert "~ not proven" in page
    assert "✓ valid" not in page


def test_report(tmp_path: Path) -> None:
    for name, text in {"run.json": "{}", "history.jsonl": "", "verdict.json": json.dumps(VERDICT)}.items():
        (tmp_path / name).write_text(text)
    render(tmp_path)
    page = (tmp_path / "report.html").read_text()
    assert (page.count("✓ valid"), page.count("- not applicable")) == (1, 1)
