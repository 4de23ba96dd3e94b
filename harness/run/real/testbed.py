"""The steps of a run on real nodes. Until the history has begun, an error is raised: the run was not possible.

If the run has faulty disks only by default, an error is `DiskUnusable` until the servers have worked on them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterator
from contextlib import AsyncExitStack, closing, contextmanager, suppress
from typing import Any, BinaryIO, Final

import msgspec

from raftstorm.harness import plugins
from raftstorm.harness.checking.missing_files import HISTORY, file_sizes
from raftstorm.harness.checking.recorded_system import record_system
from raftstorm.harness.control_socket.server import ControlServer
from raftstorm.harness.driver.coordinator import LEADER_AFTER_HEAL_S
from raftstorm.harness.driver.recovery.recovery_wait import recovery_terms
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import (
    ServerEnded,
    StartFailed,
)
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.stated_promises import unawaited_nodes
from raftstorm.harness.plugins.backend import Cluster
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.progress import REFRESH_S, Display, refresh_in_background
from raftstorm.harness.provenance.run_description import describe_run
from raftstorm.harness.run.default_disks import has_default_disks
from raftstorm.harness.run.real.deploy import Deployment, deploy_cluster, skipped_faults
from raftstorm.harness.run.real.log_collection import (
    capture_client_log,
    capture_harness_log,
    collect_log_times,
    collect_logs,
    logs_notice,
)
from raftstorm.harness.run.real.node_data import keep_data
from raftstorm.harness.run.real.preparation import Preparation
from raftstorm.harness.run.real.recording import HistoryRecording
from raftstorm.harness.run.real.run_state import RunState
from raftstorm.harness.run.real.servers import Servers
from raftstorm.harness.run.real.tcpdump import PacketCapture
from raftstorm.harness.run.step_loop import StepLoop
from raftstorm.harness.run.testbed import Testbed
from raftstorm.harness.schedules import write_script
from raftstorm.harness.world.real import RealWorld, start_background
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.store import DATA, RunFolder

RECOVERY_WAITS: Final = 8
"""A run, and each of its scenarios, may use up the recovery limit this often."""


class RealTestbed(Testbed):
    """It updates the progress display, and publishes events on the control socket."""

    def __init__(self, plan: Plan, folder: RunFolder, display: Display, control: ControlServer) -> None:
        super().__init__(plan, folder, display)
        self._run = RunState(plan, folder, display, control)
        self._loop = StepLoop(display.echo)
        self._resources = AsyncExitStack()
        self._error: BaseException | None = None
        """What has ended the run before its check."""
        # These exist once the cluster is up.
        self._servers: Servers | None = None
        self._recording: HistoryRecording | None = None
        self._capture: PacketCapture | None = None

    def deploy(self) -> None:
        run = self._run
        self.display.progress.long_waits_s = _long_waits_s(run.plan)
        if run.plan.script is not None:
            run.folder.save_schedule(write_script(run.plan.script))
        described = describe_run(run.plan, run.folder.name)
        run.file.save(**described, system=record_system(run.system), phases=run.phases)
        run.control.cancel_startup = self._loop.cancel
        with self._remembering_error():
            self._loop.run(self._refreshing(self._deploy()))

    def drive(self) -> None:
        assert self._recording is not None
        with self._remembering_error():
            self._loop.run(self._refreshing(self._recording.record()), self._stop)

    def collect(self) -> None:
        self._run.control.cancel_startup = None
        if self._servers is not None:
            with self._remembering_error():
                self._loop.clean_up(self._refreshing(self._collect(self._servers)))

    def check(self) -> dict[str, Any]:
        self._run.control.enter_phase("judging")
        return self._check_stored(self._run.file.content)

    def keep_data(self) -> None:
        from raftstorm.results.views.report.page import render  # slow to import

        assert self._servers is not None
        with suppress(StoreError):
            self._loop.clean_up(self._refreshing(self._copy_data(self._servers.cluster)))
            with refresh_in_background(self.display):
                render(self.folder.path)

    def tear_down(self) -> None:
        """The deployment sees the error that has ended the run, and may explain it or replace it."""
        error, self._error = self._error, None
        try:
            self._loop.clean_up(self._refreshing(self._release(error)))
        except BaseException as replacement:
            if error is not None:
                self._record_error(replacement)
            raise
        if error is not None:
            self._record_error(error)

    def close(self) -> None:
        with closing(self._loop):
            self.tear_down()

    @property
    def disk_problem(self) -> str | None:
        return self._recording.refusal_by_default_disk if self._recording else None

    # Deploying

    async def _deploy(self) -> None:
        run = self._run
        self._resources.enter_context(capture_harness_log(run.folder))
        self._resources.enter_context(capture_client_log(run.folder.path))
        name = run.plan.cluster_name or run.folder.name
        deployment = Deployment(run.plan, name, run.display, run.phase, run.folder)
        deployment.may_drop_disks = has_default_disks(run.plan)
        cluster = await self._resources.enter_async_context(deploy_cluster(deployment, run.system))
        assert run.plan.experiment.seed is not None
        world = RealWorld(run.plan.experiment.seed, cluster.nodes[0].direct_routes)
        run.clock = world.now
        self._record_deployment(deployment, cluster, world)

        status_file = self._resources.enter_context(run.folder.status_path.open("ab", buffering=0))
        if run.plan.experiment.tcpdump:
            self._capture = PacketCapture(cluster.nodes)
            with run.phase("keeping traffic"):
                await self._capture.start()
        monitor = self._create_monitor(world, cluster, status_file)
        self._servers = Servers(run, world, cluster, monitor, deployment)
        preparation = Preparation(run, self._servers)
        self._recording = HistoryRecording(run, self._servers, preparation)
        monitor.start()
        await preparation.run()

    def _record_deployment(self, deployment: Deployment, cluster: Cluster, world: RealWorld) -> None:
        run = self._run
        run.file.save(left_out=self._left_out(deployment))
        guessed = run.plan.topology.client_nodes
        run.plan = deployment.plan  # deploying may have corrected the topology
        run.file.save(
            options=run.plan.experiment.stored_options(),
            topology=msgspec.to_builtins(list(run.plan.topology)),
            nodes=[_node_metadata(node) for node in cluster.nodes],
            wall_base_ns=world.wall_base_ns,
            mono_base_ns=world.mono_base_ns,
            engine=cluster.engine,
            clients_moved_from=[name for name in guessed if name in run.plan.topology.supporting_nodes],
            omitted_faults=skipped_faults(run.plan),
        )
        run.file.save_images(run.plan, cluster.images())

    def _left_out(self, deployment: Deployment) -> dict[str, str]:
        """A corrected plan would give only its `--services` as the reason."""
        others, correction = deployment.plan.backend.other_services(), deployment.correction
        reasons = {**others, **self._run.plan.backend.other_services(), **(correction.outsiders if correction else {})}
        tested = (*deployment.plan.topology.sidecars, traits(self._run.system).client_service)
        return {name: reasons[name] for name in others if name not in tested}

    def _create_monitor(self, world: RealWorld, cluster: Cluster, status_file: BinaryIO) -> Monitor:
        def write(status: bytes) -> None:
            with suppress(OSError):  # only the report needs this file, so keep polling
                status_file.write(mask(status))

        plan = self._run.plan
        monitor = Monitor(
            world, self._run.system, cluster.nodes, write, wall_base_ns=world.wall_base_ns, topology=plan.topology
        )
        unawaited = unawaited_nodes(plan)
        if len(unawaited) < len(cluster.nodes):  # the cluster must still form
            monitor.unawaited = unawaited
        self.display.progress.leader = lambda: _describe_leader(monitor)
        return monitor

    # Throughout

    async def _refreshing(self, work: Coroutine[Any, Any, None]) -> None:
        refresher = start_background(self._refresh(), name="progress")
        try:
            await work
        finally:
            refresher.cancel()
            self.display.refresh()

    async def _refresh(self) -> None:
        while True:
            self.display.refresh()
            if self.display.progress.is_out_of_time and self._recording is not None:
                self._recording.end_load()
            await asyncio.sleep(REFRESH_S)

    def _stop(self) -> bool:
        """Returns False if nothing has been recorded that would be worth checking."""
        if self._recording is None or not self._recording.has_begun:
            return False
        self._recording.stop()
        return True

    @contextmanager
    def _remembering_error(self) -> Iterator[None]:
        try:
            yield
        except BaseException as error:
            self._error = error
            raise

    def _record_error(self, error: BaseException) -> None:
        message = plugins.describe(error) if plugins.raised_by_plugin(error) else str(error)
        self._run.file.save(trouble=mask(message, foreign=True) or type(error).__name__)
        has_begun = self._recording is not None and self._recording.has_begun
        if isinstance(error, StartFailed | ServerEnded) and not has_begun:
            failure = error if isinstance(error, StartFailed) else StartFailed(str(error))
            self._run.file.save_start_failure(self._run.plan, failure)
        if notice := logs_notice(self.folder):
            self.display.echo(notice)
            error.add_note(notice)

    # Collecting, and tearing down

    async def _collect(self, servers: Servers) -> None:
        run, cluster = self._run, servers.cluster
        servers.monitor.stop()
        with run.phase("collecting logs"):
            files = await collect_logs(cluster, run.system, run.folder)
            if self._capture is not None:
                downloads = [self._capture.collect(node, run.folder.node_folder(node.name)) for node in cluster.nodes]
                await asyncio.gather(*downloads)
            if log_times := await collect_log_times(cluster, servers.world.wall_base_ns):
                run.file.save(log_arrivals=log_times)
        run.file.save(exits=msgspec.to_builtins(servers.watcher.exits))
        evidence = file_sizes(run.folder, [HISTORY, *files])
        run.file.save(phases=run.phases, run_seconds=servers.world.now() / 1e9, evidence=evidence)
        if self._recording is not None and self._error is None:
            await self._recording.take_last_stacks()

    async def _copy_data(self, cluster: Cluster) -> None:
        self.display.progress.begin("copying data")
        data = {node.name: await keep_data(cluster, node, self.folder) for node in cluster.nodes}
        self._run.file.save(data=data)
        if any(each["files"] for each in data.values()):
            self._run.echo_detail(f"the servers' files are in {self.folder.node_folder('*') / DATA}")

    async def _release(self, error: BaseException | None) -> None:
        if error is None:
            await self._resources.aclose()
        elif isinstance(error, KeyboardInterrupt):  # inside a task, that would end the event loop
            await self._resources.__aexit__(asyncio.CancelledError, asyncio.CancelledError(), None)
        else:
            await self._resources.__aexit__(type(error), error, error.__traceback__)


def _long_waits_s(plan: Plan) -> float:
    """A pool must not take a run to hang while it waits for the limit that would show an outage."""
    excess_s = max(0.0, recovery_terms(plan, LEADER_AFTER_HEAL_S).limit_s - LEADER_AFTER_HEAL_S)
    return RECOVERY_WAITS * excess_s * (1 + len(plan.experiment.scenario))


def _node_metadata(node: Node) -> dict[str, Any]:
    return {"name": node.name, "host": node.host, "port": node.port, "peer_address": node.peer_address}


def _describe_leader(monitor: Monitor) -> str:
    leadership = monitor.leadership
    if leadership.leaderless:
        return ""
    if groups := leadership.groups().values():
        return f"in {sum(bool(group.leaders) for group in groups)} of {len(groups)} groups"
    if len(leaders := leadership.leaders()) > 1:
        return " and ".join(leaders)
    leader = monitor.leader()
    if leader is None:
        return "none seen"
    return f"{leader.id}" if leader.term == 0 else f"{leader.id} in term {leader.term}"
