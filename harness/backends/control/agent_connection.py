"""The harness's end of the channel to a node's agent (on_nodes/agent.py), over SSH or a local pipe."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from itertools import count
from queue import SimpleQueue
from typing import Any, NamedTuple

from raftstorm.harness.errors import AgentExited, ControlError
from raftstorm.harness.on_nodes import agent
from raftstorm.harness.on_nodes.archive import module_sources, script
from raftstorm.harness.plugins.node import CallResult


def agent_command(python: str) -> list[str]:
    """Returns a command that runs the first line of its input. It reads without a buffer, to leave the other lines.

    In the arguments, the agent's source would match a user's `pkill -f server`. -I keeps the working directory, which
    for a local node is the user's, off sys.path."""
    return [python, "-S", "-I", "-c", "exec(open(0,'rb',0,closefd=False).readline())"]


class Channel(NamedTuple):
    """The standard input of a started agent, and both its outputs. The functions block."""

    send: Callable[[bytes], object]
    """Raises OSError once the channel has ended."""
    receive: Callable[[], bytes]
    """Returns nothing at the end."""
    close: Callable[[], object]
    is_connected: Callable[[], bool]
    """Tells at the end whether the node could still be reached, so that the agent itself must have exited."""


class AgentConnection:
    """Starts an agent. `open_channel` is called in a thread, and may raise ControlError."""

    def __init__(self, node: str, open_channel: Callable[[], Channel]) -> None:
        self._node = node
        self._numbers = count()
        self._pending: dict[int, Future[CallResult]] = {}
        self._outgoing: SimpleQueue[bytes | None] = SimpleQueue()
        self._error: ControlError | None = None
        self._outgoing.put(f"exec({script(agent)!a})\n".encode())
        self._outgoing.put(module_sources())
        threading.Thread(target=self._run, args=(open_channel,), name=f"agent-{node}", daemon=True).start()

    @property
    def is_disconnected(self) -> bool:
        """True if another agent may take over. One that has died may have left a step half done, so none may then."""
        return self._error is not None and not isinstance(self._error, AgentExited)

    async def call(self, function: str, arguments: Sequence[Any], timeout_s: float) -> CallResult:
        number = next(self._numbers)
        response = self._pending[number] = Future()
        try:
            if self._error is not None:  # this follows the registration, so that the reader's end cannot be missed
                raise self._error.with_traceback(None)
            self._outgoing.put(json.dumps([number, function, arguments]).encode() + b"\n")
            async with asyncio.timeout(timeout_s):
                return await asyncio.wrap_future(response)
        except TimeoutError:
            name = function.rpartition(":")[2]
            raise self._uncontrollable(f"`{name}` timed out after {timeout_s:g} s") from None
        finally:
            del self._pending[number]

    def close(self) -> None:
        """Ends the agent's input, at which it exits."""
        self._outgoing.put(None)

    def _run(self, open_channel: Callable[[], Channel]) -> None:
        try:
            channel = open_channel()
        except ControlError as error:
            self._end(error)
            return
        threading.Thread(target=self._write, args=(channel,), name=f"agent-{self._node}-input", daemon=True).start()
        self._end(self._read(channel))

    def _write(self, channel: Channel) -> None:
        while (request := self._outgoing.get()) is not None:
            with suppress(OSError, EOFError):  # the reader reports the end, and needs the open channel for its reason
                channel.send(request)
        channel.close()

    def _read(self, channel: Channel) -> ControlError:
        """Delivers responses until the channel ends, and returns the error for later calls."""
        lines = _lines(channel.receive)
        last_words = b"it printed nothing"
        for line in lines:
            if line == agent.READY:
                break
            last_words = line.strip() or last_words
        else:
            if channel.is_connected():
                return self._uncontrollable(f"its agent did not start ({last_words.decode(errors='replace')})")
        for line in lines:
            if not line.startswith(b"["):  # the login shell reports that the agent was killed
                continue
            number, value, error = json.loads(line)
            with suppress(KeyError, InvalidStateError):  # its caller has been cancelled
                self._pending[number].set_result(CallResult(value, error))
        if channel.is_connected():
            return AgentExited(f"raftstorm's agent on {self._node} exited.")
        return self._uncontrollable("the SSH connection broke")

    def _end(self, error: ControlError) -> None:
        self._error = error
        self.close()
        for response in list(self._pending.values()):
            with suppress(InvalidStateError):
                response.set_exception(error)

    def _uncontrollable(self, problem: str) -> ControlError:
        return ControlError(f"Node {self._node} could not be controlled: {problem}.")


def _lines(receive: Callable[[], bytes]) -> Iterator[bytes]:
    rest = b""
    while chunk := receive():
        *lines, rest = (rest + chunk).split(b"\n")
        yield from (line + b"\n" for line in lines)
