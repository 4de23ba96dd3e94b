"""Sends a scenario's requests to chosen nodes, as ordinary operations of a workload.

The run's own clients are too few for a hundred writes that wait at once, so each request takes an idle client of its
node, or a new one with a new process number.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from string import digits
from typing import Any, Final

from raftstorm.checkers.events import EventType
from raftstorm.harness import plugins
from raftstorm.harness.errors import PluginError
from raftstorm.harness.plugins.client import Client, ClientFactory, Completion, Invocation
from raftstorm.harness.world import Task, World
from raftstorm.harness.world.sync import cancel_all

FIRST_KEY: Final = 500_000
FIRST_PROCESS: Final = 100_000
"""Both are far above the numbers that the load uses."""
LARGE_VALUES, LARGE_BYTES = 4, 100_000


@dataclass(eq=False)
class Request:
    invocation: Invocation
    completion: Completion | None = None

    @property
    def key(self) -> str:
        return str(self.invocation.key)

    def done(self) -> bool:
        return self.completion is not None

    @property
    def is_ok(self) -> bool:
        return self.completion is not None and self.completion.type is EventType.OK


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
    keys: list[str] = field(default_factory=list)
    """Those of the current scenario."""
    error: PluginError | None = None
    writes_sent: int = 0

    def __post_init__(self) -> None:
        self._keys, self._values, self._processes = count(FIRST_KEY), count(1), count(FIRST_PROCESS)
        self._idle: dict[str, list[tuple[int, Client]]] = {node: [] for node in self.nodes}
        self.pending: dict[Request, Task[None]] = {}
        self.large_keys: list[str] = []
        self.last_failed: dict[str, Request] = {}
        """By node, the latest request that ended with an error."""

    def new_key(self, *, deletable: bool = False, prefix: str = "") -> str:
        """Each step writes a key of its own, so that no later write hides its loss."""
        prefix = prefix or (self.workload.deletable_prefix if deletable else self.workload.prefix)
        self.keys.append(f"{prefix}{next(self._keys)}")
        return self.keys[-1]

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
        for idle in self._idle.values() if after else ():
            for each in [each for each in idle if after and each[0] == after.invocation.process]:
                idle.remove(each)
                self._idle[node].append(each)
        return self._send(node, f="read", key=key, read=self.fresh_modes.get(key.rstrip(digits), self.read_mode))

    def _send(self, node: str, **fields: Any) -> Request:
        if not self._idle[node]:
            process = next(each for each in self._processes if self.nodes[each % len(self.nodes)] == node)
            self._idle[node].append((process, self.factory(self.world, process)))
        process, client = self._idle[node].pop()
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
            if request.completion is not None and request.completion.type is not EventType.INFO:
                self._idle[node].append((process, client))
            else:
                await client.close()

    def connected(self, node: str) -> int:
        return len(self._idle[node])

    async def disconnect(self, *nodes: str) -> None:
        for node in nodes:
            while self._idle[node]:
                await self._idle[node].pop()[1].close()

    async def close(self) -> None:
        await cancel_all([*self.pending.values()])
        await self.disconnect(*self.nodes)
