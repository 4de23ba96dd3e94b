"""What a search of real nodes chooses, given the outcomes of its earlier runs."""

import re
import sys
from types import SimpleNamespace

import msgspec
import pytest

from raftstorm.harness.episodes.context import exact, trigger, trigger_step
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.program import Episode, Sleep
from raftstorm.harness.options.loading import normalize
from raftstorm.harness.search.real import run_options, strategy
from raftstorm.harness.search.real import space as real_space
from raftstorm.harness.search.real.log_events import log_event
from raftstorm.harness.search.real.space import read_space
from raftstorm.harness.search.real.strategy import RealStrategy
from raftstorm.harness.search.real.timing import (
    Observed,
    calibration_failure,
    calibration_s,
    estimate_timing,
    observed,
)
from raftstorm.harness.search.search_store import open_search
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.bugs.main_phase import MainPhase
from tests.harness.search.real import compacting
from tests.harness.search.real.fake_cluster import search
from tests.released.archives import RELEASED


def space_of(**options):
    return read_space(normalize({"system": "etcd", "cluster": "local", "scenario": "none", **options}))[0]


def run(changed="", **figures):
    return Observed(frozenset(changed.split()), MainPhase(seconds=20, **figures))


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


@pytest.mark.heavy
def test_every_family_meets_every_kind_of_operation_and_every_load_shape_early():
    space = space_of()
    tasks, _ = search(space, 25, first_seed=300)  # few runs can have bursts, so a rare seed needs more runs
    assert {len(task.choices["workload"]) for task in tasks} == {3}
    assert {name for task in tasks for name in task.choices["workload"]} == {*space.workloads}
    for family in tasks[-1].families:
        runs = [task.choices for task in tasks if family in {episode.family for episode in task.episodes}]
        met = {name for choices in runs for name in (*choices["workload"], *choices["load-shape"])}
        assert met >= {"leases", "lock", "watch", "set", "claims", "bursts", "rereads"}, family


def test_given_options_are_pools_or_fixed():
    space = space_of(workload="set,lock", nemesis="pause", param="snapshot_count=7", rate=5, nodes=4)
    for task in search(space, 8)[0]:
        assert {*task.choices["workload"]} <= {"set", "lock"}
        assert {*task.script.kinds} <= {"pause", "trigger"}
        steps = [step for fault in task.script.faults for step in (fault.exact or {}).get("steps", ())]
        assert {step["do"] for step in steps} <= {"pause"}
        assert not {"rate", "nodes"} & task.choices.keys()
        assert not any(setting.startswith("snapshot_count") for setting in task.choices["param"])


def test_calibration_waits_longer_until_it_sees_a_failover_and_then_says_that_it_failed():
    unanswered = run(unanswered_s=(45.0,))
    assert [calibration_s([unanswered] * count) for count in range(3)] == [15, 45, None]
    assert calibration_s([unanswered, run(failovers_s=(9.0,))]) is None
    assert "no failover was measured" in calibration_failure([unanswered] * 2)
    assert calibration_failure([unanswered]) is calibration_failure([unanswered, run(failovers_s=(9.0,))]) is None


def test_timeouts_follow_the_runs_with_the_same_settings_and_are_generous_without_any():
    runs = [run(failovers_s=(2.0,)), run("timeout", failovers_s=(0.4, 0.4))]
    assert [estimate_timing(runs, changed).timeout_s for changed in ({"timeout"}, set(), {"size"})] == [2, 6, 15]


@pytest.mark.parametrize("folder", sorted(RELEASED.glob("*/real-search")), ids=lambda path: path.parent.name)
def test_the_journal_of_a_release_is_enough_to_plan_from(folder):
    tasks, _ = search(space_of(), 4, open_search(folder).journal.read())
    assert any(" logs " in episode.name for task in tasks for episode in task.episodes)


def test_a_hold_and_the_systems_own_faults_are_actions():
    assert {"hold", "compact"} <= space_of(cluster="docker").actions.keys()


@pytest.mark.parametrize(
    ("runs", "field", "value"),
    [
        ([], "failover_s", 1),
        ([run(failovers_s=(0.01,))], "failover_s", 0.25),
        ([run("other", failovers_s=(3.0,))], "failover_s", 6),
        ([run(), run("other", failovers_s=(3.0,))], "failover_s", 6),
        ([run(latency_s=0.1), run(), run(latency_s=0.9, background="latency")], "latency_s", 0.1),
        ([run(latency_s=0.9, background="latency")], "latency_s", 0.9),
        ([run(writes=150, stalled_s=5), run(writes=1, background="trickle")], "writes_per_s", 10),
        ([run(served_per_s=70), run(served_per_s=90)], "served_per_s", 90),
        ([run(followers=0), run(followers=2)], "followers", 2),
    ],
)
def test_the_timing_comes_from_the_runs_that_measured_it_under_full_load(runs, field, value):
    assert getattr(estimate_timing(runs, frozenset()), field) == value


def test_a_slow_cluster_has_to_serve_fewer_writes():
    slow, fast = (estimate_timing([run(writes=writes)], frozenset()) for writes in (40, 40_000))
    assert (slow.served.writes, slow.fell_behind.writes) == (1, 3)
    assert 1 < fast.served.writes < fast.fell_behind.writes


def after(space, number=1, choices=(), **figures):
    """Returns the run that follows a calibration with these figures."""
    figures = {"failovers_s": (0.5,), "followers": 2, "writes": 2000, "served_per_s": 999, **figures}
    survey = search(space, 1)[1][0].main_phase
    figures |= {"cells": survey.cells, "episodes": survey.episodes}
    outcome = FinishedRun(
        seed=1, outcome=Outcome.VALID, choices=dict(choices), main_phase=run(**figures).main_phase, seconds=25
    )
    return RealStrategy(space, [outcome]).task(number, 1)


def test_a_busy_machine_gets_fewer_clients_and_nodes_and_the_rate_follows_what_was_served():
    idle, busy = (after(space_of(), 13, **figures).choices for figures in ({}, {"latency_s": 1, "served_per_s": 40}))
    assert (idle["nodes"], idle["concurrency"] != "2n", idle["rate"] >= 300) == (5, True, True)
    assert (busy["nodes"], busy["concurrency"], busy["rate"], busy.get("sync-delay", 0)) == (3, "2n", 80, 0)
    assert ("sync-delay" in idle) is space_of().has_faulty_disks
    assert "sync-delay" not in after(space_of(nemesis="kill")).choices


@pytest.mark.parametrize(
    ("nemesis", "failover_s", "restarts"), [("kill", 0.5, True), ("pause", 0.5, False), ("kill", 999, False)]
)
def test_a_quick_system_that_may_crash_is_restarted_at_the_end(nemesis, failover_s, restarts):
    assert after(space_of(nemesis=nemesis), failovers_s=(failover_s,)).choices["final-restart"] is restarts


def test_a_calibration_consists_of_failovers_under_the_default_workload_whatever_the_time_limit():
    space = space_of(nemesis="kill,pause", **{"time-limit": 3})
    first = RealStrategy(space, []).task(0, 1)
    second = after(space, failovers_s=(), unanswered_s=(15,))
    assert [each.name for each in first.episodes] == ["kill the leader", "pause the leader"] * 2
    assert [each.name for each in second.episodes] == ["pause the leader", "kill the leader"] * 2
    assert [(each.calibrates, each.choices["final-restart"]) for each in (first, second)] == [(True, False)] * 2
    assert 15 < first.choices["time-limit"] < 45 < second.choices["time-limit"]
    assert first.choices["workload"][0] == space.plan.experiment.workload[0]
    assert (after(space).calibrates, "time-limit" in after(space).choices) == (False, False)


def test_later_runs_use_the_services_that_a_run_has_corrected(monkeypatch):
    space, read = space_of(), []
    monkeypatch.setattr(strategy, "read_space", lambda options: read.append(options["services"]) or (space, ""))
    assert "services" not in after(space).choices
    assert (after(space, choices={"services": ["db1"]}).choices["services"], read) == (["db1"], [["db1"]])


@pytest.mark.heavy
def test_slow_links_need_packet_faults_and_get_the_long_timeout():
    backgrounds = {after(space_of(nemesis="kill"), number).background for number in range(11)}
    assert backgrounds == {"", "light load", "light load, idle", "trickle"}
    tasks = [after(space_of(), number) for number in range(1, 11)]
    timeouts = {(task.choices["call-timeout"], "latency" in task.background) for task in tasks}
    assert timeouts == {(0.4, False), (1.2, False), (1.2, True)}
    assert not any("bursts" in each.choices["load-shape"] for each in tasks if each.background)


def test_a_nemesis_interval_separates_the_episodes():
    first, second, *_ = after(space_of(nemesis="pause", **{"nemesis-interval": 4.25})).episodes
    assert (first.steps[0] == Sleep(4.25), second.steps[0]) == (False, Sleep(4.25))


@pytest.mark.parametrize(
    ("nemesis", "fault", "is_allowed"),
    [
        ("kill", Inject("kill", "leader"), True),
        ("kill", Inject("kill", "nobody"), False),
        ("kill", Inject("pause", "leader"), False),
        ("kill", exact("kill", nodes=["follower-1"]), True),
        ("kill", exact("kill", nodes=["n9"]), False),
        ("kill", trigger(trigger_step("elected", "kill")), True),
        ("kill", trigger(trigger_step("elected", "kill"), trigger_step("healed", "pause")), False),
        ("kill", trigger(trigger_step("disk sync", "kill")), False),
    ],
)
def test_an_episode_needs_all_its_faults_in_the_pool(nemesis, fault, is_allowed):
    assert space_of(nemesis=nemesis).allows(Episode("", (fault,)), ["n1", "n2", "n3"]) is is_allowed


@pytest.mark.parametrize(
    ("nemesis", "actions"),
    [
        ("kill", {"kill": "kill"}),
        ("terminate,partition", {"isolate": "partition", "terminate": "terminate"}),
        ("clock", {}),
    ],
)
def test_the_actions_of_triggers_resemble_the_faults_of_the_pool(nemesis, actions):
    assert space_of(nemesis=nemesis).actions == actions


@pytest.mark.parametrize(
    ("options", "message"),
    [({"keep": True}, "cannot use the option 'keep'"), ({"expected": ["x containing"]}, "lacks the text")],
)
def test_what_a_search_cannot_use_is_refused(options, message):
    with pytest.raises(BadInput, match=message):
        space_of(**options)


@pytest.mark.parametrize(
    ("options", "lacking", "is_local"),
    [
        ({"server": sys.executable}, {}, True),
        ({"server": sys.executable}, {"power": "it needs root"}, False),
        ({"server": sys.executable, "cluster": "docker"}, {}, False),
        ({"server": sys.executable, "image": "mine"}, {}, False),
        ({"server": sys.executable, "nemesis": "memory"}, {}, False),
        ({}, {}, False),
    ],
)
def test_a_server_executable_runs_as_local_processes_if_they_can_do_all_faults(monkeypatch, options, lacking, is_local):
    local = SimpleNamespace(unavailable=lambda: lacking, diagnose=lambda: [SimpleNamespace(ok=True)])
    monkeypatch.setattr(real_space, "load_backend", lambda _: local)
    assert real_space._prefers_local(normalize({"system": "etcd", **options})) is is_local


def test_an_upgrade_visits_every_node_at_the_start_of_each_run():
    space = space_of(nemesis="pause,upgrade", nodes=3, server=sys.executable, **{"upgrade-to": sys.executable})
    kinds = [episode.faults[0].kind for episode in after(space).episodes]
    assert [position for position, kind in enumerate(kinds) if kind == "upgrade"] == [0, 2, 4]
    assert "upgrade" not in space.actions


def test_local_processes_are_not_preferred_on_a_machine_where_they_do_not_work(monkeypatch):
    local = SimpleNamespace(unavailable=dict, diagnose=lambda: [SimpleNamespace(ok=False)])
    monkeypatch.setattr(real_space, "load_backend", lambda _: local)
    assert not real_space._prefers_local(normalize({"system": "etcd", "server": sys.executable}))


@pytest.mark.parametrize(("options", "has_contention"), [({}, False), ({"guarantee": "serializable"}, True)])
def test_a_stated_isolation_level_gets_runs_at_full_load_without_faults(options, has_contention):
    space = space_of(nemesis="kill", workload="register,append", **options)
    _, [first] = search(space, 1)
    second = RealStrategy(space, [msgspec.structs.replace(first, seconds=30)]).task(1, 101)
    load = second.choices["rate"], second.choices["workload"], bool(second.script.faults)
    assert (load == (0, ["append"], False)) == has_contention


def test_a_calibration_has_no_bursts_whose_pauses_would_hide_a_slow_failover(monkeypatch):
    space, choices = space_of(), {"load-shape": []}
    monkeypatch.setattr(run_options, "supported_load_shapes", lambda system: ["bursts"])
    second = after(space, choices=choices, failovers_s=(), unanswered_s=(15,))
    assert (second.calibrates, second.choices["load-shape"]) == (True, [])


def test_a_run_has_time_for_several_slow_failovers():
    fast, slow = (after(space_of(), 5, failovers_s=(seconds,)).choices["time-limit"] for seconds in (2, 25))
    assert fast <= 120 < 8 * 25 <= slow


def test_most_runs_send_their_load_in_groups_but_no_calibration_does():
    tasks, _ = search(space_of(), 12)
    in_groups = [task for task in tasks if "groups" in task.choices["load-shape"]]
    assert len(tasks) / 2 < len(in_groups) < len(tasks) - 1
    assert not any(task.calibrates for task in in_groups)


@pytest.mark.docker
def test_some_runs_have_only_maintenance_beside_cold_data(tmp_path):
    (compose := tmp_path / "compose.yml").write_text("services: {db: {image: postgres, volumes: [/data]}}")
    space = read_space(normalize({"system": "postgres", "compose": str(compose), "workload": "counter,set"}))[0]
    tasks, outcomes = search(space, 8, followers=0)
    cold = [task for task in tasks if "cold-data" in task.choices.get("load-shape", ())]
    assert 1 <= len(cold) <= 4
    assert tasks[0] not in cold
    for task in cold:
        assert (task.choices["rate"], task.choices["workload"]) == (0, ["counter"])
        assert {*task.choices["nemesis"]} == {"vacuum", "reindex", "alter-table", "checkpoint"}
        assert "secondary-index" in task.choices["forms"]
        assert {"full-scan", "brin-index", "sample-scan"}.isdisjoint(task.choices["forms"])
    assert len(observed(outcomes)) == sum(bool(task.episodes) for task in tasks) - len(cold)
