"""Causes of stale linearizable and lease reads."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.stale_reads import deposed_leader, new_leader
from raftstorm.results.analysis.cause.verdict_json import with_causes
from tests.results.cause.short_runs import hit
from tests.results.cause.story import done, isolated, story, was

WRITE = done(100, 120, "write", 7, node="n2", index=12, process=1)
READ = done(200, 210, "read", 6, node="n1", index=9, process=2)
OLD = [was(0, "leader", 4, 9), was(300, "leader", 4, 9)]
NEW = [was(0, "follower", 4, 9, leader="n1"), was(80, "leader", 5, 11), was(300, "leader", 5, 12, event="interval")]


def output(rule: Any, evidence: Evidence) -> tuple[str, str] | None:
    found = [rule(operation, evidence) for operation in evidence.operations]
    reported = [cause for cause in found if cause is not None]
    assert len(reported) < 2, "only the read can be reported"
    return (reported[0].rule, reported[0].text) if reported else None


def test_deposed_leader_cause_names_both_terms() -> None:
    evidence = story([WRITE, READ, isolated("n1", 40, None)], {"n1": OLD, "n2": NEW})
    text = "n1, while it was cut off from the majority (since 0.1 s), "
    text += "still answered as the leader of term 4 while n2 led term 5"
    assert output(deposed_leader, evidence) == ("reads-are-confirmed", text)


def test_healed_partition_is_not_mentioned() -> None:
    evidence = story([WRITE, READ, isolated("n1", 40, 150)], {"n1": OLD, "n2": NEW})
    reported = output(deposed_leader, evidence)
    assert reported is not None
    assert reported[1].startswith("n1 still answered as")


def test_follower_read_is_attributed_to_its_leader() -> None:
    follower_read = done(200, 210, "read", 6, node="n3", index=9, process=2)
    evidence = story([WRITE, follower_read], {"n1": OLD, "n2": NEW, "n3": [was(0, "follower", 4, 9, leader="n1")]})
    text = "n1 still let n3 answer a read as the leader of term 4 while n2 led term 5"
    assert output(deposed_leader, evidence) == ("reads-are-confirmed", text)


def test_lease_read_violates_the_lease_invariant() -> None:
    evidence = story([WRITE, done(200, 210, "read", 6, index=9, read="lease")], {"n1": OLD, "n2": NEW})
    text = "n1 still answered by its lease as the leader of term 4 while n2 led term 5"
    assert output(deposed_leader, evidence) == ("leases-end-in-time", text)


@pytest.mark.parametrize(("begin", "end", "is_named"), [(50, None, True), (50, 150, True), (10, 30, False)])
def test_a_lease_read_names_the_clock_fault_that_overlaps_it(begin: int, end: int | None, is_named: bool) -> None:
    clock = hit("clock", begin, end, "n1")
    evidence = story([WRITE, done(200, 210, "read", 6, index=9, read="lease"), clock], {"n1": OLD, "n2": NEW})
    reported = output(deposed_leader, evidence)
    assert reported is not None
    assert ("clock" in reported[1]) == is_named


def test_an_invariant_that_a_cause_names_is_not_said_to_have_held() -> None:
    evidence = story([WRITE, done(200, 210, "read", 6, index=9, read="lease")], {"n1": OLD, "n2": NEW})
    anomaly = {"kind": "stale-read", "text": "stale", "operations": [each.invoked for each in evidence.operations]}
    promises = [{"name": name, "outcome": "held"} for name in ("raft-invariants", "no-crashes")]
    verdict = with_causes({"verdict": "invalid", "anomalies": [anomaly], "promises": promises}, evidence)
    assert [each["outcome"] for each in verdict["promises"]] == ["violated", "held"]


ELECTED = [was(0, "follower", 4, 9, 12, leader="n2"), was(150, "leader", 5, 9, 12), was(230, "leader", 5, 13)]
BEFORE = [was(0, "leader", 4, 9), was(110, "leader", 4, 12), was(130, "leader", 4, 12)]


def test_a_new_leader_may_not_know_what_is_committed() -> None:
    evidence = story([WRITE, READ], {"n1": [each | {"last_index": 12} for each in ELECTED], "n2": BEFORE})
    assert output(deposed_leader, evidence) is None
    text = "n1 answered a read 60 ms after it was elected, before it knew 3 entries that had been committed"
    assert output(new_leader, evidence) == ("reads-wait-for-a-commit", text)


def test_a_leader_that_lacks_committed_entries_is_left_to_the_trace_checkers() -> None:
    elected = [ELECTED[0] | {"last_index": 9}, ELECTED[1] | {"last_index": 9}, ELECTED[2]]
    assert output(new_leader, story([WRITE, READ], {"n1": elected, "n2": BEFORE})) is None


@pytest.mark.parametrize("unasked", [0, 3])
def test_trace_shows_unconfirmed_reads(unasked: int) -> None:
    elected = [*ELECTED[:2], ELECTED[2] | {"reads": {"nothing": unasked}}]
    reported = output(new_leader, story([WRITE, READ], {"n1": elected, "n2": BEFORE}))
    text = "n1 answered a read 60 ms after it was elected, without asking anybody and before it knew 3 entries that"
    assert reported is not None
    assert (reported[0] == "reads-are-confirmed", reported[1].startswith(text)) == (unasked > 0, unasked > 0)


@pytest.mark.parametrize(
    "traces",
    [
        {},
        {"n2": BEFORE},
        {"n1": [*ELECTED[:2], was(190, "leader", 5, 13), ELECTED[2]], "n2": BEFORE},
        {"n1": [was(0, "follower", 4, 9, leader="n2"), was(205, "leader", 5, 9)], "n2": BEFORE},
    ],
    ids=["no traces", "not of the node that answered", "it knew by then", "two leaders can have vouched for it"],
)
def test_no_cause_without_conclusive_traces(traces: dict[str, Any]) -> None:
    evidence = story([WRITE, READ], traces)
    assert (output(deposed_leader, evidence), output(new_leader, evidence)) == (None, None)


def test_fresh_read_has_no_cause() -> None:
    evidence = story([WRITE, done(90, 210, "read", 6, index=9, process=2)], {"n1": OLD, "n2": NEW})
    assert output(deposed_leader, evidence) is None


def poll(time: int, node: str, role: str, term: int, leader: str | None) -> dict[str, Any]:
    return {"time": time * 1_000_000, "node": node, "role": role, "term": term, "leader": leader, "commit": 12}


@pytest.mark.parametrize("term", [4, 5])
def test_polled_statuses_can_prove_leadership(term: int) -> None:
    """As of etcd, which writes no traces."""
    old = [poll(50, "n1", "leader", 4, "n1"), poll(400, "n1", "leader" if term == 4 else "follower", term, None)]
    new = [poll(150, "n2", "leader", 5, "n2"), poll(450, "n2", "leader", 5, "n2")]
    evidence = replace(story([WRITE, READ]), statuses=[*old, *new])
    text = "n1 still answered as the leader of term 4 while n2 led term 5"
    assert output(deposed_leader, evidence) == (("reads-are-confirmed", text) if term == 4 else None)
