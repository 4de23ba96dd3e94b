"""Late expiry: examples, and a simulated lock server that must be blamed only when its expiry is late."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.invariants import LeaseExpiry
from raftstorm.checkers.verdict import Result

CHECKER = LeaseExpiry(ttl_s=10, limit_s=15)
Call = tuple[float, float, EventType, Any]
"""An acquire's start, end, outcome, and token or error."""


def granted(at_s: float, token: int = 1) -> list[Call]:
    return [(at_s, at_s + 0.1, EventType.OK, token)]


def refused(begin_s: int, end_s: int, *, step: int = 1, takes_s: float = 0.3, error: str = "held") -> list[Call]:
    return [(at_s, at_s + takes_s, EventType.FAIL, error) for at_s in range(begin_s, end_s + 1, step)]


def leads(begin_s: int, end_s: int, node: str = "n1", term: int = 2) -> list[dict[str, Any]]:
    return [{"time": at_s * 10**9, "node": node, "term": term, "role": "leader"} for at_s in range(begin_s, end_s + 1)]


def check(calls: Sequence[Call], statuses: Sequence[dict[str, Any]], fault: str | None = None) -> Result:
    rows: list[tuple[float, dict[str, Any]]] = []
    for process, (begin_s, end_s, outcome, result) in enumerate(calls):
        common = {"process": process, "f": "acquire", "key": "lease0", "value": None}
        response = {"value": result} if outcome is EventType.OK else {"error": result}
        rows += [(begin_s, {**common, "type": EventType.INVOKE}), (end_s, {**common, "type": outcome, **response})]
    for at_s, action in ((12, "begin"), (30, "end")) if fault else ():
        common = {"process": "nemesis", "f": fault, "fault": "f1", "value": {"action": action}}
        rows += [(at_s, {**common, "type": EventType.INVOKE}), (at_s + 0.01, {**common, "type": EventType.OK})]
    rows.sort(key=lambda row: row[0])
    events = [Event(index=index, time=int(at_s * 1e9), **fields) for index, (at_s, fields) in enumerate(rows)]
    return CHECKER.check(Recording(History(events), statuses=statuses), Budget())


STUCK = granted(0) + refused(1, 40)
STABLE = leads(0, 45)


def test_a_lease_that_lasts_40_s_is_reported_with_its_duration() -> None:
    [anomaly] = check(STUCK + granted(41, 2), STABLE).anomalies
    assert (anomaly.kind, anomaly.details) == ("lease-expired-late", {"token": 1, "lasted_s": 39.9})
    assert "still held 39.9 s later, although n1 remained leader" in anomaly.text


@pytest.mark.parametrize(
    ("calls", "statuses", "fault", "late"),
    [
        pytest.param(granted(0) + refused(1, 16), STABLE, None, False, id="within the limit"),
        pytest.param(granted(0) + refused(1, 17), STABLE, None, True, id="beyond the limit"),
        pytest.param(STUCK, STABLE, "clock", True, id="a clock fault is no excuse"),
        pytest.param(STUCK, STABLE, "packets", False, id="other faults are"),
        pytest.param(STUCK, [], None, False, id="no known leader"),
        pytest.param(STUCK, leads(0, 14) + leads(15, 28, term=3) + leads(29, 45, "n2", 4), None, False, id="elections"),
        pytest.param(STUCK, leads(0, 14) + leads(28, 45), None, False, id="a silent leader"),
        pytest.param(STUCK + granted(13.5, 2) + granted(26.5, 3), STABLE, None, False, id="new holders"),
        pytest.param([*STUCK, (5, 39, EventType.OK, 2)], STABLE, None, False, id="a grant with a slow response"),
        pytest.param([*STUCK[:30], (0.5, 3, EventType.INFO, "timeout")], STABLE, None, False, id="an unknown grant"),
        pytest.param([*STUCK, (0.5, 3, EventType.INFO, "timeout")], STABLE, None, True, id="even that expires"),
        pytest.param(granted(0) + refused(1, 40, step=5), STABLE, None, False, id="gaps between refusals"),
        pytest.param(granted(0) + refused(1, 40, takes_s=3), STABLE, None, False, id="slow refusals"),
        pytest.param(granted(0) + refused(1, 40, error="no-leader"), STABLE, None, False, id="other errors"),
    ],
)
def test_examples(calls: list[Call], statuses: list[dict[str, Any]], fault: str | None, late: bool) -> None:
    assert bool(check(calls, statuses, fault).anomalies) == late


def serve(rng: Random, lasts_s: float, lost: float) -> list[Call]:
    """Play overlapping acquires against a server. An indeterminate one takes effect up to 20 s later."""
    requests = []
    for step in range(300):
        begin_s, takes_s = step * 0.4, rng.uniform(0.01, 1)
        unknown = rng.random() < lost
        requests.append(
            (begin_s + (rng.uniform(0, 20) if unknown else takes_s * rng.random()), begin_s, takes_s, unknown)
        )
    calls: list[Call] = []
    expires_s = 0.0
    for token, (applied_s, begin_s, takes_s, unknown) in enumerate(sorted(requests)):
        free = applied_s >= expires_s
        expires_s = applied_s + lasts_s if free else expires_s
        outcome = (
            (EventType.INFO, "timeout") if unknown else (EventType.OK, token) if free else (EventType.FAIL, "held")
        )
        calls.append((begin_s, begin_s + takes_s, *outcome))
    return calls


@pytest.mark.parametrize("seed", range(10))
def test_only_a_late_server_is_blamed(seed: int) -> None:
    rng = Random(seed)
    assert not check(serve(rng, CHECKER.limit_s, lost=rng.choice([0, 0.01, 0.3])), leads(0, 125)).anomalies
    assert check(serve(rng, CHECKER.limit_s + 5, lost=0), leads(0, 125)).anomalies


@pytest.mark.parametrize(("fault", "until_s", "is_warned"), [("kill", 40, True), ("kill", 60, False), (None, 9, False)])
def test_the_result_says_if_faults_left_no_time_to_check(fault: str | None, until_s: int, is_warned: bool) -> None:
    assert ("warnings" in check(STUCK, leads(0, until_s), fault).details) == is_warned


@pytest.mark.parametrize(("lasts_s", "is_warned"), [(CHECKER.ttl_s, False), (CHECKER.limit_s + 5, True)])
def test_leases_that_were_seen_to_expire_in_time_need_no_calm_period(lasts_s: float, is_warned: bool) -> None:
    result = check(serve(Random(1), lasts_s, lost=0), leads(0, 1), "kill")
    assert ("warnings" in result.details) == is_warned
