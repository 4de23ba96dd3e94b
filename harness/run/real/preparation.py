"""Waits until a deployed cluster serves, and finds out what its servers and its client can do."""

from __future__ import annotations

import logging
from dataclasses import replace
from functools import partial

import msgspec

from raftstorm.checkers.faults.effects import CRASHES
from raftstorm.checkers.limits import Limit, with_nodes
from raftstorm.checkers.promises import RAFT_INVARIANTS, RECOVERY, is_promised
from raftstorm.harness.backends.uncancellable_tasks import gather_all
from raftstorm.harness.driver.load.form_trials import FormTrials
from raftstorm.harness.driver.load.turns import has_turns, require_playable
from raftstorm.harness.driver.readiness import wait_leader
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import (
    StartFailed,
    warning,
)
from raftstorm.harness.options.stated_promises import withdrawals
from raftstorm.harness.plugins.backend import Cluster
from raftstorm.harness.plugins.fault import any_declares
from raftstorm.harness.plugins.system import ReportsVersion, traits
from raftstorm.harness.run.real.exit_watcher import ExitWatcher
from raftstorm.harness.run.real.run_state import RunState
from raftstorm.harness.run.real.servers import Servers
from raftstorm.harness.run.real.settings_reader import SettingsReader
from raftstorm.harness.run.real.setup_record import describe_setup
from raftstorm.harness.run.real.startup import complete_startup, require_formed, startup_timeout_s
from raftstorm.harness.run.real.wake_up import WakeUp
from raftstorm.harness.shell.disk_faults import sync_disk
from raftstorm.harness.shell.node_status import idle_worker_advice
from raftstorm.harness.world.real import RealWorld
from raftstorm.results.analysis.triggers import RESTART
from raftstorm.results.storage.masking import mask

log = logging.getLogger("raftstorm")


class Preparation:
    def __init__(self, run: RunState, servers: Servers) -> None:
        self._run = run
        self._servers = servers
        self._announced_limits: list[Limit] = []
        self.forms: FormTrials | None = None

    async def run(self) -> None:
        """Raises StartFailed if the cluster does not serve."""
        servers = self._servers
        await self._start_up(servers.world, servers.cluster, servers.monitor, servers.watcher)
        if is_promised(withdrawals(self._run.plan), RAFT_INVARIANTS):
            servers.monitor.watch_raft()
        await self._record_version(servers.world, servers.cluster)
        self._announced_limits = await self._announce_limits(servers.settings)
        await self._find_forms(servers.world, servers.cluster)
        self._run.file.save(setup=await describe_setup(self._run.plan, servers.cluster, self._run.folder))

    async def _start_up(self, world: RealWorld, cluster: Cluster, monitor: Monitor, watcher: ExitWatcher) -> None:
        """A cluster whose nodes disagree is tested as it is."""
        timeout_s = startup_timeout_s(self._run.system)
        clients = [node for node in cluster.nodes if node.name in self._run.plan.topology.client_nodes]

        def give_up() -> bool:
            if (repeated := traits(self._run.system).repeated_error) and all(map(repeated, clients)):
                raise StartFailed(f"The cluster does not become ready: {repeated(clients[0])}.", "ready")
            return False

        with self._run.phase("waiting for a leader", timeout_s):
            async with WakeUp(self._run.plan, world, cluster.nodes, monitor).unless(monitor.is_ready):
                await watcher.guard_startup(partial(wait_leader, world, monitor, timeout_s, or_until=give_up))
                problem = await complete_startup(world, self._run.system, cluster, monitor, watcher)
            await self._sync_first_boot(cluster)
        if problem is not None:
            require_formed(cluster, monitor, timeout_s)
            text = f"the run begins although the cluster is not whole after {timeout_s:g} s: {problem}"
            log.warning("%s", text)
            self._run.display.echo(warning(text))
            return
        for node in cluster.nodes:
            if advice := await idle_worker_advice(self._run.system, node):
                self._run.display.echo(warning(advice))

    async def _sync_first_boot(self, cluster: Cluster) -> None:
        """Stores the files that a user's `install` and `start` have written, as Linux would long before a power loss.

        A backend does that by itself for the servers that it provides."""
        declared = traits(self._run.system)
        is_synced_by_backend = self._run.plan.backend.provides_servers or declared.host_service
        if self._run.plan.faulty_disks and declared.client and not is_synced_by_backend:
            await gather_all([sync_disk(node) for node in cluster.nodes])

    async def _record_version(self, world: RealWorld, cluster: Cluster) -> None:
        if isinstance(self._run.system, ReportsVersion) and self._run.file.content["tested"]["version"] is None:
            node = next(node for node in cluster.nodes if node.name in self._run.plan.topology.client_nodes)
            reported = await self._run.system.version(world, node, timeout_s=self._run.plan.experiment.call_timeout)
            self._run.file.save(tested={**self._run.file.content["tested"], "version": reported})

    async def _announce_limits(self, settings: SettingsReader) -> list[Limit]:
        await settings.refresh()
        has_crashes = any(any_declares(self._run.plan.kinds.values(), effect) for effect in CRASHES)
        limits = with_nodes(settings.before_faults.values())
        for limit in limits.values():
            if has_crashes and RECOVERY in limit.promises and RESTART in limit.faults and not limit.nodes:
                self._run.plan = replace(self._run.plan, loses_setup=True)
            if not limit.promises or any(is_promised(withdrawals(self._run.plan), name) for name in limit.promises):
                self._run.display.echo(f"limit of the servers' settings: {mask(str(limit), foreign=True)}")
        return [*limits]

    async def record_limits(self) -> None:
        """Stores the limits of the servers' settings, after the history has been recorded."""
        settings = self._servers.settings
        readings = [*settings.before_faults.values()]
        for limit in self._announced_limits:
            if limit not in with_nodes(readings):
                self._run.echo_detail(f"this limit had ended before the faults: {mask(limit.text, foreign=True)}")
        if with_nodes(readings):
            with self._run.recording_errors():
                readings += await settings.read(is_final=True)
            self._run.file.save(settings_readings=msgspec.to_builtins(readings))

    async def _find_forms(self, world: RealWorld, cluster: Cluster) -> None:
        if use_forms := traits(self._run.system).use_forms:
            self.forms = FormTrials(self._run.plan, world)
            self._run.plan = await self.forms.find_supported(cluster.nodes, startup_timeout_s(self._run.system))
            use_forms(world, self.forms.chooser)
            if self._run.plan.script and has_turns(self._run.plan.script.operations):
                threads = self._run.plan.experiment.processes * len(self._run.plan.workloads)
                require_playable(self._run.plan.script, self.forms.chooser, threads)
                self.forms.chooser.is_plain = True
                self._run.file.save(operations_in_turn=len(self._run.plan.script.operations))
            self.save_forms()

    def save_forms(self) -> None:
        if self.forms is not None and self.forms.coverage.declared:
            self.forms.coverage.tested = sorted(self.forms.chooser.tested)
            coverage = msgspec.to_builtins(self.forms.coverage)
            self._run.file.save(forms=coverage, options=self._run.plan.experiment.stored_options())
