"""A fault on links counts only if it met the system's own traffic."""

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.coverage.fault_coverage import FaultCoverage
from raftstorm.checkers.history import History
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.nemesis import Heal, Inject, load_kinds
from raftstorm.harness.nemesis.program import with_times
from raftstorm.harness.nemesis.schedule import generate_schedule
from raftstorm.results.model.fault_intervals import pair
from tests.harness.nemesis.test_nemesis import after, stage

FOLLOWERS = Inject("partition", id="f1", exact={"links": [["n2", "n3"], ["n3", "n2"]]})


def play(script, talking, seed=0, later=None):
    """Returns the recorder and the result of a run in which only the links of `talking` carry traffic."""
    scene = stage(seed)
    scene.cluster.talking = talking
    if later is not None:
        after(scene.world, 1, lambda: talking.update(later))
    scene.play(*script)
    assert scene.cluster.healthy
    recording = Recording(History(scene.recorder.events), requested_faults=("partition",))
    return scene.recorder, FaultCoverage().check(recording, Budget())


def test_partitions_between_stateless_proxies_never_count():
    script = [(0, Inject("partition", id="f1")), (3, Heal("f1")), (10, Inject("partition", id="f2")), (20, Heal("f2"))]
    recorder, result = play(script, set())
    assert {event.fault for event in recorder.events} == {"f1", "f1a", "f1b", "f1c", "f1d", "f2", None}
    assert result.verdict is Verdict.UNKNOWN
    assert result.reason.startswith("no partition fault affected any traffic between the nodes: target nodes ")
    assert [(row["effective"], row["lifted"]) for row in result.details["faults"]] == [(0, 6)]


def test_a_scheduled_cut_between_followers_is_held_and_healed_but_tests_nothing():
    recorder, result = play([(0, FOLLOWERS), (3, Heal("f1"))], {"n1"})
    assert recorder.lines == ["f1 begin ok", "f1 end ok", "heal ok"]
    assert [fault.is_idle for fault in pair(recorder.events)] == [True]
    assert recorder.events[2].time == 3 * 10**9
    assert result.verdict is Verdict.UNKNOWN


def test_traffic_that_comes_after_the_verification_counts():
    assert play([(0, FOLLOWERS), (3, Heal("f1"))], set(), later={"n2"})[1].verdict is Verdict.VALID


def test_a_short_run_is_valid_for_any_seed_although_only_the_leader_talks():
    extra = 0
    for seed in range(150):
        schedule = generate_schedule(stage(seed).world.random("s"), load_kinds(["partition"]), time_limit_s=4)
        recorder, result = play([*with_times(schedule), (4, Heal("f1"))], {"n1"}, seed)
        assert result.verdict is Verdict.VALID, seed
        extra += "f1a begin ok" in recorder.lines
    assert 0 < extra < 10, "only a bridge through the leader needs an extra partition"


def test_no_extra_fault_begins_once_healing_has():
    recorder, _ = play([(0, Inject("partition", id="f1")), (1, Heal("f1"))], set())
    assert {event.fault for event in recorder.events} == {"f1", "f1a", None}
