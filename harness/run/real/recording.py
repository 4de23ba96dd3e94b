"""Records the history of a run on real nodes, while the `Coordinator` applies load and faults.

A harness error is now stored as `trouble` in run.json. So is a violation of Raft's invariants that ends the run, with
its id in `violated`. *Steering* is the control of a run with `raftstorm do`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

import msgspec

from raftstorm.checkers.coverage.fault_coverage import coverage, impossible_faults
from raftstorm.checkers.events import LOAD, NOTE, Event
from raftstorm.checkers.faults.outcomes import Obstacle
from raftstorm.checkers.raft.catalog import invariant_title
from raftstorm.checkers.raft.polled_invariants import PROGRESS_RULES, PolledInvariants
from raftstorm.harness.checking.online_checker_process import run_online_checker
from raftstorm.harness.control_socket.server import wait_until_idle
from raftstorm.harness.driver.coordinator import Coordinator
from raftstorm.harness.driver.main_phase import FaultSource, ViolationFound
from raftstorm.harness.driver.parts import Environment
from raftstorm.harness.driver.real_steps import RealSteps
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.driver.recovery.final_restart import RestartFailed
from raftstorm.harness.errors import (
    CannotRun,
    ControlError,
    DiskUnusable,
    HealFailed,
    StartFailed,
)
from raftstorm.harness.nemesis.commands import kinds_for
from raftstorm.harness.nemesis.power import FAULT as POWER
from raftstorm.harness.nemesis.variant_subset import restrict_variants
from raftstorm.harness.options.clock_drift import verify_drift
from raftstorm.harness.options.plan import supported_variants
from raftstorm.harness.options.stated_promises import withdrawals
from raftstorm.harness.plugins.backend import Cluster
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.run.progress import REFRESH_S
from raftstorm.harness.run.real.client_paths import client_paths
from raftstorm.harness.run.real.manual_requests import ManualRequests
from raftstorm.harness.run.real.preparation import Preparation
from raftstorm.harness.run.real.run_state import RunState
from raftstorm.harness.run.real.server_cpu import watch_server_cpu
from raftstorm.harness.run.real.servers import Servers
from raftstorm.harness.run.real.stacks import StackCapture
from raftstorm.harness.run.resolution import resolve
from raftstorm.harness.schedules import write_script
from raftstorm.harness.shell.reachability_probe import peer_host_and_port
from raftstorm.harness.shell.sockets import read_sockets
from raftstorm.harness.steering.controller import Controller
from raftstorm.harness.steering.fault_source import steer
from raftstorm.harness.steering.source_selection import create_fault_source
from raftstorm.harness.world.real import RealWorld
from raftstorm.results.analysis.expected_patterns import may_be_expected
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.store import STACKS

log = logging.getLogger("raftstorm")

INTERRUPT_GRACE_S: Final = 5.0
"""How long a run that is interrupted after its main phase may take to finish by itself."""
MIN_MAIN_NS: Final = 5_000_000_000
"""A search that is out of time still leaves a run this much of its main phase."""
LONG_RUN_S: Final = 300.0
"""A run of this length is checked while it is recorded, as a live run is."""
CONNECTION_SAMPLES_S: Final = (0.5, 4.0, 15.0)
"""The pause before each look at the nodes' open connections."""
EPISODES_HEAD: Final = (
    "The episodes that this run has played. Their times leave out the waits for the cluster.",
    "To play them again, use `raftstorm replay`, which also has the run's workloads and settings.",
)


class HistoryRecording:
    def __init__(self, run: RunState, servers: Servers, preparation: Preparation) -> None:
        self._run = run
        self._servers = servers
        self._preparation = preparation
        self._coordinator: Coordinator | None = None
        self._cutoff: asyncio.Timeout | None = None
        """A timeout around the running coordinator. It has no deadline until `_stop` gives it one."""
        self._stacks: StackCapture | None = StackCapture(servers.cluster.nodes, run.folder, servers.read_log)
        """None once they have been taken."""
        self._failed_to_recover = False

    async def record(self) -> None:
        run, servers = self._run, self._servers
        world, cluster = servers.world, servers.cluster
        with closing(Recorder(run.folder.history_path, world.now)) as recorder:
            recorder.subscribe(run.display.progress.observe, in_batches=True)
            recorder.subscribe(servers.observe, in_batches=True)
            recorder.subscribe_to_nemesis(servers.watcher.observe)
            recorder.subscribe(servers.monitor.leadership.observe, in_batches=True)
            recorder.subscribe_to_nemesis(servers.monitor.observe)
            recorder.subscribe_to_nemesis(servers.settings.observe)
            cluster_capabilities = cluster.capabilities(world, run.system).without(run.plan.limitations)
            async with client_paths(world, run.plan, cluster.nodes, cluster_capabilities) as (nodes, capabilities):
                environment = Environment(
                    world,
                    run.system,
                    nodes,
                    capabilities,
                    self._preparation.forms,
                    exits=lambda: msgspec.to_builtins(servers.watcher.exits),
                    has_crashed=servers.has_crashed,
                    show_activity=run.display.progress.note,
                    echo=run.echo_detail,
                )
                self._coordinator = self._create_coordinator(environment, servers, recorder)
                run.has_begun = True
                run.loop.stop = self._stop
                await self._run_watching_exits(self._coordinator, servers)
        await self._preparation.record_limits()

    async def take_last_stacks(self) -> None:
        """Records what the servers of a stuck cluster are doing. That may end them, so it follows the logs."""
        if self._is_stuck():
            with self._run.loop.cleaning_up():
                await self._take_stacks(may_end_servers=not self._run.plan.experiment.keep)

    def _stop(self) -> bool:
        """Ends the main phase gracefully. Healing, final reads and log collection still follow.

        In a later phase, it cuts the run short, and what has been recorded is checked."""
        assert self._coordinator is not None
        self._coordinator.main.stop()
        if self._cutoff is not None and self._run.phase_name != "main":
            self._cutoff.reschedule(asyncio.get_running_loop().time() + INTERRUPT_GRACE_S)
        return True

    async def _end_load_when_out_of_time(self, coordinator: Coordinator) -> None:
        """A search may end the main phase as its time limit would."""
        while True:  # a stop between two scenarios has no effect, so it is repeated
            phase = self._run.phases[-1]
            is_long_enough = self._run.clock() - phase["begin"] > MIN_MAIN_NS
            if self._run.display.progress.is_out_of_time and phase["name"] == "main" and is_long_enough:
                coordinator.parts.interpreter.stop()
            await self._servers.world.sleep(REFRESH_S)

    def _create_coordinator(self, environment: Environment, servers: Servers, recorder: Recorder) -> Coordinator:
        variants = supported_variants(self._run.plan.backend, faulty_disks=self._run.plan.faulty_disks)
        manual_faults = restrict_variants(kinds_for(environment.capabilities), variants)
        coordinator = Coordinator(
            self._run.plan, environment, servers.monitor, recorder, self._run.phase, create_fault_source, manual_faults
        )
        self._run.file.save(recovery=msgspec.to_builtins(coordinator.recovery_terms))
        assert isinstance(coordinator.backend_steps, RealSteps)
        coordinator.backend_steps.on_probed = servers.on_probed
        recorder.subscribe_to_nemesis(partial(self._save_scenarios, coordinator))
        self._run.steering = steer(coordinator.main)
        self._run.steering.listen(self._run.control.publish)
        self._run.steering.read_log = servers.read_log
        manual = ManualRequests(environment.world, self._run.plan, environment.nodes)
        self._run.steering.send_request = manual.ask
        self._run.steering.read_entries = manual.read_entries
        return coordinator

    def _save_scenarios(self, coordinator: Coordinator, event: Event) -> None:
        """A note begins each scenario, and a change of the load follows the last. A killed run keeps what has ended."""
        if event.f in (NOTE, LOAD) and (log := coordinator.main.source.log) is not None:
            self._run.file.save(scenarios=msgspec.to_builtins(log))

    async def _run_watching_exits(self, coordinator: Coordinator, servers: Servers) -> None:
        def end_main_phase() -> None:
            if not self._run.plan.experiment.interactive:
                coordinator.main.end()

        servers.watcher.on_failed_restart = partial(servers.on_failed_restart, end_main_phase=end_main_phase)
        with self._run.recording_errors():
            work = self._run_coordinator(coordinator, servers)
            await servers.watcher.guard(work, partial(servers.on_crash, end_main_phase=end_main_phase))
        with self._run.recording_errors():
            await servers.watcher.inspect_all()
            await servers.helpers.check()
            if self._run.plan.faulty_disks and self._is_stuck():
                await servers.helpers.check_failed_service(servers.read_log, servers.client_errors)
            servers.world.raise_unretrieved()  # the errors of background tasks
        if servers.helpers.failure is not None:
            self._run.file.save(accident=msgspec.to_builtins(servers.helpers.failure))
        if self._run.plan.has_default_disks:
            self._review_default_disks(servers)

    def _review_default_disks(self, servers: Servers) -> None:
        """Nobody asked for these disks, so a run must not be unknown only because the servers cannot use them."""
        plan = self._run.plan
        experiment = plan.experiment
        if servers.helpers.refusal and self._run.deployment.may_drop_disks:
            raise DiskUnusable(servers.helpers.refusal)
        if not (experiment.interactive or experiment.keep or plan.request.share):  # those cannot begin again
            self._run.disk_refusal = servers.helpers.refusal
        if POWER.name in experiment.required_faults and _was_disk_unused(servers.nemesis):
            reason = Obstacle.NOTHING_WRITTEN.text
            kinds = resolve(plan.request, replace(plan.facts, disk_problem=reason)).experiment.nemesis
            omitted = {**self._run.file.content["omitted_faults"], reason: [POWER.name]}
            self._run.file.save(options=self._run.file.content["options"] | {"nemesis": kinds}, omitted_faults=omitted)

    async def _run_coordinator(self, coordinator: Coordinator, servers: Servers) -> None:
        """Runs the clients and the faults, with measurements in the background."""
        world, cluster, meter = servers.world, servers.cluster, coordinator.parts.meter
        run, plan = self._run, self._run.plan
        try:
            with world.background() as background:
                background.spawn(meter.run(world), name="delay")
                if meter.has_local_servers:
                    background.spawn(watch_server_cpu(world, cluster.nodes, meter.delay), name="server cpu")
                background.spawn(self._end_at_violation(servers, coordinator.main.source), name="invariants")
                background.spawn(self._end_load_when_out_of_time(coordinator), name="out of time")
                background.spawn(servers.settings.watch(), name="settings")
                if plan.backend.provides_servers and plan.topology.supporting_nodes:
                    background.spawn(self._watch_connections(world, cluster), name="connections")
                await self._verify_drift(world, cluster)
                if plan.experiment.interactive and run.steering is not None:
                    background.spawn(self._stop_when_idle(run.steering), name="idle")
                    background.spawn(run_online_checker(run.folder, run.control.publish), name="checker")
                elif plan.experiment.time_limit >= LONG_RUN_S:
                    background.spawn(run_online_checker(run.folder, self._announce), name="checker")
                await self._run_until_cutoff(coordinator)
                await self._verify_drift(world, cluster)
        finally:
            run.file.save(scheduling_delay=msgspec.to_builtins(meter.delay))
            self._save_results_of(coordinator)

    async def _end_at_violation(self, servers: Servers, source: FaultSource) -> None:
        """A violation of Raft's invariants decides the run. It goes on if a user watches, keeps or expects it."""
        if (poller := servers.monitor.raft) is None or source.checks_invariants:
            return
        checker = PolledInvariants(withdrawals(self._run.plan))
        found = await poller.wait_for_violation(checker, lambda: servers.watcher.exits)
        event = {"event": "contradiction", "at_s": round(found.details["at_ns"] / 1e9, 3), "text": found.text}
        self._announce(event | {"checker": checker.name, "kind": found.kind, "key": None})
        experiment = self._run.plan.experiment
        failure = Failure(experiment.system, "", checker.name, found.kind, found.details["rule"])
        is_expected = may_be_expected(failure, experiment.expected)
        if self._cutoff is not None and not (experiment.interactive or experiment.keep or is_expected):
            self._run.file.save(violated=found.details["rule"])
            self._cutoff.reschedule(asyncio.get_running_loop().time())

    def _announce(self, event: Mapping[str, Any]) -> None:
        """Reports what the online checker has found, or that it has given up."""
        text = f"anomaly at {event['at_s']:.1f} s: {event['text']}" if "kind" in event else event["text"]
        log.warning("%s", text)
        self._run.display.echo(text)
        self._run.control.publish(event)

    async def _watch_connections(self, world: RealWorld, cluster: Cluster) -> None:
        """Records which role connects to which, since a compose file misses the addresses in a service's own code."""
        roles = {node.name: node.role for node in self._run.plan.topology}
        role_at_address = {peer_host_and_port(node)[0]: roles[node.name] for node in cluster.nodes}
        connections: set[tuple[str, str]] = set()
        for pause_s in CONNECTION_SAMPLES_S:
            await world.sleep(pause_s)
            for node in cluster.nodes:
                with suppress(ControlError):
                    called = {role_at_address.get(host) for host, _ in (await read_sockets(node)).established}
                    connections.update((roles[node.name], role) for role in called if role and role != roles[node.name])
            self._run.file.save(connections=sorted(connections))

    async def _verify_drift(self, world: RealWorld, cluster: Cluster) -> None:
        """Measures the nodes' clock rates. Called before the first operation and after the last."""
        if self._run.plan.clock_rates:
            with self._run.phase("reading clocks"):
                self._run.file.save(clock_rates=await verify_drift(world, self._run.system, cluster.nodes))

    async def _stop_when_idle(self, steering: Controller) -> None:
        """Ends the main phase once no control client has been connected for `--idle-timeout` seconds."""
        timeout_s = self._run.plan.experiment.idle_timeout
        await wait_until_idle(self._run.control, timeout_s)
        self._run.display.echo(f"no control client connected for {timeout_s:g} s: stopping")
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
            self._run.file.save(violated=violation.anomaly.details.get("rule", violation.anomaly.kind))
            raise
        except TimeoutError:
            if not cutoff.expired():
                raise
            if rule := self._run.file.content.get("violated"):
                raise CannotRun(f'The run ended early, because "{invariant_title(rule)}" was violated.') from None
            phase = phase_label(self._run.phase_name)
            raise CannotRun(f"The run was interrupted in the phase {phase!r}.") from None
        finally:
            self._cutoff = None

    def _save_results_of(self, coordinator: Coordinator) -> None:
        self._run.file.save(steps=msgspec.to_builtins([*coordinator.steps.values()]))
        self._preparation.save_forms()
        if coordinator.cold_data is not None:
            self._run.file.save(cold_data=msgspec.to_builtins(coordinator.cold_data.result))
        if coordinator.backend_steps.replica_reads is not None:
            self._run.file.save(replica_reads=msgspec.to_builtins(coordinator.backend_steps.replica_reads))
        if coordinator.backend_steps.data_location is not None:
            self._run.file.save(data_location=msgspec.to_builtins(coordinator.backend_steps.data_location))
        as_run = self._run.plan.experiment
        if (length_s := coordinator.main.extended_to_s or coordinator.main.stopped_after_s) is not None:
            as_run = msgspec.structs.replace(as_run, time_limit=length_s)
        as_run = coordinator.main.source.as_played(as_run)
        if (played := coordinator.main.source.played()) and played.faults:
            self._run.folder.save_schedule(write_script(played, head=EPISODES_HEAD))
        if coordinator.main.source.log is not None:
            self._run.file.save(scenarios=msgspec.to_builtins(coordinator.main.source.log))
        if as_run != self._run.plan.experiment:
            self._run.file.save(options=as_run.stored_options())
        if coordinator.main.manual_requests:
            self._run.file.save(manual_faults=coordinator.main.manual_requests)
        if coordinator.states is not None:
            self._run.file.save(states=msgspec.to_builtins(coordinator.states))
        if coordinator.main.interrupted is not None:
            self._run.file.save(interrupted=msgspec.to_builtins(coordinator.main.interrupted))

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
        if stacks is None or self._run.file.content.get("accident"):
            return
        if blocked_calls := traits(self._run.system).blocked_calls:
            self._run.file.save(blocked_calls=blocked_calls())
        await stacks.take(may_end_servers=may_end_servers)
        if any(self._run.folder.path.glob(f"nodes/*/{STACKS}")):
            self._run.echo_detail(f"the servers' stacks are in {self._run.folder.node_folder('*') / STACKS}")


def _was_disk_unused(nemesis: Sequence[Event]) -> bool:
    """Returns True if no power fault took effect, because a server had written nothing to its faulty disk."""
    has_effect = any(row["effective"] for row in coverage(nemesis, ()) if row["kind"] == POWER.name)
    return not has_effect and any(each.obstacle is Obstacle.NOTHING_WRITTEN for each in impossible_faults(nemesis))
