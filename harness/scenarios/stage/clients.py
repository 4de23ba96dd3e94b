"""The verbs that send requests. None of them waits for a response."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from raftstorm.harness.scenarios.cluster import Nodes
from raftstorm.harness.scenarios.needs import (
    DELETE,
)
from raftstorm.harness.scenarios.observer import WAIT_INTERVAL_S
from raftstorm.harness.scenarios.requests import LEASES, SESSIONS, Request
from raftstorm.harness.scenarios.stage.machines import MachineVerbs

READ_INTERVAL_S: Final = 0.03
WAITING_READS: Final = 8
"""A leader that wakes up may step down at any moment, and only the reads before that test it."""


class ClientVerbs(MachineVerbs):
    def new_key(self, *, deletable: bool = False, read_mode: str | None = None) -> str:
        """Returns a key that is read back at the end. `read_mode` is one of `follower_read_modes`."""
        if read_mode is None:
            return self._requests.new_key(deletable=deletable and self.has(DELETE))
        prefixes = {mode: prefix for prefix, mode in self._requests.fresh_modes.items()}
        return self._requests.new_key(prefix=prefixes[read_mode])

    @property
    def follower_read_modes(self) -> list[str]:
        """The read modes in which a client must see its own write at any node."""
        return list(dict.fromkeys(self._requests.fresh_modes.values()))

    def _check_key(self, key: str) -> str:
        if key not in self._requests.keys and key not in self._requests.expiring_keys:
            raise ValueError(f"{key!r} is not the key of an earlier write()")
        return key

    def _say_sent(self, request: Request) -> Request:
        """Of a series of like requests, only the first is a step."""
        kind = request.invocation.f, request.node
        if kind != self._cluster.attempt.latest_request:
            self.say(f"send {request.node} a request to {request.invocation.f} {request.key}")
            self._cluster.attempt.latest_request = kind
        return request

    def write(self, node: str, key: str | None = None) -> Request:
        """Sends a node a write of a new value. Without `key`, it takes a new one."""
        self._check_nodes([node])
        key = self._check_key(key) if key else self.new_key()
        return self._say_sent(self._requests.write(node, key))

    def read(self, node: str, key: str, *, after: Request | None = None) -> Request:
        """Sends a node a read. With `after`, that request's client sends it, with the log index that it has seen."""
        self._check_nodes([node])
        return self._say_sent(self._requests.read(node, self._check_key(key), after=after))

    def read_strongly(self, node: str, key: str, *, at_least: int = 1) -> list[Request]:
        """Sends reads in each mode that must see every write. Many servers use a lease without saying so."""
        self._check_nodes([node])
        self._check_key(key)
        modes = self._requests.strong_modes
        if not modes:
            return [self.read(node, key)]
        reads: list[Request] = []
        while len(reads) < at_least:
            reads += [self._say_sent(self._requests.read_in_mode(node, key, mode)) for mode in modes]
        return reads

    def delete(self, node: str, key: str) -> Request:
        """Sends one request to delete a key, without waiting."""
        self.needs(DELETE)
        self._check_nodes([node])
        return self._say_sent(self._requests.delete(node, self._check_key(key)))

    def acquire(self, node: str, lock: str | None = None) -> Request:
        """Asks for a lock that lasts `lock_ttl_s`. Without `lock`, it takes a new one."""
        self.needs(LEASES)
        self._check_nodes([node])
        lock = self._check_key(lock) if lock else self._requests.new_expiring_key(LEASES)
        return self._say_sent(self._requests.acquire(node, lock))

    def release(self, node: str, grant: Request) -> Request:
        """The client that got the lock sends it, with its token."""
        self._check_nodes([node])
        return self._say_sent(self._requests.release(node, grant))

    def add_once(self, node: str, *, repeating: Request | None = None) -> Request:
        """Sends a request that a session protects from taking effect twice, or repeats an earlier one."""
        self.needs(SESSIONS)
        self._check_nodes([node])
        key = repeating.key if repeating else self._requests.new_expiring_key(SESSIONS)
        return self._say_sent(self._requests.add_once(node, key, 1))

    def wake_up(self, nodes: Nodes, key: str) -> None:
        """Sends a write to each of these nodes, because some servers elect a leader only on demand."""
        self._cluster.write_to_each(self._check_nodes(nodes), self._check_key(key))

    @contextmanager
    def writing(self, *, one_key: bool = True, interval_s: float = WAIT_INTERVAL_S) -> Iterator[list[Request]]:
        """Meanwhile, each node that leads gets one write at a time. Yields the writes."""
        writes: list[Request] = []

        async def write() -> None:
            key = self.new_key()
            latest: dict[tuple[str, int], Request] = {}
            while True:
                for node in self.running:
                    leadership = node, self[node].term
                    is_busy = leadership in latest and not latest[leadership].done()
                    if self[node].is_leader and not is_busy:
                        latest[leadership] = self._requests.write(node, key if one_key else self.new_key())
                        writes.append(latest[leadership])
                await self._cluster.world.sleep(interval_s)

        with self._meanwhile(write(), "writes"):
            yield writes

    @contextmanager
    def reading(self, node: str, key: str) -> Iterator[list[Request]]:
        """Meanwhile, a node gets strong read after read, also if it leaves a few waiting. Yields the reads."""
        self._check_nodes([node])
        self._check_key(key)
        reads: list[Request] = []

        async def read() -> None:
            while True:
                waiting = Counter(read.mode for read in reads if not read.done())
                modes = [mode for mode in self._requests.strong_modes if waiting[mode] < WAITING_READS]
                reads.extend(self._requests.read_in_mode(node, key, mode) for mode in modes)
                await self._cluster.world.sleep(READ_INTERVAL_S)

        self.say(f"keep sending {node} reads of {key}")
        with self._meanwhile(read(), "reads"):
            yield reads
