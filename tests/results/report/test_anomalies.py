"""Grouping anomalies by cause, and choosing the diagram for a cause."""

from __future__ import annotations

import pytest

from raftstorm.results.storage.claims import Cause
from raftstorm.results.views.report.anomalies import AnomalyView, group_by_cause


@pytest.mark.parametrize(
    ("sentence", "pictured"), [("n1 has forgotten its vote", 2), ("n2 did not know entry 5", 1)], ids=["own", "joined"]
)
def test_the_diagram_illustrates_the_cause(sentence: str, pictured: int) -> None:
    """A violation that the simulator detected is illustrated, rather than the clients' anomalies."""
    texts = ["process 4 read 1", "n1 has forgotten its vote"]
    found = [AnomalyView(number - 1, number, "", text, None, "", {}, [], 0) for number, text in enumerate(texts, 1)]
    (group,) = group_by_cause(found, [Cause(rule="a rule", text=sentence, claims=(), anomalies=(0, 1))])
    assert group.clearest.number == 1
    assert group.illustrated.number == pictured
