"""Optional groups of session operations, such as sets, queues, locks and transactions.

A session supports a protocol simply by having its methods. Workloads list the protocols they use in `needs`, which is
checked before the cluster starts. Every method may raise Definite, Indefinite or Refused.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol, get_type_hints, runtime_checkable

import msgspec

from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.client import READ_MODES
from raftstorm.harness.plugins.system import (
    ChangesMembers,
    Indefinite,
    KeyValue,
    Registers,
    ReplacesNodes,
    Response,
    System,
    traits,
)
from raftstorm.harness.plugins.workload import Workload


@runtime_checkable
class Sets(Protocol):
    """Sets of strings or integers."""

    async def set_add(self, key: str, element: Any) -> Response: ...
    async def set_remove(self, key: str, element: Any) -> Response: ...

    async def set_contains(self, key: str, element: Any, *, mode: str, min_index: int = 0) -> Response:
        """Returns whether the element is in the set."""

    async def set_read(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        """Returns a list of all elements."""


@runtime_checkable
class Counters(Protocol):
    """Integer counters that start at 0."""

    async def counter_add(self, key: str, amount: int) -> Response: ...
    async def counter_read(self, key: str, *, mode: str, min_index: int = 0) -> Response: ...


@runtime_checkable
class Queues(Protocol):
    """Queues of non-null elements. They are FIFO unless the system sets `at_least_once`."""

    async def enqueue(self, key: str, element: Any) -> Response: ...

    async def dequeue(self, key: str) -> Response:
        """Removes and returns the oldest element, or None if the queue is empty."""

    async def drain(self, key: str) -> Response:
        """Removes all elements and returns them, oldest first."""


@runtime_checkable
class Deliveries(Protocol):
    """The two steps of a dequeue, which a user's client may implement instead."""

    async def receive(self, key: str) -> Response:
        """Returns an element, or None. Unless it is acknowledged, it must be delivered again after `close`."""

    async def acknowledge(self, key: str, element: Any) -> Response:
        """Removes the element that this session has just received."""


class Unacknowledged(Indefinite):
    """A dequeue received `element`, but it is unknown whether the acknowledgement removed it."""

    def __init__(self, reason: str, element: Any) -> None:
        super().__init__(reason)
        self.element = element


@runtime_checkable
class Streams(Protocol):
    """Append-only message logs."""

    async def publish(self, key: str, message: Any, *, name: str | None = None) -> Response:
        """Appends a message and returns its position as `log_index`. Messages are deduplicated by `name`."""

    async def published(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        """Returns all messages, oldest first."""


@runtime_checkable
class Offsets(Protocol):
    """Streams that can be read from an offset. The system lists "poll" in the trait `broker_operations`."""

    async def poll(self, key: str, offset: int, *, mode: str) -> Response:
        """Returns the next `[offset, message]` pairs at or after `offset`. The list is empty only at the end."""


@runtime_checkable
class CommittedOffsets(Protocol):
    """One stored consumer position per stream. The system lists "commit_offset" in the trait `broker_operations`."""

    async def commit_offset(self, key: str, offset: int) -> Response: ...

    async def committed_offset(self, key: str) -> Response:
        """Returns the latest or the highest committed offset, or None. It must not be stale."""


@runtime_checkable
class Locks(Protocol):
    async def acquire(self, key: str) -> Response:
        """Takes the lock and returns its fencing token. Raises Refused if the lock is held."""

    async def release(self, key: str, token: int) -> Response:
        """Releases the lock. Raises Refused if it is not held with this token."""


@runtime_checkable
class Leases(Locks, Protocol):
    """Locks that expire by themselves."""

    async def acquire_for(self, key: str, seconds: float) -> Response:
        """Takes the lock for at least `seconds` and returns its fencing token. Raises Refused if it is held."""


@runtime_checkable
class RenewableLeases(Leases, Protocol):
    """Leases that their holder can extend. The system declares them with the trait `renews_leases`."""

    async def renew_for(self, key: str, token: int, seconds: float) -> Response:
        """Keeps the lock for at least `seconds` from now. Raises Refused if it is not held with this token."""


@runtime_checkable
class KeptLocks(Locks, Protocol):
    """Locks that expire when their holder stops renewing them."""

    async def acquire_kept(self, key: str, seconds: float) -> Response:
        """Takes the lock and returns its fencing token. Raises Refused if it is held.

        The session renews the lock until it is released or the session closes. It expires no sooner than `seconds`
        after the last renewal.
        """


@runtime_checkable
class ValuesWithTtl(Protocol):
    async def write_for(self, key: str, value: Any, seconds: float) -> Response:
        """Writes a register that becomes empty after at least `seconds`. Any later write replaces that time."""


@runtime_checkable
class Ids(Protocol):
    async def generate(self) -> Response:
        """Returns an id that has never been issued before."""


@runtime_checkable
class Transactions(Protocol):
    async def transact(self, steps: Sequence[Sequence[Any]]) -> Response:
        """Executes the steps atomically and returns them with the results of reads filled in.

        A step is `["r", key, None]`, `["w", key, value]`, `["append", key, element]`, `["add", key, amount]` or the
        condition `["at-least", key, number]`. Raises Refused if a condition is false.
        """

    async def read_together(self, keys: Sequence[str], *, mode: str, min_index: int = 0) -> Response:
        """Returns the values of the keys from a single snapshot."""


@runtime_checkable
class RawRequests(Protocol):
    """The requests of docs/internals/client-protocol.md as they are sent. Each method returns a successful response."""

    async def command(self, request: Mapping[str, Any]) -> dict[str, Any]:
        """Sends an update as the session's next command."""

    async def query(self, request: Mapping[str, Any], mode: str, min_index: int) -> dict[str, Any]:
        """Sends the fields of a read."""

    async def request(self, request: Mapping[str, Any]) -> dict[str, Any]:
        """Sends a request outside the session."""


@runtime_checkable
class Claims(Protocol):
    """Operations on names that can be claimed only once.

    Each owner has its own key, so a claim must check a whole key range."""

    async def claim(self, key: str, owner: int) -> Response:
        """Records the owner. Raises Refused if the name already has one."""

    async def owners(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        """Returns a list of the name's owners, which should have at most one entry."""


@runtime_checkable
class Watches(Protocol):
    """Change notifications, returned as ordered lists of `[index, key, value]`."""

    async def watch(self, prefix: str, *, after: int, seconds: float) -> Response:
        """Returns the writes under `prefix` after index `after`, waiting up to `seconds` for the first one."""

    async def watch_to_newest(self, prefix: str) -> Response:
        """Returns all writes under `prefix`, from the first to the most recent."""


class CommandId(msgspec.Struct, frozen=True, gc=False):
    """Identifies a command across retries. `opened` is the log index at which its session started."""

    session: str
    seq: int
    opened: int | None = None


@runtime_checkable
class Retries(Protocol):
    """Deduplicated commands: of all commands with the same id, from any session, only one takes effect."""

    async def next_number(self, session: str | None = None) -> CommandId:
        """Allocates a command id without sending the command.

        Raises Definite on failure. If `session` is given, returns the first id of that separate session, which later
        commands cannot make stale."""

    def numbered(self, number: CommandId) -> Any:
        """Returns a view of this session that sends its command with the given id."""


_DESCRIPTIONS: Final[dict[type, str]] = {
    Registers: "registers",
    Sets: "sets",
    Counters: "counters",
    Queues: "queues",
    Streams: "message streams",
    Locks: "locks",
    Leases: "expiring locks",
    RenewableLeases: "renewable leases",
    KeptLocks: "renewable locks",
    ValuesWithTtl: "values with a time to live",
    Ids: "unique ids",
    Transactions: "transactions",
    Claims: "unique name claims",
    Watches: "watches",
    RawRequests: "the bundled node's client protocol",
    Retries: "deduplicated retries",
}
_BASIC_WORKLOADS: Final[dict[type, str]] = {
    Registers: "register",
    Sets: "set",
    Counters: "counter",
    Queues: "queue",
    Streams: "stream",
    Locks: "lock",
    Ids: "unique-ids",
    Transactions: "rw-register",
    Claims: "claims",
}


def supports(system: System, capability: type) -> bool:
    """Returns whether the system's session class has all methods of a protocol."""
    session = traits(system).session_class or get_type_hints(type(system).connect).get("return", KeyValue)
    return isinstance(session, type) and issubclass(session, capability)


def supported_workloads(system: System, read_mode: str | None = None, *, every_type: bool = False) -> list[str]:
    """Chooses a system's default workloads: the register workloads if it supports them.

    Otherwise, or if `every_type` is set, it chooses one workload per supported data type."""
    names = [name for protocol, name in _BASIC_WORKLOADS.items() if supports(system, protocol)]
    if "register" not in names:
        return names
    follower_reads = ["follower-reads"] if (read_mode or "sequential") in system.read_modes else []
    return ["register", *follower_reads, *(names[1:] if every_type else [])]


def unsupported_capabilities(system: System) -> Mapping[str, str]:
    """Returns the capabilities that a system does not support, each with the reason."""
    membership = {} if isinstance(system, ChangesMembers) else {"membership": "it does not support membership changes"}
    replacements = (
        {}
        if not membership and isinstance(system, ReplacesNodes)
        else {"replacements": "it does not support replacing a node"}
    )
    return {**membership, **replacements, **system.unsupported}


def included_in_all(workload: Workload, system: System) -> bool:
    """Returns whether `--workload all` includes this workload for the system."""
    return not _missing(workload, system) and not getattr(workload, "opt_in", False)


def can_serve(system: System, workload: Workload, read_mode: str | None) -> bool:
    """Returns whether `check` accepts the workload."""
    return _read_mode(workload, read_mode) in system.read_modes and not _missing(workload, system)


def _read_mode(workload: Workload, read_mode: str | None) -> str:
    return read_mode or getattr(workload, "reads", READ_MODES[0])


def check(workloads: Sequence[Workload], system: System, read_mode: str | None = None) -> None:
    """Raises BadInput if the system does not support a workload. A `read_mode` of None means each one's default."""
    for workload in workloads:
        mode = _read_mode(workload, read_mode)
        if mode not in system.read_modes:
            raise BadInput(
                f"The workload {workload.name} cannot run on the system {system.name} with {mode} reads: "
                f"it supports {', '.join(system.read_modes)} reads."
            )
        if missing := _missing(workload, system):
            raise BadInput(
                f"The workload {workload.name} cannot run on the system {system.name}: it needs {', '.join(missing)}, "
                "which its sessions do not support."
            )


def _missing(workload: Workload, system: System) -> list[str]:
    """Describes what a workload needs and a system's sessions do not support."""
    needs = [need for need in getattr(workload, "needs", ()) if not supports(system, need)]
    steps = [step for step in getattr(workload, "steps", ()) if step in traits(system).omitted_operations]
    return [*(_DESCRIPTIONS.get(need, need.__name__) for need in needs), *(f"{step!r} steps" for step in steps)]
