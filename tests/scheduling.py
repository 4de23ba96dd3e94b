"""Orders test files so that real nodes do not compete with CPU-bound tests, and no worker ends with a long file.

Files with real processes come first, and then the others, each longest first. .ci/run separates the two kinds entirely.
A file stays on one worker, so that its clusters start only once.
"""

from __future__ import annotations

import os
from collections import Counter
from typing import Final

import pytest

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


def sort_tests(items: list[pytest.Item]) -> None:
    """A file that is not listed is ranked by its number of tests."""
    ranks = {name: rank for rank, name in enumerate(IO_BOUND + CPU_BOUND)}
    sizes = Counter(file_of(item.nodeid) for item in items)
    real = {file_of(item.nodeid) for item in items if any(map(item.get_closest_marker, ("docker", "processes")))}
    items.sort(key=lambda item: ((file := file_of(item.nodeid)) not in real, ranks.get(file, len(ranks)), -sizes[file]))


def file_of(nodeid: str) -> str:
    return nodeid.partition("::")[0]


def worker_count(waiting: int) -> int:
    """One worker per CPU, plus those that are expected to be waiting for real nodes."""
    return len(os.sched_getaffinity(0)) + waiting if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
