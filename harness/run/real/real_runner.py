"""Executes one run on real nodes and records it in a run directory. `Runner.record` takes these steps:

1. Deploy the cluster.
2. Wait until it serves. Up to here, an error is raised: the run was not possible.
3. Record the history, while the `Coordinator` applies load and faults. A harness error is now stored as `trouble` in
   run.json; the run is still checked, but cannot be valid. A server's crash ends the main phase early. Its second crash
   ends the run as `trouble`, with the node in `crash_loop` to show that the harness was not at fault. So does a
   violation of Raft's invariants, with its id in `violated`.
4. Collect logs and traces, even after an error. The cluster is then torn down, unless the caller first wants the
   verdict, to keep the data of a failed run.

If the run has faulty disks only by default, an error is `DiskUnusable` until the servers have worked on them.

*Steering* is the control of a run with `raftstorm do`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, BinaryIO, Final

import msgspec

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.cluster.progress import is_update
from raftstorm.checkers.coverage.fault_coverage import coverage, impossible_faults
from raftstorm.checkers.events import NEMESIS, Event
from raftstorm.checkers.faults.effects import CRASHES, Effect
from raftstorm.checkers.faults.outcomes import Obstacle
from raftstorm.checkers.history import History
from raftstorm.checkers.limits import Limit, with_nodes
from raftstorm.checkers.promises import NO_CRASHES, RAFT_INVARIANTS, RECOVERY, is_promised
from raftstorm.checkers.raft.catalog import invariant_title
from raftstorm.checkers.raft.polled_invariants import PROGRESS_RULES, PolledInvariants
from raftstorm.checkers.servers.node_logs import NodeLogs
from raftstorm.checkers.servers.server_exits import ServerExit
from raftstorm.harness import plugins
from raftstorm.harness.backends.uncancellable_tasks import gather_all
from raftstorm.harness.checking.missing_files import HISTORY, file_sizes
from raftstorm.harness.checking.online_checker_process import run_online_checker
from raftstorm.harness.checking.recorded_system import record_system
from raftstorm.harness.control_socket.server import ControlServer, wait_until_idle
from raftstorm.harness.driver.coordinator import Coordinator
from raftstorm.harness.driver.load.form_trials import FormTrials
from raftstorm.harness.driver.load.turns import has_turns, require_playable
from raftstorm.harness.driver.main_phase import ViolationFound
from raftstorm.harness.driver.parts import Environment
from raftstorm.harness.driver.readiness import wait_leader
from raftstorm.harness.driver.real_steps import RealSteps
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.driver.recovery.final_restart import RestartFailed
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import (
    CannotRun,
    ControlError,
    DiskUnusable,
    HealFailed,
    RaftstormError,
    ServerEnded,
    StartFailed,
)
from raftstorm.harness.fault_sources import create_fault_source
from raftstorm.harness.nemesis.commands import kinds_for
from raftstorm.harness.nemesis.power import FAULT as POWER
from raftstorm.harness.nemesis.variant_subset import restrict_variants
from raftstorm.harness.options.clock_drift import verify_drift
from raftstorm.harness.options.plan import Plan, supported_variants
from raftstorm.harness.options.stated_promises import unawaited_nodes, withdrawals
from raftstorm.harness.plugins.backend import Cluster
from raftstorm.harness.plugins.fault import any_declares
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import ReportsVersion, System, traits
from raftstorm.harness.progress import REFRESH_S, Display, Progress
from raftstorm.harness.provenance.run_description import describe_run, with_images
from raftstorm.harness.run.default_disks import has_default_disks, without_faulty_disks
from raftstorm.harness.run.real.accidents import AccidentDetector
from raftstorm.harness.run.real.client_paths import client_paths
from raftstorm.harness.run.real.deploy import Deployment, deploy_cluster, skipped_faults
from raftstorm.harness.run.real.exit_watcher import ExitWatcher
from raftstorm.harness.run.real.log_collection import (
    capture_client_log,
    capture_harness_log,
    collect_log_times,
    collect_logs,
    logs_notice,
)
from raftstorm.harness.run.real.node_data import keep_data
from raftstorm.harness.run.real.settings_reader import SettingsReader
from raftstorm.harness.run.real.setup_record import describe_setup
from raftstorm.harness.run.real.stacks import StackCapture
from raftstorm.harness.run.real.startup import complete_startup, require_formed, startup_timeout_s
from raftstorm.harness.run.real.tcpdump import PacketCapture
from raftstorm.harness.run.real.wake_up import WakeUp
from raftstorm.harness.schedules import write_script
from raftstorm.harness.shell.disk_faults import sync_command
from raftstorm.harness.shell.node_status import idle_worker_advice
from raftstorm.harness.shell.reachability_probe import peer_host_and_port
from raftstorm.harness.shell.server import LOG, run_checked, start_node
from raftstorm.harness.shell.sockets import read_sockets
from raftstorm.harness.steering.controller import Controller
from raftstorm.harness.steering.fault_source import steer
from raftstorm.harness.world.real import RealWorld, start_background
from raftstorm.results.analysis.expected_patterns import may_be_expected
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.analysis.triggers import RESTART
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.store import DATA, STACKS, RunFolder, make_folder, write_atomically

log = logging.getLogger("raftstorm")

INTERRUPT_GRACE_S: Final = 5.0
"""How long a run that is interrupted after its main phase may take to finish by itself."""
MIN_MAIN_NS: Final = 5_000_000_000
"""A search that is out of time still leaves a run this much of its main phase."""
LONG_RUN_S: Final = 300.0
"""A run of this length is checked while it is recorded, as a live run is."""
MAX_CLIENT_ERRORS: Final = 1000
"""This many different ones are searched for a call that the faulty disk has refused."""
CONNECTION_SAMPLES_S: Final = (0.5, 4.0, 15.0)
"""The pause before each look at the nodes' open connections."""


class _RunFile:
    """run.json, which is written again whenever a field is added."""

    def __init__(self, folder: RunFolder) -> None:
        self._folder = folder
        self.content: dict[str, Any] = {}

    def save(self, **fields: Any) -> None:
        """Updates run.json. Only the first write raises StoreError: a full disk must not abort the run later."""
        is_first_write = not self.content
        self.content |= fields
        try:
            self._folder.save_run(self.content)
        except StoreError as error:
            if is_first_write:
                raise
            log.error("%s", error)

    def save_images(self, plan: Plan, images: Mapping[str, Any]) -> None:
        self.save(images=images, tested=with_images(self.content["tested"], plan, images))

    def save_start_failure(self, plan: Plan, error: StartFailed) -> None:
        self.save(start_failure=error.stage, trouble=str(error))
        if error.images:
            self.save_images(plan, error.images)
        for service, text in error.logs.items():
            with suppress(StoreError):
                make_folder(self._folder.node_folder(service))
                write_atomically(self._folder.node_folder(service) / "build.log", text.encode())


@dataclass
class _Servers:
    """The servers of a deployed cluster: reads their logs, watches their exits, and handles their crashes."""

    plan: Plan
    system: System
    world: RealWorld
    cluster: Cluster
    monitor: Monitor
    run_file: _RunFile
    echo: Callable[[str], None]
    control: ControlServer
    deployment: Deployment

    def __post_init__(self) -> None:
        self._nodes = {node.name: node for node in self.cluster.nodes}
        self._crashed: set[str] = set()
        self._has_failed_start = False
        self.nemesis: list[Event] = []
        self.client_errors: set[str] = set()
        self._has_written = False
        self._has_crashed_early = False
        """True after a crash before the first write."""
        self.accidents = AccidentDetector(self.cluster, self.world.now, faulty_disks=self.plan.faulty_disks)
        """Its checks raise if one of the harness's own helpers has failed, so that no server gets the blame."""
        self.watcher = ExitWatcher(
            self.world,
            self.system,
            self.cluster.nodes,
            self.monitor,
            self._count_failures,
            self.accidents,
            faulty_disks=self.plan.faulty_disks,
        )
        self.watcher.read_log = self.read_log
        self.settings = SettingsReader(self.world, self.system, self.cluster.nodes, self.monitor)

    def observe(self, event: Event) -> None:
        if event.process == NEMESIS:
            self.nemesis.append(event)
        elif event.error and len(self.client_errors) < MAX_CLIENT_ERRORS:
            self.client_errors.add(event.error)
        self._has_written = self._has_written or is_update(event)

    def on_probed(self, problem: str | None) -> None:
        """Raises DiskUnusable if the servers do not work on disks that the run can do without."""
        if problem and self._has_crashed_early:  # `on_crash` decides
            return
        if problem and self.deployment.may_drop_disks:
            raise DiskUnusable(problem)
        self.deployment.may_drop_disks = False

    def has_crashed(self) -> bool:
        return bool(self._crashed) or self._has_failed_start

    async def read_log(self, name: str) -> str | None:
        """Returns the log of a node or a sidecar so far, or None if it cannot be read."""
        try:
            output = (await self.cluster.container_logs()).get(name)
            if output is None:
                node = self._nodes[name]
                output = await node.control.read_file(self.system.log_files(node)[LOG])
        except (CannotRun, KeyError):
            return None
        return output.decode(errors="replace")

    async def _count_failures(self, node: Node, nemesis: Sequence[Event]) -> int:
        """Returns how many anomalies the system's log checker finds on a node, and will still find after the run."""
        checker = next((each for each in self.system.checkers() if each.name == NodeLogs.name), None)
        if checker is None:
            return 0
        is_lenient = isinstance(checker, NodeLogs) and not checker.strict
        if is_lenient and any_declares(self.plan.kinds.values(), Effect.LOSES_UNSYNCED_DATA):
            return 0  # a later power failure may yet excuse what the log has now
        if (output := await self.read_log(node.name)) is None:
            return 0
        recording = Recording(History(nemesis), logs={node.name: output})
        return len((await asyncio.to_thread(checker.check, recording, Budget())).anomalies)

    def on_failed_restart(self, description: str, exited: ServerExit, end_main_phase: Callable[[], None]) -> None:
        text = f"{description} (a restart failed, and will be tried again)"
        self.echo(f"server exited {text}")
        self.control.publish({"event": "crash", "at_s": round(exited.time / 1e9, 3), "text": text})
        if is_promised(withdrawals(self.plan), NO_CRASHES, exited.node):
            self._has_failed_start = True
            end_main_phase()

    async def on_crash(self, crash: ServerExit, end_main_phase: Callable[[], None]) -> None:
        """Reports a crash, and restarts the server once, so that the final reads can show what it has lost."""
        await self.accidents.check()
        if self.plan.faulty_disks:
            await self.accidents.check_unsupported_calls(crash, await self.read_log(crash.node) or "")
        text = await self.watcher.describe(crash)
        may_be_disk = self.deployment.may_drop_disks and not self._has_written
        if may_be_disk and self._has_crashed_early:  # a disk that lacks something makes a server crash every time
            raise DiskUnusable(f"A server again crashed before its first write, {text}")
        self._has_crashed_early |= may_be_disk
        log.error("%s", text)
        self.echo(f"server crashed {text}")
        self.control.publish({"event": "crash", "at_s": round(crash.time / 1e9, 3), "text": text})
        self.run_file.save(exits=msgspec.to_builtins(self.watcher.exits))
        if not is_promised(withdrawals(self.plan), NO_CRASHES, crash.node):
            with suppress(ServerEnded):  # that is its next crash
                await self._restart(crash.node)
            return
        if crash.node in self._crashed:
            self.run_file.save(crash_loop=crash.node)
            raise CannotRun(f"The run ended early, because {crash.node} keeps crashing.")
        self._crashed.add(crash.node)
        if not may_be_disk:  # otherwise only further writes can tell
            end_main_phase()
        await self._restart(crash.node)

    async def _restart(self, name: str) -> None:
        if not self.watcher.is_held(name):  # otherwise an active fault starts it when it heals
            await start_node(self.system, self._nodes[name])


class Runner:
    """Records one run, while updating the progress display and publishing events on the control socket."""

    def __init__(
        self, plan: Plan, folder: RunFolder, progress: Progress, display: Display, control: ControlServer
    ) -> None:
        assert plan.experiment.seed is not None
        self._plan = plan
        self._seed: int = plan.experiment.seed
        self._system = plan.system
        self._folder = folder
        self._progress = progress
        self._display = display
        self._control = control
        self._run_file = _RunFile(folder)
        self.run = self._run_file.content
        """The content of run.json, available even if the file could not be written."""
        self._phases: list[dict[str, Any]] = []
        self._clock: Callable[[], int] = lambda: 0  # the run's time begins when the cluster is up
        self._coordinator: Coordinator | None = None
        self._steering: Controller | None = None
        self._cutoff: asyncio.Timeout | None = None
        """A timeout around the running coordinator. It has no deadline until `stop` gives it one."""
        self.stopped = False
        """Whether `stop` was called."""
        self.teardown: AsyncExitStack | None = None
        """If the caller sets this, a recorded run leaves its cluster up until this is closed."""
        self._cluster: Cluster | None = None
        self._forms: FormTrials | None = None
        self._stacks: StackCapture | None = None
        """None once they have been taken."""
        self._failed_to_recover = False
        self.refusal_by_default_disk: str | None = None
        """Set if a server has failed over a call that its disk lacks, and the run can be repeated without that disk."""

    def stop(self) -> None:
        """Ends the main phase gracefully. Healing, final reads and log collection still follow.

        In a later phase, it cuts the run short, and what has been recorded is checked."""
        self.stopped = True
        if self._coordinator is not None:
            self._coordinator.main.stop()
        if self._cutoff is not None and self._phases[-1]["name"] != "main":
            self._cutoff.reschedule(asyncio.get_running_loop().time() + INTERRUPT_GRACE_S)

    @property
    def recording(self) -> bool:
        """True once the history may contain something worth checking."""
        return self._coordinator is not None

    @contextmanager
    def _phase(self, name: str, seconds: float | None = None) -> Iterator[None]:
        log.info("phase: %s", phase_label(name))
        self._progress.begin(name, seconds)
        command_handler = None
        if name == "main":
            self._control.cancel_startup = None
            if self._steering is not None:
                command_handler = self._steering.execute
        phase = {"name": name, "begin": self._clock()}
        self._phases.append(phase)
        self._control.set_handler(command_handler)
        self._control.enter_phase(name)  # a script sends its first command as soon as it sees this
        try:
            yield
        finally:
            self._control.set_handler(None)
            phase["end"] = self._clock()

    def _echo_detail(self, text: str) -> None:
        if self._progress.notices is None:
            self._display.echo(text)

    # Step 1: deploy.

    async def record(self) -> None:
        """Executes the run. Raises RaftstormError if it could not start."""
        if self._plan.script is not None:
            self._folder.save_schedule(write_script(self._plan.script))
        described = describe_run(self._plan, self._folder.name)
        self._run_file.save(**described, system=record_system(self._system), phases=self._phases)
        refresher = start_background(self._refresh(), name="progress")
        if (task := asyncio.current_task()) is not None:
            self._control.cancel_startup = partial(task.get_loop().call_soon_threadsafe, task.cancel)
        try:
            async with AsyncExitStack() as stack:
                stack.enter_context(capture_harness_log(self._folder))
                stack.enter_context(capture_client_log(self._folder.path))
                await self._deploy_and_run(stack)
                if self.teardown is not None:
                    self.teardown.push_async_exit(stack.pop_all())
        except BaseException as error:
            message = plugins.describe(error) if plugins.raised_by_plugin(error) else str(error)
            self._run_file.save(trouble=mask(message, foreign=True) or type(error).__name__)
            if isinstance(error, StartFailed | ServerEnded) and not self.recording:
                failure = error if isinstance(error, StartFailed) else StartFailed(str(error))
                self._run_file.save_start_failure(self._plan, failure)
            if notice := logs_notice(self._folder):
                self._display.echo(notice)
                error.add_note(notice)
            raise
        finally:
            self._control.cancel_startup = None
            refresher.cancel()
            self._display.refresh()

    async def _refresh(self) -> None:
        while True:
            self._display.refresh()
            if self._progress.is_out_of_time and self._coordinator is not None:
                phase = self._phases[-1]
                if phase["name"] == "main" and self._clock() - phase["begin"] > MIN_MAIN_NS:
                    self._coordinator.parts.interpreter.stop()
            await asyncio.sleep(REFRESH_S)

    async def _deploy_and_run(self, stack: AsyncExitStack) -> None:
        name = self._plan.cluster_name or self._folder.name
        deployment = Deployment(self._plan, name, self._display, self._progress, self._phase, self._folder)
        deployment.may_drop_disks = has_default_disks(self._plan)
        cluster = self._cluster = await stack.enter_async_context(deploy_cluster(deployment, self._system))
        world = RealWorld(self._seed, cluster.nodes[0].direct_routes)
        self._clock = world.now
        self._run_file.save(left_out=self._left_out(deployment))
        guessed, self._plan = (
            self._plan.topology.client_nodes,
            deployment.plan,
        )  # deploying may have corrected the topology
        self._run_file.save(
            options=self._plan.experiment.stored_options(),
            topology=msgspec.to_builtins(list(self._plan.topology)),
            nodes=[_node_metadata(node) for node in cluster.nodes],
            wall_base_ns=world.wall_base_ns,
            mono_base_ns=world.mono_base_ns,
            engine=cluster.engine,
            clients_moved_from=[name for name in guessed if name in self._plan.topology.supporting_nodes],
            omitted_faults=skipped_faults(self._plan),
        )
        self._run_file.save_images(self._plan, cluster.images())
        with self._folder.status_path.open("ab", buffering=0) as status_file:
            await self._run_on_cluster(world, cluster, deployment, status_file)

    def _left_out(self, deployment: Deployment) -> dict[str, str]:
        """A corrected plan would give only its `--services` as the reason."""
        others, correction = deployment.plan.backend.other_services(), deployment.correction
        reasons = {**others, **self._plan.backend.other_services(), **(correction.outsiders if correction else {})}
        tested = (*deployment.plan.topology.sidecars, traits(self._system).client_service)
        return {name: reasons[name] for name in others if name not in tested}

    async def _run_on_cluster(
        self, world: RealWorld, cluster: Cluster, deployment: Deployment, status_file: BinaryIO
    ) -> None:
        """Performs steps 2 to 4."""
        capture = PacketCapture(cluster.nodes) if self._plan.experiment.tcpdump else None
        if capture is not None:
            with self._phase("keeping traffic"):
                await capture.start()
        monitor = self._create_monitor(world, cluster, status_file)
        if len(unawaited := unawaited_nodes(self._plan)) < len(cluster.nodes):  # the cluster must still form
            monitor.unawaited = unawaited
        self._progress.leader = lambda: _describe_leader(monitor)
        servers = _Servers(
            self._plan,
            self._system,
            world,
            cluster,
            monitor,
            self._run_file,
            self._echo_detail,
            self._control,
            deployment,
        )
        self._stacks = StackCapture(cluster.nodes, self._folder, servers.read_log)
        monitor.start()
        try:
            await self._start_up(world, cluster, monitor, servers.watcher)
            if is_promised(withdrawals(self._plan), RAFT_INVARIANTS):
                monitor.watch_raft()
            await self._record_version(world, cluster)
            announced = await self._announce_limits(servers.settings)
            await self._find_forms(world, cluster)
            self._run_file.save(setup=await describe_setup(self._plan, cluster, self._folder))
            await self._record_history(world, cluster, servers)
            await self._record_limits(servers.settings, announced)
        finally:
            monitor.stop()
            await self._collect_evidence(world, cluster, servers.watcher, capture)
        if self._is_stuck():
            await self._take_stacks(may_end_servers=not self._plan.experiment.keep)

    def _create_monitor(self, world: RealWorld, cluster: Cluster, status_file: BinaryIO) -> Monitor:
        def write(status: bytes) -> None:
            with suppress(OSError):  # only the report needs this file, so keep polling
                status_file.write(mask(status))

        topology = self._plan.topology
        return Monitor(world, self._system, cluster.nodes, write, wall_base_ns=world.wall_base_ns, topology=topology)

    # Step 2: wait until the cluster serves.

    async def _start_up(self, world: RealWorld, cluster: Cluster, monitor: Monitor, watcher: ExitWatcher) -> None:
        """Raises StartFailed if the cluster does not serve. One whose nodes disagree is tested as it is."""
        timeout_s = startup_timeout_s(self._system)
        clients = [node for node in cluster.nodes if node.name in self._plan.topology.client_nodes]

        def give_up() -> bool:
            if (repeated := traits(self._system).repeated_error) and all(map(repeated, clients)):
                raise StartFailed(f"The cluster does not become ready: {repeated(clients[0])}.", "ready")
            return False

        with self._phase("waiting for a leader", timeout_s):
            async with WakeUp(self._plan, world, cluster.nodes, monitor).unless(monitor.is_ready):
                await watcher.guard_startup(partial(wait_leader, world, monitor, timeout_s, or_until=give_up))
                problem = await complete_startup(world, self._system, cluster, monitor, watcher)
            await self._sync_first_boot(cluster)
        if problem is not None:
            require_formed(cluster, monitor, timeout_s)
            warning = f"the run begins although the cluster is not whole after {timeout_s:g} s: {problem}"
            log.warning("%s", warning)
            self._display.echo(f"warning: {warning}")
            return
        for node in cluster.nodes:
            if advice := await idle_worker_advice(self._system, node):
                self._display.echo(f"warning: {advice}")

    async def _sync_first_boot(self, cluster: Cluster) -> None:
        """Stores the files that a user's `install` and `start` have written, as Linux would long before a power loss.

        A backend does that by itself for the servers that it provides."""
        declared = traits(self._system)
        is_synced_by_backend = self._plan.backend.provides_servers or declared.host_service
        if self._plan.faulty_disks and declared.client and not is_synced_by_backend:
            await gather_all(
                [run_checked(node, "sync the disk", sync_command(node.layout.data)) for node in cluster.nodes]
            )

    async def _record_version(self, world: RealWorld, cluster: Cluster) -> None:
        if isinstance(self._system, ReportsVersion) and self.run["tested"]["version"] is None:
            node = next(node for node in cluster.nodes if node.name in self._plan.topology.client_nodes)
            reported = await self._system.version(world, node, timeout_s=self._plan.experiment.call_timeout)
            self._run_file.save(tested={**self.run["tested"], "version": reported})

    async def _record_limits(self, settings: SettingsReader, announced: Sequence[Limit]) -> None:
        readings = [*settings.before_faults.values()]
        for limit in announced:
            if limit not in with_nodes(readings):
                self._echo_detail(f"this limit had ended before the faults: {mask(limit.text, foreign=True)}")
        if with_nodes(readings):
            with self._recording_errors():
                readings += await settings.read(is_final=True)
            self._run_file.save(settings_readings=msgspec.to_builtins(readings))

    async def _announce_limits(self, settings: SettingsReader) -> list[Limit]:
        await settings.refresh()
        has_crashes = any(any_declares(self._plan.kinds.values(), effect) for effect in CRASHES)
        limits = with_nodes(settings.before_faults.values())
        for limit in limits.values():
            if has_crashes and RECOVERY in limit.promises and RESTART in limit.faults and not limit.nodes:
                self._plan = replace(self._plan, loses_setup=True)
            if not limit.promises or any(is_promised(withdrawals(self._plan), name) for name in limit.promises):
                self._display.echo(f"limit of the servers' settings: {mask(str(limit), foreign=True)}")
        return [*limits]

    async def _find_forms(self, world: RealWorld, cluster: Cluster) -> None:
        if use_forms := traits(self._system).use_forms:
            self._forms = FormTrials(self._plan, world)
            self._plan = await self._forms.find_supported(cluster.nodes, startup_timeout_s(self._system))
            use_forms(world, self._forms.chooser)
            if self._plan.script and has_turns(self._plan.script.operations):
                threads = self._plan.experiment.processes * len(self._plan.workloads)
                require_playable(self._plan.script, self._forms.chooser, threads)
                self._forms.chooser.is_plain = True
                self._run_file.save(operations_in_turn=len(self._plan.script.operations))
            self._save_forms()

    def _save_forms(self) -> None:
        if self._forms is not None and self._forms.coverage.declared:
            self._forms.coverage.tested = sorted(self._forms.chooser.tested)
            coverage = msgspec.to_builtins(self._forms.coverage)
            self._run_file.save(forms=coverage, options=self._plan.experiment.stored_options())

    # Step 3: record the history.

    async def _record_history(self, world: RealWorld, cluster: Cluster, servers: _Servers) -> None:
        with closing(Recorder(self._folder.history_path, world.now)) as recorder:
            recorder.subscribe(self._progress.observe)
            recorder.subscribe(servers.observe)
            recorder.subscribe(servers.watcher.observe)
            recorder.subscribe(servers.monitor.leadership.observe)
            recorder.subscribe(servers.monitor.observe)
            recorder.subscribe(servers.settings.observe)
            cluster_capabilities = cluster.capabilities(world, self._system).without(self._plan.limitations)
            async with client_paths(world, self._plan, cluster.nodes, cluster_capabilities) as (nodes, capabilities):
                environment = Environment(
                    world,
                    self._system,
                    nodes,
                    capabilities,
                    self._forms,
                    exits=lambda: msgspec.to_builtins(servers.watcher.exits),
                    has_crashed=servers.has_crashed,
                    show_activity=self._progress.note,
                    echo=self._echo_detail,
                )
                self._coordinator = self._create_coordinator(environment, servers, recorder)
                await self._run_watching_exits(self._coordinator, servers)

    def _create_coordinator(self, environment: Environment, servers: _Servers, recorder: Recorder) -> Coordinator:
        variants = supported_variants(self._plan.backend, faulty_disks=self._plan.faulty_disks)
        manual_faults = restrict_variants(kinds_for(environment.capabilities), variants)
        coordinator = Coordinator(
            self._plan, environment, servers.monitor, recorder, self._phase, create_fault_source, manual_faults
        )
        self._run_file.save(recovery=msgspec.to_builtins(coordinator.recovery_terms))
        assert isinstance(coordinator.backend_steps, RealSteps)
        coordinator.backend_steps.on_probed = servers.on_probed
        self._steering = steer(coordinator.main)
        self._steering.listen(self._control.publish)
        self._steering.read_log = servers.read_log
        if self.stopped:
            coordinator.main.stop()
        return coordinator

    async def _run_watching_exits(self, coordinator: Coordinator, servers: _Servers) -> None:
        def end_main_phase() -> None:
            if not self._plan.experiment.interactive:
                coordinator.main.end()

        servers.watcher.on_failed_restart = partial(servers.on_failed_restart, end_main_phase=end_main_phase)
        with self._recording_errors():
            work = self._run_coordinator(coordinator, servers)
            await servers.watcher.guard(work, partial(servers.on_crash, end_main_phase=end_main_phase))
        with self._recording_errors():
            await servers.watcher.inspect_all()
            await servers.accidents.check()
            if self._plan.faulty_disks and self._is_stuck():
                await servers.accidents.check_failed_service(servers.read_log, servers.client_errors)
            servers.world.raise_unretrieved()  # the errors of background tasks
        if servers.accidents.accident is not None:
            self._run_file.save(accident=msgspec.to_builtins(servers.accidents.accident))
        if has_default_disks(self._plan):
            self._review_default_disks(servers)

    def _review_default_disks(self, servers: _Servers) -> None:
        """Nobody asked for these disks, so a run must not be unknown only because the servers cannot use them."""
        experiment = self._plan.experiment
        if servers.accidents.refusal and servers.deployment.may_drop_disks:
            raise DiskUnusable(servers.accidents.refusal)
        if not (experiment.interactive or experiment.keep or self._plan.share):  # those cannot begin again
            self.refusal_by_default_disk = servers.accidents.refusal
        if POWER.name in experiment.required_faults and _was_disk_unused(servers.nemesis):
            reason = Obstacle.NOTHING_WRITTEN.text
            kinds = without_faulty_disks(self._plan, reason).experiment.nemesis
            omitted = {**self.run["omitted_faults"], reason: [POWER.name]}
            self._run_file.save(options=self.run["options"] | {"nemesis": kinds}, omitted_faults=omitted)

    @contextmanager
    def _recording_errors(self) -> Iterator[None]:
        try:
            yield
        except DiskUnusable:
            raise
        except RaftstormError as error:
            log.error("%s", error)
            self._append_trouble(str(error))
        except Exception as error:
            culprit = "Error in a plug-in" if plugins.raised_by_plugin(error) else "Internal error in raftstorm"
            log.exception(culprit)
            self._append_trouble(f"{culprit}: {plugins.describe(error)}; harness.log has the traceback.")

    def _append_trouble(self, message: str) -> None:
        message = mask(message, foreign=True)
        if message != self.run.get("trouble"):
            self._display.echo(message)
            self._run_file.save(trouble=f"{self.run.get('trouble', '')} {message}".strip())

    async def _run_coordinator(self, coordinator: Coordinator, servers: _Servers) -> None:
        """Runs the clients and the faults, with measurements in the background."""
        world, cluster, meter = servers.world, servers.cluster, coordinator.parts.meter
        background = [world.spawn(meter.run(world), name="delay")]
        background.append(world.spawn(self._end_at_violation(servers), name="invariants"))
        background.append(world.spawn(servers.settings.watch(), name="settings"))
        if self._plan.backend.provides_servers and self._plan.topology.supporting_nodes:
            background.append(world.spawn(self._watch_connections(world, cluster), name="connections"))
        try:
            await self._verify_drift(world, cluster)
            if self._plan.experiment.interactive and self._steering is not None:
                background.append(world.spawn(self._stop_when_idle(self._steering), name="idle"))
                background.append(world.spawn(run_online_checker(self._folder, self._control.publish), name="checker"))
            elif self._plan.experiment.time_limit >= LONG_RUN_S:
                background.append(world.spawn(run_online_checker(self._folder, self._announce), name="checker"))
            await self._run_until_cutoff(coordinator)
            await self._verify_drift(world, cluster)
        finally:
            for task in background:
                task.cancel()
            self._run_file.save(scheduling_delay=msgspec.to_builtins(meter.delay))
            self._save_results_of(coordinator)

    async def _end_at_violation(self, servers: _Servers) -> None:
        """A violation of Raft's invariants decides the run. It goes on if a user watches, keeps or expects it."""
        if (poller := servers.monitor.raft) is None or self._plan.experiment.scenario:  # scenarios check by themselves
            return
        checker = PolledInvariants(withdrawals(self._plan))
        found = await poller.wait_for_violation(checker, lambda: servers.watcher.exits)
        event = {"event": "contradiction", "at_s": round(found.details["at_ns"] / 1e9, 3), "text": found.text}
        self._announce(event | {"checker": checker.name, "kind": found.kind, "key": None})
        experiment = self._plan.experiment
        failure = Failure(experiment.system, "", checker.name, found.kind, found.details["rule"])
        is_expected = may_be_expected(failure, experiment.expected)
        if self._cutoff is not None and not (experiment.interactive or experiment.keep or is_expected):
            self._run_file.save(violated=found.details["rule"])
            self._cutoff.reschedule(asyncio.get_running_loop().time())

    def _announce(self, event: Mapping[str, Any]) -> None:
        """Reports what the online checker has found, or that it has given up."""
        text = f"anomaly at {event['at_s']:.1f} s: {event['text']}" if "kind" in event else event["text"]
        log.warning("%s", text)
        self._display.echo(text)
        self._control.publish(event)

    async def _watch_connections(self, world: RealWorld, cluster: Cluster) -> None:
        """Records which role connects to which, since a compose file misses the addresses in a service's own code."""
        roles = {node.name: node.role for node in self._plan.topology}
        role_at_address = {peer_host_and_port(node)[0]: roles[node.name] for node in cluster.nodes}
        connections: set[tuple[str, str]] = set()
        for pause_s in CONNECTION_SAMPLES_S:
            await world.sleep(pause_s)
            for node in cluster.nodes:
                with suppress(ControlError):
                    called = {role_at_address.get(host) for host, _ in (await read_sockets(node)).established}
                    connections.update((roles[node.name], role) for role in called if role and role != roles[node.name])
            self._run_file.save(connections=sorted(connections))

    async def _verify_drift(self, world: RealWorld, cluster: Cluster) -> None:
        """Measures the nodes' clock rates. Called before the first operation and after the last."""
        if self._plan.clock_rates:
            with self._phase("reading clocks"):
                self._run_file.save(clock_rates=await verify_drift(world, self._system, cluster.nodes))

    async def _stop_when_idle(self, steering: Controller) -> None:
        """Ends the main phase once no control client has been connected for `--idle-timeout` seconds."""
        timeout_s = self._plan.experiment.idle_timeout
        await wait_until_idle(self._control, timeout_s)
        self._display.echo(f"no control client connected for {timeout_s:g} s: stopping")
        steering.finish()

    async def _run_until_cutoff(self, coordinator: Coordinator) -> None:
        self._cutoff = cutoff = asyncio.timeout(None)
        try:
            async with cutoff:
                await coordinator.run(self._before_final_restart)
        except (StartFailed, HealFailed, RestartFailed):
            self._failed_to_recover = True
            raise
        except ViolationFound as violation:
            self._failed_to_recover = violation.anomaly.details.get("rule") in PROGRESS_RULES
            self._run_file.save(violated=violation.anomaly.details.get("rule", violation.anomaly.kind))
            raise
        except TimeoutError:
            if not cutoff.expired():
                raise
            if rule := self.run.get("violated"):
                raise CannotRun(f'The run ended early, because "{invariant_title(rule)}" was violated.') from None
            phase = phase_label(self._phases[-1]["name"])
            raise CannotRun(f"The run was interrupted in the phase {phase!r}.") from None
        finally:
            self._cutoff = None

    def _save_results_of(self, coordinator: Coordinator) -> None:
        self._run_file.save(steps=msgspec.to_builtins([*coordinator.steps.values()]))
        self._save_forms()
        if coordinator.cold_data is not None:
            self._run_file.save(cold_data=msgspec.to_builtins(coordinator.cold_data.result))
        if coordinator.backend_steps.replica_reads is not None:
            self._run_file.save(replica_reads=msgspec.to_builtins(coordinator.backend_steps.replica_reads))
        as_run = self._plan.experiment
        if (length_s := coordinator.main.extended_to_s or coordinator.main.stopped_after_s) is not None:
            as_run = msgspec.structs.replace(as_run, time_limit=length_s)
        as_run = coordinator.main.source.as_played(as_run)
        if coordinator.main.source.log is not None:
            self._run_file.save(scenarios=msgspec.to_builtins(coordinator.main.source.log))
        if as_run != self._plan.experiment:
            self._run_file.save(options=as_run.stored_options())
        if coordinator.main.manual_requests:
            self._run_file.save(manual_faults=coordinator.main.manual_requests)
        if coordinator.states is not None:
            self._run_file.save(states=msgspec.to_builtins(coordinator.states))
        if coordinator.main.interrupted is not None:
            self._run_file.save(interrupted=msgspec.to_builtins(coordinator.main.interrupted))

    # Step 4: collect logs and traces.

    async def _collect_evidence(
        self, world: RealWorld, cluster: Cluster, watcher: ExitWatcher, capture: PacketCapture | None
    ) -> None:
        with self._phase("collecting logs"):
            files = await collect_logs(cluster, self._system, self._folder)
            if capture is not None:
                downloads = [capture.collect(node, self._folder.node_folder(node.name)) for node in cluster.nodes]
                await asyncio.gather(*downloads)
            if log_times := await collect_log_times(cluster, world.wall_base_ns):
                self._run_file.save(log_arrivals=log_times)
        self._run_file.save(exits=msgspec.to_builtins(watcher.exits))
        evidence = file_sizes(self._folder, [HISTORY, *files])
        self._run_file.save(phases=self._phases, run_seconds=world.now() / 1e9, evidence=evidence)

    def _is_stuck(self) -> bool:
        return self._failed_to_recover or (self._coordinator is not None and self._coordinator.backend_steps.is_stuck)

    async def _before_final_restart(self) -> bool:
        """Takes the stacks that a restart would lose. If that has to wait until the end, the restart is skipped."""
        if self._stacks is not None and self._is_stuck():
            if await self._stacks.would_end_a_server():
                return False
            await self._take_stacks(may_end_servers=False)
        return True

    async def _take_stacks(self, *, may_end_servers: bool) -> None:
        stacks, self._stacks = self._stacks, None
        if stacks is None or self.run.get("accident"):
            return
        if blocked_calls := traits(self._system).blocked_calls:
            self._run_file.save(blocked_calls=blocked_calls())
        await stacks.take(may_end_servers=may_end_servers)
        if any(self._folder.path.glob(f"nodes/*/{STACKS}")):
            self._echo_detail(f"the servers' stacks are in {self._folder.node_folder('*') / STACKS}")

    async def keep_data(self) -> None:
        """Copies the nodes' files. It needs `teardown`."""
        assert self._cluster is not None
        self._progress.begin("copying data")
        data = {node.name: await keep_data(self._cluster, node, self._folder) for node in self._cluster.nodes}
        self._run_file.save(data=data)
        if any(each["files"] for each in data.values()):
            self._echo_detail(f"the servers' files are in {self._folder.node_folder('*') / DATA}")


def _was_disk_unused(nemesis: Sequence[Event]) -> bool:
    """Returns True if no power fault took effect, because a server had written nothing to its faulty disk."""
    has_effect = any(row["effective"] for row in coverage(nemesis, ()) if row["kind"] == POWER.name)
    return not has_effect and any(each.obstacle is Obstacle.NOTHING_WRITTEN for each in impossible_faults(nemesis))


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
