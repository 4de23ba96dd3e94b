"""Starts the services of a compose project in dependency order, and waits until they are ready."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from typing import Final, Literal

from raftstorm.harness.backends.compose.container import POLL_INTERVAL_S, ServiceContainer
from raftstorm.harness.backends.compose.service_definition import COMPLETED, HEALTHY
from raftstorm.harness.backends.docker.cluster import SSH_PORT
from raftstorm.harness.errors import BadInput, ServerEnded, StartFailed, warning
from raftstorm.harness.plugins.backend import ClientProbe, ProbeResult, StartHook
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.sockets import read_sockets

READY_TIMEOUT_S: Final = 60.0
MAX_RESTARTS: Final = 5
_MAX_POLL_INTERVAL_S: Final = 1.0


class Startup:
    """The initial startup of a compose project.

    A *job* is a service that runs once and exits, for example to create a schema. `jobs` has a timeout for each
    possible job that is not a node. `doubtful` lists the nodes that may turn out to be jobs."""

    def __init__(
        self,
        containers: Mapping[str, ServiceContainer],
        nodes: Mapping[str, Node],
        timeout_s: float,
        on_start: StartHook | None,
        *,
        jobs: Mapping[str, float],
        doubtful: Collection[str],
        notify: Callable[[str], object],
        probe: ClientProbe | None = None,
    ) -> None:
        self.done = False
        self.still_running: set[str] = set()
        """The `jobs` that did not finish in time."""
        self._job_timeouts_s = jobs
        self._doubtful = doubtful
        self._notify = notify
        self._probe = probe
        self._containers = containers
        self._nodes = nodes
        self._timeout_s = timeout_s
        self._on_start = on_start
        self._tasks = asyncio.TaskGroup()
        self._hooks: list[asyncio.Task[None]] = []
        self._started = {name: asyncio.Event() for name in containers}
        self._ready = {name: asyncio.Event() for name in containers}
        self._started_s: dict[str, float] = {}
        self._next_check_s: dict[str, float] = {}
        self._awaited_conditions = {
            pair for container in containers.values() for pair in container.service.depends_on.items()
        }
        """The pairs of a service and a condition, such as HEALTHY, that some other service waits for."""
        self._failed: set[str] = set()
        """The optional services whose failure has been reported."""

    async def run(self) -> None:
        """Starts all services. Raises BadInput or CannotRun for the first one that fails."""
        for name, container in self._containers.items():
            if (name, HEALTHY) in self._awaited_conditions and not container.has_health_check:
                raise BadInput(f"Another service waits until {name} is healthy, but {name} has no health check.")
        try:
            async with self._tasks:
                starts = [self._tasks.create_task(self._bring_up(name)) for name in self._containers]
                while (await asyncio.wait([*starts, *self._hooks], timeout=_MAX_POLL_INTERVAL_S))[
                    1
                ] or self._awaits_hook:
                    await self._raise_if_exited()
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
        await self._raise_if_exited()
        began = time.monotonic()
        for name, timeout_s in self._job_timeouts_s.items():
            if name not in self._failed:
                await self._wait_job(name, began, timeout_s)
        self.done = True

    @property
    def _awaits_hook(self) -> bool:
        return not all(hook.done() for hook in self._hooks)

    async def _raise_if_exited(self) -> None:
        """Reports a service that failed after it seemed ready, and for which a hook or a service might wait in vain."""
        for name, container in self._containers.items():
            if self._ready[name].is_set() and (code := await container.exit_code()):
                self._raise_unless_optional(name, await self._error(name, f"exited with code {code}"))

    def _raise_unless_optional(self, name: str, error: StartFailed) -> None:
        """Only warns of the failure of a supporting service if all that depend on it have `required: false`."""
        dependents = [each.service for each in self._containers.values() if name in each.service.depends_on]
        is_optional = dependents and all(name in service.optional_dependencies for service in dependents)
        if name in self._nodes or not is_optional:
            raise error
        if name not in self._failed:
            self._failed.add(name)
            self._notify(warning(f"an optional dependency failed. {error}"))

    async def wait_started(self) -> None:
        for name in self._nodes:
            await self._started[name].wait()

    async def _wait_job(self, name: str, began: float, timeout_s: float) -> None:
        container, announced = self._containers[name], False
        while (code := await container.exit_code()) is None and not await container.is_idle():
            if time.monotonic() - began > timeout_s:
                self._notify(f"{name} still runs after {timeout_s:g} s, so it is treated as a service, not a job")
                self.still_running.add(name)
                return
            if not announced and time.monotonic() - began > _MAX_POLL_INTERVAL_S:
                announced = True
                self._notify(f"waiting for {name} to finish")
            await asyncio.sleep(2 * POLL_INTERVAL_S)
        if code:
            self._notify(warning(str(await self._error(name, f"exited with code {code}"))))

    async def _bring_up(self, name: str) -> None:
        for dependency, condition in self._containers[name].service.depends_on.items():
            events = self._ready if condition in (HEALTHY, COMPLETED) else self._started
            await events[dependency].wait()
        await self._start(name)
        self._started[name].set()
        try:
            await self._wait_ready(name)
        except StartFailed as error:
            self._raise_unless_optional(name, error)
        self._ready[name].set()

    async def _start(self, name: str) -> None:
        node = self._nodes.get(name)
        if node is None or node.server is None:
            await self._containers[name].start()
        else:
            with suppress(ServerEnded):  # `_wait_ready` restarts it or reports the exit code
                await node.server.start(node)
            if self._on_start is not None:
                self._hooks.append(self._tasks.create_task(self._on_start(node, list(self._nodes.values()))))
        self._started_s[name] = time.monotonic()
        self._schedule_health_check(name)

    def _schedule_health_check(self, name: str) -> None:
        """Sets the time of the next health check, if another service waits for its result.

        Such checks are as rare as Docker's, because a file may rely on that. For example, the first start of the
        postgres image runs a temporary server, which passes `pg_isready`."""
        if (name, HEALTHY) in self._awaited_conditions:
            now_s = time.monotonic()
            self._next_check_s[name] = now_s + self._containers[name].health_interval_s(now_s - self._started_s[name])

    async def _wait_ready(self, name: str) -> None:
        """Waits until a service is ready, or has finished if it may be a job. Raises StartFailed."""
        container, began = self._containers[name], time.monotonic()
        timeout_s = max(self._timeout_s, container.health_deadline_s if container.has_health_check else 0)
        restarts_left = MAX_RESTARTS if name in self._nodes and container.service.restart_policy.on_failure else 0
        may_be_job = name not in self._nodes or name in self._doubtful
        while True:
            code, elapsed_s = await container.exit_code(), time.monotonic() - began
            if code is None:
                problem = await self._why_not_ready(name)
                if problem is None:
                    return
                # While an `on_start` hook is still retrying, wait longer: its own timeout gives a better error message.
                if elapsed_s > (2 * timeout_s if self._awaits_hook else timeout_s):
                    raise await self._error(name, f"is not ready after {timeout_s:g} s: {problem}", "ready")
            elif code == 0 and may_be_job:
                return
            elif restarts_left:
                await asyncio.sleep(MAX_RESTARTS - restarts_left)  # each restart waits a second longer
                restarts_left -= 1
                await self._start(name)
            else:
                advice = "; if it is a job, remove it from --services" if code == 0 and len(self._nodes) > 1 else ""
                raise await self._error(name, f"exited with code {code}{advice}")
            await asyncio.sleep(min(_MAX_POLL_INTERVAL_S, (POLL_INTERVAL_S + elapsed_s) / 10))

    async def _why_not_ready(self, name: str) -> str | None:
        """Returns why a running service is not ready yet, or None if it is."""
        container = self._containers[name]
        if (name, COMPLETED) in self._awaited_conditions:
            return "it has not finished"
        if container.has_health_check:
            if time.monotonic() >= self._next_check_s.get(name, 0):
                if await container.is_healthy():
                    return None
                self._schedule_health_check(name)
            return "its health check fails"
        problem = await _why_not_listening(self._nodes[name]) if name in self._nodes else None
        return None if problem and await self._stands_by(self._nodes[name]) else problem

    async def _stands_by(self, node: Node) -> bool:
        """A server need not listen if another one does, and the client takes that for a standby's rejection."""
        others = (name for name, other in self._nodes.items() if other.layout.supporting_ports is None)
        has_primary = node.layout.supporting_ports is None and any(self._ready[name].is_set() for name in others)
        return has_primary and self._probe is not None and await self._probe(node) is ProbeResult.REJECTS

    async def _error(self, name: str, problem: str, stage: Literal["start", "ready"] = "start") -> StartFailed:
        tail = " / ".join((await self._containers[name].log_tail()).splitlines())
        log = f"Its log ends with: {tail}" if tail else "Its log is empty."
        return StartFailed(f"Service {name} {problem}. {log}", stage)


async def _why_not_listening(node: Node) -> str | None:
    port, sockets = node.layout.client_port, await read_sockets(node)
    if port in (SSH_PORT, *sockets.listening):  # a node to which no client connects has SSH_PORT as its client port
        return None
    if port in sockets.loopback:
        return f"it listens on port {port} only on the loopback address, which clients cannot reach"
    others = f", only on {', '.join(map(str, sorted(sockets.listening)))}" if sockets.listening else ""
    return f"nothing listens on its client port {port}{others}"
