"""Metamorphic tests for the invariant checkers, on both valid and invalid histories.

A verdict must not depend on timestamps, failed operations, the names of processes, keys and unordered values, or
operations on another key. Dropping a response must never create an anomaly.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Any

import msgspec
import pytest

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.invariants import (
    Bank,
    CausalReverse,
    CounterBounds,
    ExactlyOnce,
    FencedLocks,
    LongFork,
    Monotonic,
    SetFull,
    TotalQueue,
    UnhandledExceptions,
    UniqueIds,
)
from raftstorm.checkers.liveness.availability import Availability
from raftstorm.checkers.verdict import Verdict
from tests.checkers.invariants import (
    test_bank,
    test_counter,
    test_fenced_locks,
    test_long_fork,
    test_monotonic,
    test_set_full,
    test_total_queue,
)
from tests.checkers.invariants.histories import call, check, history, info, simulate
from tests.checkers.invariants.test_exactly_once import Log
from tests.checkers.invariants.test_unique_ids import generated
from tests.sampling import sizes

pytestmark = pytest.mark.heavy

Events = list[Event]


@pytest.fixture(autouse=True)
def no_fixed_allowance(monkeypatch: pytest.MonkeyPatch) -> None:
    """A copy under a second key keeps the share of a queue's excused elements, but doubles their number."""
    monkeypatch.setattr("raftstorm.checkers.invariants.total_queue.FEW_EXCUSED", 0)


@dataclass(frozen=True)
class Subject:
    """A checker, a generator of its histories, and a renaming of values (None if they cannot be renamed)."""

    checker: Checker
    draw: Callable[[Random], History]
    renamed: Callable[[Any], Any] | None = None
    renamed_checker: Checker | None = None


def counters(rng: Random) -> History:
    return test_counter.corrupt(simulate(test_counter.Counter, rng, steps=30), rng)


def sets(rng: Random) -> History:
    return test_set_full.corrupt(simulate(lambda: test_set_full.Set(rng.random() < 0.5), rng, steps=30), rng)


def queues(rng: Random) -> History:
    repeats = rng.random() < 0.3
    return test_total_queue.without_one(simulate(lambda: test_total_queue.Bag(repeats), rng, steps=30), rng)


def locks(rng: Random) -> History:
    return test_fenced_locks.corrupt(simulate(lambda: test_fenced_locks.Lock(True, True), rng, steps=30), rng, True)


def banks(rng: Random) -> History:
    return test_bank.corrupt(simulate(test_bank.Accounts, rng, steps=30), rng)


def logs(rng: Random) -> History:
    return simulate(lambda: Log(once=rng.random() < 0.5), rng, steps=30)


def forks(rng: Random) -> History:
    return test_long_fork.corrupt(simulate(test_long_fork.Keys, rng, steps=40), rng)


def numbers(rng: Random) -> History:
    return test_monotonic.corrupt(simulate(test_monotonic.Counters, rng, steps=30), rng)


def ids(rng: Random) -> History:
    return history(*generated(*(rng.randrange(9) for _ in range(rng.randrange(1, 6)))))


def raising(rng: Random) -> History:
    errors = ("timeout", "exception: KeyError: 'k4'", "exception: ValueError")
    return history(*([call(p, "write", p), info(p, rng.choice(errors))] for p in range(rng.randrange(4))))


def as_strings(value: Any) -> Any:
    """Replaces numbers with strings, also inside lists."""
    if isinstance(value, list):
        return [as_strings(one) for one in value]
    return f"no. {value}" if type(value) is int else value


def tripled(value: Any) -> Any:
    """Multiplies numbers by three."""
    if isinstance(value, dict):
        return {name: tripled(one) for name, one in value.items()}
    return 3 * value if type(value) is int else value


def renamed_keys(value: Any) -> Any:
    """Renames the keys in transactions."""
    return [[f, f"key {key}", number] for f, key, number in value] if isinstance(value, list) else value


SUBJECTS = [
    Subject(SetFull(), sets, as_strings),
    Subject(SetFull(linearizable=False), sets, as_strings),
    Subject(CausalReverse(), sets, as_strings),
    Subject(CounterBounds(), counters, tripled),
    Subject(TotalQueue(), queues, as_strings),
    Subject(UniqueIds(), ids, as_strings),
    Subject(FencedLocks(), locks, tripled),
    Subject(FencedLocks(lease=True), locks, tripled),
    Subject(Bank(initial=test_bank.INITIAL), banks, tripled, Bank(initial=tripled(test_bank.INITIAL))),
    Subject(Bank(), banks, tripled),
    Subject(ExactlyOnce(), logs, as_strings),
    Subject(LongFork(), forks, renamed_keys),
    Subject(CausalReverse(), forks, renamed_keys),
    Subject(Monotonic(), numbers, renamed_keys),
    Subject(Monotonic(order="process"), numbers, renamed_keys),
    Subject(UnhandledExceptions(), raising),
    Subject(Availability(), sets),
]


def with_other_times(subject: Subject, events: Events, rng: Random) -> Events:
    at = 0
    times = [at := at + rng.randrange(10**10) for _ in events]
    return [msgspec.structs.replace(event, time=time) for event, time in zip(events, times, strict=True)]


def with_other_processes(subject: Subject, events: Events, rng: Random) -> Events:
    return [msgspec.structs.replace(event, process=1000 - 7 * int(event.process)) for event in events]


def with_another_key(subject: Subject, events: Events, rng: Random) -> Events:
    return [msgspec.structs.replace(event, key="elsewhere") for event in events]


def with_other_values(subject: Subject, events: Events, rng: Random) -> Events:
    rename = subject.renamed or (lambda value: value)
    return [msgspec.structs.replace(event, value=rename(event.value)) for event in events]


def with_failed_calls(subject: Subject, events: Events, rng: Random) -> Events:
    """Adds failed copies of some calls."""
    changed = list(events)
    for number in range(rng.randrange(1, 4) if events else 0):
        like = rng.choice([event for event in events if event.type is EventType.INVOKE])
        process = 10_001 + number
        refused = {"process": process, "type": EventType.FAIL, "error": "refused"}
        position = rng.randrange(len(changed) + 1)
        changed[position:position] = [
            msgspec.structs.replace(like, process=process),
            msgspec.structs.replace(like, **refused),
        ]
    return changed


def with_second_key(subject: Subject, events: Events, rng: Random) -> Events:
    """Interleaves the history with a copy under another key."""
    other = [msgspec.structs.replace(event, key="other", process=int(event.process) + 20_000) for event in events]
    changed = []
    first, second = list(with_another_key(subject, events, rng)), other
    while first or second:
        changed.append((first if not second or (first and rng.random() < 0.5) else second).pop(0))
    return changed


CHANGES = [
    with_other_times,
    with_other_processes,
    with_another_key,
    with_other_values,
    with_failed_calls,
    with_second_key,
]


def numbered(events: Events) -> History:
    return History([msgspec.structs.replace(event, index=index) for index, event in enumerate(events)])


def response(checker: Checker, recorded: History) -> tuple[Verdict, list[str]]:
    result = check(checker, recorded)
    return result.verdict, sorted(result.details["findings"])


def holds(subject: Subject, change: Any, rng: Random) -> None:
    recorded = numbered(list(subject.draw(rng).events))
    changed = numbered(change(subject, list(recorded.events), rng))
    checker = subject.checker
    if change is with_other_values:
        checker = subject.renamed_checker or checker
    assert response(checker, changed) == response(subject.checker, recorded)


def name_of(one: Any) -> str:
    return one.checker.name if isinstance(one, Subject) else one.__name__


@pytest.mark.parametrize("change", CHANGES, ids=name_of)
@pytest.mark.parametrize("subject", SUBJECTS, ids=name_of)
@sizes("seeds", 8, slow=500)
def test_verdicts_are_unchanged(seeds: int, subject: Subject, change: Any) -> None:
    for seed in range(seeds):
        holds(subject, change, Random(seed))


def tolerates_lost_responses(subject: Subject, rng: Random) -> None:
    """Excludes checkers that only require convergence, where the dropped response may be the one that converged."""
    if subject.checker == SetFull(linearizable=False):
        return
    recorded = numbered(list(subject.draw(rng).events))
    responses = [event.index for event in recorded.events if event.type is EventType.OK]
    if not responses or check(subject.checker, recorded).verdict is Verdict.INVALID:
        return
    events = list(recorded.events)
    index = rng.choice(responses)
    events[index] = msgspec.structs.replace(events[index], type=EventType.INFO, error="timeout")
    assert check(subject.checker, History(events)).verdict is not Verdict.INVALID


@pytest.mark.parametrize("subject", SUBJECTS, ids=name_of)
@sizes("seeds", 15, slow=500)
def test_dropping_a_response_never_creates_an_anomaly(seeds: int, subject: Subject) -> None:
    for seed in range(seeds):
        tolerates_lost_responses(subject, Random(seed))
