"""A checker that had nothing to check is not displayed as a pass."""

import json
from pathlib import Path

from raftstorm.results.junit import junit
from raftstorm.results.report import render
from raftstorm.results.summary import summary

VERDICT = {
    "verdict": "valid",
    "checkers": [
        {"checker": "busy", "verdict": "valid", "operations": 9},
        {"checker": "idle", "verdict": "valid", "operations": 0},
    ],
}


def test_terminal() -> None:
    text = " ".join(summary(VERDICT, width=100).split())
    assert "✓ valid busy" in text
    assert "- not applicable idle" in text


def test_junit() -> None:
    document = junit("run", VERDICT)
    assert (document.count(b"<skipped"), document.count(b'skipped="1"')) == (1, 1)


def test_report(tmp_path: Path) -> None:
    for name, text in {"run.json": "{}", "history.jsonl": "", "verdict.json": json.dumps(VERDICT)}.items():
        (tmp_path / name).write_text(text)
    render(tmp_path)
    page = (tmp_path / "report.html").read_text()
    assert (page.count("✓ valid"), page.count("- not applicable")) == (1, 1)
