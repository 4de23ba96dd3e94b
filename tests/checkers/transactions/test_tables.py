"""Small histories and the anomalies that they show, for lists and for registers (histories.py says how they read)."""

from __future__ import annotations

import pytest

from raftstorm.checkers.isolation_levels import WEAKER_LEVELS, canonical_model, not_ruled_out, ruled_out
from raftstorm.checkers.verdict import Verdict
from tests.checkers.transactions.histories import check_lists, check_registers, parse

LISTS = [
    # Nothing, and single operations.
    ("", {}),
    ("0 1-2 ax1; 1 3-4 rx1", {}),
    ("0 1-2 rx; 1 3-4 ax1; 0 5-6 rx1", {}),
    ("0 1-4 ax1; 1 2-3 rx", {}),
    ("0 1-4 ax1; 1 2-3 rx1", {}),
    # An indeterminate transaction committed, with all its writes, if any of them was read.
    ("0 1- ax1 ay1; 1 2-3 rx; 1 4-5 rx", {}),
    ("0 1- ax1 ay1; 1 2-3 rx1; 1 4-5 ry1", {}),
    ("0 1- ax1 ay1; 1 2-3 rx1; 1 4-5 ry", {"G-single-process": 1}),
    ("0 1- ax1 ay1; 1 2-3 rx1; 2 4-5 ry", {"G-single-realtime": 1}),
    ("0 9- ax1; 1 2-3 rx1", {"G1c-realtime": 1}),
    ("0 1-2! ax1; 1 3-4 rx", {}),
    # G0: each wrote before the other.
    ("0 0-9 ax1 ay1; 1 0-9 ax2 ay2; 2 10-11 rx1,2 ry2,1", {"G0": 1}),
    ("0 0-9 ax1 ay1; 1 0-9 ax2 ay2; 2 10-11 rx1,2 ry1,2", {}),
    # That an unknown transaction happened is known only as it was read: no G0, in case it was aborted.
    ("0 0- ax1 ay1; 1 0-9 ax2 ay2; 2 10-11 rx1,2 ry2,1", {"G1c": 1}),
    ("0 0-1 ax1; 0 2-3 ax2; 1 9-10 rx2,1", {"G0-process": 1}),
    ("0 0-1 ax1; 1 2-3 ax2; 2 9-10 rx2,1", {"G0-realtime": 1}),
    # G1c: circular information flow.
    ("0 0-9 ax1 ry1; 1 0-9 ay1 rx1", {"G1c": 1}),
    ("0 0-9 ax1 ry1; 1 0-9 ay1 rx", {}),
    ("0 0-1 rx1; 0 2-3 ax1", {"G1c-process": 1}),
    ("0 0-1 rx1; 1 2-3 ax1", {"G1c-realtime": 1}),
    ("0 0-2 rx1; 1 1-3 ax1", {}),
    # G-single: a cycle with one rw.
    ("0 0-9 ax1 ay1; 1 0-9 rx1 ry", {"G-single": 1}),
    ("0 0-9 ax1 ay1; 1 0-9 rx1 ry1", {}),
    ("0 0-1 ax1; 0 2-3 rx", {"G-single-process": 1}),
    ("0 0-1 ax1; 1 2-3 rx", {"G-single-realtime": 1}),
    ("0 0-2 ax1; 1 1-3 rx", {}),
    # G-nonadjacent: several rw, none after another (a long fork)
    ("0 0-9 ax1; 1 0-9 ay1; 2 0-9 rx1 ry; 3 0-9 rx ry1", {"G-nonadjacent": 1}),
    ("0 0-9 ax1; 1 0-9 ay1; 2 0-9 rx1 ry; 3 0-9 rx ry", {}),
    ("0 0-1 ax1; 1 0-1 ay1; 0 2-3 ry; 1 2-3 rx", {"G-nonadjacent-process": 1, "G-single-realtime": 1}),
    ("0 0-1 ax1; 1 0-1 ay1; 2 2-3 ry; 3 2-3 rx", {"G-single-realtime": 1}),
    # G2-item: write skew, and with orders.
    ("0 0-9 rx ay1; 1 0-9 ry ax1", {"G2-item": 1}),
    ("0 0-9 rx ay1; 1 0-9 ry1 ax1", {}),
    ("0 0-1 rx; 0 2-3 ay1; 1 0-1 ry; 1 2-3 ax1", {}),
    ("0 0-1 rx1; 0 2-3 ay1; 1 0-1 ry; 1 2-3 ax1", {"G1c-realtime": 1}),
    ("0 0-1 ax1; 0 2-3 rx1 ry; 1 0-1 ay1; 1 2-3 ry1 rx", {"G-nonadjacent": 1, "G-single-realtime": 1}),
    # Aborted and intermediate reads.
    ("0 1-2! ax1; 1 3-4 rx1", {"G1a": 1}),
    ("0 0-9! ax1; 1 0-9 ax2; 2 10-11 rx1,2", {"G1a": 1, "dirty-update": 1}),
    ("0 0-9 ax1 ax2; 1 0-9 rx1", {"G1b": 1, "G-single": 1}),
    ("0 0-9 ax1 ax2; 1 0-9 rx1,2", {}),
    # Inside one transaction.
    ("0 0-9 ax1 rx", {"internal": 1, "G-single": 0}),
    ("0 0-9 ax1 rx1 ax2 rx1,2", {}),
    ("0 0-9 rx ax1 rx1; 1 0-9 ax2 rx1,2", {}),
    ("0 0-9 ax1 rx2,1; 1 0-9 ax2", {}),
    ("0 0-9 ax1 rx1,2; 1 0-9 ax2", {"internal": 1, "G1c": 1}),
    ("0 0-9 rx rx1; 1 0-9 ax1", {"internal": 1, "G-single": 1}),
    ("0 0-9 rx1 ax1", {"future-read": 1}),
    # Lost updates.
    ("0 0-9 rx ax1; 1 0-9 rx ax2; 2 10-11 rx1,2", {"lost-update": 1, "G-single": 1}),
    ("0 0-9 rx ax1; 1 0-9 rx ax2", {"lost-update": 1, "G2-item": 1}),
    ("0 0-9 rx ax1; 1 0-9 rx1 ax2", {}),
    # Lists that no sequence of appends produces.
    ("0 0-9 ax1; 1 0-9 rx1,1", {"duplicate-elements": 1}),
    ("0 0-9 ax1; 1 0-9 rx7", {"garbage-read": 1}),
    ("0 0-9 ax1; 1 0-9 ax2; 2 0-9 rx1; 3 0-9 rx2", {"incompatible-order": 1}),
    ("0 0-9 ax1; 1 0-9 ax2; 2 0-9 rx1; 3 0-9 rx1,2", {}),
]

REGISTERS = [
    ("", {}),
    ("0 1-2 wx1; 1 3-4 rx1", {}),
    ("0 1-4 wx1; 1 2-3 rx", {}),
    ("0 1- wx1 wy1; 1 2-3 rx1; 1 4-5 ry1", {}),
    ("0 1- wx1 wy1; 1 2-3 rx1; 1 4-5 ry", {"G-single-process": 1}),
    ("0 0-9 wx1 ry1; 1 0-9 wy1 rx1", {"G1c": 1}),
    ("0 0-9 wx1 ry1; 1 0-9 wy1 rx", {}),
    ("0 0-1 rx1; 0 2-3 wx1", {"G1c-process": 1}),
    ("0 0-1 rx1; 1 2-3 wx1", {"G1c-realtime": 1}),
    ("0 0-9 wx1 wy1; 1 0-9 rx1 ry", {"G-single": 1}),
    ("0 0-9 wx1 wy1; 1 0-9 rx1 ry1", {}),
    ("0 0-1 wx1; 0 2-3 rx", {"G-single-process": 1}),
    ("0 0-1 wx1; 1 2-3 rx", {"G-single-realtime": 1}),
    # Stale reads of what was written over: the order of the versions is known by process or in time alone.
    ("0 0-1 wx1; 0 2-3 wx2; 0 4-5 rx1", {"G-single-process": 1}),
    ("0 0-1 wx1; 1 2-3 wx2; 2 4-5 rx1", {"G-single-realtime": 1}),
    ("0 0-1 wx1; 1 2-6 wx2; 2 4-5 rx1", {}),
    ("0 0-9 wx1; 1 0-9 wx2; 2 10-11 rx1; 2 12-13 rx2; 2 14-15 rx1", {"G-single-process": 1}),
    ("0 0-9 wx1; 1 0-9 wx2; 2 10-11 rx1; 3 12-13 rx2; 4 14-15 rx1", {"G-single-realtime": 1}),
    ("0 0-9 wx1; 1 0-9 wy1; 2 0-9 rx1 ry; 3 0-9 rx ry1", {"G-nonadjacent": 1}),
    ("0 0-9 rx wy1; 1 0-9 ry wx1", {"G2-item": 1}),
    ("0 1-2! wx1; 1 3-4 rx1", {"G1a": 1}),
    ("0 0-9! wx1; 1 0-9 rx1 wx2", {"G1a": 1, "dirty-update": 1}),
    ("0 0-9 wx1 wx2; 1 0-9 rx1", {"G1b": 1}),
    ("0 0-9 wx1 wx2; 1 0-9 rx2", {}),
    ("0 0-9 wx1 rx", {"internal": 1}),
    ("0 0-9 wx1 rx1 wx2 rx2", {}),
    ("0 0-9 rx rx1; 1 0-9 wx1", {"internal": 1, "G-single": 1}),
    ("0 0-9 rx1 wx1", {"future-read": 1}),
    ("0 0-9 rx wx1; 1 0-9 rx wx2", {"lost-update": 1, "G2-item": 1}),
    ("0 0-9 wx1; 1 0-9 rx1 wx2; 2 0-9 rx1 wx3", {"lost-update": 1, "G2-item": 1}),
    ("0 0-9 rx wx1; 1 0-9 rx1 wx2", {}),
    ("0 0-9 wx1; 1 0-9 rx7", {"garbage-read": 1}),
    ("0 0-9 rx1 wx2; 1 0-9 rx2 wx1", {"cyclic-versions": 1, "G1c": 1}),
    # Each wrote over what the other had written. That is known only as each read it, so it is no G0: where what is not
    # committed may be read, the orders may be others.
    ("0 0-9 wx1 ry1 wy2; 1 0-9 wy1 rx1 wx2", {"G1c": 1}),
    # Later reads show which write was the last, and so that the writers crossed on x and y,
    ("0 0-2 wx1 wy2; 1 1-3 wx2 wy1; 0 4-5 rx2; 1 6-7 ry2", {"G-single-process": 1}),
    ("0 0-2 wx1 wy2; 1 1-3 wx2 wy1; 0 4-5 rx2; 1 6-7 ry1", {}),
    ("0 0-2 wx1 wy2; 1 1-3 wx2 wy1; 2 4-5 rx2; 2 6-7 ry2", {"G-single-realtime": 1}),
    # or that one wrote over what the other did not see.
    ("0 0-2 rx wx1; 1 1-3 wx2; 2 4-5 rx1", {"G-single-realtime": 1}),
    ("0 0-2 rx wx1; 1 1-3 wx2; 2 4-5 rx2", {}),
    # What a read shows of another key says which version is the older one, whatever the time.
    ("0 0-9 wx1 wy1; 1 0-9 ry wy2; 2 0-9 ry2 rx1", {"G-single": 1}),
    ("0 0-9 wx1 wy1; 1 0-9 ry1 wy2; 2 0-9 ry2 rx1", {}),
    # No order of versions explains a read that is not repeated.
    ("0 0-9 wx1; 1 0-9 wx2; 2 0-9 rx1 rx2", {"internal": 1, "G-single": 1}),
]


@pytest.mark.heavy
@pytest.mark.parametrize(("text", "anomalies"), LISTS)
def test_lists(text: str, anomalies: dict[str, int]) -> None:
    result = check_lists(parse(text))
    assert result.details["anomalies"] == {kind: count for kind, count in anomalies.items() if count}
    assert result.verdict is (Verdict.INVALID if anomalies else Verdict.VALID)


@pytest.mark.heavy
@pytest.mark.parametrize(("text", "anomalies"), REGISTERS)
def test_registers(text: str, anomalies: dict[str, int]) -> None:
    result = check_registers(parse(text))
    assert result.details["anomalies"] == anomalies
    assert result.verdict is (Verdict.INVALID if anomalies else Verdict.VALID)


@pytest.mark.parametrize(
    ("text", "expected", "verdict", "beside"),
    [
        ("0 0-9 rx ay1; 1 0-9 ry ax1", "serializable", Verdict.INVALID, []),
        ("0 0-9 rx ay1; 1 0-9 ry ax1", "snapshot-isolation", Verdict.VALID, ["G2-item"]),
        ("0 0-1 ax1; 1 2-3 rx", "strong-session-serializable", Verdict.VALID, ["G-single-realtime"]),
        ("0 0-1 ax1; 1 2-3 rx", "PL-SS", Verdict.INVALID, []),
        ("0 1-2! ax1; 1 3-4 rx1", "read-uncommitted", Verdict.VALID, ["G1a"]),
        ("0 1-2! ax1; 1 3-4 rx1", "read-committed", Verdict.INVALID, []),
        ("0 0-9 ax1 rx", "read-committed", Verdict.VALID, ["internal"]),
    ],
)
def test_allowed_anomalies_are_listed_separately(text: str, expected: str, verdict: Verdict, beside: list[str]) -> None:
    result = check_lists(parse(text), expected)
    assert result.verdict is verdict
    assert [anomaly["kind"] for anomaly in result.details["beside"]] == beside
    assert bool(result.anomalies) == (verdict is Verdict.INVALID)


EACH_LEVEL = [
    # A history, and the levels at which it is valid, invalid, and left open.
    ("0 0-9 ax1 ay1; 1 0-9 ax2 ay2; 2 10-11 rx1,2 ry2,1", "", "PL-1 PL-2 PL-SI PL-3 PL-SS", ""),
    ("0 1-2! ax1; 1 3-4 rx1", "PL-1 strong-PL-1", "PL-2 PL-2+ causal PL-2.99 PL-SI PL-3", ""),
    ("0 0-9 ax1 ry1; 1 0-9 ay1 rx1", "PL-1 strong-PL-1", "PL-2 PL-CS PL-2L PL-SI PL-3", ""),
    (
        "0 0-9 ax1 ay1; 1 0-9 rx1 ry",
        "PL-2 strong-PL-2",
        "PL-2+ parallel-snapshot-isolation PL-SI read-atomic causal prefix",
        "PL-CS",
    ),
    ("0 0-9 rx ax1; 1 0-9 rx ax2; 2 10-11 rx1,2", "PL-2", "PL-CS update-atomic PL-2.99 PL-SI PL-3", "PL-2L"),
    (
        "0 0-9 ax1; 1 0-9 ay1; 2 0-9 rx1 ry; 3 0-9 rx ry1",
        "parallel-snapshot-isolation PL-2+",
        "PL-SI PL-3 prefix",
        "PL-3U",
    ),
    ("0 0-9 rx ay1; 1 0-9 ry ax1", "PL-SI strong-snapshot-isolation", "PL-2.99 PL-3 PL-SS", "PL-3U"),
    (
        "0 0-1 ax1; 0 2-3 rx",
        "PL-3 strong-PL-2",
        "strong-session-snapshot-isolation strong-session-serializable PL-SS",
        "",
    ),
    ("0 0-1 ax1; 1 2-3 rx", "PL-3 strong-session-serializable", "strong-snapshot-isolation PL-SS", ""),
]


@pytest.mark.heavy
@pytest.mark.parametrize(("text", "valid", "invalid", "unknown"), EACH_LEVEL)
def test_each_level(text: str, valid: str, invalid: str, unknown: str) -> None:
    """Checks lists, and also registers where they reveal the same anomaly."""
    of_registers = [] if "," in text else [(check_registers, text.replace(" a", " w"))]
    for check, written in [(check_lists, text), *of_registers]:
        for levels, verdict in ((valid, Verdict.VALID), (invalid, Verdict.INVALID), (unknown, Verdict.UNKNOWN)):
            for level in levels.split():
                assert check(parse(written), level).verdict is verdict, level


def test_elle_level_names() -> None:
    """Elle's level names are accepted, also as keywords."""
    names = "PL-1 PL-2 PL-2L PL-2+ PL-2.99 PL-3 PL-3U PL-CS PL-FCV PL-MSR PL-SI PL-SS strong-PL-1 strong-session-PL-2"
    for name in [*names.split(), "causal-cerone", "conflict-serializable", "strong-serializable", "view-serializable"]:
        assert canonical_model(f":{name}") == canonical_model(name)
    with pytest.raises(ValueError, match="not a known consistency model"):
        canonical_model("linear")


@pytest.mark.parametrize(
    ("anomaly", "left"),
    [
        ("G0", set()),
        ("garbage-read", set()),
        ("G0-process", {"serializable"}),
        ("G0-realtime", {"strong-session-serializable"}),
        ("G1a", {"strong-read-uncommitted"}),
        ("G1c", {"strong-read-uncommitted"}),
        ("internal", {"repeatable-read", "update-serializable"}),
        ("lost-update", {"monotonic-view"}),
        ("G-single", {"strong-read-committed"}),
        ("G-nonadjacent", {"parallel-snapshot-isolation", "update-serializable"}),
        ("G2-item", {"strong-snapshot-isolation", "update-serializable"}),
        ("G2-item-process", {"serializable", "strong-snapshot-isolation"}),
        ("G2-item-realtime", {"strong-session-serializable", "strong-snapshot-isolation"}),
        ("G-single-realtime", {"strong-session-serializable", "strong-read-committed"}),
    ],
)
def test_levels_that_an_anomaly_allows(anomaly: str, left: set[str]) -> None:
    assert left <= not_ruled_out([anomaly])
    assert not set(not_ruled_out([anomaly])) & ruled_out([anomaly])


def test_ruling_out_a_level_rules_out_stronger_ones() -> None:
    for anomaly in ("G0", "G1b", "internal", "lost-update", "G-single-process", "G2-item"):
        found = ruled_out([anomaly])
        assert all(model in found for model, weaker in WEAKER_LEVELS.items() if found & set(weaker))
