"""The event loop glue: passes inputs to the node in batches and performs the resulting effects.

An event loop callback only queues its input and schedules a turn, which runs after all callbacks of the same loop
iteration. Requests that arrive together therefore share one sync and one message to each peer, without a batching
delay.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import Any, Final

from ..driver.effects import (
    Clocks,
    Effect,
    Remove,
    Replace,
    Reply,
    Send,
    Sync,
    Trace,
    Truncate,
    Write,
)
from ..driver.node import Node
from ..driver.wire import PeerMessage, encode
from .files import Files
from .frames import frame
from .listeners import ClientHub
from .outbound_connections import PeerLink
from .stderr_log import log_role, log_truncation
from .system_clocks import read_clocks
from .trace_writer import TraceFile

Input = Callable[[Clocks], list[Effect]]

VERSION: Final = 1
"""The client protocol version."""


class Process:
    """Connects the node to its sockets, files and timers. Only `disk_done` is called from other threads."""

    def __init__(self, node: Node, links: Mapping[str, PeerLink], trace: TraceFile) -> None:
        self._node = node
        self._links = links
        self._trace = trace
        self._loop = asyncio.get_running_loop()
        self._files: Files | None = None
        self._inputs: list[Input] = []
        self._turn_is_due = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = inf
        self.clients = ClientHub(self._hello, self.client_requested, self.client_closed)

    def start(self, files: Files) -> None:
        """Starts the node. Raises OSError if a partially written log tail cannot be truncated."""
        self._files = files
        self._perform(self._node.start(read_clocks()))
        self._set_timer()

    def stop(self) -> None:
        """Writes the final trace record. The caller closes the files and sockets."""
        self._perform(self._node.stop(read_clocks()))
        if self._timer is not None:
            self._timer.cancel()

    # Inputs

    def client_requested(self, connection: int, request: dict[str, Any]) -> None:
        self._enqueue(lambda clocks: self._node.client_line(connection, request, clocks, more=True))

    def client_closed(self, connection: int) -> None:
        self._enqueue(lambda clocks: self._node.client_closed(connection))

    def peer_sent(self, peer: str, message: PeerMessage) -> None:
        self._enqueue(lambda clocks: self._node.peer_message(peer, message, clocks, more=True))

    def disk_done(self, token: int) -> None:
        """Reports a completed sync. This is called from a disk thread."""
        self._loop.call_soon_threadsafe(self._enqueue, lambda clocks: self._node.synced(token, clocks))

    def _enqueue(self, handle_input: Input) -> None:
        self._inputs.append(handle_input)
        if not self._turn_is_due:
            self._turn_is_due = True
            self._loop.call_soon(self._turn)

    def _hello(self) -> dict[str, Any]:
        node = self._node
        return {"hello": "raftstorm", "node": node.config.node, "version": VERSION, "applied": node.replica.applied}

    # Turns

    def _turn(self) -> None:
        self._turn_is_due = False
        inputs, self._inputs = self._inputs, []
        clocks = read_clocks()
        effects: list[Effect] = []
        for handle_input in inputs:
            effects += handle_input(clocks)
        effects += self._node.settle(clocks)
        self._perform(effects)
        self._set_timer()

    def _set_timer(self) -> None:
        """Rearms the timer only if the deadline moved earlier. Deadlines move later on most turns, and a spurious
        wakeup is cheaper than resetting the timer."""
        deadline = self._node.deadline()
        if deadline >= self._timer_at or deadline == inf:
            return
        if self._timer is not None:
            self._timer.cancel()
        self._timer_at = deadline
        self._timer = self._loop.call_later(max(0.0, deadline - read_clocks().monotonic), self._on_timer)

    def _on_timer(self) -> None:
        self._timer, self._timer_at = None, inf
        clocks = read_clocks()
        if clocks.monotonic >= self._node.deadline():
            self._perform(self._node.tick(clocks))
        self._set_timer()

    # Effects

    def _perform(self, effects: Sequence[Effect]) -> None:
        frames: dict[str, list[bytes]] = defaultdict(list)
        replies: dict[int, list[dict[str, Any]]] = defaultdict(list)
        records: list[dict[str, Any]] = []
        for effect in effects:
            match effect:
                case Send(peer, message):
                    frames[peer].append(frame(encode(message)))
                case Reply(connection, response):
                    replies[connection].append(response)
                case Trace(record):
                    records.append(record)
                    log_role(record)
                case _:
                    self._perform_on_disk(effect)
        for peer, batch in frames.items():
            if (link := self._links.get(peer)) is not None:  # the log may name nodes whose address is unknown
                link.send(batch)
        for connection, responses in replies.items():
            self.clients.send(connection, responses)
        self._trace.write(records)

    def _perform_on_disk(self, effect: Effect) -> None:
        assert self._files is not None
        match effect:
            case Write(file, data):
                self._files.write(file, data)
            case Sync(file, token):
                self._files.sync(file, token)
            case Replace(file, data, token):
                self._files.replace(file, data, token)
            case Remove(file):
                self._files.remove(file)
            case Truncate(file, size):
                log_truncation(file, size)
                self._files.truncate(file, size)
