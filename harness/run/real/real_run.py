"""One attempt at a run on real nodes. `_run` shows all of it, and the scopes that it opens follow in their order.

Until the history has begun, an error is raised: the run was not possible. If the run has faulty disks only by default,
an error is `DiskUnusable` until the servers have worked on them.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from typing import Any, BinaryIO, Final

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import plugins
from raftstorm.harness.checking.missing_files import HISTORY, file_sizes
from raftstorm.harness.checking.recorded_system import record_system
from raftstorm.harness.control_socket.server import ControlServer
from raftstorm.harness.driver.coordinator import LEADER_AFTER_HEAL_S
from raftstorm.harness.driver.recovery.recovery_wait import recovery_terms
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import DiskUnusable, ServerEnded, StartFailed
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.stated_promises import unawaited_nodes
from raftstorm.harness.plugins.backend import Cluster
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.provenance.run_description import describe_run
from raftstorm.harness.run.check import check_new_run
from raftstorm.harness.run.interrupts import interrupt_count
from raftstorm.harness.run.progress import REFRESH_S, Display, refresh_in_background
from raftstorm.harness.run.real import node_data
from raftstorm.harness.run.real.deploy import deploy
from raftstorm.harness.run.real.log_collection import (
    capture_client_log,
    capture_harness_log,
    collect_log_times,
    collect_logs,
    logs_notice,
)
from raftstorm.harness.run.real.preparation import Preparation
from raftstorm.harness.run.real.recording import HistoryRecording
from raftstorm.harness.run.real.run_state import RunState
from raftstorm.harness.run.real.servers import Servers
from raftstorm.harness.run.real.tcpdump import PacketCapture
from raftstorm.harness.run.resolution import skipped_faults
from raftstorm.harness.schedules import write_script
from raftstorm.harness.world.real import RealWorld, start_background
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.store import DATA, RunFolder

RECOVERY_WAITS: Final = 8
"""A run, and each of its scenarios, may use up the recovery limit this often."""


def run_on_real_nodes(
    plan: Plan, folder: RunFolder, display: Display, control: ControlServer, *, keep_data: bool
) -> dict[str, Any]:
    """Returns the content of verdict.json. Raises RaftstormError, or KeyboardInterrupt if the run is aborted."""
    run = RunState(plan, folder, display, control)
    display.progress.long_waits_s = _long_waits_s(plan)
    if plan.script is not None:
        folder.save_schedule(write_script(plan.script))
    run.file.save(**describe_run(plan, folder.name), system=record_system(run.system), phases=run.phases)
    control.cancel_startup = run.loop.abort
    with _storing_error(run):
        verdict = run.loop.run(_run(run, keep_data=keep_data))
    if run.disk_refusal and verdict["verdict"] != Verdict.INVALID and not interrupt_count():
        raise DiskUnusable(run.disk_refusal)
    return verdict


async def _run(run: RunState, *, keep_data: bool) -> dict[str, Any]:
    async with _deploy(run) as cluster:  # starts the servers, and in the end removes them
        async with _watch(run, cluster) as servers:  # polls them, and in the end collects their logs
            preparation = Preparation(run, servers)
            await preparation.run()  # waits until they serve
            recording = HistoryRecording(run, servers, preparation)
            await recording.record()  # applies load and faults, heals, and reads everything
        await recording.take_last_stacks()
        if keep_data:  # the verdict decides whether the servers' files are needed
            verdict = await _check(run)
            if verdict["verdict"] == Verdict.INVALID:
                await _keep_data(run, cluster)
            return verdict
    return await _check(run)  # the next cluster can start meanwhile


@contextmanager
def _storing_error(run: RunState) -> Iterator[None]:
    """Stores what has ended the run, as the deployment has explained it. An error in the check is not the run's."""
    try:
        yield
    except BaseException as error:
        if not run.is_recorded:
            _store_error(run, error)
        raise


def _store_error(run: RunState, error: BaseException) -> None:
    message = plugins.describe(error) if plugins.raised_by_plugin(error) else str(error)
    run.file.save(trouble=mask(message, foreign=True) or type(error).__name__)
    if isinstance(error, StartFailed | ServerEnded) and not run.has_begun:
        failure = error if isinstance(error, StartFailed) else StartFailed(str(error))
        run.file.save_start_failure(run.plan, failure)
    if notice := logs_notice(run.folder):
        run.display.echo(notice)
        error.add_note(notice)


# The cluster


@asynccontextmanager
async def _deploy(run: RunState) -> AsyncIterator[Cluster]:
    """For the lifetime of the cluster, the display is refreshed, and the harness and the clients log to files."""
    with (
        _refreshing(run.display),
        capture_harness_log(run.folder),
        capture_client_log(run.folder.path),
        ExitStack() as teardown,
    ):
        async with deploy(run.deployment) as cluster:
            run.plan = run.deployment.plan
            try:
                yield cluster
            finally:
                teardown.enter_context(run.loop.cleaning_up())


@contextmanager
def _refreshing(display: Display) -> Iterator[None]:
    async def refresh() -> None:
        while True:
            display.refresh()
            await asyncio.sleep(REFRESH_S)

    refresher = start_background(refresh(), name="progress")
    try:
        yield
    finally:
        refresher.cancel()
        display.refresh()


# Its servers


@asynccontextmanager
async def _watch(run: RunState, cluster: Cluster) -> AsyncIterator[Servers]:
    """The run's time begins on entry. The logs are collected however the block ends."""
    assert run.plan.experiment.seed is not None
    world = RealWorld(run.plan.experiment.seed, cluster.nodes[0].direct_routes)
    run.clock = world.now
    _store_deployment(run, cluster, world)
    capture = None
    if run.plan.experiment.tcpdump:
        capture = PacketCapture(cluster.nodes)
        with run.phase("keeping traffic"):
            await capture.start()
    with run.folder.status_path.open("ab", buffering=0) as status_file:
        servers = Servers(run, world, cluster, _create_monitor(run, world, cluster, status_file))
        servers.monitor.start()
        try:
            yield servers
        finally:
            run.control.cancel_startup = None
            servers.monitor.stop()
            with run.loop.cleaning_up():
                await _collect_logs(run, servers, capture)
    run.is_recorded = True
    run.deployment.may_drop_disks = False


def _store_deployment(run: RunState, cluster: Cluster, world: RealWorld) -> None:
    plan, correction = run.plan, run.plan.facts.correction
    guessed = correction.guessed if correction else plan.topology
    run.file.save(
        left_out=_left_out(plan),
        options=plan.experiment.stored_options(),
        topology=msgspec.to_builtins(list(plan.topology)),
        nodes=[_node_metadata(node) for node in cluster.nodes],
        wall_base_ns=world.wall_base_ns,
        mono_base_ns=world.mono_base_ns,
        engine=cluster.engine,
        clients_moved_from=[name for name in guessed.client_nodes if name in plan.topology.supporting_nodes],
        omitted_faults=skipped_faults(plan),
    )
    run.file.save_images(plan, cluster.images())


def _left_out(plan: Plan) -> dict[str, str]:
    """Returns the services that the run does not test, with the reasons."""
    others = plan.backend.other_services()
    reasons = dict(others)
    if plan.facts.correction is not None:  # its backend would give only its `--services` as the reason
        reasons |= plan.facts.correction.left_out
    tested = (*plan.topology.sidecars, traits(plan.system).client_service)
    return {name: reasons[name] for name in others if name not in tested}


def _create_monitor(run: RunState, world: RealWorld, cluster: Cluster, status_file: BinaryIO) -> Monitor:
    def write(status: bytes) -> None:
        with suppress(OSError):  # only the report needs this file, so keep polling
            status_file.write(mask(status))

    plan = run.plan
    monitor = Monitor(world, run.system, cluster.nodes, write, wall_base_ns=world.wall_base_ns, topology=plan.topology)
    unawaited = unawaited_nodes(plan)
    if len(unawaited) < len(cluster.nodes):  # the cluster must still form
        monitor.unawaited = unawaited
    run.display.progress.leader = lambda: _describe_leader(monitor)
    return monitor


async def _collect_logs(run: RunState, servers: Servers, capture: PacketCapture | None) -> None:
    cluster = servers.cluster
    run.display.refresh()  # a display of lines would otherwise miss the last phase, if that was short
    with run.phase("collecting logs"):
        run.display.refresh()
        files = await collect_logs(cluster, run.system, run.folder)
        if capture is not None:
            downloads = [capture.collect(node, run.folder.node_folder(node.name)) for node in cluster.nodes]
            await asyncio.gather(*downloads)
        if log_times := await collect_log_times(cluster, servers.world.wall_base_ns):
            run.file.save(log_arrivals=log_times)
    run.file.save(exits=msgspec.to_builtins(servers.watcher.exits))
    evidence = file_sizes(run.folder, [HISTORY, *files])
    run.file.save(phases=run.phases, run_seconds=servers.world.now() / 1e9, evidence=evidence)


# The verdict


async def _check(run: RunState) -> dict[str, Any]:
    """A user's checker may call `asyncio.run`. Nothing is left to do on the run's own event loop meanwhile."""
    run.control.enter_phase("judging")
    return await run.loop.call_outside(lambda: check_new_run(run.folder, run.display, run.file.content))


async def _keep_data(run: RunState, cluster: Cluster) -> None:
    """Copies the servers' files into the run directory, and adds them to the report."""
    from raftstorm.results.views.report.page import render  # slow to import

    with suppress(StoreError):
        with run.loop.cleaning_up():
            run.display.progress.begin("copying data")
            run.display.refresh()
            data = {node.name: await node_data.keep_data(cluster, node, run.folder) for node in cluster.nodes}
        run.file.save(data=data)
        if any(each["files"] for each in data.values()):
            run.echo_detail(f"the servers' files are in {run.folder.node_folder('*') / DATA}")
        with refresh_in_background(run.display):
            render(run.folder.path)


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
    leaders = leadership.leaders()
    if len(leaders) > 1:
        return " and ".join(leaders)
    leader = monitor.leader()
    if leader is None:
        return "none seen"
    return f"{leader.id}" if leader.term == 0 else f"{leader.id} in term {leader.term}"
