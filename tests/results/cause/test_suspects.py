"""The nodes that may have served a wrong result, and the leaders at that time."""

from dataclasses import replace

import pytest

from raftstorm.results.analysis.cause.analysis import causes
from raftstorm.results.analysis.cause.disruptions import confirmed_leaders, served_elsewhere, servers_of, successor
from raftstorm.results.analysis.cause.suspects import find_suspects
from tests.results.cause.short_runs import (
    END,
    FAILOVER,
    anomaly,
    hit,
    interval,
    log,
    op,
    run,
    unconfirmed,
)
from tests.results.cause.story import MS, isolated

WRITE, STALE = op(5000, "write", 7), op(9000, "read", 6, "n3")


def periods_of(evidence, operations):
    periods = find_suspects(
        "stale-read", operations, interval("stale-read", operations, evidence)[:2], evidence
    ).periods
    return {node: (begin // MS, end // MS) for node, (begin, end) in periods.items()}


@pytest.mark.parametrize(
    ("faults", "periods"), [([], {"n3": (3000, 9010), "n1": (5000, 5210)}), ([hit("kill", 8000, 9500, "n3")], {})]
)
def test_the_servers_of_the_read_and_the_write_are_suspected_unless_the_reader_was_down(faults, periods):
    evidence = run(WRITE, STALE, *faults)
    assert periods_of(evidence, evidence.operations) == periods


@pytest.mark.parametrize(
    ("earlier", "begin"),
    [
        (op(7000, "read", 7, "n3"), 5000),
        (op(7000, "read", 7, "n2"), 3000),
        (op(7000, "read", None, "n3", outcome="fail"), 3000),
        (op(7000, "write", 8, "n3"), 3000),
    ],
)
def test_a_node_is_suspected_from_two_seconds_before_it_last_showed_the_key(earlier, begin):
    evidence = run(WRITE, earlier, STALE)
    assert periods_of(evidence, evidence.operations[-1:]) == {"n3": (begin, 9010)}


@pytest.mark.parametrize(
    ("events", "nodes"),
    [
        ([op(3300, "read", 6, "n3")], ["n3", "n2"]),
        ([op(3300, "read", 6, "n3", read="stale")], ["n3"]),
        ([op(3300, "read", 6, "n3"), isolated("n3", 1000, 5000)], ["n3"]),
    ],
)
def test_a_leader_that_only_its_log_shows_may_have_served_a_forwarded_read(events, nodes):
    evidence = run(*events, leaders=FAILOVER, logs={"n2": log((3200, "became leader"))})
    assert [*periods_of(evidence, evidence.operations)] == nodes


@pytest.mark.parametrize(
    ("write", "texts"),
    [
        (op(5000, "write", 7, outcome="fail"), ["refused write 7 of r1"]),
        (op(5000, "write", 7, outcome="info"), ["left unanswered write 7 of r1"]),
        (op(5000, "write", None), ["acknowledged delete of r1"]),
        (op(5000, "drain", None, key=None), ["reported the queue empty"]),
        (op(5000, "write", 7, None), []),
        (op(9500, "write", 7), []),
    ],
)
def test_the_response_to_an_earlier_mishandled_operation_precedes_the_failure(write, texts):
    evidence = run(write, STALE)
    mishandled, read = sorted(evidence.operations, key=lambda each: each.f == "read")
    events = find_suspects("wrong", [read], (0, read.done_ns), evidence, mishandled).events
    assert [event.text for event in events] == [*texts, "returned 6 to the read of r1"]


@pytest.mark.parametrize(
    ("time", "node", "faults", "servers"),
    [
        (2000, "n1", [], ["n1"]),
        (2000, "n3", [], ["n3", "n1"]),
        (2950, "n3", [], ["n3", "n1"]),
        (3200, "n3", [], ["n3"]),  # between the polls, either node may have led
        (4000, "n3", [], ["n3", "n2"]),
        (2000, "n3", [hit("kill", 1900, 2400, "n1")], ["n3"]),
        (2000, "n3", [unconfirmed(hit("kill", 1900, 2400, "n1"))], ["n3", "n1"]),
        (2000, "n3", [hit("restart", 1900, 2400, "n1")], ["n3", "n1"]),
    ],
)
def test_a_request_may_be_forwarded_to_the_only_running_leader(time, node, faults, servers):
    evidence = run(op(time, "read", 6, node), *faults, leaders=FAILOVER)
    assert servers_of(evidence.operations[0], evidence) == servers


@pytest.mark.parametrize(("outcome", "expected"), [("ok", True), ("info", False)])
def test_only_a_success_on_a_stopped_node_was_served_elsewhere(outcome, expected):
    evidence = run(hit("kill", 1000, 3000, "n1"), op(2000, "write", 7, outcome=outcome))
    assert served_elsewhere(evidence.operations[0], evidence) is expected


@pytest.mark.parametrize(
    ("time", "role", "nodes"), [(1500, "leader", ["n1"]), (1500, "follower", []), (4000, "leader", [])]
)
def test_a_leader_is_confirmed_by_a_poll_soon_afterwards(time, role, nodes):
    first = {"time": 1000 * MS, "node": "n1", "term": 1, "role": "leader"}
    evidence = replace(run(), statuses=[first, first | {"time": time * MS, "role": role}])
    assert [each.node for each in confirmed_leaders(1200 * MS, evidence)] == nodes


@pytest.mark.parametrize(
    ("old", "begin", "end", "node"), [(0, 0, END, "n2"), (0, 0, 2000, None), (0, 7000, END, "n3"), (1, 0, END, "n3")]
)
def test_the_successor_is_the_first_later_leader_in_a_period(old, begin, end, node):
    evidence = run(leaders={"n1": (0, 3000), "n2": (3500, 5000), "n3": (5500, END)})
    found = successor(evidence.leaderships[old], begin * MS, end * MS, evidence)
    assert (found and found.node) == node


def test_the_events_have_every_operation_of_the_counterexample():
    writes = [op(1000 * number, "write", number) for number in range(1, 7)]
    evidence = run(*writes, op(8000, "write", None), STALE, hit("kill", 8500, 8600, "n3"))
    mentioned, *core = evidence.operations
    [found] = causes([anomaly("stale-read", core, also_told_of=[mentioned.invoked])], evidence)
    assert [event.operation for event in found.events if not event.fault] == [op.invoked for op in evidence.operations]
    assert found.events[-2].fault == "kill@8500"
