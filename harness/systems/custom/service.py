"""A system whose servers are installed on SSH hosts, and run by their service manager."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import Any

from raftstorm.harness.errors import BadInput, ServerEnded
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Service
from raftstorm.harness.shell.execution import required
from raftstorm.harness.shell.server import launch, log_tail, run_checked, server_pid, service_command
from raftstorm.harness.systems.custom.system import ClientSystem


class ServiceSystem(ClientSystem):
    """Wraps a `Client` class for a service of the SSH hosts. Each run starts it, stops it and removes its data."""

    start_command = ""
    stop_command = ""
    pid_file = ""
    pid_command = ""
    """Prints the main pid of a service that has no `pid_file`."""
    data_directory = ""
    """It must exist and be empty before a run."""
    log_file = ""
    log_command = ""
    """Keeps printing the new log lines of a service that has no `log_file`."""
    stop_grace_period_s = 30.0

    @property
    def host_service(self) -> Service:
        # A client's own `data_directory` is that of its image.
        data = type(self).data_directory or self.data_directory
        return Service(self.stop_command, self.pid_file, self.pid_command, data, self.log_file, self.log_command)

    def check(self, options: Mapping[str, Any]) -> None:
        super().check(options)
        if self.log_file and self.log_command:
            raise BadInput(f"{type(self).__name__} must not set both log_file and log_command.")
        for names in ("start_command", "stop_command", "pid_file or pid_command", "data_directory"):
            values = [value for name in names.split(" or ") if (value := getattr(self, name))]
            if len(values) != 1 or not isinstance(values[0], str):
                raise BadInput(f"{type(self).__name__} must set {names} to one string.")
        for name in ("pid_file", "data_directory", "log_file"):
            if (path := getattr(self.host_service, name)) and not path.startswith("/"):
                raise BadInput(f"{name} of {type(self).__name__} must be an absolute path, not {path!r}.")

    async def replace_file(self, node: Node, path: str, text: str) -> None:
        """Writes a file on the host, such as the service's configuration. The original is restored after the run."""
        await run_checked(node, f"write {path}", service_command(node, "replace_file", path), text.encode())

    async def start(self, node: Node) -> int:
        is_first = not node.command
        exports = (f"export {name}={shlex.quote(value)}; " for name, value in node.join_environment.items())
        node.command[:] = ["sh", "-c", command := "".join([*exports, self.start_command])]
        if is_first and "systemd-run" not in self.start_command:  # a transient unit does not exist yet
            await run_checked(node, "use the service", service_command(node, "check_stop_command"))
        with required("start the service"):
            await launch(node, ["sh", "-c", f"exec {service_command(node, 'launch', command)}"], "/")
        if is_first:
            await run_checked(node, "use the service", service_command(node, "take_over", str(node.layout.client_port)))
        if (pid := await server_pid(node)) is None:
            problem = f"{self.pid_file or self.pid_command} names no running process"
            raise ServerEnded(node.name, f"{problem}\n{await log_tail(node)}")
        return pid

    async def pid(self, node: Node) -> int | None:
        if (pid := await server_pid(node)) is not None:
            return pid
        # A supervisor may have restarted it. The new process then needs a node-parent, which records its exit.
        if not (await node.control.run(service_command(node, "pid"))).stdout.strip():
            return None
        with required("find the service"):
            await launch(node, ["true"], "/")
        return await server_pid(node)
