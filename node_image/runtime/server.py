"""Startup and shutdown of the node process.

Exit codes: 0 stopped by a signal; 65 corrupt data (EX_DATAERR); 70 internal error (EX_SOFTWARE); 71 port unavailable
(EX_OSERR); 74 disk failure (EX_IOERR); 78 invalid configuration (EX_CONFIG).
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import os
import random
import signal
from collections.abc import Iterator
from typing import Any, Final

from ..driver.node import Node
from ..storage import Corrupt
from .config import Address, ProcessConfig
from .event_loop import Process
from .files import Files
from .listeners import PeerConnection
from .outbound_connections import PeerLink
from .system_clocks import read_clocks
from .trace_writer import TraceFile

EXIT_CORRUPT: Final = 65
EXIT_INTERNAL_ERROR: Final = 70
EXIT_CANNOT_LISTEN: Final = 71
EXIT_DISK: Final = 74
EXIT_CONFIG: Final = 78

log = logging.getLogger("node")


class FatalError(Exception):
    """An error that ends the process with the given exit code."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code


async def serve(config: ProcessConfig) -> None:
    """Runs the node until SIGTERM or SIGINT. Raises FatalError."""
    stopped = _stop_on_signals()
    exit_on_internal_error()
    trace = _open_trace(config)
    links = {
        name: PeerLink(config.node.node, name, address)
        for name, address in config.members.items()
        if name != config.node.node
    }
    process, files = _recover(config, links, trace)
    async with contextlib.AsyncExitStack() as stack:
        stack.callback(trace.close)
        stack.callback(files.close)
        _tune_garbage_collection()
        _start(process, files)
        stack.callback(process.stop)
        await _listen(stack, config, process)
        async with asyncio.TaskGroup() as tasks:  # an exception in one of them ends the node
            dialing = [tasks.create_task(link.run()) for link in links.values()]
            await stopped.wait()
            log.info("received a stop signal")
            for task in dialing:
                task.cancel()


def _stop_on_signals() -> asyncio.Event:
    stopped = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stopped.set)
    return stopped


def exit_on_internal_error() -> None:
    """Exits the process when a callback raises an exception.

    Inputs and effects may have been lost, so continuing could report unwritten data as durable.
    """

    def handle(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if "handle" not in context:  # a connection error, not one of our callbacks
            loop.default_exception_handler(context)
            return
        log.critical("internal error, exiting: %s", context["message"], exc_info=context.get("exception"))
        os._exit(EXIT_INTERNAL_ERROR)

    asyncio.get_running_loop().set_exception_handler(handle)


def _open_trace(config: ProcessConfig) -> TraceFile:
    try:
        return TraceFile(config.trace)
    except OSError as error:
        raise FatalError(EXIT_DISK, f"cannot write the trace {config.trace}: {error.strerror}") from None


def _recover(config: ProcessConfig, links: dict[str, PeerLink], trace: TraceFile) -> tuple[Process, Files]:
    process: Process | None = None

    def synced(token: int) -> None:
        assert process is not None
        process.disk_done(token)

    with _disk_errors(config):
        files = Files(config.data, synced, _disk_failed)
        stored = files.read()
    try:
        node = Node(config.node, stored, random.Random(), read_clocks())
    except Corrupt as error:
        raise FatalError(EXIT_CORRUPT, f"cannot start from corrupt data: {config.data}/{error}") from None
    process = Process(node, links, trace)
    return process, files


@contextlib.contextmanager
def _disk_errors(config: ProcessConfig) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise FatalError(EXIT_DISK, f"cannot use the data directory {config.data}: {error.strerror}") from None


def _disk_failed(error: OSError) -> None:
    """Exits immediately from the disk thread, because nothing may be acknowledged after a disk error."""
    log.error("disk failure, exiting: %s", error)
    os._exit(EXIT_DISK)


def _tune_garbage_collection() -> None:
    """Freezes recovered data and modules so that collections skip them, and collects less often, since reference
    counting already frees each request's objects."""
    gc.freeze()
    gc.set_threshold(50_000, 20, 100)
    gc.enable()


async def _listen(stack: contextlib.AsyncExitStack, config: ProcessConfig, process: Process) -> None:
    connections: dict[str, PeerConnection | None] = {name: None for name in config.members if name != config.node.node}
    loop = asyncio.get_running_loop()
    for address, factory in (
        (config.peer, lambda: PeerConnection(connections, process.peer_sent)),
        (config.client, process.clients.connection),
    ):
        try:
            server = await loop.create_server(factory, address.host, address.port, reuse_address=True)
        except OSError as error:
            raise FatalError(
                EXIT_CANNOT_LISTEN, f"cannot listen on {_format_address(address)}: {error.strerror}"
            ) from None
        stack.callback(server.close)
    stack.callback(process.clients.close)


def _start(process: Process, files: Files) -> None:
    try:
        process.start(files)
    except OSError as error:
        raise FatalError(EXIT_DISK, f"cannot truncate the torn tail of the log: {error}") from None


def _format_address(address: Address) -> str:
    return f"{address.host}:{address.port}"
