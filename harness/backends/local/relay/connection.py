"""A relayed connection: two sockets, with a flow in each direction.

Connects, data, closes and resets share one queue, so nothing gets past a cut. The relay acknowledges data that a real
partition would drop, so it must also emulate the sender's timeout: it discards the queue, resets the sender, and resets
the receiver once the path reopens.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from typing import Final, cast

from raftstorm.harness.backends.local.relay.link_state import Path, now

LINUX_SEND_TIMEOUT_S: Final = 924.6
"""The default time for which Linux retransmits unacknowledged data (tcp_retries2)."""
MAX_QUEUED_BYTES: Final = 1 << 20
"""The buffer limit per flow, beyond which the sender sees backpressure."""


MEASUREMENT_REPLY: Final = b"received"


class Signal(Enum):
    DIAL = "dial"
    END = "end"
    """The sender has closed its half of the connection."""
    RESET = "reset"


Item = bytes | Signal


@dataclass
class SendTimeout:
    """The time after which a sender abandons unacknowledged data."""

    seconds: float = LINUX_SEND_TIMEOUT_S


class Side(asyncio.Protocol):
    """One of a connection's two sockets. Incoming data goes to `flow`."""

    flow: Flow | None = None

    def __init__(self, arrived: Callable[[Side], None] | None = None) -> None:
        """Initializes the socket's protocol. `arrived` is called once the connection has been accepted."""
        self._arrived = arrived
        self.transport: asyncio.Transport | None = None
        self._lost = False

    def address(self, of: str) -> tuple[str, int]:
        """Returns the cached "sockname" or "peername", which remains available after a disconnect."""
        assert self.transport is not None
        return cast(tuple[str, int], self.transport.get_extra_info(of))

    def _set(self, level: int, option: int, value: int | bytes) -> None:
        assert self.transport is not None
        with suppress(OSError):  # connection_lost reports a closed socket
            self.transport.get_extra_info("socket").setsockopt(level, option, value)

    @property
    def ready(self) -> bool:
        """True once the socket is connected."""
        return self.transport is not None

    def send(self, item: Item) -> None:
        """Writes a queued item to the socket, unless the socket is closed."""
        if self.transport is None or self.transport.is_closing():
            return
        if item is Signal.END:
            with suppress(OSError):  # a reset is reported through connection_lost
                self.transport.write_eof()
        elif item is Signal.RESET:
            self.reset()
        elif isinstance(item, bytes):
            self.transport.write(item)

    def reset(self) -> None:
        """Aborts the connection with a TCP reset."""
        if self.transport is not None and not self._lost:
            self._set(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.transport.abort()

    def close(self) -> None:
        if self.transport is not None:
            self.transport.close()

    def set_reading(self, on: bool) -> None:
        if self.transport is not None and not self._lost:
            (self.transport.resume_reading if on else self.transport.pause_reading)()

    # asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self._set(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._arrived is not None:
            self._arrived(self)

    def data_received(self, data: bytes) -> None:
        if self.flow is not None:
            self.flow.put(data)

    def eof_received(self) -> bool:
        if self.flow is not None:
            self.flow.put(Signal.END)
        return True  # the reverse direction stays open

    def connection_lost(self, error: Exception | None) -> None:
        self._lost = True
        if self.flow is not None:
            self.flow.put(Signal.RESET)

    def pause_writing(self) -> None:
        if self.flow is not None:
            self.flow.back.set_slow_sink(True)

    def resume_writing(self) -> None:
        if self.flow is not None:
            self.flow.back.set_slow_sink(False)


class MeasurementSink(Side):
    """Stands in for the server during a measurement: discards the data and replies at end of stream."""

    ready = True

    def send(self, item: Item) -> None:
        if item is Signal.END and self.flow is not None:
            self.flow.put(MEASUREMENT_REPLY)
            self.flow.put(Signal.END)


class Flow:
    """One direction of a relayed connection. `back` is the opposite direction."""

    back: Flow

    def __init__(self, path: Path, source: Side, sink: Side, connection: Connection, send_timeout: SendTimeout) -> None:
        self._path = path
        self._send_timeout = send_timeout
        self._probes = connection.probes
        self._source = source
        self._sink = sink
        self._connection = connection
        self._queue: deque[tuple[float, Item]] = deque()
        self._queued_bytes = 0
        self._timeout_timer: asyncio.TimerHandle | None = None
        """The sender's timeout, which runs while the path holds data."""
        self._timed_out = False
        self._slow_sink = False
        self._reading = True
        self._timer: asyncio.TimerHandle | None = None
        self.ended = False
        path.waiting.add(self.pump)

    def put(self, item: Item) -> None:
        # A reset may follow the end of the stream: that is how a sender learns that its peer has exited.
        if self._connection.is_closed or self._timed_out or (self.ended and item is not Signal.RESET):
            return
        size = len(item) if isinstance(item, bytes) else 0
        if not self._probes and not self._connection.measures:
            self._path.selector.observe(self, size)
            self._path.count_affected(held=self._path.selector.holds(self))
        if self._path.cuts:
            self._path.hold(size, dial=item is Signal.DIAL, probe=self._probes)
        self._queue.append((now() if self._probes else self._path.arrives_at(size), item))
        self._queued_bytes += size
        self.pump()

    def set_sink(self, sink: Side) -> None:
        self._sink = sink

    def set_slow_sink(self, slow: bool) -> None:
        self._slow_sink = slow
        self._apply_backpressure()

    def pump(self) -> None:
        """Delivers all queued data that is due. Also called whenever the link's faults change."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        while self._queue and self._is_open():
            arrives_at, item = self._queue[0]
            if item is not Signal.DIAL and not self._sink.ready:
                break
            if (wait_s := arrives_at - now()) > 0:
                self._timer = asyncio.get_running_loop().call_later(wait_s, self.pump)
                break
            self._queue.popleft()
            self._deliver(item)
        self._watch_held()
        self._apply_backpressure()

    def _is_open(self) -> bool:
        return not self._path.cuts if self._probes else self._path.open and not self._path.selector.holds(self)

    def close(self) -> None:
        self.ended = True
        self._path.waiting.discard(self.pump)
        self._queue.clear()
        for timer in (self._timer, self._timeout_timer):
            if timer is not None:
                timer.cancel()

    def _watch_held(self) -> None:
        held = bool(self._queue) and not self._is_open() and not self.ended and not self._timed_out
        if held and self._timeout_timer is None:
            self._timeout_timer = asyncio.get_running_loop().call_later(self._send_timeout.seconds, self._time_out)
        elif not held and self._timeout_timer is not None:
            self._timeout_timer.cancel()
            self._timeout_timer = None

    def _time_out(self) -> None:
        dialled = all(item is not Signal.DIAL for _, item in self._queue)
        self._timed_out = True
        self._queue.clear()
        self._queued_bytes = 0
        self._source.reset()
        if dialled:
            self._queue.append((now(), Signal.RESET))
        else:  # the target never saw the connection
            self._connection.close()

    def _deliver(self, item: Item) -> None:
        if isinstance(item, bytes):
            self._queued_bytes -= len(item)
            self._path.passed_bytes += len(item)
        if item is Signal.DIAL:
            self._connection.dial()
            return
        self._sink.send(item)
        if item is Signal.END or item is Signal.RESET:
            self.ended = True
            self._connection.flow_ended(item)

    def _apply_backpressure(self) -> None:
        reading = not self._slow_sink and self._queued_bytes < MAX_QUEUED_BYTES
        if reading != self._reading and not self.ended:
            self._reading = reading
            self._source.set_reading(reading)


class Connection:
    """A relayed connection from `dialer` to `target`.

    `dial` is called once the link is open. `probes` marks a reachability probe, which only partitions affect, and
    `measures` marks a latency measurement."""

    def __init__(
        self,
        dialer: Side,
        forward: Path,
        back: Path,
        dial: Callable[[Connection], None],
        closed: Callable[[Connection], None],
        *,
        send_timeout: SendTimeout,
        probes: bool,
        measures: bool,
    ) -> None:
        self.probes = probes
        self.measures = measures
        self.dialer = dialer
        self.target = Side()
        send_timeout = SendTimeout() if probes or measures else send_timeout
        self.forward = Flow(forward, dialer, self.target, self, send_timeout)
        self.back = Flow(back, self.target, dialer, self, SendTimeout())
        self.forward.back, self.back.back = self.back, self.forward
        self._dial = dial
        self._closed = closed
        self.is_closed = False
        dialer.flow, self.target.flow = self.forward, self.back

    def start(self) -> None:
        self.forward.put(Signal.DIAL)

    def dial(self) -> None:
        self._dial(self)

    def measure(self) -> None:
        """Replaces the target with a measurement sink."""
        measuring = MeasurementSink()
        measuring.flow = self.back
        self.target = measuring
        self.forward.set_sink(measuring)

    def flow_ended(self, how: Signal) -> None:
        if how is Signal.RESET or (self.forward.ended and self.back.ended):
            self.close()

    def reset(self) -> None:
        """Resets both ends immediately, even across a cut."""
        self.dialer.reset()
        self.target.reset()
        self.close()

    def close(self) -> None:
        self.is_closed = True
        self.forward.close()
        self.back.close()
        self.dialer.close()
        self.target.close()
        self._closed(self)
