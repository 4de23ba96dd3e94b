"""A violation that polls have shown is the cause of what can have followed from it, and of nothing else."""

import msgspec
import pytest

from raftstorm.checkers.promises import Outcome, PromiseRecord, PromiseWitness, were_checked
from raftstorm.results.analysis.cause.verdict_json import with_causes
from raftstorm.results.analysis.same_failure import observations_by_failure, observations_in
from raftstorm.results.bugs.baseline import Baseline, missing_evidence
from raftstorm.results.bugs.fingerprint import Fingerprint
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.summary import summary
from tests.harness.driver.test_raft_polls import S, check, poll
from tests.results.bugs.findings import attempt_with
from tests.results.cause.story import done, isolated, story

POLLS = [
    poll(5, "n1", 2, commit=5),
    poll(5, "n2", 2, commit=5),
    poll(5.5, "n1", 2, "leader", commit=7, applied=7, entries=[[7, 2, "b"]]),
    poll(6, "n2", 3, commit=7, applied=7, entries=[[7, 1, "c"]]),
]


def explained(*others, polls=POLLS):
    (violation,) = check(polls).anomalies
    early = [done(100, 120, "write", 7, index=None), done(200, 210, "read", 6, index=None, process=1)]
    late = [done(7000, 7020, "write", 8, index=None), done(7100, 7110, "read", 7, index=None, process=1)]
    anomalies = [*others, msgspec.to_builtins(violation) | {"checker": "raft-polls"}]
    return with_causes(
        {"verdict": "invalid", "anomalies": anomalies}, story([*early, *late, isolated("n2", 5100, 5900)])
    )


def stale_read(*operations):
    return {"kind": "stale-read", "text": f"{operations}", "operations": [*operations], "key": "r1", "checker": "w: c"}


def test_later_wrong_reads_and_outages_are_its_consequences():
    outage = {
        "kind": "no-recovery",
        "text": "no write",
        "checker": "recovery",
        "details": {"time": 8 * S, "until": 9 * S},
    }
    verdict = explained(stale_read(8, 10), outage)
    assert [(each["id"], each["anomalies"]) for each in verdict["failures"]] == [("committed-for-good", [0, 1, 2])]
    assert summary(decode_verdict(verdict), width=200).splitlines()[2:6] == [
        'Anomaly       "State machine safety" violated: n1 and n2 had committed different entries '
        "at index 7, of terms 2 and 1 (state machine safety, Raft paper, figure 3)",
        "Events        5.12 s n2 was cut off from n1, n3, n4 and n5 until 5.9 s",
        "              5.50 s n1 was leader in term 2, with commit index 7 and entry 7 of term 2 (content b)",
        "              6.00 s n2 was follower in term 3, with commit index 7 and entry 7 of term 1 (content c)",
    ]


def test_an_earlier_wrong_read_is_another_failure():
    verdict = explained(stale_read(0, 2), stale_read(8, 10))
    assert [(each["id"], each["anomalies"]) for each in verdict["failures"]] == [
        ("committed-for-good", [1, 2]),
        ("w:stale-read", [0]),
    ]


def test_so_is_one_that_may_be_in_another_group():
    in_group = [line | {"raft": {"a": line["raft"][""]}} for line in POLLS]
    verdict = explained(stale_read(8, 10), polls=in_group)
    assert [each["id"] for each in verdict["failures"]] == ["committed-for-good", "w:stale-read"]


def test_a_run_confirms_a_fix_only_if_it_checked_the_same_invariant():
    (observation,) = observations_in(decode_verdict(explained()))

    def obstacle(*checked):
        record = PromiseRecord("raft-invariants", Outcome.HELD, witness=PromiseWitness("", invariants=[*checked]))
        run = attempt_with(fingerprint=Fingerprint(), promises=were_checked([record]))
        return missing_evidence(Baseline(observation, {}, ("raft-invariants",)), run)

    assert obstacle("one-leader-a-term") == 'the invariant "State machine safety" was not checked'
    assert obstacle("one-leader-a-term", "committed-for-good") == ""


def test_the_violation_and_no_consequence_is_what_a_fix_must_end():
    lost = stale_read(8, 10) | {"kind": "lost-write"}
    ((first, consequence),) = observations_by_failure(decode_verdict(explained(lost)))
    assert (first.failure.checker, consequence.failure.kind) == ("raft-polls", "lost-write")


def violation(rule, at_s, index=None, kind="wrong"):
    polls = [{"node": "n1", "polled": int(at_s * S), "term": 2, "last_index": 7, "contradicts": True}]
    times = {"time": int(at_s * S) - S // 2, "until": int(at_s * S), "at_ns": int(at_s * S)}
    details = {"rule": rule, "polls": polls, "group": "", "index": index, "order": round(10 * at_s), **times}
    return {"kind": kind, "text": rule, "checker": "raft-polls", "details": details}


READ = stale_read(4, 6)
"""It returns at 7.11 s, and misses a write that was sent at 7 s."""
VOTE, LEADERS, COMMITS = "votes-are-kept", "one-leader-a-term", "committed-for-good"


@pytest.mark.parametrize(
    ("anomalies", "fault_ms", "failures"),
    [
        ([violation(VOTE, 3), READ], 1000, {VOTE: [0], "w:stale-read": [1]}),
        ([violation(VOTE, 3), violation(LEADERS, 4), READ], 1000, {VOTE: [0, 1, 2]}),
        ([violation(VOTE, 3), violation(LEADERS, 9), READ], 1000, {VOTE: [0, 1], "w:stale-read": [2]}),
        ([violation(VOTE, 3), violation(LEADERS, 7)], 6500, {VOTE: [0, 1]}),
        ([violation(VOTE, 4), violation(LEADERS, 3.9)], 1000, {VOTE: [0], LEADERS: [1]}),
        ([violation(VOTE, 3), violation(COMMITS, 4), READ], 1000, {VOTE: [0], COMMITS: [1, 2]}),
        ([violation(COMMITS, 3), violation(VOTE, 4), violation(LEADERS, 5)], 1000, {COMMITS: [0], VOTE: [1, 2]}),
        ([violation(COMMITS, 3), READ], 6500, {COMMITS: [0], "w:stale-read": [1]}),
        ([violation(COMMITS, 3), violation("logs-match", 7, 7)], 6500, {COMMITS: [0, 1]}),
        ([violation(COMMITS, 3), violation("logs-match", 7, 8)], 6500, {COMMITS: [0], "logs-match": [1]}),
        (
            [violation("terms-only-grow", 9.5), violation("elected-by-a-quorum", 8.15)],
            1000,
            {"terms-only-grow": [0], "elected-by-a-quorum": [1]},
        ),
        (
            [violation("everything-heals", 3, kind="no-progress"), READ],
            1000,
            {"everything-heals": [0], "w:stale-read": [1]},
        ),
    ],
)
def test_a_consequence_needs_a_way_from_the_violation(anomalies, fault_ms, failures):
    late = [done(7000, 7020, "write", 8, index=None), done(7100, 7110, "read", 7, index=None, process=1)]
    evidence = story([isolated("n2", fault_ms, fault_ms + 300), *late])
    verdict = with_causes({"verdict": "invalid", "anomalies": anomalies}, evidence)
    assert {each["id"]: each["anomalies"] for each in verdict["failures"]} == failures
