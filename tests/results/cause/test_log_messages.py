"""Quoting the logs of systems without traces."""

from __future__ import annotations

from dataclasses import replace

import pytest

from raftstorm.checkers.events import Event
from raftstorm.results.analysis.cause.analysis import unknown
from raftstorm.results.analysis.cause.log_messages import unusual_lines
from tests.results.cause.story import done, fault, story

BASE_NS = 1_700_000_000 * 10**9
"""2023-11-14T22:13:20Z, when the run began. The read is answered 2 s later."""


def why(log: str, *others: list[Event], **options: str) -> str:
    evidence = story([done(1900, 2000, "read", 5, index=3), *others])
    run = {**evidence.run, "wall_base_ns": BASE_NS, "options": options}
    evidence = replace(evidence, run=run, logs={"n1": log, "n2": log.replace("slow", "other")})
    return unknown(evidence.operations, evidence).text


@pytest.mark.parametrize(
    "line",
    [
        '{"level":"warn","ts":"2023-11-14T22:13:21.900Z","msg":"r1 is slow"}',
        "[41] 2023/11/14 22:13:21.900000 [WRN] r1 is slow",
        "2023-11-14 22:13:21,900 n1 ERROR: r1 is slow",
    ],
    ids=["etcd", "nats", "python"],
)
def test_last_warning_before_the_response_is_quoted(line: str) -> None:
    later, fine = line.replace(":21", ":23").replace("slow", "full"), line.replace("warn", "info").replace("WRN", "INF")
    log = "\n".join([line.replace(":21", ":19"), line, fine.replace("ERROR", "INFO").replace("slow", "fine"), later])
    assert why(log).endswith(". n1 logged at that time: r1 is slow")
    assert "logged" not in why(log.replace("r1", "r12")), "about something else"
    assert "logged" not in why(later), "after the answer"
    assert "logged" not in why(log, fault("clock", 100, 300)), "its time is unknown"
    assert "logged" not in why(log, cluster="ssh")


@pytest.mark.parametrize("log", ["", "\x00", "2023-99-99 99:99:99 ERROR x", '{"level":"warn"', "ERROR"])
def test_unrecognized_logs_are_ignored(log: str) -> None:
    assert "logged" not in why(log)


def test_a_skewed_node_is_quoted_at_the_true_time() -> None:
    jump = fault("clock", 100, 5000, targets=["n1"], offset_s=-60.0)
    log = "2023-11-14 22:13:19,000 INFO: started\n2023-11-14 22:12:21,900 ERROR: r1 is slow"
    assert why(log, jump).endswith("logged at that time: r1 is slow")
    assert "logged" not in why("2023-11-14 22:13:21,900 ERROR: r1 is slow", jump)


def test_sidecars_and_other_tiers_are_quoted_on_roles() -> None:
    evidence = story([done(1900, 2000, "read", 5, index=3)])
    topology = [{"name": name, "role": "store" if name == "n5" else "database"} for name in evidence.nodes]
    messages = {"n1": "restarting", "n2": "new leader", "n5": "became leader", "watcher": "-sdown master main"}
    messages |= {"n1/agent": "demoting self", "n2/agent": "promoting self", "dashboard": "page served"}
    logs = {name: f"1:X 14 Nov 2023 22:13:22.000 # {text}" for name, text in messages.items()}
    run = {**evidence.run, "wall_base_ns": BASE_NS, "topology": topology}

    def quoted(*names: str) -> set[tuple[str | None, str]]:
        found = replace(evidence, run=run, logs={name: logs[name] for name in names})
        return {(line.node, line.text) for _, line in unusual_lines({"n1": (19 * 10**8, 3 * 10**9)}, found)}

    assert quoted(*logs) == {("n1", "restarting"), ("n5", "became leader"), ("n1/agent", "demoting self")}
    assert quoted("watcher", "dashboard", "n2") == {("watcher", "-sdown master main")}
