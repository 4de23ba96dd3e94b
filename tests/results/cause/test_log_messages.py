"""Quoting the logs of systems without traces."""

from __future__ import annotations

from dataclasses import replace

import msgspec
import pytest

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.servers.stack_traces import last_crash
from raftstorm.results.analysis.cause.analysis import causes
from raftstorm.results.analysis.cause.log_messages import (
    election_of,
    lines_naming,
    log_message,
    logs_of,
    recent_election,
)
from raftstorm.results.analysis.cause.verdict_json import with_causes
from raftstorm.results.storage.run_info import decode_run
from raftstorm.results.storage.stored_verdict import StoredAnomaly, decode_verdict
from raftstorm.results.views.headline import headlines
from tests.results.cause.story import done, fault, story

BASE_NS = 1_700_000_000 * 10**9
"""2023-11-14T22:13:20Z, when the run began. The read is answered 2 s later."""


def cause_text(evidence) -> str:
    return causes([StoredAnomaly("odd", operations=[evidence.operations[0].invoked])], evidence)[0].text


def why(log: str, *others: list[Event], **members: object) -> str:
    evidence = story([done(1900, 2000, "read", 5, index=3), *others])
    run = {**evidence.info.content, "wall_base_ns": BASE_NS, **members}
    evidence = replace(evidence, info=decode_run(run), logs={"n1": log, "n2": log.replace("slow", "other")})
    return cause_text(evidence)


@pytest.mark.parametrize(
    "line",
    [
        '{"level":"warn","ts":"2023-11-14T22:13:21.900Z","msg":"r1 is slow"}',
        "[41] 2023/11/14 22:13:21.900000 [WRN] r1 is slow",
        "2023-11-14 22:13:21,900 n1 ERROR: r1 is slow",
        "2023-11-14 22:13:21.900000+00:00 [warning] <0.581.0> r1 is slow",
    ],
    ids=["etcd", "nats", "python", "erlang"],
)
def test_last_warning_before_the_response_is_quoted(line: str) -> None:
    later, fine = line.replace(":21", ":23").replace("slow", "full"), line.replace("warn", "info").replace("WRN", "INF")
    log = "\n".join([line.replace(":21", ":19"), line, fine.replace("ERROR", "INFO").replace("slow", "fine"), later])
    assert why(log) == "At 1.9 s, n1 logged: r1 is slow"
    assert "logged" not in why(log.replace("r1", "r12")), "about something else"
    assert "logged" not in why(later), "after the answer"
    assert "logged" not in why(log, fault("clock", 100, 300)), "its time is unknown"
    assert "logged" not in why(log, backend={"name": "ssh", "simulated": False, "shares_clock": False})


@pytest.mark.parametrize("log", ["", "\x00", "2023-99-99 99:99:99 ERROR x", '{"level":"warn"', "ERROR"])
def test_unrecognized_logs_are_ignored(log: str) -> None:
    assert "logged" not in why(log)


def test_a_skewed_node_is_quoted_at_the_true_time() -> None:
    jump = fault("clock", 100, 5000, targets=["n1"], offset_s=-60.0)
    log = "2023-11-14 22:13:19,000 INFO: started\n2023-11-14 22:12:21,900 ERROR: r1 is slow"
    assert "At 1.9 s, n1 logged: r1 is slow" in why(log, jump)
    assert "logged" not in why("2023-11-14 22:13:21,900 ERROR: r1 is slow", jump)


def test_sidecars_and_other_tiers_may_be_quoted_but_no_peers() -> None:
    evidence = story([done(1900, 2000, "read", 5, index=3)])
    topology = [{"name": name, "role": "store" if name == "n5" else "database"} for name in evidence.nodes]
    messages = {"n1": "restarting", "n2": "became leader", "n5": "became leader", "watcher": "+switch-master main"}
    messages |= {"n1/agent": "demoting self", "n2/agent": "promoting self", "dashboard": "page served"}
    logs = {name: f"1:X 14 Nov 2023 22:13:22.000 # {text}" for name, text in messages.items()}
    run = {**evidence.info.content, "wall_base_ns": BASE_NS, "topology": topology}

    found = replace(evidence, info=decode_run(run), logs=logs)
    assert {*logs_of("n1", found)} == {"n1", "n5", "n1/agent", "watcher", "dashboard"}


def test_an_election_takes_its_time_from_the_log_where_polls_lag() -> None:
    evidence = story([done(1900, 2000, "read", 5, index=3), fault("pause", 1000, 3000, targets=["n2"])])
    seen = [(500, "n2", "leader", 1), (1800, "n1", "follower", 1), (2300, "n1", "leader", 2)]
    polls = [{"time": time * 10**6, "node": node, "role": role, "term": term} for time, node, role, term in seen]
    logs = {"n1": "2023-11-14 22:13:21.980 [INFO] entering leader state"}
    evidence = replace(
        evidence, info=decode_run({**evidence.info.content, "wall_base_ns": BASE_NS}), logs=logs, statuses=polls
    )
    assert cause_text(evidence) == (
        "At 1.0 s, n2 was paused until 3.0 s. At 2.0 s, n1 became leader 20 ms before the wrong result"
    )
    again = replace(evidence, statuses=[{"time": time * 10**6, "node": "n1", "role": "leader"} for time in (500, 2300)])
    assert "n1 became leader 20 ms before" in cause_text(again), "without terms, the polls show no election"


def test_a_term_has_one_election_however_often_the_log_mentions_it() -> None:
    evidence = story([done(1900, 2000, "read", 5, index=3), fault("pause", 500, 3000, targets=["n2"])])
    seen = [(300, "n2", "leader", 1), (900, "n1", "follower", 1), (1100, "n1", "leader", 2), (2300, "n1", "leader", 2)]
    polls = [{"time": time * 10**6, "node": node, "role": role, "term": term} for time, node, role, term in seen]
    log = (
        "2023-11-14 22:13:21.000 [INFO] Entering primary catch-up mode\n"
        "2023-11-14 22:13:21.980 [INFO] Transition to primary complete"
    )
    info = decode_run({**evidence.info.content, "wall_base_ns": BASE_NS})
    evidence = replace(evidence, info=info, logs={"n1": log}, statuses=polls)

    election = recent_election(2000 * 10**6, evidence)
    assert election.log_line == 1
    assert election == election_of(evidence.leaderships[-1], evidence)


def test_the_only_known_group_need_not_hold_the_key() -> None:
    evidence = story([done(1900, 2000, "read", 5, index=3)])
    polls = [{"time": 0, "node": "n2", "role": "follower", "groups": {"metadata": {"role": "leader"}}}]
    evidence = replace(evidence, statuses=polls)
    assert evidence.leaderships
    assert not evidence.about(evidence.operations).leaderships


def test_an_undecided_key_gets_the_error_that_names_it() -> None:
    evidence = story([done(1900, 2000, "read", 5, index=3)])
    log = "2023-11-14 22:13:21.800 [error] r1 failed to start\n2023-11-14 22:13:21.900 [error] r12 is slow"
    evidence = replace(evidence, info=decode_run({**evidence.info.content, "wall_base_ns": BASE_NS}), logs={"n1": log})
    verdict = {"verdict": "unknown", "checkers": [{"reason": "it may remain", "details": {"undecided_key": "r1"}}]}
    assert with_causes(verdict, evidence)["checkers"][0]["reason"].endswith("n1 logged: r1 failed to start")


@pytest.mark.parametrize("level", ["ERROR", "INFO"])
def test_a_message_has_no_name_of_a_process(level: str) -> None:
    assert log_message(f"[2026-12-31 02:33:10,486: {level}/MainProcess] job failed") == "job failed"


def explained(*lines: str) -> dict:
    evidence = story([done(1000, 1100, "write", 5, index=2), done(2900, 3000, "read", 4, index=3)])
    log = "\n".join(f"2023/11/14 22:13:{line}" for line in lines)
    evidence = replace(evidence, info=decode_run({**evidence.info.content, "wall_base_ns": BASE_NS}), logs={"n1": log})
    anomaly = {"kind": "odd", "operations": [op.invoked for op in evidence.operations]}
    return with_causes({"verdict": "invalid", "anomalies": [anomaly]}, evidence)


def test_lines_are_chosen_by_key_and_value_and_by_rarity_but_not_by_their_words() -> None:
    routine = [f"22 [raft] truncating at {n}, r1 = 7" for n in range(60)]
    verdict = decode_verdict(explained("19 hello", "21 [store] set r1 = 5", *routine, "22 hello", "22 gardening"))
    assert [line.log_line for line in verdict.cause.excerpt] == [2, 64]
    assert [event.as_event() for event in verdict.cause.events if event.log_line] == [
        "1.00-2.00 s n1 logged: [store] set r1 = 5",
        "2.00-3.00 s n1 logged: gardening",
    ]


@pytest.mark.parametrize(("outcome", "title"), [(EventType.OK, "Lost write"), (EventType.INFO, "Dirty read")])
def test_only_an_acknowledged_write_is_called_lost(outcome, title) -> None:
    invoke, completion = done(1000, 1100, "write", 5, index=2)
    write = [invoke, msgspec.structs.replace(completion, type=outcome)]
    evidence = story(
        [write, done(1900, 2000, "read", 5, index=2, process=7), done(2900, 3000, "read", None, index=3, process=7)]
    )
    anomaly = {"kind": "lost-write", "operations": [op.invoked for op in evidence.operations[1:]]}
    verdict = with_causes({"verdict": "invalid", "anomalies": [anomaly]}, evidence)
    assert headlines(decode_verdict(verdict))[0].title == title
    assert verdict["failures"][0]["title"] == title.lower()


@pytest.mark.parametrize(
    "form", ["r1 = {value} at {index}", "r1: index {index}, value {value}", "{index}: put {value} in r1"]
)
def test_the_value_is_told_from_an_index_wherever_a_line_has_it(form: str) -> None:
    evidence = story([done(100 * n, 100 * n + 50, "write", n, index=n) for n in range(1, 6)])
    log = "\n".join(form.format(value=n, index=n + 2) for n in range(1, 6))
    found = lines_naming([evidence.operations[3]], "n1", replace(evidence, logs={"n1": log}))
    assert [line.number for line in found] == [4]


@pytest.mark.parametrize("prefix", ["2023-11-14 22:13:21,500 [error] ", "2023-11-14 22:13:21,500 [notice] ", " "])
def test_the_most_severe_line_of_a_failed_node_is_quoted(prefix: str) -> None:
    lines = [
        "2023-11-14 22:13:21,400 [warning] the disk is slow",
        f"{prefix}** FATAL ** Failed to merge schema",
        *(f"2023-11-14 22:13:21,900 INFO {text}" for text in ("Starting", "Licensed", "Welcome", "See the error log")),
    ]
    assert last_crash(lines, gave_up=True).error == "Failed to merge schema"
    evidence = story([done(900, 1000, "read", 5, index=3), done(29_000, 30_000, "read", 5, index=3, node="n2")])
    evidence = replace(
        evidence, info=decode_run({**evidence.info.content, "wall_base_ns": BASE_NS}), logs={"n1": "\n".join(lines)}
    )
    details = {"node": "n1", "time": 2 * 10**9, "until": 30 * 10**9}
    [cause] = causes([StoredAnomaly("stuck-node", details=details)], evidence)
    quoted = [line.text for line in cause.account if line.log_line]
    assert [text.removeprefix("FATAL ** ") for text in quoted] == ["Failed to merge schema"]
