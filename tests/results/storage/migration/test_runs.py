"""A run directory of format 0 or 1 reads like one of today. tests/released has whole directories of each release."""

import json

import pytest

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.crash_points import Unsynced, lost_names, lost_only_under_posix
from raftstorm.checkers.history import History
from raftstorm.results.model.run_data import load_run
from raftstorm.results.storage.migration.events import migrate_crash_points, migrate_history, migrate_polls
from raftstorm.results.storage.migration.runs import FORMAT, OtherFiles, Writer, migrate_run
from raftstorm.results.storage.migration.verdicts import migrate_verdict
from raftstorm.results.storage.store import RunFolder

S = 1_000_000_000
DEAD_DISK = "start service db: invalid mount config: transport endpoint is not connected"
EVENTUAL = {
    "version": "0.7.0",
    "recovery": {"limit_s": 60},
    "phases": [{"name": "final reads", "begin": 0, "end": 9 * S}],
}


def migrated(run, **files):
    return migrate_run({"format": 1, **run}, OtherFiles(**files))


@pytest.mark.parametrize(
    ("run", "member", "expected"),
    [
        ({"options": {"steered": True, "expect": "causal"}}, "options", {"interactive": True, "guarantee": "causal"}),
        ({"version": "0.15.0", "options": {"block-outbound": False}}, "options", {"block-outbound": None}),
        ({"version": "0.16.0", "options": {"block-outbound": False}}, "options", {"block-outbound": False}),
        ({"options": {"cluster": "ssh"}}, "backend", {"name": "ssh", "simulated": False, "shares_clock": False}),
        ({"options": {"cluster": "local"}}, "backend", {"name": "local", "simulated": False, "shares_clock": True}),
        ({"nodes": [{"name": "n1", "port": 7}]}, "topology", [{"name": "n1"}]),
        ({"trouble": "No leader was elected within 20 s: n1 is down"}, "recovery", {"limit_s": 20}),
        ({"trouble": "The disk is full."}, "recovery", None),
        (
            {"trouble": DEAD_DISK, "exits": [{"node": "db", "earliest": 5}, {"node": "web", "earliest": 8}]},
            "accident",
            {"intact_until": 5, "disk_of": "db"},
        ),
        (
            {"limits": [{"text": "No sync."}], "topology": [{"name": "db"}, {"name": "pool", "proxy": True}]},
            "settings_readings",
            [{"node": "db", "time": 0, "limits": [{"text": "No sync."}]}],
        ),
        ({"limits": [{"text": "No sync."}], "topology": [{"name": "a"}, {"name": "b"}]}, "settings_readings", None),
        ({"shrunk": "One fault is left: failed 3 of 3 times"}, "failure_rate", "failed 3 of 3 times"),
    ],
)
def test_a_member_is_derived_from_what_was_stored(run, member, expected):
    assert migrated(run).get(member) == expected


@pytest.mark.parametrize(("phases", "is_skipped"), [([], True), (["restarting all nodes"], False)])
def test_the_phases_show_whether_a_requested_restart_was_skipped(phases, is_skipped):
    run = {"options": {"final-restart": True}, "run_seconds": 9}
    run["phases"] = [{"name": name, "begin": 1, "end": 2} for name in phases]
    assert ("steps" in migrated(run)) == is_skipped


def sets(*reads):
    """An addition of 1 that is acknowledged, and then final reads with these results."""
    steps = [("add", 1, 1, {}), *(("read", None, value, {"read": "eventual", "final": True}) for value in reads)]
    events = []
    for f, argument, result, fields in steps:
        for type_, value in ((EventType.INVOKE, argument), (EventType.OK, result)):
            common = {"index": len(events), "time": len(events) * S, "process": 0, "key": "set0", "node": "n1"}
            events.append(Event(type=type_, f=f, value=value, **common, **fields))
    return events


@pytest.mark.parametrize(
    ("options", "events", "limit_s"),
    [
        ({"read-mode": "eventual", "param": ["convergence_timeout_s=2.5"]}, [], 2.5),
        ({"read-mode": "eventual"}, sets([], []), 9),
        ({"read-mode": "eventual"}, sets([], [1]), 60),
        ({"read-mode": None}, sets([], []), None),
    ],
    ids=["it was given", "the final reads timed out", "it was never reached", "there was no wait"],
)
def test_the_limit_for_work_of_release_0_7(options, events, limit_s):
    run = migrated(EVENTUAL | {"options": options}, events=lambda: events)
    assert run["recovery"].get("work_limit_s") == limit_s


@pytest.mark.parametrize("junk", [None, 7, "text", [7], {"name": []}])
def test_malformed_members_are_left_for_the_reader_to_report(junk):
    lists = ("nodes", "topology", "phases", "exits", "limits")
    names = (*lists, "options", "simulation", "recovery", "log_times", "shrunk", "trouble")
    for version in ("0.7.0", "0.10.0", junk):
        run = migrated({"version": version, **dict.fromkeys(names, junk)})
        assert run["phases"] == junk


def test_a_run_of_today_passes_unchanged():
    run = {"format": FORMAT, "options": {"cluster": "sim"}, "trouble": DEAD_DISK}
    assert migrate_run(run, OtherFiles()) == run


def test_recorded_times_apply_only_to_lines_without_a_timestamp_and_no_file_changes(tmp_path):
    base_s = 1_800_000_000
    run = {"format": 1, "wall_base_ns": base_s * S, "log_times": {"n1": [(1, 1000), (4, 7000)]}}
    (tmp_path / "run.json").write_text(json.dumps(run))
    (tmp_path / "nodes/n1").mkdir(parents=True)
    log = "starting\nstill starting\n2027-01-15T08:00:03Z ready\nTraceback"
    (tmp_path / "nodes/n1/node.log").write_text(log)
    model = load_run(tmp_path).model
    model = type(model)(info=model.info, logs={"n1": log})
    assert [line.time // S for line in model.log_lines("n1")] == [1, 1, 3, 7]
    assert json.loads((tmp_path / "run.json").read_text())["format"] == 1


def test_a_verdict_of_the_first_release_gets_the_fields_that_its_texts_held():
    text = "at 4.072 s: election safety: n2 has forgotten its vote"
    verdict = {"checkers": [{"checker": "simulation", "anomalies": [{"kind": "safety", "text": text}]}]}
    converted = migrate_verdict(verdict)
    [anomaly] = converted["anomalies"]
    assert anomaly["details"] == {"at_ns": 4_072_000_000, "rule": "election safety"}
    assert (anomaly["checker"], anomaly["promise"]) == ("simulation", "raft-invariants")
    assert migrate_verdict(converted) == converted, "`check` may have replaced the file"


def test_a_cause_keeps_its_log_lines(tmp_path):
    line = {"text": "disk full", "log_line": 3}
    (tmp_path / "run.json").write_text('{"format": 1}')
    RunFolder(tmp_path).save_verdict({"cause": {"rule": "", "text": "", "claims": [], "log_lines": [line]}})
    assert RunFolder(tmp_path).verdict()["cause"]["account"] == [line]


def power_failure(evidence):
    value = {"action": "begin", "targets": ["n1"]}
    event = Event(index=0, time=0, process="nemesis", type=EventType.OK, f="power", value=value, evidence=evidence)
    return History([event])


def test_undone_names_are_read_from_their_text():
    history = power_failure({"n1": {"names": ["creating a", "removing b"], "names_kept_by_ext4": ["creating a"]}})
    [event] = migrate_history(history, Writer(1, (0, 5))).nemesis
    assert lost_names(event.evidence["n1"]) == (Unsynced("creating", "a"), Unsynced("removing", "b"))
    assert lost_only_under_posix(event.evidence["n1"]) == (Unsynced("creating", "a"),)


@pytest.mark.parametrize(("release", "semantics"), [((0, 7), "linux-any-byte"), ((0, 8), None)])
def test_release_0_7_tore_writes_at_any_byte(release, semantics):
    [event] = migrate_history(power_failure({"n1": {"semantics": "linux"}}), Writer(1, release)).nemesis
    assert event.value.get("semantics") == semantics


@pytest.mark.parametrize(("release", "omitted"), [((0, 13), [False, False, True]), ((0, 14), [False] * 3)])
def test_a_position_that_was_always_0_was_not_reported(release, omitted):
    polls = [{"node": "n1", "applied": 0}, {"node": "n1", "applied": 4}, {"node": "n2", "applied": 0}]
    assert ["omitted" in poll for poll in migrate_polls(polls, Writer(1, release))] == omitted


def test_a_crash_point_is_read_from_its_text():
    [converted] = migrate_crash_points([{"point": "sync wal/#.log"}])
    assert converted["record"] == {"call": "sync", "path": "wal/#.log"}
