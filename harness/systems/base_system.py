"""A base class for systems whose servers the harness installs and starts."""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from copy import copy
from typing import Any, Final, Self

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.servers.node_logs import NodeLogs
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins import unknown
from raftstorm.harness.plugins.declarations import Parameter, declared_parameters, parse_settings, to_settings
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.bundle import pack
from raftstorm.harness.plugins.system import (
    PROBE_KEY,
    READY,
    UNAVAILABLE,
    Bug,
    Definite,
    Indefinite,
    Refused,
    Session,
    Status,
    traits,
)
from raftstorm.harness.shell.server import log_path, run_checked, server_pid
from raftstorm.harness.world import Disconnected, Unreachable, World

LINGER_S: Final = 0.1
"""Docker's port proxy accepts connections for a dead server too, but closes them within this time."""


class BaseSystem(ABC):
    """A `System` with defaults for everything except `name`, `install`, `start` and `connect`."""

    name: str
    packages: Sequence[str] = ()
    read_modes: Sequence[str] = ("linearizable",)
    unsupported: Mapping[str, str] = {}

    @abstractmethod
    async def install(self, nodes: Sequence[Node], options: Mapping[str, Any]) -> None:
        """Copies the server's files to every node, for example with `upload_code`."""

    @abstractmethod
    async def start(self, node: Node) -> int:
        """Starts the server with `start_server` and returns its pid."""

    @abstractmethod
    def connect(self, world: World, node: Node, *, timeout_s: float, session: str) -> Session:
        """Returns a session with one node. The annotated return type determines the supported workloads."""

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        """Reports a node as ready if an operation on it succeeds.

        Override this method to report roles, so that faults can target the leader."""
        try:
            with closing(self.connect(world, node, timeout_s=timeout_s, session="")) as session:
                await try_operation(session, self.read_modes[0])
        except (Definite, Indefinite) as error:
            return await unavailable(world, node, str(error))
        return Status(id=node.name, role=READY)

    async def upload_code(self, node: Node, files: Mapping[str, bytes]) -> None:
        """Uploads files to the node's code directory, where the server starts. Raises ControlError."""
        code = node.layout.code.lstrip("/")
        archive = pack({f"{code}/{path}": content for path, content in files.items()})
        await run_checked(node, f"install {self.name}", "tar -x -C /", archive)

    def check(self, options: Mapping[str, Any]) -> None:
        """Validates the system's options. Raises BadInput for `--node-source`, an unknown bug or a bad pattern."""
        for name in ("failure_log_patterns", "ignored_log_patterns"):
            _check_patterns(f"{name} of {self.name}", getattr(self, name, ()))
        events = traits(self).log_events
        if not isinstance(events, Mapping):
            raise BadInput(f"log_events of {self.name} must be a dict of regular expressions by name, not {events!r}.")
        _check_patterns(f"log_events of {self.name}", list(events.values()))
        commands = traits(self).leader_commands
        if not isinstance(commands, Mapping) or not all(map(_is_command, commands.values())):
            raise BadInput(f"leader_commands of {self.name} must be a dict of commands by role, not {commands!r}.")
        if options.get("source") is not None:
            raise BadInput(f"--system {self.name} does not support --node-source: it does not run from source.")
        bug, bugs = options.get("bug"), self.bugs(options)
        if bug is not None and bug not in bugs:
            raise unknown(f"bug of {self.name}", bug, sorted(bugs) or ["none"])

    def checkers(self) -> Sequence[Checker]:
        declared = traits(self)
        failures, ignored = tuple(declared.failure_log_patterns), tuple(declared.ignored_log_patterns)
        return (NodeLogs(failure_patterns=failures, ignored_patterns=ignored, strict=declared.strict_logs),)

    async def pid(self, node: Node) -> int | None:
        return await server_pid(node)

    def log_files(self, node: Node) -> Mapping[str, str]:
        return {"node.log": log_path(node)}

    def bugs(self, options: Mapping[str, Any]) -> Mapping[str, Bug]:
        return {}


class TunableSystem(BaseSystem):
    """A system whose class declares server settings with `parameter`."""

    settings: Sequence[str] = ()
    """The NAME=VALUE settings that differ from the defaults."""

    def parameters(self) -> Mapping[str, Parameter]:
        return declared_parameters(type(self))

    def with_parameters(self, settings: Sequence[str]) -> Self:
        """Returns a copy with these NAME=VALUE settings. Raises BadInput."""
        system = copy(self)
        vars(system).update(parse_settings(self.parameters(), settings))
        system.settings = to_settings(system.changed_parameters())
        return system

    def changed_parameters(self) -> dict[str, Any]:
        """Returns the values that differ from their defaults. Only those should reach the server, whose own defaults
        vary between versions."""
        declared = self.parameters()
        return {name: getattr(self, name) for name in declared if getattr(self, name) != declared[name].default}


def _is_command(value: object) -> bool:
    return isinstance(value, str | list | tuple)


def _check_patterns(label: str, patterns: object) -> None:
    if not isinstance(patterns, tuple | list) or not all(isinstance(pattern, str) for pattern in patterns):
        raise BadInput(f"{label} must be a tuple of regular expressions as strings, not {patterns!r}.")
    for pattern in patterns:
        try:
            re.compile(pattern)
        except re.error as error:
            raise BadInput(f"{label} has the invalid regular expression {pattern!r}: {error}.") from error


async def try_operation(session: Any, mode: str) -> None:
    """Tests whether a node serves requests, with one operation that does not affect any workload.

    Raises Definite (no effect) or Indefinite (unknown outcome)."""
    for name in ("read", "set_read", "counter_read", "published", "owners", "read_together"):
        if hasattr(session, name):
            key_or_keys = [PROBE_KEY] if name == "read_together" else PROBE_KEY
            await getattr(session, name)(key_or_keys, mode=mode, min_index=0)
            return
    for name, arguments in {"dequeue": [PROBE_KEY], "generate": [], "acquire": [PROBE_KEY]}.items():
        if hasattr(session, name):
            with suppress(Refused):
                await getattr(session, name)(*arguments)
            return
    raise BadInput("The system has no operation that can test whether a node is ready: implement status().")


async def unavailable(world: World, node: Node, detail: str) -> Status | None:
    """Returns the status of a node whose probe failed, or None if its server is not even listening.

    A server that restarts during a partition cannot serve requests, but the restart has succeeded.
    """
    try:
        with closing(await world.connect(node.host, node.port, timeout_s=1.0)) as connection, suppress(TimeoutError):
            async with world.timeout(LINGER_S):
                await connection.receive_some()
    except (Unreachable, Disconnected):
        return None
    return Status(id=node.name, role=UNAVAILABLE, detail=detail)
