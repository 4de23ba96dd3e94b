"""Causes that involve premature responses and wrongly executed commands."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from raftstorm.results.analysis.cause.analysis import causes
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.incorrect_responses import (
    acknowledged_before_commit,
    read_behind_client,
    read_index_ahead_of_state,
)
from raftstorm.results.analysis.cause.misapplied_commands import (
    compared_too_early,
    conflicting_retry_responses,
    executed_twice,
    response_of_another_command,
)
from raftstorm.results.storage.run_info import decode_run
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from tests.results.cause.story import done, story, was

RULES = (
    acknowledged_before_commit,
    read_behind_client,
    read_index_ahead_of_state,
    executed_twice,
    conflicting_retry_responses,
    response_of_another_command,
    compared_too_early,
)
WRITE = done(100, 120, "write", 7, index=12)


def reported(evidence: Evidence) -> set[tuple[str, str]]:
    found = [rule(operation, evidence) for rule in RULES for operation in evidence.operations]
    return {(why.rule, why.text) for why in found if why is not None}


def led(commit: int, applied: int) -> dict[str, Any]:
    return {"n1": [was(0, "leader", 1, 9), was(130, "leader", 1, commit, 12, applied=applied)]}


@pytest.mark.parametrize(
    ("commit", "applied", "rule", "did"),
    [
        (11, 11, "answers-wait-for-commit", "acknowledged"),
        (11, 12, "only-committed-is-applied", "applied and acknowledged"),
        (12, 12, None, ""),
    ],
)
def test_response_before_commit(commit: int, applied: int, rule: str | None, did: str) -> None:
    text = f"n1 {did} write 7 of r1, entry 12, though at 0.130 s it knew only {commit} to be committed"
    assert reported(story([WRITE], led(commit, applied))) == (set() if rule is None else {(rule, text)})


def test_commit_index_after_a_restart_is_no_evidence() -> None:
    again = {"n1": [was(0, "leader", 1, 9), was(130, "follower", 1, 0, 12, pid=2, event="start")]}
    assert reported(story([WRITE], again)) == set()


@pytest.mark.parametrize("seen", [9, 12])
def test_a_follower_behind_its_client(seen: int) -> None:
    read = done(200, 210, "read", 6, node="n3", index=9, read="sequential", min_index=seen)
    text = "n3 answered a read from entry 9, though the client had asked for entry 12 or later"
    assert reported(story([read])) == ({("clients-never-go-back", text)} if seen == 12 else set())


def test_an_index_ahead_of_what_was_read() -> None:
    old, later = (done(begin, begin + 9, "read", value, index=12) for begin, value in ((121, 6), (140, 7)))
    text = "n1 answered a read from the state before entry 12, write 7 of r1, and reported that it had applied entry 12"
    assert reported(story([WRITE, old, later])) == {("reads-tell-their-index", text)}
    assert reported(story([WRITE, old])) == set(), "the state itself may be wrong"


def test_a_request_that_took_effect_twice() -> None:
    sends = [done(at, at + 9, "send", 4, index=index, session="c-1") for at, index in ((10, 2), (30, 8))]
    read = done(50, 59, "read", [4, 4], index=9)
    once = "retries-take-effect-once"
    assert reported(story([*sends, read])) == {
        (once, "request 4 of r1 was sent twice and took effect twice, as entries 2 and 8"),
        (once, "request 4 of r1 took effect as entry 2 and, sent again, as entry 8"),
    }
    assert reported(story([sends[0], done(50, 59, "read", [4], index=9)])) == set()


@pytest.mark.parametrize("hash_", ["aa", "bb"])
def test_two_commands_of_one_entry(hash_: str) -> None:
    """Where the nodes' logs differ, both may be right."""
    other = done(130, 150, "write", 9, node="n2", index=12, key="r2")
    nodes = {"n1": [was(160, "follower", 2, 12, hash="aa")], "n2": [was(160, "follower", 2, 12, hash=hash_)]}
    text = "write 7 of r1 and write 9 of r2 were both acknowledged as entry 12, which can only be one of them"
    assert reported(story([WRITE, other], nodes)) == (
        {("answers-are-of-the-own-entry", text)} if hash_ == "aa" else set()
    )


def test_a_refusal_without_an_entry() -> None:
    refused = done(130, 150, "cas", [5, 6], index=12, key="r2", actual=4)
    nodes = {"n1": [was(160, "follower", 2, 12, hash="aa")]}
    text = (
        "compare-and-set 5→6 of r2 was answered without an entry of its own: entry 12, which it named, is write 7 of r1"
    )
    assert reported(story([WRITE, refused], nodes)) == {("the-log-decides", text)}


@pytest.mark.parametrize("term", [1, 2])
def test_comparison_evaluated_out_of_log_order(term: int) -> None:
    """Under another leader, the first write may not have been in the log."""
    cas = done(200, 220, "cas", [3, 8], index=13)
    trace = {"n1": [was(0, "leader", 1, 9), was(190, "leader", term, 12), was(230, "leader", term, 13)]}
    text = "n1 let compare-and-set 3→8 of r1 match at entry 13, though write 7 of r1 had replaced that at entry 12"
    assert reported(story([WRITE, cas], trace)) == ({("the-log-decides", text)} if term == 1 else set())


@pytest.mark.parametrize("at_least_once", [False, True])
def test_a_duplicate_is_no_cause_where_it_is_allowed(at_least_once: bool) -> None:
    evidence = story(
        [*(done(at, at + 9, "send", 4, index=at) for at in (10, 30)), done(50, 59, "read", [4, 4], index=30)]
    )
    evidence = replace(evidence, info=decode_run({**evidence.info.content, "system": {"at_least_once": at_least_once}}))
    found = causes([StoredAnomaly("lost", "5 is missing", operations=[4])], evidence)
    assert any("took effect twice" in each.text for each in found) != at_least_once
