"""Which anomalies a limit of the servers' settings explains."""

import pytest

from raftstorm.checkers.limits import SettingsReading
from raftstorm.clients.redis_settings import expected_losses
from raftstorm.clients.sql_settings import mysql_limits
from raftstorm.results.analysis.cause.related_faults import in_interval
from raftstorm.results.analysis.cause.settings_limits import with_limits
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.headline import headlines
from tests.results.cause.short_runs import MS, hit, run, with_result

LIMITS = list(expected_losses({"appendonly": "yes"}.get, is_replicated=True))


def anomaly(kind, promise, after, text="wrong"):
    return {"checker": f"{promise}: c", "kind": kind, "promise": promise, "text": text, "details": {"after": [after]}}


def limits_shown(*anomalies, limits=LIMITS, fault_ms=(10_500, 10_600), at_end=None, kind="power", report=None):
    """The interval of each anomaly lasts from 10 s to 11 s."""
    fault = with_result(hit(kind, *fault_ms, "n1"), evidence={"n1": report or {}})
    evidence = run(fault, leaders={"n1": (0, 9000), "n2": (9500, 20_000)})
    related = [in_interval(10_000 * MS, 11_000 * MS, [], evidence)] * len(anomalies)
    readings = [SettingsReading("n1", 0, limits), SettingsReading("n1", 1, at_end or limits, is_final=True)]
    verdict = with_limits({"verdict": "invalid", "anomalies": anomalies}, readings, related, evidence)
    return [each.limit for each in headlines(decode_verdict(verdict))]


@pytest.mark.parametrize(
    ("found", "words"),
    [
        (anomaly("lost", "set", "power failure"), "appendfsync"),
        (anomaly("stale-read", "register", "failover"), "asynchronous"),
        (anomaly("node-failed", "no-crashes", "power failure", "Bad file format reading"), "--expected"),
        (anomaly("node-failed", "no-crashes", "power failure", "Segmentation fault"), ""),
        (anomaly("lost-cold-data", "cold-data", "power failure"), "appendfsync"),
        (anomaly("lost-cold-data", "cold-data", "failover"), ""),
        (anomaly("lost", "set", "restart"), ""),
        (anomaly("lost", "set", "no fault"), ""),
        (anomaly("duplicated", "set", "failover"), ""),
        (anomaly("invented-value", "register", "power failure"), ""),
        (anomaly("no-recovery", "recovery", "failover"), ""),
    ],
)
def test_a_limit_explains_only_its_promises_after_its_faults(found, words):
    [shown] = limits_shown(found)
    assert words in shown
    assert shown in ["", *map(str, LIMITS)]
    assert bool(shown) == bool(words)


def test_a_run_lists_what_a_limit_explains_last():
    shown = limits_shown(anomaly("lost", "set", "failover"), anomaly("stale-read", "register", "restart", "old"))
    assert [*map(bool, shown)] == [False, True]


@pytest.mark.parametrize("fault_ms", [(1000, 2000), (9000, 9500)])
def test_a_crash_does_not_explain_the_loss_of_what_came_after_it(fault_ms):
    assert limits_shown(anomaly("lost", "set", "power failure"), fault_ms=fault_ms) == [""]


def test_a_crash_does_not_explain_a_value_that_returned():
    found = anomaly("lost-element", "set", "power failure")
    found["details"]["returned_ns"] = 12_000 * MS
    assert limits_shown(found) == [""]


@pytest.mark.parametrize("kind", ["G2-item", "lost-update", "G0", "G1a", "G1c", "incompatible-order", "lost-write"])
def test_a_limit_of_isolation_explains_only_what_the_weaker_level_allows(kind):
    galera = list(mysql_limits({"wsrep_on": "on"}.get, is_replicated=True))
    [shown] = limits_shown(anomaly(kind, "append", "no fault"), limits=galera)
    assert bool(shown) == (kind in ("G2-item", "lost-update"))


@pytest.mark.parametrize("role", ["master", "source", "slave", "replica"])
def test_no_node_of_a_semisynchronous_pair_has_a_limit(role):
    assert not list(mysql_limits({f"rpl_semi_sync_{role}_enabled": "1"}.get, is_replicated=True))


def test_a_setting_that_has_changed_by_the_end_explains_nothing():
    assert limits_shown(anomaly("lost", "set", "power failure"), at_end=LIMITS[1:]) == [""]


def test_a_loss_by_design_does_not_stand_for_a_like_one_that_is_not():
    assert limits_shown(anomaly("lost", "set", "power failure"), anomaly("lost", "set", "no fault", "gone")) == [""]


@pytest.mark.parametrize(
    ("save", "forced", "is_marked"), [("60 1", False, False), ("60 1", True, True), ("", False, True)]
)
def test_a_graceful_stop_explains_no_loss_of_a_server_that_then_saves(save, forced, is_marked):
    limits = list(expected_losses({"save": save}.get, is_replicated=False))
    [shown] = limits_shown(anomaly("lost", "set", "restart"), limits=limits, kind="kill", report={"forced": forced})
    assert bool(shown) == is_marked


@pytest.mark.parametrize(("log_bin", "interval", "is_marked"), [("1", "0", True), ("1", "1", False), ("0", "0", False)])
def test_an_unsynced_binary_log_explains_a_loss_in_a_power_failure(log_bin, interval, is_marked):
    limits = list(mysql_limits({"log_bin": log_bin, "sync_binlog": interval}.get, is_replicated=False))
    [shown] = limits_shown(anomaly("lost", "set", "power failure"), limits=limits)
    assert ("sync_binlog=0" in shown) == is_marked


def test_the_crash_of_a_proxy_explains_no_loss_although_only_it_has_shown_the_settings():
    topology = [{"name": "n1", "proxy": True}, {"name": "n2"}, {"name": "n3"}]
    evidence = run(hit("power", 10_500, 10_600, "n1"), topology=topology)
    verdict = {"verdict": "invalid", "anomalies": [anomaly("lost", "set", "power failure")]}
    related = [in_interval(10_000 * MS, 11_000 * MS, [], evidence)]
    [shown] = headlines(decode_verdict(with_limits(verdict, [SettingsReading("n1", 0, LIMITS)], related, evidence)))
    assert not shown.limit
