"""Grouping anomalies by cause, and storing causes in verdict.json."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import msgspec
import pytest

from raftstorm.checkers.history import History
from raftstorm.checkers.raft.catalog import INVARIANTS, invariant_id, invariant_title
from raftstorm.harness.cli.manual import with_tables
from raftstorm.results.analysis.cause import elections, incorrect_responses, misapplied_commands, stale_reads
from raftstorm.results.analysis.cause.direct_violations import PROPERTIES
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.verdict_json import address, find_causes, with_causes
from raftstorm.results.storage.run_info import decode_run
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.summary import summary
from tests.paths import manual_page
from tests.results.cause.story import done, isolated, story, was
from tests.results.cause.test_stale_reads import NEW, OLD, READ, WRITE

STALE = {"kind": "stale-read", "text": "process 2 read 6", "operations": [0, 2], "key": "r1", "checker": "c"}
BEHIND = STALE | {"kind": "index-behind"}
VOTE = {"kind": "safety", "text": "n4 has forgotten its vote", "details": {"rule": "votes-are-kept", "node": "n4"}}
WHY = "n1 still answered as the leader of term 4 while n2 led term 5"


@pytest.fixture
def evidence() -> Evidence:
    return story([WRITE, READ], {"n1": OLD, "n2": NEW})


def verdict_with(*anomalies: dict[str, Any], verdict: str = "invalid") -> dict[str, Any]:
    return {"verdict": verdict, "anomalies": [*anomalies]}


def test_anomalies_are_grouped_by_cause(evidence: Evidence) -> None:
    found = find_causes(decode_verdict(verdict_with(BEHIND, VOTE, STALE, {"kind": "odd"})), evidence)
    assert [(cause.rule, cause.anomalies) for cause in found] == [
        ("votes-are-kept", (1,)),
        ("reads-are-confirmed", (2, 0)),
        ("", (3,)),
    ]
    assert [cause.text for cause in found][:2] == ["n4 has forgotten its vote", WHY]


def test_causes_round_trip_through_verdict_json(evidence: Evidence) -> None:
    kept = msgspec.json.decode(msgspec.json.encode(with_causes({"seed": 1, **verdict_with(STALE)}, evidence)))
    assert [*kept][:3] == ["verdict", "cause", "other_causes"]
    assert kept["cause"]["text"] == WHY
    assert decode_verdict(kept).causes == find_causes(decode_verdict(kept), evidence)
    assert f"Cause         {WHY}" in summary(decode_verdict(kept), width=200)


def test_only_invalid_runs_have_causes(evidence: Evidence) -> None:
    kept = with_causes(verdict_with(verdict="valid"), evidence)
    assert (kept["cause"], kept["other_causes"], decode_verdict(kept).causes) == (None, [], [])


@pytest.mark.parametrize("verdict", [{}, {"cause": 7}, {"cause": {"text": 7}}, {"cause": None, "other_causes": [{}]}])
def test_unreadable_causes_are_recomputed(verdict: dict[str, Any]) -> None:
    assert decode_verdict(verdict).causes == []
    summary(decode_verdict(verdict))


def test_each_claim_leads_to_its_evidence(evidence: Evidence) -> None:
    claims = find_causes(decode_verdict(verdict_with(STALE)), evidence)[0].claims
    assert [(claim.text, address(claim)) for claim in claims] == [
        ("n1", "t=0.000-0.050"),
        (" still answered", "t=0.150-0.260&op=2&q=key:r1"),
        (" as the leader of term 4", "t=0.000-0.050"),
        (" while n2 led term 5", "t=0.030-0.130"),
    ]


def test_every_rule_is_stated_and_in_the_manual() -> None:
    named = {
        value
        for module in (incorrect_responses, misapplied_commands, elections, stale_reads)
        for name, value in vars(module).items()
        if name.isupper() and isinstance(value, str) and "-" in value
    }
    assert named | {*PROPERTIES.values()} <= {*INVARIANTS}
    manual = with_tables(manual_page("invariants.md").read_text())
    for rule, (text, _, requires, title) in INVARIANTS.items():
        assert f"| {title} | {text} | {', '.join(sorted(requires))} | `{rule}` |" in manual
        assert invariant_id(invariant_title(rule)) == rule


def test_simulator_findings_come_first(evidence: Evidence) -> None:
    found = find_causes(decode_verdict(verdict_with(STALE, BEHIND, VOTE)), evidence)
    assert [cause.rule for cause in found] == ["votes-are-kept", "reads-are-confirmed"]


@pytest.mark.parametrize(
    ("kind", "rules"),
    [("stale-read", ["reads-are-confirmed"]), ("odd", ["reads-are-confirmed", ""])],
)
def test_anomalies_of_one_kind_share_a_cause(kind: str, rules: list[str], evidence: Evidence) -> None:
    found = find_causes(decode_verdict(verdict_with(STALE, {"kind": kind, "operations": []})), evidence)
    assert [cause.rule for cause in found] == rules


def test_a_log_line_explains_no_other_anomaly(evidence: Evidence) -> None:
    logged = {"kind": "node-failed", "text": "n1, line 3 of its log: CRITICAL"}
    found = find_causes(decode_verdict(verdict_with(logged, {"kind": "lost-write"})), evidence)
    assert [(cause.rule, cause.anomalies) for cause in found] == [("nodes-keep-running", (0,)), ("", (1,))]


def test_wrong_states_explain_the_rest() -> None:
    write = done(100, 120, "write", 7, index=12)
    traces = {"n1": [was(0, "leader", 1, 9), was(130, "leader", 1, 11, 12)]}
    found = find_causes(
        decode_verdict(verdict_with({"kind": "odd"}, {"kind": "lost-write", "operations": [0]})), story([write], traces)
    )
    assert [(cause.rule, cause.anomalies) for cause in found] == [("answers-wait-for-commit", (1, 0))]


def test_without_a_rule_the_cause_is_the_only_fault_or_the_reduced_schedule() -> None:
    cut = story([done(100, 120, "read", 7, index=12), isolated("n1", 40, None)], {"n1": [was(0, "follower", 1, 9)]})
    [found] = find_causes(decode_verdict(verdict_with({"kind": "odd", "operations": [2]})), cut)
    assert found.text.endswith("for the rest of the run")
    assert found.events[0].as_event() == "0.06 s n1 was cut off from n2, n3, n4 and n5 for the rest of the run"
    reduced = replace(
        cut, nemesis=(), info=decode_run({**cut.info.content, "shrunk": "cut off the leader: fails in 3 of 3 runs"})
    )
    [found] = find_causes(decode_verdict(verdict_with({"kind": "odd", "operations": [2]})), reduced)
    assert (found.text, found.is_missing) == ("This run is reduced to: cut off the leader: fails in 3 of 3 runs", False)
    alone = Evidence.of(History([]))
    text = "not known: the history does not show what the nodes did"
    assert find_causes(decode_verdict(verdict_with({"kind": "odd"})), alone)[0].text == text


def test_cause_does_not_repeat_its_finding() -> None:
    kept = with_causes(verdict_with(VOTE), Evidence.of(History([])))
    assert summary(decode_verdict(kept), width=200).count("n4 has forgotten its vote") == 1
