"""Tests the compiled loops, graph construction, time limits and anomaly descriptions."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings

from raftstorm.checkers.checker import Budget, ModelMismatch, OutOfTime, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.transactions import (
    ListAppend,
    RwRegister,
    cycles,
    list_findings,
    list_version_order,
    register_version_order,
)
from raftstorm.checkers.transactions.findings import future_read, internal_of_lists
from raftstorm.checkers.transactions.graph import Edges, Graph, add_process_order, add_realtime_order
from raftstorm.checkers.transactions.transaction_table import OK, tabulate
from raftstorm.checkers.verdict import Result, Verdict
from tests.checkers.transactions.histories import check_lists, check_registers, history, parse
from tests.checkers.transactions.simulated_databases import LEVELS, Shape, simulate
from tests.sampling import given_examples, sizes
from tests.seeded_random import randoms


def check(recorded: History, write: str) -> Result:
    return (ListAppend() if write == "append" else RwRegister()).check(Recording(recorded), Budget())


def random_history(rng: random.Random, write: str, wrong: float = 0.2, txns: int = 12) -> History:
    shape = Shape(write=write, txns=txns, processes=4, wrong=wrong, read_at_end=rng.random() < 0.5)
    return simulate(rng, shape, rng.choice([*LEVELS]))


def summary(result: Result) -> tuple[Any, ...]:
    return result.verdict, result.details["anomalies"], [len(each.operations) for each in result.anomalies]


@pytest.mark.heavy
@pytest.mark.parametrize("write", ["append", "w"])
@sizes("seeds", 8, slow=25)
def test_compiled_and_interpreted_loops_agree(seeds: int, write: str, monkeypatch: pytest.MonkeyPatch) -> None:
    recorded = [random_history(random.Random(seed), write, txns=30) for seed in range(seeds)]
    written = [summary(check(each, write)) for each in recorded]
    for module in (cycles, list_version_order, register_version_order):
        monkeypatch.setattr(module, "LONG", -1)
    assert [summary(check(each, write)) for each in recorded] == written


@given(rng=randoms)
@settings(max_examples=25)
def test_prefilter_misses_no_internal_anomaly(rng: random.Random) -> None:
    table = tabulate(random_history(rng, "append", wrong=0.4).operations, "append")
    found = set(list_findings.suspects(list_version_order.Lists(table)).tolist())
    guilty = {
        txn
        for txn, operation in enumerate(table.operations)
        if table.outcome[txn] == OK and (internal_of_lists(operation.value) or future_read(operation.value))
    }
    assert guilty <= found


@given(rng=randoms)
@settings(max_examples=25)
def test_orders_are_those_of_the_events(rng: random.Random) -> None:
    """Auxiliary nodes connect exactly the ordered pairs of transactions."""
    table = tabulate(random_history(rng, "append").operations, "append")
    members = np.flatnonzero([rng.random() < 0.8 for _ in range(table.size)])
    for add, same in ((add_realtime_order, False), (add_process_order, True)):
        edges = Edges(table.size)
        add(edges, table, members)
        expected = {
            (one, other)
            for one in members
            for other in members
            if table.returned[one] < table.invoked[other] and (not same or table.process[one] == table.process[other])
        }
        assert reachable(Graph.of(edges, table.size)) == expected


def reachable(graph: Graph) -> set[tuple[int, int]]:
    """Returns the pairs of transactions that are connected only through auxiliary nodes."""
    found = set()
    for source in range(graph.txns):
        waiting = [source]
        while waiting:
            node = waiting.pop()
            for target in graph.targets[graph.offsets[node] : graph.offsets[node + 1]].tolist():
                if target < graph.txns:
                    found.add((source, target))
                else:
                    waiting.append(target)
    return found


@given(rng=randoms)
@settings(max_examples=40)
def test_many_to_many_is_all_pairs(rng: random.Random) -> None:
    txns = 40
    many = [np.array(sorted(rng.sample(range(2 * txns), rng.randint(0, 2 * txns)))) for _ in range(2)]
    (a_group, a), (b_group, b) = (np.divmod(each.astype(np.int64), txns) for each in many)
    edges = Edges(txns)
    edges.add_all(a_group, a, b_group, b, 1)
    pairs = {
        (x, y)
        for g, x in zip(a_group.tolist(), a.tolist(), strict=True)
        for h, y in zip(b_group.tolist(), b.tolist(), strict=True)
        if g == h
    }
    both = {x for x, y in pairs if x == y}
    expected = {pair for pair in pairs if pair[0] != pair[1]}
    found = reachable(Graph.of(edges, txns))
    assert found <= expected
    assert {pair for pair in expected if pair[0] not in both} <= found


def dropped(recorded: History, rng: random.Random) -> History:
    """Removes a failed transaction that no read can have seen."""
    failed = [op for op in recorded.operations if op.outcome is EventType.FAIL and all(s[0] == "r" for s in op.value)]
    if not failed:
        return recorded
    gone = rng.choice(failed)
    assert gone.completion is not None
    indexes = {gone.invoked, gone.completion.index}
    return renumbered([event for event in recorded.events if event.index not in indexes])


def renumbered(events: list[Event]) -> History:
    return History([rebuilt(event, index=index) for index, event in enumerate(events)])


def rebuilt(event: Event, **changes: Any) -> Event:
    fields = {name: getattr(event, name) for name in ("index", "time", "process", "type", "f", "value")}
    return Event(**fields | changes)


def renamed(recorded: History, rng: random.Random) -> History:
    """Keys and values by other names, of other types."""

    def value(what: Any) -> Any:
        if isinstance(what, list):
            return [value(each) for each in what]
        return what if what is None else f"v{what}"

    def steps(event: Event) -> Any:
        return [[f, {"key": key}, value(what)] for f, key, what in event.value]

    return History([rebuilt(event, value=steps(event)) for event in recorded.events])


def shifted(recorded: History, rng: random.Random) -> History:
    return History([rebuilt(event, time=event.time * 7 + 11) for event in recorded.events])


def other_processes(recorded: History, rng: random.Random) -> History:
    return History([rebuilt(event, process=int(event.process) * 3 + 5) for event in recorded.events])


@pytest.mark.heavy
@pytest.mark.parametrize("write", ["append", "w"])
@pytest.mark.parametrize("change", [dropped, renamed, shifted, other_processes])
@given_examples(4, slow=10, rng=randoms)
def test_irrelevant_changes_preserve_the_verdict(
    change: Callable[[History, random.Random], History], write: str, rng: random.Random
) -> None:
    recorded = random_history(rng, write)
    assert summary(check(change(recorded, rng), write)) == summary(check(recorded, write))


@pytest.mark.heavy
@given(rng=randoms)
@settings(max_examples=25)
def test_removing_reads_rules_out_no_more_levels(rng: random.Random) -> None:
    recorded = random_history(rng, "w")
    fewer = History([rebuilt(event, value=_without_reads(event, rng)) for event in recorded.events])
    assert set(check(fewer, "w").details["ruled_out"]) <= set(check(recorded, "w").details["ruled_out"])


def _without_reads(event: Event, rng: random.Random) -> Any:
    chosen = random.Random(f"{event.process} {event.value and len(event.value)}")
    return [step for step in event.value if step[0] != "r" or chosen.random() < 0.5]


@pytest.mark.parametrize(
    ("value", "why"),
    [
        (5, "the value of a transaction must be a list of steps"),
        ([["append", "x"]], 'a transaction step must be ["append", key, value] or ["r", key, null]'),
        ([["w", "x", 1]], 'a transaction step must be ["append", key, value] or ["r", key, null]'),
        ([[["append"], "x", 1]], 'a transaction step must be ["append", key, value] or ["r", key, null]'),
        ([["r", "x", 7]], "a read of a list must return a list, not 7"),
    ],
)
def test_malformed_transaction_error_names_its_event(value: Any, why: str) -> None:
    events = [
        Event(index=at, time=at, process=0, type=kind, f="txn", value=value) for at, kind in enumerate(("invoke", "ok"))
    ]
    events = [rebuilt(event, type=EventType(event.type)) for event in events]
    with pytest.raises(ModelMismatch) as caught:
        ListAppend().check(Recording(History(events)), Budget())
    assert caught.value.event == 0
    assert why in caught.value.reason


def test_exhausted_budget_raises() -> None:
    with pytest.raises(OutOfTime):
        ListAppend().check(Recording(history(parse("ax1 ry1; ay1 rx1"))), Budget(seconds_left=lambda: 0.0))


def test_incomplete_cycle_search_is_never_valid(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cycles, "MAX_COMPONENTS", 0)
    skew, single = parse("0 0-9 rx ay1; 1 0-9 ry ax1"), parse("0 0-9 ax1 ay1; 1 0-9 rx1 ry")
    result = check_lists(skew, "consistent-view")
    assert result.verdict is Verdict.UNKNOWN
    assert result.reason == "the search for G-single reached its limit"
    assert check_lists(skew, "serializable").verdict is Verdict.INVALID
    assert check_lists(single, "consistent-view").details["anomalies"] == {"G-single": 1}


def test_anomalies_found_before_a_timeout_are_kept() -> None:
    clock = iter([9.0, 9.0, 9.0, 9.0, 9.0, 9.0, *[0.0] * 99])
    skew = Recording(history(parse("0 0-9 ax1 ry1; 1 0-9 ay1 rx1")))
    result = ListAppend().check(skew, Budget(seconds_left=lambda: next(clock)))
    assert result.verdict is Verdict.INVALID
    assert result.details["anomalies"] == {"G1c": 1}
    clock = iter([9.0, 9.0, 9.0, 9.0, *[0.0] * 99])
    result = ListAppend().check(skew, Budget(seconds_left=lambda: next(clock)))
    assert result.verdict is Verdict.UNKNOWN
    assert "G1c" in (result.reason or "")


def test_orders_of_versions_are_named_and_can_be_chosen() -> None:
    stale = parse("0 0-1 wx1; 1 2-3 wx2; 2 4-5 rx1")
    result = check_registers(stale)
    assert "real time" in result.details["orders_of_versions"]
    serializable = check_registers(stale, "serializable")
    assert (serializable.verdict, serializable.details["anomalies"]) == (Verdict.VALID, {"G-single-realtime": 1})
    assert check_registers(stale, linearizable_keys=False).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("0 0-3 rx ay1; 1 1-4 ry ax1", "write skew"),
        ("0 0-3 ax1 ay1; 1 1-4 rx ry1", "read skew"),
        ("0 0-3 ax1; 1 1-4 rx ax2; 2 5-6 rx1,2", "a lost update"),
        ("0 0-9 ax1; 1 0-9 ay1; 2 0-9 rx1 ry; 3 0-9 rx ry1", "a long fork"),
    ],
)
def test_a_cycle_has_its_common_name(text, name):
    assert any(each.details["brief"].endswith(f"({name})") for each in check_lists(parse(text)).anomalies)


def test_a_cycle_begins_with_the_missed_write_and_skips_chains():
    chain = "0 0-1 ax1; 1 2-3 ax2; 2 4-5 ax3 ay1; 3 6-7 rx1,2,3; 4 201-202 rx ry1"
    anomaly = next(each for each in check_lists(parse(chain), "serializable").anomalies if each.kind == "G-single")
    assert anomaly.text.startswith(
        "T4 read x as [], without the 1 that T1 appended, although T1 had committed 2.0 s before T4 began; "
        "T1 precedes T3 on x, through 1 other transaction; "
    )
    assert "T2" not in anomaly.text


def test_text_explains_every_edge() -> None:
    (anomaly,) = check_lists(parse("0 0-1 ax1; 1 2-3 rx")).anomalies
    assert anomaly.text == (
        "T2 read x as [], without the 1 that T1 appended; T1 had returned at 0.010 s (event 1) before T2 was invoked "
        "at 0.020 s (event 2): T2 would come before itself (a stale read). T1 (process 0, 0.000 s to 0.010 s: append x "
        "1); T2 (process 1, 0.020 s to 0.030 s: r x [])"
    )
    assert anomaly.operations == [0, 2]
    assert anomaly.key == "x"
    assert [(e["from"], e["to"], e["type"]) for e in anomaly.details["edges"]] == [
        ("T1", "T2", "realtime"),
        ("T2", "T1", "rw"),
    ]


def test_anomaly_includes_evidence_for_version_order() -> None:
    """Only T3, which is outside the cycle, shows that 8 came after 7."""
    (anomaly,) = check_registers(parse("1 0-1 wx7; 2 2-3 wx8; 3 4-5 rx7")).anomalies
    assert anomaly.operations == [0, 2, 4]
    assert anomaly.details["edges"][1]["text"] == (
        "T2 read x as 7 before T1 set it to 8: T3 set it to 7 and had returned before T1 set it to 8"
    )
    assert [shown["name"] for shown in anomaly.details["shown_by"]] == ["T3"]


def test_shortest_cycle_is_reported() -> None:
    text = "0 0-9 ax1 rw1; 1 0-9 ay1 rx1; 2 0-9 az1 ry1; 3 0-9 aw1 rz1 rv1; 4 0-9 av1 rw1"
    result = check_lists(parse(text))
    assert result.details["anomalies"] == {"G1c": 1}
    assert len(result.anomalies[0].operations) == 2
