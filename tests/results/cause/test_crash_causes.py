"""Which crash, fault and log line the cause of a node's failure names."""

import pytest

from raftstorm.results.analysis.cause.node_failures import crash_cause, outage_cause
from raftstorm.results.analysis.cause.related_faults import intervals
from raftstorm.results.storage.claims import cause
from tests.results.cause.short_runs import (
    END,
    anomaly,
    hit,
    log,
    op,
    run,
    text_of,
    unconfirmed,
    with_interval,
    with_result,
)
from tests.results.cause.story import MS

KILL = hit("kill", 3000, 3500, "n1")


def crash(node, time, **details):
    return anomaly("node-failed", node=node, time=time * MS, **details)


def explain(evidence, *crashes):
    return crash_cause(cause("crash", [], range(len(crashes))), crashes, intervals(crashes, evidence), evidence)


@pytest.mark.parametrize(("details", "order"), [({}, (1, 0)), ({"exit_code": 1}, (0, 1))])
def test_the_first_exit_is_explained_or_else_the_first_logged_failure(details, order):
    assert explain(run(), crash("n1", 6000, **details), crash("n2", 5000)).anomalies == order


@pytest.mark.parametrize(("error", "rest"), [("bad index", ". n2 failed with the same error"), ("", "")])
def test_other_nodes_are_named_if_they_share_a_known_error(error, rest):
    found = explain(run(), crash("n1", 5000, error=error), crash("n2", 6000, error=error))
    assert text_of(found.claims[1:]) == rest


@pytest.mark.parametrize(("error", "quoted"), [("bad index", ["cannot read 7.wal"]), ("cannot read 7.wal", [])])
def test_a_warning_about_a_damaged_file_is_quoted_unless_the_crash_repeats_it(error, quoted):
    damage = with_result(hit("disk", 3000, 3500, "n1"), evidence={"n1": {"file": "7.wal"}})
    evidence = run(op(1000, "read", 1), damage, logs={"n1": log((4000, "WARN cannot read 7.wal"))})
    found = explain(evidence, crash("n1", 5000, error=error))
    assert found.claims[0].text == "At 3.0 s, n1 had its files damaged, and 7.wal was damaged"
    assert [line.text for line in found.account if line.log_line] == quoted


def test_a_disk_error_just_before_a_crash_is_named_before_other_faults():
    evidence = run(op(1000, "read", 1), hit("pause", 2000, 3000, "n1"), hit("disk", 4900, 4950, "n1", shape="eio"))
    assert [fault.id for fault in intervals([crash("n1", 5000)], evidence)[0].faults] == ["disk@4900", "pause@2000"]


@pytest.mark.parametrize(
    ("faults", "details", "ids"),
    [
        ([KILL, hit("kill", 6000, 6500, "n1")], {}, ["kill@3000", "kill@6000"]),
        ([KILL, hit("kill", 6000, 6500, "n1")], {"first_failed": 3100 * MS}, ["kill@3000", "kill@6000"]),
        ([KILL, hit("kill", 12_000, 12_500, "n1")], {"first_failed": 3100 * MS}, ["kill@3000"]),
        ([unconfirmed(KILL), hit("kill", 6000, 6500, "n1")], {}, ["kill@6000", "kill@3000"]),
        ([KILL, hit("pause", 9000, 9500, "n1")], {"last_served": 8000 * MS}, ["pause@9000"]),
    ],
)
def test_an_outage_follows_the_faults_from_its_last_success_until_it_could_have_recovered(faults, details, ids):
    found = with_interval(outage_cause, anomaly("stuck-node", node="n1", **details), run(op(1000, "read", 1), *faults))
    assert [claim.fault for claim in found.claims if claim.fault] == ids
    assert not found.established


@pytest.mark.parametrize(("until", "error"), [(7000, "n1 kept logging: no space. "), (END, "")])
def test_an_error_is_quoted_if_it_lasted_as_long_as_the_outage(until, error):
    evidence = run(KILL, logs={"n1": log(*((time, "ERROR no space") for time in (4000, 5000, 6000)))})
    found = with_interval(outage_cause, anomaly("stuck-node", node="n1", until=until * MS), evidence)
    assert found.text == f"{error}n1 had served no request. At 3.0 s, n1 was stopped"
