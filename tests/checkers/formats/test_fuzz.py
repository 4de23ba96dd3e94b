"""Readers handle arbitrary bytes. fuzzing.py runs the same checks at scale."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.checkers.formats.fuzzing import FORMATS, SEEDS, TOKENS, inputs, outcome

pieces = st.one_of(st.binary(max_size=20), st.sampled_from(TOKENS), st.sampled_from(SEEDS))


@pytest.mark.heavy
@given(st.lists(pieces, max_size=8).map(b" ".join), st.sampled_from(FORMATS))
def test_any_bytes(data: bytes, format: str) -> None:
    assert outcome(data, format) in ("history", "refused")


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("seed", "count"),
    [(0, 100), *(pytest.param(*case, marks=pytest.mark.slow) for case in [(1, 100), (2, 100), (3, 100), (7, 50_000)])],
)
def test_mutated_histories(seed: int, count: int) -> None:
    for data in inputs(seed, count):
        for format in FORMATS:
            assert outcome(data, format) in ("history", "refused")


def test_a_nested_name_that_is_not_utf_8() -> None:
    assert outcome(b'{"Input": {"\xff": 1}, "Call": 1, "Return": 2}', "auto") == "refused"


@pytest.mark.parametrize("data", SEEDS, ids=range(len(SEEDS)))
def test_seed_inputs_are_valid(data: bytes) -> None:
    assert outcome(data, "auto") == "history"
