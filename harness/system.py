"""A system under test: how to install, start and inspect it, and how to talk to it.

The bundled Raft node is one (`harness.systems.raft`); others are added by the entry point group `raftstorm.systems`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Final, Protocol, runtime_checkable

import msgspec

from raftstorm.checkers.checker import Checker
from raftstorm.harness.node import Node
from raftstorm.harness.node.capabilities import Membership, Processes, Replacements, Stored
from raftstorm.harness.world import World

READY: Final = "ready"
"""The role of a node that serves requests, in a system that does not report a leader."""
UNAVAILABLE: Final = "unavailable"
"""The role of a node that accepts connections but does not serve requests."""


class Status(msgspec.Struct, kw_only=True, frozen=True):
    """A node's view of itself. Only `role` is required; faults target the "leader" with the highest term."""

    id: str = ""
    term: int = 0
    role: str
    leader: str | None = None
    commit: int = 0
    applied: int = 0
    wall: int | None = None
    """The server's wall clock in nanoseconds, which verifies clock faults."""
    mono: int | None = None
    """The server's CLOCK_MONOTONIC in nanoseconds, which verifies drift."""
    detail: str | None = None
    """Why the node does not serve requests, if that is known."""


class Bug(msgspec.Struct, kw_only=True, frozen=True):
    """A deliberate bug of a system's nodes. Only its name and description are required."""

    name: str
    description: str
    breaks: str = ""
    """The broken rule, and its source."""
    group: str = ""
    checks: tuple[str, ...] = ()
    """The kinds of check that should find it."""
    found_by: dict[str, str] = {}
    """Options of `raftstorm run` with which it should show, in addition to the defaults."""
    simulator_only: str | None = None
    """Why a cluster of containers cannot show it."""
    report: str | None = None
    """Where such a mistake was reported publicly."""


class Answer(msgspec.Struct, kw_only=True, frozen=True, gc=False):
    """A definite answer. A cas that did not match has matched=False and `value` the value seen."""

    value: Any = None
    matched: bool = True
    log_index: int | None = None
    session: str | None = None
    """The session of the command, if it was not this one (the command was sent again for another)."""


class Definite(Exception):
    """It certainly did not happen. `str(error)` is a kebab-case reason."""


class Refused(Definite):
    """The system did what it was asked to, and its state said no: the lock is held, the account is too low."""


class Indefinite(Exception):
    """It may have happened, may still happen, or never will."""


class Session(Protocol):
    """A session with one node. What it can do is in `harness.session`. Every method there raises Definite or
    Indefinite."""

    session: str

    def close(self) -> None: ...


@runtime_checkable
class Registers(Protocol):
    """Keys with values."""

    async def read(self, key: str, *, mode: str, min_index: int = 0) -> Answer: ...
    async def write(self, key: str, value: Any) -> Answer: ...
    async def cas(self, key: str, expected: Any, new: Any) -> Answer: ...


class KeyValue(Session, Registers, Protocol):
    """A session with one node of a key-value system."""


@runtime_checkable
class Demanding(Protocol):
    """A system whose nodes need something that a host may lack (node images have it)."""

    def demands(self) -> Mapping[str, str]:
        """The requirements: a name that tells people what to install -> a shell command that succeeds if it is
        there."""


class Program(msgspec.Struct, frozen=True):
    """A server program: the command that starts it, and the Debian package that brings it."""

    command: str
    package: str

    @property
    def test(self) -> str:
        """A shell command that succeeds where it is installed."""
        return f"command -v {self.command}"


class System(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def packages(self) -> Sequence[str]:
        """Debian packages that its nodes need, in addition to those of every node: containers get an image with
        them."""

    @property
    def read_modes(self) -> Sequence[str]:
        """Those of `harness.client.READ_MODES` that its sessions support."""

    @property
    def lacks(self) -> Mapping[str, str]:
        """What cannot be done to its nodes although the place could (fields of `harness.cluster.Capabilities`), and
        why: the end of a sentence."""

    def checkers(self) -> Sequence[Checker]:
        """What must hold of its nodes' logs and traces, whatever clients saw."""

    def check(self, options: Mapping[str, Any]) -> None:
        """Raises BadInput, in one sentence, for invalid options, before anything is started."""

    async def install(self, nodes: Sequence[Node], options: Mapping[str, Any]) -> None:
        """Brings configuration (and, with options["source"], changed code) to every node. `options["bug"]` names a
        deliberate bug. Raises BadInput, ControlError."""

    async def start(self, node: Node) -> int:
        """Starts the server process and returns its pid. It need not be ready yet. Raises ServerEnded if it ends at
        once (because it refuses to run from what its disk has), and ControlError."""

    async def pid(self, node: Node) -> int | None:
        """The pid of the running (or stopped, SIGSTOP) server process."""

    def connect(self, world: World, node: Node, *, timeout_s: float, session: str) -> Session:
        """A session that dials on first use; each call is limited by `timeout_s`. Annotate the method with the class of
        the system's sessions: `harness.session` looks there for what they can do."""

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        """None if the node does not answer in time."""

    def log_files(self, node: Node) -> Mapping[str, str]:
        """Name in the run folder (nodes/NAME/...) -> path on the node: logs, and `trace.jsonl`."""

    def bugs(self, options: Mapping[str, Any]) -> Mapping[str, Bug]:
        """Deliberate bugs with which nodes can be started, by name (those of options["source"], if that is given).
        Raises BadInput."""


@runtime_checkable
class TellsVersion(Protocol):
    """A system whose servers say which version they are, so that runs can be told apart by it."""

    async def version(self, world: World, node: Node, *, timeout_s: float) -> str | None:
        """None if the node does not answer in time."""


class Held(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a node holds of one part of its state, once it has applied the log up to this index."""

    applied: int
    content: dict[str, int | str]
    """Whatever must be the same for all nodes: a revision, a number of messages, a hash."""
    entries: dict[str, str] = {}
    """Immutable items, such as messages by sequence number. All nodes that have an item must agree on it, even if they
    have applied different indexes."""


@runtime_checkable
class TellsState(Protocol):
    """A system whose nodes can be compared with each other."""

    async def state(self, world: World, node: Node, *, timeout_s: float) -> Mapping[str, Held] | None:
        """By part: one for each log that the nodes replicate. None if the node does not answer in time, or while it is
        still applying entries."""


@runtime_checkable
class ChangesMembers(Protocol):
    """A system whose nodes can leave the cluster and come back: it offers this by having the method."""

    def membership(self, world: World, nodes: Sequence[Node]) -> Membership: ...


@runtime_checkable
class ReplacesNodes(Protocol):
    """A system whose nodes can be lost with all their data, and replaced: it offers this by having the method."""

    def replacements(
        self, world: World, nodes: Sequence[Node], processes: Processes, membership: Membership
    ) -> Replacements:
        """`membership`: its own, which other faults change too."""


@dataclass(frozen=True, kw_only=True)
class Traits:
    """The optional attributes of a system, with their defaults. A system sets only those that differ."""

    workloads: Sequence[str] = ()
    """The default workloads. If empty, they follow from the operations and read modes that the system supports."""
    at_least_once: bool = False
    """True if queues may deliver an element more than once, and in any order."""
    starts_within_s: float = 0.0
    """How long a server may take to become ready on a busy machine, if the usual timeouts are too short."""
    program: Program | None = None
    """The server's executable, if it is a single file. `--server` can then replace it."""
    files: Mapping[Stored, str] = field(default_factory=dict)
    """Glob patterns for log and snapshot files in the data directory, so that disk faults can target either."""
    sends_as_dialled: bool = False
    """True if nodes send peer messages only on connections that they opened themselves. A one-way partition can then
    leave the other direction working. (etcd also sends on connections that the receiver opened.)"""
    gives_up_s: float | None = None
    """The TCP_USER_TIMEOUT of peer connections, which the local backend emulates. None means the Linux default."""
    bears_drift: bool = False
    """True if servers work while their monotonic clock runs fast or slow, and report it in `Status.mono`. They must
    read it through libc and never wait for an absolute deadline, which would block forever under libfaketime."""
    source_directory: Path | None = None
    """The server's Python sources, if it runs from source. Runs record their commit; `--node-source` replaces them."""
    simulated: bool = False
    """True if the simulator can run this system."""
    client_ports: Sequence[int] = ()
    """The standard numbers of the ports that clients use. The first is the main one."""
    peer_ports: Sequence[int] = ()
    """The ports that nodes use among themselves, in the same form as `client_ports`."""
    data_directory: str | None = None
    """Where an unmodified image stores its data, if the volumes in the compose file do not make that clear."""
    omitted_operations: Sequence[str] = ()
    """Session methods that workloads must not call: "cas", "set_remove" or "set_contains"."""
    client_only: bool = False
    """True if the system cannot install or start servers, so that they must come from a compose file."""


def traits(system: object) -> Traits:
    """Read a system's optional attributes. Systems need no base class, so the defaults are filled in here."""
    return Traits(**{item.name: getattr(system, item.name) for item in fields(Traits) if hasattr(system, item.name)})
