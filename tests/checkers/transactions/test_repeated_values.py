"""Values that are written more than once, and initial values other than null."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import replace

import pytest

from raftstorm.checkers import library
from raftstorm.checkers.verdict import Verdict
from tests.checkers.transactions.execution_oracle import satisfies
from tests.checkers.transactions.histories import Txn, history, parse
from tests.checkers.transactions.test_exact import CHECKS, generate
from tests.sampling import sizes

LEVELS = ("read-atomic", "causal", "snapshot-isolation", "serializable", "strict-serializable")


@pytest.mark.parametrize(
    ("text", "level", "verdict", "kinds"),
    [
        ("0 0-1! ax1; 0 2-3 ax1; 1 4-5 rx1", "strict-serializable", "valid", []),
        ("0 0-1! ax1; 0 2-3 ax1; 1 4-5 rx", "strict-serializable", "invalid", ["G-single-realtime"]),
        ("0 0-1! ax1; 0 2-3 ax1; 1 4-5 rx1,1", "read-committed", "invalid", ["duplicate-elements"]),
        ("0 0-1! ax1; 0 2-3 ax1; 1 4-5 rx1,1", "read-uncommitted", "unknown", []),
        ("0 0-1! wx1; 0 2-3! wx1; 1 4-5 rx1", "read-committed", "invalid", ["G1a"]),
        ("0 0-1! wx1; 1 2-3 rx1; 0 4-5 wx1", "strict-serializable", "invalid", ["G1c-realtime"]),
        ("wx1; wx1", "serializable", "valid", []),
        ("wx1; wx1; rx1", "serializable", "unknown", []),
        ("0 0- ax1; 1 2-3 ax1; 1 4-5 rx1,1", "serializable", "unknown", []),
        ("wx1; rx1 wx1", "serializable", "unknown", []),
        ("wx1; wx1; rx1; ry wz1; rz wy1", "serializable", "invalid", ["G2-item"]),
        ("ax1; ax1; rx1; rx7", "serializable", "invalid", ["garbage-read"]),
    ],
)
def test_examples(text: str, level: str, verdict: str, kinds: list[str]) -> None:
    result = CHECKS["w" if "w" in text else "append"](parse(text), level)
    assert (result.verdict, [anomaly.kind for anomaly in result.anomalies]) == (verdict, kinds)


def test_reason_names_the_value_and_its_writers() -> None:
    assert CHECKS["w"](parse("wx1; wx1; rx1")).reason == (
        "1 of key x is written twice (events 0 and 1), so reads cannot identify the writer; "
        "1 read of such values could not be checked, and the rest has no anomaly"
    )


def rename(txns: list[Txn], new) -> list[Txn]:
    """Replaces each value with new(key, value)."""

    def convert(key, value):
        return [new(key, each) for each in value] if isinstance(value, list) else new(key, value)

    return [replace(txn, steps=[[f, key, convert(key, value)] for f, key, value in txn.steps]) for txn in txns]


@pytest.mark.heavy
@pytest.mark.parametrize("write", CHECKS)
@sizes("seeds", 33, slow=100)
def test_retries_after_an_abort_are_decided_exactly(seeds: int, write: str) -> None:
    verdicts = Counter[bool]()
    for seed in range(seeds):
        txns, rng, level = generate(seed, write), random.Random(seed), LEVELS[seed % len(LEVELS)]
        txns += [Txn(50 + n, t.begin - 2, t.begin - 1, t.steps, True) for n, t in enumerate(rng.choices(txns, k=3))]
        result, expected = CHECKS[write](txns, level), satisfies(history(txns).operations, level)
        assert result.verdict is (Verdict.VALID if expected else Verdict.INVALID), seed
        verdicts[expected] += 1
    assert min(verdicts[True], verdicts[False]) > 0.15 * seeds


@pytest.mark.heavy
@pytest.mark.parametrize("write", CHECKS)
@sizes("seeds", 45, slow=150)
def test_an_ambiguous_key_never_gives_a_wrong_verdict_or_hides_the_other_keys(seeds: int, write: str) -> None:
    verdicts = Counter[Verdict]()
    for seed in range(seeds):
        txns = rename(generate(seed, write), lambda key, value: value % 2 + 1 if key == "x" and value else value)
        level = LEVELS[seed % len(LEVELS)]
        verdict = CHECKS[write](txns, level).verdict
        verdicts[verdict] += 1
        if verdict is Verdict.UNKNOWN:
            txns = [replace(txn, steps=[step for step in txn.steps if step[1] != "x"]) for txn in txns]
        assert satisfies(history(txns).operations, level) == (verdict is not Verdict.INVALID), seed
    assert min(verdicts[verdict] for verdict in Verdict) > seeds / 30


@pytest.mark.heavy
def test_an_initial_value_behaves_like_null() -> None:
    for seed in range(40):
        txns, level = generate(seed, "w"), LEVELS[seed % len(LEVELS)]
        result = library.check(history(rename(txns, lambda _, v: v or 0)), "rw-register", initial=0, expect=level)
        assert result.verdict is CHECKS["w"](txns, level).verdict, seed
        assert not any("null" in anomaly.text for anomaly in result.anomalies)


@pytest.mark.parametrize(
    ("text", "verdict"), [("wx0; rx0", "unknown"), ("0 0-1! wx0; 1 2-3 rx0", "valid"), ("wy1; rx", "invalid")]
)
def test_the_initial_value_is_one_more_source(text: str, verdict: str) -> None:
    assert library.check(history(parse(text)), "rw-register", initial=0).verdict == verdict


def test_a_missing_initial_value_is_suggested() -> None:
    result = library.check(history(parse("rx0 wx7; ry0")), "rw-register")
    assert result.details["remark"] == "0 is read but never written. If every key starts with it, add --initial 0."
    assert "remark" not in library.check(history(parse("rx0 wx7; ry")), "rw-register").details
