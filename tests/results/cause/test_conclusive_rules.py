"""A rule names an invariant only if nothing else can explain the operations. Each row removes one condition."""

from dataclasses import replace

import msgspec
import pytest

from raftstorm.checkers.events import EventType
from raftstorm.results.analysis.cause.consequences import may_cause, may_delay, restates
from raftstorm.results.analysis.cause.misapplied_commands import aborted_but_applied
from raftstorm.results.analysis.cause.stale_reads import new_leader
from raftstorm.results.analysis.failure_signature import Failure
from tests.results.cause import test_nodes_at_fault as nodes
from tests.results.cause import test_stale_reads as reads
from tests.results.cause.story import NODES, done, fault, story, was
from tests.results.cause.test_incorrect_responses import WRITE, reported


def op(at, f, value, index=None, outcome="ok", **more):
    invoke, completion = done(at, at + 9, f, value, index=index, process=at, **more)
    return [invoke, msgspec.structs.replace(completion, type=EventType(outcome))]


def send(at, value, index=None, session=None, **more):
    return op(at, "send", value, index, session=session, **more)


OLD_READ, LATER_READ = op(121, "read", 6, 12), op(140, "read", 7, 12)
CAS = op(200, "cas", [3, 8], 13)
LEADS = {"n1": [was(0, "leader", 1, 9), was(50, "leader", 1, 20), was(400, "leader", 1, 20)]}
AGREED = {"n1": [was(160, "follower", 2, 12, hash="aa")]}
INDEX, ONCE, ORDER = "reads-tell-their-index", "retries-take-effect-once", "the-log-decides"
OWN = "answers-are-of-the-own-entry"


@pytest.mark.parametrize(
    ("events", "traces", "rules"),
    [
        ([WRITE, OLD_READ, LATER_READ], {}, {INDEX}),
        ([op(100, "cas", [6, 7], 12), OLD_READ, LATER_READ], {}, {INDEX}),
        ([op(100, "cas", [5, 7], 12, actual=6), OLD_READ, LATER_READ], {}, set()),
        ([op(100, "write", 7, 12, "fail"), OLD_READ, LATER_READ], {}, set()),
        ([op(100, "write", 7), OLD_READ, LATER_READ], {}, set()),
        ([op(50, "write", 5, 3), WRITE, op(121, "read", 5, 12), LATER_READ], {}, {INDEX}),
        ([WRITE, op(121, "read", 7, 12), LATER_READ], {}, set()),
        ([WRITE, op(121, "read", 6, 12, "fail"), LATER_READ], {}, set()),
        ([WRITE, op(121, "read", 6, 12, node=None), op(140, "read", 7, 12, node=None)], {}, set()),
        ([WRITE, op(50, "read", 6, 12), LATER_READ], {}, set()),
        ([WRITE, OLD_READ, LATER_READ, op(10, "write", 6, outcome="info")], {}, set()),
        ([WRITE, OLD_READ, LATER_READ, op(10, "write", 5, outcome="info")], {}, {INDEX}),
        ([WRITE, OLD_READ, LATER_READ, fault("kill", 110, 115)], {}, set()),
        ([WRITE, OLD_READ, LATER_READ, fault("kill", 110, 115)], LEADS, {INDEX}),
        ([WRITE, OLD_READ, op(140, "read", 7, 12, node="n2")], {}, set()),
        ([WRITE, OLD_READ, op(140, "read", 7, 12, "fail")], {}, set()),
        ([WRITE, OLD_READ, op(140, "read", 8, 11)], {}, set()),
        ([WRITE, OLD_READ, op(140, "read", 6, 12)], {}, set()),
        ([WRITE, OLD_READ, op(140, "read", 7)], {}, set()),
        ([WRITE, OLD_READ, op(140, "read", 7, 11)], {}, set()),
        ([WRITE, op(121, "read", 7, 12), op(140, "read", 6, 12)], {}, set()),
        ([op(200, "read", 6, read="sequential", min_index=12)], {}, set()),
        ([op(200, "read", 6, 9, read="sequential")], {}, set()),
        # A retry that took effect twice.
        ([send(10, 4), send(30, 4), op(50, "read", [4, 4])], {}, {ONCE}),
        ([send(10, 4), send(30, 4), op(50, "read", [4, 4], outcome="fail")], {}, set()),
        ([send(10, 4), send(30, 4), op(50, "txn", [4, 4])], {}, set()),
        ([send(10, 4), send(30, 4), op(50, "read", [4, 4, 4])], {}, set()),
        ([send(10, 4), send(30, 5), op(50, "read", [4, 4])], {}, set()),
        ([send(10, 4), send(70, 4), op(50, "read", [4, 4])], {}, set()),
        ([send(10, 4), send(30, 4, outcome="fail"), op(50, "read", [4, 4])], {}, set()),
        ([send(10, 4), op(30, "remove", 4), op(50, "read", [4, 4])], {}, set()),
        ([send(10, 4, 2, "a"), send(30, 4, 8, "a")], {}, {ONCE}),
        ([send(10, 4, 2, "a"), send(30, 4, 8, "b")], {}, set()),
        ([send(10, 4, 2), send(30, 4, 8)], {}, set()),
        ([send(10, 4, 2, "a"), send(30, 5, 8, "a")], {}, set()),
        ([send(10, 4, 2, "a"), send(30, 4, None, "a")], {}, set()),
        ([send(10, 4, 2, "a"), send(30, 4, 8, "a", outcome="fail")], {}, set()),
        ([send(10, 4, 2, "a"), op(30, "remove", 4, 8, session="a")], {}, set()),
        ([op(10, "write", 4, 2, session="a"), op(30, "write", 4, 8, session="a")], {}, set()),
        # Two commands with one index.
        ([WRITE, op(130, "write", 9, 12)], AGREED, {OWN}),
        ([WRITE, op(130, "cas", [7, 9], 12)], AGREED, {OWN}),
        ([WRITE, op(130, "write", 9, 12)], {}, set()),
        ([WRITE, op(130, "write", 9, 12)], {"n1": [was(160, "follower", 2, 12)]}, set()),
        ([WRITE, op(130, "write", 9, 12)], {"n1": [was(160, "follower", 2, 11, hash="aa")]}, set()),
        ([WRITE, op(130, "read", 7, 12)], AGREED, set()),
        ([WRITE, op(130, "write", 9, 12, "fail")], AGREED, set()),
        ([WRITE, op(130, "write", 7, 12)], AGREED, set()),
        ([WRITE, op(130, "write", 7, 12, session="b")], AGREED, {OWN}),
        ([send(10, 4, 12, "a"), send(30, 4, 12, "b")], AGREED, set()),
        # A comparison with a value that had been replaced.
        ([WRITE, CAS], LEADS, {ORDER}),
        ([WRITE, CAS], {}, set()),
        ([CAS], LEADS, set()),
        ([WRITE, op(200, "cas", [7, 8], 13)], LEADS, set()),
        ([WRITE, op(200, "cas", [3, 8], 13, actual=7)], LEADS, set()),
        ([WRITE, op(200, "cas", [3, 8], 13, "fail")], LEADS, set()),
        ([WRITE, op(200, "cas", [3, 8])], LEADS, set()),
        ([WRITE, op(200, "cas", [3, 8], 13, node="n2")], LEADS, set()),
        ([op(100, "write", 7, 12, node="n2"), CAS], LEADS, set()),
        ([WRITE, CAS, op(10, "write", 3, outcome="info")], LEADS, set()),
        ([WRITE, CAS, op(10, "write", 4, outcome="info"), op(30, "write", 3, 5)], LEADS, {ORDER}),
    ],
)
def test_responses(events, traces, rules):
    assert {rule for rule, _ in reported(story(events, traces))} == rules


@pytest.mark.parametrize(
    ("outcome", "error", "expected"),
    [("fail", "condition-failed", True), ("info", "condition-failed", False), ("fail", "conflict", False)],
)
def test_only_a_failed_condition_must_undo_a_transaction(outcome, error, expected):
    evidence = story([op(10, "txn", [], outcome=outcome, error=error)])
    assert (aborted_but_applied("G1a", evidence.operations) is not None) == expected


@pytest.mark.parametrize(
    ("later", "is_minority"),
    [
        (nodes.voted(2000, 2, "n1", 3, 1), False),
        (nodes.voted(2000, 3, None, 3, 1), False),  # a later term hides its vote
        (nodes.voted(2000, 2, "n3", 3, 1), True),
        (nodes.voted(2000, 1, "n1", 3, 1), True),
    ],
)
def test_a_voter_counts_unless_its_trace_excludes_the_vote(later, is_minority):
    voters = {name: [nodes.voted(0, 1, None, 3, 1), later] for name in NODES[1:3]}
    evidence = story([nodes.READ], {**nodes.QUIET, **voters, "n1": nodes.elected("n1", 500, 2, 5, 1)})
    assert (nodes.reported(evidence) is not None) == is_minority


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        ({"n2": reads.BEFORE}, True),
        ({"n2": reads.BEFORE[:1]}, False),  # no node knew that the write was committed
        ({"n2": reads.BEFORE, "n3": [was(180, "leader", 6, 12)]}, False),
        ({"n2": reads.BEFORE, "n3": [was(900, "leader", 6, 12)]}, True),
    ],
)
def test_a_new_leader_is_blamed_only_while_it_is_the_newest(others, expected):
    evidence = story([reads.WRITE, reads.READ], {"n1": reads.ELECTED, **others})
    assert (reads.output(new_leader, evidence) is not None) == expected
    assert reads.output(new_leader, replace(evidence, traces={})) is None


def found(rule, kind="safety", checker="simulation", workload=""):
    return Failure("raft", workload, checker, kind, rule)


STALL, STALE = found("a-leader-is-elected", "liveness"), found("", "stale-read", "linearizable", "register")
CRASH, LEASE, LOGS = found("nodes-keep-running"), found("leases-end-in-time"), found("logs-match")


@pytest.mark.parametrize(
    ("earlier", "later", "expected"),
    [
        (CRASH, STALL, True),
        (CRASH, found("a-majority-is-enough"), True),
        (CRASH, LOGS, False),
        (CRASH, found("", "liveness", "own"), False),
        (LEASE, STALE, True),
        (LEASE, found("reads-are-confirmed"), True),
        (LEASE, found("logs-match", workload="register"), False),
        (LEASE, found("", checker="node-logs"), False),
        (STALE, LOGS, False),
        (STALL, LOGS, False),
        (LOGS, STALE, True),
        (found("voters-compare-logs"), found("leaders-are-complete"), True),
        (found("voters-compare-logs"), LOGS, False),
    ],
)
def test_consequences(earlier, later, expected):
    assert may_cause(earlier, later) == expected


def test_only_some_violations_delay_progress_or_show_in_offsets():
    assert [*map(may_delay, ("logs-match", "leases-end-in-time", "voters-compare-logs"))] == [True, False, False]
    lost = found("", "lost", workload="stream")
    others = [found("", kind, workload=name) for kind, name in (("poll-skipped", "stream"), ("poll-skipped", "log"))]
    assert [restates(lost, other) for other in (*others, lost)] == [True, False, False]
