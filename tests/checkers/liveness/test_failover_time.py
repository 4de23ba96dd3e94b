"""Failover time on a three-node cluster led by n1. Times are in seconds."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from raftstorm.checkers.cluster.fault_intervals import FaultInterval
from raftstorm.checkers.events import LOAD, NEMESIS, Event, EventType
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.liveness.failover_time import measure_failovers, summarize_failovers
from raftstorm.checkers.liveness.recovery_time import Recovery, load_pauses
from raftstorm.harness import plugins
from tests.checkers.liveness.test_availability import timed


def polls(at_s: float, term: int, *leaders: str) -> list[dict[str, Any]]:
    return [
        {"time": round(at_s * 1e9), "node": node, "term": term, "role": "leader" if node in leaders else "follower"}
        for node in ("n1", "n2", "n3")
    ]


STATUSES = [*polls(1, 1, "n1"), *polls(2.5, 2, "n2")]
OPERATIONS = [
    (1.99, 2.01, "write", "ok"),  # invoked before the fault
    (2.02, 2.03, "write", "ok"),  # invoked before the fault was confirmed
    (2.20, 2.21, "read", "ok"),
    (2.20, 2.25, "write", "fail:no-leader"),
    (2.40, 2.44, "write", "ok"),
    (2.15, 2.16, "write", "ok"),  # acknowledged by n1; the nodes alternate
    (2.30, 2.90, "write", "ok"),
]


def fault(kind: str, at_s: float = 2.0, **details: Any) -> FaultInterval:
    effects = sorted(plugins.load("fault", kind).effects)
    begin = Event(
        index=0, time=round(at_s * 1e9), process=NEMESIS, type=EventType.INVOKE, f=kind, value=details, effects=effects
    )
    return FaultInterval(
        f"{kind}@{at_s}", kind, begin, replace(begin, type=EventType.OK, time=round((at_s + 0.1) * 1e9))
    )


KILL_LEADER = fault("kill", targets=["n1"])


@pytest.mark.parametrize(
    ("faults", "times_ms"),
    [
        ([KILL_LEADER], [440]),
        ([fault("pause", targets=["n1"])], [440]),
        ([fault("power", targets=["n1"], torn=True)], [340]),
        ([fault("partition", cut=["n1->n2", "n3->n1"])], [440]),
        ([fault("partition", 1.5, cut=["n1->n2"]), fault("partition", cut=["n1->n3"])], [440]),
        ([fault("partition", cut=["n1->n2", "n2->n1"])], []),
        ([fault("kill", targets=["n2"])], []),
        ([fault("kill", targets=["n1", "n2"])], []),
        ([fault("clock", targets=["n1"])], []),
        ([fault("pause", 1.5, targets=["n2"]), KILL_LEADER], []),
        ([fault("membership", 1.5, targets=["n2"]), KILL_LEADER], []),
    ],
)
def test_only_faults_that_remove_the_leader_and_leave_a_quorum_count(
    faults: list[FaultInterval], times_ms: list[int]
) -> None:
    assert [row["failover_ms"] for row in measure_failovers(timed(OPERATIONS).operations, faults, STATUSES)] == times_ms


@pytest.mark.parametrize(("healed_s", "after_healing"), [(2.3, True), (2.6, False)])
def test_an_election_after_the_healing_is_marked(healed_s: float, after_healing: bool) -> None:
    kill = fault("kill", targets=["n1"])
    kill.end = kill.healed = replace(kill.begun, time=round(healed_s * 1e9))
    [row] = measure_failovers(timed(OPERATIONS).operations, [kill], STATUSES)
    assert row.get("after_healing", False) == after_healing


def load(at_s: float, per_second: int) -> Event:
    value = {"per_second": per_second}
    return Event(index=0, time=round(at_s * 1e9), process=NEMESIS, type=EventType.OK, f=LOAD, value=value)


@pytest.mark.parametrize(
    ("changes", "is_measured"),
    [
        ([load(2.3, 0), load(2.4, 50)], False),
        ([load(1, 0), load(2.4, 50)], False),
        ([load(1, 0), load(1.5, 50), load(2.5, 0)], True),
        ([load(2.3, 5)], True),
    ],
)
def test_paused_load_is_not_measured(changes: list[Event], is_measured: bool) -> None:
    failovers = measure_failovers(timed(OPERATIONS).operations, [KILL_LEADER], STATUSES, load_pauses(changes))
    assert [row["failover_ms"] for row in failovers] == ([440] if is_measured else [])
    history = timed([(2.40, 2.44, "write", "ok")], [(1, "f1", "kill", "begin"), (2, "f1", "kill", "end")])
    [row] = Recovery(history.operations, [*history.nemesis, *changes]).rows()
    assert (row["first_write_ms"], row["meanwhile"]) == ((440, []) if is_measured else (None, ["paused load"]))


LOCKS = [{"time": 10**9, "node": f"e{n}", "role": "supporting", "tier": "etcd"} for n in (1, 2, 3)]


@pytest.mark.parametrize(
    ("faults", "times_ms"),
    [
        ([fault("kill", 1.5, targets=["e1"]), fault("pause", 1.6, targets=["e2"]), KILL_LEADER], []),
        ([fault("kill", 1.5, targets=["e1"]), KILL_LEADER], [440]),
        ([fault("partition", cut=["n1->e1", "n1->e2"])], [440]),
        ([fault("kill", targets=["n1", "n3"])], [440]),  # the lock service elects n2
        ([fault("kill", targets=["e1"])], []),
        ([fault("kill", targets=["e1", "e2", "e3"])], []),
    ],
)
def test_each_tier_has_its_own_majority(faults: list[FaultInterval], times_ms: list[int]) -> None:
    rows = measure_failovers(timed(OPERATIONS).operations, faults, [*LOCKS, *STATUSES])
    assert [row["failover_ms"] for row in rows] == times_ms


def test_disturbed_and_unfinished_failovers_are_listed_but_not_summarized() -> None:
    [disturbed] = measure_failovers(
        timed(OPERATIONS).operations, [KILL_LEADER, fault("kill", 2.2, targets=["n2"])], STATUSES
    )
    [unfinished] = measure_failovers(timed(OPERATIONS[:4]).operations, [KILL_LEADER], STATUSES)
    assert (disturbed["meanwhile"], unfinished["failover_ms"]) == (["kill@2.2"], None)
    assert summarize_failovers([disturbed, unfinished]) is None


def times_of_healed_partition(statuses: list[dict[str, Any]]) -> list[float | None]:
    window = fault("partition", cut=["n1->n2", "n1->n3"])
    window.healed = Event(index=0, time=3 * 10**9, process=NEMESIS, type=EventType.OK, f="partition", value=None)
    rows = measure_failovers(timed(OPERATIONS).operations, [window], [*polls(1, statuses[0]["term"], "n1"), *statuses])
    return [row["failover_ms"] for row in rows]


@pytest.mark.parametrize(
    ("statuses", "times_ms"),
    [
        pytest.param([*polls(2.2, 1, "n1"), *polls(2.7, 2, "n2")], [440], id="a new leader"),
        pytest.param([*polls(2.6, 1, "n1"), *polls(3.1, 2, "n2")], [900], id="followers forwarded to the old one"),
        pytest.param([*polls(2.6, 0, "n1"), *polls(3.1, 0, "n1", "n2")], [900], id="two leaders without terms"),
        pytest.param([*polls(2.6, 1, "n1"), *polls(4.9, 1, "n1")], [], id="the leader outlasts the fault"),
        pytest.param([*polls(4.9, 1, "n1"), *polls(9, 2, "n2")], [], id="it is replaced much later"),
        pytest.param([*polls(2.6, 1), *polls(4.9, 1), *polls(6, 2, "n1")], [], id="it is elected again"),
        pytest.param([*polls(2.6, 1), *polls(4.9, 2)], [None], id="nobody is elected"),
    ],
)
def test_only_a_new_leader_ends_a_failover(statuses: list[dict[str, Any]], times_ms: list[int]) -> None:
    assert times_of_healed_partition(statuses) == times_ms


def sharded(at_s: float, **leaders: str) -> list[dict[str, Any]]:
    """Polls of group a on n1 and n2, and of group b on n2 and n3."""
    members = {"n1": "a", "n2": "ab", "n3": "b"}
    roles = {
        node: {group: "leader" if leaders.get(group) == node else "follower" for group in members[node]}
        for node in members
    }
    return [
        {"time": round(at_s * 1e9), "node": node, "groups": {group: {"role": role} for group, role in own.items()}}
        for node, own in roles.items()
    ]


@pytest.mark.parametrize(
    ("writes_to_a", "times_ms"),
    [
        pytest.param([(2.2, 3.2, "write", "info"), (3.3, 3.4, "write", "ok")], [1400], id="its own first write"),
        pytest.param([(2.2, 2.3, "write", "info"), (9.3, 9.4, "write", "ok")], [], id="clients used other groups"),
        pytest.param([], [], id="it has no keys"),
    ],
)
def test_a_group_of_two_fails_over_while_another_serves(writes_to_a: list[Any], times_ms: list[int]) -> None:
    def on_key(key: str, rows: list[Any]) -> list[Operation]:
        events = [replace(event, key=key, node="n2") for event in timed(rows).events]
        return list(History(events).operations)

    operations = [*on_key("x", writes_to_a), *on_key("y", [(2.2, 2.3, "write", "ok"), (2.6, 2.7, "write", "ok")])]
    statuses = [*sharded(1, a="n1", b="n3"), *sharded(2.5, a="n2", b="n3")]
    statuses[0]["keys"] = {"x": "a", "y": "b"}
    rows = measure_failovers(operations, [KILL_LEADER], statuses)
    assert [(row["group"], row["leader"], row["failover_ms"]) for row in rows] == [("a", "n1", ms) for ms in times_ms]


def test_nothing_is_measured_without_a_known_leader_or_writes() -> None:
    assert measure_failovers(timed(OPERATIONS).operations, [KILL_LEADER], [{"node": []}, *STATUSES[1:]]) == []
    assert measure_failovers(timed(OPERATIONS[:3]).operations, [KILL_LEADER], STATUSES) == []
