"""Causes that come from the history, faults and status polls alone."""

from __future__ import annotations

from dataclasses import replace

import msgspec
import pytest

from raftstorm.checkers.events import FINAL_RESTART, NEMESIS, Event, EventType
from raftstorm.results.analysis.cause.verdict_json import find_causes, with_causes
from raftstorm.results.analysis.likeness import (
    may_be_same,
)
from raftstorm.results.analysis.same_failure import failure_groups
from raftstorm.results.model.isolation import find_isolation
from raftstorm.results.storage.run_info import RunInfo, decode_run
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.summary import summary
from tests.results.cause.story import MS, NODES, done, fault, isolated, story

STEADY = {"n1": (0, 99_000)}
FAILOVER = {"n1": (0, 3000), "n2": (3500, 99_000)}
ADD = done(1100, 1110, "add", 7, index=None)
MISSED = done(9000, 9010, "read", [], node="n2", index=None)
WRITE = done(1100, 1110, "write", 7, index=None)
STALE = done(2000, 2010, "read", 6, node="n3", index=None)


def run_with(events, leaders):
    """Builds a run whose nodes, which have no terms, are polled twice a second."""
    polls = [
        {"time": time * MS, "node": node, "term": 0, "role": "leader" if begin <= time <= end else "replica"}
        for time in range(0, 10_000, 500)
        for node in NODES
        for begin, end in [leaders.get(node, (-1, -1))]
    ]
    return replace(story(events), statuses=polls)


def verdict_of(evidence, *anomalies):
    invoked = [operation.invoked for operation in evidence.operations]
    listed = [
        {"kind": kind, "text": f"{kind} {chosen}", "checker": "c", "operations": [invoked[each] for each in chosen]}
        for kind, chosen in anomalies
    ]
    return {"verdict": "invalid", "anomalies": listed}


def with_effects(events, *effects):
    return [msgspec.structs.replace(event, effects=list(effects)) for event in events]


def hit(kind, begin, end, *nodes):
    return fault(kind, begin, end, targets=list(nodes))


UPGRADE = with_effects(hit("own", 1500, 2000, "n1"), "stops-process", "changes-version")
TIMED_OUT = [ADD[0], msgspec.structs.replace(ADD[1], type=EventType.INFO, error="timeout")]
TWICE = done(9000, 9010, "read", [7, 7], index=None)
RESTART = [
    Event(index=0, time=8000 * MS, process=NEMESIS, type=EventType.OK, f=FINAL_RESTART, value={"targets": NODES})
]
CAUGHT_UP = done(2100, 2110, "read", 7, node="n3", index=None)
SURVIVED = done(6000, 6010, "read", [7], node="n2", index=None)
CASES = [
    ("lost", [ADD, MISSED, isolated("n1", 1000, 5000)], FAILOVER, "deposed-leader", "n2 was first seen as leader"),
    ("lost", [ADD, MISSED, isolated("n1", 1095, 5000)], FAILOVER, "deposed-leader", "around the time it was cut"),
    ("lost", [ADD, MISSED, hit("pause", 1200, 5000, "n1")], FAILOVER, "deposed-leader", "110 ms before it was paused"),
    ("lost", [ADD, MISSED], {"n1": (0, 3000), "n2": (500, 99_000)}, "deposed-leader", "n2 was already leader"),
    ("G1c", [ADD, MISSED], {"n1": (0, 3000), "n2": (500, 99_000)}, "two-leaders", "n1 and n2 each reported"),
    ("lost", [ADD, MISSED, hit("kill", 1500, 2000, "n1")], FAILOVER, "lost-in-crash", "before n1 was stopped"),
    ("lost", [ADD, MISSED, hit("power", 1500, 2000, "n1", "n2")], STEADY, "lost-in-power-loss", "and n2 lost power"),
    ("lost", [ADD, MISSED, UPGRADE], STEADY, "lost-in-upgrade", "n1 changed its version"),
    ("lost", [ADD, MISSED, RESTART], STEADY, "lost-in-crash", "the final restart"),
    ("stale-read", [WRITE, STALE, isolated("n3", 1000, 5000)], STEADY, "isolated-node", "n3 served the read at 2.0 s"),
    ("stale-read", [WRITE, STALE, hit("pause", 1000, 1900, "n3")], STEADY, "paused-node", "90 ms after it resumed"),
    ("stale-read", [WRITE, STALE, hit("pause", 1000, 2005, "n3")], STEADY, "paused-node", "around the time it resumed"),
    ("stale-read", [WRITE, STALE, hit("kill", 1000, 1900, "n3")], STEADY, "restarted-node", "after it restarted"),
    ("stale-read", [WRITE, STALE, CAUGHT_UP], STEADY, "lagging-node", "showed it 100 ms later. No fault was active"),
    ("duplicated", [TIMED_OUT, TWICE], STEADY, "applied-twice-after-timeout", "no definite response through n1"),
    ("duplicated", [ADD, TWICE, hit("kill", 1500, 2000, "n1")], STEADY, "applied-twice-after-crash", "n1 was stopped"),
    # Faults that merely coincide explain nothing, but they are never denied.
    ("lost", [ADD, MISSED], STEADY, "", "not known: no fault had been injected"),
    (
        "lost",
        [ADD, MISSED, hit("kill", 100, 200, "n1")],
        STEADY,
        "",
        "At 0.1 s, n1 was stopped",
    ),
    ("lost", [ADD, MISSED, hit("kill", 1000, 2000, "n4")], STEADY, "", "At 1.0 s, n4 was stopped"),
    ("lost", [ADD, MISSED, isolated("n1", 1000, 5000)], STEADY, "", "At 1.0 s, n1 was cut off"),
    ("lost-element", [ADD, MISSED, hit("kill", 8000, 8500, "n2")], STEADY, "", "n2 was stopped"),
    ("stale-read", [WRITE, STALE, hit("kill", 1500, 5000, "n1")], STEADY, "", "At 1.5 s, n1 was stopped"),
]


@pytest.mark.parametrize(("kind", "events", "leaders", "circumstance", "words"), CASES)
def test_circumstances(kind, events, leaders, circumstance, words):
    if kind == "G1c":
        events = [done(1100, 1110, "txn", [], index=None), MISSED]
    evidence = run_with(events, leaders)
    [cause] = find_causes(decode_verdict(verdict_of(evidence, (kind, [0, 1]))), evidence)
    assert (cause.rule, cause.circumstance) == ("", circumstance), cause.text
    assert words in cause.text


def test_a_failover_that_the_write_survived_is_not_its_cause():
    evidence = run_with([ADD, SURVIVED, MISSED, isolated("n1", 1000, 5000)], FAILOVER)
    assert not find_causes(decode_verdict(verdict_of(evidence, ("lost", [0, 2]))), evidence)[0].is_known


def test_a_partition_that_the_leader_survived_did_not_depose_it():
    evidence = run_with([ADD, SURVIVED, MISSED, isolated("n1", 1000, 2000)], {"n1": (0, 7000), "n2": (8000, 99_000)})
    assert not find_causes(decode_verdict(verdict_of(evidence, ("lost", [0, 2]))), evidence)[0].is_known


def test_a_final_restart_that_the_cause_cites_is_among_the_events():
    evidence = run_with([ADD, MISSED, RESTART], STEADY)
    [cause] = find_causes(decode_verdict(verdict_of(evidence, ("lost", [0, 1]))), evidence)
    assert any("the final restart" in event.text for event in cause.account)


def test_the_fault_that_left_two_leaders_comes_before_what_they_served_later():
    write = done(1100, 1110, "write", 7, node="n2", index=None)
    stale = [done(time, time + 10, "read", 6, index=None) for time in (2000, 7000, 8000)]
    evidence = run_with([write, *stale, hit("pause", 600, 1900, "n1")], {"n1": (0, 99_000), "n2": (1000, 99_000)})
    causes = find_causes(
        decode_verdict(verdict_of(evidence, *(("stale-read", [0, read]) for read in (1, 2, 3)))), evidence
    )
    assert [cause.circumstance for cause in causes] == ["paused-node", "two-leaders"]


def test_two_leaders_that_the_write_survived_are_not_its_cause():
    evidence = run_with([ADD, SURVIVED, MISSED], {"n1": (0, 3000), "n2": (500, 99_000)})
    assert not find_causes(decode_verdict(verdict_of(evidence, ("lost", [0, 2]))), evidence)[0].is_known


def test_a_node_that_only_forwarded_is_not_said_to_acknowledge():
    evidence = run_with(
        [done(1100, 1110, "add", 7, node="n3", index=None), MISSED, isolated("n1", 1000, 5000)], FAILOVER
    )
    [cause] = find_causes(decode_verdict(verdict_of(evidence, ("lost", [0, 1]))), evidence)
    assert cause.text.startswith("add 7 of r1 was acknowledged through n3 at 1.1 s under the leader n1, while it")


def test_one_circumstance_is_one_failure_that_matches_its_old_signatures():
    others = [done(time, time + 10, "add", time, index=None) for time in (1500, 2500)]
    later = done(9500, 9510, "read", [], node="n2", index=None)
    evidence = run_with([ADD, *others, MISSED, later, isolated("n1", 1000, 5000)], FAILOVER)
    stamps = [("20", "primary pinged 3 peers"), ("21", "primary pinged 0 peers"), ("25", "Starting rollback")]
    log = "\n".join(f"9:M 14 Nov 2023 22:13:{second}.000 * {text}" for second, text in stamps)
    log += "\n9:M 14 Nov 2023 22:13:29.300 * primary pinged 4 peers"
    evidence = replace(
        evidence, info=decode_run({**evidence.info.content, "wall_base_ns": 1_700_000_000 * 10**9}), logs={"n1": log}
    )
    before = verdict_of(evidence, ("not-linearizable", [1, 4]), ("lost", [0, 3]))
    after = with_causes(before, evidence)
    [group], old = failure_groups(RunInfo(), decode_verdict(after)), failure_groups(RunInfo(), decode_verdict(before))
    assert len(old) == 2
    assert all(may_be_same(group, seen) for seen in old)
    assert {*group.symptoms} == {each.primary for each in old}
    assert group.brief.endswith("(at least 3 lost writes)")
    assert after["cause"]["text"].endswith(". 3 lost writes were acknowledged on n1 between 1.1 s and 2.5 s")
    assert "5.00 s n1 logged: Starting rollback" in summary(decode_verdict(after), width=200)
    assert "pinged" not in summary(decode_verdict(after), width=200), "it also logs that without faults"


@pytest.mark.parametrize(
    ("node", "others", "majority"),
    [("n1", ["n2"], "n2"), ("n1", ["n3", "n4"], "the lock majority"), ("n1", ["n3"], None)],
)
def test_quorums_count_per_role(node, others, majority):
    cut = [link for other in others for link in (f"{node}->{other}", f"{other}->{node}")]
    roles = dict.fromkeys(NODES[:2], "db") | dict.fromkeys(NODES[2:], "lock")
    found = find_isolation(node, 2000 * MS, story([fault("partition", 1000, None, cut=cut)]).faults, NODES, roles)
    assert (found and found.majority) == majority


def test_a_failed_final_check_follows_the_cause_in_the_history():
    refused = done(100, 110, "txn", [["append", "a", 1]], index=None)
    refused[1] = msgspec.structs.replace(refused[1], type=EventType.FAIL, error="condition-failed")
    evidence = story([refused])
    verdict = verdict_of(evidence, ("G1a", [0]))
    probe = {"kind": "quiescence", "checker": "simulation", "details": {"rule": "responses-follow-the-protocol"}}
    verdict["anomalies"].insert(0, probe)
    rules = [cause.rule for cause in find_causes(decode_verdict(verdict), evidence)]
    assert rules == ["refused-changes-nothing", "responses-follow-the-protocol"]


@pytest.mark.parametrize(("node", "rule"), [("n1", "retries-take-effect-once"), ("n2", "")])
def test_a_retry_under_another_leader_may_replace_a_lost_entry(node, rule):
    first = done(1100, 1110, "send", 7, index=5, session="s")
    again = done(*((2100, 2110) if node == "n1" else (5100, 5110)), "send", 7, node=node, index=9, session="s")
    evidence = run_with([first, again], FAILOVER)
    assert find_causes(decode_verdict(verdict_of(evidence, ("answered-differently", [0, 1]))), evidence)[0].rule == rule


def test_a_redirected_read_is_attributed_to_the_node_that_served_it():
    redirected = done(2000, 2010, "read", 6, node="n2", index=None, served_by="n3")
    evidence = run_with([WRITE, redirected, isolated("n3", 1000, 5000)], STEADY)
    assert (
        "n3 served the read"
        in find_causes(decode_verdict(verdict_of(evidence, ("stale-read", [0, 1]))), evidence)[0].text
    )


def test_a_stopped_node_is_not_said_to_have_served():
    killed = fault("kill", 500, 5000, fault="f2", targets=["n3"])
    evidence = run_with([WRITE, STALE, isolated("n3", 1000, 5000), killed], STEADY)
    assert (
        "n3 served" not in find_causes(decode_verdict(verdict_of(evidence, ("stale-read", [0, 1]))), evidence)[0].text
    )


def test_a_leader_that_no_later_poll_confirms_is_not_named():
    evidence = run_with([WRITE, STALE, CAUGHT_UP], {"n1": (0, 2000)})
    [cause] = find_causes(decode_verdict(verdict_of(evidence, ("stale-read", [0, 1]))), evidence)
    assert (cause.circumstance, "leader" in cause.text) == ("lagging-node", False)


def test_a_leader_that_misses_a_poll_is_not_elected_again():
    evidence = run_with([ADD], STEADY)
    polls = [poll | {"role": "unavailable"} if poll["time"] == 2000 * MS else poll for poll in evidence.statuses]
    assert [(each.node, each.begin) for each in replace(evidence, statuses=polls).leaderships] == [("n1", 0)]
