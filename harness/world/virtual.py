"""A deterministic discrete-event simulation of `World`.

A heap of timed callbacks replaces the event loop and the clock. Time jumps to the next event once nothing is left to do
at the current instant. Simultaneous events run in the order in which they were scheduled, so a run depends only on its
seed and its code.

`listen` registers a server, and `connect` reaches it over an ordered connection with a fixed latency.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Coroutine, Generator, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial
from heapq import heappop, heappush
from random import Random
from types import TracebackType
from typing import Any, Final, Generic, Protocol, TypeVar, cast

from raftstorm.checkers.units import NS
from raftstorm.harness.world import Cancelled, Connection, Disconnected, Future, Unreachable, World
from raftstorm.harness.world.random_streams import Fork, stream

T = TypeVar("T")

SHUTDOWN_NS: Final = 30 * NS

Handler = Callable[[Connection], Coroutine[Any, Any, None]]


class Listener(Protocol):
    """A listening socket. If `closed`, it refuses connections; if `silent`, attempts time out."""

    @property
    def closed(self) -> bool: ...
    @property
    def silent(self) -> bool: ...

    def accept(self) -> VirtualConnection:
        """Accepts a connection and returns the client's end."""


class Peer(Protocol):
    """The remote end of a connection."""

    def arrive(self, line: bytes) -> None: ...
    def broken(self, reason: str, /) -> None: ...


class Deadlock(Exception):
    """All tasks are waiting, and no event is scheduled."""


class Halted(Exception):
    """`VirtualWorld.halt` was called."""


class VirtualWorld(World):
    """A simulated `World`, driven by `run`."""

    def __init__(self, seed: int = 0, *, latency_s: float = 0.0005, forks: Sequence[Fork] = ()) -> None:
        self.seed = seed
        self._latency_ns = round(latency_s * NS)
        self._now = 0
        self._heap: list[tuple[int, int, Callable[[], None]]] = []
        self._queue: deque[Callable[[], None]] = deque()
        """The callbacks that are due at the current instant."""
        self._sequence = 0
        self._servers: dict[tuple[str, int], Listener] = {}
        self._current: VirtualTask[Any] | None = None
        self._live_tasks: dict[VirtualTask[Any], None] = {}
        self._unretrieved_errors: dict[VirtualTask[Any], BaseException] = {}
        self._halted = False
        self._forks = tuple(forks)
        self._streams: dict[str, list[Random]] = {}
        """The RNGs that a fork may reseed, by name and in order of creation."""
        for fork in self._forks:
            if fork.at_s:
                self.call_at(round(fork.at_s * NS), partial(self._fork, fork))

    def halt(self) -> None:
        """Stops the simulation, so that `run` raises Halted."""
        self._halted = True

    def run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Runs a coroutine, cancels the remaining tasks and returns its result.

        Raises its exception, that of a task which was never awaited, Deadlock, or Halted.
        """
        main = self.spawn(coroutine, name="main")
        end = main._end
        try:
            while not end._done:
                if self._halted:
                    raise Halted
                if not self._step():
                    raise Deadlock(f"at {self._now / NS:.6f} s all tasks are waiting")
        finally:
            self._cancel_all()
        result = main.result()
        for error in self._unretrieved_errors.values():
            raise error
        return result

    def _step(self) -> bool:
        """Runs the next event, or returns False if there is none.

        Heap events for the current instant were scheduled earlier than anything in the queue, so they go first.
        """
        heap = self._heap
        if self._queue and (not heap or heap[0][0] > self._now):
            self._queue.popleft()()
            return True
        if not heap:
            return False
        self._now, _, callback = heappop(heap)
        callback()
        return True

    def _cancel_all(self) -> None:
        """A pending callback can start a task during the shutdown, so those that outlast it are cancelled in turn."""
        cancel_at = self._now
        while self._live_tasks:
            if self._now >= cancel_at:
                cancel_at = self._now + SHUTDOWN_NS
                for task in tuple(self._live_tasks):
                    task.cancel()
            try:
                if not self._step():
                    return
            except Exception:
                if not self._halted:  # after a halt, the original error has already been reported
                    raise

    # The World protocol.

    def now(self) -> int:
        return self._now

    async def sleep(self, seconds: float) -> None:
        await self._timer(seconds)

    def future(self) -> VirtualFuture[Any]:
        return VirtualFuture(self)

    def spawn(self, coroutine: Coroutine[Any, Any, T], *, name: str) -> VirtualTask[T]:
        return VirtualTask(self, coroutine, name)

    def timeout(self, seconds: float) -> AbstractAsyncContextManager[Any]:
        return _Timeout(self, seconds)

    async def wait(self, future: Future[Any], seconds: float) -> bool:
        with suppress(TimeoutError):
            async with self.timeout(seconds):
                await future
        return future.done()

    def random(self, name: str) -> Random:
        rng = stream(self.seed, name)
        for fork in self._forks:
            if fork.touches(name) and round(fork.at_s * NS) <= self._now:
                rng = fork.stream(self.seed, name)
        return self.adopt(name, rng)

    def adopt(self, name: str, rng: Random) -> Random:
        """Registers a derived RNG, so that forks reseed it like the stream `name`."""
        if self._forks:
            self._streams.setdefault(name, []).append(rng)
        return rng

    def _fork(self, fork: Fork) -> None:
        for name, streams in self._streams.items():
            if fork.touches(name):
                for number, rng in enumerate(streams):
                    rng.seed(f"{fork.stream(self.seed, name).getrandbits(64)}/{number}")

    async def connect(self, host: str, port: int, *, timeout_s: float) -> VirtualConnection:
        server = self._servers.get((host, port))
        if server is not None and server.silent:
            await self.sleep(timeout_s)
            raise Unreachable(f"no connection to {host}:{port} within {timeout_s:g} s")
        await self._timer(self._latency_ns / NS)
        if server is None or server.closed:
            raise Unreachable(f"{host}:{port}: connection refused")
        return server.accept()

    # Servers.

    def listen(self, host: str, port: int, handler: Handler) -> Server:
        """Starts a server that runs `handler` in a new task for each connection."""
        assert (host, port) not in self._servers, f"{host}:{port} is taken"
        server = Server(self, host, port, handler)
        self._servers[host, port] = server
        return server

    def put(self, host: str, port: int, listener: Listener | None) -> None:
        """Replaces the listener at an address, or removes it with None."""
        if listener is None:
            self._servers.pop((host, port), None)
        else:
            self._servers[host, port] = listener

    def run_until(self, end: int, done: Callable[[], bool] = lambda: False) -> None:
        """Runs events until the time `end`, in nanoseconds, or until `done()` is true.

        For worlds without coroutines."""
        while self._queue or (self._heap and self._heap[0][0] <= end):
            self._step()
            if done():
                return
        self._now = max(self._now, end)

    # Scheduling.

    def call_at(self, time: int, callback: Callable[[], None]) -> None:
        if time == self._now:
            self._queue.append(callback)
            return
        assert time > self._now, "cannot schedule an event in the past"
        self._sequence += 1
        heappush(self._heap, (time, self._sequence, callback))

    def call_soon(self, callback: Callable[[], None]) -> None:
        self._queue.append(callback)

    def call_later(self, callback: Callable[[], None]) -> None:
        """Schedules a callback after the network latency."""
        self.call_at(self._now + self._latency_ns, callback)

    def _timer(self, seconds: float) -> VirtualFuture[None]:
        future: VirtualFuture[None] = VirtualFuture(self)
        self.call_at(self._now + max(0, round(seconds * NS)), lambda: future.set_result(None))
        return future


class VirtualFuture(Generic[T]):
    __slots__ = ("_done", "_error", "_result", "_waiters", "_world")

    def __init__(self, world: VirtualWorld) -> None:
        self._world = world
        self._done = False
        self._result: T | None = None
        self._error: BaseException | None = None
        self._waiters: list[Callable[[], None]] = []

    def done(self) -> bool:
        return self._done

    def set_result(self, value: T, /) -> None:
        assert not self._done, "the future is already resolved"
        self._result = value
        self._settle()

    def set_exception(self, error: BaseException, /) -> None:
        assert not self._done, "the future is already resolved"
        self._error = error
        self._settle()

    def result(self) -> T:
        if self._error is not None:
            raise self._error
        return cast(T, self._result)

    def when_done(self, wake: Callable[[], None]) -> None:
        self._waiters.append(wake)

    def _settle(self) -> None:
        self._done = True
        for wake in self._waiters:
            self._world.call_soon(wake)
        self._waiters.clear()

    def __await__(self) -> Generator[Any, Any, T]:
        if not self._done:
            yield self
        return self.result()


class VirtualTask(Generic[T]):
    """A simulated task, which steps a coroutine from one awaited future to the next.

    `_wait` numbers the waits, so that a wake-up for a cancelled wait is ignored."""

    def __init__(self, world: VirtualWorld, coroutine: Coroutine[Any, Any, T], name: str) -> None:
        self.name = name
        self._world = world
        self._coroutine = coroutine
        self._end: VirtualFuture[T] = VirtualFuture(world)
        self._wait = 0
        self._cancels = 0
        world._live_tasks[self] = None
        self._schedule(None)

    def done(self) -> bool:
        return self._end.done()

    def cancel(self) -> object:
        if self.done():
            return False
        self._cancels += 1
        self._schedule(Cancelled())
        return True

    def uncancel(self) -> int:
        """Withdraws one cancellation, and returns how many remain."""
        self._cancels -= 1
        return self._cancels

    def result(self) -> T:
        self._world._unretrieved_errors.pop(self, None)
        return self._end.result()

    def __await__(self) -> Generator[Any, Any, T]:
        if not self.done():
            yield self._end
        return self.result()

    def _schedule(self, error: BaseException | None) -> None:
        self._wait += 1
        wait = self._wait
        self._world.call_soon(lambda: self._step(wait, error))

    def _step(self, wait: int, error: BaseException | None = None) -> None:
        if wait != self._wait or self.done():
            return
        world = self._world
        outer, world._current = world._current, self
        try:
            awaited = self._coroutine.send(None) if error is None else self._coroutine.throw(error)
        except StopIteration as stop:
            self._end.set_result(stop.value)
        except Cancelled as cancelled:
            self._end.set_exception(cancelled)
        except BaseException as failure:
            world._unretrieved_errors[self] = failure
            self._end.set_exception(failure)
        else:
            self._await(awaited)
        finally:
            world._current = outer
            if self.done():
                del world._live_tasks[self]

    def _await(self, awaited: object) -> None:
        assert isinstance(awaited, VirtualFuture), f"{self.name} awaits {awaited!r}, which belongs to another world"
        self._wait += 1
        wait = self._wait
        awaited.when_done(lambda: self._step(wait))


class _Timeout:
    """Cancels the body when its time is up, and turns that cancellation into a TimeoutError."""

    def __init__(self, world: VirtualWorld, seconds: float) -> None:
        self._world = world
        self._seconds = seconds
        self._task: VirtualTask[Any] | None = None
        self._fired = False

    async def __aenter__(self) -> None:
        self._task = self._world._current
        assert self._task is not None
        self._world.call_at(self._world.now() + max(0, round(self._seconds * NS)), self._fire)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        task, self._task = self._task, None
        assert task is not None
        if self._fired and task.uncancel() <= 0 and kind is not None and issubclass(kind, Cancelled):
            raise TimeoutError from error

    def _fire(self) -> None:
        if self._task is not None:
            self._fired = True
            self._task.cancel()


class Server:
    """A listener that runs a handler for each connection."""

    def __init__(self, world: VirtualWorld, host: str, port: int, handler: Handler) -> None:
        self.closed = False
        self.silent = False
        self._world = world
        self._address = (host, port)
        self._handler = handler
        self._connections: list[VirtualConnection] = []

    def close(self) -> None:
        """Stops listening and break all connections."""
        self.closed = True
        self._world._servers.pop(self._address, None)
        for connection in self._connections:
            connection.close()

    def accept(self) -> VirtualConnection:
        client, server = VirtualConnection(self._world), VirtualConnection(self._world)
        client.peer, server.peer = server, client
        self._connections.append(server)
        self._world.spawn(self._serve(server), name=f"server {self._address[0]}:{self._address[1]}")
        return client

    async def _serve(self, connection: VirtualConnection) -> None:
        try:
            await self._handler(connection)
        except Disconnected:
            pass
        finally:
            connection.close()
            if connection in self._connections:
                self._connections.remove(connection)


class VirtualConnection:
    """One end of a simulated connection. Data and the close notification arrive in order, after the network latency."""

    peer: Peer

    def __init__(self, world: VirtualWorld) -> None:
        self._world = world
        self._lines: deque[bytes] = deque()
        self._broken: str | None = None
        self._reader: VirtualFuture[None] | None = None

    def send(self, line: bytes) -> None:
        if self._broken is not None:
            raise Disconnected(self._broken)
        peer = self.peer
        self._world.call_later(lambda: peer.arrive(line))

    async def receive(self) -> bytes:
        while not self._lines:
            if self._broken is not None:
                raise Disconnected(self._broken)
            await self._wait_for_data()
        return self._lines.popleft()

    async def receive_some(self) -> bytes:
        return await self.receive()

    def close(self) -> None:
        if self._broken is None:
            peer = self.peer
            self._world.call_later(lambda: peer.broken("closed by the peer"))
        self.broken("closed")

    async def _wait_for_data(self) -> None:
        assert self._reader is None, "another coroutine is already receiving"
        self._reader = VirtualFuture(self._world)
        try:
            await self._reader
        finally:
            self._reader = None

    def arrive(self, line: bytes) -> None:
        if self._broken is None:
            self._lines.append(line)
            self._wake()

    def broken(self, reason: str) -> None:
        if self._broken is None:
            self._broken = reason
        self._wake()

    def _wake(self) -> None:
        if self._reader is not None and not self._reader.done():
            self._reader.set_result(None)
