"""Similar runs on either side of the conditions of a circumstance."""

import pytest

from raftstorm.results.analysis.cause.circumstances import Circumstance, find_circumstance
from tests.results.cause.short_runs import (
    END,
    FAILOVER,
    STEADY,
    first_and_last,
    hit,
    interval,
    op,
    run,
)
from tests.results.cause.story import isolated

ADD, TWICE = op(1100, "add", 7), op(9000, "read", [7, 7])
WRITE = op(1100, "write", 7, index=5)
SPLIT = {"n1": (0, 3000), "n2": (500, END)}


def circumstance_of(kind, evidence):
    found = find_circumstance(
        kind, first_and_last(evidence), interval(kind, first_and_last(evidence), evidence), evidence
    )
    return found and found.id


@pytest.mark.parametrize(
    ("kind", "events", "leaders", "circumstance"),
    [
        # A cut-off reader explains a stale read, but no loss.
        ("stale-read", [ADD, isolated("n3", 1000, 5000), op(2000, "read", [], "n3")], None, "isolated-node"),
        ("lost", [ADD, isolated("n3", 1000, 5000), op(2000, "read", [], "n3")], None, None),
        ("stale-read", [op(1100, "add", 7, None), isolated("n3", 1000, 5000), op(2000, "read", [], "n3")], None, None),
        (
            "stale-read",
            [op(1100, "add", 7, "n2"), isolated("n1", 1000, 5000), op(2000, "read", [])],
            STEADY,
            "isolated-node",
        ),
        # The crash of the writer counts if it followed the write, and the reader was the leader.
        ("stale-read", [WRITE, hit("kill", 1500, 2000, "n1"), op(9000, "read", 6, "n2")], FAILOVER, "lost-in-crash"),
        ("stale-read", [WRITE, hit("kill", 1500, 2000, "n1"), op(9000, "read", 6, "n3")], FAILOVER, None),
        ("lost", [ADD, hit("kill", 500, 2000, "n2"), op(9000, "read", [], "n2")], None, None),
        # Log indexes show no loss. They show a lag only under one leader.
        ("stale-read", [WRITE, hit("kill", 1500, 2000, "n1"), op(9000, "read", 7, index=4)], None, None),
        ("stale-read", [WRITE, op(2000, "read", 6, "n3", index=4)], STEADY, "lagging-node"),
        ("stale-read", [WRITE, op(2000, "read", 6, "n3", index=4)], None, None),
        ("stale-read", [WRITE, op(2000, "read", 6, "n3", index=4, read="stale")], {"n2": (1500, END)}, None),
        ("stale-read", [WRITE, op(2000, "read", 6, "n3")], STEADY, None),
        ("stale-read", [op(1100, "write", 7), op(2000, "read", 6, "n3", index=4)], STEADY, None),
        # A request was applied twice only if it was sent once.
        ("duplicated", [ADD, TWICE], None, "applied-twice"),
        ("duplicated", [ADD, op(2000, "remove", 7), TWICE], None, "applied-twice"),
        ("duplicated", [ADD, op(2000, "add", 7), TWICE], None, None),
        ("duplicated", [ADD[0], TWICE], None, None),
        ("duplicated", [op(1100, "add", 7, None, outcome="info"), TWICE], None, None),
    ],
)
def test_a_circumstance_needs_all_its_evidence(kind, events, leaders, circumstance):
    assert circumstance_of(kind, run(*events, leaders=leaders)) == circumstance


@pytest.mark.parametrize(
    ("node", "term", "circumstance"), [("n1", 2, "two-leaders"), ("n3", 2, None), ("n3", 1, "two-leaders")]
)
def test_two_leaders_count_if_the_older_served_or_their_terms_are_equal(node, term, circumstance):
    evidence = run(op(2000, "txn", [], node), leaders=SPLIT, terms={"n1": 1, "n2": term})
    assert circumstance_of("G1c", evidence) == circumstance


def test_an_anomaly_without_operations_has_no_circumstance():
    assert find_circumstance("duplicated", [], None, run()) is None


def test_an_operation_that_the_suspect_acknowledged_is_the_most_convincing():
    evidence = run(ADD, op(2000, "add", 8, "n2"), op(3000, "add", 9, outcome="info"))
    assert [Circumstance("", each, [], ["n1", "n2"]).is_direct for each in evidence.operations] == [True, False, False]
