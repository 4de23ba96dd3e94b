"""What a search of real nodes chooses, given the outcomes of its earlier runs."""

import re

import pytest

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.exploring.real_search.log_events import log_event
from raftstorm.harness.exploring.real_search.reach import Reach
from raftstorm.harness.exploring.real_search.space import read_space
from raftstorm.harness.exploring.real_search.summary import version_notice, warnings
from raftstorm.harness.exploring.real_search.timing import Observed, calibration_failure, calibration_s, estimate_timing
from raftstorm.harness.exploring.search_store import open_search
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.run.config.loading import normalize
from tests.harness.exploring.real_search import compacting
from tests.harness.exploring.real_search.fake_cluster import search
from tests.paths import ROOT


def space_of(**options):
    return read_space(normalize({"system": "etcd", "cluster": "local", **options}))[0]


def run(changed="", **figures):
    return Observed(frozenset(changed.split()), Reach(seconds=20, **figures))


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
    assert not [
        name for kind in own.kinds.values() for name in kind.variants if name.startswith(("bit-flip", "truncate"))
    ]
    assert not own.has_faulty_disks or {"slow-one", "full-leader"} <= own.kinds["disk"].variants.keys()
    assert "wipe" not in own.kinds


def test_every_family_meets_every_kind_of_operation_and_every_load_shape_early():
    space = space_of()
    trials, _ = search(space, 16)
    assert {len(trial.choices["workload"]) for trial in trials} == {3}
    assert {name for trial in trials for name in trial.choices["workload"]} == {*space.workloads}
    for family in trials[-1].families:
        runs = [trial.choices for trial in trials if family in {episode.family for episode in trial.episodes}]
        met = {name for choices in runs for name in (*choices["workload"], *choices["load-shape"])}
        assert met >= {"leases", "lock", "watch", "set", "claims", "bursts", "rereads"}, family


def test_given_options_are_pools_or_fixed():
    space = space_of(workload="set,lock", nemesis="pause", param="snapshot_count=7", rate=5, nodes=4)
    for trial in search(space, 8)[0]:
        assert {*trial.choices["workload"]} <= {"set", "lock"}
        assert {*trial.script.kinds} <= {"pause", "trigger"}
        steps = [step for fault in trial.script.faults for step in (fault.exact or {}).get("steps", ())]
        assert {step["do"] for step in steps} <= {"pause"}
        assert not {"rate", "nodes"} & trial.choices.keys()
        assert not any(setting.startswith("snapshot_count") for setting in trial.choices["param"])


def test_calibration_waits_longer_until_it_sees_a_failover_and_then_says_that_it_failed():
    unanswered = run(unanswered_s=(45.0,))
    assert [calibration_s([unanswered] * count) for count in range(3)] == [15, 45, None]
    assert calibration_s([unanswered, run(failovers_s=(9.0,))]) is None
    assert "no failover was measured" in calibration_failure([unanswered] * 2)
    assert calibration_failure([unanswered]) is calibration_failure([unanswered, run(failovers_s=(9.0,))]) is None


def test_timeouts_follow_the_runs_with_the_same_settings_and_are_generous_without_any():
    runs = [run(failovers_s=(2.0,)), run("timeout", failovers_s=(0.4, 0.4))]
    assert [estimate_timing(runs, changed).timeout_s for changed in ({"timeout"}, set(), {"size"})] == [2, 6, 15]


def test_a_search_that_was_mostly_stalled_says_so():
    outcome = Outcome(seed=1, verdict=Verdict.VALID, reach=run(stalled_s=18).reach, choices={"workload": []})
    assert any("90% of the time" in text for text in warnings([outcome], space_of()))


def test_a_new_version_is_noticed():
    runs = [run(events={f"log {word}": {"": 1}}, build=word) for word in ("old", "new")]
    outcomes = [Outcome(seed=1, verdict=Verdict.VALID, reach=each.reach) for each in runs]
    assert "has shown 1 event" in version_notice(outcomes)
    assert version_notice(outcomes[:1]) is None


@pytest.mark.parametrize("folder", sorted(ROOT.glob("tests/released/*/real-search")), ids=lambda path: path.parent.name)
def test_the_journal_of_a_release_is_enough_to_plan_from(folder):
    trials, _ = search(space_of(), 4, open_search(folder).journal.read())
    assert any(" logs " in episode.name for trial in trials for episode in trial.episodes)


def test_a_hold_and_the_systems_own_faults_are_actions():
    assert {"hold", "compact"} <= space_of(cluster="docker").actions.keys()
