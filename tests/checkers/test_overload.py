"""Overload is judged by the waits within an anomaly's own interval, and explains only a lack of progress."""

import pytest

from raftstorm.checkers.cluster.silences import RecoveryTerms
from raftstorm.checkers.coverage.evidence import _overload
from raftstorm.checkers.coverage.liveness import without_overloaded
from raftstorm.checkers.coverage.run_outline import RunOutline
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.overload import SchedulingDelay, overload
from raftstorm.checkers.verdict import Anomaly, Result, Verdict
from raftstorm.harness.world import load_meter
from raftstorm.harness.world.load_meter import PERIOD_S, LoadMeter

NS = 10**9
BURST = [(second, 0.9) for second in range(101, 111)]


@pytest.mark.parametrize(
    ("waits", "interval_s", "limits", "wait"),
    [
        ({"by_second": BURST}, (100, 110), {}, "the harness was kept waiting"),
        ({"by_second": BURST}, (80, 100), {}, None),
        ({"by_second": BURST}, (110, 130), {}, None),
        ({"by_second": [(105, 1.5)]}, (100, 110), {}, None),
        ({"by_second": [(105, 1.5)]}, (100, 110), {"stall_s": 1}, "the harness was kept waiting"),
        ({"by_second": [(101, 30)]}, (100, 110), {}, None),
        ({"by_second": BURST}, (100, 130), {}, "the harness was kept waiting"),
        ({"by_second": BURST}, (100, 130), {"limit_s": 10}, None),
        ({"by_second": BURST}, (85, 110), {"limit_s": 10}, None),
        ({"by_second": [], "disk_waits": BURST}, (100, 110), {}, "processes waited for a disk"),
        ({"by_second": [], "cpu_waits": BURST}, (100, 110), {}, "processes waited for a CPU"),
        ({"by_second": [], "cpu_waits": [(105, 5)]}, (100, 110), {"stall_s": 1}, None),
    ],
)
def test_only_the_waits_of_an_interval_count(waits, interval_s, limits, wait):
    found = overload(SchedulingDelay(**waits), *(each * NS for each in interval_s), **limits)
    assert (found and found.wait) == wait


@pytest.mark.parametrize(
    ("kinds", "verdict", "kept"),
    [
        (["no-recovery"], Verdict.UNKNOWN, []),
        (["long-gap", "slow-recovery", "stalled", "stuck-node", "too-little-served"], Verdict.UNKNOWN, []),
        (["no-recovery", "stale-read"], Verdict.INVALID, ["stale-read"]),
        (["lost-write", "two-leaders"], Verdict.INVALID, ["lost-write", "two-leaders"]),
    ],
)
def test_overload_never_excuses_a_wrong_result(kinds, verdict, kept):
    anomalies = [Anomaly(kind=kind, text=kind, details={"time": 100 * NS, "until": 110 * NS}) for kind in kinds]
    run = RunOutline(main=(0, 90 * NS), delay=SchedulingDelay(by_second=BURST), recovery=RecoveryTerms(10))
    result = without_overloaded(Result(checker="any", verdict=Verdict.INVALID, anomalies=anomalies), History([]), run)
    assert (result.verdict, [each.kind for each in result.anomalies]) == (verdict, kept)


@pytest.mark.parametrize(
    ("writes_every", "has_local_servers", "is_overloaded"), [(20, True, True), (2, True, False), (20, False, False)]
)
def test_a_busy_disk_counts_only_while_it_keeps_our_servers_waiting(
    writes_every, has_local_servers, is_overloaded, monkeypatch
):
    now_ns = 0
    monkeypatch.setattr(load_meter, "pressure_s", lambda resource: now_ns / NS if resource == "io" else 0.0)
    meter = LoadMeter(lambda: now_ns, has_local_servers=has_local_servers)
    meter.start()
    for sample in range(200):
        now_ns += round(PERIOD_S * NS)
        if sample % writes_every == 0:
            meter.observe(Event(index=sample, time=now_ns, process=0, type=EventType.OK, f="write", key="k", value=1))
        meter.sample()
    assert bool(meter.overload_since(0)) == is_overloaded


@pytest.mark.parametrize(
    ("server_cpu_s", "waits", "limit_s", "wait"),
    [
        (0.9, {"by_second": BURST, "cpu_waits": BURST}, 10, None),
        (0.1, {"by_second": [], "cpu_waits": BURST}, 10, "processes waited for a CPU"),
        (0.25, {"by_second": [], "cpu_waits": BURST}, 10, "processes waited for a CPU"),
        (0.25, {"by_second": [], "cpu_waits": BURST}, 2, None),
        (0.7, {"by_second": [(110, 10)]}, 10, "the harness was kept waiting"),
        (0.9, {"by_second": [], "disk_waits": BURST}, 10, "processes waited for a disk"),
    ],
)
def test_servers_that_have_had_their_cpu_time_have_no_excuse(server_cpu_s, waits, limit_s, wait):
    delay = SchedulingDelay(server_cpu=[(second, server_cpu_s) for second in range(101, 111)], **waits)
    found = overload(delay, 100 * NS, 110 * NS, limit_s=limit_s)
    assert (found and found.wait) == wait


@pytest.mark.parametrize(
    ("load", "advice"),
    [
        ({}, "Stop other jobs"),
        ({"has_other_clusters": True}, "lower --jobs"),
        ({"server_cpu": BURST}, "The servers kept the machine busy"),
    ],
)
def test_the_advice_names_whose_load_it_was(load, advice):
    run = RunOutline(main=(100 * NS, 110 * NS), delay=SchedulingDelay(by_second=[], cpu_waits=BURST, **load))
    [gap] = _overload(History([]), run)
    assert advice in gap.text
    assert ("other jobs" in gap.text) == (not load)
