"""Causes that involve lost entries and invalid elections."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.history import History
from raftstorm.checkers.raft.durability import lost_entries
from raftstorm.checkers.raft.elections import term_and_vote_violations, two_leaders
from raftstorm.checkers.raft.trace_lines import trace_lines
from raftstorm.checkers.verdict import Anomaly
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.verdict_json import find_causes
from raftstorm.results.storage.claims import Cause
from raftstorm.results.storage.stored_verdict import decode_verdict
from tests.results.cause.story import NODES, done, story, was

WRITE = done(100, 120, "write", 51, node="n2", index=9, key="r8")
READ = done(1000, 1010, "read", 50, node="n2", index=8, key="r8")


def causes_of(evidence: Evidence, *found: Anomaly) -> list[Cause]:
    stale = {"kind": "stale-read", "operations": [each.invoked for each in evidence.operations]}
    return find_causes(
        decode_verdict({"verdict": "invalid", "anomalies": [stale, *msgspec.to_builtins(found)]}), evidence
    )


def reported(evidence: Evidence, *found: Anomaly) -> tuple[str, str] | None:
    [why] = causes_of(evidence, *found)
    return (why.rule, why.text) if why.rule else None


def test_a_loss_in_a_trace_explains_what_clients_saw() -> None:
    leads = [was(0, "leader", 1, 4), was(390, "leader", 1, 12, durable_index=12)]
    traces = {"n2": [*leads, was(900, "follower", 1, 0, 8, event="start", pid=2)]}
    [loss] = lost_entries(trace_lines(Recording(History([]), traces)))
    assert reported(story([WRITE, READ], traces), loss) == ("entries-are-kept", loss.text)


def voted(time: int, term: int, vote: str | None, last: int, last_term: int, **more: Any) -> dict[str, Any]:
    return was(time, "follower", term, 0, last, vote=vote, last_term=last_term, **more)


def elected(node: str, time: int, term: int, last: int, last_term: int, **more: Any) -> list[dict[str, Any]]:
    campaigned = was(time - 20, "candidate", term, 0, last, vote=node, last_term=last_term, voters=NODES, **more)
    won = was(time, "leader", term, 0, last + 1, vote=node, last_term=term, voters=NODES, **more)
    return [campaigned, won, won | {"mono": won["mono"] + 10**9}]


QUIET = {name: [voted(0, 1, None, 3, 1), voted(2000, 1, None, 3, 1)] for name in NODES}


def test_a_vote_for_a_log_that_is_behind() -> None:
    voters = {name: [voted(0, 1, None, 7, 1), voted(490, 2, "n1", 7, 1)] for name in ("n2", "n3")}
    evidence = story([WRITE, READ], {**QUIET, **voters, "n1": elected("n1", 500, 2, 5, 1)})
    text = (
        "n2 voted for n1 in term 2, though its own log went up to entry 7 of term 1 and n1's only up to entry 5 of "
        "term 1, and n1 was elected"
    )
    assert reported(evidence) == ("voters-compare-logs", text)


@pytest.mark.parametrize("better", [(5, 1), (4, 1), (9, 0)], ids=["the same", "shorter", "longer, of an older term"])
def test_a_vote_for_a_log_that_is_not_behind(better: tuple[int, int]) -> None:
    voters = {name: [voted(0, 1, None, *better), voted(490, 2, "n1", *better)] for name in ("n2", "n3")}
    assert reported(story([WRITE, READ], {**QUIET, **voters, "n1": elected("n1", 500, 2, 5, 1)})) is None


@pytest.mark.parametrize(
    ("pid", "rule", "then"),
    [
        (1, "one-vote-a-term", "and then for n4 in term 2"),
        (2, "votes-are-kept", "in term 2, and when it had started again for n4 too, so both became leader"),
    ],
)
def test_one_vote_for_two_leaders(pid: int, rule: str, then: str) -> None:
    leaders = {"n1": elected("n1", 500, 2, 5, 1), "n4": elected("n4", 700, 2, 5, 1)}
    both = [voted(490, 2, "n1", 5, 1), voted(690, 2, "n4", 5, 1, pid=pid)]
    others = {"n2": [voted(490, 2, "n1", 5, 1)], "n5": [voted(690, 2, "n4", 5, 1)]}
    traces = {**leaders, **others, "n3": both}
    lines = trace_lines(Recording(History([]), traces))
    found = [*two_leaders(lines), *term_and_vote_violations(lines)]
    causes = {each.rule: each.text for each in causes_of(story([WRITE, READ], traces), *found)}
    assert causes[rule].startswith(f"n3 voted for n1 {then}")
    assert causes.keys() <= {rule, "one-leader-a-term"}


def test_a_leader_without_a_majority() -> None:
    voter = {"n2": [voted(0, 1, None, 3, 1), voted(490, 2, "n1", 3, 1), voted(2000, 2, "n1", 3, 1)]}
    evidence = story([WRITE, READ], {**QUIET, **voter, "n1": elected("n1", 500, 2, 5, 1)})
    text = "n1 led term 2, though of 5 voters only n1 and n2 voted for it"
    assert reported(evidence) == ("elected-by-a-quorum", text)
