"""Effects: the I/O that the node asks its host to perform.

`driver.node.Node` is sans-IO. It receives inputs (a peer message, a client request, the time, a completed sync) and
returns effects. `runtime/` performs them with sockets and files, and the simulator does so in memory. Effects are
started in order but do not wait for each other: a `Reply` after a `Write` is sent at once. An effect that depends on
durability is returned only after the corresponding `Node.synced` call.

Files are append-only. A `Write` is volatile until a `Sync` of its file completes. `Replace` is atomic: write a new
file, sync it, rename it over the old one, and sync the directory.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class Write:
    """Appends bytes to a file (created if it does not exist)."""

    file: str
    data: bytes


@dataclass(frozen=True, slots=True)
class Sync:
    """Makes all earlier writes to the file durable, then calls `Node.synced(token)`. At most one is in flight, and
    later writes share the next one (group commit)."""

    file: str
    token: int


@dataclass(frozen=True, slots=True)
class Truncate:
    """Durably truncates a file. Only recovery uses this, to remove a torn tail."""

    file: str
    size: int


@dataclass(frozen=True, slots=True)
class Replace:
    """Atomically replaces the file's content with `data`, then calls `Node.synced(token)`."""

    file: str
    data: bytes
    token: int


@dataclass(frozen=True, slots=True)
class Remove:
    file: str


@dataclass(frozen=True, slots=True)
class Send:
    """Sends a Raft or replica message to a peer, at most once and in no guaranteed order."""

    peer: str
    message: Any


@dataclass(frozen=True, slots=True)
class Reply:
    """Sends a JSON-serializable response on a client connection."""

    connection: int
    response: dict[str, Any]


@dataclass(frozen=True, slots=True)
class Trace:
    """Appends a record to trace.jsonl. The runtime adds the timestamps."""

    record: dict[str, Any]


Effect = Write | Sync | Truncate | Replace | Remove | Send | Reply | Trace


@dataclass(frozen=True, slots=True)
class Clocks:
    """Clock readings in seconds. Timers use `monotonic`; only status requests and injected bugs use `wall`."""

    monotonic: float
    wall: float
