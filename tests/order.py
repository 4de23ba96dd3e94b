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
    "cluster/hosts/test_hosts.py",
    "harness/etcd_system/test_promises.py",
    "conformance/test_places.py",
    "left_behind/test_killed.py",
    "harness/test_runs_on_hosts.py",
    "nemesis/test_packets_on_docker.py",
    "cluster/test_own_engine.py",
    "nemesis/test_disks_on_nodes.py",
    "harness/test_runs_on_docker.py",
    "test_pytest_plugin.py",
    "nemesis/test_on_docker.py",
    "conformance/test_runs_on_local.py",
    "harness/test_example_pysyncobj.py",
    "left_behind/test_broken.py",
    "harness/test_own_server.py",
    "cluster/test_docker.py",
    "cluster/test_podman.py",
    "live/test_by_hand.py",
    "serve/test_in_browser.py",
    "control/test_ssh.py",
    "harness/nats_system/test_system.py",
    "nemesis/test_shell_fault.py",
    "harness/etcd_system/test_on_local.py",
    "live/test_terminal.py",
    "cluster/hosts/test_command.py",
)
"""Files with real nodes, the longest first. `pytest --durations=60` shows who belongs here, and who below."""

COMPUTING: Final = (
    "nightly/test_dask.py",
    "simulation/test_simulate.py",
    "live/virtual/test_session.py",
    "nightly/test_nightly_command.py",
    "node/raft/test_safety.py",
    "nightly/test_pairs.py",
    "live/virtual/test_travel.py",
    "test_wheel.py",
    "simulation/test_changed_node.py",
    "live/test_early_judge.py",
)
"""Those that compute for long, the longest first."""


PATIENCE: Final = 10
"""As `nice` counts."""


def arrange(items: list[pytest.Item]) -> None:
    """What waits, then all other files, those with the most tests last, and at the end what computes for long."""
    ranks = {f"tests/{name}": (0, rank) for rank, name in enumerate(WAITING)}
    ranks |= {f"tests/{name}": (2, -rank) for rank, name in enumerate(COMPUTING)}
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
