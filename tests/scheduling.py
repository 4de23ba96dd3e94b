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
    "tests/harness/backends/compose/test_like_compose.py",
    "tests/clients/test_setups.py",
    "tests/harness/backends/compose/test_etcd_example.py",
    "tests/harness/backends/ssh/test_hosts.py",
    "tests/end_to_end/server_processes/test_systemd.py",
    "tests/end_to_end/conformance/test_backends.py",
    "tests/end_to_end/server_processes/test_contract.py",
    "tests/harness/time_travel/test_session.py",
    "tests/harness/search/real/test_command.py",
    "tests/harness/backends/compose/test_cluster.py",
    "tests/harness/nemesis/test_on_docker.py",
    "tests/harness/backends/compose/test_observation.py",
    "tests/test_pytest_plugin.py",
    "tests/harness/backends/compose/test_client_service.py",
    "tests/harness/shrink/real/test_requests.py",
    "tests/end_to_end/test_replay_command.py",
    "tests/harness/run/real/test_helper_failures.py",
    "tests/test_wheel.py",
    "tests/harness/run/real/test_server_failures.py",
    "tests/harness/run/real/test_failure_evidence.py",
    "tests/harness/nightly/test_confirm_performance_regression.py",
    "tests/harness/simulation/external/test_example_adapters.py",
    "tests/end_to_end/test_without_linux_facilities.py",
    "tests/harness/nightly/test_bisection.py",
    "tests/harness/backends/compose/test_secrets.py",
    "tests/harness/nightly/test_nightly_command.py",
    "tests/harness/systems/custom/test_raft.py",
    "tests/harness/nemesis/test_disks_on_nodes.py",
    "tests/end_to_end/test_runs_on_local.py",
    "tests/end_to_end/test_runs_on_hosts.py",
    "tests/harness/backends/test_clock_skew.py",
    "tests/released/test_stored.py",
    "tests/clients/test_sql.py",
    "tests/harness/live/test_do_command.py",
    "tests/harness/backends/control/test_ssh.py",
    "tests/harness/backends/compose/test_lifecycle.py",
    "tests/harness/systems/maelstrom/test_runs.py",
    "tests/harness/backends/docker/test_cluster.py",
    "tests/harness/nemesis/test_packets_on_docker.py",
    "tests/harness/systems/etcd/test_guarantees.py",
    "tests/harness/backends/test_peer_ports.py",
    "tests/end_to_end/test_runs_on_docker.py",
)
"""Files with real processes, longest first. `pytest --durations=60` helps to update both lists."""

CPU_BOUND: Final = (
    "tests/harness/scenarios/test_command.py",
    "tests/results/cause/test_marks_ground_truth.py",
    "tests/harness/scenarios/test_passes.py",
    "tests/harness/scenarios/test_scenarios.py",
    "tests/harness/scenarios/test_libraries.py",
    "tests/harness/scenarios/test_fix_loop.py",
    "tests/harness/nightly/test_hidden_failures.py",
    "tests/harness/scenarios/test_several_bugs.py",
    "tests/harness/run/test_default_power.py",
    "tests/harness/scenarios/test_own_scenarios.py",
    "tests/harness/scenarios/test_one_result.py",
    "tests/harness/scenarios/test_members.py",
    "tests/results/report/test_in_browser.py",
    "tests/harness/run/generated/test_verdicts.py",
    "tests/harness/test_entry_points.py",
    "tests/harness/scenarios/test_shared_list.py",
    "tests/harness/scenarios/test_overload.py",
    "tests/harness/scenarios/test_outcomes.py",
    "tests/harness/simulation/test_simulate.py",
    "tests/harness/search/real/test_fix_loop.py",
    "tests/results/test_ground_truth.py",
    "tests/harness/simulation/test_changed_node.py",
    "tests/workloads/test_objects.py",
    "tests/harness/shrink/replay/test_replay.py",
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
