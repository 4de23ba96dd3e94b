"""One bug is one failure, however many checkers report it, and two bugs are two failures."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, ObservedFailure
from raftstorm.results.analysis.same_failure import failure_groups, flatten_groups, merge_groups, texts_by_failure
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.journal_entry import CellRun, Revision
from raftstorm.results.nightly.outputs import write_outputs
from raftstorm.results.nightly.reader import JOURNAL
from raftstorm.results.nightly.reproductions import expected_groups
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.stored_verdict import decode_verdict
from tests.results.nightly.fake_results import commit, encode_entry


def anomaly(checker: str, kind: str, *operations: int) -> dict[str, Any]:
    return {"checker": f"register: {checker}", "kind": kind, "text": kind, "operations": [*operations]}


def cause(rule: str, *anomalies: int) -> dict[str, Any]:
    return {"rule": rule, "text": f"because of {rule}", "claims": [], "anomalies": [*anomalies]}


STALE = [
    anomaly("linearizable-by-index", "index-behind", 8, 10),
    anomaly("linearizable", "stale-read", 2, 10),
    anomaly("linearizable-by-index", "index-behind", 12, 14),
    anomaly("read-consistency", "stale-read", 16, 18),
]
# This second bug shares a witness (operation 2) and two kinds of anomaly with the first.
LOST = [
    anomaly("linearizable", "lost-write", 2, 50),
    anomaly("linearizable-by-index", "index-behind", 48, 50),
    anomaly("linearizable-by-index", "stale-read", 2, 50),
]
ONE_CAUSE = {"anomalies": STALE + LOST, "cause": cause("entries-are-kept", *range(7))}
TWO_CAUSES = ONE_CAUSE | {
    "cause": cause("entries-are-kept", 4, 5, 6),
    "other_causes": [cause("reads-are-confirmed", 1, 0, 2, 3)],
}


def finding(kind: str, rule: str) -> dict[str, Any]:
    return {"checker": "simulation", "kind": kind, "text": rule, "details": {"rule": rule}}


STALL = [finding("liveness", "everything-heals"), finding("quiescence", "work-is-finished")]
CANNOT_RESTART = {
    "anomalies": [*STALL, {"checker": "node logs", "kind": "node-failed", "text": "n1 failed"}],
    "cause": cause("nodes-keep-running", 2),
}
SMALL_QUORUM = {
    "anomalies": [finding("safety", "leaders-count-what-is-durable"), finding("safety", "committed-by-a-quorum")]
}


def store(root: Path, day: int, symptoms: tuple[ObservedFailure, ...]) -> Path:
    folder = root / str(day)
    folder.mkdir()
    tested = Revision(commit=commit(day))
    entry = CellRun(
        cell="a", number=0, seed=day, backend="local", outcome=Outcome.INVALID, tested=tested, failures=symptoms
    )
    (folder / JOURNAL).write_bytes(encode_entry(entry))
    return folder


@pytest.mark.parametrize(
    ("verdict", "expected", "red", "covered"),
    [
        ({"anomalies": STALE}, [], 1, 0),
        ({"anomalies": STALE}, ["stale read"], 0, 1),
        ({"anomalies": STALE}, ["index behind"], 0, 1),
        ({"anomalies": STALE + LOST}, [], 2, 0),
        ({"anomalies": STALE + LOST}, ["stale read"], 1, 1),
        (ONE_CAUSE, [], 1, 0),
        (ONE_CAUSE, ["entries are kept"], 0, 1),
        (TWO_CAUSES, [], 2, 0),
        ({"anomalies": STALL}, [], 1, 0),
        ({"anomalies": [*STALL, finding("safety", "logs-match")]}, [], 2, 0),
    ],
)
def test_junit_has_one_case_per_bug(
    verdict: dict[str, Any], expected: list[str], red: int, covered: int, tmp_path: Path
) -> None:
    folder = store(tmp_path, 1, flatten_groups(failure_groups(RunInfo(), decode_verdict(verdict))))
    write_outputs(folder, [], expected)
    junit = ElementTree.parse(folder / "junit.xml")
    assert len(junit.findall(".//*[@name='runs']/failure")) == bool(red)
    assert (len(junit.findall(".//*[@name!='runs']/failure")), len(junit.findall(".//skipped"))) == (red, covered)


def test_consequences_are_folded_into_their_cause() -> None:
    [group] = failure_groups(RunInfo(), decode_verdict(CANNOT_RESTART))
    assert (group.primary.rule, len(group.symptoms)) == ("nodes-keep-running", len(CANNOT_RESTART["anomalies"]))


def test_the_only_failure_with_a_cause_is_not_dropped_for_one_that_has_its_symptoms_too() -> None:
    anomalies = [*LOST, anomaly("linearizable-by-index", "stale-read", 60, 70)]
    explained = cause("", 3) | {"circumstance": "paused-node", "text": "n1 was paused"}
    assert [group.cause for group in failure_groups(RunInfo(), decode_verdict({"anomalies": anomalies}))] == [""]
    assert "n1 was paused" in [
        group.cause for group in failure_groups(RunInfo(), decode_verdict({"anomalies": anomalies, "cause": explained}))
    ]


@pytest.mark.parametrize(
    "verdict", [{"anomalies": STALE}, {"anomalies": STALE + LOST}, ONE_CAUSE, TWO_CAUSES, CANNOT_RESTART, SMALL_QUORUM]
)
def test_ungrouped_results_of_earlier_releases_still_match(verdict: dict[str, Any], tmp_path: Path) -> None:
    earlier = store(
        tmp_path,
        1,
        tuple(
            ObservedFailure(one, texts[0])
            for one, texts in texts_by_failure(RunInfo(), decode_verdict(verdict)).items()
        ),
    )
    current = store(tmp_path, 2, flatten_groups(failure_groups(RunInfo(), decode_verdict(verdict))))
    write_outputs(current, [earlier], [])
    content = json.loads((current / "night.json").read_text())
    assert ({failure["word"] for failure in content["found"]}, content["missing"]) == ({"KNOWN"}, [])


@pytest.mark.parametrize(
    ("other", "is_expected"),
    [
        (("counter", "bounds", "counter-too-high"), True),
        (("counter", "linearizable", "counter-too-low"), True),
        (("counter", "bounds", "counter-too-low"), False),
    ],
)
@pytest.mark.parametrize("order", [1, -1])
def test_a_pattern_does_not_cover_another_name_of_its_symptom(other, is_expected, order):
    failures = [Failure("it", "counter", "bounds", "counter-too-high"), Failure("it", *other)][::order]
    [group] = merge_groups(FailureGroup((ObservedFailure(each),)) for each in failures)
    assert bool(expected_groups([group], ["counter: counter too high"])) == is_expected
