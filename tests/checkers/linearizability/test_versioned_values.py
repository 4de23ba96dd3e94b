"""Tests detection and checking of [version value] registers."""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History, Operation, encode, pair
from raftstorm.checkers.linearizability import Linearizability, NotARegister
from raftstorm.checkers.linearizability.versioned_values import without_versions
from raftstorm.checkers.operations.lazy_events import LazyEvents
from raftstorm.checkers.operations.operation_columns import Operations
from raftstorm.checkers.verdict import Verdict
from tests.checkers.linearizability.histories import Shape, Simulation

Call = tuple[int, str, Any, int, int, Any]
"""(process, f, argument, invoked, returned, response). A response of None was lost."""
READ = [None, None]


def history(calls: Sequence[Call], key: str = "k") -> History:
    events: list[tuple[int, int, EventType, str, Any]] = []
    for process, f, argument, invoked, returned, response in calls:
        events.append((invoked, process, EventType.INVOKE, f, argument))
        kind = EventType.INFO if response is None else EventType.OK
        events.append((returned, process, kind, f, argument if response is None else response))
    events.sort(key=lambda event: event[0])
    return History(
        [
            Event(index=at, time=at * 1_000_000, process=process, type=kind, f=f, value=value, key=key)
            for at, (_, process, kind, f, value) in enumerate(events)
        ]
    )


WRITTEN: Call = (0, "write", [None, 3], 0, 1, [1, 3])
AGAIN: Call = (0, "write", [None, 3], 2, 3, [2, 3])
VALID: dict[str, list[Call]] = {
    "a value and its version": [WRITTEN, (1, "read", READ, 2, 3, [1, 3])],
    "an unknown write, seen": [(0, "write", [None, 3], 0, 1, None), (1, "read", READ, 2, 3, [1, 3])],
    "a compare-and-set on what an unknown write left": [
        WRITTEN,
        (1, "write", [None, 4], 2, 3, None),
        (2, "cas", [None, [4, 5]], 4, 5, [3, [4, 5]]),
        (0, "read", READ, 6, 7, [3, 5]),
    ],
    "nothing is known of what was read": [WRITTEN, (1, "read", READ, 2, 3, READ)],
    "nothing was written yet": [(1, "read", READ, 0, 1, [0, None]), (0, "write", [None, 3], 2, 3, [1, 3])],
}
INVALID: dict[str, tuple[list[Call], str, list[int], str]] = {
    "an older version of the same value": (
        [WRITTEN, AGAIN, (1, "read", READ, 4, 5, [1, 3])],
        "old-version",
        [2, 4],
        "process 1 read 3 from k at 0.005 s, at version 1, after version 2 had been reported: process 0 wrote 3 to k "
        "at 0.003 s",
    ),
    "one version for two writes": (
        [WRITTEN, (1, "write", [None, 3], 2, 3, [1, 3])],
        "shared-version",
        [0, 2],
        "process 0 wrote 3 to k at 0.001 s and process 1 wrote 3 to k at 0.003 s, and both got version 1",
    ),
    "another value at the same version": (
        [WRITTEN, (1, "write", [None, 4], 2, 3, None), (1, "read", READ, 4, 5, [1, 4])],
        "wrong-value",
        [2, 4],
        "",
    ),
    "wrong by its value alone": (
        [WRITTEN, (0, "write", [None, 4], 2, 3, [2, 4]), (1, "read", READ, 4, 5, [2, 3])],
        "stale-read",
        [2, 4],
        "",
    ),
}


def check(calls: Sequence[Call]) -> Any:
    return Linearizability().check(Recording(history(calls)), Budget())


@pytest.mark.parametrize("calls", VALID.values(), ids=VALID)
def test_valid(calls: Sequence[Call]) -> None:
    assert check(calls).verdict is Verdict.VALID


@pytest.mark.parametrize(("calls", "kind", "needed", "text"), INVALID.values(), ids=INVALID)
def test_invalid(calls: Sequence[Call], kind: str, needed: Sequence[int], text: str) -> None:
    [anomaly] = check(calls).anomalies
    assert (anomaly.kind, anomaly.operations) == (kind, needed)
    assert text in anomaly.text


@pytest.mark.parametrize(
    "calls",
    [
        [WRITTEN, (1, "write", 4, 2, 3, 4)],
        [WRITTEN, (1, "write", [None, 4], 2, 3, [2, 5])],
        [(0, "write", [None, 3], 0, 1, None), (1, "read", None, 2, 3, [1, 3])],
    ],
)
def test_ambiguous_histories_are_rejected(calls: Sequence[Call]) -> None:
    with pytest.raises(NotARegister, match="version"):
        check(calls)


def test_vectors_are_values() -> None:
    """If every write returns its own argument, no value is a version."""
    calls: list[Call] = [(0, "write", [None, 3], 0, 1, [None, 3]), (1, "read", None, 2, 3, [None, 3])]
    more: list[Call] = [*calls, (0, "write", [1, 3], 4, 5, [1, 3])]
    assert check(calls).verdict is Verdict.VALID
    assert check([*more, (1, "read", None, 6, 7, [1, 3])]).verdict is Verdict.VALID
    assert check([*more, (1, "read", None, 6, 7, [None, 3])]).verdict is Verdict.INVALID


def simulated(rng: random.Random) -> list[Call]:
    """Simulates a versioned store. Some responses are lost, and some reads are stale."""
    version, value = 0, None
    calls: list[Call] = []
    seen: list[Any] = [[0, None]]
    moments = iter(rng.sample(range(1_000), 20))
    for process in range(rng.randint(1, 7)):
        f, new, lost = rng.choice(("read", "read", "write", "cas")), rng.randint(1, 3), rng.random() < 0.2
        now = 1_000 * process
        begin, end = now - rng.choice((0, 1_500)) - next(moments), now + 1_000 + rng.choice((0, 1_500)) + next(moments)
        if f == "read":
            calls.append((process, f, READ, begin, end, rng.choice(seen) if rng.random() < 0.3 else [version, value]))
            continue
        argument = [value, new] if f == "cas" else new
        if not lost or rng.random() < 0.5:
            version, value = version + 1, new
            seen.append([version, value])
        calls.append((process, f, [None, argument], begin, end, None if lost else [version, argument]))
    return calls


@pytest.mark.parametrize("seeds", [range(300), pytest.param(range(300, 30_000), marks=pytest.mark.slow)])
def test_agrees_with_brute_force(seeds: range) -> None:
    verdicts = set()
    for seed in seeds:
        recorded = history(simulated(random.Random(seed)))
        truth = possible(frozenset(range(len(recorded.operations))), recorded.operations, (0, None))
        verdict = Linearizability().check(Recording(recorded), Budget()).verdict
        assert verdict is (Verdict.VALID if truth else Verdict.INVALID), f"seed {seed}"
        verdicts.add(verdict)
    assert len(verdicts) == 2


def response(operations: Sequence[Operation]) -> Any:
    try:
        return without_versions(operations)
    except NotARegister as error:
        return str(error)


@pytest.mark.heavy
@pytest.mark.parametrize("seed", range(200))
def test_a_table_has_versions_where_its_operations_do(seed: int) -> None:
    rng = random.Random(seed)
    recorded = history(simulated(rng)).events if seed % 2 else Simulation(rng, Shape(distinct=False)).run().events
    data = b"".join(map(encode, recorded))[:-1]
    lines = LazyEvents.decoded(data, len(data))
    assert lines is not None
    expected = response(tuple(pair(recorded)))
    assert response(Operations.paired(lines)) == response(Operations.paired(recorded)) == expected
    assert response(Operations.of(tuple(pair(recorded)))) == expected


def test_cas_from_null_is_recognized_without_creating_operations(monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[Call] = [(0, "cas", [None, 1], 0, 1, [None, 1]), (0, "cas", [1, None], 2, 3, [1, None])]
    later = [
        (p, f, argument, begin + 4 * at, end + 4 * at, a) for at in range(50) for p, f, argument, begin, end, a in calls
    ]
    operations = Operations.paired(history(later).events)
    monkeypatch.setattr(Operations, "__iter__", None)
    assert without_versions(operations) is None


def possible(left: frozenset[int], calls: Sequence[Operation], state: tuple[int, Any]) -> bool:
    """Whether some order explains versions and values."""
    if all(calls[at].outcome is EventType.INFO for at in left):
        return True
    first_return = min(calls[at].returned for at in left)
    for at in left:
        op = calls[at]
        after = _after(op, state) if op.invoked < first_return else None
        if after is not None and possible(left - {at}, calls, after):
            return True
    return False


def _after(op: Operation, state: tuple[int, Any]) -> tuple[int, Any] | None:
    version, value = state
    if op.f == "read":
        return state if list(op.value) == [version, value] else None
    if op.outcome is EventType.OK and op.value[0] != version + 1:
        return None
    if op.f == "write":
        return version + 1, op.value[1]
    return (version + 1, op.value[1][1]) if op.value[1][0] == value else None
