"""Splitting a history by read mode."""

from __future__ import annotations

import json
from typing import Any

import pytest

from raftstorm.checkers.catalog.read_modes import split_by_read_mode
from raftstorm.checkers.history import History, HistoryError, decode

Row = tuple[int, str, str, Any, str | None]
WRITES: list[Row] = [(0, "write", "a", 1, None), (0, "write", "a", 2, None), (0, "write", "b", 1, None)]


def history(rows: list[Row], *, names_mode_again: bool = True) -> History:
    """One operation after another."""
    events: list[dict[str, Any]] = []
    for process, f, key, value, mode in rows:
        common = {"process": process, "f": f, "key": key}
        for type_ in ("invoke", "ok"):
            named = {"read": mode} if mode is not None and (type_ == "invoke" or names_mode_again) else {}
            argument = {"value": None if f == "read" and type_ == "invoke" else value}
            events.append({"index": len(events), "time": len(events), "type": type_, **common, **named, **argument})
    return decode("".join(json.dumps(event) + "\n" for event in events).encode())


def test_strong_reads_stay_with_the_model() -> None:
    whole = history(
        [*WRITES, (1, "read", "a", 2, "lease"), (1, "read", "a", 2, "linearizable"), (1, "read", "a", 2, None)]
    )
    assert split_by_read_mode(whole, "set").strong is whole
    assert split_by_read_mode(whole, "register").weaker is None


@pytest.mark.parametrize("names_mode_again", [True, False])
def test_weak_reads_keep_the_writes_to_their_keys(names_mode_again: bool) -> None:
    rows = [*WRITES, (1, "read", "a", 1, "sequential"), (2, "read", "a", 2, "linearizable")]
    found = split_by_read_mode(history(rows, names_mode_again=names_mode_again), "cas-register")
    assert found.weaker is not None
    assert [operation.invoked for operation in found.strong.operations] == [0, 2, 4, 8]
    assert [operation.invoked for operation in found.weaker.operations] == [0, 2, 6]


@pytest.mark.parametrize(
    ("model", "mode", "sentence"),
    [
        ("set", "stale", "line 7: the set model cannot check stale reads"),
        ("register", "casual", "line 7: unknown read mode 'casual': choose from linearizable, lease"),
    ],
)
def test_unsupported_modes_are_rejected(model: str, mode: str, sentence: str) -> None:
    with pytest.raises(HistoryError, match=sentence):
        split_by_read_mode(history([*WRITES, (1, "read", "a", 1, mode)]), model)
