"""Matching failures against `expected` patterns."""

from __future__ import annotations

import pytest

from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.nightly.reproductions import is_expected

LOCK = Failure("etcd", "lock", "fenced-locks", "held-twice")


@pytest.mark.parametrize(
    ("text", "matches"),
    [
        ("etcd: lock held twice", True),
        ("Held twice", True),
        (str(LOCK), True),
        ("raft: lock held twice", False),
        ("lock held", True),
        ("lock lost", False),
        ("", False),
        (": ", False),
    ],
)
def test_pattern_matches_if_the_signature_has_all_its_words(text: str, matches: bool) -> None:
    assert is_expected(LOCK, ["another one", text]) is matches


@pytest.mark.parametrize(
    ("text", "matches"),
    [("votes are kept", True), ('raft: "Vote persistence" violated', True), ("persistence", False)],
)
def test_an_invariant_is_named_by_its_id_or_its_whole_title(text: str, matches: bool) -> None:
    assert is_expected(Failure("raft", "", "simulation", "safety", "votes-are-kept"), [text]) is matches
