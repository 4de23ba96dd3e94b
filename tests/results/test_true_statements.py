"""Sentences that servers' logs once refuted, each on a small run of the same shape."""

from dataclasses import replace

import msgspec
import pytest

from raftstorm.checkers.catalog.custom_check import FunctionChecker
from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.consistency.checker import ReadConsistency
from raftstorm.checkers.consistency.levels import Level
from raftstorm.checkers.coverage.fault_coverage import FaultCoverage
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.liveness.availability import Availability
from raftstorm.checkers.objects.checker import ObjectLinearizability
from raftstorm.checkers.servers.node_logs import NodeLogs
from raftstorm.checkers.servers.server_exits import ServerExit, check_exits
from raftstorm.harness.checking.verdict_json import verdict_object
from raftstorm.results.analysis.cause.expected import with_expected
from raftstorm.results.analysis.cause.verdict_json import find_causes, with_causes
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.analysis.likeness import (
    has_symptom,
)
from raftstorm.results.analysis.read_consistency import stale_reads
from raftstorm.results.analysis.same_failure import failure_groups
from raftstorm.results.model.run_data import RunData, from_history, load_run
from raftstorm.results.storage.recorded_cluster import display_names, system_name
from raftstorm.results.storage.run_info import RunInfo, decode_run
from raftstorm.results.storage.stored_verdict import Availability as StoredAvailability
from raftstorm.results.storage.stored_verdict import CheckerResult, Failover, decode_verdict
from raftstorm.results.views.availability_text import failover_text
from raftstorm.results.views.formatting import guarantee
from raftstorm.results.views.headline import _headline_title
from raftstorm.results.views.report.page import page
from raftstorm.results.views.summary import summary
from tests.results.cause.story import MS, NODES, done, fault, isolated, replaced, story
from tests.results.cause.test_circumstances import ADD, MISSED, STEADY, hit, run_with, verdict_of

CUT_OFF = isolated("n1", 1000, 5000)


def history_of(evidence):
    events = [event for op in evidence.operations for event in (op.invoke, op.completion)]
    return History(sorted([*events, *evidence.nemesis], key=lambda event: event.index))


def checked(evidence, checker):
    history = history_of(evidence)
    result = checker.check(Recording(history, logs=evidence.logs), Budget())
    return with_causes(verdict_object([result], history, ()), evidence)


def cause_of(evidence, kind, *positions):
    return find_causes(decode_verdict(verdict_of(evidence, (kind, positions))), evidence)[0]


def test_a_routine_error_does_not_hide_a_rare_one():
    logs = {"n1": "CRITICAL retry 1\nCRITICAL retry 2\n", "n2": "CRITICAL slow\nCRITICAL truncated\nCRITICAL slow\n"}
    [warning] = NodeLogs(strict=False).check(Recording(History([]), logs=logs), Budget()).details["warnings"]
    assert warning.endswith("1. Line 3 of n2's log has CRITICAL slow. Line 2 of n2's log has CRITICAL truncated.")


def test_undeclared_shards_have_no_leader_to_blame():
    evidence = run_with([ADD, MISSED, CUT_OFF], dict.fromkeys(["n1", "n2", "n3"], STEADY["n1"]))
    for kind in ("lost", "G1c"):
        assert "leader" not in cause_of(evidence, kind, 0, 1).text.replace("leader changes", "")
    assert "through n1 at 1.1 s, while it was cut off" in cause_of(evidence, "lost", 0, 1).text


def sharded(events, key_group):
    """n1 leads shard a until n2 replaces it at 3.5 s. n3 leads shard b throughout."""
    polls = [
        {"time": time * MS, "node": node, "role": role, "groups": {group: {"role": role}}, "keys": {"r1": key_group}}
        for time in range(0, 10_000, 500)
        for node, group, leads in [("n1", "a", time < 3500), ("n2", "a", time >= 3500), ("n3", "b", 1), ("n4", "b", 0)]
        for role in ["leader" if leads else "replica"]
    ]
    return replace(story(events), statuses=polls)


def test_a_write_that_is_acknowledged_after_the_healing_was_not_acknowledged_while_cut_off():
    late = done(1100, 5200, "add", 7, index=None)
    cause = cause_of(sharded([late, MISSED, CUT_OFF], "a"), "lost", 0, 1)
    assert "at 5.2 s, after it had been cut off from the majority (at 1.0 s)" in cause.text


def test_a_cause_names_only_the_leaders_of_the_keys_group():
    cause = cause_of(sharded([ADD, MISSED, CUT_OFF], "a"), "lost", 0, 1)
    assert [(claim.node, claim.time) for claim in cause.claims if claim.fact == "leader"] == [("n2", 3500 * MS)]
    assert not cause_of(sharded([ADD, MISSED, CUT_OFF], "b"), "lost", 0, 1).is_known


def test_the_report_has_a_track_for_each_group_and_the_leaders_of_the_anomalys():
    evidence = sharded([ADD, MISSED, CUT_OFF], "a")
    html = page(RunData("it", evidence, decode_verdict(verdict_of(evidence, ("lost", [0, 1]))), []))
    assert '{"title":"group: a","nodes":["n1","n2"]' in html
    assert '{"title":"group: b","nodes":["n3","n4"]' in html
    assert "<b>Leaders:</b> n1, n2</p>" in html


def test_a_fault_that_the_write_survived_is_not_blamed():
    seen = done(6000, 6010, "read", [7], node="n3", index=None)
    power, kill = hit("power", 1100, 2000, "n1"), [replace_id(each) for each in hit("kill", 7000, 7500, "n5")]
    cause = cause_of(run_with([ADD, seen, MISSED, power, kill], STEADY), "lost", 0, 2)
    assert [claim.fault for claim in cause.claims] == ["f2"]
    assert [event.fault or event.node for event in cause.events] == ["n1", "n3", "f2", "n2"]


def replace_id(event):
    return msgspec.structs.replace(event, fault="f2")


def test_the_level_that_was_missed_is_named():
    levels = [{"level": "monotonic writes", "holds": "yes"}, {"level": "eventual", "holds": "no"}]
    mode = {"mode": "stale", "verdict": "invalid", "reached": ["causal"], "levels": levels}
    details = {"modes": [mode | {"promised": ["monotonic writes", "eventual"]}]}
    text = summary(
        decode_verdict({"checkers": [{"checker": "register: read-consistency", "details": details}]}), width=200
    )
    assert 'stale reads broke their guarantee "eventual", but kept the level "causal"' in text


@pytest.mark.parametrize("verdict", ["valid", "unknown"])
@pytest.mark.parametrize("stale", [0, 1])
def test_reads_of_which_one_was_stale_are_not_called_linearizable(verdict, stale):
    mode = {"mode": "sequential", "verdict": "valid", "promised": ["sequential"], "reached": ["linearizable"]}
    mode |= {"more": True, "staleness": {"reads": 210, "stale": stale}}
    checker = {"checker": "follower-reads: read-consistency", "verdict": "valid", "details": {"modes": [mode]}}
    text = summary(decode_verdict({"verdict": verdict, "checkers": [checker]}), width=200)
    assert ("linearizable" in text) == (stale == 0), text


def test_a_headline_does_not_repeat_its_title():
    anomaly = {"checker": "follower-reads: read-consistency", "kind": "not-monotonic-reads", "key": "f2", "text": "t"}
    [stored] = decode_verdict({"anomalies": [anomaly]}).anomalies
    assert _headline_title(stored, '"Monotonic reads" violated', " on f2") == '"Monotonic reads" violated on f2'


def stale_run():
    """n3 is cut off, and returns an overwritten value 30 times. n2 returns the new one."""
    writes = [done(100, 110, "write", 6, index=None), done(1100, 1110, "write", 7, index=None)]
    fresh = done(1200, 1210, "read", 7, node="n2", index=None, process=1)
    stale = [done(time, time + 10, "read", 6, node="n3", index=None, process=2) for time in range(1500, 4500, 100)]
    evidence = run_with([*writes, fresh, *stale, isolated("n3", 1000, 5000)], STEADY)
    return evidence, checked(evidence, ReadConsistency({"linearizable": [Level.LINEARIZABLE]}))


def test_all_stale_reads_are_counted_and_not_only_the_counterexamples():
    evidence, verdict = stale_run()
    assert stale_reads(decode_verdict(verdict), evidence) == {op.invoked for op in evidence.operations[3:]}
    assert verdict["cause"]["text"].endswith("30 stale reads were served on n3 between 1.5 s and 4.4 s")


def test_replicas_that_disagree_are_named():
    reads = [done(9000, 9010, "read", [7], node=node, index=None, process=k) for k, node in enumerate(NODES[2:], 1)]
    text = cause_of(run_with([ADD, MISSED, *reads], STEADY), "stale", 0, 1).text
    assert "In their last reads, n3, n4 and n5 returned it, and n2 did not" in text


def test_a_gap_ends_when_the_harness_stops_sending():
    def failed(time):
        call, response = done(time, time + 50, "write", time, index=None)
        return [call, msgspec.structs.replace(response, type=EventType.FAIL, error="down")]

    served = [done(time, time + 10, "write", time, index=None) for time in (*range(0, 1000, 100), 35_000)]
    events = [*served, *map(failed, range(1000, 4000, 100)), hit("kill", 1000, 4000, "n1")]
    measured = decode_verdict(checked(story(events), Availability())).availability
    assert (measured.workloads[0].longest_gap_from_s, measured.workloads[0].longest_gap_s) == (1.0, 2.95)
    assert measured.recovery[0].first_write_ms is None


GO_DUMP = ["goroutine 7 [select]:", "\t/src/raft.go:10"] * 300 + ["stack unavailable"]
VALKEY_DUMP = ["# Valkey crashed by signal: 11", *["------ REGISTERS ------"] * 100, "Suspect RAM error?"]


@pytest.mark.parametrize(
    ("log", "reason"),
    [
        (["panic: tocommit(9) is out of range", *GO_DUMP], "panic: tocommit(9) is out of range"),
        (["7:M # Guru Meditation: corrupted cluster config file", *VALKEY_DUMP], "corrupted cluster config file"),
        (["thread 'main' panicked at src/log.rs:7:9:", "gap in the log", "a", "b", "c"], "panic: gap in the log"),
    ],
)
def test_a_crash_quotes_its_reason_and_names_the_fault_before_it(log, reason):
    def exited(time, lines):
        return ServerExit(node="n1", code=139, started=2100 * MS, earliest=time * MS, time=time * MS, log=lines[-3:])

    later = ["starting", "out of luck"]
    nemesis = story([hit("power", 1000, 2000, "n1")]).nemesis
    first, second = check_exits(
        [exited(3020, log), exited(30_000, later)], nemesis, {"n1": "\n".join(log + later)}
    ).anomalies
    assert "(SIGSEGV), 1.0 s after the power failure at 1.0 s ended. It logged: " in first.text
    assert first.text.partition(" (at ")[0].endswith(reason)
    assert second.text.endswith("(SIGSEGV). Its log ends with: starting / out of luck")


def test_the_report_shows_the_node_that_served_a_redirected_operation():
    evidence = story([ADD, done(2000, 2010, "read", [], node="client-node", index=None, served_by="n3")])
    html = page(RunData("it", evidence, decode_verdict(verdict_of(evidence, ("lost", [0, 1]))), []))
    assert "r1 · n3" in html
    assert "client-node" not in html


def test_a_users_check_is_described_by_its_docstring_only():
    def no_truncation(operations):
        """Logs never shrink."""

    def statistics(operations): ...

    results = [decode_verdict(checked(story([ADD]), FunctionChecker.of(each))) for each in (no_truncation, statistics)]
    assert [guarantee(each.checkers[0]) for each in results] == ["Logs never shrink.", ""]
    assert guarantee(CheckerResult("no-truncation")) == ""


def test_a_cause_is_never_cut_off():
    causes = [f"cause {number} {'has many words ' * 15}and ends here" for number in range(3)]
    anomalies = [{"kind": f"k{k}", "text": f"{k} {'long ' * 90}", "operations": [k]} for k in range(3)]
    stored = [
        {"rule": f"r{k}", "text": text, "claims": [{"text": text}], "anomalies": [k]} for k, text in enumerate(causes)
    ]
    verdict = {"verdict": "invalid", "anomalies": anomalies, "cause": stored[0], "other_causes": stored[1:]}
    text = summary(decode_verdict(verdict), width=60)
    assert len(text.splitlines()) <= 24
    assert text.count("Cause") == " ".join(text.split()).count("and ends here") >= 1


def test_numeric_sets_are_shown_in_numeric_order():
    evidence = story([ADD, done(2000, 2010, "read", [1, 10, 2], index=None)])
    verdict = checked(evidence, ObjectLinearizability("set"))
    assert "[1,2,10]" in verdict["anomalies"][0]["text"]
    assert "[1,10,2]" not in page(from_history(verdict, history_of(evidence)))


def test_a_system_is_called_by_its_class():
    assert system_name(decode_run({"options": {"system": "system.py"}, "system": {"name": "valkey"}})) == "valkey"
    assert system_name(decode_run({"options": {"system": "etcd"}})) == "etcd"


def test_a_declared_log_pattern_is_no_crash_but_matches_its_old_name():
    evidence = replace(story([ADD]), logs={"n1": "checksum mismatch\n"})
    verdict = checked(evidence, NodeLogs(failure_patterns=["mismatch"]))
    [group] = failure_groups(RunInfo(), decode_verdict(verdict))
    assert "crash" not in f"{group.title} {summary(decode_verdict(verdict))}".lower()
    assert has_symptom(group, Failure("raft", "", "node-logs", "node-failed", "nodes-keep-running"))
    assert with_expected(verdict, ["Crash freedom containing checksum"], "raft", evidence)["anomalies"][0]["expected"]


def test_every_failure_has_an_id_that_expected_accepts():
    evidence, verdict = stale_run()
    verdict["anomalies"] = [each | {"checker": "register: linearizable"} for each in verdict["anomalies"]]
    [failure] = with_causes(verdict, evidence)["failures"]
    assert failure == {"id": "register:stale-read", "title": "stale read", "anomalies": [0]}
    assert with_expected(verdict, [failure["id"]], "raft", evidence)["anomalies"][0]["expected"]


def test_systems_with_the_same_class_name_stay_distinct():
    names = display_names([("a.py", "store"), ("b.py", "store"), ("c.py", "valkey"), ("c.py", None)])
    assert names == {"a.py": "store in a.py", "b.py": "store in b.py", "c.py": "valkey"}


@pytest.mark.parametrize(("fields", "note"), [({"crash_loop": "n1"}, "It ended."), ({}, "Harness error: It ended.")])
def test_a_server_that_keeps_crashing_is_no_harness_error(tmp_path, fields, note):
    (tmp_path / "run.json").write_bytes(msgspec.json.encode({"trouble": "It ended.", **fields}))
    assert note in load_run(tmp_path).missing


def test_the_median_of_two_failovers_lies_between_them():
    failovers = [Failover(fault="f1", failover_ms=9200), Failover(fault="f2", failover_ms=20800)]
    assert failover_text(StoredAvailability(failovers=failovers)).startswith("median 15.0")


def test_a_run_that_its_faults_starved_is_not_called_too_short():
    def reason(*faults):
        writes = [done(time, time + 900, "write", time, index=None) for time in range(1000, 30_000, 1000)]
        failed = [(call, msgspec.structs.replace(end, type=EventType.FAIL, error="timeout")) for call, end in writes]
        events = sorted((event for each in (*failed, *faults) for event in each), key=lambda event: event.time)
        history = History([replaced(event, index) for index, event in enumerate(events)])
        return FaultCoverage().check(Recording(history, requested_faults=("pause",)), Budget()).reason

    assert reason() == "no pause was started: the run was too short"
    assert "after earlier faults, no write succeeded for 28" in reason(fault("kill", 500, 900, targets=["n1"]))
