"""What the analysis adds to verdict.json."""

from unittest.mock import ANY

import msgspec
import pytest

from raftstorm.results.analysis.cause.analysis import causes
from raftstorm.results.analysis.cause.damaged_files import caveats_of, damage_of
from raftstorm.results.analysis.cause.verdict_json import address, with_causes, with_failures
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.headline import headlines
from tests.results.cause.short_runs import (
    anomaly,
    hit,
    log,
    op,
    run,
    with_result,
)
from tests.results.cause.story import MS, isolated

WRITE, STALE = op(1100, "write", 7), op(2000, "read", 6, "n3")
NO_FAULT = "not known: no fault had been injected"


def explain(evidence, *anomalies):
    return with_causes({"verdict": "invalid", "anomalies": msgspec.to_builtins([*anomalies])}, evidence)


@pytest.mark.parametrize(
    ("verdict", "key", "reason"),
    [
        ("unknown", "r1", "Undecided. This concerns r1. At 4.9 s, n1 logged: r1 is corrupt"),
        ("unknown", "r2", "Undecided"),
        ("unknown", "unused", "Undecided"),
        ("unknown", None, "Undecided"),
        ("valid", "r1", "Undecided"),
    ],
)
def test_an_unknown_verdict_quotes_an_error_about_the_undecided_key(verdict, key, reason):
    evidence = run(op(5000, "read", 1), op(5100, "read", 1, key="r2"), logs={"n1": log((4900, "ERROR r1 is corrupt"))})
    checked = {"verdict": verdict, "checkers": [{"reason": "Undecided", "details": {"undecided_key": key}}]}
    assert with_causes(checked, evidence)["checkers"][0]["reason"] == reason


def test_only_an_invalid_verdict_has_a_cause():
    assert with_causes({"verdict": "unknown", "anomalies": [{"kind": "lost"}]}, run())["cause"] is None


def test_each_failure_lists_its_own_anomalies():
    anomalies = [{"kind": kind, "checker": "c"} for kind in ("lost", "duplicated", "lost")]
    failures = with_failures({"verdict": "invalid", "anomalies": anomalies})["failures"]
    positions = {failure["id"].rpartition(":")[2]: failure["anomalies"] for failure in failures}
    assert positions == {"lost": [0, 2], "duplicated": [1]}


@pytest.mark.parametrize(("kind", "details"), [("lost-write", {"returned_ns": 3010 * MS}), ("stale-read", {})])
def test_the_return_of_a_lost_value_is_recorded(kind, details):
    evidence = run(WRITE, STALE, op(3000, "read", 7))
    recorded = explain(evidence, anomaly(kind, evidence.operations[:2]))["anomalies"][0]["details"]
    assert recorded == details | {"seen": ANY}


def test_a_value_that_one_diverged_member_still_has_is_not_said_to_have_returned():
    evidence = run(WRITE, STALE, op(3000, "read", 7, "n3"))
    verdict = explain(evidence, anomaly("lost-write", evidence.operations[:2]), anomaly("members-differ"))
    assert verdict["anomalies"][0]["details"] == {"seen": ANY}


def test_a_quoted_line_links_to_its_log():
    assert address(Claim(text="", node="n1", log_line=12)) == "log=n1:12"


@pytest.mark.parametrize(
    ("run_json", "text"),
    [
        ({}, NO_FAULT),
        ({"shrunk": "kill n1"}, "This run is reduced to: kill n1"),
        ({"shrunk": "kill n1", "unconfirmed": True}, NO_FAULT),
        ({"shrunk": ""}, NO_FAULT),
        ({"shrunk": True}, NO_FAULT),
        ({"nodes": []}, "not known: the history does not show what the nodes did"),
    ],
)
def test_an_anomaly_without_any_related_event(run_json, text):
    assert explain(run(**run_json), {"kind": "lost-write"})["cause"]["text"] == text


def test_a_missed_delete_is_stated():
    evidence = run(op(1100, "write", None), STALE)
    found = explain(evidence, anomaly("stale-read", evidence.operations))["cause"]
    assert "acknowledged delete of r1" in [event["text"] for event in found["account"]]


def test_an_explained_anomaly_is_the_clearest_example():
    evidence = run(hit("kill", 5000, 6000, "n2"))
    found = explain(evidence, anomaly("wrong", node="n1", time=1), anomaly("wrong", node="n2"))["cause"]
    assert (found["text"], [*found["anomalies"]]) == (
        "At 5.0 s, n2 was stopped",
        [1, 0],
    )


@pytest.mark.parametrize(
    ("stale", "counts"), [([1, 2, 3, 4], [". 3 stale reads were served on n3 between 2.0 s and 4.0 s"]), ([2, 3], [])]
)
def test_the_stale_reads_of_a_node_are_counted_if_the_example_is_among_them(stale, counts):
    reads = [op(3000, "read", 6, "n3"), op(4000, "read", 6, "n3"), op(4500, "read", 6, "n2")]
    evidence = run(WRITE, STALE, *reads, isolated("n3", 1000, 5000))
    indexes = {evidence.operations[position].invoked for position in stale}
    [found] = causes([anomaly("stale-read", evidence.operations[:2])], evidence, indexes)
    assert [claim.text for claim in found.claims if claim.count] == counts


def test_a_loss_is_listed_first_and_with_its_caveat():
    names = [{"kind": "creating", "path": "wal"}]
    report = {"lost_names": names, "lost_only_under_posix": names}
    power = with_result(hit("power", 6500, 7000, "n1"), evidence={"n1": report})
    loss = [op(6000, "add", 7, key="s"), power, op(9000, "read", [], key="s")]
    evidence = run(WRITE, STALE, isolated("n3", 1000, 3000), *loss)
    found = causes([anomaly("stale-read", evidence.on_key("r1")), anomaly("lost", evidence.on_key("s"))], evidence)
    notes = [(each.circumstance, [note.fact for note in each.notes]) for each in found]
    assert notes == [("lost-in-power-loss", ["caveat"]), ("isolated-node", [])]


@pytest.mark.parametrize(
    ("later", "is_lost"),
    [(op(13_500, "read", 2), False), (op(13_500, "cas", [2, 3]), False), (op(13_500, "read", 1), True)],
)
def test_a_missed_write_is_lost_only_if_nothing_shows_it_again(later, is_lost):
    evidence = run(op(9000, "write", 1), op(10_000, "write", 2), op(13_000, "read", 1), later)
    found = explain(evidence, {"kind": "stale-read", "operations": [each.invoked for each in evidence.operations[1:3]]})
    assert ("never_returned" in found["anomalies"][0]["details"]) == is_lost


@pytest.mark.parametrize("created", ["db/bin.2", "db"])
def test_the_bytes_of_a_file_that_a_power_failure_removed_are_not_described(created):
    names, files = [{"kind": "creating", "path": created}], [{"path": "db/bin.2", "lost_bytes": 5, "kept_bytes": 9}]
    report = {"files": files, "lost_names": names, "lost_only_under_posix": names}
    [fault] = run(with_result(hit("power", 6500, 7000, "n1"), evidence={"n1": report})).faults
    [damage] = damage_of(fault, "n1")
    assert damage.text.endswith(f"{created} was undone")
    assert "ext4 and XFS would have kept" in caveats_of([damage])[0].text


def test_a_stalled_replica_is_shown_with_its_error_before_the_divergence_that_follows():
    write = op(9900, "write", 1)
    evidence = run(hit("kill", 9000, 9500, "n1"), write, logs={"n2": log((9700, "ERROR Got fatal error 7"))})
    diverged = {"kind": "diverged", "text": "n2 lacked 1", "checker": "replica-agreement", "key": "r1"}
    stalled = {"kind": "stalled", "text": "n2 applied nothing", "details": {"time": 9100 * MS, "node": "n2"}}
    first, second = headlines(decode_verdict(explain(evidence, diverged, stalled)))
    assert (first.title, second.title) == ("Stalled", "Diverged on r1")
    assert "fatal error 7" in first.context_text
