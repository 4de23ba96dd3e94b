"""A fault that misses its aim is recorded, replayed and excused as what it did."""

from types import SimpleNamespace

import pytest

from raftstorm.checkers.cluster.fault_intervals import injected_faults
from raftstorm.checkers.coverage.fault_coverage import FaultCoverage, Impossible, coverage, impossible_faults
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.faults.outcomes import Obstacle
from raftstorm.checkers.history import decode, encode
from raftstorm.checkers.servers.server_exits import ServerExit, check_exits
from raftstorm.harness.doctor.cluster import _Diagnosis
from raftstorm.harness.driver.recovery.final_restart import restart_all
from raftstorm.harness.nemesis import Heal, Inject
from raftstorm.harness.plugins.fault import ClusterView
from raftstorm.harness.schedules.from_history import script_from_history
from raftstorm.results.storage.migration.events import migrate_history
from raftstorm.results.storage.migration.runs import Writer
from tests.harness.nemesis.test_failed_injections import KINDS, LINKS, NODES, Site

S = 10**9
N1 = {"nodes": ["n1"]}


def stored(events):
    return decode(b"".join(map(encode, events)))


def of_release_0_8(events):
    return migrate_history(stored(events), Writer(1, (0, 8)))


def replayed(history, **options):
    script = script_from_history(history, begins_ns=0, ends_ns=60 * S, **options)
    return [(fault.kind, fault.exact) for fault in script.faults]


@pytest.mark.parametrize(
    ("kind", "details", "state", "done", "node"),
    [
        ("power", N1 | {"torn": True}, {"in_time": False}, "power", "n1"),
        ("disk", N1 | {"shape": "bit-flip"}, {"no_files": True}, "kill", "n1"),
        ("kill", NODES, {"pid": None}, "kill", "n2"),
        ("upgrade", NODES, {"pid": None}, "terminate", "n2"),
        ("restart", NODES | {"shape": "storm", "up_s": 1, "down_s": 1}, {"pid": None}, "kill", "n2"),
    ],
)
def test_what_was_done_has_its_true_name(kind, details, state, done, node):
    site = Site()
    vars(site["n1"]).update(state)
    history = stored(site.inject(kind, details))
    [fault] = injected_faults(history.nemesis)
    assert (fault.kind, fault.effects, fault.names("targets")) == (done, KINDS[done].effects, [node])
    assert (fault.effective, fault.ended.f, fault.deviation.planned) == (True, done, kind)
    assert {row["kind"]: row["effective"] for row in coverage(history.nemesis, [kind])} == {kind: 0} | {done: 1}
    assert replayed(history, requests={"f1": details}) == [(done, {"nodes": [node]})]


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        ("the server did not sync anything that could be torn within 3 s", [("power", N1)]),
        ("no server process is running", []),
        ("something else", []),
    ],
)
def test_an_earlier_release_is_read_by_its_evidence(error, expected):
    value = {"action": "begin", "targets": ["n1"], "torn": True}
    shared = {"process": "nemesis", "f": "power", "fault": "f1", "value": value}
    evidence = {"begin": {"n1": {"trouble": f"n1: {error}"}}, "undo": {}}
    request = Event(index=0, time=S, type=EventType.INVOKE, **shared)
    history = of_release_0_8([request, Event(index=1, time=5 * S, type=EventType.FAIL, evidence=evidence, **shared)])
    assert replayed(history) == expected
    assert [fault.until_ns for fault in injected_faults(history.nemesis)] == [5 * S] * len(expected)


@pytest.mark.parametrize(
    ("kind", "seen", "done"),
    [
        ("restart", {"state": "gone"}, "kill"),
        ("upgrade", {"forced": False}, "terminate"),
        ("pause", {"state": "T"}, "pause"),
    ],
)
def test_a_partial_fault_of_an_earlier_release(kind, seen, done):
    evidence = {"begin": {"n1": seen, "n2": {"trouble": "n2: no server process is running"}}}
    shared = {"process": "nemesis", "f": kind, "fault": "f1", "value": {"action": "begin", "targets": ["n1", "n2"]}}
    failure = Event(index=0, time=S, type=EventType.FAIL, evidence=evidence, **shared)
    assert replayed(of_release_0_8([failure])) == [(done, N1)]


def test_a_child_kill_without_a_child_is_a_notice_and_excuses_nothing():
    site = Site()
    site["n1"].has_child = False
    events = site.play((0, Inject("kill", id="f1", exact=N1 | {"child": True})), (2, Heal("f1")))
    for time in (0, 3 * S):
        assert check_exits([ServerExit(node="n1", code=139, started=0, earliest=time, time=time)], events).anomalies
    result = FaultCoverage().check(SimpleNamespace(history=stored(events), requested_faults=()), None)
    assert result.details["warnings"] == ["A kill fault was not possible on n1: its server has no child process."]


@pytest.mark.parametrize("is_down", [False, True])
def test_a_missing_connection_is_an_obstacle_unless_a_fault_explains_it(is_down):
    site = Site()
    site["n2"].has_connection = False
    kills = [(0, Inject("kill", id="f1", exact=N1))] if is_down else []
    events = site.play(*kills, (1, Inject("reset", id="f2", exact=LINKS | {"every_s": 1})), (4, Heal("f2")))
    assert impossible_faults(events) == ([] if is_down else [Impossible("reset", "n1->n2", Obstacle.NO_CONNECTION)])


def test_the_warning_about_an_unhandled_stop_signal_names_pid_1():
    evidence = {"n1": {"forced": True, "unhandled": True}}
    stop = Event(index=0, time=0, process="nemesis", type=EventType.OK, f="terminate", value={}, evidence=evidence)
    assert "only as PID 1" in check_exits([], [stop]).details["warnings"][0]


def site_without_writes(*names):
    async def is_used(node):
        return node.name not in names

    site = Site()
    site.capabilities.power._is_disk_used = is_used
    return site


def test_random_faults_try_once_what_cannot_work():
    site = site_without_writes("n1", "n2", "n3", "n4", "n5")
    site.play((0, Inject("power", "all", id="f1")), (20, Heal("f1")))
    assert site.recorder.lines == ["f1 begin fail no-effect", "f1.2 begin fail no-target", "heal ok"]


def test_the_final_restart_kills_a_node_that_has_written_nothing():
    site = site_without_writes("n1")
    site.world.run(restart_all(["n1", "n2"], site.capabilities, site.recorder, power_loss=True))
    assert (site["n1"].suffered, site["n2"].suffered) == ({"down"}, {"down", "off"})
    assert impossible_faults(site.recorder.events) == [Impossible("power", "n1", Obstacle.NOTHING_WRITTEN)]


def test_doctor_does_not_fail_for_what_cannot_work():
    site = site_without_writes("n1")
    diagnosis = _Diagnosis(None, site.world, site, {}, site.capabilities, None, None, None, None)
    diagnosis._view = lambda: ClusterView(("n1",))
    ok, text = site.world.run(diagnosis._try_fault(KINDS["power"], "all"))
    assert ok is None
    assert text.startswith("not possible: n1: the server has written nothing")


@pytest.mark.parametrize("accepts", [False, True])
def test_a_server_that_stays_read_only_after_a_disk_error_is_restarted(accepts):
    async def accepts_writes(name, within_s):
        return accepts

    site = Site()
    site.capabilities.disks.accepts_writes = accepts_writes
    warnings = check_exits([], site.inject("disk", N1 | {"shape": "full"})).details["warnings"]
    assert ("down" in site["n1"].suffered, "writes still failed" in str(warnings)) == (not accepts, not accepts)
