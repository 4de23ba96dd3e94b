"""The options of a run other than its faults."""

from dataclasses import replace

import pytest

from raftstorm.harness.episodes.context import Background
from raftstorm.harness.search.real import run_options
from raftstorm.harness.search.real.avoidance import workload_label
from raftstorm.harness.search.real.run_options import Usage
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.bugs.main_phase import MainPhase
from tests.harness.search.real.contexts import TIMING, FixedRandom, Overridden, application, cluster


@pytest.mark.parametrize(
    ("number", "draw", "expected"), [(0, 0.75, ["a=1"]), (5, 0.25, ["a=2"]), (5, 0.75, []), (12, 0.25, [])]
)
def test_a_run_has_the_first_safe_value_or_a_random_one_or_the_default(number, draw, expected):
    space = cluster(settings={"a": ["a=1", "a=2"]}).space
    assert run_options.choose_server_settings(space, number, Overridden(FixedRandom(draw), choice=max)) == expected


@pytest.mark.parametrize(
    ("may_vary", "latency_s", "expected"),
    [
        (False, 0.01, {"concurrency": "3n"}),
        (True, 0.01, {"concurrency": "3n", "nodes": 5, "sync-delay": 0.005}),
        (True, 0.3, {"concurrency": "2n", "nodes": 3, "sync-delay": 0}),
    ],
)
def test_a_busy_machine_gets_fewer_clients_and_nodes_and_faster_disks(may_vary, latency_s, expected):
    space = cluster(resizable=may_vary, has_faulty_disks=may_vary).space
    load = run_options.choose_load(space, 6, replace(TIMING, latency_s=latency_s), FixedRandom(0))
    assert load == {"rate": 200, "keys": 2, **expected}


@pytest.mark.parametrize(
    ("system", "read_mode", "rate"),
    [(application, "eventual", 60), (application, "linearizable", 200), (cluster, "eventual", 200)],
)
def test_a_front_end_that_leaves_its_work_for_later_gets_the_lowest_rate(system, read_mode, rate):
    plan = system().space.plan
    context = system(plan=Overridden(plan, experiment=Overridden(plan.experiment, read_mode=read_mode)))
    assert run_options.bearable_rate(context, 200, []) == rate


@pytest.mark.parametrize(
    ("space", "failover_s", "restarts"), [({}, 2, True), ({}, 4, False), ({"kinds": {}}, 2, False)]
)
def test_a_system_that_may_crash_and_fails_over_quickly_gets_a_final_restart(space, failover_s, restarts):
    limits = run_options.choose_limits(
        cluster(**space).space, 0, replace(TIMING, failover_s=failover_s), FixedRandom(0.99)
    )
    assert limits["final-restart"] is restarts


@pytest.mark.parametrize(("stated_s", "max_recovery_s"), [(None, 90), (5, None)])
def test_a_request_that_hangs_until_its_timeout_does_not_use_up_a_stated_recovery_limit(stated_s, max_recovery_s):
    plan = cluster().space.plan
    system = Overridden(plan.system, recovery_timeout_s=stated_s, startup_timeout_s=90)
    limits = run_options.choose_limits(cluster(plan=Overridden(plan, system=system)).space, 0, TIMING, FixedRandom(0))
    assert limits.get("max-recovery") == max_recovery_s


@pytest.mark.parametrize(
    ("system", "can_delay", "full_rate", "name", "options"),
    [
        (cluster, True, 300, "light load, idle, latency", {"rate": 30, "call-timeout": 1.2}),
        (cluster, False, 300, "light load, idle", {"rate": 30}),
    ],
)
def test_the_background_keeps_to_what_the_system_allows(system, can_delay, full_rate, name, options):
    context = system(allows=lambda episode, replicas: can_delay)
    background = run_options.choose_background(context, 10, [])._replace(full_rate=full_rate)
    assert background.name == name
    assert run_options.background_options(context.with_background(background)) == options


def test_only_the_links_between_replicas_get_latency():
    assert application().latency.exact["links"] == [["n4", "n5"], ["n5", "n4"]]


def run_at(rate, stalled_s, **main_phase):
    return FinishedRun(
        seed=1,
        outcome=Outcome.VALID,
        choices={"rate": rate},
        main_phase=MainPhase(seconds=10, stalled_s=stalled_s, **main_phase),
    )


@pytest.mark.parametrize(("stalls_s", "delay_s"), [([5], 0.05), ([9], 0.013), ([9, 5], 0.013), ([9, 9], False)])
def test_latency_that_keeps_the_system_from_serving_is_lowered_and_then_left_out(stalls_s, delay_s):
    context = cluster(allows=lambda episode, replicas: True)
    background = run_options.choose_background(context, 4, [run_at(30, each, has_latency=True) for each in stalls_s])
    assert (background.has_latency and context.with_background(background).latency.exact["delay_s"]) == delay_s


@pytest.mark.parametrize(("stalled_s", "latency_s", "rate"), [(9, 1, 100), (9, None, 100), (9, 0.01, 300), (5, 1, 300)])
def test_a_load_that_keeps_the_system_from_serving_is_halved(stalled_s, latency_s, rate):
    assert run_options.bearable_rate(cluster(), 300, [run_at(200, stalled_s, latency_s=latency_s)]) == rate


NO_EXTRA, LARGE, BURSTS = [], ["large-values"], ["bursts"]


@pytest.mark.parametrize(
    ("runs", "background", "extra"),
    [
        ([], Background(), NO_EXTRA),
        ([(NO_EXTRA, "")], Background(), LARGE),
        ([(NO_EXTRA, ""), (LARGE, "")], Background(), BURSTS),
        ([(NO_EXTRA, ""), (LARGE, "")], Background(30, full_rate=300), NO_EXTRA),
        ([(NO_EXTRA, ""), (LARGE, "")], Background(is_idle=True), NO_EXTRA),
        ([(NO_EXTRA, "crash"), (LARGE, "crash"), *[(BURSTS, "failover")] * 3], Background(), BURSTS),
    ],
)
def test_the_extra_load_shape_is_the_one_least_used_with_these_families(runs, background, extra):
    usage = Usage({"crash"})
    for shapes, families in runs:
        usage.add_run({"load-shape": ["rereads", *shapes]}, set(families.split()))
    assert run_options.choose_load_shapes(cluster().with_background(background), usage) == [
        "rereads",
        "deletes",
        *extra,
    ]


@pytest.mark.parametrize(
    ("scores", "avoided", "expected"),
    [
        ({"register": 4, "set": 3, "lock": 2, "queue": 1}, [], ["queue", "lock", "set"]),
        ({"register": 2, "set": 1}, ["set"], ["register"]),
        ({"set": 1}, ["set"], ["set"]),
        ({"bank": 2, "append": 3, "set": 4}, [], ["set", "bank", "append"]),  # both bank and append need transactions
    ],
)
def test_the_least_used_groups_of_workloads_are_next(scores, avoided, expected):
    usage = Usage(set())
    usage.scores.update(scores)
    context = replace(cluster(workloads=[*scores]), avoided=frozenset(map(workload_label, avoided)))
    assert run_options.choose_workloads(context, usage) == expected


@pytest.mark.parametrize(
    ("pool", "expected"),
    [(["set", "register"], ["register", "set"]), (["register", "set"], ["register", "set"]), (["set"], ["set"])],
)
def test_the_first_run_begins_with_the_default_workload_if_the_pool_has_it(pool, expected):
    assert run_options.choose_workloads(cluster(workloads=pool), Usage(set())) == expected
