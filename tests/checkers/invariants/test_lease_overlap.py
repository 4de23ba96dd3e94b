"""How long leases last: examples, against all pairs of holders, and with lock servers whose clocks run fast."""

from __future__ import annotations

from random import Random
from typing import Any, NamedTuple

import pytest
from hypothesis import given, settings

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.invariants import LeaseTimes
from raftstorm.checkers.verdict import Verdict
from tests.checkers.invariants.histories import call, check, completed, fail, history, kinds, lost, ok
from tests.seeded_random import randoms

STEP_NS = 100_000_000
CHECKER = LeaseTimes(lasts_s=1.0)
EARLY = ["lease-ended-early"]


def acquire(process: int, token: int) -> Any:
    return completed(process, "acquire", response=token)


def pause(steps: int) -> Any:
    return [step for _ in range(steps // 2) for step in completed(99, "acquire", response=None, key="another")]


@pytest.mark.parametrize(
    ("steps", "found"),
    [
        ([acquire(0, 1), acquire(1, 2)], EARLY),
        ([acquire(0, 1), pause(6), acquire(1, 2)], EARLY),  # 0.9 s
        ([acquire(0, 1), pause(8), acquire(1, 2)], []),  # 1.1 s
        ([acquire(0, 1), completed(0, "release", 1), acquire(1, 2)], []),
        ([acquire(0, 1), lost(0, "release", 1), acquire(1, 2)], []),
        ([acquire(0, 1), call(0, "release", 1), acquire(1, 2)], []),
        ([acquire(0, 1), call(0, "release", 1), fail(0, "not-held"), acquire(1, 2)], EARLY),
        ([acquire(0, 1), completed(0, "release", 7), acquire(1, 2)], EARLY),
        ([acquire(0, 1), completed(0, "release"), acquire(1, 2)], []),
        ([acquire(0, 1), acquire(1, 2), completed(0, "release", 1)], EARLY),
        # The first one's response is late, and its time may have begun with the call.
        ([call(0, "acquire"), pause(10), ok(0, 1), acquire(1, 2)], []),
        # The second one's response is late, but a third had the lock after it.
        ([acquire(0, 1), call(1, "acquire"), acquire(2, 3), pause(10), ok(1, 2)], EARLY),
        ([acquire(0, 1), call(1, "acquire"), pause(10), ok(1, 2)], []),
        # A request in between that got no response acquired the lock even earlier, if at all.
        ([acquire(0, 1), lost(3, "acquire"), acquire(1, 3)], EARLY),
    ],
)
def test_examples(steps: Any, found: list[str]) -> None:
    assert kinds(check(CHECKER, history(*steps, step_ns=STEP_NS))) == found


RENEWED = [acquire(0, 1), pause(10), completed(0, "renew", 1)]
BROKEN = ["renewed-lease-ended-early"]


@pytest.mark.parametrize(
    ("steps", "found"),
    [
        ([*RENEWED, acquire(1, 2)], BROKEN),
        ([*RENEWED, pause(8), acquire(1, 2)], []),
        ([*RENEWED, completed(0, "release", 1), acquire(1, 2)], []),
        ([*RENEWED, call(0, "renew", 1), fail(0, "not-held")], BROKEN),
        ([*RENEWED, call(0, "renew", 1), fail(0, "no-leader")], []),
        ([*RENEWED, pause(8), call(0, "renew", 1), fail(0, "not-held")], []),
        ([acquire(0, 1), pause(10), lost(0, "renew", 1), acquire(1, 2)], []),
        ([acquire(0, 1), pause(10), acquire(1, 2), pause(20), completed(0, "renew", 1)], BROKEN),
    ],
)
def test_renewals(steps: Any, found: list[str]) -> None:
    assert kinds(check(CHECKER, history(*steps, step_ns=STEP_NS))) == found


def test_renewals_against_all_pairs() -> None:
    verdicts = set()
    for rng in map(Random, range(300)):
        operations = [op._replace(f="renew") if rng.random() < 0.3 else op for op in random_operations(rng)]
        done = [op for op in operations if op.outcome is EventType.OK]
        releases = [op for op in operations if op.f == "release" and op.outcome is not EventType.FAIL]
        expected = any(
            (renewal.f, next_.f) == ("renew", "acquire")
            and next_.token > renewal.token
            and next_.answered - renewal.called < 1000
            and not any(end.token == renewal.token and end.called <= next_.answered for end in releases)
            for renewal in done
            for next_ in done
        )
        assert (BROKEN[0] in kinds(check(CHECKER, recorded(operations)))) == expected
        verdicts.add(expected)
    assert verdicts == {True, False}


def test_anomaly_text() -> None:
    [anomaly] = check(CHECKER, history(acquire(0, 1), acquire(1, 2), step_ns=STEP_NS)).anomalies
    assert anomaly.operations == [0, 2]
    assert anomaly.text == (
        "process 0 asked for the lock at 0.000 s and acquired it with the token 1, and by 0.300 s process 1 had it "
        "with the token 2: a lease lasts at least 1 s, and nobody had released it"
    )


def test_a_history_without_times_has_no_overlap() -> None:
    recorded = History(history(acquire(0, 1), acquire(1, 2)).events, timed=False)
    assert check(CHECKER, recorded).verdict is Verdict.VALID


class Done(NamedTuple):
    """By a process of its own. Times in ms."""

    f: str
    token: int | None
    outcome: EventType
    called: int
    answered: int


def recorded(operations: list[Done]) -> History:
    lines: list[tuple[int, int, EventType, int]] = []
    for process, op in enumerate(operations):
        lines += [(op.called, process, EventType.INVOKE, process), (op.answered, process, op.outcome, process)]
    events = []
    for index, (time, _, kind, process) in enumerate(sorted(lines, key=lambda line: (line[0], line[1]))):
        op = operations[process]
        value = None if op.f == "acquire" and kind is not EventType.OK else op.token
        common = {"index": index, "time": time * 1_000_000, "process": process, "key": "l"}
        events.append(Event(**common, type=kind, f=op.f, value=value))
    return History(events)


def random_operations(rng: Random) -> list[Done]:
    """Anything, possible or not."""
    operations = []
    for _ in range(rng.randrange(2, 9)):
        called = rng.randrange(3000)
        outcome = rng.choice([EventType.OK, EventType.OK, EventType.FAIL, EventType.INFO])
        f = rng.choice(["acquire", "acquire", "release"])
        answered = called + rng.choice([1, 50, 2000])
        operations.append(Done(f, rng.randrange(1, 6), outcome, called, answered))
    return operations


def ended_early(operations: list[Done]) -> bool:
    """Returns True if one process certainly held the lock before another's lease could have expired."""
    holders = [op for op in operations if op.f == "acquire" and op.outcome is EventType.OK]
    releases = [op for op in operations if op.f == "release" and op.outcome is not EventType.FAIL]
    return any(
        next_.answered - holder.called < 1000
        and not any(end.token == holder.token and end.called <= next_.answered for end in releases)
        for holder in holders
        for next_ in holders
        if next_.token > holder.token  # type: ignore[operator]
    )


def served(rng: Random, rate: float) -> list[Done]:
    """By a server whose clock counts so many seconds in a true one, and which ends leases of 1.1 s when it comes to
    it."""
    operations: list[Done] = []
    token, free_at = 0, 0.0
    for now in sorted(rng.sample(range(1, 8000), rng.randrange(2, 30))):
        called = now - rng.choice([0, 5, 400])
        answered = now + rng.choice([1, 5, 400])
        outcome = EventType.INFO if rng.random() < 0.2 else EventType.OK
        known = [op for op in operations if op.f == "acquire" and op.token and op.answered < called]
        if known and rng.random() < 0.4:
            own = rng.choice(known[-2:]).token
            held = own == token and now < free_at
            free_at = now if held else free_at
            operations.append(Done("release", own, outcome if held else EventType.FAIL, called, answered))
        elif now >= free_at:
            token += 1
            free_at = now + 1100 / rate + rng.choice([0, 0, 300])
            operations.append(Done("acquire", token if outcome is EventType.OK else None, outcome, called, answered))
        else:
            operations.append(Done("acquire", None, EventType.FAIL, called, answered))
    return operations


def against_all_pairs(rng: Random) -> None:
    """A clock that keeps within the bound is never blamed, and of anything else exactly what is certain."""
    assert check(CHECKER, recorded(served(rng, rate=rng.uniform(0.9, 1.1)))).verdict is Verdict.VALID
    for operations in (random_operations(rng), served(rng, rate=4.0)):
        found = check(CHECKER, recorded(operations)).verdict is Verdict.INVALID
        assert found == ended_early(operations)


@settings(max_examples=100)
@given(randoms)
def test_against_all_pairs(rng: Random) -> None:
    against_all_pairs(rng)


def test_a_clock_that_runs_too_fast_is_found() -> None:
    assert sum(ended_early(served(Random(seed), rate=4.0)) for seed in range(20)) > 10
