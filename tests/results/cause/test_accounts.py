"""Hypotheses on the history, accounts of nodes, and the identity of crashes."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import FINAL_RESTART, NEMESIS, Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.objects import ObjectLinearizability
from raftstorm.checkers.servers.server_exits import ServerExit, check_exits
from raftstorm.harness.checking.verdict_json import verdict_object
from raftstorm.harness.driver.recovery.final_restart import restart_all
from raftstorm.harness.systems.custom.session import error_text
from raftstorm.results.analysis.cause.expected import with_expected
from raftstorm.results.analysis.cause.verdict_json import with_causes
from raftstorm.results.analysis.failure_signature import FailureGroup, ObservedFailure
from raftstorm.results.analysis.likeness import (
    may_be_same,
)
from raftstorm.results.analysis.same_failure import failure_groups
from raftstorm.results.storage.masking import known_secrets
from raftstorm.results.storage.run_info import RunInfo, decode_run
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.headline import headlines
from tests.results.cause.story import MS, done, fault, story


def op(begin, end, f, value, **more):
    return done(begin, end, f, value, index=None, process=begin, **more)


def refused(begin, value, reason="leadership lost"):
    invoke, completion = op(begin, begin + 10, "add", value)
    return [invoke, msgspec.structs.replace(completion, type=EventType.FAIL, error=f"Refused: {reason}")]


def explained(model, events, log=""):
    checker = ObjectLinearizability(model, name="own: linearizable")
    evidence = replace(story(events), checkers={"own": [checker]})
    if log:
        evidence = replace(
            evidence,
            info=decode_run({**evidence.info.content, "wall_base_ns": 1_700_000_000 * 10**9}),
            logs={"n1": log},
        )
    recorded = [event for each in evidence.operations for event in (each.invoke, each.completion)]
    history = History(sorted(recorded, key=lambda event: event.index))
    return with_causes(verdict_object([checker.check(Recording(history), Budget())], history, ()), evidence)


@pytest.mark.parametrize(
    ("model", "events", "circumstance", "words"),
    [
        (
            "counter",
            [op(0, 10, "add", 1), op(20, 30, "read", 1), op(40, 900, "add", 5), op(950, 960, "read", 11)],
            "applied-twice",
            "add 5 of r1 was acknowledged through n1 at 0.9 s after 860 ms, and the key's history is valid if it was "
            "applied twice",
        ),
        (
            "counter",
            [op(0, 10, "add", 1), op(40, 50, "add", 5), op(950, 960, "read", 1)],
            "never-applied",
            "add 5 of r1 was acknowledged",
        ),
        ("set", [refused(0, 1), op(40, 50, "read", [1])], "refused-but-applied", "(Refused: leadership lost)"),
        ("set", [refused(0, 1), refused(1, 2), op(40, 50, "read", [1, 2])], "refused-but-applied", "1 other refused"),
        ("counter", [op(0, 10, "add", 3), op(20, 30, "add", -3), op(40, 50, "read", 3)], "", "not known"),
        ("counter", [op(0, 10, "add", 1), op(40, 50, "read", 7)], "", "not known"),
    ],
)
def test_a_hypothesis_is_stated_only_if_it_makes_the_key_valid(model, events, circumstance, words):
    verdict = explained(model, events)
    cause = verdict["cause"]
    assert cause["circumstance"] == circumstance
    assert words in cause["text"]
    if circumstance:
        assert cause["claims"][0]["operation"] in verdict["anomalies"][0]["operations"]


def test_a_routine_refusal_is_not_suspected_because_its_value_fits():
    routine = [refused(100 + 20 * number, 1, "no leader") for number in range(60)]
    assert "refused" not in explained("counter", [*routine, op(2000, 2010, "read", 1)])["cause"]["text"]
    cause = explained("counter", [refused(0, 1), *routine, op(2000, 2010, "read", 1)])["cause"]
    assert "(Refused: leadership lost)" in cause["text"]


INSTALLED_AT_3_S = "2023-11-14T22:13:20.100Z started\n2023-11-14T22:13:23.000Z Installed remote snapshot"


def test_no_write_is_suspected_if_the_server_had_replaced_its_data_before_it():
    events = [op(0, 10, "add", 5), op(20, 30, "read", 5), op(4000, 4010, "add", 5), op(5000, 5010, "read", 15)]
    assert "applied twice" in explained("counter", events)["cause"]["text"]
    text = explained("counter", events, INSTALLED_AT_3_S)["cause"]["text"]
    assert "Installed remote snapshot" in text
    assert "applied twice" not in text


def test_no_crash_is_blamed_if_the_server_had_replaced_its_data_before_it():
    seen = [op(0, 10, "add", 5), op(20, 30, "read", [5])]
    events = [*seen, fault("kill", 6000, 6100, targets=["n1"]), op(9000, 9010, "read", [])]
    assert explained("set", events)["cause"]["circumstance"] == "lost-in-crash"
    assert not explained("set", events, INSTALLED_AT_3_S)["cause"]["circumstance"]


def test_an_element_that_returns_is_not_called_lost():
    missed = [op(0, 10, "add", 1), op(20, 30, "read", [])]
    assert headlines(decode_verdict(explained("set", missed)))[0].title == "Lost element on r1"
    returned = explained("set", [*missed, op(40, 50, "read", [1])])
    assert headlines(decode_verdict(returned))[0].title == "Temporarily missing element on r1"
    [failure] = returned["failures"]
    assert (failure["id"], failure["title"]) == ("own:lost-element", "temporarily missing element")


def traceback(function, line, index):
    frame = f'  File "/srv/raft/log.py", line {line}, in {function}'
    return ["Traceback (most recent call last):", frame, "    x[i]", "    ^^^^", f"IndexError: no entry {index}"]


def crashed(*logs, events=()):
    exits = [
        ServerExit(node=f"n{number}", code=1, started=0, earliest=9000 * MS, time=9000 * MS, log=log)
        for number, log in enumerate(logs, 1)
    ]
    evidence = story([op(0, 10, "read", 1), *events])
    result = check_exits(exits, [], {exited.node: "\n".join(exited.log) for exited in exits})
    return with_causes(verdict_object([result], History([]), ()), evidence), evidence


def test_a_crash_is_identified_by_its_error_and_function():
    verdict, evidence = crashed(traceback("term", 57, 3), traceback("term", 61, 99), traceback("append", 57, 3))
    assert verdict["anomalies"][0]["text"].endswith("IndexError: no entry 3 (at raft/log.py:57 in term)")
    assert [each["anomalies"] for each in verdict["failures"]] == [[0, 1], [2]]
    first, second = failure_groups(RunInfo(), decode_verdict(verdict))
    assert not may_be_same(first, second)
    released = FailureGroup((ObservedFailure(msgspec.structs.replace(first.primary, site=""), ""),))
    assert may_be_same(released, first)
    expected = with_expected(verdict, ["node failed containing ^^^^ / IndexError: no entry 99"], "raft", evidence)
    assert [bool(each.get("expected")) for each in expected["anomalies"]] == [False, True, False]


@pytest.mark.parametrize(
    ("more", "damage"),
    [
        ({}, "kept 12 of its 64 unsynced bytes"),
        ({"left_zeros": True}, "lost 52 of its 64 unsynced bytes, which left zeros in the file"),
    ],
)
def test_a_crash_is_traced_to_the_file_that_a_power_failure_tore(more, damage):
    events = fault("power", 5000, 8000, targets=["n1"])
    torn = {"n1": {"files": [{"path": "0-data/state.json", "lost_bytes": 52, "kept_bytes": 12, **more}]}}
    events[1] = msgspec.structs.replace(events[1], evidence=torn)
    verdict, _ = crashed(["12:00:01 [ERROR] read state: bad JSON"], events=events)
    assert verdict["failures"][0]["site"] == "read state: bad JSON"
    assert f"At 5.0 s, n1 lost power, and data/state.json {damage}" in verdict["cause"]["text"]


def test_a_crash_after_a_restart_names_the_disk_error_before_that():
    events = [fault("disk", 8000, None, targets=["n1"], shape="eio"), fault("kill", 8100, None, "f2", targets=["n1"])]
    text = crashed(["panic: log not found"], events=events)[0]["cause"]["text"]
    assert text.startswith("2 faults may be related: at 8.1 s, n1 was stopped; at 8.0 s, n1 got the error EIO.")


def test_an_assertion_has_no_time_so_no_fault_is_listed_before_it():
    anomaly = {"kind": "assertion-failed", "text": "", "checker": "assertions", "details": {"node": "n1", "start": 1}}
    evidence = story([op(0, 10, "read", 1), fault("kill", 8100, 8200, targets=["n1"])])
    assert not headlines(decode_verdict(with_causes({"verdict": "invalid", "anomalies": [anomaly]}, evidence)))[
        0
    ].events


def test_a_crash_that_made_the_final_restart_fail_is_traced_to_that_restart():
    value = {"targets": ["n1"]}
    restart = Event(index=0, time=8000 * MS, process=NEMESIS, type=EventType.FAIL, f=FINAL_RESTART, value=value)
    assert "the final restart" in crashed(["panic: log not found"], events=[[restart]])[0]["cause"]["text"]


def test_a_crash_loop_is_dated_by_its_first_exit():
    verdict, evidence = crashed(["panic: log not found"])
    exits = [{"node": "n1", "code": code, "time": time * MS} for code, time in ((137, 900), (1, 2000), (1, 9000))]
    verdict = with_causes(verdict, replace(evidence, info=decode_run({**evidence.info.content, "exits": exits})))
    assert (
        headlines(decode_verdict(verdict))[0].events[-1].as_event()
        == "2.00 s n1 crashed, the first of at least 2 times"
    )


def test_a_servers_message_is_masked_and_bounded():
    known_secrets().add("ACCOUNT_TOKEN", "s3cr3t-t0ken-of-accounts")
    assert error_text(OSError("leadership\nlost")) == "OSError: leadership lost"
    text = error_text(OSError("x" * 190 + "s3cr3t-t0ken-of-accounts" + "y" * 5000))
    assert "s3cr3t" not in text
    assert len(text) < 250


def power(number, begin, path):
    events = fault("power", begin, begin + 500, f"f{number}", targets=["n1"])
    report = {"files": [{"path": path, "lost_bytes": 5}], "caveat": "It may have called syncfs."}
    events[1] = msgspec.structs.replace(events[1], evidence={"n1": report})
    return events


@pytest.mark.parametrize(
    ("error", "blamed", "file"),
    [
        ("no usable snapshots", "f1", "state.bin"),
        ("vote.json is empty", "f2", "vote.json"),
        ("index out of range in data", "f3 f2 f1", None),
    ],
)
def test_of_several_power_failures_the_one_whose_file_the_error_names_is_blamed(error, blamed, file):
    paths = {1000: "data/snapshots/state.bin", 3000: "data/vote.json", 8000: "data/log.db", 9500: "data/vote.json"}
    events = [power(number, *each) for number, each in enumerate(paths.items(), 1)]
    [found] = headlines(decode_verdict(crashed([f"[ERROR] {error}"], events=events)[0]))
    assert [claim.fault for claim in found.context if claim.fault] == blamed.split()
    assert file in found.context_text if file else "bytes" not in found.context_text
    assert bool(found.limitations) == bool(file)
    assert "f4" not in [event.fault for event in found.events]


def power_failures(renames):
    """Returns four power failures. `renames` has those that undid a rename, with their nodes. The others hit n1."""
    events = []
    for number in (1, 2, 3, 4):
        node = renames.get(number, "n1")
        failure = fault("power", 4000 * number, 4000 * number + 500, f"f{number}", targets=[node])
        report = {node: {"lost_names": ["renaming data/new to data/db" if number in renames else "creating data/tmp"]}}
        events.append([failure[0], msgspec.structs.replace(failure[1], evidence=report), *failure[2:]])
    return events


@pytest.mark.parametrize(
    ("renames", "named"),
    [({1: "n1"}, ["f1"]), ({1: "n1", 2: "n1"}, ["f1", "f2"])],
)
def test_a_power_failure_is_listed_with_the_rename_that_it_undid(renames, named):
    events = [op(0, 10, "add", 5), *power_failures(renames), op(20000, 20010, "read", [])]
    held = {"n1": {"keys": 1}, "n2": {"keys": 2}, "n3": {"keys": 2}}
    differs = {"kind": "members-differ", "text": "n1 has keys 1", "checker": "member-states", "details": {"held": held}}
    for verdict in (
        explained("set", events),
        with_causes({"verdict": "invalid", "anomalies": [differs]}, story(events)),
    ):
        [found] = headlines(decode_verdict(verdict))
        undone = [event for event in found.events if "undone" in event.text]
        assert [event.fault for event in undone] == named
        assert all(event.text == "lost power, and renaming data/new to data/db was undone" for event in undone)
        faults = [event.fault for event in found.events if event.fault]
        assert len(faults) == len({*faults})


def test_a_rename_that_was_undone_before_the_node_was_last_right_is_not_named():
    right = [
        op(0, 10, "add", 5),
        *power_failures({1: "n1"})[:1],
        op(9000, 9010, "add", 6),
        op(9100, 9110, "read", [5, 6]),
    ]
    [found] = headlines(decode_verdict(explained("set", [*right, op(20000, 20010, "read", [5])])))
    assert not [event for event in found.events if "undone" in event.text]


def test_a_crash_mentions_a_lost_name_and_reads_a_shortened_json_line():
    names = [
        "creating data/x.snap",
        "creating data/wal/.touch",
        "removing data/wal/.touch",
        "removing data/snap/1.snap",
    ]
    events = fault("power", 5000, 8000, targets=["n1"])
    events[1] = msgspec.structs.replace(
        events[1], evidence={"n1": {"lost_names": names, "lost_only_under_posix": names}}
    )
    verdict, _ = crashed(['{"level":"fatal","msg":"bad wal","error":"gap","stacktrace":"main.re'], events=events)
    assert verdict["failures"][0]["site"] == "bad wal: gap"
    assert "touch" not in verdict["cause"]["text"]
    assert "creating data/x.snap was undone" in headlines(decode_verdict(verdict))[0].caveats[0]


def test_a_loss_in_the_final_restart_says_that_ext4_would_have_kept_the_name():
    names = ["removing data/old", "creating data/log.7"]
    report = {"files": [{"path": "data/a", "lost_bytes": 5}], "lost_names": names, "lost_only_under_posix": names}
    cut = SimpleNamespace(reason=None, obstacles={}, details={"n1": {**report, "caveat": "It may have called syncfs."}})
    restored = SimpleNamespace(reason=None, details={"n1": {"pid": 7}})
    power = SimpleNamespace(cut=AsyncMock(return_value=cut), restore=AsyncMock(return_value=restored))
    restart = []
    sink = SimpleNamespace(record=lambda **fields: restart.append(Event(index=0, time=6000 * MS, **fields)))
    asyncio.run(restart_all(["n1"], SimpleNamespace(power=power, processes=None), sink, power_loss=True))
    [found] = headlines(decode_verdict(explained("set", [op(0, 10, "add", 5), restart, op(9000, 9010, "read", [])])))
    [caveat] = found.caveats
    assert "creating data/log.7 was undone" in caveat
    assert "ext4" in caveat


def test_the_exception_before_an_exit_identifies_the_crash_and_a_pattern_may_quote_the_last_lines():
    def log(level, reason):
        trace = ["java.lang.RuntimeException: cannot start", f"Caused by: java.io.IOException: {reason}"]
        return [f"{level} Main - giving up", *trace, "\tat a.Store.load(Store.java:9)", "ERROR Main - Exiting"]

    verdict, evidence = crashed(log("ERROR", "no snapshot"), log("ERROR", "bad epoch"), log("WARN", "handled"))
    sites = [each["site"].partition(" at ")[0] for each in verdict["failures"]]
    assert sites == ["java.io.IOException: no snapshot", "java.io.IOException: bad epoch", "Main - Exiting"]
    expected = with_expected(verdict, ["node failed containing Main - Exiting"], "raft", evidence)
    assert all(each["expected"] for each in expected["anomalies"])


def test_an_account_has_the_faults_of_its_interval_and_none_after_the_anomaly():
    noise = [fault("pause", 1000 * k, 1000 * k + 100, f"f{k}", targets=["n2"]) for k in range(2, 150)]
    clock = fault("clock", 500, None, "f1", targets=["n1"], offset_s=-9.0)
    later = fault("kill", 90_600, 91_000, "f200", targets=["n1"])
    [found] = headlines(decode_verdict(explained("counter", [op(90_400, 90_500, "read", 7), clock, later, *noise])))
    assert "n1 had its clock 9.0 s behind" in found.context_text
    assert [event.fault for event in found.events] == ["f1", "f90", None]
