"""Watches the servers of a run on real nodes.

A server's crash ends the main phase early. Its second crash ends the run as `trouble`, with the node in `crash_loop` to
show that the harness was not at fault.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.cluster.progress import is_update
from raftstorm.checkers.events import NEMESIS, Event
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.history import History
from raftstorm.checkers.promises import NO_CRASHES, is_promised
from raftstorm.checkers.servers.node_logs import NodeLogs
from raftstorm.checkers.servers.server_exits import ServerExit
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import (
    CannotRun,
    DiskUnusable,
    ServerEnded,
)
from raftstorm.harness.options.stated_promises import withdrawals
from raftstorm.harness.plugins.backend import Cluster
from raftstorm.harness.plugins.fault import any_declares
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.run.real.exit_watcher import ExitWatcher
from raftstorm.harness.run.real.helper_failures import HelperWatcher
from raftstorm.harness.run.real.run_state import RunState
from raftstorm.harness.run.real.settings_reader import SettingsReader
from raftstorm.harness.shell.server import LOG, start_node
from raftstorm.harness.world.real import RealWorld

log = logging.getLogger("raftstorm")

MAX_CLIENT_ERRORS: Final = 1000
"""This many different ones are searched for a call that the faulty disk has refused."""


class Servers:
    """The servers of a deployed cluster: reads their logs, watches their exits, and handles their crashes."""

    def __init__(self, run: RunState, world: RealWorld, cluster: Cluster, monitor: Monitor) -> None:
        self._run = run
        self.world = world
        self.cluster = cluster
        self.monitor = monitor
        self._nodes = {node.name: node for node in self.cluster.nodes}
        self._crashed: set[str] = set()
        self._has_failed_start = False
        self.nemesis: list[Event] = []
        self.client_errors: set[str] = set()
        self._has_written = False
        self._has_crashed_early = False
        """True after a crash before the first write."""
        self.helpers = HelperWatcher(self.cluster, self.world.now, faulty_disks=self._run.plan.faulty_disks)
        """Its checks raise if one of the harness's own helpers has failed, so that no server gets the blame."""
        self.watcher = ExitWatcher(
            self.world,
            self._run.system,
            self.cluster.nodes,
            self.monitor,
            self._count_failures,
            self.helpers,
            faulty_disks=self._run.plan.faulty_disks,
        )
        self.watcher.read_log = self.read_log
        self.settings = SettingsReader(self.world, self._run.system, self.cluster.nodes, self.monitor)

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
        if problem and self._run.deployment.may_drop_disks:
            raise DiskUnusable(problem)
        self._run.deployment.may_drop_disks = False

    def has_crashed(self) -> bool:
        return bool(self._crashed) or self._has_failed_start

    async def read_log(self, name: str) -> str | None:
        """Returns the log of a node or a sidecar so far, or None if it cannot be read."""
        try:
            output = (await self.cluster.container_logs()).get(name)
            if output is None:
                node = self._nodes[name]
                output = await node.control.read_file(self._run.system.log_files(node)[LOG])
        except (CannotRun, KeyError):
            return None
        return output.decode(errors="replace")

    async def _count_failures(self, node: Node, nemesis: Sequence[Event]) -> int:
        """Returns how many anomalies the system's log checker finds on a node, and will still find after the run."""
        checker = next((each for each in self._run.system.checkers() if each.name == NodeLogs.name), None)
        if checker is None:
            return 0
        is_lenient = isinstance(checker, NodeLogs) and not checker.strict
        if is_lenient and any_declares(self._run.plan.kinds.values(), Effect.LOSES_UNSYNCED_DATA):
            return 0  # a later power failure may yet excuse what the log has now
        if (output := await self.read_log(node.name)) is None:
            return 0
        recording = Recording(History(nemesis), logs={node.name: output})
        return len((await asyncio.to_thread(checker.check, recording, Budget())).anomalies)

    def on_failed_restart(self, description: str, exited: ServerExit, end_main_phase: Callable[[], None]) -> None:
        text = f"{description} (a restart failed, and will be tried again)"
        self._run.echo_detail(f"server exited {text}")
        self._run.control.publish({"event": "crash", "at_s": round(exited.time / 1e9, 3), "text": text})
        if is_promised(withdrawals(self._run.plan), NO_CRASHES, exited.node):
            self._has_failed_start = True
            end_main_phase()

    async def on_crash(self, crash: ServerExit, end_main_phase: Callable[[], None]) -> None:
        """Reports a crash, and restarts the server once, so that the final reads can show what it has lost."""
        await self.helpers.check()
        if self._run.plan.faulty_disks:
            await self.helpers.check_unsupported_calls(crash, await self.read_log(crash.node) or "")
        text = await self.watcher.describe(crash)
        may_be_disk = self._run.deployment.may_drop_disks and not self._has_written
        if may_be_disk and self._has_crashed_early:  # a disk that lacks something makes a server crash every time
            raise DiskUnusable(f"A server again crashed before its first write, {text}")
        self._has_crashed_early |= may_be_disk
        log.error("%s", text)
        self._run.echo_detail(f"server crashed {text}")
        self._run.control.publish({"event": "crash", "at_s": round(crash.time / 1e9, 3), "text": text})
        self._run.file.save(exits=msgspec.to_builtins(self.watcher.exits))
        if not is_promised(withdrawals(self._run.plan), NO_CRASHES, crash.node):
            with suppress(ServerEnded):  # that is its next crash
                await self._restart(crash.node)
            return
        if crash.node in self._crashed:
            self._run.file.save(crash_loop=crash.node)
            raise CannotRun(f"The run ended early, because {crash.node} keeps crashing.")
        self._crashed.add(crash.node)
        if not may_be_disk:  # otherwise only further writes can tell
            end_main_phase()
        await self._restart(crash.node)

    async def _restart(self, name: str) -> None:
        if not self.watcher.is_held(name):  # otherwise an active fault starts it when it heals
            await start_node(self._run.system, self._nodes[name])
