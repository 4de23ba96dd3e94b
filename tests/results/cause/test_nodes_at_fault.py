"""Causes that involve lost entries and invalid elections."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.results.analysis.cause.elections import Elections
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.lost_entries import Losses
from tests.results.cause.story import NODES, done, fault, story, was

WRITE = done(100, 120, "write", 51, node="n2", index=9, key="r8")
LEADS = [was(0, "leader", 1, 4), was(390, "leader", 1, 12, durable_index=12, pid=1)]


def back(last: int) -> dict[str, Any]:
    return was(900, "follower", 1, 0, last, event="start", pid=2)


def reported(evidence: Evidence) -> tuple[str, str] | None:
    for found in (Losses(evidence), Elections(evidence)):
        if (why := found.explain(evidence.operations)) is not None:
            return why.rule, why.text
    return None


READ = done(1000, 1010, "read", 50, node="n2", index=8, key="r8")


@pytest.mark.parametrize(
    ("last", "faults", "text"),
    [
        (8, ["kill"], "n2 acknowledged write 51 of r8 at index 9, was stopped at 0.4 s and came back without it"),
        (8, [], "n2 acknowledged write 51 of r8 at index 9, ended at 0.4 s and came back without it"),
        (
            10,
            ["power"],
            "n2 lost power at 0.4 s and came back without 2 entries that had been committed and on its disk",
        ),
        (12, ["kill"], None),
        (8, ["disk", "kill"], None),
        (0, ["replace"], None),
    ],
    ids=["with a write", "by itself", "others", "nothing", "its disk was damaged", "its disk was replaced"],
)
def test_restart_without_durable_entries(last: int, faults: list[str], text: str | None) -> None:
    injected = [fault(kind, 400, 850, f"f{number}", targets=["n2"]) for number, kind in enumerate(faults)]
    evidence = story([WRITE, READ, *injected], {"n2": [*LEADS, back(last)]})
    assert reported(evidence) == (None if text is None else ("entries-are-kept", text))


def test_unsynced_entries_may_be_lost() -> None:
    leads = [LEADS[0], LEADS[1] | {"durable_index": 8}]
    assert reported(story([WRITE, READ], {"n2": [*leads, back(8)]})) is None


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
    [(1, "one-vote-a-term", "and then"), (2, "votes-are-kept", "and when it had started again")],
)
def test_one_vote_for_two_leaders(pid: int, rule: str, then: str) -> None:
    leaders = {"n1": elected("n1", 500, 2, 5, 1), "n4": elected("n4", 700, 2, 5, 1)}
    both = [voted(490, 2, "n1", 5, 1), voted(690, 2, "n4", 5, 1, pid=pid)]
    others = {"n2": [voted(490, 2, "n1", 5, 1)], "n5": [voted(690, 2, "n4", 5, 1)]}
    evidence = story([WRITE, READ], {**leaders, **others, "n3": both})
    assert reported(evidence) == (rule, f"n3 voted for n1 in term 2, {then} for n4 too, so both became leader")


def test_a_leader_without_a_majority() -> None:
    voter = {"n2": [voted(0, 1, None, 3, 1), voted(490, 2, "n1", 3, 1), voted(2000, 2, "n1", 3, 1)]}
    evidence = story([WRITE, READ], {**QUIET, **voter, "n1": elected("n1", 500, 2, 5, 1)})
    text = "n1 led term 2, though of 5 voters only n1 and n2 voted for it"
    assert reported(evidence) == ("elected-by-a-quorum", text)
