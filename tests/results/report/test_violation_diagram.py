"""The message diagram of an invariant violation shows only the relevant messages, in order."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from raftstorm.results.storage.stored_verdict import StoredAnomaly, convert
from raftstorm.results.views.report.anomaly_diagram import DiagramContext, Drawing
from raftstorm.results.views.report.violation_diagram import MAX_WIDTH, draw_violation
from tests.results.fake_runs import write_lines

NODES = ["n1", "n2", "n3"]
SECOND = 1_000_000_000
SCENE = DiagramContext((), {}, (), 5 * SECOND)


def delivered(
    at: float, sender: str, receiver: str, text: str, term: int = 1, *, lost: bool = False
) -> list[dict[str, Any]]:
    """Returns the records of a message that is delivered after one millisecond."""
    time, number = int(at * SECOND), f"{at}{sender}{receiver}"
    ended = {"time": time + 1_000_000, "event": "drop" if lost else "deliver", "message": number}
    return [
        {
            "time": time,
            "event": "send",
            "node": sender,
            "peer": receiver,
            "message": number,
            "text": text,
            "term": term,
        },
        {**ended, "node": receiver, "peer": sender},
    ]


STORY = [
    {"time": 0, "event": "start", "node": "n1"},
    *delivered(0.1, "n1", "n2", "RequestVote: last_index 0, last_term 0"),
    *delivered(0.2, "n2", "n1", "VoteResponse: granted True"),
    {"time": SECOND // 4, "event": "role", "node": "n1", "role": "leader", "term": 1},
    *delivered(0.3, "n1", "n2", "Heartbeat: commit 0, round 1"),
    *delivered(0.4, "n1", "n2", "AppendEntries: 1 from 1, commit 0"),
    *delivered(0.5, "n2", "n1", "AppendAccepted: match 1", lost=True),
    *delivered(0.6, "n2", "n3", "AppendEntries: between others"),
    *delivered(0.7, "n1", "n2", "RequestVote: of another term", term=2),
    {"time": SECOND, "event": "crash", "node": "n1"},
    *delivered(4.5, "n1", "n2", "AppendEntries: after it was found"),
]


def drawn(path: Path, rule: str, lines: list[dict[str, Any]], **details: Any) -> Drawing | None:
    write_lines(path / "messages.jsonl", lines)
    anomaly = {
        "text": "at 4.000 s: it is broken",
        "details": {"rule": rule, "at_ns": 4 * 10**9, "node": "n1", **details},
    }
    return draw_violation(path / "messages.jsonl", NODES, convert(anomaly, StoredAnomaly), SCENE)


@pytest.mark.parametrize(
    ("rule", "texts"),
    [
        ("votes-are-kept", ["RequestVote: last_index 0", "VoteResponse: granted"]),
        (
            "entries-are-kept",
            [
                "RequestVote: last_index 0",
                "VoteResponse: granted",
                "AppendEntries: 1 from 1",
                "AppendAccepted: match 1",
                "RequestVote: of another term",
            ],
        ),
    ],
)
def test_messages_are_selected_by_invariant(rule: str, texts: list[str], tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("raftstorm.results.views.report.violation_diagram.MAX_WIDTH", 2000)  # room for all
    picture = drawn(tmp_path, rule, STORY, term=1)
    assert picture is not None
    assert [arrow.text for arrow in picture.arrows if arrow.text] == texts
    assert all(before.x < after.x for before, after in pairwise(picture.arrows))
    assert [arrow.lost for arrow in picture.arrows] == ["Accepted" in text for text in texts]
    assert [bar.text for bar in picture.leaders] == ["leader, term 1", "down"]
    assert len(picture.found) == 1


def test_the_latest_messages_that_fit_are_drawn(tmp_path: Path) -> None:
    many = [line for at in range(300) for line in delivered(1 + at / 100, "n1", "n2", f"AppendEntries: {at}")]
    picture = drawn(tmp_path, "logs-match", many)
    assert picture is not None
    assert picture.right <= MAX_WIDTH
    assert picture.arrows[-1].title == "n1 to n2: AppendEntries: 299"


@pytest.mark.parametrize("odd", [None, 7, [], {}, "x", 2**70, -1, True])
def test_malformed_records_and_details_are_skipped(odd: Any, tmp_path: Path) -> None:
    events = ("send", "deliver", "drop", "start", "crash", "role")
    fields = ("node", "peer", "message", "text", "term", "role")
    common = {"time": 5, "node": "n1", "peer": "n2", "message": 1, "role": "leader", "text": "A"}
    lines = [{**common, "event": event, field: odd} for event in events for field in fields]
    assert drawn(tmp_path, "logs-match", lines, node=odd, term=odd, other=[odd]) is not None


def test_without_messages_there_is_no_picture(tmp_path: Path) -> None:
    assert drawn(tmp_path, "votes-are-kept", []) is None
