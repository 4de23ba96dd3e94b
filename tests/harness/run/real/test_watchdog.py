"""Servers that exit by design, and the restart policies that bring them back."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from raftstorm.checkers.servers.server_exits import ServerExit, check_exits, exit_advice
from raftstorm.harness.backends.compose.service_definition import parse_service
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.layout import Layout
from raftstorm.harness.run.real import exit_watcher
from raftstorm.harness.world.real import RealWorld
from tests.checkers.test_server_logs_and_exits import S, fault
from tests.fake_agent import Launcher
from tests.harness.systems.custom.fake_file import RUN, checker, verdict_of, write_fake

FENCES = """
Store.expected_exit_codes = (7,)
Store.after_start = lambda self: self.machine().log.append("the hook ran")
"""


@pytest.mark.virtual_time
def test_a_declared_exit_is_restarted_and_is_no_anomaly(tmp_path):
    write_fake(FENCES, on_write="if machine.starts == 1: machine.exit(7)")
    for arguments in ([*RUN, "--nemesis=none", "--time-limit=1"], ["check", "it", "--json"]):
        _, verdict, err = verdict_of(*arguments)
        result = checker(verdict, "server-exits")
        assert (result["verdict"], result["operations"], "crashed" in err) == ("valid", 1, False)
        assert "n1 exited with code 7" in result["details"]["warnings"][0]
        assert "final reads" in [phase["name"] for phase in verdict["phases"]]
    assert (tmp_path / "results/runs/it/nodes/n1/node.log").read_text() == "the hook ran\n" * 2


@pytest.mark.virtual_time
def test_another_exit_code_is_still_a_crash():
    write_fake(FENCES, on_write="if machine.starts == 1: machine.exit(8)")
    _, verdict, _ = verdict_of(*RUN, "--nemesis=none", "--time-limit=1000")
    assert checker(verdict, "server-exits")["verdict"] == "invalid"


def count_restarts(config, code, *, held=lambda name: False, healing=False):
    """Reports three exits of a compose service, and returns how often the watchdog started it."""
    starts = []

    async def start(node):
        starts.append(node.name)

    policy = parse_service("n1", {"services": {"n1": {"image": "unused", **config}}}).restart_policy
    server = SimpleNamespace(start=start, restart_policy=policy)
    node = Node("n1", "", 0, "", Launcher(), server=server)

    async def watch():
        world = RealWorld(0)
        world.sleep = lambda seconds: asyncio.sleep(0)
        dog = exit_watcher.Watchdog(world, None, held)
        dog.healing = healing
        for _ in range(3):
            dog.on_down(node, ServerExit(node="n1", code=code, started=0, earliest=1, time=1, expected=True))
            await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

    asyncio.run(watch())
    return len(starts)


@pytest.mark.parametrize(
    ("config", "after_success", "after_failure"),
    [
        ({}, 0, 0),
        ({"restart": "no"}, 0, 0),
        ({"restart": "always"}, 3, 3),
        ({"restart": "unless-stopped"}, 3, 3),
        ({"restart": "on-failure"}, 0, 3),
        ({"restart": "on-failure:2"}, 0, 2),
        ({"deploy": {"restart_policy": {"condition": "none"}}}, 0, 0),
        ({"deploy": {"restart_policy": {"max_attempts": 1}}}, 1, 1),
        ({"deploy": {"restart_policy": {"condition": "on-failure"}}}, 0, 3),
    ],
)
def test_the_restart_policy_decides(config, after_success, after_failure):
    assert (count_restarts(config, 0), count_restarts(config, 1)) == (after_success, after_failure)


def test_healing_starts_a_server_without_a_policy():
    assert count_restarts({}, 1, healing=True) == 3


def test_a_fault_keeps_its_node_down_even_if_it_begins_during_the_delay():
    answers = iter([False])
    assert count_restarts({"restart": "always"}, 1, held=lambda name: next(answers, True)) == 0


@pytest.mark.parametrize(("started_s", "time_s", "expected"), [(0, 11, False), (21, 29, True), (21, 50, False)])
def test_a_start_that_fails_just_before_its_healing_is_verified_is_repeated(started_s, time_s, expected):
    watcher = exit_watcher.ExitWatcher(None, None, [], None)
    for event in fault("kill", 10, 20, 30):
        watcher.observe(event)
    exited = ServerExit(node="n1", code=1, started=started_s * S, earliest=time_s * S, time=time_s * S)
    assert watcher._watchdog._should_restart(SimpleNamespace(server=None), exited) == expected


@pytest.mark.parametrize(
    ("config", "dependencies", "code", "time_s", "faulty"),
    [
        ({"restart": "always"}, ["db", "cache"], 1, 15, ["db"]),
        ({"restart": "always"}, ["db"], 0, 25, ["db"]),  # it notices the broken connection late
        ({"restart": "always"}, ["db"], 1, 40, None),
        ({"restart": "always"}, ["db"], 1, 5, None),
        ({"restart": "always"}, ["db"], 139, 15, None),
        ({"restart": "always"}, ["db"], 134, 15, None),
        ({"restart": "always"}, ["cache"], 1, 15, None),
        ({"restart": "always"}, [], 1, 15, None),  # it keeps data
        ({"restart": "on-failure"}, ["db"], 0, 15, None),
        ({}, ["db"], 1, 15, None),
    ],
)
def test_a_worker_may_rely_on_its_policy_while_a_dependency_has_a_fault(config, dependencies, code, time_s, faulty):
    policy = parse_service("n1", {"services": {"n1": {"image": "unused", **config}}}).restart_policy
    node = Node("n1", "", 0, "", None, Layout(dependencies=dependencies), server=SimpleNamespace(restart_policy=policy))
    watcher = exit_watcher.ExitWatcher(None, None, [node], None)
    events = fault("kill", 10, 20, 21, targets=("db",))
    for event in events:
        watcher.observe(event)
    exited = watcher._mark_if_expected(
        watcher._servers[0], ServerExit(node="n1", code=code, started=0, earliest=time_s * S, time=time_s * S)
    )
    assert exited.faulty_dependencies == faulty
    result = check_exits([exited], events)
    assert bool(result.anomalies) == (faulty is None)
    assert bool(exit_advice([result])) == (faulty is None and code != 139)
    assert not faulty or "restart policy after a fault on db" in result.details["warnings"][0]


@pytest.mark.parametrize(
    ("name", "silent", "started_s", "faulty"),
    [("n1", True, 0, ["db"]), ("n1", False, 0, []), ("n1", True, 15, []), ("n2", True, 0, [])],
)
def test_a_silent_drop_never_ends_for_the_process_that_had_the_connection(name, silent, started_s, faulty):
    faults = exit_watcher._Faults()
    for event in fault("reset", 10, 20, 21, targets=("db", "n1")):
        event.value["silent"] = silent
        faults.add(event)
    exited = ServerExit(node=name, code=1, started=started_s * S, earliest=90 * S, time=90 * S)
    assert faults.faulty_dependencies(Node(name, "", 0, "", None, Layout(dependencies=["db"])), exited) == faulty
