"""How clients get to the nodes: the groups that faults tell apart, and a client program inside the cluster's network.

A run with client faults has two groups of clients, the even and the odd processes. Each has a path of its own to the
nodes. Status polls, hooks and faults belong to neither group, so a node never looks down because clients are cut off.
"""

from __future__ import annotations

from typing import Final, Protocol

EVEN: Final = "even"
ODD: Final = "odd"
CLIENT_GROUPS: Final = (EVEN, ODD)


class ProgramOutput(Protocol):
    """Receives what a program does. Its methods are called on the event loop."""

    def on_stdout(self, data: bytes) -> None: ...
    def on_stderr(self, data: bytes) -> None: ...

    def on_exit(self, code: int | None) -> None:
        """Called once, after all output."""


class RunningProgram(Protocol):
    """A process with pipes. No method blocks, and none fails if the process has exited."""

    def write(self, data: bytes) -> None: ...
    def close_stdin(self) -> None: ...
    def kill(self) -> None: ...


class ClientService(Protocol):
    """A client program that the backend runs inside the cluster's network, once for each group that asks for it."""

    async def launch(self, group: str, output: ProgramOutput) -> RunningProgram:
        """Starts the program. The group's previous process must have exited. Raises CannotRun."""

    async def address(self, group: str) -> str | None:
        """Returns the IP address of a group's program, or None while it is not running. Raises CannotRun."""
