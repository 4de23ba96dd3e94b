"""The interface of a system under test: how to install, start, inspect and connect to it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, fields
from enum import IntEnum
from pathlib import Path
from typing import Any, Final, Protocol, runtime_checkable

import msgspec

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.limits import Limit
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import FileKind, Membership, Processes, Replacements
from raftstorm.harness.world import World

READY: Final = "ready"
"""The role of a node that serves requests, in a system that does not report a leader."""
UNAVAILABLE: Final = "unavailable"
"""The role of a node that accepts connections but does not serve requests."""
SUPPORTING: Final = "supporting"
"""The role in the status of a running node whose part of the topology, such as a lock service, serves no clients.
The leader of that part is not the cluster's leader."""


PROBE_KEY: Final = "raftstorm-probe"
"""No workload uses this key."""


class _Omitted(IntEnum):
    """The default of a number in `Status`. It equals 0 for the plug-ins that calculate with it."""

    OMITTED = 0


_NUMBERS: Final = ("term", "commit", "applied")
_INDEXES: Final = ("commit", "applied", "last_index", "snapshot_index")
_BUILTIN: Final = frozenset({int, str, bool, float, type(None), _Omitted})


def _builtin(value: Any) -> Any:
    """Replaces subclasses of the JSON types, such as pymongo's Int64, which cannot be encoded, with the plain types."""
    if type(value) in _BUILTIN or (type(value) is list and _BUILTIN.issuperset(map(type, value))):
        return value
    if isinstance(value, dict):
        return {_builtin(key): _builtin(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        items = map(_builtin, value)
        return list(items) if isinstance(value, list) else tuple(items)
    # Unlike int(value) and str(value), these ignore what the subclass overrides.
    for kind, convert in ((int, int.__int__), (str, str.__str__), (float, float.__float__)):
        if isinstance(value, kind):
            return convert(value)  # type: ignore[arg-type]
    return value


def _use_builtin_types(struct: msgspec.Struct) -> None:
    values = msgspec.structs.astuple(struct)
    if not _BUILTIN.issuperset(map(type, values)):
        for name, value in zip(struct.__struct_fields__, values, strict=True):
            msgspec.structs.force_setattr(struct, name, _builtin(value))


class Status(msgspec.Struct, kw_only=True, frozen=True):
    """A node's view of itself. Only `role` is required; faults target the "leader" with the highest term."""

    id: str = ""
    term: int = _Omitted.OMITTED
    role: str
    leader: str | None = None
    commit: int = _Omitted.OMITTED
    applied: int = _Omitted.OMITTED
    wall: int | None = None
    """The server's wall clock in nanoseconds, which verifies clock faults."""
    mono: int | None = None
    """The server's CLOCK_MONOTONIC in nanoseconds, which verifies drift."""
    detail: str | None = None
    """Why the node does not serve requests, if that is known."""
    vote: Any = None
    """The node for which this one has voted in `term`, if any. This and the next four are for `implements_raft`."""
    last_index: int | None = None
    last_term: int | None = None
    """The index and the term of the last entry of the log, or of the snapshot if that is later."""
    hash: Any = None
    """A hash of the state machine after it has applied exactly the entries up to `applied`."""
    snapshot_index: int | None = None
    """The last index that its newest snapshot covers, or 0 if it has none."""
    voters: Sequence[str] | None = None
    """The names of the voters in the configuration that this node uses now. It need not be one of them."""
    learners: Sequence[str] | None = None
    outgoing: Sequence[str] | None = None
    """In a joint configuration, the former voters, of which a majority is needed too."""
    groups: Mapping[str, Status] | None = None
    """In a sharded system, the node's status in each of its replication groups. `role` is "leader" if it leads any."""

    def __post_init__(self) -> None:
        _use_builtin_types(self)
        for name in _NUMBERS:
            if getattr(self, name) is None:
                msgspec.structs.force_setattr(self, name, _Omitted.OMITTED)
        for name in _INDEXES:  # a log that begins at index 0 has -1 for none
            if getattr(self, name) == -1:
                msgspec.structs.force_setattr(self, name, 0)

    @property
    def omitted(self) -> list[str]:
        """Which of `term`, `commit` and `applied` were left out. Those read as 0, but are unknown."""
        return [name for name in _NUMBERS if getattr(self, name) is _Omitted.OMITTED]

    @property
    def position(self) -> int | None:
        """How far the node has followed the log: `applied`, or else `commit`, or None if it reports neither."""
        return next((each for each in (self.applied, self.commit) if each is not _Omitted.OMITTED), None)


class Bug(msgspec.Struct, kw_only=True, frozen=True):
    """A deliberate bug that a system's nodes can be started with. Only the name and description are required."""

    name: str
    description: str
    breaks: str = ""
    """The invariant that the bug violates, and its source."""
    group: str = ""
    checks: tuple[str, ...] = ()
    """The kinds of check that should find it."""
    found_by: dict[str, str] = {}
    """Extra options of `raftstorm run` that should expose the bug."""
    simulator_only: str | None = None
    """Why real nodes cannot expose the bug."""
    report: str | None = None
    """A public report of such a bug in a real system."""


class Response(msgspec.Struct, kw_only=True, frozen=True, gc=False):
    """The result of a completed operation. A failed compare-and-set has `matched=False` and the value it found."""

    value: Any = None
    matched: bool = True
    log_index: int | None = None
    session: str | None = None
    """The session that owns the command, if this call resent another session's command."""

    def __post_init__(self) -> None:
        _use_builtin_types(self)


class Definite(Exception):
    """The operation certainly had no effect. `str(error)` is a short kebab-case reason."""


class Refused(Definite):
    """The system processed the request and rejected it, for example because the lock is held."""


class NotLeader(Definite):
    """The node rejected the request without effect, because only the leader serves it. Most clients switch nodes."""


class Indefinite(Exception):
    """The outcome is unknown: the operation may have taken effect, or may still do so later."""


class Session(Protocol):
    """A connection to one node. session.py lists its possible operations, which raise Definite or Indefinite."""

    session: str

    def close(self) -> None: ...


@runtime_checkable
class Registers(Protocol):
    """Read, write and compare-and-set on individual keys."""

    async def read(self, key: str, *, mode: str, min_index: int = 0) -> Response: ...
    async def write(self, key: str, value: Any) -> Response: ...
    async def cas(self, key: str, expected: Any, new: Any) -> Response: ...


class KeyValue(Session, Registers, Protocol):
    """A session with one node of a key-value system."""


@runtime_checkable
class ListsPrerequisites(Protocol):
    """A system with prerequisites that SSH hosts or the local machine may be missing."""

    def prerequisites(self) -> Mapping[str, str]:
        """Maps a description of each prerequisite to a shell command that succeeds if it is met."""


class Program(msgspec.Struct, frozen=True):
    """A server executable and the Debian package that provides it, if any."""

    command: str
    package: str = ""

    @property
    def test(self) -> str:
        """A shell command that succeeds if the executable is installed."""
        return f"command -v {self.command}"


class Service(msgspec.Struct, frozen=True):
    """What a backend needs in order to prepare and reset a host's service. `ServiceSystem` describes the fields."""

    stop_command: str
    pid_file: str
    pid_command: str
    data_directory: str
    log_file: str
    log_command: str


class System(Protocol):
    """The interface that every system under test implements. `Traits` lists the optional attributes."""

    @property
    def name(self) -> str: ...

    @property
    def packages(self) -> Sequence[str]:
        """Debian packages to add to the node image."""

    @property
    def read_modes(self) -> Sequence[str]:
        """The entries of `harness.plugins.client.READ_MODES` that sessions support."""

    @property
    def unsupported(self) -> Mapping[str, str]:
        """Unsupported capabilities (fields of `Capabilities`), each with a lower-case reason for error messages."""

    def checkers(self) -> Sequence[Checker]:
        """Returns the checkers for the nodes' logs and traces."""

    def check(self, options: Mapping[str, Any]) -> None:
        """Raises BadInput if the options are invalid. This runs before any node is started."""

    async def install(self, nodes: Sequence[Node], options: Mapping[str, Any]) -> None:
        """Copies the configuration to every node. Raises BadInput or ControlError.

        `options["source"]` is a directory with modified server code, and `options["bug"]` names a deliberate bug.
        `options["programs"]` has the paths given with `--server` and `--upgrade-to`, and `options["needs"]` the session
        protocols that the workloads use.
        """

    async def start(self, node: Node) -> int:
        """Starts the server and returns its pid, without waiting until it is ready.

        Raises ServerEnded if it exits immediately, for example over corrupt data, or ControlError.
        """

    async def pid(self, node: Node) -> int | None:
        """Returns the pid of the running or paused server, or None if there is none."""

    def connect(self, world: World, node: Node, *, timeout_s: float, session: str) -> Session:
        """Returns a session that connects on first use and limits each call to `timeout_s`.

        `session` is a name under which no other session sends updates.

        Annotate the return type: that class determines which workloads the system supports.
        """

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        """Returns the node's status, or None if it does not respond in time."""

    def log_files(self, node: Node) -> Mapping[str, str]:
        """Maps file names in the run's nodes/NAME/ directory to the paths on the node to collect them from."""

    def bugs(self, options: Mapping[str, Any]) -> Mapping[str, Bug]:
        """Returns the deliberate bugs by name, taken from `options["source"]` if it is set. Raises BadInput."""


@runtime_checkable
class ReportsVersion(Protocol):
    """A system whose servers report their version, which each run records."""

    async def version(self, world: World, node: Node, *, timeout_s: float) -> str | None:
        """Returns the server's version, or None if it does not respond in time."""


@runtime_checkable
class KeepsPollsOpen(Protocol):
    def keeping_polls_open(self, world: World) -> AbstractContextManager[None]:
        """Until this context ends, `status` and `log_entries` may keep their connections for the next call."""


@runtime_checkable
class LocatesKeys(Protocol):
    """A sharded system that can tell which of the groups in `Status.groups` holds a key."""

    async def group_of(self, world: World, node: Node, key: str, *, timeout_s: float) -> str | None:
        """Returns the name of the group, or None if this node cannot tell in time."""


@runtime_checkable
class ReportsLog(Protocol):
    """A system with `implements_raft` whose nodes can list a part of their logs."""

    async def log_entries(
        self, world: World, node: Node, first: int, last: int, *, group: str, timeout_s: float
    ) -> Sequence[tuple[int, int, Any]] | None:
        """Returns the index, the term and the content of each entry from `first` to `last` that no snapshot covers, or
        None if the node does not respond in time. `group` is empty unless `Status.groups` is set."""


@runtime_checkable
class TransfersLeadership(Protocol):
    async def transfer_leadership(self, world: World, node: Node, to: str, *, timeout_s: float) -> None:
        """Asks a leader once to hand over to the node of this name. Raises Definite or Indefinite."""


class ReplicaSummary(msgspec.Struct, frozen=True, omit_defaults=True):
    """A summary of one node's replicated state after it has applied the log up to `applied`."""

    applied: int
    content: dict[str, int | str]
    """Values that must be equal on all nodes at this index, such as a revision or a hash."""
    entries: dict[str, str] = {}
    """Immutable items, such as messages by sequence number. All nodes that have an item must agree on it, even if they
    have applied different indexes."""

    def __post_init__(self) -> None:
        _use_builtin_types(self)


@runtime_checkable
class ReportsState(Protocol):
    """A system whose nodes can be compared with each other."""

    async def state(self, world: World, node: Node, *, timeout_s: float) -> Mapping[str, ReplicaSummary] | None:
        """Returns one summary per replicated log, or None if the node is unresponsive or still applying entries."""


@runtime_checkable
class ChangesMembers(Protocol):
    """A system that supports removing nodes from the cluster and adding them back."""

    def membership(self, world: World, nodes: Sequence[Node]) -> Membership: ...


@runtime_checkable
class ReplacesNodes(Protocol):
    """A system that supports replacing a node that has lost all its data."""

    def replacements(
        self, world: World, nodes: Sequence[Node], processes: Processes, membership: Membership
    ) -> Replacements:
        """Returns the replacement capability. `membership` is shared with membership faults."""


@dataclass(frozen=True, kw_only=True)
class ClientTraits:
    """The members of a system that wraps a client class. `ClientSystem` describes them; any system may have some."""

    client: Any = None
    session_class: type | None = None
    settings: Sequence[str] = ()
    parameters: Callable[[], Mapping[str, Any]] | None = None
    with_parameters: Callable[[Sequence[str]], System] | None = None
    contributions: Callable[[], Sequence[tuple[str, Any]]] | None = None
    use_forms: Callable[[World, Any], None] | None = None
    denies_login: Callable[[World, Node], bool] | None = None
    why_not_joined: Callable[[World, Node, Sequence[Node]], Awaitable[str | None]] | None = None
    settings_limits: Callable[[World, Node], Awaitable[Sequence[Limit] | None]] | None = None
    repeated_error: Callable[[Node], str | None] | None = None
    group_of: Callable[..., Awaitable[str | None]] | None = None
    blocked_calls: Callable[[], Mapping[str, int]] | None = None
    wait_closed: Callable[[], Awaitable[None]] | None = None

    def declared_parameters(self) -> Mapping[str, Any]:
        """Returns the parameters that `--param` can set."""
        return self.parameters() if self.with_parameters and self.parameters else {}


@dataclass(frozen=True, kw_only=True)
class Traits(ClientTraits):
    """The optional attributes of a system, with their defaults. A system sets only those that differ."""

    workloads: Sequence[str] = ()
    """The default workloads. If empty, they follow from the operations and read modes that the system supports."""
    derives_workloads: bool = False
    """True if `workloads` were not chosen, but follow from the operations. A run with clock faults then adds some."""
    episode_workloads: Sequence[str] = ()
    """The workloads that a default run on real nodes adds, because they observe what its episodes bring about."""
    episode_settings: Sequence[str] = ()
    """The bundled node's `--node-settings` in such a run."""
    at_least_once: bool = False
    """True if queues may deliver an element again, and in any order, and sets and streams may hold it twice."""
    idempotent: bool = False
    """True if a repeated `set_add` takes effect once, because its element is an idempotency key."""
    broker_operations: Sequence[str] = ()
    """The optional session methods that queues and streams use: "abandon", "poll" and "commit_offset"."""
    startup_timeout_s: float = 0.0
    """How long a server may take to become ready on a busy machine, if the usual timeouts are too short."""
    program: Program | None = None
    """The server's executable, if it is a single file. `--server` and `--upgrade-to` can then replace it.
    A string is short for `Program(string)`."""
    stop_signal: str = "SIGTERM"
    """The signal that stops a server gracefully. A compose file or an image can override it."""
    stop_grace_period_s: float = 10.0
    """How long a server may take to exit after that signal before it is killed. A compose file can override it."""
    files: Mapping[FileKind, str] = field(default_factory=dict)
    """Glob patterns for log and snapshot files in the data directory, so that disk faults can target either."""
    sends_on_outbound_only: bool = False
    """True if nodes send peer messages only on connections that they opened themselves. A one-way partition can then
    leave the other direction working. (etcd also sends on connections that the receiver opened.)"""
    tcp_user_timeout_s: float | None = None
    """The TCP_USER_TIMEOUT of peer connections, which the local backend emulates. None means the Linux default."""
    supports_clock_drift: bool = False
    """True if servers work while their monotonic clock runs fast or slow, and report it in `Status.mono`. They must
    read it through libc and never wait for an absolute deadline, which would block forever under libfaketime."""
    source_directory: Path | None = None
    """The server's Python sources, if it runs from source. Runs record their commit; `--node-source` replaces them."""
    system_version: str | None = None
    """The version of the servers, if their commit, images and executable do not show it."""
    simulated: bool = False
    """True if the simulator can run this system."""
    client_ports: Sequence[int] = ()
    """The standard numbers of the ports that clients use. The first is the main one."""
    protocol_ports: Sequence[int] = ()
    """The usual ports of all servers and proxies of a protocol. With these, a compose file overrides `client_ports`."""
    sets_up_last: bool = False
    """True if `setup_cluster` must wait until a compose file's services are ready, and its jobs have finished."""
    peer_ports: Sequence[int] = ()
    """The ports that nodes use among themselves, in the same form as `client_ports`."""
    data_directory: str | None = None
    """Where an unmodified image stores its data, if the volumes in the compose file do not make that clear."""
    omitted_operations: Sequence[str] = ()
    """Session methods that workloads must not call: "cas", "set_remove" or "set_contains". It may also list the
    transaction steps "add" and "at-least"."""
    needs_install: bool = False
    """True if sessions rely on the configuration that `install` writes, which rules out a compose file."""
    failure_log_patterns: Sequence[str] = ()
    """Regular expressions for lines of a server's log that are anomalies."""
    ignored_log_patterns: Sequence[str] = ()
    """Regular expressions for lines, or for the errors of stack traces, that are neither anomalies nor warnings."""
    strict_logs: bool = False
    """True if servers never log an error that they have handled, so that every suspicious line is an anomaly."""
    expected_exit_codes: Sequence[int] = ()
    """The codes with which a server exits by design, for example to fence itself. Such an exit is not a crash."""
    fault_variants: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The prefixes of the supported fault variants, for each capability that the system offers only in part."""
    durable: bool = True
    """False if servers may keep nothing on disk. Faults that stop them, and the final restart, are then opt-in."""
    convergence_timeout_s: float = 30.0
    """How long accepted work may pause, and nodes may take to agree, if the system has no linearizable reads. Also
    how long a queue may take to redeliver a message."""
    recovery_timeout_s: float | None = None
    """If it is set, whatever worked before a fault works again within this time after it, restarts included."""
    failover_timeout_s: float | None = None
    """If it is set, writes resume within this time while any one node of a replicated role is away."""
    needs_majority: bool = False
    """True if that does not hold for a role of two nodes."""
    implements_raft: bool = False
    """True if the nodes keep Raft's invariants, which are then checked on their `Status`, and with `ReportsLog`."""
    not_promised: Sequence[str] = ()
    """The promises that the system does not make, as NAME, NAME@NODE or NAME@ROLE."""
    default_backend: str | None = None
    """The backend of `--cluster auto`, if it should not depend on whether Docker is available."""
    client_only: bool = False
    """True if the system cannot install or start servers, so that they must come from a compose file."""
    host_service: Service | None = None
    """Set by `ServiceSystem`, whose servers the hosts' service manager runs."""
    client_service: str | None = None
    """The service of the compose file that is the client program."""
    isolation: str | None = None
    """The isolation level that transactions promise, such as "read-committed". It is the default of `--guarantee`."""
    watches_changes: bool = False
    """True if sessions have `change_keys`, with which the watch workload deletes keys and runs transactions."""
    renews_leases: bool = False
    """True if sessions have `renew_for`, with which the leases workload keeps some leases for several TTLs."""
    has_cold_data: bool = False
    """True if the client has `load_cold_data` and `count_cold_data`."""
    deletes_keys: bool = False
    """True if sessions have `delete(key)`, after which a register reads as None."""
    max_value_bytes: int = 0
    """If it is set, registers can also hold ASCII strings of up to this size."""
    server_environment: Mapping[str, str] = field(default_factory=dict)
    """Variables for the compose file and for the environment of its nodes. A client's parameters add theirs."""
    log_events: Mapping[str, str] = field(default_factory=dict)
    """Regular expressions, by name, for lines of a server's log at which a search should interrupt the server."""
    leader_commands: Mapping[str, str | Sequence[str]] = field(default_factory=dict)
    """For each role without clients that has a leader, a command that succeeds only on that node."""


def traits(system: object) -> Traits:
    """Reads a system's optional attributes. Systems need no base class, so the defaults are filled in here."""
    declared = {item.name: getattr(system, item.name) for item in fields(Traits) if hasattr(system, item.name)}
    if isinstance(declared.get("program"), str):
        declared["program"] = Program(declared["program"])
    return Traits(**declared)


# The optional methods of a system that prepare servers: after they have started, and for the final reads.


@runtime_checkable
class HasStartHooks(Protocol):
    """A system whose servers need help before they serve requests.

    Both methods are called before the servers are ready, and only with nodes that clients connect to. They raise
    PluginError if they do not succeed within the system's `startup_timeout_s`."""

    async def setup_cluster(self, nodes: Sequence[Node]) -> None:
        """Runs once, as soon as the first of the nodes has started."""

    async def after_start(self, node: Node, pid: int) -> None:
        """Runs after every start of a node, but not before `setup_cluster`. It gives up if the process exits."""


@runtime_checkable
class RunsClientProgram(Protocol):
    """A system whose client may be a separate program. `setup_cluster` starts its first process."""

    async def start_program(self, node: Node) -> None:
        """Starts the process for the clients that see this view of a node. Raises CannotRun."""

    async def stop_program(self) -> None: ...

    def take_program_problems(self) -> list[str]:
        """Describes the program's exits and protocol mistakes since the previous call."""


@runtime_checkable
class UsesAllNodes(Protocol):
    """A system whose hooks may address any node."""

    def use_nodes(self, nodes: Sequence[Node]) -> None:
        """Receives all nodes of a cluster, before any hook runs."""


@runtime_checkable
class PreparesFinalReads(Protocol):
    """A system that has work to do after healing, such as starting a repair of its replicas."""

    async def before_final_reads(self, nodes: Sequence[Node]) -> None:
        """Runs before each round of final reads, with the nodes that clients connect to. Raises PluginError."""
