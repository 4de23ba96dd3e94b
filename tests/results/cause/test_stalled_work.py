"""The fault and the log line by which a stall is explained."""

import pytest

from raftstorm.results.analysis.cause.preceding_faults import with_circumstances
from raftstorm.results.analysis.cause.stalled_work import logged_reason, stall_cause
from raftstorm.results.analysis.cause.verdict_json import with_causes
from tests.results.cause.short_runs import (
    APPLICATION,
    END,
    anomaly,
    hit,
    log,
    op,
    run,
    text_of,
    unconfirmed,
    with_interval,
)
from tests.results.cause.story import MS

KILL = hit("kill", 4000, 6000, "n4")
KILLED = "At 4.0 s, n4 was stopped"
BOTH = "2 faults may be related: at 4.0 s, n4 was stopped; "
TRACEBACK = '\nTraceback (most recent call last):\n  File "worker.py", line 1\nKeyError: 7'
FRAMES = TRACEBACK.replace("line 1", 'line 1, in run\n  File "/srv/app/w.py", line 2, in get')


def explain(*events, stopped=5000, logs=None, **details):
    evidence = run(*events, logs=logs, topology=APPLICATION)
    return with_interval(stall_cause, anomaly("stalled", evidence.operations, time=stopped * MS, **details), evidence)


@pytest.mark.parametrize(
    ("events", "text"),
    [
        ([], "not known: no fault had been injected"),
        ([hit("kill", 9000, 9500, "n4")], "not known: no fault had been injected"),
        # The period reaches to the oldest waiting request.
        ([hit("kill", 9000, 9500, "n4"), op(8000, "add", 1)], "At 9.0 s, n4 was stopped"),
        ([hit("kill", 1000, 1500, "n3"), KILL, hit("kill", 15_000, 15_500, "n3")], KILLED),
        ([hit("kill", 1000, 1500, "n3")], "At 1.0 s, n3 was stopped"),
        # Work had no time to resume between these two.
        ([KILL, hit("kill", 8000, 8500, "n3")], f"{BOTH}at 8.0 s, n3 was stopped"),
        ([hit("cpu", 3000, 5500, "n3"), KILL], f"{BOTH}at 3.0 s, n3 was under the fault cpu until 5.5 s"),
        ([KILL, hit("pause", 5500, 7000)], f"{BOTH}at 5.5 s, the system was paused until 7.0 s"),
    ],
)
def test_a_stall_is_explained_by_the_fault_at_which_it_began(events, text):
    assert explain(*events).text == text


@pytest.mark.parametrize(("kill", "details"), [(KILL, {"node": "n2"}), (unconfirmed(KILL), {})])
def test_a_fault_on_another_node_or_an_unconfirmed_one_is_a_candidate(kill, details):
    evidence = run(kill)
    stall = {"kind": "stalled", "details": {"time": 5000 * MS, **details}}
    verdict = with_circumstances(with_causes({"verdict": "invalid", "anomalies": [stall]}, evidence), evidence)
    assert verdict["cause"]["text"].startswith("At 4.0 s, n4 was")
    assert "kill" in verdict["anomalies"][0]["details"]["after"]


def test_its_own_faults_and_errors_come_first_for_a_stalled_replica():
    logs = {"n2": log((7000, "ERROR cannot apply")), "n3": log((6000, "ERROR job failed"))}
    found = explain(hit("kill", 3000, 9000, "n4"), hit("kill", 4000, 6000, "n1", "n2"), node="n2", logs=logs)
    assert found.text.endswith(": at 4.0 s, n2 was stopped, like n1; at 3.0 s, n4 was stopped. n2 logged: cannot apply")
    assert found.circumstance == "stalled"


@pytest.mark.parametrize(
    ("stopped", "logged", "is_quoted"),
    [(7500, 3500, False), (7500, 4500, True), (12_000, 4500, False), (12_000, 11_000, True), (7500, 16_000, False)],
)
def test_an_error_counts_from_the_fault_or_from_just_before_a_later_stall(stopped, logged, is_quoted):
    found = explain(KILL, stopped=stopped, until=15_000 * MS, logs={"n3": log((logged, "ERROR job failed"))})
    assert found.text == (f"{KILLED}. n3 logged: job failed" if is_quoted else KILLED)


@pytest.mark.parametrize(
    ("node", "messages", "text"),
    [
        ("n3", ["ERROR first", "ERROR second"], ". n3 logged: first"),
        ("n3", ["ERROR job failed", "INFO retrying", "INFO waiting"], ". n3 logged: job failed"),
        ("n3", ["WARN retrying after an error", "ERROR gave up"], ". n3 logged: gave up"),
        ("n3", ["ERROR connection refused", "ERROR gave up"], ". n3 logged: gave up"),
        ("n3", [f"ERROR job failed{TRACEBACK}"], ". n3 logged: job failed (KeyError: 7)"),
        ("n3", [f"ERROR callback\nhandle: <run>{FRAMES}"], ". n3 logged: callback (KeyError: 7, at app/w.py:2 in get)"),
        ("n3", ["ERROR job failed", f"WARN another{FRAMES}"], ". n3 logged: job failed"),
        ("n3", ["INFO started", "INFO waiting\nwithout a timestamp"], ". n3 last logged: waiting"),
        ("n1", ["ERROR in a front end"], ""),
        ("n4", ["ERROR in the database"], ""),
    ],
)
def test_the_first_error_of_a_worker_is_quoted_or_else_its_last_line(node, messages, text):
    evidence = run(topology=APPLICATION, logs={node: log(*enumerate(messages, 5000))})
    assert text_of(logged_reason(0, END * MS, None, evidence)) == text


def test_the_last_line_of_one_of_several_workers_is_not_quoted():
    topology = [*APPLICATION, {"name": "n5", "role": "worker", "calls": ["db"]}]
    assert logged_reason(0, END * MS, None, run(topology=topology, logs={"n3": log((5000, "INFO waiting"))})) == []


def test_an_idle_replica_may_have_stopped_at_any_fault_before_the_next_write():
    lines = log((9100, "ERROR Lost connection"), (9600, "ERROR no such position"), (9700, "ERROR Got fatal error 7"))
    evidence = run(op(4000, "read", None), hit("kill", 9000, 9500, "n1"), op(9900, "write", 1), logs={"n2": lines})
    found = with_interval(stall_cause, anomaly("stalled", (), time=1000 * MS, node="n2"), evidence)
    assert "n1 was stopped" in found.text
    assert "fatal error 7" in found.text


@pytest.mark.parametrize(
    "error", ["FATAL:  requested WAL segment 7 has already been removed", "# Unable to AUTH to MASTER: -WRONGPASS", ""]
)
def test_a_stalled_replica_is_quoted_on_replication_and_not_on_its_clients(error):
    routine = ["FATAL:  the database system is starting up", "ERROR:  cannot use serializable mode in a hot standby"]
    evidence = run(logs={"n2": log(*enumerate([*routine, error, *routine], 5000))})
    quoted = text_of(logged_reason(0, END * MS, "n2", evidence))
    assert quoted.partition(" logged: ")[2] == error.partition(" ")[2].strip()
