"""Kills, stops, pauses and restarts servers, verified by their process state and their responses."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import Final

from raftstorm.checkers.cluster.fault_intervals import FORCED, LAPSED, UNDONE
from raftstorm.checkers.faults.outcomes import Done, Obstacle
from raftstorm.checkers.servers.server_exits import SUPERVISED, UNHANDLED, UNRESPONSIVE
from raftstorm.harness.errors import ControlError, ServerEnded
from raftstorm.harness.on_nodes import server_launch, server_processes
from raftstorm.harness.on_nodes.server_processes import GONE, STOPPED
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.shell.execution import (
    TIMEOUT_S,
    Details,
    FaultError,
    NodeCapability,
    call,
    call_within,
    run,
    took_effect,
)
from raftstorm.harness.shell.node_status import node_status
from raftstorm.harness.shell.process_state import process_state, signal
from raftstorm.harness.shell.server import is_adopted, is_still_running, node_pid, service_command, start_node
from raftstorm.harness.world import World

STARTUP_TIMEOUT_S: Final = 10.0
"""The default time for a server to recover its log and respond. Time spent waiting for a CPU does not count."""
STATUS_TIMEOUT_S: Final = 1.0
POLL_INTERVAL_S: Final = 0.1
SUPERVISOR_INTERVAL_S: Final = 0.5
POLICY_DELAY_S: Final = 0.5
"""The pause between attempts to start a service whose restart policy retries after a failure."""


class ShellProcesses(NodeCapability):
    def __init__(self, world: World, nodes: Iterable[Node], system: System) -> None:
        super().__init__(world, nodes, system)
        self._supervised: dict[str, Details] = {}
        """The evidence of each restart by a supervisor, until the healing records it."""

    async def wait_for_supervisor(self, names: Collection[str]) -> bool:
        with suppress(ControlError):
            watched = [node for name, node in self._nodes.items() if name in names and await self._is_supervised(node)]
            while watched:
                for node in watched:
                    if await node_pid(self._system, node) is not None:
                        return True
                await self._world.sleep(SUPERVISOR_INTERVAL_S)
        return False

    async def _is_supervised(self, node: Node) -> bool:
        return traits(self._system).host_service is not None or await is_adopted(node)

    async def _date_restart(self, node: Node, pid: int) -> None:
        """Takes the start time of a server that runs, although a fault has ended it and we have not started it."""
        stopped_ns, sent_ns = node.stopped_ns[-1], self._world.now()
        node.stopped_ns.clear()
        age_s = await call(node, server_processes.age_s, pid) if await self._is_supervised(node) else None
        if age_s is not None:
            started = [max(stopped_ns, now - round(age_s * 1e9)) for now in (sent_ns, self._world.now())]
            self._supervised[node.name] = {SUPERVISED: round((started[1] - stopped_ns) / 1e9, 2), UNDONE: started}

    async def kill(self, names: Collection[str]) -> Evidence:
        return await self._each(names, self._kill, "kill", Done.KILL)

    async def kill_child(self, names: Collection[str]) -> Evidence:
        return await self._each(names, self._kill_child, "kill-child")

    async def stop(self, names: Collection[str]) -> Evidence:
        return await self._each(names, self._stop, "stop", Done.TERMINATE)

    async def restart(self, names: Collection[str], *, prove: bool = True) -> Evidence:
        return await self._each(names, self._restart if prove else self._start, "restart")

    async def pause(self, names: Collection[str]) -> Evidence:
        return await self._each(names, self._pause, "pause")

    async def resume(self, names: Collection[str]) -> Evidence:
        return await self._each(names, self._resume, "resume")

    async def verify_healed(self) -> Evidence:
        return await self._each(self._nodes, self._verify, "verify")

    async def _kill(self, node: Node) -> Details:
        pid = await running_pid(self._system, node)
        start_ns = self._world.now()
        await _kill_process(node, pid)
        node.stopped_ns.append(start_ns)
        return {"pid": pid, "state": GONE, **took_effect(self._world, start_ns)}

    async def _kill_child(self, node: Node) -> Details:
        main = await running_pid(self._system, node)
        start_ns = self._world.now()
        child = await call(node, server_processes.kill_child, main)
        if child is None:
            raise FaultError(f"{node.name}: {Obstacle.NO_CHILD.text}", Done.NOTHING, Obstacle.NO_CHILD)
        pid, name = child
        return {"pid": pid, "name": name, "state": GONE, **took_effect(self._world, start_ns)}

    async def _stop(self, node: Node) -> Details:
        """Like `docker stop`, signals only the main process, which is responsible for its children."""
        pid = await running_pid(self._system, node)
        name, grace_s = self._stop_settings(node)
        start_ns = self._world.now()
        short_name = name.upper().removeprefix("SIG")
        is_ignored = node.layout.stands_for_pid_1 and await call(
            node, server_processes.is_ignored_by_pid_1, pid, short_name
        )
        if service := traits(self._system).host_service:  # its manager would take a signal for a failure
            name = service.stop_command
            await run(node, f"flock -o {node.layout.state} {service_command(node, 'stop')} > /dev/null 2>&1 &")
        elif not is_ignored:  # under Compose the process would be PID 1, for which the kernel drops unhandled signals
            await call(node, server_processes.send_signal, short_name, [pid])
        sent_ns = self._world.now()
        timing = took_effect(self._world, start_ns)
        has_exited = await self._exits_by(node, pid, sent_ns + grace_s * 1e9)
        waited_s = round((self._world.now() - sent_ns) / 1e9, 3)
        if not has_exited:
            await _kill_process(node, pid)
        node.stopped_ns.append(start_ns)
        unhandled = {UNHANDLED: True} if is_ignored else {}
        return {"pid": pid, "signal": name, "waited_s": waited_s, FORCED: not has_exited, **unhandled, **timing}

    def _stop_settings(self, node: Node) -> tuple[str, float]:
        """Returns the signal and the grace period. A container's own settings override the system's."""
        declared = traits(self._system)
        name, grace_s = (None, None) if node.server is None else node.server.stop_settings
        if grace_s is None:
            grace_s = declared.stop_grace_period_s
        return name or declared.stop_signal, grace_s

    async def _exits_by(self, node: Node, pid: int, deadline_ns: float) -> bool:
        left_s = (deadline_ns - self._world.now()) / 1e9
        await call_within(left_s + TIMEOUT_S, node, server_launch.wait_for_exit, pid, left_s)
        left_s = (deadline_ns - self._world.now()) / 1e9  # a daemon that it has launched may still run
        return await self._world.until(lambda: self._has_exited(node, pid), left_s, every_s=POLL_INTERVAL_S)

    async def _has_exited(self, node: Node, pid: int) -> bool:
        return await process_state(node, pid) == GONE and not await is_still_running(self._system, node, pid)

    async def _start(self, node: Node) -> Details:
        """Starts the server, unless an earlier attempt or a supervisor already did."""
        if (pid := await node_pid(self._system, node)) and node.stopped_ns:
            await self._date_restart(node, pid)
        return {"pid": pid or await start_node(self._system, node)}

    async def _restart(self, node: Node) -> Details:
        """Starts the server and waits for its response. A failed start is retried if its restart policy says so.

        A service may rely on that policy to wait for its dependencies, which may be starting at the same time."""
        if node.layout.dependencies and node.server is not None and node.server.restart_policy.on_failure:
            deadline_ns = self._world.now() + int(STARTUP_TIMEOUT_S * 1e9)
            while self._world.now() < deadline_ns:
                with suppress(FaultError):
                    return await self._restart_once(node)
                await self._world.sleep(POLICY_DELAY_S)
        return await self._restart_once(node)

    async def _restart_once(self, node: Node) -> Details:
        try:
            pid = (await self._start(node))["pid"]
        except ServerEnded as error:  # the server failed, not the harness
            raise FaultError(str(error)) from error
        start_ns = self._world.now()
        await self._wait_for_response(node, pid)
        answered_after_s = round((self._world.now() - start_ns) / 1e9, 3)
        return {"pid": pid, "answered_after_s": answered_after_s, **self._supervised.pop(node.name, {})}

    async def _wait_for_response(self, node: Node, pid: int) -> None:
        timeout_s = max(traits(self._system).startup_timeout_s, STARTUP_TIMEOUT_S)
        deadline_ns = self._world.now() + int(timeout_s * 1e9)
        while await node_status(self._world, self._system, node, timeout_s=STATUS_TIMEOUT_S) is None:
            if await self._has_exited(node, pid):
                raise FaultError(f"{node.name}: the server process {pid} exited unexpectedly; see its log")
            late_ns = self._world.now() - deadline_ns
            if late_ns > 0 and late_ns > await call(node, server_processes.cpu_wait_s, pid) * 1e9:
                raise FaultError(f"{node.name}: process {pid} has not responded for {timeout_s:g} s")
            await self._world.sleep(POLL_INTERVAL_S)

    async def _pause(self, node: Node) -> Details:
        pid = await running_pid(self._system, node)
        start_ns = self._world.now()
        state = await signal(node, pid, "STOP")
        if state != STOPPED:
            raise FaultError(f"{node.name}: process {pid} is in state {state} after SIGSTOP")
        return {"pid": pid, "state": state, **took_effect(self._world, start_ns)}

    async def _resume(self, node: Node) -> Details:
        pid = await running_pid(self._system, node)
        lapse = {} if await process_state(node, pid) == STOPPED else {LAPSED: f"the server on {node.name} was running"}
        start_ns = self._world.now()
        state = await signal(node, pid, "CONT")
        if state in (STOPPED, GONE):
            raise FaultError(f"{node.name}: process {pid} is in state {state} after SIGCONT")
        return {"pid": pid, "state": state, **lapse, **took_effect(self._world, start_ns)}

    async def _verify(self, node: Node) -> Details:
        pid = await running_pid(self._system, node)
        state = await process_state(node, pid)
        if state in (STOPPED, GONE):
            raise FaultError(f"{node.name}: process {pid} is in state {state}")
        if await node_status(self._world, self._system, node, timeout_s=STATUS_TIMEOUT_S) is None:
            raise FaultError(f"{node.name}: process {pid} does not respond", details={UNRESPONSIVE: True})
        return {"pid": pid, "state": state}


async def _kill_process(node: Node, pid: int) -> None:
    if (state := await signal(node, pid, "KILL")) != GONE:
        raise FaultError(f"{node.name}: process {pid} survived SIGKILL in state {state}")


async def running_pid(system: System, node: Node) -> int:
    """Returns the pid of a node's server, or raises FaultError if it is down."""
    pid = await node_pid(system, node)
    if pid is None:
        raise FaultError(f"{node.name}: no server process is running", Done.NOTHING)
    return pid
