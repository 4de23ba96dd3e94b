"""The interface between the simulator and a Raft implementation.

    Machine --inputs--> Node --effects--> Machine (disk, network, client connections)
                         '---observations (RaftState, Ready, MessageSummary)--> SafetyChecker

`bundled` implements it in process, and `external` over pipes. The simulator and its invariants use nothing else of a
node. Most types are structural, so that the bundled node's own objects can be passed without being copied.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import StrEnum
from random import Random
from typing import Annotated, Any, ClassVar, Final, Literal, NamedTuple, Protocol

import msgspec

LEADER: Final = "leader"
CANDIDATE: Final = "candidate"
FOLLOWER: Final = "follower"

# Entry kinds. The numbers are part of the running hash (docs/internals/trace-format.md).
NOOP: Final = 0
COMMAND: Final = 1
CONFIGURATION: Final = 2

MessageKind = Literal[
    "pre_vote", "pre_vote_response", "vote", "vote_response", "append", "append_response", "heartbeat",
    "heartbeat_response", "snapshot", "snapshot_response", "read_index", "read_index_response", "timeout_now", "other",
]  # fmt: skip
ElectionTimeouts = Annotated[float, msgspec.Meta(ge=1, le=1000)]


class Clocks(msgspec.Struct, frozen=True, gc=False):
    """A machine's clock readings in seconds."""

    monotonic: float
    wall: float


class Timing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Upper bounds for the liveness checks (docs/internals/node-protocol.md)."""

    step_down: ElectionTimeouts = 4.0
    transfer: ElectionTimeouts = 4.0
    progress: ElectionTimeouts = 20.0
    snapshot: ElectionTimeouts = 10.0


class CorruptStorage(Exception):
    """Raised when a node refuses to start because the files on its disk are corrupt."""


# Observations


class MessageSummary(msgspec.Struct, frozen=True, gc=False):
    """The part of an otherwise opaque message that invariants can read."""

    kind: MessageKind
    term: int = 0
    index: int = 0
    log_term: int = 0
    reject: bool = False
    transfer: bool = False
    """True for a vote request that is part of a leadership transfer."""
    context: int | None = None
    """The id of a forwarded read or a heartbeat round, if the implementation exposes it."""
    entry_count: int = 0


class Configuration(Protocol):
    """A cluster membership. `outgoing` holds the old voters of a joint configuration."""

    @property
    def voters(self) -> frozenset[str]: ...
    @property
    def outgoing(self) -> frozenset[str]: ...
    @property
    def learners(self) -> frozenset[str]: ...

    def has_voter(self, node: str) -> bool: ...


class Entry(Protocol):
    @property
    def term(self) -> int: ...
    @property
    def index(self) -> int: ...
    @property
    def kind(self) -> int: ...
    @property
    def data(self) -> bytes: ...


class Snapshot(Protocol):
    @property
    def index(self) -> int: ...
    @property
    def term(self) -> int: ...
    @property
    def configuration(self) -> Configuration: ...
    @property
    def data(self) -> bytes: ...


class ReadState(Protocol):
    """The result of a read index request. `index` is None if the request failed."""

    @property
    def context(self) -> int: ...
    @property
    def index(self) -> int | None: ...


class Ready(Protocol):
    """One numbered batch of Raft output: writes, (recipient, message) pairs, committed entries and read indexes."""

    @property
    def number(self) -> int: ...
    @property
    def hard_state(self) -> object | None: ...
    @property
    def entries(self) -> Sequence[Entry]: ...
    @property
    def snapshot(self) -> Snapshot | None: ...
    @property
    def messages(self) -> Sequence[tuple[str, Any]]: ...
    @property
    def messages_after_sync(self) -> Sequence[tuple[str, Any]]: ...
    @property
    def committed(self) -> Sequence[Entry]: ...
    @property
    def reads(self) -> Sequence[ReadState]: ...


class RaftState(Protocol):
    """The current Raft state of one node process."""

    @property
    def id(self) -> str: ...
    @property
    def term(self) -> int: ...
    @property
    def vote(self) -> str | None: ...
    @property
    def role(self) -> StrEnum: ...
    @property
    def leader(self) -> str | None: ...
    @property
    def commit(self) -> int: ...
    @property
    def first_index(self) -> int: ...
    @property
    def last_index(self) -> int: ...
    @property
    def durable_index(self) -> int: ...
    @property
    def configuration(self) -> Configuration: ...

    @property
    def reads(self) -> Mapping[Any, int]:
        """The number of read indexes granted since the start, by how they were confirmed."""

    def term_at(self, index: int) -> int | None:
        """Returns an entry's term, or None if the log does not have the entry."""

    def lease_read(self, now: float, wall: float) -> int | None:
        """Returns the index at which the node would serve a read under its lease, or None without a lease."""


class ReplicaState(Protocol):
    """The state machine of one node process."""

    @property
    def applied(self) -> int: ...
    @property
    def applied_hash(self) -> str: ...

    @property
    def local_reads(self) -> Mapping[Any, int]:
        """The number of reads served without a read index, by read mode."""

    def snapshot_data(self) -> bytes: ...


class Report(Protocol):
    """Reports a violation: the invariant's id, what the node did, and the nodes, terms and indexes involved."""

    def __call__(self, rule: str, what: str, **details: Any) -> None: ...


class Committed(NamedTuple):
    """A committed entry, with the term of the first node that applied it and the time of that, in nanoseconds."""

    entry: Entry
    term: int
    time: int


class Problem(NamedTuple):
    """A violation of the invariant `rule` in a cluster that should be at rest."""

    rule: str
    node: str
    what: str
    entry: int | None = None
    """The index of the entry that it is about."""


class Observations(Protocol):
    """The callbacks through which a node reports each action to the invariant checkers, before performing it."""

    def on_bootstrap(self, entries: Sequence[Entry]) -> None: ...
    def on_start(self, raft: RaftState, recovered: Sequence[Entry] = (), lease_s: float = ...) -> None: ...
    def on_ready(self, raft: RaftState, ready: Ready) -> None: ...
    def on_persisted(self, raft: RaftState, number: int) -> None: ...
    def on_propose(self, positions: Sequence[tuple[int, int]]) -> None: ...
    def on_read(self, raft: RaftState, context: int) -> None: ...
    def on_lease_read(self, raft: RaftState, index: int, monotonic: float, wall: float) -> None: ...
    def on_transfer(self, raft: RaftState, now: float) -> None: ...
    def on_snapshot(self, raft: RaftState, snapshot: Snapshot) -> None: ...
    def on_apply(self, raft: RaftState, applied: int, entries: Sequence[Entry]) -> None: ...
    def note(self, rule: str, what: str, **details: Any) -> None: ...
    def fail(self, rule: str, what: str, **details: Any) -> None: ...


class Ledger(Protocol):
    """The cluster-wide log, and the reporting functions, that an `ApplicationChecker` works with."""

    @property
    def committed(self) -> Sequence[Committed]: ...
    @property
    def fastest_clock(self) -> float: ...

    def has_stored(self, index: int, matches: Callable[[bytes], bool]) -> bool: ...
    def fail(self, rule: str, what: str, **details: Any) -> None: ...
    def note(self, rule: str, what: str, **details: Any) -> None: ...


class ApplicationChecker(Protocol):
    """Checks the state machine and client protocol of an implementation that provides its own."""

    def on_request(self, node: str, connection: int, request: dict[str, Any]) -> None: ...
    def on_request_handled(self) -> None: ...
    def on_propose(self, positions: Sequence[tuple[int, int]]) -> None: ...
    def on_send(self, node: str, message: Any) -> None: ...
    def on_commit(self, entry: Any, now: int) -> None: ...
    def on_snapshot(self, node: str, snapshot: Any) -> None: ...
    def on_response(self, node: str, applied: int, connection: int, response: dict[str, Any]) -> None: ...
    def on_close(self, node: Any, connection: int) -> None: ...

    def has_committed_state(self, node: Any) -> bool:
        """Returns whether a node's state is the result of the committed entries up to its applied index."""

    def find_leftovers(self, node: Any, read_files: Callable[[], Mapping[str, bytes]]) -> Iterable[Problem]:
        """Returns the resources that a node in an idle cluster should have released but still holds."""


# Effects

Effect = Any
"""An instruction to the machine, recognized by its class name and fields.

Besides the classes below there are `Reply(connection, response)`, `Trace(record)`, `Truncate(file, size)` and the
atomic `Replace(file, data, token)`, which only the bundled node's code creates.
"""


class Send(msgspec.Struct, frozen=True):
    peer: str
    message: Any


class Write(msgspec.Struct, frozen=True):
    """An effect that appends to a file. The data is volatile until a later `Sync` completes."""

    file: str
    data: bytes


class Sync(msgspec.Struct, frozen=True):
    """An effect that makes a file durable, then calls `Node.synced` with the token."""

    file: str
    token: int


class Remove(msgspec.Struct, frozen=True):
    file: str


class Restart(msgspec.Struct, frozen=True):
    """An effect that ends the node's process and starts a new one."""

    reason: str


# Nodes


class NodeSettings(Protocol):
    """A dataclass with the settings of one node. `peers` includes the node itself."""

    __dataclass_fields__: ClassVar[dict[str, Any]]

    @property
    def node(self) -> str: ...
    @property
    def peers(self) -> frozenset[str]: ...
    @property
    def election_timeout_s(self) -> float: ...
    @property
    def heartbeat_interval_s(self) -> float: ...
    @property
    def snapshot_every_entries(self) -> int: ...
    @property
    def trailing_entries(self) -> int: ...
    @property
    def max_inflight(self) -> int: ...
    @property
    def max_bytes_per_message(self) -> int: ...
    @property
    def session_ttl_entries(self) -> int: ...


class Node(Protocol):
    """One process of a node. It does no I/O: each input returns the effects to execute, in order."""

    @property
    def config(self) -> NodeSettings: ...
    @property
    def raft(self) -> RaftState: ...
    @property
    def replica(self) -> ReplicaState: ...

    @property
    def started(self) -> bool:
        """True once the recovered state is durable and the node takes part in the protocol."""

    def start(self, clocks: Clocks) -> list[Effect]: ...
    def tick(self, clocks: Clocks) -> list[Effect]: ...
    def peer_message(self, sender: str, message: Any, clocks: Clocks) -> list[Effect]: ...
    def synced(self, token: int, clocks: Clocks) -> list[Effect]: ...
    def client_closed(self, connection: int) -> list[Effect]: ...
    def stop(self, clocks: Clocks) -> list[Effect]: ...

    def client_line(self, connection: int, request: dict[str, Any], clocks: Clocks) -> list[Effect]:
        """Handles a proposal, read, membership change or transfer (docs/internals/client-protocol.md)."""

    def deadline(self) -> float:
        """Returns the monotonic time by which `tick` must be called."""


class MessageCodec(Protocol):
    """Serializes and describes an implementation's messages."""

    def encode(self, message: Any) -> bytes: ...
    def decode(self, data: bytes) -> Any: ...
    def summarize(self, message: Any) -> MessageSummary: ...
    def describe(self, message: Any) -> str: ...
    def may_duplicate(self, message: Any) -> bool: ...


class Implementation(Protocol):
    """Creates the nodes of one run. `features` decides which invariants apply (`checkers.raft_invariants`)."""

    @property
    def name(self) -> str: ...
    @property
    def features(self) -> frozenset[str]: ...
    @property
    def timing(self) -> Timing: ...
    @property
    def codec(self) -> MessageCodec: ...

    def create_node(
        self, config: NodeSettings, files: Mapping[str, bytes], rng: Random, clocks: Clocks, observations: Observations
    ) -> Node:
        """Recovers a node from its files. Raises CorruptStorage."""

    def observe(self, node: Any, observations: Observations) -> None:
        """Reports the node's recovered state, and makes the node report all of its later actions."""

    def application_checker(self, ledger: Ledger, config: NodeSettings) -> ApplicationChecker | None: ...

    def configuration_of(self, entry: Any) -> Configuration:
        """Decodes a configuration entry."""

    def refuses_proposals(self, node: Any, now: float) -> bool:
        """Returns True if a leader whose transfer is overdue still refuses proposals."""

    def is_node_failure(self, error: Exception) -> bool:
        """Returns True if an exception is a failure of the node under test, and not a harness error."""

    def close(self) -> None: ...


class Observer(Protocol):
    """Receives message and node events. `number` identifies a message from sending to delivery."""

    def sent(self, number: int, sender: str, to: str, message: Any) -> None: ...
    def delivered(self, number: int, sender: str, to: str) -> None: ...
    def lost(self, number: int, sender: str, to: str) -> None: ...

    def on_event(self, node: str, event: str, **fields: Any) -> None:
        """Reports start, crash, pause, resume, or role (a change of term, role or commit index)."""
