"""What a search of real nodes chooses, given the outcomes of its earlier runs."""

import re
from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.exploring.real_search.log_events import log_event, topic_of
from raftstorm.harness.exploring.real_search.reach import CRASH, CUT, Reach
from raftstorm.harness.exploring.real_search.schedule import TriggerChooser
from raftstorm.harness.exploring.real_search.space import read_space
from raftstorm.harness.exploring.real_search.strategy import RealStrategy
from raftstorm.harness.exploring.real_search.summary import warnings
from raftstorm.harness.exploring.real_search.timing import Observed, calibration_s, estimate_timing
from raftstorm.harness.exploring.real_search.trials import RealTrials
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.run.config.loading import normalize
from tests.harness.exploring.real_search import compacting

EVENTS = {"log applying snapshot": {CUT: 2, CRASH: 2}, "log restarting": {CRASH: 2}}


def space_of(**options):
    return read_space(normalize({"system": "etcd", "cluster": "local", **options}))[0]


def run(changed="", **figures):
    return Observed(frozenset(changed.split()), Reach(seconds=20, **figures))


def search(space, runs, **figures):
    """Returns the trials and outcomes of a search in which every run reaches the same."""
    trials, outcomes = [], []
    reach = Reach(seconds=20, failovers_s=(1.0,), events=EVENTS, causes={CUT: 2, CRASH: 2}, **figures)
    for number in range(runs):
        trials.append(RealStrategy(space, outcomes).trial(number, 100 + number))
        outcomes.append(
            Outcome(number=number, seed=number, verdict=Verdict.VALID, choices=dict(trials[-1].choices), reach=reach)
        )
    return trials, outcomes


@pytest.mark.parametrize(
    ("line", "event", "topic"),
    [
        (
            '{"level":"info","ts":"2026-01-02T03:04:05Z","msg":"applying snapshot","index":5}',
            "applying snapshot",
            "snapshot",
        ),
        ('{"msg":"8e9e05c5 became leader at term 3"}', "became leader at term", "election"),
        ('time="2026-01-02T03:04:05Z" level=info msg="compacted 40 entries"', "compacted.*entries", "compaction"),
        ("2026-01-02 03:04:05.678 INFO voted for alpha in term=7", "INFO voted for.*in term", "election"),
        ("    2026-01-02T03:04:05.678Z starting snapshot up to: 70", "starting snapshot up to", "snapshot"),
        ("replaying /data/wal-0003.log", "replaying", "recovery"),
        ("No snapshot found", "No snapshot found", "other"),
    ],
)
def test_a_template_leaves_out_what_varies_and_matches_its_line(line, event, topic):
    assert log_event(line, ["alpha"]) == f"log {event}"
    assert re.search(event, line)
    assert topic_of(event) == topic


@pytest.mark.parametrize("line", ["", "12 34", "\tat Server.run(Server.java:12)"])
def test_lines_without_a_message_are_no_events(line):
    assert log_event(line) is None


def test_only_claimed_guarantees_and_safe_values_are_searched():
    etcd = space_of()
    assert {"leases", "watch", "set"} <= {*etcd.workloads}
    assert "mutex" not in etcd.workloads
    assert {"compact", "kill"} <= etcd.kinds.keys()
    assert not {"disk", "trigger"} & etcd.kinds.keys()
    own = space_of(system=compacting.__file__)
    assert own.settings == {"threshold": ["threshold=2"]}
    assert "idle" in own.kinds
    assert "wipe" not in own.kinds


def test_every_run_is_a_valid_small_swarm_and_all_workloads_get_a_turn(tmp_path):
    space = space_of()
    trials, _ = search(space, 25)
    for trial in trials[1:]:
        assert 1 <= len(trial.choices["workload"]) <= 2
        assert 1 <= len({*trial.script.kinds} - {"trigger"}) <= 3
        assert RealTrials(None, space.options, None)._plan(trial, tmp_path).script == trial.script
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
        assert {step["do"] for fault in trial.script.faults if fault.exact for step in fault.exact["steps"]} <= {
            "pause"
        }
        assert not {"rate", "nodes"} & trial.choices.keys()
        assert not any(setting.startswith("snapshot_count") for setting in trial.choices["param"])


def test_most_outages_outlast_a_failover():
    faults = [fault for trial in search(space_of(nemesis="partition"), 10)[0] for fault in trial.script.faults]
    lengths = [fault.until_s - fault.at_s for fault in faults if fault.kind == "partition"]
    assert sum(length > 1.5 for length in lengths) > len(lengths) / 2


def test_calibration_waits_longer_until_it_sees_a_failover_and_then_gives_up():
    unanswered = run(unanswered_s=(4.0,))
    assert [calibration_s([unanswered] * count) for count in range(4)] == [4, 15, 45, None]
    assert calibration_s([unanswered, run(failovers_s=(9.0,))]) is None


def test_the_failover_time_follows_the_setting_that_explains_it():
    runs = [
        run(failovers_s=(2.0,)),
        run("size timeout", failovers_s=(0.4, 0.4)),
        run("size", failovers_s=(2.0,)),
    ]
    assert estimate_timing(runs, {"timeout"}).failover_s == 0.4
    assert estimate_timing(runs, {"size"}).failover_s == 2.0


def test_stalls_slow_the_search_down_and_are_reported():
    assert estimate_timing([run(stalled_s=15)] * 4, ()).rest > 1.5 > 1 > estimate_timing([run()] * 4, ()).rest
    space = space_of()
    assert any("75% of the time" in text for text in warnings(search(space, 2, stalled_s=15)[1], space))


def test_triggers_wait_for_what_the_fault_and_the_settings_can_cause_least_tried_first():
    space, causes = replace(space_of(), actions={"kill": "kill"}), {CUT: 2, CRASH: 2}
    lowered = run("threshold", events=EVENTS, causes=causes)
    default = run(events={"log restarting": {CRASH: 2}}, causes=causes, armed=(("log restarting", "kill"),) * 50)

    def chosen(changed, cause):
        chooser, rng = TriggerChooser(space, [lowered, default], frozenset(changed)), Random(1)
        return Counter(chooser.choose(cause, rng) for _ in range(5))

    assert chosen([], CRASH) == {("log restarting", "kill"): 5}
    assert chosen([], CUT) == {None: 5}
    assert chosen(["threshold"], CRASH) == {("log applying snapshot", "kill"): 5}
