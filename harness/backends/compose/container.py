"""The container of one compose service: its creation options, state, health check and log."""

from __future__ import annotations

import asyncio
import re
import tarfile
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from math import ceil
from pathlib import Path
from threading import Thread
from types import SimpleNamespace
from typing import Any, Final, Literal, TypeVar

import docker
from docker.types import LogConfig, Mount
from docker.utils import version_gte

from raftstorm.harness.backends.compose.images import Image
from raftstorm.harness.backends.compose.log_mirror import start_mirror
from raftstorm.harness.backends.compose.service_definition import Service
from raftstorm.harness.backends.docker.engine import engine_errors
from raftstorm.harness.backends.uncancellable_tasks import in_thread
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.backend import FileContent, ServerSetup
from raftstorm.harness.plugins.node import CommandResult
from raftstorm.harness.shell import assertion_files
from raftstorm.results.storage.masking import mask

T = TypeVar("T")

POLL_INTERVAL_S: Final = 0.1
_WHOLE_LOG: Final = LogConfig(type="json-file", config={"max-size": "1000g", "max-file": "2"})
"""Overrides the daemon's rotation, which could drop an early panic. A single file would conflict with `compress`."""
_IDLE: Final = re.compile(r"(\S*/)?((ba|a|z)?sh|cat|sleep (inf\w*|\d{3,}|\d+[hd])|tail -[fF] .*)")
"""A command that only keeps a container running."""
_WRAPPER: Final = re.compile(r"(\S*/)?((ba|a|z)?sh|docker-init|tini|dumb-init) ")
"""A command that only runs another one."""
_HEALTH_DEFAULTS: Final = {
    "Test": ["NONE"],
    "Interval": 30e9,
    "Timeout": 30e9,
    "StartPeriod": 0,
    "StartInterval": 5e9,
    "Retries": 3,
}


@dataclass
class ContainerSpec:
    """The command and settings of a service's container. `argv` is the entrypoint followed by the command."""

    argv: list[str]
    environment: dict[str, str]
    mounts: list[Mount]
    host_options: dict[str, Any]
    create_options: dict[str, Any] = field(default_factory=dict)
    attached: bool = False
    """True if the harness attaches to the container. Its output is then not logged, and its input ends on detaching."""


def container_spec(service: Service, image: Image, mounts: Sequence[Mount]) -> ContainerSpec:
    """Merges a service with its image's defaults. As in Docker, overriding the entrypoint drops the image's command."""
    defaults = image["Config"]
    if service.entrypoint is None:
        argv = [*(defaults.get("Entrypoint") or ()), *(service.command or defaults.get("Cmd") or ())]
    else:
        argv = [*service.entrypoint, *(service.command or ())]
    if not argv:
        raise CannotRun(f"Service {service.name} has no command, and neither does its image.")
    assignments = [entry.partition("=") for entry in defaults.get("Env") or ()]
    environment = {name: value for name, _, value in assignments} | dict(service.environment)
    return ContainerSpec(argv, environment, list(mounts), dict(service.host_options), dict(service.create_options))


def server_setup(service: Service, image: Image) -> ServerSetup:
    variables = [f"{name}={value}" for name, value in service.environment.items()]
    mounted = {each.target: Path(each.source) for each in service.volumes if each.kind == "bind"}
    inline = {each.target: each.source for each in service.volumes if each.kind == "inline"}
    inputs = [*mounted.values(), *([Path(service.build.get("context", "."))] if service.build else [])]
    command = [*variables, *container_spec(service, image, ()).argv]
    return ServerSetup(command, {**mounted, **inline}, [path for path in inputs if path.exists()])


class ServiceContainer:
    """A handle to a service's container. All methods raise CannotRun if the engine fails."""

    def __init__(self, client: docker.DockerClient, name: str, service: Service, image: Image) -> None:
        self.name = name
        self.service = service
        self._api = client.api
        self.image = image
        self.log_mirror: Thread | None = None
        self._earlier_log = b""
        """The output of the containers that this one has replaced."""
        self._earlier_stamped_log = b""

    @property
    def _health(self) -> dict[str, Any]:
        inherited = {key: value for key, value in (self.image["Config"].get("Healthcheck") or {}).items() if value}
        return {**_HEALTH_DEFAULTS, **inherited, **self.service.healthcheck}

    async def create(self, spec: ContainerSpec, labels: Mapping[str, str]) -> None:
        # Compose labels the images that it builds, and would adopt a container that inherits those labels.
        inherited = self.image["Config"].get("Labels") or {}
        disowned = {key: "" for key in inherited if key.startswith("com.docker.compose.")}

        def create() -> None:
            self._api.create_container(
                self.image["Id"],
                name=self.name,
                platform=self.service.platform,
                entrypoint=spec.argv,
                environment=spec.environment,
                labels={**disowned, **labels},
                stop_signal=self.service.stop_signal,
                detach=not spec.attached,
                healthcheck={"Test": ["NONE"]},  # see `is_healthy`
                host_config=self._api.create_host_config(
                    mounts=spec.mounts,
                    log_config=LogConfig(type="none") if spec.attached else _WHOLE_LOG,
                    **spec.host_options,
                ),
                **spec.create_options,
            )

        await self.call("create", create)

    async def remove(self) -> None:
        """Removes the stopped container, so that it can be created again. Its log and named volumes are kept."""
        self._earlier_log, self._earlier_stamped_log = await self.log(), await self.log(stamped=True)
        await self.call("remove", partial(self._api.remove_container, self.name, v=True))

    async def start(self) -> None:
        await self.call("start", partial(self._api.start, self.name))

    async def change_state(self, action: Literal["kill", "stop", "start", "pause", "unpause"]) -> None:
        """Does what the Docker command of that name does."""
        grace_s = self.service.stop_grace_period_s
        options = {"timeout": ceil(grace_s)} if action == "stop" and grace_s is not None else {}
        await self.call(action, partial(getattr(self._api, action), self.name, **options))

    async def inspect(self) -> dict[str, Any]:
        return dict(await self.call("inspect", partial(self._api.inspect_container, self.name)))

    async def exit_code(self) -> int | None:
        """Returns the exit code, or None while the container runs."""
        state = (await self.inspect())["State"]
        return None if state["Running"] else int(state["ExitCode"])

    async def is_idle(self) -> bool:
        """Returns True if its processes only keep it running, as an interactive shell or `sleep infinity` does."""
        with suppress(CannotRun):  # it has just exited
            processes = (await self.call("list the processes of", partial(self._api.top, self.name)))["Processes"]
            commands = [process[-1].strip() for process in processes or () if not _WRAPPER.match(process[-1])]
            return bool(commands) and all(map(_IDLE.fullmatch, commands))
        return False

    async def log(self, *, stamped: bool = False) -> bytes:
        """Returns stdout and stderr, across all restarts. If `stamped`, each line begins with the engine's time."""
        current = await self.call("read the log of", lambda: self._api.logs(self.name, timestamps=stamped))
        earlier = self._earlier_stamped_log if stamped else self._earlier_log
        return earlier + current

    def read_files(self, directory: str, since_s: int, add: Callable[[str, FileContent], None]) -> None:
        """Passes on all entries, and the content of those modified since then. It blocks, and works after an exit."""
        chunks, _ = self._api.get_archive(self.name, directory, chunk_size=1 << 16)
        stream: Any = SimpleNamespace(read=lambda size: next(chunks, b""))  # tarfile buffers what it did not ask for
        try:
            with tarfile.open(fileobj=stream, mode="r|") as archive:
                for entry in archive:
                    name = str(Path(directory).parent / entry.name).lstrip("/")
                    entry.linkname = str(Path(directory).parent / entry.linkname).lstrip("/")
                    add(name, (entry, archive if entry.mtime >= since_s else None))
        except tarfile.TarError as error:
            raise CannotRun(f"Docker's copy of {directory} is incomplete: {error}.") from error

    async def start_log_mirror(self) -> None:
        if self.log_mirror is None:
            self.log_mirror = await self.call("attach to", partial(start_mirror, self._api, self.name))

    async def log_tail(self) -> str:
        tail = await self.call("read the log of", lambda: self._api.logs(self.name, tail=5))
        lines = mask(tail, foreign=True).decode(errors="replace").strip().splitlines()
        return "\n".join("".join(filter(str.isprintable, line))[:300] for line in lines)

    @property
    def has_health_check(self) -> bool:
        return bool(self._health["Test"][0] != "NONE")

    @property
    def health_deadline_s(self) -> float:
        """The time by which Docker would have declared the container unhealthy, with an interval for the checks."""
        return float(self._health["StartPeriod"] + (self._health["Retries"] + 1) * self._health["Interval"]) / 1e9

    def health_interval_s(self, running_s: float) -> float:
        """Returns how long Docker would wait before the next health check. Engine 25 added `start_interval`."""
        is_early = running_s * 1e9 < self._health["StartPeriod"] and version_gte(self._api.api_version, "1.44")
        return float(self._health["StartInterval" if is_early else "Interval"]) / 1e9

    async def is_healthy(self) -> bool:
        """Runs the health check once.

        The engine's own checks are disabled. They would keep starting processes inside a paused node."""
        kind, *command = self._health["Test"]
        if kind == "CMD-SHELL":
            command = [*(self.image["Config"].get("Shell") or ("/bin/sh", "-c")), *command]
        try:
            result = await self.execute(command, timeout_s=self._health["Timeout"] / 1e9)
        except CannotRun:  # the check timed out, or the container has just exited
            return False
        if result.stdout.startswith("OCI runtime") and "executable file not found" in result.stdout:
            raise CannotRun(f"Docker could not run the health check of service {self.service.name}: {result.stdout}")
        return result.exit_code == 0

    async def execute(self, argv: Sequence[str], *, timeout_s: float, server_pid: str = "") -> CommandResult:
        """Runs a program in the container. One that times out is abandoned, since the engine cannot kill it."""
        action = "run a command in"
        # A program that uses the assertion SDK would otherwise truncate the file of the server's assertions.
        environment = {assertion_files.VARIABLE: "/dev/null"} | ({"PID": server_pid} if server_pid else {})
        create = partial(self._api.exec_create, self.name, list(argv), environment=environment)
        process = (await self.call(action, create))["Id"]
        stream = await self.call(action, lambda: self._api.exec_start(process, stream=True, demux=True))
        reader = ThreadPoolExecutor(1)  # a slow command must not occupy one of the event loop's few threads
        try:
            async with asyncio.timeout(timeout_s):
                chunks = await asyncio.wrap_future(reader.submit(lambda: list(stream)))
                state = await self.call(action, partial(self._api.exec_inspect, process))
                while state["Running"]:  # the output may end before the process does
                    await asyncio.sleep(POLL_INTERVAL_S)
                    state = await self.call(action, partial(self._api.exec_inspect, process))
        except TimeoutError:
            raise CannotRun(f"A command in service {self.service.name} timed out after {timeout_s:g} s.") from None
        finally:
            reader.shutdown(wait=False)
            with suppress(docker.errors.DockerException, OSError):  # streams over SSH cannot be closed
                stream.close()
            stream._response.close()  # type: ignore[attr-defined]  # the SDK leaves it open, and with it the socket
        stdout = b"".join(output or b"" for output, _ in chunks).decode(errors="replace")
        stderr = b"".join(errors or b"" for _, errors in chunks).decode(errors="replace")
        return CommandResult(state["ExitCode"], stdout, stderr)

    async def call(self, action: str, request: Callable[[], T]) -> T:
        """Makes a blocking engine request. `action` completes the message "Docker could not ... service NAME"."""
        with engine_errors(f"{action} service {self.service.name}"):
            return await in_thread(request)
