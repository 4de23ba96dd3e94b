"""Anomalies of an application, and the faults while their requests were in progress."""

import pytest

from raftstorm.results.analysis.cause.account import event_from_side
from raftstorm.results.analysis.cause.interrupted_requests import follow_request
from tests.results.cause.short_runs import (
    APPLICATION,
    first_and_last,
    hit,
    interval,
    op,
    run,
    text_of,
)

ADD, MISSED = op(1000, "add", 7), op(9000, "read", [])
KILL = hit("kill", 5000, 5500, "n3")


def follow(kind, *events):
    evidence = run(*events, topology=APPLICATION)
    return follow_request(kind, first_and_last(evidence), interval(kind, first_and_last(evidence), evidence), evidence)


@pytest.mark.parametrize(("node", "is_forwarded"), [("n1", True), ("n4", False)])
def test_a_request_is_followed_if_the_role_of_its_node_forwards_it(node, is_forwarded):
    evidence = run(op(1000, "add", 7, node), topology=APPLICATION)
    assert evidence.is_forwarded(evidence.operations[0]) is is_forwarded


@pytest.mark.parametrize(
    ("kind", "events", "outcome"),
    [
        ("lost", [MISSED], ", but no read ever showed it"),
        ("lost", [op(2000, "add", 7), MISSED], ", but no read ever showed it"),
        ("stale-read", [MISSED], ", but a later read did not show it"),
        ("duplicated", [op(9000, "read", [7, 7])], ", and it took effect more than once"),
    ],
)
def test_the_request_its_outcome_and_the_fault_are_stated(kind, events, outcome):
    text = f"add 7 of r1 was acknowledged through n1 at 1.0 s{outcome}. At 5.0 s, n3 was stopped"
    assert text_of(follow(kind, ADD, KILL, *events).claims) == text


@pytest.mark.parametrize(
    ("kind", "meanwhile", "is_blamed"),
    [
        ("lost", [op(3000, "read", [7])], False),
        ("lost", [op(2000, "add", 8), op(3000, "read", [8], read="eventual")], False),
        ("lost", [op(1005, "add", 8), op(3000, "read", [8], read="eventual")], True),
        ("lost", [op(3000, "read", [8], read="eventual")], True),
        ("duplicated", [op(3000, "read", [7, 7])], False),
        ("duplicated", [op(3000, "read", [7, 7], key="r2")], True),
    ],
)
def test_a_fault_counts_until_a_read_shows_that_the_request_was_processed(kind, meanwhile, is_blamed):
    last = MISSED if kind == "lost" else op(9000, "read", [7, 7])
    assert (follow(kind, ADD, *meanwhile, KILL, last) is not None) is is_blamed


@pytest.mark.parametrize(("outcome", "is_blamed"), [("info", True), ("fail", False)])
def test_an_earlier_attempt_counts_unless_it_was_refused(outcome, is_blamed):
    evidence = run(op(1000, "add", 7, outcome=outcome), KILL, op(7000, "add", 7), MISSED)
    operations = evidence.operations[1:]
    assert (
        follow_request("lost", operations, interval("lost", operations, evidence), evidence) is not None
    ) is is_blamed


def test_an_anomaly_without_operations_has_no_request():
    assert follow_request("duplicated", [], None, run(KILL)) is None


@pytest.mark.parametrize(
    ("node", "circumstance"),
    [("n1", "interrupted-request"), ("n2", "concurrent-requests"), ("n4", "interrupted-request")],
)
def test_a_fault_on_another_front_end_has_no_part_in_a_race(node, circumstance):
    assert follow("wrong", op(1000, "write", 1), op(1005, "write", 2), hit("cpu", 500, 2000, node)).id == circumstance


@pytest.mark.parametrize(("servers", "node"), [([], "n2"), (["n1"], "n1")])
def test_a_fault_is_described_from_the_side_of_the_server_or_else_the_sender(servers, node):
    evidence = run(hit("partition", 1000, 2000, cut=["n2->n1"]))
    assert event_from_side(evidence.faults[0], servers, evidence).node == node
