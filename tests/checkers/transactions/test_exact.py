"""Verdicts equal those of a brute force, counterexamples are minimal, and an unfinished search is reported."""

from __future__ import annotations

import json
import random
from collections import Counter
from pathlib import Path

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.history import encode
from raftstorm.checkers.isolation_levels import implies
from raftstorm.checkers.transactions import ListAppend, RwRegister
from raftstorm.checkers.transactions.exact import decide, precedence
from raftstorm.checkers.transactions.exact.problem import LEVELS, StepLimit, build_problem
from raftstorm.checkers.transactions.exact.search import Search
from raftstorm.checkers.transactions.register_version_order import Registers
from raftstorm.checkers.transactions.transaction_table import tabulate
from raftstorm.checkers.verdict import Verdict
from tests.checkers.transactions.adya_oracle import possible
from tests.checkers.transactions.execution_oracle import satisfies
from tests.checkers.transactions.histories import Txn, check_lists, check_registers, history, parse
from tests.checkers.transactions.simulated_databases import Shape, simulate
from tests.checkers.transactions.test_levels import check, random_history
from tests.command import command
from tests.sampling import sizes

CHECKS = {"w": check_registers, "append": check_lists}
ATOMIC_LEVELS = [name for name in LEVELS if name != "monotonic-atomic-view"]
SKEW = "0 0-1 wx1 wy1; 1 2-9 rx1 wy2; 2 2-9 ry1 wx2"
NO_FORCED_ORDER = "wx1 wa1; wx2 wb1; wy1 wc1; wy2 wd1; rx1 rc1 rd1; rx2 rc1 rd1; ry1 ra1 rb1; ry2 ra1 rb1"


def generate(seed: int, write: str, size: int = 6) -> list[Txn]:
    """Generates transactions that read committed but often stale versions, so that most anomalies are subtle."""
    rng = random.Random(seed)
    keys, staleness, fractured = rng.choice(["xy", "xyz"]), rng.choice([1, 2, 4]), rng.choice([0, 0.2, 0.6])
    states: list[dict[str, list[int]]] = [{key: [] for key in keys}]
    txns, idle_from = [], {}
    for number in range(size):
        state, snapshot, steps = dict(states[-1]), rng.choice(states[-staleness:]), []
        for key in rng.sample(keys, rng.randint(1, len(keys))):
            actions = rng.choice(["r", "r", "r", "r", "w", "w", "w", "rw", "wr", "ww"]) if number else "w"
            view = (rng.choice(states) if rng.random() < fractured else snapshot)[key]
            for action in actions:
                if action == "w":
                    view = state[key] = [*state[key], len(state[key]) + 1]
                    steps.append([write, key, view[-1]])
                else:
                    steps.append(["r", key, view if write == "append" else [None, *view][-1]])
        states.append(state)
        begin = 10 * number + rng.randint(0, 25)
        end = None if rng.random() < 0.1 else begin + rng.randint(1, 50)
        process = next((process for process, time in idle_from.items() if time and time < begin), number)
        idle_from[process] = end
        txns.append(Txn(process, begin, end, steps))
    return txns


def subhistory(txns: list[Txn], invocations: set[int]) -> list[Txn]:
    """Keeps the given transactions, and removes the values of all others from their reads."""
    kept = [operation for operation in history(txns).operations if operation.invoked in invocations]
    written = {(key, value) for operation in kept for f, key, value in operation.value if f != "r"}
    return [
        Txn(
            operation.process,
            operation.invoked,
            operation.completion and operation.returned,
            [
                [f, key, [each for each in value if (key, each) in written] if isinstance(value, list) else value]
                for f, key, value in operation.value
                if not isinstance(value, int) or (key, value) in written
            ],
        )
        for operation in kept
    ]


def compare(write: str, level: str, seeds: range) -> None:
    verdicts = Counter[bool]()
    for seed in seeds:
        txns = generate(seed, write)
        result, expected = CHECKS[write](txns, level), satisfies(history(txns).operations, level)
        assert result.verdict is (Verdict.VALID if expected else Verdict.INVALID), seed
        assert result.details["proven"], seed
        verdicts[expected] += 1
        for anomaly in (each for each in result.anomalies if "minimal" in each.details):
            assert anomaly.details["minimal"], seed
            core = history(subhistory(txns, set(anomaly.operations))).operations
            # An indeterminate transaction may owe its commit to a reader outside the counterexample.
            if all(operation.completion for operation in core):
                assert not satisfies(core, level), seed
    assert min(verdicts[True], verdicts[False]) >= len(seeds) // 20


@pytest.mark.heavy
@pytest.mark.parametrize("write", CHECKS)
@pytest.mark.parametrize("level", ATOMIC_LEVELS)
@sizes("seeds", range(20), slow=range(20, 700))
def test_verdicts_equal_brute_force(seeds: range, write: str, level: str) -> None:
    compare(write, level, seeds)


@pytest.mark.heavy
@pytest.mark.parametrize("write", CHECKS)
@sizes("seeds", 30, slow=120)
def test_proven_verdicts_equal_adyas_definitions(seeds: int, write: str) -> None:
    """Covers read committed, and histories with failed transactions and corrupted reads."""
    verdicts = Counter[Verdict]()
    for seed in range(seeds):
        recorded = random_history(seed, write)
        allowed = possible(recorded.operations)
        for level in ("read-committed", "strong-read-committed", "snapshot-isolation", "serializable"):
            result = check(recorded, write, level)
            assert result.verdict is (Verdict.VALID if level in allowed else Verdict.INVALID), (seed, level)
            assert result.details["proven"]
            verdicts[result.verdict] += 1
    assert min(verdicts[Verdict.VALID], verdicts[Verdict.INVALID]) > seeds / 3


@pytest.mark.heavy
@pytest.mark.parametrize("level", [name for name, level in LEVELS.items() if not level.polynomial])
@sizes("seeds", 40, slow=120)
def test_search_with_and_without_inference_equals_brute_force(
    seeds: int, level: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Bypasses the dependency graph, which would otherwise catch most violations first."""
    monkeypatch.setattr(decide, "STEPS_PER_NODE", 0)
    for seed in range(seeds):
        operations = history(generate(seed, "w")).operations
        problem, expected = build_problem(Registers(tabulate(operations, "w"))), satisfies(operations, level)
        assert (Search(problem, LEVELS[level]).run(StepLimit(10**6, Budget())) is None) == expected, seed
        assert (decide.refute(problem, LEVELS[level], Budget()) is None) == expected, seed


@pytest.mark.parametrize(
    ("text", "holds", "violated", "kind"),
    [
        (SKEW, "strong-snapshot-isolation", "serializable", "G2-item"),
        (SKEW, "parallel-snapshot-isolation", "repeatable-read", "G2-item"),
        ("wx1 wa1; ra1 wx2 wb1; rb1 wc1; rc1 rx1", "read-atomic", "strict-serializable", "G-single"),
        ("wx1 wa1; ra1 wx2 wb1; rb1 wc1; rc1 rx1", "read-atomic", "causal", "causality-violation"),
        ("ax1 ay1; rx1 ry", "read-committed", "monotonic-atomic-view", "non-monotonic-view"),
        ("wx1; wx2; rx1 rx2 rx1", "read-committed", "monotonic-atomic-view", "non-monotonic-view"),
        ("ax1 ay1; ry rx1", "monotonic-atomic-view", "read-atomic", "fractured-read"),
        ("0 0-1 wx1; 0 2-3 rx", "causal", "strong-session-causal", "fractured-read-process"),
        ("rx ay1 az1; ry ax1 az2", "prefix", "snapshot-isolation", "G-single"),
        (NO_FORCED_ORDER, "causal", "serializable", "G-nonadjacent"),
    ],
)
def test_anomaly_separates_two_levels(text: str, holds: str, violated: str, kind: str) -> None:
    check, txns = CHECKS["w" if "w" in text else "append"], parse(text)
    result = check(txns, holds)
    assert (result.verdict, result.details["proven"]) == (Verdict.VALID, True)
    (anomaly,) = check(txns, violated).anomalies
    assert (anomaly.kind, len(anomaly.operations)) == (kind, len(txns))


def test_appends_of_one_transaction_keep_their_order() -> None:
    (anomaly,) = check_lists(parse("ax1 ax2; ax3; rx2,1,3"), "read-committed").anomalies
    assert anomaly.text.startswith("T1 appended 1 and then 2 to x, but T2 read [2 1 3]")


def test_counterexample_justifies_inferred_edges_and_omits_bystanders() -> None:
    (anomaly,) = check_registers(parse(f"{SKEW}; 3 2-9 rx1 wz1; 4 10-11 rz1 wx3"), "serializable").anomalies
    assert len(anomaly.operations) == 3
    assert anomaly.details["edges"][0]["text"] == (
        "T1 read x as 1 before T2 set x to 2 (T3 wrote the value that was read, and precedes T2: T3 set y to 1, which "
        "T2 read)"
    )


@pytest.mark.parametrize(
    ("database", "level"),
    [("strong-session-serializable", "serializable"), ("strong-snapshot-isolation", "snapshot-isolation")],
)
def test_long_histories_are_proven(database: str, level: str) -> None:
    recorded = simulate(random.Random(1), Shape(write="w", txns=1500, processes=10, keys="abcdefgh"), database)
    result = RwRegister(level).check(Recording(recorded), Budget())
    assert (result.verdict, result.details["proven"]) == (Verdict.VALID, True)


def test_causal_without_memory_for_the_closure(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(decide, "MAX_CLOSURE_NODES", 1)
    results = [check_registers(parse(text), "causal") for text in (SKEW, "wx1 wy1; rx1 ry", NO_FORCED_ORDER)]
    outcomes = [(result.verdict, result.details["proven"]) for result in results]
    assert outcomes == [("valid", True), ("invalid", True), ("unknown", False)]


def test_inference_has_no_step_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(decide, "STEPS", 0)
    monkeypatch.setattr(decide, "STEPS_PER_NODE", 0)
    assert check_registers(parse(SKEW), "serializable").verdict is Verdict.INVALID


def test_search_without_inference_is_unknown_if_inconclusive(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(precedence, "MAX_CLOSURE_NODES", 1)
    monkeypatch.setattr(decide, "STEPS_PER_NODE", 0)
    assert check_registers(parse(SKEW), "serializable").verdict is Verdict.INVALID
    monkeypatch.setattr(decide, "STEPS", 0)
    result = check_registers(parse(SKEW), "serializable")
    assert (result.verdict, result.reason) == (
        Verdict.UNKNOWN,
        "3 transactions are too many to decide serializable: check a shorter run",
    )


@pytest.mark.heavy
@pytest.mark.parametrize("write", CHECKS)
def test_strongest_levels_equal_brute_force(write: str) -> None:
    seen = set()
    for seed in range(40):
        recorded = history(generate(seed, write))
        checker = (RwRegister if write == "w" else ListAppend)("read-committed", find_strongest=True)
        held = checker.check(Recording(recorded), Budget()).details["held"]
        seen.add(tuple(held))
        for level in ATOMIC_LEVELS:
            assert any(implies(each, level) for each in held) == satisfies(recorded.operations, level), (seed, level)
    assert len(seen) > 4


def test_unfinished_search_is_not_proven(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(decide, "STEPS", 0)
    monkeypatch.setattr(decide, "STEPS_PER_NODE", 0)
    path, report = tmp_path / "history.jsonl", tmp_path / "report.html"
    path.write_bytes(b"".join(map(encode, history(parse(NO_FORCED_ORDER)).events)))
    options = ["--model", "rw-register", "--guarantee", "serializable", "--json", "--out", str(report)]
    assert command("check", str(path), *options) == 0
    output = capsys.readouterr()
    verdict = json.loads(output.out)
    assert (verdict["verdict"], verdict["caveat"]) == ("valid", "no anomaly found, not proven")
    assert verdict["checkers"][0]["details"]["proven"] is False
    assert "no anomaly found, not proven" in output.err.splitlines()[0]
    assert "Valid (no anomaly found, not proven)" in report.read_text()
