"""The faults that an anomaly came after, and the likeliest of them."""

import msgspec
import pytest
from msgspec import structs

from raftstorm.results.analysis.cause.preceding_faults import with_circumstances
from raftstorm.results.analysis.triggers import UNKNOWN, class_of
from raftstorm.results.storage.claims import Claim, cause
from tests.results.cause.short_runs import (
    anomaly,
    final_restart,
    first_and_last,
    hit,
    op,
    run,
    unconfirmed,
)
from tests.results.cause.story import MS

LOSS = [op(5000, "add", 7), op(15_000, "read", [], "n2")]
STALE = [op(5000, "write", 7), op(9000, "read", 6, "n2")]
PAUSE, KILL = hit("pause", 1000, 2000, "n3"), hit("kill", 6000, 6500, "n3")
TRIGGER = hit("trigger", 7000, 7500, steps=["kill"], effects=[])
GENERAL_TERMS = {"fault", "network or process fault", "restart"}


def details_of(kind, evidence, circumstance="", cited=None, **details):
    operations = first_and_last(evidence) if evidence.operations else []
    verdict = {"verdict": "invalid", "anomalies": [anomaly(kind, operations, **details)]}
    if circumstance or cited:
        verdict["cause"] = structs.replace(cause("", [Claim(text="", fault=cited)], [0]), circumstance=circumstance)
    return with_circumstances(msgspec.to_builtins(verdict), evidence)["anomalies"][0]["details"]


def terms_of(kind, evidence, **more):
    return {*details_of(kind, evidence, **more)["after"]} - GENERAL_TERMS


@pytest.mark.parametrize(
    ("kind", "events", "more", "terms"),
    [
        ("wrong", [PAUSE, KILL], {}, {"pause", "kill"}),
        ("wrong", [PAUSE, KILL], {"time": 3000 * MS}, {"pause"}),
        ("wrong", [PAUSE, KILL], {"time": 7000 * MS}, {"pause", "kill"}),
        ("node-failed", [PAUSE, op(5000, "read", 1), KILL], {"time": 7000 * MS, "node": "n1"}, {"kill"}),
        ("node-failed", [PAUSE, KILL], {}, {"pause", "kill"}),
        ("stalled", [PAUSE, KILL], {"time": 5900 * MS}, {"kill"}),
        ("stalled", [PAUSE, KILL], {}, {"pause", "kill"}),
        ("read-of-failed-write", [KILL], {}, {"kill"}),
        # A fault that ended long before a write cannot have lost it.
        ("lost-element", [PAUSE, *LOSS], {}, {"no fault"}),
        ("stale-read", [PAUSE, *LOSS], {}, {"pause"}),
        (
            "lost",
            [*LOSS, KILL, hit("pause", 9000, 9500, "n1")],
            {"circumstance": "deposed-leader"},
            {"kill", "pause", "failover"},
        ),
        ("lost", [*LOSS, hit("pause", 9000, 9500, "n1")], {"circumstance": "deposed-leader"}, {"pause", "failover"}),
        # Background faults and triggers are left out.
        ("wrong", [hit("packets", 100, None, "n1"), KILL], {}, {"kill"}),
        ("wrong", [hit("pause", 100, None, "n1"), KILL], {}, {"pause", "kill"}),
        ("wrong", [KILL, TRIGGER], {}, {"kill"}),
        ("wrong", [TRIGGER], {}, {"no fault"}),
        ("wrong", [KILL, hit("trigger", 7000, 7500, steps=["kill"])], {}, {"kill", "trigger"}),
        ("wrong", [KILL, hit("cpu", 7000, 7500, "n1")], {}, {"kill", "cpu"}),
        ("wrong", [unconfirmed(KILL)], {}, {"kill"}),
    ],
)
def test_what_an_anomaly_came_after(kind, events, more, terms):
    assert terms_of(kind, run(*events), **more) == terms


def test_a_write_that_no_read_showed_follows_the_faults_since_the_last_that_was_kept():
    kept, dropped = op(5000, "add", 6), op(12_000, "add", 7)
    evidence = run(PAUSE, kept, KILL, dropped, op(15_000, "read", [6]))
    verdict = msgspec.to_builtins({"anomalies": [anomaly("lost", evidence.operations[1:])]})
    assert with_circumstances(verdict, evidence)["anomalies"][0]["details"]["candidates"] == ["kill@6000"]


@pytest.mark.parametrize(
    ("events", "cited", "suspect"),
    [
        ([PAUSE, KILL], None, "kill@6000"),
        ([KILL, hit("cpu", 7000, 7500, "n1")], None, "kill@6000"),
        ([hit("cpu", 7000, 7500, "n1")], None, "cpu@7000"),
        ([final_restart(8000)], None, ""),
        ([*STALE, hit("pause", 4500, 5500, "n2"), KILL], "kill@6000", "pause@4500"),
        ([*STALE, hit("clock", 4500, 5500, "n2"), KILL], None, "kill@6000"),
    ],
)
def test_the_likeliest_fault_is_an_outage_of_the_reader_or_else_the_last(events, cited, suspect):
    assert details_of("stale-read", run(*events), cited=cited)["suspect"] == suspect


@pytest.mark.parametrize(
    ("value", "outcome", "suspect"), [(7, "fail", "pause@1000"), (8, "fail", "kill@6000"), (7, "info", "kill@6000")]
)
def test_a_failed_write_that_was_read_follows_the_faults_around_it(value, outcome, suspect):
    write = op(2500, "write", value, outcome=outcome)
    evidence = run(PAUSE, hit("clock", 3000, 3500, "n1"), write, KILL, op(9000, "read", 7))
    assert details_of("read-of-failed-write", evidence)["suspect"] == suspect


@pytest.mark.parametrize(
    ("updates", "is_missed"),
    [
        ([op(4000, "write", None)], True),
        ([op(4000, "write", None, outcome="info")], True),
        ([op(4000, "write", None, outcome="fail")], False),
        ([op(4000, "write", None), op(5000, "write", 8)], False),
        ([op(4000, "write", None), op(5000, "write", 8, outcome="info")], True),
        ([op(4000, "write", None), op(5000, "write", 7, outcome="info")], False),
        ([op(9500, "write", None)], False),
        ([op(8995, "write", None)], False),
        ([op(3005, "write", None)], False),
    ],
)
def test_a_read_missed_a_delete_if_no_later_write_may_decide_its_value(updates, is_missed):
    evidence = run(op(3000, "write", 7), *updates, KILL, op(9000, "read", 7), op(9900, "write", 9))
    read = next(each for each in evidence.operations if each.f == "read")
    verdict = msgspec.to_builtins({"anomalies": [anomaly("wrong", [read, evidence.operations[-1]])]})
    assert ("missed_delete" in with_circumstances(verdict, evidence)["anomalies"][0]["details"]) is is_missed


def test_a_rolling_restart_and_a_power_failure_leave_the_class_unknown():
    evidence = run(*STALE, hit("restart", 6000, 6500, "n1"), hit("power", 7000, 7500, "n2"))
    assert class_of(details_of("stale-read", evidence)["after"]) == UNKNOWN
