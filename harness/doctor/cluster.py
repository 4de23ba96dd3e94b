"""Starts a cluster for `raftstorm doctor`, and checks its nodes, operations and faults, one after another.

It also measures one failover, and derives from that a pace of faults at which a run has failovers.
"""

from __future__ import annotations

import shlex
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from itertools import filterfalse, groupby
from math import ceil
from pathlib import Path
from typing import Final

from raftstorm.checkers.cluster.leadership import claimed_terms
from raftstorm.checkers.cluster.replication_groups import DECLARE_GROUPS
from raftstorm.harness import plugins
from raftstorm.harness.doctor import Check
from raftstorm.harness.doctor.leader import MOVED_HINT, wait_settled
from raftstorm.harness.doctor.operations import check_forms, check_operations, check_settings
from raftstorm.harness.doctor.raft import check_raft, leaders_terms
from raftstorm.harness.doctor.roles import check_roles
from raftstorm.harness.driver.readiness import describe_status
from raftstorm.harness.driver.status_monitor import FAST_INTERVAL_S, Monitor
from raftstorm.harness.driver.status_monitor import INTERVAL_S as POLL_INTERVAL_S
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.leadership import Leadership
from raftstorm.harness.nemesis.partition import FAULT as PARTITION
from raftstorm.harness.nemesis.process import Kill
from raftstorm.harness.nemesis.program import Span
from raftstorm.harness.nemesis.targets import choose_leader
from raftstorm.harness.nemesis.trigger import is_triggered
from raftstorm.harness.options.plan import Plan, find_limitations
from raftstorm.harness.options.stated_promises import unawaited_nodes
from raftstorm.harness.plugins.backend import Cluster
from raftstorm.harness.plugins.fault import IN_ROLE, ClusterView, FaultKind, Injection, NoTarget, has_single_target
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.plugins.system import (
    PROBE_KEY,
    READY,
    UNAVAILABLE,
    LocatesKeys,
    RunsClientProgram,
    System,
    traits,
)
from raftstorm.harness.run.progress import Display
from raftstorm.harness.run.real.client_paths import client_paths
from raftstorm.harness.run.real.deploy import Deployment, deploy
from raftstorm.harness.run.real.exit_watcher import ExitWatcher
from raftstorm.harness.run.real.log_collection import collect_logs, logs_notice
from raftstorm.harness.run.real.node_data import keep_data
from raftstorm.harness.run.real.startup import complete_startup, startup_timeout_s, wait_whole
from raftstorm.harness.run.real.wake_up import WakeUp
from raftstorm.harness.schedules import from_timetable, write_script
from raftstorm.harness.shell.server import log_tail
from raftstorm.harness.world import World
from raftstorm.harness.world.real import RealWorld
from raftstorm.results.analysis.cause.log_messages import last_error
from raftstorm.results.storage.store import RunFolder, make_folder

APPLY_S: Final = 1.0
FAULT_S: Final = 0.5
FAILOVER: Final = "failover"
FAILOVER_TIMEOUT_S: Final = 60.0
FAILOVER_MARGIN: Final = 4
FAILOVERS_PER_RUN: Final = 20
"""A run that lasts as long as this many failovers has time for about ten episodes with one."""


async def diagnose(plan: Plan, name: str, display: Display, report: Callable[[Check], None]) -> Plan:
    """Reports each check as it completes, and returns the plan as deployed. Raises RaftstormError if it cannot start.

    After any failure, the servers' logs are kept in the results directory."""
    folder = RunFolder(Path(plan.experiment.results) / name)
    deployment = Deployment(plan, name, display, lambda _: nullcontext(), folder)
    deployment.may_drop_disks = plan.has_default_disks

    def report_and_keep_disks(check: Check) -> None:
        deployment.may_drop_disks = False  # what has been printed cannot be taken back
        report(check)

    try:
        async with deploy(deployment) as cluster:
            passed = False
            try:
                passed = await _check_cluster(deployment.plan, cluster, folder, report_and_keep_disks)
            finally:
                if not passed:
                    await collect_logs(cluster, plan.system, folder)
    finally:
        if notice := logs_notice(folder):
            display.echo(notice)
    return deployment.plan


async def _check_cluster(plan: Plan, cluster: Cluster, folder: RunFolder, report: Callable[[Check], None]) -> bool:
    """Reports each check, and returns True if none has failed."""
    world = RealWorld(0)  # the seed is fixed
    system = plan.system
    monitor = Monitor(  # its callback discards the statuses, because a diagnosis stores none
        world, system, cluster.nodes, lambda _: None, wall_base_ns=world.wall_base_ns, topology=plan.topology
    )
    if len(unawaited := unawaited_nodes(plan)) < len(cluster.nodes):
        monitor.unawaited = unawaited
    nodes = {node.name: node for node in cluster.nodes}
    cluster_capabilities = cluster.capabilities(world, system)

    async def read_logs() -> dict[str, str]:
        await collect_logs(cluster, system, folder)
        return folder.logs()

    async def keep_run(fault: Span) -> str:
        make_folder(folder.path)
        folder.save_schedule(write_script(from_timetable([fault])))
        for node in cluster.nodes:
            await keep_data(cluster, node, folder)
        schedule = shlex.quote(str(folder.path / "schedule.toml"))
        return (
            f"a cluster that does not come back may have a bug. Its logs and data are kept in {folder.path}. To repeat "
            f"this under load, replace `doctor` with `run`, and add --schedule {schedule}"
        )

    passed = True
    monitor.start()
    try:
        watcher = ExitWatcher(world, system, cluster.nodes, monitor)
        wake_up = WakeUp(plan, world, cluster.nodes, monitor)
        async with wake_up.unless(monitor.is_ready):
            health_problem = await complete_startup(world, system, cluster, monitor, watcher)
        monitor.watch_raft()
        async with client_paths(world, plan, cluster.nodes, cluster_capabilities) as (_, capabilities):
            diagnosis = _Diagnosis(plan, world, system, nodes, capabilities, monitor, health_problem, keep_run, wake_up)
            async for check in diagnosis.run(read_logs):
                report(check)
                if check.ok is False:  # None means that it was skipped
                    passed = False
        if isinstance(system, RunsClientProgram):
            for problem in system.take_program_problems():
                report(Check("protocol", False, problem, "see `raftstorm docs client-programs`"))
                passed = False
    finally:
        monitor.stop()
    world.raise_unretrieved()
    return passed


def _variants_to_try(kinds: Iterable[FaultKind]) -> Iterator[tuple[FaultKind, str, str]]:
    """Yields each kind and role with one variant: the first that hits a single node or link, or else the first.

    The role is empty for the variants that name none."""
    for kind in filterfalse(is_triggered, kinds):  # a trigger only performs other kinds of fault, which are tried
        for role, group in groupby(kind.variants, key=lambda name: name.partition(IN_ROLE)[2]):
            variants = list(group)
            yield kind, role, next(filter(has_single_target, variants), variants[0])


@dataclass
class _Diagnosis:
    plan: Plan
    world: RealWorld
    system: System
    nodes: dict[str, Node]
    capabilities: Capabilities
    monitor: Monitor
    health_problem: str | None
    """Why the cluster is unhealthy, if it is. It is updated after each fault."""
    keep_run: Callable[[Span], Awaitable[str]]
    """Stores the evidence that the cluster did not recover from a fault, and returns a hint."""
    wake_up: WakeUp

    async def run(self, read_logs: Callable[[], Awaitable[dict[str, str]]]) -> AsyncIterator[Check]:
        if not self.health_problem:
            async with self.wake_up.unless(self.monitor.is_ready):
                warning = await wait_settled(self.world, self.monitor)
            if warning:
                yield warning
        for node in self.nodes.values():
            yield await self._check_node(node)
        if (serving := self._serving_node()) is None:
            hint = 'make status() return "leader" on one node; if the system has no leader, remove status()'
            yield Check("cluster", False, "no node leads or serves requests", hint)
            return
        if self.health_problem:
            hint = "if the logs show a healthy cluster, correct status(); if it is slow, raise startup_timeout_s"
            yield Check("cluster", False, f"is unhealthy: {self.health_problem}", hint)
        async for check in check_leadership(self.system, self.monitor.leadership):
            yield check
        client_nodes = self.plan.topology.client_nodes
        target = self.nodes[serving if serving in client_nodes else client_nodes[0]]
        async for check in self._check_operations(target, read_logs):
            yield check
        for check in [
            *await check_forms(self.plan, self.world, [*self.nodes.values()]),
            *await check_settings(self.world, self.system, target),
        ]:
            yield check
        if await self._lacks_applied_index():
            found = "0 or missing in status(); with `commit` and `applied`, a run notices a follower that stays behind"
            yield Check("applied", None, found)
        async for check in check_roles(self._view(), self.monitor.leadership):
            yield check

        may_inject_faults = bool(self.plan.kinds) and not self.health_problem
        terms = leaders_terms(self.monitor)
        if may_inject_faults and self.monitor.leader() is not None:
            capabilities = self.capabilities.without(self.plan.limitations)
            view = self._view()
            followers = [name for name in view.nodes if name not in (view.leader, *view.leaders)]
            async with self.wake_up.unless(lambda: _has_successor(self.monitor, view, followers)):
                failover = await check_failover(self.world, view, capabilities, self.monitor)
            yield failover
            self.health_problem = await self._wait_healthy()
            if self.health_problem:
                removal = Inject("partition", "isolate-leader") if capabilities.network else Inject("kill", "leader")
                hint = await self.keep_run(Span(2, 20, removal))
                yield Check("recovery", False, f"after the failover, {self.health_problem}", hint)
        async for check in check_raft(self.world, self.monitor, terms):
            yield check
        for kind, role, variant in _variants_to_try(self.plan.kinds.values()):
            yield await self._check_fault(kind, role, variant)
        for check in self._unavailable_faults():
            yield check

    async def _check_operations(
        self, target: Node, read_logs: Callable[[], Awaitable[dict[str, str]]]
    ) -> AsyncIterator[Check]:
        """Adds to each failure what the cluster has shown of its reason."""
        claims = self.monitor.claims()
        async for check in check_operations(self.world, self.system, target):
            if check.ok is False:
                if error := last_error((await read_logs()).get(target.name, "")):
                    found = f'{check.found}; the last error in the log of {target.name} is "{error}"'
                    check = check._replace(found=found)
                await self.world.sleep(2 * POLL_INTERVAL_S)  # so that a status shows a new leader
                if not claims.items() <= self.monitor.claims().items():
                    check = check._replace(hint=MOVED_HINT)
            yield check

    async def _lacks_applied_index(self) -> bool:
        """The latest polls may precede the first write, so this waits for further ones."""
        began_ns = self.world.now()
        while self.world.now() < began_ns + APPLY_S * 1e9:
            statuses = [status for status in self.monitor.view().values() if status and not status.groups]
            if not any(each.role == "follower" for each in statuses) or any(each.applied for each in statuses):
                return False
            await self.monitor.wait_for_polls(began_ns)
        return True

    async def _check_fault(self, kind: FaultKind, role: str, variant: str) -> Check:
        item = f"{kind.name} fault on {role}" if role else f"{kind.name} fault"
        if self.health_problem:
            return Check(item, None, f"not tried, because {self.health_problem}")
        await self.monitor.leadership.find_role_leaders([role], self._view())
        ok, description = await self._try_fault(kind, variant)
        self.health_problem = await self._wait_healthy()
        if self.health_problem:
            description += f"; the cluster did not recover: {self.health_problem}"
            if ok is not None:  # a skipped check stays skipped
                return Check(item, False, description, await self.keep_run(Span(2, 3, Inject(kind.name, variant))))
        return Check(item, ok, description, "see the servers' logs, or leave this kind out of --nemesis")

    def _unavailable_faults(self) -> Iterator[Check]:
        # The plan's limitations were found before the images were pulled, so some of them may no longer apply.
        limitations = find_limitations(self.plan.experiment, self.plan.backend)
        limitations |= {needs: each for needs, each in self.plan.limitations.items() if each.here}
        for name in plugins.names("fault"):
            needs = plugins.load("fault", name).needs
            if needs in limitations:
                yield Check(f"{name} fault", None, f"unsupported: {limitations[needs].reason}", unsupported_fault=name)
            elif needs in self.plan.limitations:
                yield Check(f"{name} fault", None, "not tried, because the image was not here yet: run doctor again")

    async def _wait_healthy(self) -> str | None:
        """Returns None once the cluster is healthy, or its problem after a timeout.

        Meanwhile the watcher restarts the servers that a fault has made exit by design."""

        async def ignore(crash: object) -> None:
            """The cluster then stays unhealthy, which the caller reports."""

        watcher = ExitWatcher(self.world, self.system, list(self.nodes.values()), self.monitor)
        waiting = wait_whole(self.world, self.monitor, startup_timeout_s(self.system))
        async with self.wake_up.unless(self.monitor.is_ready):
            return await watcher.guard(waiting, ignore)

    def _view(self) -> ClusterView:
        topology, versions = self.plan.topology, self.capabilities.versions
        view = ClusterView(tuple(self.nodes), self._serving_node(), topology=topology, versions=versions)
        return choose_leader(self.monitor.leadership.refine(view), self.world.random("leader"))

    def _serving_node(self) -> str | None:
        statuses = self.monitor.view().items()
        return next((name for name, status in statuses if status and status.role in ("leader", READY)), None)

    async def _check_node(self, node: Node) -> Check:
        status = self.monitor.view()[node.name]
        item, found = f"node {node.name}", describe_status(status)
        if status is not None:
            return Check(item, status.role != UNAVAILABLE, found, "the port is open: correct connect() or status()")
        hint = f"the server must listen on port {node.layout.client_port}, and not only on localhost (see client_ports)"
        if node.layout.supporting_ports is not None:
            hint = "the server must keep running and listening"
        with suppress(RaftstormError):
            found += "; its log ends with: " + " / ".join((await log_tail(node)).splitlines())
        return Check(item, False, found, hint)

    async def _try_fault(self, kind: FaultKind, variant: str) -> tuple[bool | None, str]:
        """Injects and heals a fault. Returns whether that worked, or None if it is not possible, and a description."""
        try:
            injection = kind.plan(variant, self._view(), self.world.random(kind.name))
            try:
                begun = await injection.begin(kind.name, self.capabilities)
                await self.world.sleep(FAULT_S)
            finally:
                ended = await injection.end(kind.name, self.capabilities)
        except NoTarget as error:
            return None, f"no target: {error}"
        except RaftstormError as error:
            return False, str(error)
        if begun.obstacles and ended.effective:
            return None, f"not possible: {begun.reason}"
        if not begun.effective:
            return False, f"had no effect: {begun.reason}"
        if not ended.effective:
            return False, f"was not healed: {ended.reason}"
        return True, f"took effect on {', '.join(injection.targets)} and was healed"


async def check_leadership(system: System, leadership: Leadership) -> AsyncIterator[Check]:
    """Describes any arrangement other than one leader, as the status polls so far have shown it."""
    leadership.expect_faults()  # later polls no longer show what is normal
    if leadership.leaderless and not traits(system).leader_commands:
        yield Check("status", None, "reports no leader; faults choose their targets at random")
    if leadership.several_leaders:
        yield Check("leaders", None, f"{', '.join(leadership.leaders())} lead without any fault. {DECLARE_GROUPS}")
    if not (groups := leadership.groups()):
        return
    rows = [
        f"{name} on {', '.join(each.members)}, led by {', '.join(each.leaders) or 'none'}"
        for name, each in groups.items()
    ]
    yield Check("groups", True, "; ".join(rows))
    if not isinstance(system, LocatesKeys):
        yield Check("group_of", None, "not implemented; outages and failovers are not measured per group")
        return
    await leadership.locate([PROBE_KEY])
    found = leadership.key_groups.get(PROBE_KEY)
    if found is None:  # a broker creates a queue's group on first use
        yield Check("group_of", None, f"gave no group for the unused key {PROBE_KEY}; a run warns if it places no key")
        return
    text = f"the key {PROBE_KEY} is in group {found}"
    yield Check("group_of", found in groups, text, "make it return one of the names that status() reports")


async def check_failover(world: World, view: ClusterView, capabilities: Capabilities, monitor: Monitor) -> Check:
    """Removes the leader, waits for the next one, and heals the fault. Raises RaftstormError.

    Isolation is preferred to a kill, whose closed connections let some systems react before their timeout."""
    leader = view.leader
    followers = [name for name in view.members_only().replicas if name not in (leader, *view.leaders)]
    if leader is None or not followers or not (capabilities.network or capabilities.processes):
        return Check(FAILOVER, None, "not measured: it takes a leader, a follower, and partition or kill faults")
    if monitor.leadership.several_leaders:
        return Check(FAILOVER, None, "not measured: without groups, its successor could be any of the other leaders")
    fault: Injection = (
        PARTITION.from_schedule({"groups": [[leader]]}, view) if capabilities.network else Kill((leader,))
    )
    action = "isolated" if capabilities.network else "killed"
    began_ns = world.now()
    try:
        begun = await fault.begin(FAILOVER, capabilities)
        if not begun.effective:
            return Check(FAILOVER, None, f"not measured: {leader} could not be {action}: {begun.reason}")

        def has_successor() -> bool:
            monitor.poll_faster(1.0)
            return _has_successor(monitor, view, followers)

        remaining_s = FAILOVER_TIMEOUT_S - (world.now() - began_ns) / 1e9
        if not await world.until(has_successor, remaining_s, every_s=FAST_INTERVAL_S):
            found = f"no other node led within {FAILOVER_TIMEOUT_S:g} s after {leader} was {action}"
            found += ". That is a bug, unless the leader is meant to be fixed"
            return Check(FAILOVER, None, found, is_warning=True)
        seconds = (world.now() - began_ns) / 1e9
    finally:
        await fault.end(FAILOVER, capabilities)
    limit_s, timeout_s = recommend_limits(seconds)
    advice = f"use --time-limit {limit_s}"
    if not view.group:
        advice += f", and failover_timeout_s = {timeout_s} to require it"
    where = f" in group {view.group}" if view.group else ""
    return Check(FAILOVER, True, f"{seconds:.1f} s{where} after {leader} was {action}; {advice}")


def recommend_limits(failover_s: float) -> tuple[int, int]:
    """Returns a time limit and a limit for failovers, in seconds. The margin is for a busy machine and split votes."""
    limit_s = 30 * ceil(FAILOVERS_PER_RUN * failover_s / 30)
    timeout_s = 5 * ceil(FAILOVER_MARGIN * failover_s / 5)
    return max(30, limit_s), max(20, timeout_s)


def _has_successor(monitor: Monitor, view: ClusterView, followers: list[str]) -> bool:
    statuses = monitor.leadership.group_statuses().get(view.group, {}) if view.group else monitor.view()
    return any(node in followers for node in claimed_terms(statuses))
