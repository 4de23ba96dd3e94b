"""Tests the lock checker on examples, and against every order of the operations in simulated histories."""

from __future__ import annotations

from random import Random
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.invariants import FencedLocks
from raftstorm.checkers.verdict import Verdict
from tests.checkers.invariants.brute_force import has_order
from tests.checkers.invariants.histories import (
    Call,
    Failed,
    call,
    check,
    completed,
    fail,
    history,
    kinds,
    lost,
    ok,
    simulate,
)
from tests.seeded_random import randoms

NOT_HELD = ["holder-told-not-held", "two-holders"]


def acquire(process: int, token: int | None = None) -> Any:
    return completed(process, "acquire", response=token)


def release(process: int, token: int | None = None) -> Any:
    return completed(process, "release", token)


def use(process: int, token: int) -> Any:
    return completed(process, "use", token)


@pytest.mark.parametrize(
    ("steps", "plain", "lease"),
    [
        ([acquire(0, 1), release(0, 1), acquire(1, 2), release(1, 2)], [], []),
        ([acquire(0), release(0), acquire(1), release(1), acquire(0)], [], []),
        # Two at once; the second release shows that the first still considered itself the holder.
        ([acquire(0, 1), acquire(1, 2)], ["two-holders"], []),
        ([acquire(0), acquire(1)], ["two-holders"], []),
        (
            [acquire(0, 1), acquire(1, 2), release(1, 2), release(0, 1)],
            ["stale-token-accepted", "two-holders"],
            ["stale-token-accepted"],
        ),
        (
            [acquire(0, 1), acquire(1, 2), call(0, "release", 1), fail(0, "not-held"), release(1, 2)],
            ["holder-told-not-held", "two-holders"],
            [],
        ),
        ([acquire(0), acquire(0)], ["two-holders"], []),
        # From the release's invocation on, nothing is certain; also if it got no response.
        ([acquire(0, 1), call(0, "release", 1), acquire(1, 2), ok(0)], [], []),
        ([acquire(0, 1), lost(0, "release", 1), acquire(1, 2)], [], []),
        ([acquire(0), lost(0, "release"), acquire(1)], [], []),
        ([acquire(0, 1), call(0, "release", 1), fail(0), acquire(1, 2)], ["two-holders"], []),
        # A hold starts only with the response to the acquire.
        ([call(0, "acquire"), acquire(1, 1), release(1, 1), ok(0, 2)], [], []),
        (
            [acquire(0, 1), release(0, 1), call(1, "acquire"), call(2, "acquire"), ok(1, 2), ok(2, 3)],
            ["two-holders"],
            [],
        ),
        ([call(0, "acquire"), fail(0, "held"), acquire(1, 1)], [], []),
        ([lost(0, "acquire"), acquire(1, 1)], [], []),
        # Tokens.
        ([acquire(0, 2), release(0, 2), acquire(1, 1)], ["token-went-back"], ["token-went-back"]),
        ([acquire(0, 2), release(0, 2), acquire(1, 2)], ["token-used-twice"], ["token-used-twice"]),
        (
            [acquire(0, 1), lost(0, "release", 1), call(1, "acquire"), acquire(2, 3), lost(2, "release", 3), ok(1, 2)],
            [],
            [],
        ),
        ([acquire(0, 1), release(0, 1), release(0, 1)], ["released-twice"], ["released-twice"]),
        ([acquire(0, 1), release(0, 1), call(0, "release", 1), fail(0, "not-held")], [], []),
        ([acquire(0, 1), release(1, 7)], ["released-without-holding"], ["released-without-holding"]),
        ([acquire(0), release(1)], ["released-without-holding"], ["released-without-holding"]),
        ([lost(0, "acquire"), release(5, 7), acquire(1, 8)], [], []),
        (
            [acquire(0, 1), acquire(1, 2), release(0, 1)],
            ["stale-token-accepted", "two-holders"],
            ["stale-token-accepted"],
        ),
        # The guarded resource has or has not seen a greater token.
        ([acquire(0, 1), acquire(1, 2), use(0, 1), use(1, 2)], ["two-holders"], []),
        (
            [acquire(0, 1), acquire(1, 2), use(1, 2), use(0, 1)],
            ["stale-token-accepted", "two-holders"],
            ["stale-token-accepted"],
        ),
        ([acquire(0, 1), acquire(1, 2), use(1, 2), call(0, "use", 1), fail(0, "stale-token")], ["two-holders"], []),
    ],
)
def test_examples(steps: Any, plain: list[str], lease: list[str]) -> None:
    recorded = history(*steps)
    assert kinds(check(FencedLocks(), recorded)) == plain
    assert kinds(check(FencedLocks(lease=True), recorded)) == lease


@pytest.mark.parametrize(
    ("steps", "released_on_crash"),
    [
        # An operation of unknown outcome is the process's last: the lock ends with it.
        ([acquire(0, 1), lost(0, "acquire"), acquire(1, 2)], []),
        ([acquire(0, 1), acquire(1, 2), lost(0, "acquire")], ["two-holders"]),
        ([acquire(0, 1), call(0, "acquire"), acquire(1, 2)], ["two-holders"]),
        ([acquire(0, 1), lost(2, "acquire"), acquire(1, 2)], ["two-holders"]),
        ([acquire(0, 1), release(0, 1), acquire(1, 2)], []),
        ([acquire(0, 1), acquire(1, 2), call(0, "release", 1), fail(0, "not-held")], NOT_HELD),
    ],
)
def test_locks_released_on_crash(steps: Any, released_on_crash: list[str]) -> None:
    assert kinds(check(FencedLocks(released_on_crash=True), history(*steps))) == released_on_crash


def test_each_key_is_a_lock_of_its_own() -> None:
    steps = [completed(0, "acquire", response=1, key="x"), completed(1, "acquire", response=1, key="y")]
    assert check(FencedLocks(), history(*steps)).verdict is Verdict.VALID


def test_a_lock_that_was_never_acquired_is_unknown() -> None:
    assert check(FencedLocks(), history(call(0, "acquire"), fail(0, "held"))).verdict is Verdict.UNKNOWN


def test_anomaly_text() -> None:
    recorded = history(acquire(0, 1), acquire(1, 2), release(0, 1))
    result = check(FencedLocks(), recorded)
    assert [(anomaly.text, anomaly.operations) for anomaly in result.anomalies] == [
        (
            "process 0 held the lock with the token 1 from 0.001 s until its release at 0.004 s, and process 1 "
            "acquired it with the token 2 at 0.003 s",
            [0, 2],
        ),
        (
            "the token 2 was issued to process 1 at 0.003 s, and process 0 had its release with the token 1 "
            "accepted at 0.005 s",
            [2, 4],
        ),
    ]
    assert check(FencedLocks(lease=True), recorded).details["longest_overlap_ms"] == 1.0


class Lock:
    """A lock that sometimes expires if `lease` is set, and issues tokens if `fenced` is."""

    def __init__(self, lease: bool, fenced: bool) -> None:
        self.lease, self.fenced = lease, fenced
        self.last, self.holder = 0, None
        self.known: dict[int, int | None] = {}

    def propose(self, rng: Random, process: int) -> Call:
        self.expire = self.lease and rng.random() < 0.2
        if process in self.known and rng.random() < 0.8:
            token = self.known.pop(process)
            return call(process, "release", token if self.fenced else None)
        return call(process, "acquire")

    def apply(self, one: Call) -> Any:
        if self.expire:
            self.holder = None
        if one.f == "acquire":
            if self.holder is not None:
                raise Failed("held")
            self.last += 1
            self.holder = (one.process, self.last)
            self.known[one.process] = self.last
            return self.last if self.fenced else None
        if self.holder is None or self.holder[1 if self.fenced else 0] != (one.value if self.fenced else one.process):
            raise Failed("not-held")
        self.holder = None
        return None


def corrupt(recorded: History, rng: Random, fenced: bool) -> History:
    """Turns a rejected acquire or release into a success, or changes a token."""
    events = list(recorded.events)
    positions = [e.index for e in events if e.type is EventType.FAIL or (e.f == "acquire" and e.type is EventType.OK)]
    if not positions:
        return recorded
    index = rng.choice(positions)
    old = events[index]
    token = rng.randrange(1, 6) if fenced and old.f == "acquire" and rng.random() < 0.8 else old.value
    events[index] = msgspec.structs.replace(old, type=EventType.OK, value=token, error=None)
    return History(events)


def is_linearizable(recorded: History, lease: bool) -> bool:
    """Returns True if some order explains every response. The state is the owner ("?" if unknown) and the highest
    token."""

    def apply(state: Any, op: Operation) -> tuple[bool, Any]:
        owner, greatest = state
        known = op.outcome is EventType.OK
        name = op.value if op.value is not None else f"process {op.process}"
        if op.f == "acquire":
            free = owner is None or lease
            if not known:
                return free, ("?", greatest)
            grows = op.value is None or op.value > greatest
            return free and grows, (name, greatest if op.value is None else op.value)
        may = owner == name or (owner == "?" and (op.value is None or op.value > greatest))
        return may, (None, max(greatest, op.value or 0))

    return has_order([op for op in recorded.operations if op.outcome is not EventType.FAIL], (None, 0), apply)


def against_every_order(rng: Random) -> None:
    """Checks that every reported anomaly is real. The checker is not complete, since it ignores rejected acquires."""
    lease, fenced = rng.random() < 0.5, rng.random() < 0.7
    played = simulate(lambda: Lock(lease, fenced), rng, steps=rng.randrange(40))
    checker = FencedLocks(lease=lease)
    assert check(checker, played).verdict is not Verdict.INVALID
    assert is_linearizable(played, lease)
    mutated = corrupt(played, rng, fenced)
    assert check(checker, mutated).verdict is not Verdict.INVALID or not is_linearizable(mutated, lease)


@settings(max_examples=100)
@given(randoms)
def test_against_every_order(rng: Random) -> None:
    against_every_order(rng)
