"""What a search of real nodes chooses, given the outcomes of its earlier runs."""

import re
from collections import Counter
from dataclasses import replace
from random import Random
from statistics import fmean

import msgspec
import pytest

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.exploring.real_search.log_events import log_event
from raftstorm.harness.exploring.real_search.reach import ANY_TIME, CRASH, CUT, Attempt, Reach
from raftstorm.harness.exploring.real_search.rewards import Rewards
from raftstorm.harness.exploring.real_search.space import read_space
from raftstorm.harness.exploring.real_search.strategy import RealStrategy
from raftstorm.harness.exploring.real_search.summary import version_notice, warnings
from raftstorm.harness.exploring.real_search.timing import Observed, calibration_failure, calibration_s, estimate_timing
from raftstorm.harness.exploring.real_search.triggers import TriggerChooser
from raftstorm.harness.exploring.real_search.worker import plan_trial
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.run.config.loading import normalize
from raftstorm.harness.schedules import write_script
from tests.harness.exploring.real_search import compacting

EVENTS = {"log applying snapshot": {CUT: 2, CRASH: 2}, "log restarting": {CRASH: 2}}


def space_of(**options):
    return read_space(normalize({"system": "etcd", "cluster": "local", **options}))[0]


def run(changed="", **figures):
    return Observed(frozenset(changed.split()), Reach(seconds=20, **figures))


def search(space, runs, **figures):
    """Returns the trials and outcomes of a search in which every run reaches the same."""
    trials, outcomes = [], []
    reach = Reach(seconds=20, failovers_s=(1.0,), events=EVENTS, causes={CUT: 2, CRASH: 2}, writes=2000, **figures)
    for number in range(runs):
        trials.append(RealStrategy(space, outcomes).trial(number, 100 + number))
        outcomes.append(
            Outcome(number=number, seed=number, verdict=Verdict.VALID, choices=dict(trials[-1].choices), reach=reach)
        )
    return trials, outcomes


@pytest.mark.parametrize(
    ("line", "event"),
    [
        ('{"level":"info","ts":"2026-01-02T03:04:05Z","msg":"applying snapshot","index":5}', "applying snapshot"),
        ('{"msg":"8e9e05c5 became leader at term 3"}', "became leader at term"),
        ('time="2026-01-02T03:04:05Z" level=info msg="compacted 40 entries"', "compacted.*entries"),
        ("2026-01-02 03:04:05.678 INFO voted for alpha in term=7", "INFO voted for.*in term"),
        ("    2026-01-02T03:04:05.678Z starting snapshot up to: 70", "starting snapshot up to"),
        ("replaying /data/wal-0003.log", "replaying"),
    ],
)
def test_a_template_leaves_out_what_varies_and_matches_its_line(line, event):
    assert log_event(line, ["alpha"]) == f"log {event}"
    assert re.search(event, line)


def test_a_template_from_a_masked_line_matches_the_live_one():
    assert log_event("snapshot [masked DB_PASSWORD]d to the follower") == "log snapshot.*to the follower"


@pytest.mark.parametrize("line", ["", "12 34", "\tat Server.run(Server.java:12)"])
def test_lines_without_a_message_are_no_events(line):
    assert log_event(line) is None


def test_only_claimed_guarantees_and_safe_values_are_searched():
    etcd = space_of()
    assert {"leases", "watch", "set"} <= {*etcd.workloads}
    assert "mutex" not in etcd.workloads
    assert {"compact", "kill"} <= etcd.kinds.keys()
    assert "trigger" not in etcd.kinds
    assert "client-network" in etcd.kinds
    own = space_of(system=compacting.__file__)
    assert own.settings == {"threshold": ["threshold=2"]}
    assert "idle" in own.kinds
    assert not [move for move in own.moves if move.variant.startswith(("bit-flip", "truncate"))]
    assert not own.has_faulty_disks or {"slow-one", "full-leader"} <= own.kinds["disk"].variants.keys()
    assert "wipe" not in own.kinds


def test_every_run_is_a_valid_small_swarm_and_all_workloads_get_a_turn(tmp_path):
    space = space_of()
    trials, _ = search(space, 25)
    for trial in trials[1:]:
        assert len(trial.choices["workload"]) == 3
        assert 1 <= len({*trial.script.kinds} - {"trigger"}) <= 3
        (tmp_path / "schedule.toml").write_text(write_script(trial.script))
        experiment = msgspec.structs.replace(trial.experiment, schedule=str(tmp_path / "schedule.toml"))
        assert plan_trial(replace(trial, experiment=experiment)).script == trial.script
    assert {name for trial in trials for name in trial.choices["workload"]} == {*space.workloads}
    assert {len(trial.choices["param"]) for trial in trials[1:]} >= {0, len(space.settings)}


def test_every_kind_of_operation_gets_a_run_without_crashes():
    trials, _ = search(space_of(nemesis="kill,partition"), 17)
    gentle = {
        name for trial in trials[1:] if trial.script.kinds == ("partition",) for name in trial.choices["workload"]
    }
    assert {"leases", "lock", "watch", "set", "claims"} <= gentle


def test_given_options_are_pools_or_fixed():
    space = space_of(workload="set,lock", nemesis="pause", param="snapshot_count=7", rate=5, nodes=4)
    for trial in search(space, 8)[0]:
        assert {*trial.choices["workload"]} <= {"set", "lock"}
        assert {*trial.script.kinds} <= {"pause", "trigger"}
        steps = [step for fault in trial.script.faults for step in (fault.exact or {}).get("steps", ())]
        assert {step["do"] for step in steps} <= {"pause"}
        assert not {"rate", "nodes"} & trial.choices.keys()
        assert not any(setting.startswith("snapshot_count") for setting in trial.choices["param"])


def test_most_outages_of_the_leader_last_until_its_successor_has_served_writes():
    faults = [fault for trial in search(space_of(nemesis="partition"), 70)[0] for fault in trial.script.faults]
    ends = [fault.end_when for fault in faults if fault.variant == "isolate-leader" and fault.end_when]
    assert sum(end.new_leader and end.writes > 0 for end in ends) > len(ends) / 2
    assert len({fault.variant for fault in faults if fault.kind == "partition"}) == 8


def test_calibration_waits_longer_until_it_sees_a_failover_and_then_says_that_it_failed():
    unanswered = run(unanswered_s=(45.0,))
    assert [calibration_s([unanswered] * count) for count in range(3)] == [15, 45, None]
    assert calibration_s([unanswered, run(failovers_s=(9.0,))]) is None
    assert "no failover was measured" in calibration_failure([unanswered] * 2)
    assert calibration_failure([unanswered]) is calibration_failure([unanswered, run(failovers_s=(9.0,))]) is None


def promises(*attempts, events=()):
    space = space_of(nemesis="kill")
    rewards = Rewards(space.moves, [Reach(seconds=20, attempts=attempts, events={event: {} for event in events})], 1.0)
    return {move.variant: rewards.promise(move) / move.share for move in space.moves}


def test_one_slow_recovery_makes_all_faults_that_cost_the_quorum_rare():
    promise = promises(Attempt("kill", "majority", False, 100, 100, ()), Attempt("kill", "leader", False, 8, 1, ()))
    assert max(promise["majority"], promise["all"]) < promise["leader"] / 5


def test_a_variant_that_still_shows_new_events_is_preferred_to_one_that_repeats_itself():
    same, new = ([Attempt("kill", "one", False, 3, 0, (0,))] * 3, [Attempt("kill", "leader", False, 3, 0, (1,))])
    new += [Attempt("kill", "leader", False, 3, 0, (index,)) for index in (2, 3)]
    promise = promises(*same, *new, events="abcd")
    assert promise["leader"] > 1.5 * promise["one"]
    assert promise["minority"] > promise["one"]


def test_the_failover_time_follows_the_setting_that_explains_it():
    runs = [
        run(failovers_s=(2.0,)),
        run("size timeout", failovers_s=(0.4, 0.4)),
        run("size", failovers_s=(2.0,)),
    ]
    assert estimate_timing(runs, {"timeout"}).failover_s == 0.4
    assert estimate_timing(runs, {"size"}).failover_s == 2.0


def test_stalls_slow_the_search_down_and_are_reported():
    def outages(**figures):
        trials = search(space_of(nemesis="partition"), 12, **figures)[0][1:]
        return [fault for trial in trials for fault in trial.script.faults if fault.kind == "partition"]

    def stalling_share(**figures):
        return fmean(fault.variant is not None for fault in outages(**figures))

    assert stalling_share(stalled_s=15) < stalling_share() / 2
    assert max(fault.begin_when.served_share for fault in outages(stalled_s=15) if fault.begin_when) <= 0.86
    space = space_of()
    assert any("75% of the time" in text for text in warnings(search(space, 2, stalled_s=15)[1], space))


def test_a_run_makes_up_for_the_stalls_of_earlier_ones_before_it_stalls():
    def run_after(stalled_s):
        return search(space_of(nemesis="pause"), 2, stalled_s=stalled_s)[0][1]

    indebted, usual = run_after(15), run_after(4)
    assert len(indebted.script.faults) > 2 * len(usual.script.faults)
    assert indebted.choices["time-limit"] > 2 * usual.choices["time-limit"]


@pytest.mark.parametrize(("followers", "targets"), [(1, {"follower-1"}), (2, {"follower-1", "follower-2"})])
def test_a_run_takes_followers_away_and_ends_with_a_failover(followers, targets):
    trials = search(space_of(nemesis="pause"), 8, followers=followers)[0][1:]
    for trial in trials:
        last = trial.script.faults[-1]
        assert (last.variant, last.end_when.new_leader) == ("leader", True)
    details = [fault.exact or {} for trial in trials for fault in trial.script.faults]
    assert {node for each in details for node in each.get("nodes", ())} == targets


def test_only_a_system_that_recovers_quickly_often_ends_a_run_with_a_crash_of_all_nodes():
    def endings(failover_s):
        space, reach = space_of(nemesis="kill"), Reach(seconds=20, failovers_s=(failover_s,))
        calibration = Outcome(seed=0, verdict=Verdict.VALID, reach=reach)
        trials = (RealStrategy(space, [calibration]).trial(2, seed) for seed in range(30))
        return Counter(trial.script.faults[-1].variant for trial in trials)

    assert endings(1.0)["all"] > 15
    assert endings(8.0)["leader"] > 22


def test_triggers_wait_for_what_the_fault_and_the_settings_can_cause_least_tried_first():
    space, causes = replace(space_of(), actions={"kill": "kill"}), {CUT: 2, CRASH: 2}
    lowered = run("threshold", events=EVENTS, causes=causes)
    default = run(events={"log restarting": {CRASH: 2}}, causes=causes, armed=(("log restarting", "kill"),) * 50)

    def chosen(changed, cause):
        chooser = TriggerChooser(space, [lowered, default], frozenset(changed), Random(1))
        return Counter(step["on"] for _ in range(3) for step in chooser.at_event(cause))

    assert chosen([], CRASH) == {"log restarting": 3}
    assert chosen([], CUT) == {}
    assert chosen(["threshold"], CRASH) == {"log applying snapshot": 3}


def test_a_new_version_is_noticed_and_its_own_events_are_awaited():
    runs = [run(events={f"log {word}": {CUT: 1}}, causes={CUT: 1}, build=word) for word in ("old", "new")]
    chooser = TriggerChooser(replace(space_of(), actions={"kill": "kill"}), runs, frozenset(), Random(1))
    assert {step["on"] for _ in range(10) for step in chooser.at_event(CUT)} == {"log new"}
    outcomes = [Outcome(seed=1, verdict=Verdict.VALID, reach=each.reach) for each in runs]
    assert "has shown 1 event" in version_notice(outcomes)
    assert version_notice(outcomes[:1]) is None


RARE = ["sync wal; unsynced: new data of snap", "sync db; unsynced: new data of snap"]
ROUTINE = ["sync wal", "sync db"]


def crash_point_steps(*, for_recovery, tried=(), rare=RARE):
    events = {f"disk {point}": {CUT: 1} for point in rare} | {f"disk {point}": {ANY_TIME: 1} for point in ROUTINE}
    runs = [run(events=events, causes={CUT: 4}, interrupted=tuple((f"disk {point}", "power") for point in tried))]
    space = replace(space_of(), actions={"power": "power"})
    choosers = (TriggerChooser(space, runs, frozenset(), Random(seed)) for seed in range(40))
    return [chooser.at_crash_points(for_recovery=for_recovery) for chooser in choosers]


def test_a_rare_crash_point_is_armed_without_the_routine_ones_that_would_come_first():
    closed = [step.get("other_than", []) for [step] in crash_point_steps(for_recovery=False)]
    assert 25 < closed.count(ROUTINE) < 40
    assert not {*RARE} & {point for points in closed for point in points}


def test_a_recovering_node_is_interrupted_repeatedly_and_seldom_where_that_was_tried():
    chains = crash_point_steps(for_recovery=True, tried=RARE[:1] * 9, rare=[*RARE, *(f"sync {x}" for x in "abcdefgh")])
    assert all(len(chain) > 1 and {step["node"] for step in chain} == {"absent"} for chain in chains)
    assert Counter(point for chain in chains for point in chain[0].get("other_than", ())).keys() == {RARE[0]}


def test_no_crash_point_is_passed_over_if_a_recovery_has_steps_for_all():
    chains = crash_point_steps(for_recovery=True, tried=[*RARE, *ROUTINE] * 9)
    assert not [step for chain in chains for step in chain if "other_than" in step]


def test_a_stall_hits_the_leader():
    space = replace(space_of(), actions={"power": "power", "stall": "disk"})
    chooser = TriggerChooser(space, [run()], frozenset(), Random(1))
    steps = [step for _ in range(30) for step in chooser.at_crash_points(for_recovery=True)]
    assert {(step["do"], step["node"]) for step in steps} == {("power", "absent"), ("stall", "leader")}


def test_a_hold_and_the_systems_own_faults_are_actions():
    assert {"hold", "compact"} <= space_of(cluster="docker").actions.keys()
