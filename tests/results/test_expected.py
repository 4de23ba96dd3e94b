"""Which anomalies an `--expected` pattern covers, in one run and in a nightly result."""

from __future__ import annotations

import json

import pytest

from raftstorm.checkers.history import History
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.expected import with_expected
from raftstorm.results.analysis.cause.verdict_json import with_causes
from raftstorm.results.analysis.expected_patterns import simulation_pattern_error
from raftstorm.results.analysis.same_failure import failure_groups, flatten_groups
from raftstorm.results.nightly.comparison import nightly_verdict
from raftstorm.results.nightly.outputs import write_outputs
from raftstorm.results.nightly.reader import read_result
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.headline import headlines
from tests.results.nightly.test_grouping import store


def violation(rule, at_s, kind="safety", text="something"):
    details = {"rule": rule, "at_ns": round(at_s * 1e9)}
    return {"checker": "simulation", "kind": kind, "text": f"at {at_s:.3f} s: {text}", "details": details}


def crash(text):
    return {"checker": "node-logs", "kind": "node-failed", "text": f"n1 failed at {text}"}


def marked(anomalies, patterns):
    evidence = Evidence.of(History([]), {}, RunInfo())
    verdict = with_causes({"verdict": "invalid", "anomalies": anomalies}, evidence)
    return with_expected(verdict, patterns, "raft", evidence)


VOTE = violation("votes-are-durable-first", 1)
READ = violation("reads-are-confirmed", 1, "promise")
STALL = violation("leaders-stay", 2, "liveness")
STALE = {"checker": "register: linearizable", "kind": "stale-read", "text": "an old value"}
TWICE = {"checker": "stream: exactly-once", "kind": "took-effect-twice", "text": "twice"}
OFFSETS = [
    {"checker": "stream: log-offsets", "kind": kind, "text": ""} for kind in ("duplicate-message", "lost-commit")
]
PANIC = "Crash freedom containing log.rs:7"


@pytest.mark.parametrize(
    ("pattern", "anomalies", "covered"),
    [
        ("votes-are-durable-first", [VOTE, violation("votes-are-kept", 2)], [True, True]),
        ("votes-are-durable-first", [VOTE, violation("logs-match", 2)], [True, False]),
        ("votes-are-durable-first", [VOTE, STALL, STALE], [True, False, False]),
        ("Vote synced before response", [violation("votes-are-kept", 0.5), VOTE], [False, True]),
        ("reads-are-confirmed", [READ, STALE, STALL], [True, True, False]),
        ("register: stale read", [STALE, STALL], [True, False]),
        ("took effect twice", [TWICE, *OFFSETS], [True, True, False]),
        ("leaders-stay", [STALL, violation("work-is-finished", 3, "quiescence")], [True, True]),
        ("leaders-stay", [STALL, violation("logs-match", 3)], [True, False]),
        ("failures-are-definite", [violation("failures-are-definite", 1, "promise"), STALL], [True, True]),
        ("same-state", [violation("same-log-same-state", 1)], [False]),
        ("failures-are-definite", [crash("x"), violation("failures-are-definite", 1, "promise")], [False, True]),
        (PANIC, [crash("log.rs:7"), crash("log.rs:71"), crash("log.rs:7")], [True, False, True]),
        (PANIC, [crash("log.rs:7"), STALL, violation("votes-are-kept", 3)], [True, True, False]),
    ],
)
def test_a_pattern_covers_its_failure_and_only_what_can_follow_from_it(pattern, anomalies, covered):
    assert ["expected" in anomaly for anomaly in marked(anomalies, [pattern])["anomalies"]] == covered


def test_the_unexpected_failure_is_reported_first():
    verdict = marked([VOTE, violation("logs-match", 2)], ["votes-are-durable-first"])
    assert verdict["cause"]["rule"] == "logs-match"
    assert [each.title.endswith("(expected)") for each in headlines(decode_verdict(verdict))] == [False, True]


@pytest.mark.parametrize(
    ("pattern", "error"),
    [
        ("votes-are-kept", None),
        ('raft: "Election safety" violated', None),
        ("register: stale read", None),
        (PANIC, None),
        ("votes-are-kep", "did you mean 'votes-are-kept'?"),
        ("crash fredom containing x", "did you mean 'Crash freedom'?"),
        ("nodes-keep-running", "would hide every crash"),
        ("nodes-keep-running containing", "lacks the text"),
        ("safety", "no invariant"),
        ("register", "no invariant"),
        ("", "no invariant"),
    ],
)
def test_unknown_and_too_broad_patterns_are_refused(pattern, error):
    message = simulation_pattern_error(pattern, ["register"])
    assert message is None if error is None else error in message


def test_nightly_tells_a_known_crash_from_a_new_one_and_names_unused_patterns(tmp_path):
    patterns = [PANIC, "votes-are-kep"]
    crashes = [crash("log.rs:7"), crash("log.rs:71")]
    folder = store(tmp_path, 1, flatten_groups(failure_groups(RunInfo(), decode_verdict(marked(crashes, patterns)))))
    text = write_outputs(folder, [], patterns)
    assert text.startswith("1 unexpected failure, 1 expected failure.")
    assert "log.rs:71" in text
    assert "did you mean 'votes-are-kept'?" in text
    assert nightly_verdict(read_result(folder), patterns) == "invalid"
    assert json.loads((folder / "night.json").read_text())["unmatched"] == ["votes-are-kep"]
    for file in ("junit.xml", "index.html", "summary.md"):
        assert "matched nothing" in (folder / file).read_text()


def test_adding_a_pattern_keeps_the_history_of_its_failure(tmp_path):
    before, now = (
        store(
            tmp_path,
            day,
            flatten_groups(failure_groups(RunInfo(), decode_verdict(marked([crash("log.rs:7")], patterns)))),
        )
        for day, patterns in ((1, []), (2, [PANIC]))
    )
    write_outputs(now, [before], [PANIC])
    summary = json.loads((now / "night.json").read_text())
    assert ([each["expected"] for each in summary["found"]], summary["missing"]) == ([True], [])
    assert nightly_verdict(read_result(now), [PANIC]) == "valid"
