"""What a session can do besides reading and writing keys. Each ability is a small protocol; a system offers those that
it supports.

    Sets, Counters, Queues, Streams, Locks, Ids
                                            objects behind a key
    Leases                                  locks that expire
    KeptLocks                               locks that expire unless they are kept alive
    Transactions                            several keys at once
    Watches                                 getting events about writes
    Retries                                 sending the same command again

A workload names the protocols that its client calls (`needs`); whether a system offers them is checked before anything
is started. Nothing is registered: a session offers a protocol by having its methods. As in `KeyValue`, every method
raises Definite or Indefinite, and Refused if the object's state says no.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol, get_type_hints, runtime_checkable

import msgspec

from raftstorm.harness.client import READ_MODES
from raftstorm.harness.errors import BadInput
from raftstorm.harness.system import Answer, ChangesMembers, KeyValue, Registers, ReplacesNodes, System
from raftstorm.harness.workload import Workload


@runtime_checkable
class Sets(Protocol):
    """Elements are strings or whole numbers."""

    async def set_add(self, key: str, element: Any) -> Answer: ...
    async def set_remove(self, key: str, element: Any) -> Answer: ...

    async def set_contains(self, key: str, element: Any, *, mode: str, min_index: int = 0) -> Answer:
        """True or false."""

    async def set_read(self, key: str, *, mode: str, min_index: int = 0) -> Answer:
        """A list of all elements."""


@runtime_checkable
class Counters(Protocol):
    """A counter begins at 0."""

    async def counter_add(self, key: str, amount: int) -> Answer: ...
    async def counter_read(self, key: str, *, mode: str, min_index: int = 0) -> Answer: ...


@runtime_checkable
class Queues(Protocol):
    """First in, first out, or each element at least once (`harness.system.DeliversAgain`). Elements are not null."""

    async def enqueue(self, key: str, element: Any) -> Answer: ...

    async def dequeue(self, key: str) -> Answer:
        """The oldest element, None if there is none."""

    async def drain(self, key: str) -> Answer:
        """A list of all elements, oldest first; the queue is then empty."""


@runtime_checkable
class Streams(Protocol):
    """Messages in the order in which they were published. They stay."""

    async def publish(self, key: str, message: Any, *, name: str | None = None) -> Answer:
        """The message, with its place as `log_index`. Of messages with the same name, only one is stored."""

    async def published(self, key: str, *, mode: str, min_index: int = 0) -> Answer:
        """A list of all messages, oldest first."""


@runtime_checkable
class Locks(Protocol):
    async def acquire(self, key: str) -> Answer:
        """The fencing token. Raises Refused if the lock is held."""

    async def release(self, key: str, token: int) -> Answer:
        """Raises Refused if it is not held with this token."""


@runtime_checkable
class Leases(Locks, Protocol):
    """Locks that expire by themselves."""

    async def acquire_for(self, key: str, seconds: float) -> Answer:
        """The fencing token of a hold that ends after this time, or later. Raises Refused if the lock is held."""


@runtime_checkable
class KeptLocks(Locks, Protocol):
    """Locks that expire when their holder has ended, as locks for mutual exclusion do."""

    async def acquire_kept(self, key: str, seconds: float) -> Answer:
        """The fencing token of a hold that is kept alive in the background, until it is released or the session is
        closed. It ends when the holder has not been heard of for this time, or longer. Raises Refused if the lock is
        held."""


@runtime_checkable
class Ids(Protocol):
    async def generate(self) -> Answer:
        """An id that is never issued again."""


@runtime_checkable
class Transactions(Protocol):
    async def transact(self, steps: Sequence[Sequence[Any]]) -> Answer:
        """The steps, with what they read: `["r", key, None]`, `["w", key, value]`, `["append", key, element]`, and for
        counters `["add", key, amount]` and the condition `["at-least", key, number]`. Either all take effect, at once,
        or none: raises Refused if a condition does not hold."""

    async def read_together(self, keys: Sequence[str], *, mode: str, min_index: int = 0) -> Answer:
        """The values of the keys at one moment."""


@runtime_checkable
class Claims(Protocol):
    """Names that get an owner once. Each owner is written to a key of its own, so whoever claims a name has to look at
    a whole range of keys."""

    async def claim(self, key: str, owner: int) -> Answer:
        """Writes the owner, if no other is there. Raises Refused if there is one."""

    async def owners(self, key: str, *, mode: str, min_index: int = 0) -> Answer:
        """All that are there, a list: one, or none."""


@runtime_checkable
class Watches(Protocol):
    """Answers are lists of events, `[index, key, value]`, in order."""

    async def watch(self, prefix: str, *, after: int, seconds: float) -> Answer:
        """What was written to keys that begin with `prefix` after this index. Returns as soon as there are events;
        after this many seconds without any, an empty list. The next call continues where this one ended."""

    async def watch_to_newest(self, prefix: str) -> Answer:
        """The same from the beginning, up to the newest write at this moment."""


class Number(msgspec.Struct, frozen=True, gc=False):
    """Identifies a command that is sent again. `opened`: where its session began, for systems that need it."""

    session: str
    seq: int
    opened: int | None = None


@runtime_checkable
class Retries(Protocol):
    """Commands have a number. Of all commands with the same number, through any session, only one takes effect."""

    async def next_number(self, session: str | None = None) -> Number:
        """For one command: this session's next number, or the first of a separate session, which no later command makes
        stale. Sends nothing, except to open a connection. Raises Definite."""

    def numbered(self, number: Number) -> Any:
        """This session with a fixed number for its only command. It has the same methods."""


_WORDS: Final[dict[type, str]] = {
    Registers: "keys with values",
    Sets: "sets",
    Counters: "counters",
    Queues: "queues",
    Streams: "streams of messages",
    Locks: "locks",
    Leases: "locks that expire",
    KeptLocks: "locks that are kept alive",
    Ids: "unique ids",
    Transactions: "transactions",
    Claims: "names that are claimed once",
    Watches: "watches",
    Retries: "commands that can be sent again",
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


def offers(system: System, capability: type) -> bool:
    """Whether the system's sessions have all methods of a protocol, according to the annotated class of `connect`."""
    session = getattr(system, "session_class", None) or get_type_hints(type(system).connect).get("return", KeyValue)
    return isinstance(session, type) and issubclass(session, capability)


def supported_workloads(system: System, read_mode: str | None = None, *, every_type: bool = False) -> list[str]:
    """Choose default workloads: the register ones if possible, otherwise (or with `every_type`) one per data type."""
    names = [name for protocol, name in _BASIC_WORKLOADS.items() if offers(system, protocol)]
    if "register" not in names:
        return names
    follower_reads = ["follower-reads"] if (read_mode or "sequential") in system.read_modes else []
    return ["register", *follower_reads, *(names[1:] if every_type else [])]


def lacking(system: System) -> Mapping[str, str]:
    """What cannot be done to a system's nodes although the place could (fields of `harness.cluster.Capabilities`), and
    why: the end of a sentence."""
    members = {} if isinstance(system, ChangesMembers) else {"membership": "it offers no way to change its membership"}
    lost = (
        {}
        if not members and isinstance(system, ReplacesNodes)
        else {"replacements": "it offers no way to replace a lost node"}
    )
    return {**members, **lost, **system.lacks}


def among_all(workload: Workload, system: System) -> bool:
    """Whether `--workload all` includes this one."""
    fits = all(offers(system, need) for need in getattr(workload, "needs", ()))
    return fits and not getattr(workload, "by_name", False)


def check(workloads: Sequence[Workload], system: System, read_mode: str | None = None) -> None:
    """Raises BadInput for a workload that needs what the system does not offer. `read_mode`: the experiment's, None for
    each workload's own."""
    for workload in workloads:
        mode = read_mode or getattr(workload, "reads", READ_MODES[0])
        if mode not in system.read_modes:
            raise BadInput(
                f"The workload {workload.name} cannot run on the system {system.name} with {mode} reads: "
                f"it has {', '.join(system.read_modes)} ones."
            )
        missing = [_words(need) for need in getattr(workload, "needs", ()) if not offers(system, need)]
        if missing:
            raise BadInput(
                f"The workload {workload.name} cannot run on the system {system.name}: it needs {', '.join(missing)}, "
                "which its sessions do not offer."
            )


def _words(capability: type) -> str:
    return _WORDS.get(capability, capability.__name__)
