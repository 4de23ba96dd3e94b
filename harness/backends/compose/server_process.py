"""Starts a node's service container and tracks its processes from inside the holder.

The *holder* is the container of the node image whose network and PID namespaces the service's container joins.

For clock skew, the clock launcher (harness/on_nodes/clock) must start a server whose image may contain nothing else. So
the service's container starts a *placeholder*: a static program from a volume that it shares with its holder. The
launcher runs in the holder, attaches to the placeholder, and makes it exec the real entrypoint. That process already
has the service's user, environment, limits and files.
"""

from __future__ import annotations

import asyncio
import shlex
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime
from typing import Final

import msgspec
from docker.types import DriverConfig, Mount

from raftstorm.checkers.servers.server_exits import ServerExit
from raftstorm.harness.backends.compose import log_mirror
from raftstorm.harness.backends.compose.container import POLL_INTERVAL_S, ServiceContainer, container_spec
from raftstorm.harness.backends.compose.images import Image, Upgrade
from raftstorm.harness.errors import CannotRun, ControlError, ServerEnded
from raftstorm.harness.on_nodes import server_processes, sockets
from raftstorm.harness.plugins.node import CommandResult, Node, RestartPolicy
from raftstorm.harness.plugins.node.capabilities import Version
from raftstorm.harness.plugins.node.layout import IMAGE
from raftstorm.harness.shell.assertion_files import rotate_assertions
from raftstorm.harness.shell.execution import call, required
from raftstorm.harness.shell.server import run_checked, server_pid

EXIT_TIMEOUT_S: Final = 30.0

_PLACEHOLDER: Final = f"{IMAGE.clock_directory}/sleep"
PLACEHOLDER_COMMAND: Final = (_PLACEHOLDER, "120")
COPY_PLACEHOLDER: Final = f"install -m 755 /bin/busybox {_PLACEHOLDER}"


@contextmanager
def _as_control_error() -> Iterator[None]:
    try:
        yield
    except CannotRun as error:
        raise ControlError(str(error)) from error


class ContainerServer:
    """A `ManagedServer` that runs in a service's container.

    If it is `skewed`, the container starts a placeholder, which the clock launcher replaces with the real command.
    For an upgrade, `recreate` replaces the stopped container by one from another image.
    """

    def __init__(
        self,
        container: ServiceContainer,
        skewed: bool,
        upgrade: Upgrade | None,
        recreate: Callable[[], Awaitable[None]],
        remove_data: Callable[[], Awaitable[None]],
    ) -> None:
        self._container = container
        self._skewed = skewed
        self._recreate = recreate
        self._remove_data = remove_data
        self.restart_policy: RestartPolicy = container.service.restart_policy
        self._images = {Version.OLD: (container.service.image or "the original build", container.image)}
        if upgrade is not None and container.service.name in upgrade.nodes:
            self._images[Version.NEW] = upgrade.tag, upgrade.image
        self._exits: list[ServerExit] = []
        """The exits so far, timed by the monotonic clock. The engine remembers only the last."""
        self._started_ns: tuple[int, int] | None = None
        """The times between which the container last started, until its exit is recorded."""
        self._pid = ""
        self._recording = asyncio.Lock()
        self._mirroring = asyncio.Lock()

    async def start(self, node: Node) -> int:
        if (pid := await server_pid(node)) is not None:
            return pid
        with _as_control_error():
            await self._wait_exited()
            await self._record_exit()
            await rotate_assertions(node)
            with required("count the connections"):
                await call(node, sockets.mark_start, node.layout.state)
            before_ns = time.monotonic_ns()
            await self._container.start()
            self._started_ns = before_ns, time.monotonic_ns()
        with required("find the service's process"):
            pid = await call(node, server_processes.record_container, node.layout.state, node.layout.logs)
        if pid is None:
            await self._wait_exited()
            raise ServerEnded(node.name, await self.log_tail())
        self._pid = str(pid)
        if self._skewed:
            command = container_spec(self._container.service, self._container.image, ()).argv
            await replace_placeholder(node, pid, command)
        return pid

    @property
    def stop_settings(self) -> tuple[str | None, float | None]:
        service = self._container.service
        return service.stop_signal or self._container.image["Config"].get("StopSignal"), service.stop_grace_period_s

    @property
    def upgradable(self) -> bool:
        return Version.NEW in self._images

    async def select(self, version: Version) -> None:
        with _as_control_error():
            await self._wait_exited()
            await self._record_exit()
            self._container.image = self._images[version][1]
            await self._recreate()

    async def reset(self, environment: Mapping[str, str]) -> None:
        with _as_control_error():
            await self._wait_exited()
            await self._record_exit()
            await self._remove_data()
            service = self._container.service
            self._container.service = replace(service, environment={**service.environment, **environment})
            await self._recreate()

    async def image_name(self) -> str:
        with _as_control_error():
            actual = (await self._container.inspect())["Image"]
        return next((name for name, image in self._images.values() if image["Id"] == actual), str(actual))

    async def execute(self, argv: Sequence[str], *, timeout_s: float) -> CommandResult:
        return await self._container.execute(argv, timeout_s=timeout_s, server_pid=self._pid)

    async def log_tail(self) -> str:
        return await self._container.log_tail()

    async def mirror_log(self) -> str:
        async with self._mirroring:
            with _as_control_error():
                await self._container.start_log_mirror()
        return log_mirror.PATH

    async def exits(self, now: Callable[[], int]) -> list[ServerExit]:
        await self._record_exit()
        shift_ns = now() - time.monotonic_ns()
        return [
            msgspec.structs.replace(
                each, started=each.started + shift_ns, earliest=each.earliest + shift_ns, time=each.time + shift_ns
            )
            for each in self._exits
        ]

    async def _record_exit(self) -> None:
        async with self._recording:
            if self._started_ns is None:
                return
            state = (await self._container.inspect())["State"]
            if state["Running"]:
                return
            # Only the duration is used, because a remote engine has its own clock.
            ran = datetime.fromisoformat(state["FinishedAt"]) - datetime.fromisoformat(state["StartedAt"])
            ran_ns = max(0, round(ran.total_seconds() * 1e9))
            before_ns, after_ns = self._started_ns
            exited = ServerExit(
                node=self._container.service.name,
                code=state["ExitCode"],
                started=before_ns,
                earliest=before_ns + ran_ns,
                time=min(after_ns + ran_ns, time.monotonic_ns()),
                log=(await self.log_tail()).splitlines(),
            )
            self._exits.append(exited)
            self._started_ns = None

    async def _wait_exited(self) -> None:
        """Waits until the engine has noticed the exit. Before that, it silently ignores requests to start."""
        deadline = time.monotonic() + EXIT_TIMEOUT_S
        while await self._container.exit_code() is None:
            if time.monotonic() > deadline:
                raise ControlError(f"Docker still lists {self._container.name} as running, but its process is gone.")
            await asyncio.sleep(POLL_INTERVAL_S)


def shared_volume(name: str, labels: Mapping[str, str]) -> Mount:
    """Mounts the clock launcher's directory in memory, so that reading the clock never waits for a disk."""
    driver = DriverConfig("local", {"type": "tmpfs", "device": "tmpfs", "o": "size=8m,mode=0755"})
    return Mount(IMAGE.clock_directory, name, labels=dict(labels), driver_config=driver, no_copy=True)


def why_unsupported(images: Mapping[str, Image], holder: Image) -> str | None:
    """Returns the reason why the clock launcher cannot be used with one of these services, or None if it can."""
    for name, image in images.items():
        if image["Architecture"] != holder["Architecture"]:
            return f"the image of {name} is for {image['Architecture']}, but the engine runs {holder['Architecture']}"
    return None


async def replace_placeholder(node: Node, pid: int, command: Sequence[str]) -> None:
    """Makes the placeholder process exec the real command, under the skewed clock. Raises ControlError."""
    adopt = shlex.join(node.layout.clock_command("adopt", str(pid), _PLACEHOLDER, *command))
    await run_checked(node, "start the service", f"{adopt} || {{ kill -KILL {pid}; exit 1; }}")
