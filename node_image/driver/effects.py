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
    """An effect that appends bytes to a file, creating the file if necessary."""

    file: str
    data: bytes


@dataclass(frozen=True, slots=True)
class Sync:
    """An effect that makes all earlier writes to a file durable and then calls `Node.synced(token)`.

    At most one sync is in flight, and later writes share the next one (group commit).
    """

    file: str
    token: int


@dataclass(frozen=True, slots=True)
class Truncate:
    """An effect that durably truncates a file. Only recovery uses it, to remove a partially written tail."""

    file: str
    size: int


@dataclass(frozen=True, slots=True)
class Replace:
    """An effect that atomically replaces a file's content with `data` and then calls `Node.synced(token)`."""

    file: str
    data: bytes
    token: int


@dataclass(frozen=True, slots=True)
class Remove:
    file: str


@dataclass(frozen=True, slots=True)
class Send:
    """An effect that sends a Raft or replica message to a peer, at most once and in no guaranteed order."""

    peer: str
    message: Any


@dataclass(frozen=True, slots=True)
class Reply:
    """An effect that sends a JSON-serializable response on a client connection."""

    connection: int
    response: dict[str, Any]


@dataclass(frozen=True, slots=True)
class Trace:
    """An effect that appends a record to trace.jsonl. The runtime adds the timestamps."""

    record: dict[str, Any]


Effect = Write | Sync | Truncate | Replace | Remove | Send | Reply | Trace


@dataclass(frozen=True, slots=True)
class Clocks:
    """Clock readings in seconds. Timers use `monotonic`; status requests report `wall`."""

    monotonic: float
    wall: float
