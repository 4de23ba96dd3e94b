"""Starts a cluster on a real backend, and installs and starts the system on every node.

The cluster is always torn down afterwards, unless `--keep` is given.

The compose backend may have to *guess* which services are nodes, and which ports clients use. The first start checks
those guesses (client_probes.py), and may raise `WrongGuess`. If the servers do not start on faulty disks that the run
has only by default, the error is `DiskUnusable`. A caller starts again after these with run/restarts.py.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager, closing
from dataclasses import dataclass, replace
from threading import Event
from typing import Any, Final

from raftstorm.checkers.faults.effects import Effect
from raftstorm.harness.backends.uncancellable_tasks import gather_all
from raftstorm.harness.errors import (
    CannotRun,
    DiskUnusable,
    NameTaken,
    OutOfCapacity,
    StartFailed,
    WrongGuess,
    warning,
)
from raftstorm.harness.nemesis.clock import FAULT as CLOCK
from raftstorm.harness.on_nodes import server_processes
from raftstorm.harness.options import server_binary
from raftstorm.harness.options.plan import Plan, optional_capabilities
from raftstorm.harness.plugins.backend import BlocksOutbound, Cluster, ClusterSpec
from raftstorm.harness.plugins.fault import any_declares
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import (
    HasStartHooks,
    ListsPrerequisites,
    RunsClientProgram,
    System,
    UsesAllNodes,
    traits,
)
from raftstorm.harness.run.progress import Display
from raftstorm.harness.run.real import tcpdump
from raftstorm.harness.run.real.client_probes import ClientProbes
from raftstorm.harness.run.real.crash_points import recording_crash_points
from raftstorm.harness.run.real.log_collection import collect_logs
from raftstorm.harness.run.resolution import resolve, skipped_faults
from raftstorm.harness.shell.disk_faults import excusing_unsupported_calls
from raftstorm.harness.shell.execution import call, required
from raftstorm.harness.shell.server import (
    is_still_running,
    node_pid,
    read_exits,
    run_after_start,
    start_and_adopt,
    why_clock_is_fixed,
)
from raftstorm.results.storage.store import RunFolder

Phase = Callable[[str], AbstractContextManager[None]]

EXIT_POLL_S: Final = 0.5


@dataclass
class Deployment:
    """The plan and name of the run to deploy, and where to report progress."""

    plan: Plan
    """Once the cluster is up, it names its services, and has no clock faults if they cannot work."""
    name: str
    display: Display
    phase: Phase
    folder: RunFolder | None = None
    """Where to keep the logs if the cluster fails to start."""
    may_drop_disks: bool = False
    """True until the servers have worked, if the caller would start again after a `DiskUnusable`."""

    async def build(self, phase: str, build: Callable[[Callable[[str], None]], Any]) -> Any:
        """Prepares images in a thread. Cancelling aborts it at its next line of output, so the process can exit."""
        cancelled = Event()

        def note(detail: str) -> None:
            if cancelled.is_set():
                raise CannotRun("Building the node image was interrupted.")
            self.display.progress.note(detail)

        self.display.progress.is_building = True
        try:
            with self.phase(phase):
                return await asyncio.to_thread(build, note)
        except asyncio.CancelledError:
            cancelled.set()
            raise
        finally:
            self.display.progress.is_building = False


class FirstStart:
    """Runs `setup_cluster` on the first client node. Every client node waits for that, and then runs `after_start`."""

    def __init__(self, system: System, client_nodes: Collection[str]) -> None:
        self._system = system
        self._client_nodes = client_nodes
        self._started_nodes: set[str] = set()
        self._setup_done = asyncio.Event()
        self._is_deferred = traits(system).sets_up_last

    async def on_start(self, node: Node, nodes: Sequence[Node]) -> None:
        """Runs the hooks for a node whose server has just been started. Raises PluginError."""
        if isinstance(self._system, UsesAllNodes):
            self._system.use_nodes(nodes)
        if self._is_deferred:
            return
        is_restart = node.name in self._started_nodes
        self._started_nodes.add(node.name)
        if not isinstance(self._system, HasStartHooks) or node.name not in self._client_nodes:
            return
        clients = [each for each in nodes if each.name in self._client_nodes]
        pid = await node_pid(self._system, node)
        if node.name == clients[0].name and not is_restart:
            await self._system.setup_cluster(clients)
            self._setup_done.set()
        await self._setup_done.wait()
        if pid is not None and await is_still_running(self._system, node, pid):
            await run_after_start(self._system, node, pid)

    async def finish(self, nodes: Sequence[Node]) -> None:
        """Runs the hooks for the nodes that the backend has not reported. Raises PluginError or StartFailed."""
        self._is_deferred = False
        try:
            async with asyncio.TaskGroup() as tasks:
                unreported = [node for node in nodes if node.name not in self._started_nodes]
                hooks = [tasks.create_task(self.on_start(node, nodes)) for node in unreported]
                while hooks and (await asyncio.wait(hooks, timeout=EXIT_POLL_S))[1]:
                    for node in unreported:
                        await self._raise_if_crashed(node)
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None

    async def _raise_if_crashed(self, node: Node) -> None:
        """A hook would otherwise retry until its timeout, and take the blame."""
        if await node_pid(self._system, node) is not None:
            return
        exits = await read_exits(node, lambda: 0)
        if exits and exits[-1].code not in traits(self._system).expected_exit_codes:
            raise StartFailed(f"A server crashed during start-up, {exits[-1].describe()}")


@asynccontextmanager
async def deploy(deployment: Deployment) -> AsyncIterator[Cluster]:
    """Starts the cluster on entry and tears it down on exit. Raises BadInput or CannotRun."""
    async with _start_cluster(deployment) as cluster, AsyncExitStack() as disks:
        plan = deployment.plan
        if reason := next(filter(None, await gather_all([why_clock_is_fixed(node) for node in cluster.nodes])), None):
            plan = resolve(plan.request, replace(plan.facts, clock_problem=reason))
            deployment.display.echo(f"without clock faults: {reason}")
        deployment.plan = plan.with_options(services=tuple(plan.backend.selection()))  # a replay must not guess
        if plan.faulty_disks:
            sync_delay_s = plan.experiment.sync_delay or 0.0
            await disks.enter_async_context(recording_crash_points(cluster.nodes, sync_delay_s, deployment.folder))
        yield cluster


@asynccontextmanager
async def _start_cluster(deployment: Deployment) -> AsyncIterator[Cluster]:
    plan, system = deployment.plan, deployment.plan.system
    for reason, kinds in skipped_faults(plan).items():
        deployment.display.echo(f"without {' and '.join(kinds)} faults: {reason}")
    is_interactive = plan.experiment.interactive
    may_upgrade = is_interactive or any_declares(plan.kinds.values(), Effect.CHANGES_VERSION)
    if plan.experiment.upgrade_to is not None and not may_upgrade:
        deployment.display.echo(warning("no fault of this run upgrades a node, so --upgrade-to has no effect"))
    first_start = FirstStart(system, plan.topology.client_nodes)
    probes = ClientProbes(system)
    probe = None if plan.facts.correction else probes.probe  # only the first start checks the guesses
    cluster = await plan.backend.create(
        replace(_cluster_spec(deployment, first_start), probe=probe, standby_probe=probes.probe)
    )
    keep = plan.experiment.keep
    try:
        async with excusing_unsupported_calls(lambda: cluster.nodes if plan.faulty_disks else ()):
            with deployment.phase("cluster up"):
                try:
                    with closing(probes):
                        await cluster.up()
                    await _install_and_start(plan, system, cluster.nodes)
                    await first_start.finish(cluster.nodes)
                except Exception as error:
                    if isinstance(error, StartFailed):
                        error.images = cluster.images()
                    if deployment.folder is not None and not isinstance(error, WrongGuess):
                        await collect_logs(cluster, system, deployment.folder)
                    raise
            yield cluster
    except CannotRun as error:
        if isinstance(error, StartFailed):
            await _add_blocked_connections(error, cluster)
        has_reached_servers = bool(cluster.nodes) or plan.backend.provides_servers
        is_about_cluster = isinstance(error, WrongGuess | NameTaken | OutOfCapacity)
        may_be_disk = isinstance(error, DiskUnusable) or (has_reached_servers and not is_about_cluster)
        if may_be_disk and deployment.may_drop_disks:
            keep = False  # the next attempt needs the name
            raise DiskUnusable(str(error)) from error
        raise
    finally:
        await _tear_down(deployment, system, cluster, keep=keep)


async def _add_blocked_connections(error: StartFailed, cluster: Cluster) -> None:
    if isinstance(cluster, BlocksOutbound) and (blocked := await cluster.describe_blocked()):
        error.args = (f"{error} {blocked}",)


async def _tear_down(deployment: Deployment, system: System, cluster: Cluster, *, keep: bool) -> None:
    if isinstance(system, RunsClientProgram):
        await system.stop_program()
        for problem in system.take_program_problems():
            deployment.display.echo(warning(problem))
    if keep and cluster.nodes:
        cluster.detach()
        _report_kept(cluster, deployment.display)
    else:
        with deployment.phase("cluster down"):
            try:
                await cluster.down()
            except CannotRun as error:  # what the run has recorded can still be checked
                deployment.display.echo(warning(str(error)))


async def _install_and_start(plan: Plan, system: System, nodes: Sequence[Node]) -> None:
    if plan.request.upgrade is not None:
        paths = plan.experiment.server, plan.experiment.upgrade_to
        await server_binary.upload_versions(plan.request.server, plan.request.upgrade, paths, nodes, system)
    elif plan.request.server is not None:
        await server_binary.upload(plan.request.server, nodes, system)
    if not plan.backend.provides_servers:
        with required("read the uptime"):
            await gather_all([call(node, server_processes.mark_deployed, node.layout.state) for node in nodes])
        await system.install(nodes, plan.system_options)
        await gather_all([start_and_adopt(system, node) for node in nodes])  # the cleanup must not overtake a start


def _cluster_spec(deployment: Deployment, first_start: FirstStart) -> ClusterSpec:
    plan = deployment.plan
    experiment, system = plan.experiment, plan.system
    own_server = experiment.server is not None
    prerequisites = system.prerequisites() if isinstance(system, ListsPrerequisites) else {}
    faults = {name: kind.needs for name, kind in plan.kinds.items()}
    optional = optional_capabilities(experiment, plan.backend, plan.limitations)
    if CLOCK.name in faults and not experiment.required_faults:  # the run does without it if it cannot work
        optional.add(faults.pop(CLOCK.name))
    return ClusterSpec(
        name=plan.facts.free_name or deployment.name,
        topology=plan.topology,
        faults=faults,
        optional=optional,
        faulty_disks=plan.faulty_disks,
        clock_rates=plan.clock_rates,
        keep=experiment.keep,
        packages=server_binary.required_packages(system, own_server=own_server),
        prerequisites={
            **server_binary.remaining_prerequisites(system, prerequisites, own_server=own_server),
            **(tcpdump.PREREQUISITES if experiment.tcpdump else {}),
        },
        notify=deployment.display.echo,
        build=deployment.build,
        on_start=first_start.on_start,
        node_source=experiment.node_source,
    )


def _report_kept(cluster: Cluster, display: Display) -> None:
    display.echo("the cluster stays up (`raftstorm clean` removes it); to open a shell on each node:")
    for node in cluster.nodes:
        display.echo(f"  {node.name}: {cluster.shell_command(node)}    client port {node.host}:{node.port}")
