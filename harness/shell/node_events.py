"""Observes the events on real nodes that a trigger can wait for: log lines, disk calls and changes of status.

A log is watched by the node's agent (on_nodes/log_watcher.py), which freezes the server. A disk call is held by
the faulty disk. The result of either is always awaited, never cancelled, since only it tells whether there is a server
to thaw.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from itertools import count
from typing import Final, TypeVar

from raftstorm.harness.errors import ControlError
from raftstorm.harness.on_nodes import files, log_watcher, server_processes
from raftstorm.harness.on_nodes.server_launch import PID_FILE
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence, NodeEvent
from raftstorm.harness.plugins.node.trigger_steps import TriggerStep
from raftstorm.harness.plugins.system import Status, System
from raftstorm.harness.shell.disk_faults import wait_for_call
from raftstorm.harness.shell.execution import FaultError, NodeCapability, call, call_within, required
from raftstorm.harness.shell.node_status import node_status
from raftstorm.harness.shell.process_faults import STATUS_TIMEOUT_S
from raftstorm.harness.shell.process_state import holder_mount
from raftstorm.harness.shell.server import LOG, log_path, node_pid
from raftstorm.harness.world import Cancelled, Future, World

T = TypeVar("T")

POLL_INTERVAL_S: Final = 0.05
WATCH_S: Final = 3600.0
"""How long one watcher runs, so that it cannot outlive a killed harness for ever."""
PID_POLLS: Final = 40
_CHANGES: Final[Mapping[str, Callable[[Status, Status], bool]]] = {
    "elected": lambda old, new: new.role == "leader" and (old.role != "leader" or new.term > old.term),
    "campaign": lambda old, new: new.role == "candidate" and (old.role != "candidate" or new.term > old.term),
    "step-down": lambda old, new: old.role == "leader" and new.role != "leader",
    "new-term": lambda old, new: new.term > old.term,
}


class ShellNodeEvents(NodeCapability):
    def __init__(self, world: World, nodes: Sequence[Node], system: System, disks_in_use: set[str]) -> None:
        super().__init__(world, nodes, system)
        self._disks_in_use = disks_in_use
        self._numbers = count(1)

    async def wait(self, name: str, step: TriggerStep, stop: Future[None], *, freeze: bool) -> NodeEvent | None:
        node = self._nodes[name]
        if step.pattern is None and step.disk_call is None:
            return await self._wait_for_status(node, step, stop)
        event = None
        while event is None and not stop.done():
            if step.disk_call is None:
                event = await self._wait_for_line(node, step, stop, freeze)
            else:
                event = await self._wait_for_call(node, step, stop)
        if event is not None and (event.frozen or event.held):
            await self._wait_for_pid(node)
        return event

    async def thaw(self, event: NodeEvent) -> None:
        if event.frozen:  # children first, because su stops itself when it sees a stopped child
            await call(self._nodes[event.node], server_processes.send_signal, "CONT", [*reversed(event.frozen)])
        if event.held:
            await self._stop_watcher(self._nodes[event.node], event.held)

    async def verify_healed(self) -> Evidence:
        """A server that is still frozen fails the verification of the processes."""
        return Evidence(effective=True)

    async def _wait_for_line(self, node: Node, step: TriggerStep, stop: Future[None], freeze: bool) -> NodeEvent | None:
        path, stop_file = await self._log_path(node), self._new_stop_file(node)
        assert step.pattern is not None
        server = (node.layout.state, holder_mount(node)) if freeze else None
        with required("watch the log"):
            offset = await call(node, log_watcher.size_of, path)
            line = path, offset, step.pattern, step.skip, step.delay_s
            watcher = call_within(
                2 * WATCH_S + step.delay_s, node, log_watcher.watch, *line, stop_file, WATCH_S, server
            )
            found = await self._run_watcher(node, watcher, stop_file, stop)
        if found is None:
            return None
        details = {"line": found.line, **({"frozen_after_s": found.after_s} if found.pids else {})}
        return NodeEvent(node.name, details, tuple(found.pids))

    async def _wait_for_call(self, node: Node, step: TriggerStep, stop: Future[None]) -> NodeEvent | None:
        assert step.disk_call is not None
        (name, path), stop_file = step.disk_call, self._new_stop_file(node)
        watch = {
            "call": name,
            "path": path,
            "skip": step.skip,
            "hold": not step.delay_s,
            "stop_file": stop_file,
            "pid_file": f"{node.layout.state}/{PID_FILE}",
        }
        try:
            found = await self._run_watcher(node, wait_for_call(node, step, watch, WATCH_S), stop_file, stop)
        except FaultError as error:
            raise ControlError(f"Could not watch the disk of {error}") from error
        if not found:
            return None
        self._disks_in_use.add(node.name)
        if not step.delay_s:
            return NodeEvent(node.name, found, held=stop_file)
        return None if await self._world.wait(stop, step.delay_s) else NodeEvent(node.name, found)

    def _new_stop_file(self, node: Node) -> str:
        return f"{node.layout.state}/trigger-{next(self._numbers)}.stop"

    async def _run_watcher(self, node: Node, watcher: Awaitable[T], stop_file: str, stop: Future[None]) -> T:
        """Awaits a command that ends once its stop file exists, and creates that file when `stop` is done."""
        with self._world.background() as tasks:
            tasks.spawn(self._stop_watcher(node, stop_file, stop), name=f"disarm-{node.name}")
            try:
                return await watcher
            except (Cancelled, ControlError):
                await self._stop_watcher(node, stop_file)
                raise

    async def _stop_watcher(self, node: Node, stop_file: str, after: Future[None] | None = None) -> None:
        if after is not None:
            await after
        with suppress(ControlError, FaultError):  # the watcher's own call fails too
            await call(node, files.write_text, stop_file, "")

    async def _log_path(self, node: Node) -> str:
        if node.server is not None:
            return await node.server.mirror_log()
        return self._system.log_files(node).get(LOG, log_path(node))

    async def _wait_for_pid(self, node: Node) -> None:
        """A container can log before its pid has been recorded, and no fault finds it until then."""
        for _ in range(0 if node.server is None else PID_POLLS):
            if await node_pid(self._system, node) is not None:
                return
            await self._world.sleep(POLL_INTERVAL_S)

    async def _wait_for_status(self, node: Node, step: TriggerStep, stop: Future[None]) -> NodeEvent | None:
        old, skip = None, step.skip
        while not stop.done() and node.layout.supporting_ports is None:
            new = await node_status(self._world, self._system, node, timeout_s=STATUS_TIMEOUT_S)
            if old is not None and new is not None and _CHANGES[step.on](old, new):
                if not skip:
                    stopped = await self._world.wait(stop, step.delay_s)
                    return None if stopped else NodeEvent(node.name, {"role": new.role, "term": new.term})
                skip -= 1
            old = new or old
            await self._world.sleep(POLL_INTERVAL_S)
        await stop
        return None
