"""The checks that follow the final reads of a simulated run, around the final restart of all nodes.

    rest -> a lost follower -> rest -> a lost leader -> rest -> membership change and transfer -> rest
        -> every kind of request -> (restart) -> rest -> state of the probe's keys -> damaged copies of a disk -> traces

They stop at the run's first finding, because later ones would mostly be its consequences.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sized
from functools import partial
from typing import Final

from raftstorm.checkers.raft_invariants import APPLICATION, CONVENTIONS, describe_violation
from raftstorm.harness.simulation.bundled.failure_probe import FailureProbe
from raftstorm.harness.simulation.bundled.protocol_probe import ProbeFailed, ProtocolProbe
from raftstorm.harness.simulation.bundled.trace_check import check_traces
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.disk_corruption_check import check_damaged_copies
from raftstorm.harness.simulation.interface import Problem, Report
from raftstorm.harness.simulation.quiescence import wait_for_rest

FINAL_INVARIANTS: Final = (
    "data-survives-a-restart",
    "deadlines-expire",
    "idle-clusters-are-quiet",
    "requests-are-served",
    "resources-are-released",
    "responses-follow-the-protocol",
    "traces-are-current",
    "work-is-finished",
)
"""The invariants that only these checks cover."""

Check = Callable[[], Awaitable[Problem | None]]


class FinalChecks:
    """The checks at the end of a simulated run.

    `report` is called with the id and text of each violation, and must add it to `findings`. `note` adds a note to the
    history."""

    def __init__(self, cluster: SimulatedCluster, report: Report, findings: Sized, note: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._report = report
        self._findings = findings
        self._rest = partial(wait_for_rest, cluster)
        self._probe = ProtocolProbe(cluster)
        self._failures = FailureProbe(cluster, note)

    async def before_restart(self, *, with_faults: bool) -> None:
        if with_faults and {APPLICATION, CONVENTIONS} <= self._cluster.implementation.features:
            await self._run(self._rest, self._failures.check_lost_follower)
            await self._run(self._rest, self._failures.check_lost_leader)
        await self._run(self._rest, self._probe.check_administration, self._rest, self._probe.check_requests)

    async def after_restart(self, *, restarted: bool) -> None:
        check_state = partial(self._probe.check_state, restarted=restarted)
        await self._run(self._rest, check_state, self._check_disks, partial(check_traces, self._cluster))

    async def _check_disks(self) -> Problem | None:
        return check_damaged_copies(self._cluster)

    async def _run(self, *checks: Check) -> None:
        for check in checks:
            if self._findings:
                return
            try:
                problem = await check()
            except ProbeFailed as failure:
                problem = failure.problem
            if problem is not None:
                self._report(problem.rule, describe_violation(problem.rule, problem.what), node=problem.node)
