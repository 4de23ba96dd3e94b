"""Sends a scenario's requests to chosen nodes, as ordinary operations of a workload.

The run's own clients are too few for a hundred writes that wait at once, so each request takes an idle client of its
node, or a new one with a new process number.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from string import digits
from typing import Any, Final, NamedTuple

from raftstorm.checkers.events import EventType
from raftstorm.harness import plugins
from raftstorm.harness.errors import PluginError
from raftstorm.harness.plugins.client import Client, ClientFactory, Completion, Invocation
from raftstorm.harness.world import Task, World
from raftstorm.harness.world.sync import cancel_all

FIRST_KEY: Final = 1000
FIRST_KEY_BESIDE_LOAD: Final = 500_000
"""Both are far above the keys that the load uses: after a list of scenarios, and throughout a live run."""
LARGE_VALUES: Final = 4
LARGE_BYTES: Final = 100_000
LEASES: Final = "leases"
SESSIONS: Final = "sessions"
EXPIRING: Final = (LEASES, SESSIONS)
"""The workloads whose state expires. A scenario that uses one lists it among its needs."""


class ExpiringWorkload(NamedTuple):
    prefix: str
    factory: ClientFactory


@dataclass(eq=False)
class Request:
    invocation: Invocation
    completion: Completion | None = None

    @property
    def key(self) -> str:
        return str(self.invocation.key)

    @property
    def node(self) -> str:
        return str(self.invocation.node)

    @property
    def sent(self) -> int:
        return self.invocation.time or 0

    @property
    def mode(self) -> str:
        """The read mode, if it is a read."""
        return self.invocation.read or ""

    def done(self) -> bool:
        return self.completion is not None

    @property
    def is_ok(self) -> bool:
        return self.completion is not None and self.completion.type is EventType.OK

    @property
    def is_refused(self) -> bool:
        """True if it certainly had no effect."""
        return self.completion is not None and self.completion.type is EventType.FAIL

    @property
    def error(self) -> str:
        return (self.completion.error or "") if self.completion else ""

    @property
    def was_redirected(self) -> bool:
        """True if the client has sent it on to another node."""
        return self.completion is not None and bool(self.completion.served_by)

    @property
    def overwrites(self) -> bool:
        """True if it replaces its key's value. On a system without registers, a write adds to a set instead."""
        return self.invocation.f == "write"

    def shows(self, write: Request) -> bool:
        """Returns True if this read has returned the value of that write."""
        value = self.completion.value if self.completion and self.is_ok else None
        return write.invocation.value in (value if isinstance(value, list) else [value])


@dataclass
class Requests:
    world: World
    nodes: Sequence[str]
    workload: Any
    """It has a `prefix` and a `numbered_update`."""
    factory: ClientFactory
    read_mode: str
    record: Callable[[Invocation, Completion | None], None]
    can_delete: bool
    fresh_modes: Mapping[str, str]
    """By the prefix of their keys, the read modes in which a client must see its own write at any node."""
    max_value_bytes: int
    strong_modes: Sequence[str]
    """The read modes that must see every acknowledged write, with that of a lease first."""
    expiring: Mapping[str, ExpiringWorkload]
    """Those of `EXPIRING` that the run has."""
    lock_ttl_s: float
    timeout_s: float
    """After this long, a client gives up on a request."""
    processes: Iterator[int]
    """Unused process numbers."""
    first_key: int
    keys: list[str] = field(default_factory=list)
    """Those of the current scenario, which are read back at its end."""
    expiring_keys: dict[str, str] = field(default_factory=dict)
    """The keys of the `expiring` workloads, each with the name of its workload."""
    error: PluginError | None = None
    writes_sent: int = 0

    def __post_init__(self) -> None:
        self._keys = count(self.first_key)
        self._values = count(1)
        self._idle: dict[str, list[tuple[int, Client]]] = {node: [] for node in self.nodes}
        self._idle_expiring: dict[tuple[str, str], list[tuple[int, Client]]] = defaultdict(list)
        """By node and workload."""
        self._holders: dict[Request, tuple[int, Client]] = {}
        """By their grants. Such a client asks for no lock, since a server may grant one to its holder again."""
        self.pending: dict[Request, Task[None]] = {}
        self.large_keys: list[str] = []
        self.last_failed: dict[str, Request] = {}
        """By node, the latest request that ended with an error."""

    def new_key(self, *, deletable: bool = False, prefix: str = "") -> str:
        """Each step writes a key of its own, so that no later write hides its loss."""
        prefix = prefix or (self.workload.deletable_prefix if deletable else self.workload.prefix)
        self.keys.append(f"{prefix}{next(self._keys)}")
        return self.keys[-1]

    def new_expiring_key(self, workload: str) -> str:
        key = f"{self.expiring[workload].prefix}{next(self._keys)}"
        self.expiring_keys[key] = workload
        return key

    def acquire(self, node: str, lock: str) -> Request:
        return self._send(node, f="acquire", key=lock)

    def release(self, node: str, grant: Request) -> Request:
        """The client that got the lock sends it, with its token."""
        assert grant.completion is not None
        self._idle_clients(node, grant.key).append(self._holders.pop(grant))
        return self._send(node, f="release", key=grant.key, value=grant.completion.value)

    def add_once(self, node: str, key: str, element: int) -> Request:
        """A second call with the same key and element is a retry, with the id of the first request."""
        return self._send(node, f="add", key=key, value=element)

    def write(self, node: str, key: str) -> Request:
        self.writes_sent += 1
        return self._send(node, f=self.workload.numbered_update, key=key, value=next(self._values))

    def write_large_values(self, node: str) -> list[Request]:
        """Writes the same keys each time, so that the state stays small enough for the later scenarios."""
        size = min(self.max_value_bytes, LARGE_BYTES)
        if size and size > 2 * self.workload.large_value and not self.large_keys:
            self.large_keys = [self.new_key(deletable=True) for _ in range(LARGE_VALUES)]
        self.keys += [key for key in self.large_keys if key not in self.keys]
        return [self._send(node, f="write", key=key, value=size - next(self._values) % 1000) for key in self.large_keys]

    def delete(self, node: str, key: str) -> Request:
        return self._send(node, f=self.workload.numbered_update, key=key)

    def read(self, node: str, key: str, *, after: Request | None = None) -> Request:
        """With `after`, that request's client sends the read, with the log index that it has seen."""
        if after is not None:
            self._move_client(after.invocation.process, node)
        return self._send(node, f="read", key=key, read=self.fresh_modes.get(key.rstrip(digits), self.read_mode))

    def read_in_mode(self, node: str, key: str, mode: str) -> Request:
        return self._send(node, f="read", key=key, read=mode)

    def _move_client(self, process: object, node: str) -> None:
        """Lets this client send the next request to a node, if it is idle."""
        for idle in self._idle.values():
            for client in idle:
                if client[0] == process:
                    idle.remove(client)
                    self._idle[node].append(client)
                    return

    def _idle_clients(self, node: str, key: str) -> list[tuple[int, Client]]:
        workload = self.expiring_keys.get(key)
        return self._idle_expiring[node, workload] if workload else self._idle[node]

    def _send(self, node: str, **fields: Any) -> Request:
        idle = self._idle_clients(node, fields["key"])
        if not idle:
            workload = self.expiring_keys.get(fields["key"])
            factory = self.expiring[workload].factory if workload else self.factory
            process = next(each for each in self.processes if self.nodes[each % len(self.nodes)] == node)
            idle.append((process, factory(self.world, process)))
        process, client = idle.pop()
        request = Request(Invocation(process=process, node=node, time=self.world.now(), **fields))
        self.record(request.invocation, None)
        self.pending[request] = self.world.spawn(self._call(request, node, process, client), name="request")
        return request

    async def _call(self, request: Request, node: str, process: int, client: Client) -> None:
        try:
            request.completion = await client.invoke(request.invocation)
            self.record(request.invocation, request.completion)
            if request.completion.error:
                self.last_failed[node] = request
        except Exception as error:
            self.error = PluginError(f"The run ended early, because the client raised {plugins.describe(error)}.")
        finally:
            del self.pending[request]
            if request.invocation.f == "acquire" and request.is_ok:
                self._holders[request] = (process, client)
            elif request.completion is not None and request.completion.type is not EventType.INFO:
                self._idle_clients(node, request.key).append((process, client))
            else:
                await client.close()

    def connected(self, node: str) -> int:
        return len(self._idle[node])

    async def disconnect(self, *nodes: str) -> None:
        for node in nodes:
            for idle in (self._idle[node], *(self._idle_expiring[node, name] for name in self.expiring)):
                while idle:
                    await idle.pop()[1].close()

    async def close(self) -> None:
        await cancel_all([*self.pending.values()])
        await self.disconnect(*self.nodes)
        while self._holders:
            _, (_, client) = self._holders.popitem()
            await client.close()
