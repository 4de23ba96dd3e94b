"""The auditor accepts a true account of a small run, and finds each falsehood that is put into it."""

import json
import os

import pytest

from tests.audit.auditor import audit
from tests.audit.plugin import is_fresh_real_run

MS = 10**6
BASE_NS = 1_700_000_000 * 10**9


def fault(name, kind, steps, effect, state):
    """`steps` has the times of the request, its confirmation, the request to heal, and its confirmation."""
    shared = {"process": "nemesis", "f": kind, "fault": name, "effects": [effect], "evidence": {"n1": {"state": state}}}
    order = [("invoke", "begin"), ("ok", "begin"), ("invoke", "end"), ("ok", "end")]
    return [
        {**shared, "time": time * MS, "type": step, "value": {"action": action, "targets": ["n1"]}}
        for time, (step, action) in zip(steps, order, strict=False)
    ]


def request(sent, f, value):
    shared = {"process": sent, "f": f, "key": "k", "node": "n1", "value": value}
    return [{**shared, "time": sent * MS, "type": "invoke"}, {**shared, "time": (sent + 10) * MS, "type": "ok"}]


@pytest.fixture
def run(tmp_path):
    """n1 is killed between 2.5 s and 3 s, although that was requested at 1 s. A later pause is never confirmed."""
    events = [*request(500, "add", 7), *request(2490, "add", 8), *request(7000, "read", [8])]
    events += fault("f1", "kill", [1000, 3000, 5000, 6000], "stops-process", "gone")
    events += fault("f2", "pause", [8000], "pauses-process", "T")
    events = [event | {"index": index} for index, event in enumerate(sorted(events, key=lambda event: event["time"]))]
    polls = [{"time": time * MS, "node": "n1", "role": "leader"} for time in (1500, 2000, 3050, 6500)]
    for name, lines in {"history.jsonl": events, "status.jsonl": polls}.items():
        (tmp_path / name).write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    (tmp_path / "nodes" / "n1").mkdir(parents=True)
    (tmp_path / "nodes" / "n1" / "node.log").write_text("2023-11-14T22:13:22.400Z INFO snapshot installed at 7\n")
    metadata = {"wall_base_ns": BASE_NS, "backend": {"shares_clock": True, "simulated": False}, "options": {}}
    metadata |= {"phases": [{"name": "final reads", "begin": 6900 * MS}], "nodes": [{"name": "n1"}]}
    metadata["evidence"] = {"history.jsonl": (tmp_path / "history.jsonl").stat().st_size}
    (tmp_path / "run.json").write_text(json.dumps(metadata))
    return tmp_path


def claim(text, fact, time, until, **fields):
    return {"text": text, "fact": fact, "node": "n1", "time": time * MS, "until": until * MS, **fields}


WRITE = claim("n1 acknowledged add 7 of k at 0.5 s", "operation", 500, 510, operation=0)
KILL = claim(", at most 2.5 s before n1 was killed", "fault", 2490, 6000, by=3000 * MS, fault="f1")
LOGGED = claim("snapshot installed at 7", "", 2400, 2400, log_line=1)


def problems(run, *claims, **verdict):
    return " ".join(audit(run, {"cause": {"claims": [WRITE, *claims]}, **verdict}))


def test_true_statements_pass_although_a_poll_was_recorded_after_the_kill(run):
    assert problems(run, KILL, LOGGED, tested=["Every written key was read at the end."]) == ""


@pytest.mark.parametrize(
    ("false", "problem"),
    [
        (KILL | {"time": 1000 * MS, "by": 1000 * MS}, "n1 served a request that was sent at 2.49 s"),
        (KILL | {"time": 1000 * MS, "by": 1000 * MS}, "n1 answered a poll"),
        (KILL | {"time": 1000 * MS, "by": 1000 * MS}, "n1 logged at about 2.4 s"),
        (KILL | {"by": 4000 * MS}, "not dated between its request and its confirmation"),
        (KILL | {"text": ", 3.3 s before n1 was killed"}, "not the difference of two times"),
        (KILL | {"text": ". At 4.0 s, n1 was killed"}, "4.0 s is not the time of its evidence"),
        (KILL | {"text": "lost power"}, "its effects are"),
        (KILL | {"text": "was shut down gracefully"}, "its evidence on n1"),
        (KILL | {"text": 'was killed on logging "log compacted at 7"'}, "n1 did not log that"),
        (KILL | {"node": "n2"}, "it hit ['n1']"),
        (claim("was paused", "fault", 8000, 9000, fault="f2"), "never confirmed"),
        (claim("No fault was active", "no-fault", 2000, 4000), "f1 was active"),
        (claim("not known: no fault had been injected", "not-known", 0, 7000), "one had been injected"),
        (claim("while it was cut off from the majority", "cut-off", 500, 510), "cut off from [] only"),
        (claim("n1 last responded at 0.5 s", "last-response", 510, 4000), "it served a request at 2.50 s"),
        (claim("crashed", "failure", 4000, 4000), "no exit is recorded"),
        (claim("n2 became leader", "leader", 500, 500, node="n2"), "no poll shows it"),
        (claim("2 lost writes", "lost-writes", 0, 3000, count=2), "at most 1 operations qualify"),
        (WRITE | {"text": "n1 refused add 7"}, "the outcome was ok"),
        (LOGGED | {"text": "log truncated at 7"}, "line 1 of n1's log is"),
        (LOGGED | {"time": 4000 * MS}, "logged at about 2.4 s"),
        (claim("something new", "novel", 0, 0), "cannot check"),
    ],
)
def test_a_false_claim_is_found(run, false, problem):
    assert problem in problems(run, false)


def test_lines_of_a_summary_must_not_contradict_each_other(run):
    gaps = [{"text": "Not done: final reads (the run ended early)."}]
    assert "another line says" in problems(run, gaps=gaps, tested=["Every written key was read at the end."])


def test_a_run_that_was_changed_after_its_check_is_not_audited(run):
    assert not is_fresh_real_run(run)
    (run / "verdict.json").write_text("{}")
    assert is_fresh_real_run(run)
    os.truncate(run / "history.jsonl", 10)
    assert not is_fresh_real_run(run)


@pytest.mark.parametrize(
    ("time", "anomalies", "is_explained"),
    [(2800, [], True), (700, [], False), (7500, [], False), (700, [{"text": "n1 exited with code 1."}], True)],
)
def test_each_stop_belongs_to_a_fault_or_is_reported(run, time, anomalies, is_explained):
    exits = [{"node": "n1", "code": 1, "started": 0, "earliest": time * MS, "time": time * MS}]
    (run / "run.json").write_text(json.dumps(json.loads((run / "run.json").read_text()) | {"exits": exits}))
    verdict = {"checkers": [{"checker": "server-exits", "anomalies": anomalies}]}
    assert (audit(run, verdict) == []) == is_explained
