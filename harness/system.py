"""A system under test: how to install, start and inspect it, and how to talk to it.

The bundled Raft node is one (`harness.systems.raft`); others are added by the entry point group `raftstorm.systems`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Protocol, runtime_checkable

import msgspec

from raftstorm.checkers.checker import Checker
from raftstorm.harness.node import Node
from raftstorm.harness.node.capabilities import Membership, Processes, Replacements, Stored
from raftstorm.harness.world import World


class Status(msgspec.Struct, kw_only=True, frozen=True):
    """What a node reports about itself. Clocks are in nanoseconds, None if it does not report them: `wall` is the time
    that its own process sees (a clock fault shows here), `mono` its CLOCK_MONOTONIC (drift shows here)."""

    id: str
    term: int
    role: str
    leader: str | None
    commit: int
    applied: int
    wall: int | None = None
    mono: int | None = None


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


@runtime_checkable
class RunsProgram(Protocol):
    """A system whose server is a single program that `start_server` finds by its name. So a run can bring another one
    in the place of the installed one (`--server`)."""

    @property
    def program(self) -> Program: ...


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


@runtime_checkable
class HasWorkloads(Protocol):
    """A system that is made for other workloads than those which a run has by default."""

    @property
    def workloads(self) -> Sequence[str]:
        """What a run has if none are asked for."""


@runtime_checkable
class DeliversAgain(Protocol):
    """A system whose queues promise that each element comes out at least once: perhaps again, and in any order."""

    @property
    def at_least_once(self) -> bool: ...


class Held(msgspec.Struct, frozen=True):
    """What a node holds of one part of its state, once it has applied the log up to this index."""

    applied: int
    content: dict[str, int | str]
    """Whatever must be the same for all nodes: a revision, a number of messages, a hash."""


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


@runtime_checkable
class NamesFiles(Protocol):
    """A system that says which of its nodes' files hold what, so that disk faults can be aimed."""

    @property
    def files(self) -> Mapping[Stored, str]:
        """Patterns of their paths in the folder of data, in shell notation."""


@runtime_checkable
class SendsAsDialled(Protocol):
    """A system whose nodes send messages to each other only on TCP connections that they dialled, to the port of the
    other's `Node.peer_address`; a one-way cut can then leave the other direction open. (etcd's nodes, for example, also
    send on connections that the receiver has dialled.)"""

    @property
    def sends_as_dialled(self) -> bool: ...


@runtime_checkable
class StartsSlowly(Protocol):
    """A system whose servers need more time than most until they answer."""

    @property
    def starts_within_s(self) -> float:
        """After their start, on a busy machine."""


@runtime_checkable
class BearsDrift(Protocol):
    """A system whose servers run correctly while their monotonic clock runs fast or slow, and report it
    (`Status.mono`). They read it through the C library, and never ask the kernel to wait until a given time: under
    libfaketime that would last forever, as with Python's time.sleep and waits for a lock with a time-out."""

    @property
    def bears_drift(self) -> bool: ...


def bears_drift(system: System) -> bool:
    return isinstance(system, BearsDrift) and system.bears_drift


def patience_s(system: System, usual_s: float) -> float:
    """How long to wait for servers that were started."""
    return max(usual_s, system.starts_within_s) if isinstance(system, StartsSlowly) else usual_s


def sends_as_dialled(system: System) -> bool:
    return isinstance(system, SendsAsDialled) and system.sends_as_dialled


def at_least_once(system: System) -> bool:
    return isinstance(system, DeliversAgain) and system.at_least_once
