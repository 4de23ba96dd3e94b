"""Tests sets with both full reads and removes, and with compound elements."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.checkers.objects import check_object
from raftstorm.checkers.operations.canonical_json import canonical, from_canonical
from tests.checkers.objects.histories import Row, operations


def one_after_another(*steps: tuple[str, Any, Any]) -> list[Row]:
    return [
        (0, f, argument, response_value, 2 * at, 2 * at + 1) for at, (f, argument, response_value) in enumerate(steps)
    ]


@pytest.mark.heavy
def test_long_history_shrinks_to_one_element() -> None:
    steps: list[tuple[str, Any, Any]] = []
    inside: list[int] = []
    for element in range(100):
        steps.append(("add", element, element))
        inside.append(element)
        if element % 3 == 0:
            steps.append(("remove", element, element))
            inside.remove(element)
        steps.append(("read", None, [*inside]))
    assert check_object("set", operations(one_after_another(*steps))).verdict == "valid"
    steps.append(("read", None, [*inside, 99]))  # which had been removed
    result = check_object("set", operations(one_after_another(*steps)))
    assert result.verdict == "invalid"
    (anomaly,) = result.anomalies
    reported = [steps[event // 2][:2] for event in anomaly.operations]
    assert reported == [("add", 99), ("remove", 99), ("read", None)]


@pytest.mark.parametrize(
    ("element", "shown"), [({"id": 2}, '{"id":2}'), ([1, [2]], "[1,[2]]"), (True, "true"), (None, "null")]
)
def test_elements_are_shown_as_they_are(element: Any, shown: str) -> None:
    assert from_canonical(canonical(element)) == element
    rows = one_after_another(("add", element, element), ("read", None, []))
    (anomaly,) = check_object("set", operations(rows)).anomalies
    assert f"without {shown}," in anomaly.text
