"""Relays commands and events between the control socket and the simulator process of a live run."""

from __future__ import annotations

import asyncio
import platform
import shlex
import socket
import sys
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from importlib.metadata import version
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness.control_socket.server import ControlServer, wait_until_idle
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.provenance.run_description import identify_system
from raftstorm.harness.schedules import write_script
from raftstorm.harness.time_travel.reopen_at_anomaly import reopen_request
from raftstorm.harness.time_travel.simulator_connection import StartRequest
from raftstorm.harness.world.real import start_background
from raftstorm.python_child import python_argv
from raftstorm.results.storage.replay_command import explicit_options
from raftstorm.results.storage.store import RunFolder

MAX_MESSAGE_BYTES: Final = 64 * 1024 * 1024
"""The response to `messages` can be large."""


class VirtualSession:
    """Records a simulated live run. `echo` prints a line, and `show_phase` tells the display of a new phase."""

    def __init__(
        self,
        plan: Plan,
        folder: RunFolder,
        control: ControlServer,
        *,
        echo: Callable[[str], object],
        show_phase: Callable[[str], object],
    ) -> None:
        self._plan = plan
        self._folder = folder
        self._echo = echo
        self._show_phase = show_phase
        self._control = control
        self._writer: asyncio.StreamWriter | None = None
        self._pending: deque[asyncio.Future[dict[str, Any]]] = deque()
        """Pending responses, in request order."""
        self._lock = asyncio.Lock()
        self._stopping: asyncio.Task[Any] | None = None
        self._phase = ""
        self._ending = False

    def stop(self) -> bool:
        """Stops the run gracefully. Returns False if it has not begun."""
        if self._writer is None:
            return False
        self._stopping = start_background(self._execute(["stop"]), name="stop")
        return True

    async def record(self) -> None:
        """Runs the simulator process to its end. Raises CannotRun if it exits early."""
        request = self._start_request()
        ours, theirs = socket.socketpair()
        with theirs:
            process = await asyncio.create_subprocess_exec(
                *python_argv("-m", "raftstorm.harness.time_travel"),
                stdin=theirs.fileno(),
                start_new_session=True,
            )
        reader, self._writer = await asyncio.open_unix_connection(sock=ours, limit=MAX_MESSAGE_BYTES)
        idle = start_background(self._stop_when_unattended(), name="idle")
        opening = start_background(self._open(request), name="open")
        try:
            await self._receive(reader)
        finally:
            idle.cancel()
            opening.cancel()
            self._control.set_handler(None)
            self._writer.close()  # makes the simulator process exit
            await process.wait()

    def _start_request(self) -> StartRequest:
        """Builds the start request and stores the run's initial metadata."""
        command = shlex.join(["raftstorm", *sys.argv[1:]])
        experiment = self._plan.experiment
        request = StartRequest(experiment, str(self._folder.path.resolve()), command)
        if experiment.opens is not None:
            stored = RunFolder(Path(experiment.opens))
            request = reopen_request(stored, self._folder, command, explicit_options(experiment.stored_options()))
            experiment = request.experiment
            if experiment.schedule is not None:
                self._folder.save_schedule(stored.schedule())
        elif self._plan.script is not None:
            self._folder.save_schedule(write_script(self._plan.script))
        self._folder.save_run(
            {
                "name": self._folder.name,
                "version": version("raftstorm"),
                "tested": msgspec.to_builtins(identify_system(experiment)),
                "created": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}",
                "seed": experiment.seed,
                "command": command,
                "options": experiment.stored_options(),
                "python": platform.python_version(),
                "phases": [],
            }
        )
        return request

    async def _open(self, request: StartRequest) -> None:
        """Starts the simulation, and accepts commands once it has paused."""
        async with self._lock:
            ready = await self._request(request)
        text = ready.get("text") or ready["error"]  # a checkpoint reports a crash during the seek
        self._echo(text)
        self._control.set_handler(self._execute)
        self._control.publish({"event": "still", **ready, "text": text})

    async def _receive(self, reader: asyncio.StreamReader) -> None:
        """Dispatches the simulator's messages until it has stored the run."""
        while line := await reader.readline():
            message: dict[str, Any] = msgspec.json.decode(line)
            if "event" in message:
                self._forward(message)
            elif "failed" in message:
                raise CannotRun(message["failed"])
            elif "kept" in message:
                return
            elif self._pending:
                if not (future := self._pending.popleft()).done():
                    future.set_result(message)
            elif self._ending:  # a crash after `stop` cannot be recovered
                break
            else:  # a checkpoint took over after a crash
                self._control.publish({"event": "back", "at_s": message.get("at_s"), "text": message.get("error", "")})
        raise CannotRun("The simulator exited unexpectedly, and the run was not stored.")

    def _forward(self, event: dict[str, Any]) -> None:
        if event["event"] != "phase":
            self._control.publish(event)
        elif event["text"] != self._phase:  # a rewind repeats the phase
            self._phase = event["text"]
            self._show_phase(self._phase)
            self._control.enter_phase(self._phase)

    async def _request(self, message: Any) -> dict[str, Any]:
        assert self._writer is not None
        response: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
        self._pending.append(response)
        self._writer.write(msgspec.json.encode(message) + b"\n")
        return await response

    async def _execute(self, words: Sequence[str]) -> dict[str, Any]:
        if list(words) == ["stop"] and not self._ending:  # skips the queue, to interrupt a long `run`
            self._ending = True
            response = await self._request(["stop"])
            self._control.set_handler(None)
            return response
        async with self._lock:
            if self._ending:
                return {"text": self._phase, "status": None, "error": "The run is stopping."}
            return await self._request(list(words))

    async def _stop_when_unattended(self) -> None:
        timeout_s = self._plan.experiment.idle_timeout
        await wait_until_idle(self._control, timeout_s)
        self._echo(f"no control client for {timeout_s:g} s: stopping")
        with suppress(OSError):
            await self._execute(["stop"])
