"""In which order pytest's workers take the files of tests, so that the machine always has something to compute.

Tests with real nodes mostly wait: for elections, for faults, for an engine. Every other worker takes these first, the
longest before all others. The rest begin at the other end, with tests that only compute, and give way to whoever else
wants a core. So the cores always have work, real nodes have them when they need them, and nobody is left alone with a
long test at the end.

A file stays with one worker, where its clusters come up once.
"""

from __future__ import annotations

import os
from collections import Counter
from typing import Final

import pytest
from xdist.scheduler import LoadFileScheduling
from xdist.workermanage import WorkerController

WAITING: Final = (
    "tests/harness/cluster/hosts/test_hosts.py",
    "tests/harness/systems/etcd/test_promises.py",
    "tests/end_to_end/conformance/test_places.py",
    "tests/end_to_end/cleanup/test_killed.py",
    "tests/harness/test_runs_on_hosts.py",
    "tests/harness/nemesis/test_packets_on_docker.py",
    "tests/harness/cluster/test_own_engine.py",
    "tests/harness/nemesis/test_disks_on_nodes.py",
    "tests/harness/test_runs_on_docker.py",
    "tests/test_pytest_plugin.py",
    "tests/harness/nemesis/test_on_docker.py",
    "tests/end_to_end/conformance/test_runs_on_local.py",
    "tests/harness/test_example_pysyncobj.py",
    "tests/end_to_end/cleanup/test_broken.py",
    "tests/harness/test_own_server.py",
    "tests/harness/cluster/test_docker.py",
    "tests/harness/cluster/test_podman.py",
    "tests/harness/live/test_by_hand.py",
    "tests/harness/serve/test_in_browser.py",
    "tests/harness/control/test_ssh.py",
    "tests/harness/systems/nats/test_system.py",
    "tests/harness/nemesis/test_shell_fault.py",
    "tests/harness/systems/etcd/test_on_local.py",
    "tests/harness/live/test_terminal.py",
    "tests/harness/cluster/hosts/test_command.py",
)
"""Files with real nodes, the longest first. `pytest --durations=60` shows who belongs here, and who below."""

COMPUTING: Final = (
    "tests/harness/batch/test_dask.py",
    "tests/harness/simulation/test_simulate.py",
    "tests/harness/live/time_travel/test_session.py",
    "tests/harness/nightly/test_nightly_command.py",
    "tests/node_image/raft/test_safety.py",
    "tests/harness/nightly/test_paired_runs.py",
    "tests/harness/live/time_travel/test_travel.py",
    "tests/test_wheel.py",
    "tests/harness/simulation/test_changed_node.py",
    "tests/harness/live/test_early_judge.py",
)
"""Those that compute for long, the longest first."""


PATIENCE: Final = 10
"""As `nice` counts."""


def arrange(items: list[pytest.Item]) -> None:
    """What waits, then all other files, those with the most tests last, and at the end what computes for long."""
    ranks = {name: (0, rank) for rank, name in enumerate(WAITING)}
    ranks |= {name: (2, -rank) for rank, name in enumerate(COMPUTING)}
    sizes = Counter(file_of(item.nodeid) for item in items)
    items.sort(key=lambda item: ranks.get(file := file_of(item.nodeid), (1, sizes[file])))


def file_of(nodeid: str) -> str:
    return nodeid.partition("::")[0]


class FromBothEnds(LoadFileScheduling):
    def _assign_work_unit(self, node: WorkerController) -> None:
        if computes(node.gateway.id):
            self.workqueue.move_to_end(next(reversed(self.workqueue)), last=False)
        super()._assign_work_unit(node)


def computes(worker: str) -> bool:
    """By its name, gw0 or the like, which it knows too: workers report to the scheduler in any order."""
    return int(worker.removeprefix("gw")) % 2 == 1


def workers() -> int:
    """More than there are cores: at any moment some of them wait."""
    return len(os.sched_getaffinity(0)) + 2 if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def give_way(worker: str) -> None:
    """Called in that worker."""
    if computes(worker):
        os.nice(PATIENCE)
