"""Schedules test files so that the CPUs stay busy.

Tests with real nodes mostly wait for elections, faults or the Docker engine. Half of the workers take those first,
longest first. The other half run at a lower priority and start from the other end, with the CPU-bound tests. Real nodes
therefore get a CPU when they need one, and no worker is left with a long file at the end.

A file stays on one worker, so that its clusters start only once.
"""

from __future__ import annotations

import os
from collections import Counter
from typing import Final

import pytest
from xdist.scheduler import LoadFileScheduling
from xdist.workermanage import WorkerController

IO_BOUND: Final = (
    "tests/harness/nightly/test_five_nights.py",
    "tests/harness/backends/compose/test_etcd_example.py",
    "tests/harness/backends/ssh/test_hosts.py",
    "tests/end_to_end/conformance/test_backends.py",
    "tests/end_to_end/cleanup/test_killed.py",
    "tests/end_to_end/test_runs_on_hosts.py",
    "tests/end_to_end/server_processes/test_contract.py",
    "tests/harness/nemesis/test_packets_on_docker.py",
    "tests/end_to_end/test_remote_engine.py",
    "tests/harness/nemesis/test_disks_on_nodes.py",
    "tests/end_to_end/test_runs_on_docker.py",
    "tests/test_pytest_plugin.py",
    "tests/harness/nemesis/test_on_docker.py",
    "tests/harness/systems/etcd/test_guarantees.py",
    "tests/end_to_end/test_runs_on_local.py",
    "tests/end_to_end/test_example_pysyncobj.py",
    "tests/end_to_end/cleanup/test_external_failures.py",
    "tests/harness/run/config/test_server_binary.py",
    "tests/harness/backends/docker/test_cluster.py",
    "tests/end_to_end/test_runs_on_podman.py",
    "tests/harness/execution/test_server_failures.py",
    "tests/harness/systems/custom/test_runs.py",
    "tests/end_to_end/test_upgrades.py",
    "tests/harness/systems/maelstrom/test_runs.py",
    "tests/harness/systems/custom/test_two_tiers.py",
    "tests/harness/live/test_do_command.py",
    "tests/harness/serve/test_in_browser.py",
    "tests/harness/backends/control/test_ssh.py",
    "tests/harness/systems/nats/test_system.py",
    "tests/harness/nemesis/test_shell_fault.py",
    "tests/harness/systems/etcd/test_on_local.py",
    "tests/harness/live/test_terminal.py",
    "tests/harness/backends/ssh/test_command.py",
)
"""Files with real nodes, longest first. `pytest --durations=60` helps to update both lists."""

CPU_BOUND: Final = (
    "tests/harness/execution/batch/test_dask.py",
    "tests/harness/simulation/test_simulate.py",
    "tests/harness/live/time_travel/test_session.py",
    "tests/harness/nightly/test_nightly_command.py",
    "tests/node_image/raft/test_safety.py",
    "tests/harness/nightly/test_confirm_performance_regression.py",
    "tests/harness/live/time_travel/test_rewind.py",
    "tests/test_wheel.py",
    "tests/harness/simulation/test_changed_node.py",
    "tests/harness/live/test_online_checker.py",
)
"""CPU-bound files, longest first."""


NICENESS: Final = 10


def sort_tests(items: list[pytest.Item]) -> None:
    """Puts I/O-bound files first and CPU-bound files last, with the rest between them by number of tests."""
    ranks = {name: (0, rank) for rank, name in enumerate(IO_BOUND)}
    ranks |= {name: (2, -rank) for rank, name in enumerate(CPU_BOUND)}
    sizes = Counter(file_of(item.nodeid) for item in items)
    items.sort(key=lambda item: ranks.get(file := file_of(item.nodeid), (1, sizes[file])))


def file_of(nodeid: str) -> str:
    return nodeid.partition("::")[0]


class TwoEndedScheduling(LoadFileScheduling):
    def _assign_work_unit(self, node: WorkerController) -> None:
        if is_background_worker(node.gateway.id):
            self.workqueue.move_to_end(next(reversed(self.workqueue)), last=False)
        super()._assign_work_unit(node)


def is_background_worker(worker: str) -> bool:
    """Decides by the worker's name (gw0, gw1, ...), because workers register with the scheduler in any order."""
    return int(worker.removeprefix("gw")) % 2 == 1


def worker_count(waiting: int) -> int:
    """One worker per CPU, plus those that are expected to be waiting for real nodes."""
    return len(os.sched_getaffinity(0)) + waiting if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def lower_priority(worker: str) -> None:
    if is_background_worker(worker):
        os.nice(NICENESS)
